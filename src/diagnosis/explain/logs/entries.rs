//! Reads the log entries that a kafka operation sent or polled.

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::Op;

/// A log entry that an operation sent.
pub(super) struct SentEntry {
    pub(super) key: Value,
    /// Only an acknowledged send has an offset.
    pub(super) offset: Option<i64>,
    pub(super) message: Value,
}

/// A log entry that a poll returned.
pub(super) struct PolledEntry<'a> {
    /// The completion of the poll.
    pub(super) op: &'a Op,
    pub(super) key: Value,
    pub(super) offset: i64,
    pub(super) message: Value,
}

/// Returns the first `N` arguments of each micro-operation with this name. Missing arguments are nil.
fn arguments_of<const N: usize>(op: &Op, name: &str) -> Vec<[Value; N]> {
    let mut arguments = Vec::new();
    for step in op.value.items().into_iter().flatten() {
        let Some(mut parts) = step.items() else { continue };
        let Some(function) = parts.next() else { continue };
        if function.as_keyword() == Some(name) {
            let step_arguments = std::array::from_fn(|_| parts.next().unwrap_or_default().into_owned());
            arguments.push(step_arguments);
        }
    }
    arguments
}

fn offset_and_message(pair: &Value) -> Option<(i64, Value)> {
    let mut parts = pair.items()?;
    Some((parts.next()?.as_int()?, parts.next()?.into_owned()))
}

/// Returns the entries that an operation sent. An acknowledged send has `[offset, message]` in place of its message.
pub(super) fn sent_entries(op: &Op) -> impl Iterator<Item = SentEntry> {
    arguments_of(op, "send").into_iter().map(|[key, argument]| match offset_and_message(&argument) {
        Some((offset, message)) => SentEntry { key, offset: Some(offset), message },
        None => SentEntry { key, offset: None, message: argument },
    })
}

/// Returns the entries of all logs that an operation polled.
pub(super) fn polled_entries(op: &Op) -> Vec<PolledEntry<'_>> {
    let mut entries = Vec::new();
    for [logs] in arguments_of(op, "poll") {
        for (key, log) in logs.entries().unwrap_or_default() {
            let pairs = log.items().into_iter().flatten().filter_map(|pair| offset_and_message(&pair));
            entries.extend(pairs.map(|(offset, message)| PolledEntry { op, key: key.clone(), offset, message }));
        }
    }
    entries
}

/// Returns the offset that an operation's send was assigned.
pub(super) fn assigned_offset(op: &Op, key: &Value, message: &Value) -> Option<i64> {
    sent_entries(op).find(|entry| entry.key == *key && entry.message == *message)?.offset
}
