//! Tests that the event loop restores each descriptor's `O_NONBLOCK` flag when it returns.

use crate::event_loop::echo::{Echo, serve};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;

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

#[test]
fn blocking_mode_is_restored_after_an_error() {
    let (input, mut to) = io::pipe().expect("a pipe is available");
    let (from, output) = io::pipe().expect("a pipe is available");
    drop(from);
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
