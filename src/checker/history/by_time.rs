//! Orders a history by its timestamps, for files in which the logs of several clients follow each other.

use std::collections::BTreeMap;

use super::{History, Op, OpKind, Process};

/// Returns the number of client entries whose time is earlier than the previous time in the history.
pub fn steps_back(history: &History) -> usize {
    let times = || history.client_ops().map(|(_, op)| op.time).filter(|time| *time >= 0);
    times().zip(times().skip(1)).filter(|(time, next)| next < time).count()
}

/// Orders entries by time, and invocations before completions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct TimeOrder {
    time: i64,
    is_completion: bool,
}

/// The progress of one process of the file.
struct ProcessClock {
    /// The process to which its entries are currently assigned.
    process: Process,
    /// The sort key of its latest entry.
    latest: TimeOrder,
}

/// Returns the entries in time order, with new indices. Returns `None` if a client's entry has no time, or if an
/// operation ends before it begins.
///
/// At equal times, invocations come first as far as their processes allow, so that the operations overlap. A client
/// that continues before its operation has ended, as after a timeout with an infinite end, becomes a new process.
pub fn by_time(history: &History) -> Option<History> {
    let mut highest_id = history.client_ops().filter_map(|(_, op)| client_id(op.process)).max()?;
    let mut clocks = BTreeMap::new();
    let mut entries = Vec::with_capacity(history.ops().len());

    for op in history.ops() {
        let has_time = op.time >= 0;
        if op.is_client() && !has_time {
            return None;
        }

        let key = TimeOrder { time: op.time, is_completion: op.kind != OpKind::Invoke };
        let clock = clocks.entry(op.process).or_insert(ProcessClock { process: op.process, latest: key });
        let steps_back = op.is_client() && op.time < clock.latest.time;
        if steps_back {
            if key.is_completion {
                // The operation ends before it begins.
                return None;
            }
            // The client's previous operation is still running, so the client continues as a new process.
            highest_id += 1;
            *clock = ProcessClock { process: Process::Client(highest_id), latest: key };
        }

        // The keys of a process never decrease, so the stable sort keeps its entries in order.
        clock.latest = clock.latest.max(key);
        entries.push((clock.latest, Op { process: clock.process, ..op.clone() }));
    }

    entries.sort_by_key(|(key, _)| *key);
    Some((0..).zip(entries).map(|(index, (_, op))| Op { index, ..op }).collect())
}

const fn client_id(process: Process) -> Option<u64> {
    if let Process::Client(number) = process { Some(number) } else { None }
}
