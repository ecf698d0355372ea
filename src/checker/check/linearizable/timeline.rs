//! Draws a counterexample as a timeline, under a caption that states what it proves.

use console::{Alignment, measure_text_width, pad_str};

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
pub(super) fn rows(calls: &[RegisterCall], example: &Counterexample, culprit: usize) -> Vec<usize> {
    let mut rows = example.calls.clone();
    // The culprit sorts last, so it always keeps its row.
    rows.sort_by_key(|call| (*call == culprit, calls[*call].end()));
    rows.drain(..rows.len().saturating_sub(MAX_ROWS));
    rows.sort_unstable();
    rows
}

/// Draws one row for each call. The time axis ends with the completion of the `culprit`.
pub(super) fn draw(history: &History, register: &RegisterCalls, rows: &[usize], culprit: usize) -> Vec<String> {
    let calls: Vec<RegisterCall> = rows.iter().map(|call| register.calls[*call]).collect();
    let axis = EventAxis::new(&calls, register.calls[culprit].end());

    let mut labels = Vec::new();
    for call in &calls {
        let process = history.ops()[call.invocation].process.to_value();
        labels.push(format!("{process} {}", describe_call(register, call)));
    }
    let label_width = labels.iter().map(|label| measure_text_width(label)).max().unwrap_or_default();

    let mut lines = Vec::new();
    for (call, label) in calls.iter().zip(labels) {
        let is_culprit = call.completion == Some(axis.end);
        let mark = if is_culprit { "  ✗" } else { "" };
        let label = pad_str(&label, label_width, Alignment::Left, None);
        lines.push(format!("{label}  {}{mark}", axis.bar(call)));
    }
    lines
}

/// A time axis on which invocations and completions are evenly spaced.
struct EventAxis {
    /// The history positions of the events, in ascending order.
    positions: Vec<usize>,
    /// The history position at which the axis ends.
    end: usize,
    columns: usize,
}

impl EventAxis {
    /// Creates an axis for the events of `calls` up to position `end`. There must be at least one call.
    fn new(calls: &[RegisterCall], end: usize) -> Self {
        let mut positions: Vec<usize> = calls.iter().flat_map(|call| [call.invocation, call.end().min(end)]).collect();
        positions.sort_unstable();
        positions.dedup();
        // If there is room, one column stays free between two events.
        let columns = (2 * positions.len() - 1).min(MAX_COLUMNS);
        Self { positions, end, columns }
    }

    /// Returns the column of the event at a history position.
    fn column(&self, position: usize) -> usize {
        let rank = self.positions.partition_point(|other| *other < position);
        let last_rank = self.positions.len() - 1;
        rank * (self.columns - 1) / last_rank.max(1)
    }

    /// Draws a call as `├──┤`, or as `├──┄` if it is still open at the end of the axis.
    fn bar(&self, call: &RegisterCall) -> String {
        let first_column = self.column(call.invocation);
        let (last_column, tip) = match call.as_of(self.end).completion {
            Some(completion) => (self.column(completion), '┤'),
            None => (self.columns - 1, '┄'),
        };

        let mut bar = " ".repeat(first_column) + "├";
        if last_column > first_column {
            bar += &"─".repeat(last_column - first_column - 1);
            bar.push(tip);
        }
        bar
    }
}

/// Returns the sentences that explain the timeline.
pub(super) fn caption(
    history: &History,
    key: &Value,
    register: &RegisterCalls,
    violation: &Unlinearizable,
    example: &Counterexample,
    failed_call: Option<&RegisterCall>,
) -> String {
    let mut caption = format!("key {}: {}", quoted(key), describe_violation(history, register, violation, example));

    let states = violation.possible_states();
    if !violation.has_unwritten_value && !states.is_empty() {
        let values: Vec<_> = states.into_iter().map(|state| quoted(register.value(state))).collect();
        caption += ". The operations that had completed by then leave the key at ";
        caption += &brief_list(&values, " or ");
    }
    if let Some(failed_call) = failed_call {
        caption += &describe_failed_call(history, register, failed_call);
    }
    caption
}

/// Names the violating call, and states how much the rows of the timeline prove.
fn describe_violation(
    history: &History,
    register: &RegisterCalls,
    violation: &Unlinearizable,
    example: &Counterexample,
) -> String {
    let culprit = &register.calls[violation.call];
    let process = history.ops()[culprit.invocation].process.to_value();
    if violation.has_unwritten_value {
        let observed = culprit.effect.observes().expect("the call observed the unwritten value");
        let value = quoted(register.value(observed));
        let verb = if culprit.effect.is_read() { "read" } else { "completed a successful cas from" };
        return format!(
            "process {process} {verb} {value}, but no operation invoked by then could have written {value}"
        );
    }

    let call = format!("process {process}'s {}", describe_call(register, culprit));
    let count = example.calls.len();
    if !example.is_proof {
        format!("no order of the operations explains {call}, but no short counterexample was found")
    } else if count > MAX_ROWS {
        format!("no order of {count} operations explains {call}; only the last {MAX_ROWS} are shown")
    } else {
        format!("no order of these operations explains {call}, with or without the other operations")
    }
}

/// Returns a sentence to append to the caption, about a failed call that would explain the violation.
fn describe_failed_call(history: &History, register: &RegisterCalls, failed_call: &RegisterCall) -> String {
    let completion = &history.ops()[failed_call.end()];
    let error = match &completion.error {
        Some(error) => format!(" {}", truncate_chars(&quote(&error.to_string()), MAX_ERROR_CHARS)),
        None => String::new(),
    };
    format!(
        ". The result would be explained by process {}'s {}, but that operation failed with the definite error{error} \
         (operation {})",
        completion.process.to_value(),
        describe_call(register, failed_call),
        completion.index
    )
}

/// Returns a label for a call, such as `cas 1 → 2`. A trailing `?` marks an indeterminate call.
fn describe_call(register: &RegisterCalls, call: &RegisterCall) -> String {
    let suffix = if call.completion.is_none() { " ?" } else { "" };
    let value = |id: u32| quoted(register.value(id));
    match call.effect {
        RegisterOp::Read(read) => format!("read → {}", value(read)),
        RegisterOp::Write(written) => format!("write {}{suffix}", value(written)),
        RegisterOp::Cas(from, to) => format!("cas {} → {}{suffix}", value(from), value(to)),
    }
}
