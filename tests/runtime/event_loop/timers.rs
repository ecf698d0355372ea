//! Tests that timers fire when stdin is idle, busy or a regular file.

use test_support::patience::{HANG_LIMIT, poll_until};

use crate::event_loop::echo::{Echo, await_count, numbered_lines, serve};
use gossip_gloomers::engine::StateMachine;
use gossip_gloomers::event_loop;
use gossip_gloomers::time::Time;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;
use std::thread;
use std::time::{Duration, Instant};

fn null() -> File {
    File::create("/dev/null").expect("open /dev/null")
}

/// Runs the event loop without input until `count` deadlines, `ms` milliseconds apart, have fired.
fn idle(ms: u64, count: usize) -> Echo {
    let (input, to) = io::pipe().expect("a pipe is available");
    let echo = Echo::ticking(ms);
    let progress = Arc::clone(&echo.progress);
    let served = serve(input, null(), echo);
    await_count(&progress.ticks, count);
    drop(to);
    served.finish()
}

#[test]
fn timers_fire_while_input_is_idle() {
    // A busy machine delays many deadlines, but not all.
    poll_until("a deadline that fires on time", || {
        idle(5, 20).ticks.array_windows().any(|&[one, next]| next.since(one) < Duration::from_millis(25)).then_some(())
    });
}

#[test]
fn timers_fire_during_continuous_input() {
    let (input, mut to) = io::pipe().expect("a pipe is available");
    let echo = Echo::ticking(5);
    let progress = Arc::clone(&echo.progress);
    let served = serve(input, null(), echo);
    let (lines, start) = (numbered_lines(1_000), Instant::now());
    while progress.ticks.load(Ordering::Relaxed) < 3 {
        assert!(start.elapsed() < HANG_LIMIT, "the input starves the timers");
        to.write_all(&lines).expect("write to the event loop");
    }
    drop(to);
    served.finish();
}

#[test]
fn timers_fire_after_each_burst_of_round_trips() {
    let (input, mut to) = io::pipe().expect("a pipe is available");
    let (mut from, output) = io::pipe().expect("a pipe is available");
    let echo = Echo::ticking(30);
    let progress = Arc::clone(&echo.progress);
    let served = serve(input, output, echo);
    for _ in 0..3 {
        // The alarm must keep running through all these waits.
        for _ in 0..100 {
            to.write_all(b"x\n").expect("write to the event loop");
            from.read_exact(&mut [0; 2]).expect("read the echo");
        }
        await_count(&progress.ticks, progress.ticks.load(Ordering::Relaxed) + 2);
    }
    drop(to);
    served.finish();
}

#[test]
fn timers_fire_while_a_file_is_read() {
    let mut file = tempfile::tempfile().expect("the file is accessible");
    file.write_all(&numbered_lines(200_000)).expect("write the file");
    file.rewind().expect("rewind the file");
    // The deadline is always due, however fast the file is read.
    let ticks = serve(file, null(), Echo::ticking(0)).finish().ticks;
    assert!(ticks.len() >= 3, "{} ticks during 20 MB", ticks.len());
}

#[test]
fn the_event_loop_sleeps_between_deadlines() {
    let echo = idle(50, 10);
    assert!(
        echo.output_calls <= 10 * (echo.ticks.len() + 2),
        "{} calls for {} ticks",
        echo.output_calls,
        echo.ticks.len()
    );
}

#[test]
fn an_overdue_deadline_does_not_starve_input() {
    let (input, mut to) = io::pipe().expect("a pipe is available");
    let served = serve(input, null(), Echo::ticking(0));
    to.write_all(&numbered_lines(10_000)).expect("write to the event loop");
    drop(to);
    assert!(!served.finish().ticks.is_empty());
}

/// A state machine whose deadline is a year away, until a thread that it has started calls its waker.
#[derive(Default)]
struct Interrupted {
    output: Vec<u8>,
    is_due: Arc<AtomicBool>,
    waker: Option<Waker>,
}

impl StateMachine for Interrupted {
    fn set_waker(&mut self, waker: Waker) {
        self.waker = Some(waker);
    }

    fn on_lines(&mut self, _: &mut [u8], _: usize, _: Time) {
        let (is_due, waker) = (Arc::clone(&self.is_due), self.waker.take().expect("the host has set a waker"));
        thread::spawn(move || {
            // The loop is usually waiting by then.
            thread::sleep(Duration::from_millis(20));
            is_due.store(true, Ordering::SeqCst);
            waker.wake();
        });
    }

    fn on_deadline(&mut self, _: Time) {
        self.is_due.store(false, Ordering::SeqCst);
        self.output.push(b'\n');
    }

    fn next_deadline(&self) -> Option<Time> {
        Some(Time::ZERO + Duration::from_secs(if self.is_due.load(Ordering::SeqCst) { 0 } else { 365 * 86_400 }))
    }

    fn output(&mut self) -> &mut Vec<u8> {
        &mut self.output
    }
}

#[test]
fn another_thread_can_interrupt_the_poll() {
    let (input, mut to) = io::pipe().expect("a pipe is available");
    let output = tempfile::tempfile().expect("the file is accessible");
    to.write_all(b"start the thread\n").expect("write to the event loop");
    thread::scope(|scope| {
        scope.spawn(|| event_loop::serve(input.as_fd(), output.as_fd(), &mut Interrupted::default()));
        let _closes_the_input = to;
        poll_until("the deadline", || output.metadata().ok().filter(|file| file.len() > 0));
    });
}
