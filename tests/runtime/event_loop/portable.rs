//! Runs the event loop's tests on the code for macOS, and counts the writes of both variants.

use test_support::skip::skip;

use crate::event_loop::echo::{Echo, assert_same, numbered_lines, read_all};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

/// The environment variable that selects the code for macOS.
const PORTABLE_IO: &str = "GLOOMERS_PORTABLE_IO";

#[test]
fn the_tests_pass_on_the_code_for_macos() {
    let mut tests = Command::new(std::env::current_exe().expect("locate the test binary"));
    tests.args(["event_loop", "--skip", "on_the_code_for_macos"]).env(PORTABLE_IO, "yes");
    let output = tests.stderr(Stdio::inherit()).output().expect("run the tests");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !report.contains(" 0 passed"), "{report}");
}

/// Returns the number of `write` calls that this thread has made, if the kernel counts them.
fn writes_so_far() -> Option<u64> {
    let counters = std::fs::read_to_string("/proc/thread-self/io");
    let counters = counters.inspect_err(|_| skip("the number of writes", "io-accounting")).ok()?;
    Some(counters.lines().find_map(|line| line.strip_prefix("syscw: ")?.parse().ok()).expect("the counter is listed"))
}

/// Returns the number of `write` calls with which the event loop echoes a batch of 40 kB to a stream.
fn writes_of_a_batch(from: impl Read + Send + 'static, output: OwnedFd) -> Option<u64> {
    let (lines, (input, mut to)) = (numbered_lines(400), io::pipe().expect("a pipe is available"));
    to.write_all(&lines).expect("the data fits in the pipe buffer");
    drop(to);
    let reader = std::thread::spawn(|| read_all(from));
    let before = writes_so_far()?;
    gossip_gloomers::event_loop::serve(input.as_fd(), output.as_fd(), &mut Echo::default()).expect("the loop succeeds");
    drop(output);
    assert_same(&reader.join().expect("the reader does not panic"), &lines);
    Some(writes_so_far()? - before)
}

#[test]
fn a_batch_that_fits_into_the_pipe_takes_one_write() {
    let (from, output) = io::pipe().expect("a pipe is available");
    let Some(writes) = writes_of_a_batch(from, output.into()) else { return };
    assert_eq!(writes, 1);
}

/// The code for Linux calls `send` on a socket, and the code for macOS calls `write`.
#[test]
fn the_variable_selects_the_code() {
    let (from, output) = UnixStream::pair().expect("create a socket pair");
    let Some(writes) = writes_of_a_batch(from, output.into()) else { return };
    assert_eq!(writes > 0, std::env::var_os(PORTABLE_IO).is_some());
}
