//! Tests that long histories with many clients or many timeouts are decided, with a short counterexample.

use std::assert_matches;

use chacha20::ChaCha8Rng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

/// The value that a stale read returns. It is written once, a tenth of the way into the history.
const STALE: u32 = 99;
/// The number of values that the other operations use.
const VALUES: u32 = 5;

/// An operation in progress.
#[derive(Default)]
struct Running {
    /// The expected value of a cas.
    from: Option<u32>,
    /// The value to store, or `None` for a read.
    to: Option<u32>,
    times_out: bool,
    /// The type of the completion, once the register has executed the operation.
    outcome: Option<&'static str>,
    /// The value that a successful read returns.
    result: Option<u32>,
}

impl Running {
    /// Draws a read, a write or a cas, which times out with probability `timeouts`.
    fn random(rng: &mut ChaCha8Rng, timeouts: f64) -> Self {
        let expected = rng.random_range(0..VALUES);
        let new = rng.random_range(0..VALUES);
        let (from, to) = match rng.random_range(0..3_usize) {
            0 => (None, None),
            1 => (None, Some(new)),
            _ => (Some(expected), Some(new)),
        };
        Self { from, to, times_out: rng.random_bool(timeouts), ..Self::default() }
    }

    /// Applies the operation to `register`. Half of the legal operations that time out take effect.
    fn execute(&mut self, register: &mut Option<u32>, rng: &mut ChaCha8Rng) {
        let is_legal = self.from.is_none() || self.from == *register;
        if is_legal {
            let is_dropped = self.times_out && !rng.random_bool(0.5);
            if !is_dropped && self.to.is_some() {
                *register = self.to;
            }
        }

        if self.times_out {
            self.outcome = Some("info");
        } else if is_legal {
            self.outcome = Some("ok");
            self.result = *register;
        } else {
            self.outcome = Some("fail");
        }
    }

    /// Returns the line of the completion if the operation was executed, and otherwise that of the invocation.
    fn line(&self, process: usize) -> String {
        let kind = self.outcome.unwrap_or("invoke");
        match (self.from, self.to, self.result) {
            (Some(from), Some(to), _) => format!("{process} {kind} cas [0 [{from} {to}]]"),
            (None, Some(to), _) => format!("{process} {kind} write [0 {to}]"),
            (_, None, Some(read)) => format!("{process} {kind} read [0 {read}]"),
            (_, None, None) => format!("{process} {kind} read [0 nil]"),
        }
    }
}

/// Generates the history of a correct register. `timeouts` is the fraction of operations that time out. A `stale_value`
/// is written a tenth of the way into the history, and one read returns it after four fifths.
fn generate(operations: usize, clients: usize, timeouts: f64, stale_value: Option<u32>) -> Vec<String> {
    let stale_write_at = operations / 10;
    let stale_read_after = operations * 4 / 5;
    let mut unread_stale_value = stale_value;

    // Each thread has its current process number, and possibly an operation in progress.
    let mut threads: Vec<(usize, Option<Running>)> = (0..clients).map(|process| (process, None)).collect();
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut lines = Vec::new();
    let mut register = None;
    let mut invoked = 0;

    // In each turn, a random thread invokes, executes or completes its operation.
    while invoked < operations || threads.iter().any(|(_, running)| running.is_some()) {
        let (process, running) = &mut threads[rng.random_range(0..clients)];
        match running {
            None if invoked == operations => {}
            None => {
                invoked += 1;
                let mut op = Running::random(&mut rng, timeouts);
                if stale_value.is_some() && invoked == stale_write_at {
                    op = Running { to: stale_value, ..Running::default() };
                }
                lines.push(op.line(*process));
                *running = Some(op);
            }
            Some(op) if op.outcome.is_none() => op.execute(&mut register, &mut rng),
            Some(op) => {
                let is_successful_read = op.to.is_none() && op.outcome == Some("ok");
                if is_successful_read && invoked > stale_read_after && unread_stale_value.is_some() {
                    op.result = unread_stale_value.take();
                }
                lines.push(op.line(*process));
                // As in Jepsen, a new process replaces one that timed out.
                if op.times_out {
                    *process += clients;
                }
                *running = None;
            }
        }
    }
    lines
}

fn outcome(lines: &[String]) -> KeyOutcome {
    check(&run(lines), &Value::Nil, &SearchBudget::default()).expect("well formed").keys.remove(0).outcome
}

fn violation(lines: &[String]) -> RegisterViolation {
    match outcome(lines) {
        KeyOutcome::Violation(violation) => *violation,
        other @ (KeyOutcome::Linearizable(_) | KeyOutcome::Undecided(_)) => panic!("expected a violation: {other:?}"),
    }
}

#[test]
fn correct_histories_with_many_clients_or_many_timeouts_are_linearizable() {
    for row in [(1_000, 20, 0.0), (1_000, 10, 0.1), (3_000, 5, 0.05), (5_000, 5, 0.05), (20_000, 5, 0.01)] {
        let (operations, clients, timeouts) = row;
        let outcome = outcome(&generate(operations, clients, timeouts, None));
        assert_matches!(outcome, KeyOutcome::Linearizable(_), "{row:?}");
    }
}

#[test]
fn one_stale_read_among_many_clients_or_many_timeouts_is_shown_in_a_short_window() {
    for (operations, clients, timeouts) in [(1_000, 20, 0.0), (5_000, 5, 0.05)] {
        let RegisterViolation { op, window, is_window_complete, .. } =
            violation(&generate(operations, clients, timeouts, Some(STALE)));
        assert_eq!((&*op.f, op.value), ("read", Value::ints(vec![0, STALE.into()])));
        assert!(is_window_complete && window.len() == 4, "{window:#?}");
    }
}

/// Returns a sequential history in which each of `count` writes times out and is then read.
fn timed_out_writes(count: usize) -> Vec<String> {
    let round = |i| [format!("0 ok write [0 -{i}]"), format!("{i} info write [0 {i}]"), format!("0 ok read [0 {i}]")];
    (1..=count).flat_map(round).collect()
}

#[test]
fn timed_out_writes_do_not_count_as_open_operations() {
    let mut lines = timed_out_writes(search::MAX_OPEN + 2);
    assert_matches!(outcome(&lines), KeyOutcome::Linearizable(_));
    lines.extend(["0 ok write [0 1000]", "0 ok write [0 1001]", "0 ok read [0 1000]"].map(String::from));
    let RegisterViolation { window, values, .. } = violation(&lines);
    assert_eq!(window[1..], ["0 write 1000   ├─┤", "0 write 1001       ├─┤", "0 read → 1000          ├─┤  ✗"]);
    assert_eq!(values, [Value::Int(1001)]);
}

#[test]
fn a_timed_out_write_takes_effect_only_once() {
    let mut lines = timed_out_writes(search::MAX_OPEN + 2);
    lines.push("0 ok read [0 7]".to_owned());
    let RegisterViolation { op, window, .. } = violation(&lines);
    assert_eq!(op.value, Value::ints(vec![0, 7]));
    assert!(window.iter().any(|row| row.starts_with("7 write 7 ?")), "{window:#?}");
}

#[test]
fn a_counterexample_that_is_too_long_is_not_called_complete() {
    // Each timed-out write explains one read, so the proof needs all of them.
    let mut lines: Vec<_> = (1..=timeline::MAX_ROWS).map(|process| format!("{process} info write [0 1]")).collect();
    lines.extend((0..=timeline::MAX_ROWS).flat_map(|_| ["0 ok write [0 2]", "0 ok read [0 1]"]).map(String::from));
    let RegisterViolation { window, is_window_complete, .. } = violation(&lines);
    assert!(!is_window_complete && window.len() == 1 + timeline::MAX_ROWS, "{window:#?}");
}

#[test]
fn a_counterexample_that_is_too_far_back_is_not_called_complete() {
    // The witnesses must reach back to the first read, so the two reads count towards the limit.
    let max_writes = counterexample::MAX_WITNESSES - 2;
    for (writes, is_found) in [(max_writes, true), (max_writes + 1, false)] {
        let mut lines = vec!["1 info write [0 1]".to_owned(), "0 ok read [0 1]".to_owned()];
        lines.extend(vec!["0 ok write [0 2]".to_owned(); writes]);
        lines.push("0 ok read [0 1]".to_owned());

        let found = violation(&lines);
        assert_eq!(found.is_window_complete, is_found, "{:#?}", found.window);
        assert_eq!(found.window[0].contains("these operations"), is_found, "{:#?}", found.window);
    }
}
