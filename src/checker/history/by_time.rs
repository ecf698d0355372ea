//! Orders a history by its timestamps, for files in which the logs of several clients follow each other.

use std::collections::BTreeMap;

use super::{History, Op, OpKind, Process};

/// Returns the number of client entries whose time is earlier than the previous time in the history.
pub fn steps_back(history: &History) -> usize {
    let times = || history.client_ops().map(|(_, op)| op.time).filter(|time| *time >= 0);
    times().zip(times().skip(1)).filter(|(time, next)| next < time).count()
}

/// Returns the entries in time order, with new indices. Returns `None` if a client's entry has no time, or if an
/// operation ends before it begins.
///
/// At equal times, invocations come first as far as their processes allow, so that the operations overlap. A client
/// that continues before its operation has ended, as after a timeout with an infinite end, becomes a new process.
pub fn by_time(history: &History) -> Option<History> {
    let mut unused = history.client_ops().filter_map(|(_, op)| number(op.process)).max()?;
    // The current number of each client, and the sort key of its latest entry.
    let mut clients = BTreeMap::new();
    let mut entries = Vec::with_capacity(history.ops().len());
    for op in history.ops() {
        let key = (op.time, op.kind != OpKind::Invoke);
        let (process, latest) = clients.entry(op.process).or_insert((op.process, key));
        if op.is_client() && (op.time < 0 || op.time < latest.0 && op.kind != OpKind::Invoke) {
            return None;
        }
        if op.is_client() && op.time < latest.0 {
            unused += 1;
            (*process, *latest) = (Process::Client(unused), key);
        }
        *latest = key.max(*latest);
        entries.push((*latest, Op { process: *process, ..op.clone() }));
    }
    entries.sort_by_key(|(key, _)| *key);
    Some((0..).zip(entries).map(|(index, (_, op))| Op { index, ..op }).collect())
}

const fn number(process: Process) -> Option<u64> {
    if let Process::Client(number) = process { Some(number) } else { None }
}
