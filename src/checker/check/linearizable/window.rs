//! Finds the shortest window of a history that proves a call cannot be linearized, and draws the window as a timeline.
//!
//! A window is a proof if its calls have no linearization, regardless of the register's value at the start and of which
//! open calls were already linearized. Reads that the proof does not need are omitted.

use std::collections::BTreeSet;

use super::calls::{Event, Register, RegisterCall, RegisterCalls, RegisterOp, events};
use super::search::{StepBudget, is_window_linearizable};
use super::violation::Unlinearizable;
use crate::check::{SearchBudget, quoted};
use crate::edn::Value;
use crate::history::History;
use crate::quote::{quote, truncate_chars};

/// The step limit for searching one window. A window that needs more would be too complex to read.
const MAX_STEPS: u64 = 1_000_000;
/// The maximum number of events in a window.
const MAX_EVENTS: usize = 1_000;
/// The maximum number of rows for timed-out calls that were invoked before the window. These calls stay open forever,
/// so a long history can have hundreds.
const MAX_EARLIER_ROWS: usize = 8;

/// The maximum width of the time axis, in columns. Longer windows put several events in one column.
const MAX_COLUMNS: usize = 64;

/// The maximum length of a quoted error in characters.
const MAX_ERROR_CHARS: usize = 80;

/// The reason why the last call of a window cannot be linearized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WindowKind {
    /// The window's calls have no linearization, regardless of the register's earlier value.
    SelfContained,
    /// The window's calls have no linearization given all earlier calls.
    NeedsEarlierHistory,
    /// The call observed a value that no call invoked by then could have written.
    UnwrittenValue,
}

/// A window that ends with the violation.
#[derive(Debug)]
pub(super) struct Window {
    /// The calls in the window in invocation order, including the violating call.
    pub(super) calls: Vec<usize>,
    pub(super) culprit: usize,
    /// The history position at which the window starts.
    pub(super) begin: usize,
    reason: WindowKind,
    /// The number of earlier timed-out calls that the search considered, but that `calls` omits.
    omitted: usize,
}

/// Returns the shortest window that proves the violation. If none is found before the deadline, returns the window that
/// spans just the violating call.
pub(super) fn shortest(calls: &RegisterCalls, violation: &Unlinearizable, budget: &SearchBudget) -> Window {
    let all = events(&calls.all);
    let culprit = violation.call;
    if violation.has_unwritten_value {
        return window(calls, culprit, &[culprit], &[Event::Begin(culprit)], WindowKind::UnwrittenValue);
    }
    let end = all.iter().position(|event| *event == Event::End(culprit)).map_or(all.len(), |at| at + 1);
    // If a window is a proof, so is every longer window. Double the length until the window is not linearizable, then
    // bisect. A window that is too complex to search counts as too long.
    let (mut too_short, mut long_enough, mut proof) = (0, end.min(MAX_EVENTS) + 1, None);
    while too_short + 1 < long_enough && !budget.is_exhausted() {
        let length = (2 * too_short + 1).min(too_short.midpoint(long_enough));
        let (open, within) = (open_at(&all, end - length), &all[end - length..end]);
        match is_linearizable(calls, within, &open, budget) {
            Some(true) => too_short = length,
            Some(false) => (long_enough, proof) = (length, Some((open, within))),
            None => long_enough = length,
        }
    }
    if let Some((open, within)) = proof {
        return narrowed(calls, culprit, open, within.to_vec(), budget);
    }
    let own = all.iter().position(|event| *event == Event::Begin(culprit)).unwrap_or_default();
    let own = own.min(end);
    window(calls, culprit, &open_at(&all, own), &all[own..end], WindowKind::NeedsEarlierHistory)
}

/// Returns whether the events `within` a window can be linearized after some earlier history, or `None` if the search
/// gave up. `open` lists the calls that are open at the start of the window.
fn is_linearizable(calls: &RegisterCalls, within: &[Event], open: &[usize], budget: &SearchBudget) -> Option<bool> {
    let [since, until] = [within.first(), within.last()]
        .map(|event| event.expect("a window contains the violation").position(&calls.all));
    let invoked = within.iter().filter(|event| matches!(event, Event::Begin(_))).map(|event| event.call());
    let included = open.iter().copied().chain(invoked).map(|call| calls.all[call]);
    // A call that completes after the window need not take effect within it, just like a timed-out call.
    let included = included.map(|call| RegisterCall { completion: call.completion.filter(|at| *at <= until), ..call });
    is_window_linearizable(&Register, &included.collect::<Vec<_>>(), since, StepBudget::within(MAX_STEPS, budget))
}

/// Returns the calls that are open just before the event at index `begin`.
fn open_at(all: &[Event], begin: usize) -> Vec<usize> {
    let mut open = BTreeSet::new();
    for event in &all[..begin] {
        match *event {
            Event::Begin(call) => open.insert(call),
            Event::End(call) => open.remove(&call),
        };
    }
    open.into_iter().collect()
}

/// Removes the reads that the proof does not need. This is sound because removing a read can only make a history easier
/// to linearize.
fn narrowed(
    calls: &RegisterCalls,
    culprit: usize,
    mut open: Vec<usize>,
    mut within: Vec<Event>,
    budget: &SearchBudget,
) -> Window {
    let mut reads: Vec<usize> = within.iter().map(|event| event.call()).chain(open.iter().copied()).collect();
    reads.sort_unstable();
    reads.dedup();
    reads.retain(|call| *call != culprit && calls.all[*call].effect.is_read());
    for read in reads.into_iter().take_while(|_| !budget.is_exhausted()) {
        let fewer: Vec<_> = within.iter().copied().filter(|event| event.call() != read).collect();
        let fewer_open: Vec<_> = open.iter().copied().filter(|call| *call != read).collect();
        if is_linearizable(calls, &fewer, &fewer_open, budget) == Some(false) {
            (within, open) = (fewer, fewer_open);
        }
    }
    window(calls, culprit, &open, &within, WindowKind::SelfContained)
}

/// Selects the calls to show. If there are too many earlier timed-out calls, only the latest that could have written
/// the value that the culprit observed are shown.
fn window(calls: &RegisterCalls, culprit: usize, open: &[usize], within: &[Event], reason: WindowKind) -> Window {
    let (mut timed_out, acknowledged): (Vec<usize>, Vec<usize>) =
        open.iter().partition(|call| calls.all[**call].completion.is_none());
    let considered = timed_out.len();
    if considered > MAX_EARLIER_ROWS {
        let (RegisterOp::Read(found) | RegisterOp::Cas(found, _) | RegisterOp::Write(found)) =
            calls.all[culprit].effect;
        timed_out.retain(|call| calls.all[*call].effect.sets() == Some(found));
        timed_out.drain(..timed_out.len().saturating_sub(MAX_EARLIER_ROWS));
    }
    let omitted = considered - timed_out.len();
    let shown: BTreeSet<_> = within.iter().map(|event| event.call()).chain(acknowledged).chain(timed_out).collect();
    let begin = within.first().expect("a window contains the violation").position(&calls.all);
    Window { calls: shown.into_iter().collect(), culprit, begin, reason, omitted }
}

/// Renders a window as a caption followed by one timeline row per call.
pub(super) fn render(
    history: &History,
    key: &Value,
    calls: &RegisterCalls,
    window: &Window,
    failed_call: Option<&RegisterCall>,
) -> Vec<String> {
    let culprit = &calls.all[window.culprit];
    let end = culprit.end();
    let mut positions: Vec<usize> = vec![window.begin, end];
    for call in window.calls.iter().map(|call| &calls.all[*call]) {
        let within = |at: &usize| (window.begin..=end).contains(at);
        positions.extend([Some(call.invocation), call.completion].into_iter().flatten().filter(within));
    }
    positions.sort_unstable();
    positions.dedup();
    let columns = (2 * positions.len() - 1).min(MAX_COLUMNS);
    let column = |at: usize| {
        let rank = positions.partition_point(|position| *position < at);
        rank * (columns - 1) / (positions.len() - 1).max(1)
    };
    let name = |call: &RegisterCall| {
        format!("{} {}", history.ops()[call.invocation].process.to_value(), describe_call(calls, call))
    };
    let names: Vec<_> = window.calls.iter().map(|call| name(&calls.all[*call])).collect();
    let width = names.iter().map(|name| name.chars().count()).max().unwrap_or_default();
    let mut caption = caption(history, key, calls, culprit, window.reason);
    if window.omitted > 0 {
        let (count, subject) =
            (window.omitted, if window.omitted == 1 { "operation that is" } else { "operations that are" });
        caption = format!("{caption}; the search also tried {count} earlier indeterminate {subject} not shown");
    }
    caption.extend(failed_call.map(|failed_call| describe_failed_call(history, calls, failed_call)));
    let mut lines = vec![caption];
    for (call, name) in window.calls.iter().zip(names) {
        let shown = &calls.all[*call];
        let first = if shown.invocation < window.begin { None } else { Some(column(shown.invocation)) };
        let last = shown.completion.filter(|at| *at <= end).map(&column);
        let bar = (0..columns).map(|at| match (first, last) {
            (Some(first), _) if at < first => ' ',
            (_, Some(last)) if at > last => ' ',
            (Some(first), _) if at == first => '├',
            (_, Some(last)) if at == last => '┤',
            (None, _) if at == 0 => '┄',
            (_, None) if at + 1 == columns => '┄',
            _ => '─',
        });
        let bar: String = bar.collect();
        let mark = if *call == window.culprit { "  ✗" } else { "" };
        let pad = " ".repeat(width - name.chars().count());
        lines.push(format!("{name}{pad}  {}{mark}", bar.trim_end()));
    }
    lines
}

/// Returns the sentence that explains the window.
fn caption(
    history: &History,
    key: &Value,
    calls: &RegisterCalls,
    culprit: &RegisterCall,
    reason: WindowKind,
) -> String {
    let (key, process) = (quoted(key), history.ops()[culprit.invocation].process.to_value());
    let call = describe_call(calls, culprit);
    let unexplained = format!("key {key}: no order of these operations explains process {process}'s {call}");
    match reason {
        WindowKind::SelfContained => format!("{unexplained}, regardless of the register's earlier value"),
        WindowKind::NeedsEarlierHistory => format!("{unexplained}, given the earlier history"),
        WindowKind::UnwrittenValue => {
            let (RegisterOp::Read(found) | RegisterOp::Cas(found, _) | RegisterOp::Write(found)) = culprit.effect;
            let found = quoted(calls.value(found));
            let did = if culprit.effect.is_read() { "read" } else { "completed a successful cas from" };
            format!(
                "key {key}: process {process} {did} {found}, but no operation invoked by then could have written \
                 {found}"
            )
        }
    }
}

/// Returns a sentence to append to the caption, about a failed call that would explain the violation.
fn describe_failed_call(history: &History, calls: &RegisterCalls, failed_call: &RegisterCall) -> String {
    let end = &history.ops()[failed_call.end()];
    let error = end
        .error
        .as_ref()
        .map_or_else(String::new, |error| format!(" {}", truncate_chars(&quote(&error.to_string()), MAX_ERROR_CHARS)));
    format!(
        ". The result would be explained by process {}'s {}, but that operation failed with the definite error{error} \
         (operation {})",
        end.process.to_value(),
        describe_call(calls, failed_call),
        end.index
    )
}

/// Returns a label for a call, such as `cas 1 → 2`. A trailing `?` marks an indeterminate call.
fn describe_call(calls: &RegisterCalls, call: &RegisterCall) -> String {
    let suffix = if call.completion.is_none() { " ?" } else { "" };
    let value = |number: u32| quoted(calls.value(number));
    match call.effect {
        RegisterOp::Read(read) => format!("read → {}", value(read)),
        RegisterOp::Write(written) => format!("write {}{suffix}", value(written)),
        RegisterOp::Cas(from, to) => format!("cas {} → {}{suffix}", value(from), value(to)),
    }
}
