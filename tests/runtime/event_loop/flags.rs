//! Tests that the event loop never changes the `O_NONBLOCK` flag of its descriptors, and works with either value.

use crate::event_loop::descriptors::terminal;
use crate::event_loop::echo::{Echo, assert_same, await_count, numbered_lines, read_all, serve};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

pub(super) fn is_blocking(fd: impl AsFd) -> bool {
    !fcntl_getfl(fd).expect("the descriptor is open").contains(OFlags::NONBLOCK)
}

fn clone(fd: impl AsFd) -> OwnedFd {
    fd.as_fd().try_clone_to_owned().expect("duplicate the descriptor")
}

/// The read end and the write end of a stream.
type Ends = (OwnedFd, OwnedFd);

/// The functions that create each kind of stream.
const STREAMS: &[fn() -> Ends] = &[
    pipe,
    socket,
    #[cfg(target_os = "linux")]
    fifo,
];

fn pipe() -> Ends {
    let (from, to) = io::pipe().expect("a pipe is available");
    (from.into(), to.into())
}

fn socket() -> Ends {
    let (from, to) = UnixStream::pair().expect("create a socket pair");
    (from.into(), to.into())
}

#[cfg(target_os = "linux")]
fn fifo() -> Ends {
    let folder = tempfile::tempdir().expect("create a folder");
    let path = folder.path().join("fifo");
    rustix::fs::mkfifoat(rustix::fs::CWD, &path, rustix::fs::Mode::RWXU).expect("create a FIFO");
    let open = |reads, writes| File::options().read(reads).write(writes).open(&path).expect("open the FIFO");
    // Opening one end waits until the other end is open.
    let _both = open(true, true);
    (open(true, false).into(), open(false, true).into())
}

#[test]
fn streams_stay_blocking_and_timers_fire_while_the_output_is_full() {
    for stream in STREAMS {
        let ((input, to), (from, output)) = (stream(), stream());
        let echo = Echo::ticking(1);
        let progress = Arc::clone(&echo.progress);
        let served = serve(clone(&input), clone(&output), echo);
        // This is more than both streams hold, and less than `PENDING_LIMIT`.
        let (mut to, lines) = (File::from(to), numbered_lines(9_000));
        to.write_all(&lines).expect("write to the event loop");
        await_count(&progress.ticks, progress.ticks.load(Ordering::Relaxed) + 20);
        assert!(is_blocking(input) && is_blocking(output));
        drop(to);
        assert_same(&read_all(File::from(from)), &lines);
        served.finish();
    }
}

#[test]
fn a_terminal_stays_blocking_while_timers_fire() {
    let Some((mut ours, theirs)) = terminal() else { return };
    let echo = Echo::ticking(1);
    let progress = Arc::clone(&echo.progress);
    let served = serve(clone(&theirs), clone(&theirs), echo);
    ours.write_all(b"line\n").expect("write to the terminal");
    await_count(&progress.peak, 1);
    await_count(&progress.ticks, progress.ticks.load(Ordering::Relaxed) + 2);
    assert!(is_blocking(&theirs));
    drop(ours);
    served.finish();
}

/// A FIFO reports no hang-up to a reader that opened it after the last writer had left.
#[test]
fn the_input_ends_if_its_writer_left_before_the_start() {
    for stream in STREAMS {
        let ((input, _), (_from, output)) = (stream(), stream());
        serve(input, output, Echo::ticking(1)).finish();
    }
}

#[test]
fn the_read_end_of_a_pipe_is_not_written_to() {
    let ((input, to), (read_end, _write_end)) = (pipe(), pipe());
    File::from(to).write_all(b"line\n").expect("write to the event loop");
    serve(input, read_end, Echo::default()).join().0.expect_err("the output is read-only");
}

/// Returns whether an epoll instance of this process watches `pipe`.
#[cfg(target_os = "linux")]
fn is_polled(pipe: impl AsFd) -> bool {
    let inode = format!(" ino:{:x} ", rustix::fs::fstat(pipe).expect("the descriptor is open").st_ino);
    let mut descriptors = std::fs::read_dir("/proc/self/fdinfo").expect("list the descriptors").flatten();
    descriptors.any(|entry| std::fs::read_to_string(entry.path()).is_ok_and(|info| info.contains(&inode)))
}

/// A round trip with a blocking read costs two system calls instead of three.
#[cfg(target_os = "linux")]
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
    for _ in 0..3 {
        round_trip(Echo::ARM_TIMER);
        // The loop has started to poll by the time it handles the next line.
        round_trip(Echo::ARM_TIMER);
        assert!(is_polled(&input));
        test_support::patience::poll_until("the loop to stop polling", || {
            round_trip("line");
            (!is_polled(&input)).then_some(())
        });
    }
    drop(to);
    assert_eq!(served.finish().ticks.len(), 3);
}

#[test]
fn non_blocking_descriptors_stay_non_blocking_and_cause_no_busy_waiting() {
    for stream in STREAMS {
        let ((input, to), (from, output)) = (stream(), stream());
        for fd in [&input, &output] {
            fcntl_setfl(fd, OFlags::NONBLOCK).expect("set O_NONBLOCK");
        }
        let served = serve(clone(&input), clone(&output), Echo::default());
        // On a busy machine, the loop may not run during this pause. That can hide a failure, but it cannot cause one.
        thread::sleep(Duration::from_millis(50));
        File::from(to).write_all(b"line\n").expect("write to the event loop");
        assert_eq!(BufReader::new(File::from(from)).lines().next().and_then(Result::ok).as_deref(), Some("line"));
        assert!(served.finish().output_calls < 100);
        assert!(!is_blocking(input) && !is_blocking(output));
    }
}
