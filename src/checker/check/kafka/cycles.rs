//! Finds dependency cycles among sends and polls.
//!
//! A send has only real-time dependencies, and a poll also depends on the sends of its messages. Every cycle therefore
//! contains a poll that completed before the send of one of its messages was invoked. The interval from such a poll to
//! that send is called a span. Overlapping spans belong to the same strongly connected component, for which Elle
//! reports one cycle. No graph search is needed.

use super::record::{LogHistory, MessageId};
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
pub(super) fn find(record: &LogHistory<'_>, history: &History, errors: &mut CasesByAnomaly) {
    let spans = spans(record);
    for (span, indices) in spans.iter().zip(components(record, &spans)) {
        errors.entry(LogAnomaly::RealtimeCycle).or_default().push(LogCase::RealtimeCycle {
            key: record.keys[span.id.0].clone(),
            value: record.messages[span.id.1].clone(),
            sent: record.steps[span.writer].op.clone(),
            polled: record.steps[span.reader].op.clone(),
        });
        errors.entry(LogAnomaly::CycleExists).or_default().push(LogCase::CycleExists { indices });
    }
    let txns = || record.steps.iter().filter(|step| step.is_txn);
    let first_end = txns().filter(|step| step.is(OpKind::Ok)).map(|step| step.span.1).min();
    let last_begin = txns().map(|step| step.span.0).max();
    let has_realtime_edge = matches!((first_end, last_begin), (Some(end), Some(begin)) if end < begin);
    if !has_realtime_edge && record.readers.is_empty() && history.invocation_count() > 0 {
        errors.entry(LogAnomaly::EmptyGraph).or_default().push(LogCase::EmptyGraph);
    }
}

/// Returns the spans that contradict real-time order, sorted and merged. Failed sends count too, because Elle orders
/// them after the operations that completed earlier.
fn spans(record: &LogHistory<'_>) -> Vec<Span> {
    let mut spans = Vec::new();
    for (id, readers) in &record.readers {
        let Some(writer) = record.writers.get(id) else { continue };
        for reader in readers.iter().filter(|reader| record.steps[**reader].is(OpKind::Ok)) {
            let (start, end) = (record.steps[*reader].span.1, record.steps[*writer].span.0);
            if start < end {
                spans.push(Span { start, end, id: *id, reader: *reader, writer: *writer });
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

/// Returns the strongly connected component of each span: the indices of the operations that are ordered after the
/// span's start and before the span's end. The spans must be sorted and disjoint.
fn components(record: &LogHistory<'_>, spans: &[Span]) -> Vec<Vec<u64>> {
    if spans.is_empty() {
        return Vec::new();
    }
    let mut components = vec![Vec::new(); spans.len()];
    for step in record.steps.iter().filter(|step| step.is_txn) {
        // An operation is ordered after the sends that it polled, and before the polls that returned its messages.
        let writers = step.reads().filter_map(|id| record.writer(id));
        let last_invoked = writers.fold(step.span.0, |last, writer| last.max(writer.span.0));
        let readers = step.writes().filter_map(|id| record.readers.get(&id)).flatten();
        let successors = readers.map(|reader| &record.steps[*reader]).chain([step]);
        let completions = successors.filter(|it| it.is(OpKind::Ok)).map(|it| it.span.1);
        let Some(first_completed) = completions.min() else { continue };
        let first = spans.partition_point(|span| span.end <= first_completed);
        let end = spans.partition_point(|span| span.start < last_invoked);
        for component in components.get_mut(first..end).unwrap_or_default() {
            component.push(step.op.index);
        }
    }
    components
}
