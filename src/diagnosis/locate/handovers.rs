//! Links a write to stdout with the thread that woke the writing thread.
//!
//! A thread that takes an item from a queue without having waited for it was woken by nobody. A handover therefore
//! explains at most one write.

use gossip_gloomers_inspector::{Handover, Stack};

/// The handovers within one node that no write has followed yet.
#[derive(Debug, Default)]
pub(super) struct Handovers {
    /// The woken thread, the kind of handover and the stack of the waking thread, oldest first.
    pending: Vec<(i32, Handover, Stack)>,
    /// Whether unrelated writes were in a pool at once. Later writes may then be mistaken for earlier ones.
    has_overlapped: bool,
}

impl Handovers {
    /// Notes that a thread with this stack has woken the thread `woken`.
    pub(super) fn add(&mut self, woken: i32, handover: Handover, stack: Stack) {
        let is_unrelated = |(_, kind, other): &(i32, Handover, Stack)| {
            *kind == Handover::Stdout && other.last().map(|it| &it.function) != stack.last().map(|it| &it.function)
        };
        self.has_overlapped |= handover == Handover::Stdout && self.pending.iter().any(is_unrelated);
        self.pending.retain(|(thread, kind, _)| (*thread, *kind) != (woken, Handover::Queue));
        self.pending.push((woken, handover, stack));
    }

    /// Returns the handover that led to a write by the thread `writer`, if it is known.
    pub(super) fn take(&mut self, writer: i32) -> Option<(Handover, Stack)> {
        let last = self.pending.iter().rfind(|(thread, ..)| *thread == writer).map(|(_, handover, _)| *handover);
        let Some(handover) = last.filter(|handover| *handover == Handover::Queue || !self.has_overlapped) else {
            self.pending.retain(|(_, kind, _)| *kind == Handover::Queue);
            return None;
        };
        // The threads of a pool may swap their jobs, so only the callers that all pending writes share are certain.
        let candidates = self.pending.extract_if(.., |(thread, kind, _)| {
            *kind == handover && (*thread == writer || handover == Handover::Stdout)
        });
        Some((handover, candidates.map(|(.., stack)| stack).reduce(|one, other| common_callers(one, &other))?))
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
