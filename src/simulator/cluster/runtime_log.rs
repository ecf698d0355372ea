//! Captures the runtime's log for in-process nodes, with the node and the time of each record.
//!
//! A test runs on one thread, so the capture is local to the thread. It therefore also reaches a simulated cluster that
//! a user has wrapped in another cluster, and can pass on the facts of that cluster too.

use std::cell::{Cell, RefCell};
use std::fmt::{self, Arguments};
use std::panic::{AssertUnwindSafe, catch_unwind};

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::terminal::print_test_output;
use gossip_gloomers_runtime::logging::listener;
use gossip_gloomers_runtime::time::Time;
use log::Level;

use super::facts::FactChecker;
use super::warnings::{Occurrence, Warnings};

thread_local! {
    /// The index of the node whose code is running, and the cluster's time. A panic leaves the value in place.
    static RUNNING: Cell<Option<(usize, Time)>> = const { Cell::new(None) };
    static CAPTURE: RefCell<Capture> = RefCell::default();
}

#[derive(Default)]
struct Capture {
    nodes: Vec<String>,
    /// The most detailed level that is printed.
    printed: Option<Level>,
    /// The start of the history, once the nodes have started.
    zero: Option<Time>,
    warnings: Warnings,
    /// The checker of each simulated cluster that has started a node.
    fact_checkers: Vec<FactChecker>,
}

impl Capture {
    /// Returns the node whose code is running, and the time since the start of the history.
    fn running(&self) -> Option<Occurrence> {
        let (node, now) = RUNNING.get()?;
        Some(Occurrence { node: self.nodes.get(node)?.clone(), at: now.since(self.zero.unwrap_or(now)) })
    }
}

/// The result of [`capture`].
pub struct Captured<T> {
    /// The value that the test returned, or the payload of its panic.
    pub result: std::thread::Result<T>,
    /// The node that was running when the test panicked.
    pub panicked: Option<Occurrence>,
    pub warnings: Warnings,
}

/// Returns the log level that `RUST_LOG` asks for, if any.
pub fn requested_level() -> Option<Level> {
    std::env::var("RUST_LOG").ok()?.parse().ok()
}

/// Runs a test of these nodes and collects the runtime's warnings. Records up to the level `printed` also go to stderr.
pub fn capture<T>(nodes: &[String], printed: Option<Level>, test: impl FnOnce() -> T) -> Captured<T> {
    // An observer may run one test inside another, so the outer test's state is restored afterwards.
    let outer_capture = CAPTURE.replace(Capture { nodes: nodes.to_vec(), printed, ..Capture::default() });
    let outer_running = RUNNING.take();
    let outer_listener = listener::replace(Some(on_record));

    let result = catch_unwind(AssertUnwindSafe(test));

    let capture = CAPTURE.replace(outer_capture);
    // Only a panic leaves a node in `RUNNING`.
    let panicked = capture.running();
    RUNNING.set(outer_running);
    _ = listener::replace(outer_listener);
    Captured { result, panicked, warnings: capture.warnings }
}

/// Sets the time from which the times of later records are measured.
pub(crate) fn start_history(zero: Time) {
    CAPTURE.with_borrow_mut(|capture| capture.zero = Some(zero));
}

/// Notes that a simulated cluster with this checker takes part in the captured test, if there is one.
pub(super) fn add_fact_checker(checker: &FactChecker) {
    CAPTURE.with_borrow_mut(|capture| {
        let is_capturing = !capture.nodes.is_empty();
        if is_capturing && !capture.fact_checkers.iter().any(|known| known.is_same(checker)) {
            capture.fact_checkers.push(checker.clone());
        }
    });
}

/// Returns the checker of the simulated cluster in the captured test, if there is exactly one such cluster.
pub(super) fn only_fact_checker() -> Option<FactChecker> {
    CAPTURE.with_borrow(|capture| if let [only] = &capture.fact_checkers[..] { Some(only.clone()) } else { None })
}

/// Returns whether a simulated cluster in the captured test has facts that the test did not take when it ended.
pub fn has_unjudged_facts() -> bool {
    CAPTURE.with_borrow(|capture| capture.fact_checkers.iter().any(|checker| checker.take(Time::ZERO).is_some()))
}

/// Attributes the records and the panic of `work` to a node.
pub(super) fn as_node<T>(node: usize, now: Time, work: impl FnOnce() -> T) -> T {
    RUNNING.set(Some((node, now)));
    let result = work();
    RUNNING.set(None);
    result
}

/// Prints a log record if its level was asked for, and collects it if it is a warning or an error.
fn on_record(level: Level, text: Arguments<'_>) {
    CAPTURE.with_borrow_mut(|capture| {
        if capture.printed.is_some_and(|printed| level <= printed) {
            let place = capture.running().map_or_default(|it| format!("{it}: "));
            print_test_output(&one_line(&format!("{level} {place}{text}")));
        }
        if level <= Level::Warn {
            capture.warnings.add(&fmt::format(text), capture.running());
        }
    });
}
