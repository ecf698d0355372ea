//! Links a write to stdout with the thread that woke the writing thread.
//!
//! A thread that takes an item from a queue without having waited for it was woken by nobody. A handover therefore
//! explains at most one write.

use gossip_gloomers_inspector::{Handover, Stack};

/// The handovers within one node that no write has followed yet.
#[derive(Debug, Default)]
pub(super) struct Handovers {
    /// The handovers, oldest first.
    pending: Vec<PendingHandover>,
    /// Whether unrelated writes were in a pool at once. Later writes may then be mistaken for earlier ones.
    has_overlapped: bool,
}

#[derive(Debug)]
struct PendingHandover {
    woken: i32,
    kind: Handover,
    waker: Stack,
}

impl Handovers {
    /// Records that the thread with the stack `waker` has handed work to the thread `woken`.
    pub(super) fn add(&mut self, woken: i32, kind: Handover, waker: Stack) {
        // The threads of a pool may swap their jobs, so `take` distrusts a pool once it has held unrelated writes.
        if kind == Handover::Stdout && self.has_unrelated_write(&waker) {
            self.has_overlapped = true;
        }

        // This wake-up supersedes an earlier one of the same thread through a queue.
        let is_superseded = |earlier: &PendingHandover| earlier.woken == woken && earlier.kind == Handover::Queue;
        self.pending.retain(|it| !is_superseded(it));
        self.pending.push(PendingHandover { woken, kind, waker });
    }

    /// Returns whether a pending write to stdout comes from another outermost function than `waker` does.
    fn has_unrelated_write(&self, waker: &Stack) -> bool {
        let outermost = waker.last().map(|frame| &frame.function);
        let mut writes = self.pending.iter().filter(|it| it.kind == Handover::Stdout);
        writes.any(|it| it.waker.last().map(|frame| &frame.function) != outermost)
    }

    /// Returns how a write was handed to the thread `writer`, and the stack that handed it over, if these are known.
    ///
    /// If the thread was last woken through a queue, only that handover is consumed. Otherwise all pending stdout
    /// handovers are consumed, even if the result is `None`.
    pub(super) fn take(&mut self, writer: i32) -> Option<(Handover, Stack)> {
        let last_wake = self.pending.iter().rposition(|it| it.woken == writer);
        if let Some(index) = last_wake
            && self.pending[index].kind == Handover::Queue
        {
            let handover = self.pending.remove(index);
            return Some((Handover::Queue, handover.waker));
        }

        let callers = self.drain_stdout_handovers()?;
        // The callers prove nothing if nobody woke this thread, or if unrelated writes have shared the pool.
        if last_wake.is_none() || self.has_overlapped {
            return None;
        }
        Some((Handover::Stdout, callers))
    }

    /// Removes all pending stdout handovers, and returns the callers that they share, or `None` if none was pending.
    /// The threads of a pool may swap their jobs, so only those callers are certain for any one write.
    fn drain_stdout_handovers(&mut self) -> Option<Stack> {
        let removed = self.pending.extract_if(.., |it| it.kind == Handover::Stdout);
        removed.map(|it| it.waker).reduce(|one, other| common_callers(one, &other))
    }
}

/// Returns the outer frames that two stacks have in common.
fn common_callers(mut one: Stack, other: &Stack) -> Stack {
    let common = one.iter().rev().zip(other.iter().rev()).take_while(|(one, other)| one == other).count();
    one.split_off(one.len() - common)
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_inspector::Frame;

    use super::*;

    fn stack(lines: &[u32]) -> Stack {
        lines.iter().map(|line| Frame { file: "node.rs".into(), line: *line, function: "f".into() }).collect()
    }

    #[test]
    fn only_the_first_write_of_a_woken_thread_belongs_to_its_last_waker() {
        let mut handovers = Handovers::default();
        for (thread, line) in [(1, 10), (1, 20), (2, 30)] {
            handovers.add(thread, Handover::Queue, stack(&[line]));
        }
        let expected = [None, Some((Handover::Queue, stack(&[20]))), None, Some((Handover::Queue, stack(&[30])))];
        assert_eq!([3, 1, 1, 2].map(|writer| handovers.take(writer)), expected);
    }

    #[test]
    fn overlapping_writes_through_a_pool_keep_only_their_common_callers() {
        let mut handovers = Handovers::default();
        handovers.add(1, Handover::Stdout, stack(&[5, 10, 90]));
        handovers.add(2, Handover::Stdout, stack(&[5, 20, 90]));
        assert_eq!([2, 1].map(|writer| handovers.take(writer)), [Some((Handover::Stdout, stack(&[90]))), None]);
    }

    #[test]
    fn no_write_through_a_pool_is_trusted_after_unrelated_writes_have_overlapped() {
        let mut handovers = Handovers::default();
        handovers.add(1, Handover::Stdout, stack(&[10]));
        handovers.add(2, Handover::Stdout, Stack::new());
        assert_eq!(handovers.take(1), None);
        handovers.add(1, Handover::Stdout, stack(&[30]));
        assert_eq!(handovers.take(1), None);
    }
}
