//! Finds dependency cycles among sends and polls.
//!
//! A send has only real-time dependencies, and a poll also depends on the sends of its messages. Every cycle therefore
//! contains a poll that completed before the send of one of its messages was invoked. The interval from such a poll to
//! that send is called a span. Overlapping spans belong to the same strongly connected component, for which Elle
//! reports one cycle. No graph search is needed.

use super::record::{LogHistory, LogOp, MessageId};
use super::{CasesByAnomaly, LogAnomaly, LogCase};
use crate::history::{History, OpKind};

/// The range of history positions from a poll's completion to the later invocation of the send whose message the poll
/// returned. Overlapping spans are merged into one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Span {
    start: usize,
    end: usize,
    /// The message that starts the span. `reader` and `writer` index the operations that polled and sent it.
    id: MessageId,
    reader: usize,
    writer: usize,
}

/// Adds the real-time cycles to `errors`, and reports an empty dependency graph.
pub(super) fn find(logs: &LogHistory<'_>, history: &History, errors: &mut CasesByAnomaly) {
    let spans = spans(logs);
    for (span, indices) in spans.iter().zip(components(logs, &spans)) {
        let (key, message) = span.id;
        errors.entry(LogAnomaly::RealtimeCycle).or_default().push(LogCase::RealtimeCycle {
            key: logs.keys[key].clone(),
            value: logs.messages[message].clone(),
            sent: logs.ops[span.writer].completion.clone(),
            polled: logs.ops[span.reader].completion.clone(),
        });
        errors.entry(LogAnomaly::CycleExists).or_default().push(LogCase::CycleExists { indices });
    }

    let has_edges = !logs.readers.is_empty() || has_real_time_edge(logs);
    if !has_edges && history.invocation_count() > 0 {
        errors.entry(LogAnomaly::EmptyGraph).or_default().push(LogCase::EmptyGraph);
    }
}

/// Returns whether some send or poll was invoked after another had succeeded.
fn has_real_time_edge(logs: &LogHistory<'_>) -> bool {
    // The operations are in completion order.
    let Some(first_success) = logs.ops.iter().find(|op| op.is_txn && op.is(OpKind::Ok)) else { return false };
    logs.ops.iter().any(|op| op.is_txn && first_success.end < op.begin)
}

/// Returns a span for each message that a poll returned before its send was invoked. The span runs from the poll's
/// completion to the send's invocation. The spans are sorted, and overlapping ones are merged.
///
/// Failed sends count too, because Elle orders them after the operations that completed earlier.
fn spans(logs: &LogHistory<'_>) -> Vec<Span> {
    let mut spans = Vec::new();
    for (&id, readers) in &logs.readers {
        let Some(&writer) = logs.writers.get(&id) else { continue };
        let send = &logs.ops[writer];
        for &reader in readers {
            let poll = &logs.ops[reader];
            if poll.is(OpKind::Ok) && poll.end < send.begin {
                spans.push(Span { start: poll.end, end: send.begin, id, reader, writer });
            }
        }
    }

    spans.sort_unstable();
    let mut merged: Vec<Span> = Vec::new();
    for span in spans {
        match merged.last_mut() {
            Some(last) if span.start < last.end => last.end = last.end.max(span.end),
            Some(_) | None => merged.push(span),
        }
    }
    merged
}

/// Returns the history indices of the operations in each span's strongly connected component. The spans must be sorted
/// and disjoint.
///
/// A span runs from a poll to the later send of a message that the poll returned. An operation belongs to the component
/// if it lies on a dependency path from the start of the span to its end.
fn components(logs: &LogHistory<'_>, spans: &[Span]) -> Vec<Vec<u64>> {
    if spans.is_empty() {
        return Vec::new();
    }

    let mut components = vec![Vec::new(); spans.len()];
    for op in logs.ops.iter().filter(|op| op.is_txn) {
        let Some(earliest_end) = earliest_successor_end(logs, op) else { continue };
        let latest_begin = latest_predecessor_begin(logs, op);

        // The operation has a path to the end of each span in `spans[first..]`, and a path from the start of each span
        // in `spans[..limit]`. It belongs to the spans that are in both ranges.
        let first = spans.partition_point(|span| span.end <= earliest_end);
        let limit = spans.partition_point(|span| span.start < latest_begin);
        for component in components.get_mut(first..limit).unwrap_or_default() {
            component.push(op.completion.index);
        }
    }
    components
}

/// Returns the position of the last invocation among `op` and the sends whose messages it polled.
fn latest_predecessor_begin(logs: &LogHistory<'_>, op: &LogOp<'_>) -> usize {
    let sends = op.reads().filter_map(|id| logs.writer(id));
    sends.map(|send| send.begin).fold(op.begin, usize::max)
}

/// Returns the position of the first successful completion among `op` and the polls that returned its messages.
fn earliest_successor_end<'a>(logs: &LogHistory<'a>, op: &LogOp<'a>) -> Option<usize> {
    let readers = op.writes().filter_map(|id| logs.readers.get(&id)).flatten();
    let polls = readers.map(|reader| &logs.ops[*reader]);
    polls.chain([op]).filter(|it| it.is(OpKind::Ok)).map(|it| it.end).min()
}
