//! Tests the event loop when stdout is slow, full or closed.

use test_support::patience::poll_until;

use crate::event_loop::echo::{
    Echo, Progress, assert_same, await_count, broken_pipe, numbered_lines, read_all, serve, write_all,
};
use gossip_gloomers::engine::{Engine, EngineConfig, StateMachine};
use gossip_gloomers::event_loop::{self, PENDING_LIMIT};
use gossip_gloomers::gossip::Settings;
use gossip_gloomers::nodes::Broadcast;
use gossip_gloomers::time::Time;
use serde_json::{Value, json};
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

/// An upper bound on the bytes buffered in the two pipes and the event loop's input buffer.
const MAX_BUFFERED: usize = 512 << 10;

/// Writes `bytes` from a new thread, and returns how many were written before the event loop stopped reading.
fn write_until_blocked(mut to: impl Write + Send + 'static, bytes: Vec<u8>, progress: &Progress) -> usize {
    let taken = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&taken);
    thread::spawn(move || {
        for chunk in bytes.chunks(4096) {
            to.write_all(chunk).expect("write to the event loop");
            count.fetch_add(chunk.len(), Ordering::Relaxed);
        }
    });
    await_count(&progress.peak, PENDING_LIMIT);
    await_count(&taken, PENDING_LIMIT);
    // On a busy machine, the writer may only seem blocked. That can hide a failure, but it cannot cause one.
    loop {
        let before = taken.load(Ordering::Relaxed);
        thread::sleep(Duration::from_millis(200));
        if before == taken.load(Ordering::Relaxed) {
            return before;
        }
    }
}

#[test]
fn a_reader_that_pauses_gets_everything_later_and_memory_stays_bounded() {
    for echo in [Echo::default(), Echo::ticking(1)] {
        let lines = numbered_lines(80_000);
        let (input, to) = io::pipe().expect("a pipe is available");
        let (from, output) = io::pipe().expect("a pipe is available");
        let progress = Arc::clone(&echo.progress);
        let served = serve(input, output, echo);
        let taken = write_until_blocked(to, lines.clone(), &progress);
        assert!(taken <= PENDING_LIMIT + MAX_BUFFERED, "reading must stop at the limit, but {taken} bytes were read");
        assert_same(&read_all(from), &lines);
        let peak = served.finish().peak;
        assert!(peak <= PENDING_LIMIT + MAX_BUFFERED, "{peak} bytes of output were buffered");
    }
}

#[test]
fn two_loops_whose_output_is_full_both_resume_once_it_is_read() {
    let lines = numbered_lines(80_000);
    let (first_input, to) = io::pipe().expect("a pipe is available");
    let (second_input, first_output) = io::pipe().expect("a pipe is available");
    let (from, second_output) = io::pipe().expect("a pipe is available");
    let [first, second] = [Echo::ticking(1), Echo::default()];
    let progress = [Arc::clone(&first.progress), Arc::clone(&second.progress)];
    let loops = [serve(first_input, first_output, first), serve(second_input, second_output, second)];

    write_all(to, lines.clone());
    for progress in &progress {
        await_count(&progress.peak, PENDING_LIMIT);
    }

    assert_same(&read_all(from), &lines);
    for running in loops {
        assert!(running.finish().peak <= PENDING_LIMIT + MAX_BUFFERED);
    }
}

#[test]
fn memory_stays_bounded_when_input_is_a_file() {
    let lines = numbered_lines(80_000);
    let file = tempfile::NamedTempFile::new().expect("the file is accessible");
    file.as_file().write_all(&lines).expect("write the file");
    let (from, output) = io::pipe().expect("a pipe is available");
    let served = serve(file.reopen().expect("the file is accessible"), output, Echo::default());
    thread::sleep(Duration::from_millis(100));
    assert_same(&read_all(from), &lines);
    assert!(served.finish().peak <= PENDING_LIMIT + MAX_BUFFERED);
}

/// A broadcast node that records the largest size of its output buffer.
struct MeasuredNode {
    engine: Engine<Broadcast>,
    peak: usize,
}

impl StateMachine for MeasuredNode {
    fn on_lines(&mut self, buffer: &mut [u8], lines: usize, now: Time) {
        self.engine.on_lines(buffer, lines, now);
    }

    fn on_lines_until_full(&mut self, buffer: &mut [u8], lines: usize, now: Time, max_output: usize) -> usize {
        self.engine.on_lines_until_full(buffer, lines, now, max_output)
    }

    fn on_deadline(&mut self, now: Time) {
        self.engine.on_deadline(now);
    }

    fn next_deadline(&self) -> Option<Time> {
        self.engine.next_deadline()
    }

    fn output(&mut self) -> &mut Vec<u8> {
        self.peak = self.peak.max(self.engine.output().len());
        self.engine.output()
    }
}

#[test]
fn large_replies_to_one_batch_exceed_the_limit_by_at_most_one_reply() {
    const READS: usize = 300;
    let mut bodies = vec![json!({"type": "init", "node_id": "n0", "node_ids": ["n0"]})];
    bodies.push(json!({"type": "broadcast", "message": "x".repeat(30_000)}));
    bodies.extend(vec![json!({"type": "read"}); READS]);
    let request = |(id, mut body): (usize, Value)| {
        body["msg_id"] = id.into();
        json!({"src": "c1", "dest": "n0", "body": body}).to_string()
    };
    // The last line has no newline, so it is handled only after the end of the input.
    let requests = bodies.into_iter().enumerate().map(request).collect::<Vec<_>>().join("\n");
    let file = tempfile::NamedTempFile::new().expect("create a file");
    std::fs::write(&file, &requests).expect("write the file");
    let (pipe, to) = io::pipe().expect("a pipe is available");
    write_all(to, requests.into_bytes());
    for input in [OwnedFd::from(pipe), file.reopen().expect("the file is accessible").into()] {
        let (from, output) = io::pipe().expect("a pipe is available");
        let reader = thread::spawn(move || io::read_to_string(from).expect("the replies are text"));
        let engine = Engine::new(EngineConfig { incarnation: 1, seed: 1, options: Settings::default() });
        let mut node = MeasuredNode { engine, peak: 0 };
        event_loop::serve(input.as_fd(), output.as_fd(), &mut node).expect("the loop ends without an error");
        drop(output);

        let replies = reader.join().expect("the reader does not panic");
        let in_order = replies.lines().enumerate().all(|(id, reply)| reply.contains(&format!("\"in_reply_to\":{id}")));
        assert!(in_order && replies.lines().count() == READS + 2);
        let longest = replies.lines().map(str::len).max().expect("there are replies");
        assert!((PENDING_LIMIT..=PENDING_LIMIT + longest).contains(&node.peak), "{} bytes were buffered", node.peak);
    }
}

#[test]
fn timers_pause_without_busy_waiting_while_too_much_output_is_pending() {
    let (input, to) = io::pipe().expect("a pipe is available");
    let (mut from, output) = io::pipe().expect("a pipe is available");
    let echo = Echo::ticking(1);
    let progress = Arc::clone(&echo.progress);
    let served = serve(input, output, echo);
    await_count(&progress.ticks, 1);
    write_until_blocked(to.try_clone().expect("duplicate the descriptor"), numbered_lines(80_000), &progress);
    let silence = Duration::from_millis(400);
    let ticks = || progress.ticks.load(Ordering::Relaxed);
    let paused_at = poll_until("the timer to pause", || {
        let before = ticks();
        thread::sleep(silence);
        (ticks() == before).then_some(before)
    });
    let reader = thread::spawn(move || io::copy(&mut from, &mut io::sink()).expect("the read succeeds"));
    await_count(&progress.ticks, paused_at + 1);
    drop(to);
    reader.join().expect("the reader does not panic");
    let Echo { ticks, output_calls, .. } = served.finish();
    assert!(output_calls < 50_000 + 10 * ticks.len(), "busy waiting: output() was called {output_calls} times");
}

#[test]
fn a_slow_reader_gets_whole_lines_in_order() {
    let lines = numbered_lines(10_000);
    let (input, to) = io::pipe().expect("a pipe is available");
    let (mut from, output) = io::pipe().expect("a pipe is available");
    let served = serve(input, output, Echo::ticking(1));
    write_all(to, lines.clone());
    let mut got = Vec::new();
    let mut chunk = vec![0; 7_777];
    loop {
        let length = from.read(&mut chunk).expect("the read succeeds");
        if length == 0 {
            break;
        }
        got.extend_from_slice(&chunk[..length]);
        thread::sleep(Duration::from_micros(500));
    }
    assert_same(&got, &lines);
    served.finish();
}

#[test]
fn pending_output_is_flushed_after_the_end_of_input() {
    let lines = numbered_lines(5_000);
    let (input, to) = io::pipe().expect("a pipe is available");
    let (from, output) = io::pipe().expect("a pipe is available");
    let served = serve(input, output, Echo::default());
    write_all(to, lines.clone());
    thread::sleep(Duration::from_millis(100));
    assert_same(&read_all(from), &lines);
    served.finish();
}

#[test]
fn a_broken_stdout_is_an_error() {
    for echo in [Echo::default(), Echo::ticking(1)] {
        let (input, mut to) = io::pipe().expect("a pipe is available");
        let served = serve(input, broken_pipe(), echo);
        to.write_all(b"line\n").expect("write to the event loop");
        assert_eq!(served.join().0.expect_err("the other end is closed").kind(), ErrorKind::BrokenPipe);
    }
}

#[test]
fn a_stdout_that_breaks_while_it_is_full_is_an_error() {
    let (input, to) = io::pipe().expect("a pipe is available");
    let (from, output) = io::pipe().expect("a pipe is available");
    let served = serve(input, output, Echo::default());
    thread::spawn(move || {
        let mut to = to;
        // This write fails once the event loop has returned.
        let _ = to.write_all(&numbered_lines(80_000));
        thread::sleep(Duration::from_secs(3600));
    });
    thread::sleep(Duration::from_millis(200));
    drop(from);
    assert_eq!(served.join().0.expect_err("the other end is closed").kind(), ErrorKind::BrokenPipe);
}
