//! Tests that timers fire when stdin is idle, busy or a regular file.

use crate::event_loop::echo::{Echo, numbered_lines, serve};
use std::fs::File;
use std::io::{self, Seek, Write};
use std::thread;
use std::time::Duration;

fn null() -> File {
    File::create("/dev/null").expect("open /dev/null")
}

#[test]
fn timers_fire_while_input_is_idle() {
    let (input, to) = io::pipe().expect("a pipe is available");
    let served = serve(input, null(), Echo::ticking(5));
    thread::sleep(Duration::from_millis(500));
    drop(to);
    let ticks = served.finish().ticks.len();
    assert!(ticks >= 20, "{ticks} ticks in half a second");
}

#[test]
fn timers_fire_during_continuous_input() {
    let (input, mut to) = io::pipe().expect("a pipe is available");
    let served = serve(input, null(), Echo::ticking(5));
    thread::spawn(move || {
        let lines = numbered_lines(1_000);
        for _ in 0..300 {
            to.write_all(&lines).expect("write to the event loop");
        }
    });
    let ticks = served.finish().ticks;
    assert!(ticks.len() >= 3, "{} ticks during 30 MB", ticks.len());
}

#[test]
fn timers_fire_while_a_file_is_read() {
    let mut file = tempfile::tempfile().expect("the file is accessible");
    file.write_all(&numbered_lines(200_000)).expect("write the file");
    file.rewind().expect("rewind the file");
    let ticks = serve(file, null(), Echo::ticking(1)).finish().ticks;
    assert!(ticks.len() >= 3, "{} ticks during 20 MB", ticks.len());
}

#[test]
fn the_event_loop_sleeps_between_deadlines() {
    let (input, to) = io::pipe().expect("a pipe is available");
    let served = serve(input, null(), Echo::ticking(50));
    thread::sleep(Duration::from_millis(500));
    drop(to);
    let echo = served.finish();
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
