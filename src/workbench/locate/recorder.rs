//! Records the stacks of a program at selected moments of a replay.

use std::collections::{BTreeMap, BTreeSet};

use gossip_gloomers_inspector::{Inspector, Missing, Stack, TaskKind};
use gossip_gloomers_runtime::time::Time;

use crate::cluster::probe::{Probe, StoppedThread};

/// An instant and the index of a node.
pub(super) type Moment = (Time, usize);

/// The maximum number of writes that are inspected at one moment. Without jitter, a whole flood happens at one instant.
const MAX_WRITES: usize = 2_000;

/// A [`Probe`] that keeps the stacks that were asked for.
#[derive(Debug, Default)]
pub(super) struct Recorder {
    inspector: Inspector,
    /// For each selected moment, the stack that wrote each line. The stack is empty if it is not known.
    lines: BTreeMap<Moment, Vec<Stack>>,
    /// For each node, the writes since its output was last read, each with its offset in that output.
    writes: BTreeMap<usize, Vec<(usize, Stack)>>,
    /// The moments of the snapshots that have not been taken yet.
    due: BTreeSet<Moment>,
    /// The waiting tasks just before each moment.
    snapshots: BTreeMap<Moment, Vec<(TaskKind, Stack)>>,
    busy: Option<(usize, Stack)>,
    /// The last reason why stacks could not be read.
    missing: Option<Missing>,
    has_read_any: bool,
}

impl Recorder {
    /// Creates a recorder of the lines that are written at the moments `writing`, and of the tasks that wait just before
    /// the moments `waiting`.
    pub(super) fn new(writing: BTreeSet<Moment>, waiting: BTreeSet<Moment>) -> Self {
        Self {
            lines: writing.into_iter().map(|moment| (moment, Vec::new())).collect(),
            due: waiting,
            ..Self::default()
        }
    }

    pub(super) fn lines_at(&self, moment: Moment) -> &[Stack] {
        self.lines.get(&moment).map_or(&[], Vec::as_slice)
    }

    pub(super) fn tasks_before(&self, moment: Moment) -> &[(TaskKind, Stack)] {
        self.snapshots.get(&moment).map_or(&[], Vec::as_slice)
    }

    /// Returns the node and the stack of the thread that never stopped computing.
    pub(super) fn busy(&self) -> Option<(usize, &Stack)> {
        self.busy.as_ref().filter(|(_, stack)| !stack.is_empty()).map(|(node, stack)| (*node, stack))
    }

    /// Returns why no stack could be read. It is normal that some processes cannot be read, such as a wrapper script's.
    pub(super) fn missing(&self) -> Option<String> {
        self.missing.as_ref().filter(|_| !self.has_read_any).map(ToString::to_string)
    }

    fn read<T: Default>(&mut self, read: impl FnOnce(&mut Inspector) -> Result<T, Missing>) -> T {
        let result = read(&mut self.inspector);
        self.has_read_any |= result.is_ok();
        result.map_err(|missing| self.missing = Some(missing)).unwrap_or_default()
    }

    fn stack(&mut self, StoppedThread { pid, registers }: &StoppedThread) -> Stack {
        self.read(|inspector| inspector.stack(*pid, registers))
    }
}

impl Probe for Recorder {
    fn on_write(&mut self, node: usize, now: Time, offset: usize, thread: &StoppedThread) {
        let Some(lines) = self.lines.get(&(now, node)) else { return };
        let count = lines.len() + self.writes.get(&node).map_or(0, Vec::len);
        let stack = if count < MAX_WRITES { self.stack(thread) } else { Stack::new() };
        self.writes.entry(node).or_default().push((offset, stack));
    }

    fn on_output(&mut self, node: usize, now: Time, bytes: &[u8]) {
        let writes = self.writes.remove(&node).unwrap_or_default();
        if let Some(lines) = self.lines.get_mut(&(now, node)) {
            lines.extend(writers(&writes, bytes));
        }
    }

    fn on_idle(&mut self, next: Time, threads: &dyn Fn(usize) -> Vec<StoppedThread>) {
        while let Some(&moment @ (time, node)) = self.due.first()
            && time <= next
        {
            self.due.remove(&moment);
            let mut tasks = Vec::new();
            for process in threads(node).chunk_by(|one, other| one.pid == other.pid) {
                let registers: Vec<_> = process.iter().map(|thread| thread.registers.clone()).collect();
                tasks.extend(self.read(|inspector| inspector.waiting_tasks(process[0].pid, &registers)));
            }
            self.snapshots.insert(moment, tasks);
        }
    }

    fn on_busy(&mut self, node: usize, thread: &StoppedThread) {
        self.busy = Some((node, self.stack(thread)));
    }
}

/// Returns the stack that wrote each line that ends in `bytes`. A write that ends several lines flushes a buffer that
/// other code has filled, so those lines get an empty stack.
fn writers(writes: &[(usize, Stack)], bytes: &[u8]) -> Vec<Stack> {
    let write_of = |newline: usize| writes.partition_point(|(offset, _)| *offset <= newline).checked_sub(1);
    let ended_by: Vec<_> = memchr::memchr_iter(b'\n', bytes).map(write_of).collect();
    let stacks = |lines: &[Option<usize>]| match lines {
        [Some(write)] => vec![writes[*write].1.clone()],
        _ => vec![Stack::new(); lines.len()],
    };
    ended_by.chunk_by(PartialEq::eq).flat_map(stacks).collect()
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_inspector::Frame;

    use super::*;

    #[test]
    fn a_line_belongs_to_the_write_that_ends_it_unless_that_write_ends_other_lines_too() {
        let write = |offset, line| (offset, vec![Frame { file: "node.py".into(), line, function: "send".into() }]);
        let writes = [write(2, 10), write(3, 20), write(4, 30), write(8, 40)];
        let lines = writers(&writes, b"a\nb\nc\nd\ne\n").into_iter().map(|stack| Some(stack.first()?.line));
        assert_eq!(lines.collect::<Vec<_>>(), [None, Some(20), None, None, Some(40)]);
    }
}
