//! Tests that the event loop restores each descriptor's `O_NONBLOCK` flag when it returns.

use crate::event_loop::echo::{Echo, broken_pipe, serve};
use crate::patience::HANG_LIMIT;
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::thread;
use std::time::{Duration, Instant};

fn is_blocking(fd: impl AsFd) -> bool {
    !fcntl_getfl(fd).expect("the descriptor is open").contains(OFlags::NONBLOCK)
}

fn clone(fd: impl AsFd) -> OwnedFd {
    fd.as_fd().try_clone_to_owned().expect("duplicate the descriptor")
}

#[test]
fn blocking_mode_is_restored_after_eof() {
    for echo in [Echo::default(), Echo::ticking(1)] {
        let (input, mut to) = io::pipe().expect("a pipe is available");
        let (_from, output) = io::pipe().expect("a pipe is available");
        let served = serve(clone(&input), clone(&output), echo);
        to.write_all(b"line\n").expect("write to the event loop");
        drop(to);
        served.finish();
        assert!(is_blocking(input) && is_blocking(output));
    }
}

/// A round trip with a blocking read costs two system calls instead of three.
#[test]
fn reads_block_while_no_deadline_is_pending_and_timers_still_fire_afterward() {
    let (input, mut to) = io::pipe().expect("a pipe is available");
    let (from, output) = io::pipe().expect("a pipe is available");
    let served = serve(clone(&input), output, Echo::default());
    let mut replies = BufReader::new(from).lines().map(|line| line.expect("the read succeeds"));
    let mut round_trip = |line: &str| {
        writeln!(to, "{line}").expect("write to the event loop");
        assert_eq!(replies.next().as_deref(), Some(line));
    };
    let start = Instant::now();
    for _ in 0..3 {
        round_trip(Echo::ARM_TIMER);
        // The loop has started to poll by the time it handles the next line.
        round_trip(Echo::ARM_TIMER);
        assert!(!is_blocking(&input));
        while !is_blocking(&input) {
            assert!(start.elapsed() < HANG_LIMIT, "the loop still polls");
            thread::sleep(Duration::from_millis(20));
            round_trip("line");
        }
    }
    drop(to);
    assert_eq!(served.finish().ticks.len(), 3);
}

#[test]
fn blocking_mode_is_restored_after_an_error() {
    let (input, mut to) = io::pipe().expect("a pipe is available");
    let output = broken_pipe();
    let served = serve(clone(&input), clone(&output), Echo::ticking(1));
    to.write_all(b"line\n").expect("write to the event loop");
    served.join().0.expect_err("the other end is closed");
    assert!(is_blocking(input) && is_blocking(output));
}

#[test]
fn non_blocking_descriptors_stay_non_blocking() {
    for echo in [Echo::default(), Echo::ticking(1)] {
        let (input, to) = io::pipe().expect("a pipe is available");
        let (_from, output) = io::pipe().expect("a pipe is available");
        for fd in [input.as_fd(), output.as_fd()] {
            fcntl_setfl(fd, fcntl_getfl(fd).expect("the descriptor is open") | OFlags::NONBLOCK)
                .expect("set O_NONBLOCK");
        }
        let served = serve(clone(&input), clone(&output), echo);
        drop(to);
        served.finish();
        assert!(!is_blocking(input) && !is_blocking(output));
    }
}

#[test]
fn blocking_mode_is_restored_when_input_and_output_share_a_socket() {
    for echo in [Echo::default(), Echo::ticking(1)] {
        let (ours, theirs) = UnixStream::pair().expect("create a socket pair");
        let served = serve(clone(&theirs), clone(&theirs), echo);
        ours.shutdown(std::net::Shutdown::Write).expect("the descriptor is open");
        served.finish();
        assert!(is_blocking(theirs));
    }
}
