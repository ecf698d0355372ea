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
pub(super) fn find(record: &LogHistory<'_>, history: &History, errors: &mut CasesByAnomaly) {
    for span in spans(record) {
        errors.entry(LogAnomaly::RealtimeCycle).or_default().push(LogCase::RealtimeCycle {
            key: record.keys[span.id.0].clone(),
            value: record.messages[span.id.1].clone(),
            sent: record.steps[span.writer].op.clone(),
            polled: record.steps[span.reader].op.clone(),
        });
        let indices = component(record, span).iter().map(|step| step.op.index).collect();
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

/// Returns the strongly connected component of a span: the operations that are ordered after the span's start and
/// before the span's end.
fn component<'r, 'a>(record: &'r LogHistory<'a>, span: Span) -> Vec<&'r LogOp<'a>> {
    let is_before = |step: &LogOp<'_>| step.is_txn && step.is(OpKind::Ok) && step.span.1 < span.end;
    let is_after = |step: &LogOp<'_>| step.is_txn && step.span.0 > span.start;
    let is_polled_before = |step: &LogOp<'_>| {
        let mut readers = step.writes().filter_map(|id| record.readers.get(&id)).flatten();
        readers.any(|reader| is_before(&record.steps[*reader]))
    };
    let polls_after = |step: &LogOp<'_>| step.reads().filter_map(|id| record.writer(id)).any(is_after);
    let belongs =
        |step: &&LogOp<'_>| (is_after(step) || polls_after(step)) && (is_before(step) || is_polled_before(step));
    record.steps.iter().filter(belongs).collect()
}
