//! Records the stacks of a program at selected moments of a replay.

use std::collections::{BTreeMap, BTreeSet};

use gossip_gloomers_inspector::{Inspector, Missing, Stack, TaskKind};
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::cluster::probe::{Observer, Probe, Stop, StoppedThread, Threads};

/// An instant and the index of a node.
pub(super) type Moment = (Time, usize);

/// The maximum number of writes that are inspected at one moment. Without jitter, a whole flood happens at one instant.
const MAX_WRITES: usize = 2_000;
/// The maximum number of thread switches that are inspected.
const MAX_SWITCHES: usize = 20_000;

/// A system call that wrote to a node's stdout.
#[derive(Debug, Clone)]
pub(super) struct Write {
    /// The number of writes that the node had made at the same instant.
    pub(super) ordinal: usize,
    /// The stack of the writing thread. It is empty if it is not known.
    pub(super) stack: Stack,
}

/// The waiting tasks of a node.
pub(super) type Snapshot = Vec<(TaskKind, Stack)>;

/// A [`Probe`] that keeps the stacks that were asked for.
#[derive(Debug, Default)]
pub(super) struct Recorder {
    inspector: Inspector,
    /// For each selected moment, the number of writes so far, and the write that ended each line.
    lines: BTreeMap<Moment, (usize, Vec<Option<Write>>)>,
    /// For each node, the writes since its output was last read, each with its offset in that output.
    writes: BTreeMap<usize, Vec<(usize, Write)>>,
    /// The moments of the snapshots that have not been taken yet.
    due: BTreeSet<Moment>,
    /// The waiting tasks just before each moment.
    snapshots: BTreeMap<Moment, Snapshot>,
    /// The node of which a snapshot is taken at the end of the replay.
    last_node: Option<usize>,
    /// The threads that were suspended within the program's own code.
    switches: Vec<(Moment, Stack)>,
    /// For each node, the thread that last ended a process from within the program's own code.
    exits: BTreeMap<usize, (Time, Stack)>,
    busy: Option<(usize, Stack)>,
    /// The last reason why stacks could not be read.
    missing: Option<Missing>,
    has_read_any: bool,
}

impl Recorder {
    /// Creates a recorder of the lines that are written at the moments `sends`, and of the tasks that wait just
    /// before the moments `due`.
    pub(super) fn new(sends: BTreeSet<Moment>, due: BTreeSet<Moment>) -> Self {
        Self { lines: sends.into_iter().map(|moment| (moment, (0, Vec::new()))).collect(), due, ..Self::default() }
    }

    /// Creates a recorder of the tasks of one node that wait at the end of a test that could not start.
    pub(super) fn of_last_waits(node: Option<usize>) -> Self {
        Self { last_node: node, ..Self::default() }
    }

    pub(super) fn lines_at(&self, moment: Moment) -> &[Option<Write>] {
        self.lines.get(&moment).map_or(&[], |(_, lines)| lines)
    }

    pub(super) fn last_snapshot(&self) -> Option<(&Moment, &Snapshot)> {
        self.snapshots.last_key_value()
    }

    pub(super) fn last_exit(&self, node: usize) -> Option<&(Time, Stack)> {
        self.exits.get(&node)
    }

    pub(super) fn switches(&self) -> &[(Moment, Stack)] {
        &self.switches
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

    fn stack(&mut self, StoppedThread { pid, registers, .. }: &StoppedThread) -> Stack {
        self.read(|inspector| inspector.stack(*pid, registers))
    }

    fn take_snapshot(&mut self, moment @ (_, node): Moment, threads: Threads<'_>) {
        let mut tasks = Vec::new();
        for process in threads(node).chunk_by(|one, other| one.pid == other.pid) {
            let registers: Vec<_> = process.iter().map(|thread| thread.registers.clone()).collect();
            tasks.extend(self.read(|inspector| inspector.waiting_tasks(process[0].pid, &registers)));
        }
        self.snapshots.insert(moment, tasks);
    }
}

impl Observer for Recorder {
    fn on_write(&mut self, stop: &Stop<'_>, unread: usize) {
        let Some((count, _)) = self.lines.get_mut(&(stop.now, stop.node)) else { return };
        let ordinal = std::mem::replace(count, *count + 1);
        let stack = if ordinal < MAX_WRITES { self.stack(&stop.thread) } else { Stack::new() };
        self.writes.entry(stop.node).or_default().push((unread, Write { ordinal, stack }));
    }

    fn on_exit(&mut self, Stop { node, now, thread, .. }: &Stop<'_>) {
        // Helper programs exit too, so a stack that cannot be read is not worth a note.
        let stack = self.inspector.stack(thread.pid, &thread.registers).unwrap_or_default();
        self.exits.extend((!stack.is_empty()).then_some((*node, (*now, stack))));
    }

    fn on_switch(&mut self, stop: &Stop<'_>) {
        let stack = if self.switches.len() < MAX_SWITCHES { self.stack(&stop.thread) } else { Stack::new() };
        self.switches.extend((!stack.is_empty()).then_some(((stop.now, stop.node), stack)));
    }
}

impl Probe for Recorder {
    fn on_output(&mut self, node: usize, now: Time, bytes: &[u8]) {
        let writes = self.writes.remove(&node).unwrap_or_default();
        if let Some((_, lines)) = self.lines.get_mut(&(now, node)) {
            lines.extend(writers(&writes, bytes));
        }
    }

    fn on_idle(&mut self, next: Time, threads: Threads<'_>) {
        while let Some(&moment @ (time, _)) = self.due.first()
            && time <= next
        {
            self.due.remove(&moment);
            self.take_snapshot(moment, threads);
        }
    }

    fn on_busy(&mut self, node: usize, thread: &StoppedThread) {
        self.busy = Some((node, self.stack(thread)));
    }

    fn on_drop(&mut self, now: Time, threads: Threads<'_>) {
        if let Some(node) = self.last_node {
            self.take_snapshot((now, node), threads);
        }
    }
}

/// Returns the write that ended each line in `bytes`. A write that ends several lines flushes a buffer that other code
/// has filled, so those lines get an empty stack.
fn writers(writes: &[(usize, Write)], bytes: &[u8]) -> Vec<Option<Write>> {
    let write_of = |newline: usize| writes.partition_point(|(offset, _)| *offset <= newline).checked_sub(1);
    let ended_by: Vec<_> = memchr::memchr_iter(b'\n', bytes).map(write_of).collect();
    let of_lines = |lines: &[Option<usize>]| {
        let Write { ordinal, stack } = &writes[lines[0]?].1;
        Some(Write { ordinal: *ordinal, stack: if lines.len() == 1 { stack.clone() } else { Stack::new() } })
    };
    ended_by.chunk_by(PartialEq::eq).flat_map(|lines| vec![of_lines(lines); lines.len()]).collect()
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_inspector::Frame;

    use super::*;

    #[test]
    fn a_line_belongs_to_the_write_that_ends_it_unless_that_write_ends_other_lines_too() {
        let stack = |line| vec![Frame { file: "node.py".into(), line, function: "send".into() }];
        let write = |(offset, line)| (offset, Write { ordinal: 0, stack: stack(line) });
        let writes = [(2, 10), (3, 20), (4, 30), (8, 40)].map(write);
        let lines = writers(&writes, b"a\nb\nc\nd\ne\n").into_iter().map(|write| Some(write?.stack.first()?.line));
        assert_eq!(lines.collect::<Vec<_>>(), [None, Some(20), None, None, Some(40)]);
    }
}
