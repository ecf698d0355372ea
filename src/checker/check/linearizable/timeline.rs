//! Draws a counterexample as a timeline, under a caption that states what it proves.

use super::calls::{RegisterCall, RegisterCalls, RegisterOp};
use super::counterexample::Counterexample;
use super::violation::Unlinearizable;
use crate::check::{brief_list, quoted};
use crate::edn::Value;
use crate::history::History;
use crate::quote::{quote, truncate_chars};

/// The maximum number of rows. Each row has two events, and each event needs a column of its own.
pub(super) const MAX_ROWS: usize = MAX_COLUMNS / 2;

/// The maximum width of the time axis, in columns.
const MAX_COLUMNS: usize = 64;

/// The maximum length of a quoted error in characters.
const MAX_ERROR_CHARS: usize = 80;

/// Returns the calls that get a row, in invocation order. If there are too many, those that end first are left out.
pub(super) fn rows(calls: &RegisterCalls, example: &Counterexample, culprit: usize) -> Vec<usize> {
    let mut rows = example.calls.clone();
    rows.sort_by_key(|call| (*call == culprit, calls.all[*call].end()));
    rows.drain(..rows.len().saturating_sub(MAX_ROWS));
    rows.sort_unstable();
    rows
}

/// Draws one row for each call. The time axis ends with the completion of the `culprit`.
pub(super) fn draw(history: &History, calls: &RegisterCalls, rows: &[usize], culprit: usize) -> Vec<String> {
    let end = calls.all[culprit].end();
    let shown = || rows.iter().map(|call| &calls.all[*call]);
    let mut positions: Vec<usize> = shown().flat_map(|call| [call.invocation, call.end().min(end)]).collect();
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
    let width = shown().map(|call| name(call).chars().count()).max().unwrap_or_default();
    let row = |call: &RegisterCall| {
        let (first, last) = (column(call.invocation), call.completion.filter(|at| *at <= end).map(&column));
        let bar = (0..=last.unwrap_or(columns - 1)).map(|at| match last {
            _ if at < first => ' ',
            _ if at == first => '├',
            Some(last) if at == last => '┤',
            None if at + 1 == columns => '┄',
            _ => '─',
        });
        let mark = if call.completion == Some(end) { "  ✗" } else { "" };
        format!("{:width$}  {}{mark}", name(call), bar.collect::<String>())
    };
    shown().map(row).collect()
}

/// Returns the sentences that explain the timeline.
pub(super) fn caption(
    history: &History,
    key: &Value,
    calls: &RegisterCalls,
    violation: &Unlinearizable,
    example: &Counterexample,
    failed_call: Option<&RegisterCall>,
) -> String {
    let culprit = &calls.all[violation.call];
    let (key, process) = (quoted(key), history.ops()[culprit.invocation].process.to_value());
    let call = format!("process {process}'s {}", describe_call(calls, culprit));
    let mut caption = if violation.has_unwritten_value {
        let (RegisterOp::Read(found) | RegisterOp::Cas(found, _) | RegisterOp::Write(found)) = culprit.effect;
        let found = quoted(calls.value(found));
        let did = if culprit.effect.is_read() { "read" } else { "completed a successful cas from" };
        format!(
            "key {key}: process {process} {did} {found}, but no operation invoked by then could have written {found}"
        )
    } else if !example.is_proof {
        format!("key {key}: no order of the operations explains {call}, but no short counterexample was found")
    } else if example.calls.len() > MAX_ROWS {
        let count = example.calls.len();
        format!("key {key}: no order of {count} operations explains {call}; only the last {MAX_ROWS} are shown")
    } else {
        format!("key {key}: no order of these operations explains {call}, with or without the other operations")
    };
    let mut states = violation.frontier.states.clone().filter(|_| !violation.has_unwritten_value).unwrap_or_default();
    states.sort_unstable();
    let values: Vec<_> = states.into_iter().map(|state| quoted(calls.value(state))).collect();
    if !values.is_empty() {
        caption.extend([". The operations that had completed by then leave the key at ", &brief_list(&values, " or ")]);
    }
    caption.extend(failed_call.map(|failed_call| describe_failed_call(history, calls, failed_call)));
    caption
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
