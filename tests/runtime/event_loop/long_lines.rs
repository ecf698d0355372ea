//! Tests input lines at and above the maximum line length.

use crate::event_loop::echo::{Echo, assert_same, read_all, serve, write_all};
use gossip_gloomers::wire::MAX_LINE;
use std::io::{self, Read, Write};

/// Feeds `bytes` to the event loop, and returns its output and the state machine.
fn through_pipes(bytes: Vec<u8>) -> (Vec<u8>, Echo) {
    let (input, to) = io::pipe().expect("a pipe is available");
    let (from, output) = io::pipe().expect("a pipe is available");
    let served = serve(input, output, Echo::default());
    write_all(to, bytes);
    let got = read_all(from);
    (got, served.finish())
}

fn line(length: usize) -> Vec<u8> {
    let mut line = vec![b'x'; length];
    line.push(b'\n');
    line
}

#[test]
fn a_maximum_length_line_and_its_neighbors_are_handled() {
    let mut bytes = b"before\n".to_vec();
    bytes.extend(line(MAX_LINE));
    bytes.extend(b"after\n");
    let (got, echo) = through_pipes(bytes.clone());
    assert_same(&got, &bytes);
    assert!(echo.oversize.is_empty());
}

#[test]
fn a_maximum_length_last_line_needs_no_newline() {
    let expected = line(MAX_LINE);
    let (got, _) = through_pipes(vec![b'x'; MAX_LINE]);
    assert_same(&got, &expected);
}

#[test]
fn an_oversized_line_is_skipped_and_reported_without_affecting_its_neighbors() {
    for beyond in [1, 300_000] {
        let mut bytes = b"before\n".to_vec();
        bytes.extend(line(MAX_LINE + beyond));
        bytes.extend(b"after\nagain\n");
        let (got, echo) = through_pipes(bytes);
        assert_eq!(got, b"before\nafter\nagain\n");
        assert_eq!(echo.oversize, [(MAX_LINE + beyond) as u64]);
    }
}

#[test]
fn an_oversized_line_without_a_newline_is_skipped_and_reported() {
    let (got, echo) = through_pipes(vec![b'x'; MAX_LINE + 5]);
    assert!(got.is_empty());
    assert_eq!(echo.oversize, [MAX_LINE as u64 + 5]);
}

#[test]
fn memory_is_freed_after_a_very_long_line() {
    let (input, mut to) = io::pipe().expect("a pipe is available");
    let (mut from, output) = io::pipe().expect("a pipe is available");
    let served = serve(input, output, Echo::default());
    let giant = line(3 << 20);
    let mut reply = vec![0; giant.len()];
    let writer = std::thread::spawn(move || {
        to.write_all(&giant).expect("write to the event loop");
        to
    });
    from.read_exact(&mut reply).expect("read the echo");
    let mut to = writer.join().expect("the writer thread succeeds");
    to.write_all(b"small\n").expect("write to the event loop");
    drop(to);
    assert_eq!(read_all(from), b"small\n");
    let mut echo = served.finish();
    assert!(echo.buffer <= 1 << 20, "the last buffer had {} bytes", echo.buffer);
    let capacity = gossip_gloomers::engine::StateMachine::output(&mut echo).capacity();
    assert!(capacity <= 1 << 20, "the output buffer still has a capacity of {capacity} bytes");
}
