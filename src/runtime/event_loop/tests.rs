//! Tests single steps of the event loop, in states that a test cannot bring about reliably from the outside.

use std::cell::Cell;
use std::os::fd::AsFd as _;

use super::*;
use crate::storage::Batch;

/// A state machine that echoes its input.
#[derive(Default)]
pub(super) struct Machine {
    output: Vec<u8>,
    deadline: Option<Time>,
    unsaved: Batch,
    /// The machine owes replies while its output has at least this many bytes.
    owes_replies_from: usize,
    /// How often the loop has asked for that, which it does once per wake-up after the end of the input.
    exit_checks: Cell<usize>,
}

impl StateMachine for Machine {
    fn on_lines(&mut self, buffer: &mut [u8], lines: usize, _: Time) {
        self.output.extend_from_slice(&buffer[..lines]);
    }

    fn on_deadline(&mut self, _: Time) {}

    fn next_deadline(&self) -> Option<Time> {
        self.deadline
    }

    fn output(&mut self) -> &mut Vec<u8> {
        &mut self.output
    }

    fn unsaved(&mut self) -> Option<&mut Batch> {
        Some(&mut self.unsaved)
    }

    fn owes_replies(&self) -> bool {
        self.exit_checks.update(|count| count + 1);
        self.output.len() >= self.owes_replies_from
    }
}

fn pipe() -> (io::PipeReader, io::PipeWriter) {
    io::pipe().expect("a pipe is available")
}

/// Returns a descriptor from which `bytes` can be read, followed by the end of the input.
fn input_of(bytes: &[u8]) -> io::PipeReader {
    let (input, mut to) = pipe();
    to.write_all(bytes).expect("the data fits in the pipe buffer");
    input
}

#[test]
fn input_is_handled_only_while_the_output_is_below_the_limit() {
    for (pending, echoed) in [(PENDING_LIMIT - 1, "line\n".len()), (PENDING_LIMIT, 0)] {
        let input = input_of(b"line\n");
        let output = tempfile::tempfile().expect("create a file");
        let mut event_loop = EventLoop::open(input.as_fd(), output.as_fd(), None).expect("open the loop");
        event_loop.input.read(event_loop.poll.registry()).expect("read the line");

        let mut machine = Machine { output: vec![0; pending], ..Machine::default() };
        event_loop.wake_up(&mut machine).expect("the wake-up succeeds");
        assert_eq!(output.metadata().expect("the file is open").len(), (pending + echoed) as u64);
    }
}

#[cfg(target_os = "linux")]
#[test]
fn one_wake_up_makes_a_limited_number_of_reads() {
    let (to, input) = std::os::unix::net::UnixDatagram::pair().expect("create sockets");
    // Each packet takes one read.
    for _ in 0..=READS_PER_WAKE {
        to.send(b"\n").expect("the packet fits in the socket");
    }
    let (_from, output) = pipe();
    let mut event_loop = EventLoop::open(input.as_fd(), output.as_fd(), None).expect("open the loop");
    event_loop.input.stop_blocking(event_loop.poll.registry());
    event_loop.poll(None).expect("the input is readable");

    let mut machine = Machine::default();
    for lines in [READS_PER_WAKE, READS_PER_WAKE + 1] {
        event_loop.handle(&mut machine).expect("the reads succeed");
        assert_eq!(machine.output.len(), lines);
    }
}

#[test]
fn reads_block_again_exactly_when_no_deadline_has_been_pending_for_the_delay() {
    let input = input_of(b"line\n");
    let (_from, output) = pipe();
    let mut event_loop = EventLoop::open(input.as_fd(), output.as_fd(), None).expect("open the loop");
    let start = Time::from_millis(1000);
    event_loop.handled_at = start;
    event_loop.wait(&mut Machine { deadline: Some(start), ..Machine::default() }).expect("the input is readable");

    let end = start + BLOCK_AFTER;
    for (now, blocks) in [(end - Duration::from_nanos(1), false), (end, true)] {
        event_loop.handled_at = now;
        event_loop.wait(&mut Machine::default()).expect("the input is readable");
        assert_eq!(event_loop.input.blocks(), blocks, "at {now:?}");
    }
}

#[test]
fn a_flush_with_a_time_limit_gives_up_if_nobody_reads() {
    let input = input_of(b"");
    let (_from, output) = pipe();
    let mut event_loop = EventLoop::open(input.as_fd(), output.as_fd(), None).expect("open the loop");
    let mut machine = Machine { output: vec![0; 2 * PENDING_LIMIT], ..Machine::default() };
    let max_wait = Duration::from_millis(2);
    event_loop.flush_remaining(&mut machine, Some(max_wait)).expect("giving up is not an error");
    assert!(event_loop.now() >= Time::ZERO + max_wait && !machine.output.is_empty());
}

#[test]
fn after_a_failed_commit_only_the_output_of_earlier_wake_ups_is_written() {
    let folder = tempfile::tempdir().expect("create a folder");
    let (storage, _) = Storage::open(folder.path()).expect("the folder is empty");
    folder.close().expect("remove the folder");
    let mut machine = Machine { output: b"earlier\nlater\n".to_vec(), ..Machine::default() };
    machine.unsaved.replace(b"a snapshot needs a new file".to_vec());

    let input = input_of(b"");
    let (from, output) = pipe();
    let mut event_loop = EventLoop::open(input.as_fd(), output.as_fd(), Some(storage)).expect("open the loop");
    assert!(event_loop.commit_and_write(&mut machine, b"earlier\n".len()).is_err());
    drop(event_loop);
    drop(output);
    assert_eq!(io::read_to_string(from).expect("read the output"), "earlier\n");
}

#[test]
fn the_loop_does_not_wait_for_replies_that_no_deadline_can_produce() {
    let input = input_of(b"");
    let (_from, output) = pipe();
    let mut machine = Machine::default();
    serve(input.as_fd(), output.as_fd(), &mut machine).expect("the loop succeeds");
    assert_eq!(machine.exit_checks.get(), 1);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a late reader keeps the output full")]
fn after_the_end_of_the_input_a_full_output_causes_no_busy_waiting() {
    const PENDING: usize = 2 * PENDING_LIMIT;
    let input = input_of(b"");
    let (mut from, output) = pipe();
    let mut event_loop = EventLoop::open(input.as_fd(), output.as_fd(), None).expect("open the loop");
    event_loop.input.read(event_loop.poll.registry()).expect("read the end of the input");
    let reader = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(50));
        io::copy(&mut from, &mut io::sink()).expect("read the output")
    });

    let mut machine = Machine {
        output: vec![0; PENDING],
        deadline: Some(Time::ZERO),
        owes_replies_from: PENDING_LIMIT,
        ..Machine::default()
    };
    event_loop.serve(&mut machine).expect("the loop succeeds");
    drop(output);
    assert_eq!(reader.join().expect("the reader does not panic"), PENDING as u64);
    // The loop wakes up only for a writable pipe, which accepts at least 512 bytes.
    assert!(machine.exit_checks.get() <= PENDING / 512, "{} wake-ups", machine.exit_checks.get());
}
