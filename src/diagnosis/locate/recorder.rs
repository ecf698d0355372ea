//! Records the stacks of a program at selected moments of a replay.

use std::collections::{BTreeMap, BTreeSet};

use gossip_gloomers_inspector::{Frame, Handover, Inspector, Missing, SendSites, Stack, TaskKind};
use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_simulator::cluster::probe::{Observer, Probe, Stop, StoppedThread, Threads};

use super::facts::ReportSearch;
use super::handovers::Handovers;
use crate::explain::NoOrigin;

/// An instant and the index of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment {
    pub(super) time: Time,
    pub(super) node: usize,
}

/// The maximum number of writes that are inspected at one moment. Without jitter, a whole flood happens at one instant.
const MAX_WRITES: usize = 2_000;
/// The time before a selected write in which wake-ups are inspected. It covers the jitter of several system calls.
const WAKE_WINDOW: Duration = Duration::from_millis(10);
/// The maximum number of wake-ups that are inspected.
const MAX_WAKES: usize = 20_000;
/// The maximum number of thread switches that are inspected.
const MAX_SWITCHES: usize = 20_000;
/// The end of each message that our runtime writes: the braces of its body and of its envelope.
const RUNTIME_MESSAGE_END: &[u8] = b"}}\n";

/// A system call that wrote to a node's stdout.
#[derive(Debug, Clone)]
pub(super) struct Write {
    /// The number of writes that the node had made at the same instant.
    pub(super) ordinal: usize,
    /// The stack that made the write, or the reason why no stack belongs to the line.
    pub(super) stack: Result<Stack, NoOrigin>,
    /// The stack of the thread that woke the writing thread through a queue. It is empty if it is not known.
    pub(super) waker: Stack,
}

impl Write {
    const fn uninspected(ordinal: usize) -> Self {
        Self { ordinal, stack: Err(NoOrigin::Uninspected), waker: Stack::new() }
    }

    /// Adds the stack of the thread that handed this write over to the writing thread.
    fn attribute_to(&mut self, handover: Handover, waker: Stack) {
        match handover {
            Handover::Queue => self.waker = waker,
            // A thread without frames in the program's own code writes on behalf of its waker.
            Handover::Stdout if self.stack.as_ref().is_ok_and(Vec::is_empty) => self.stack = Ok(waker),
            Handover::Stdout => {}
        }
    }
}

/// The output of a node at one moment.
#[derive(Debug, Default)]
struct MomentOutput {
    write_count: usize,
    /// The write that ended each line.
    lines: Vec<Option<Write>>,
}

/// The waiting tasks of a node.
pub(super) type Snapshot = Vec<(TaskKind, Stack)>;

/// A [`Probe`] that keeps the stacks that were asked for.
#[derive(Debug, Default)]
pub(super) struct StackRecorder {
    inspector: Inspector,
    /// The output at each selected moment.
    selected: BTreeMap<Moment, MomentOutput>,
    /// For each node, the writes since its output was last read, each with its offset in that output.
    writes: BTreeMap<usize, Vec<(usize, Write)>>,
    /// For each node on our runtime, the places of its messages at the last of those writes.
    send_sites: BTreeMap<usize, SendSites>,
    handovers: BTreeMap<usize, Handovers>,
    /// For each node, the waker of a thread that has written only a part of its line.
    unfinished: BTreeMap<usize, Stack>,
    /// The number of wake-ups that were inspected.
    wakes: usize,
    /// The moments of the snapshots that have not been taken yet.
    due: BTreeSet<Moment>,
    /// The waiting tasks just before each moment.
    snapshots: BTreeMap<Moment, Snapshot>,
    /// The node of which a snapshot is taken at the end of the replay.
    last_node: Option<usize>,
    /// The innermost frames of the threads that were suspended within the program's own code.
    switches: Vec<(Moment, Frame)>,
    /// For each node, the thread that last ended a process from within the program's own code.
    exits: BTreeMap<usize, (Time, Stack)>,
    busy: Option<(usize, Stack)>,
    /// The writes of the facts that break their rule.
    pub(super) reports: ReportSearch,
    /// The last reason why stacks could not be read.
    missing: Option<Missing>,
    has_read_any: bool,
    /// The time after which the replay ends, unless it runs to the end of the test.
    until: Option<Time>,
    is_done: bool,
}

impl StackRecorder {
    /// Creates a recorder of the lines that are written at the moments `sends`, and of the tasks that wait just
    /// before the moments `due`.
    pub(super) fn new(sends: BTreeSet<Moment>, due: BTreeSet<Moment>) -> Self {
        let selected = sends.into_iter().map(|moment| (moment, MomentOutput::default())).collect();
        Self { selected, due, ..Self::default() }
    }

    /// Creates a recorder of the tasks of one node that wait at the end of a test that could not start.
    pub(super) fn of_last_waits(node: Option<usize>) -> Self {
        Self { last_node: node, ..Self::default() }
    }

    /// Ends the replay after the last selected moment, but not before `earliest`.
    pub(super) fn end_early(&mut self, earliest: Time) {
        self.until = self.selected.keys().chain(&self.due).map(|moment| moment.time).chain([earliest]).max();
    }

    /// Returns whether the lines of this moment were asked for.
    pub(super) fn is_selected(&self, moment: Moment) -> bool {
        self.selected.contains_key(&moment)
    }

    pub(super) fn lines_at(&self, moment: Moment) -> &[Option<Write>] {
        self.selected.get(&moment).map_or(&[], |output| &output.lines)
    }

    pub(super) fn last_snapshot(&self) -> Option<(&Moment, &Snapshot)> {
        self.snapshots.last_key_value()
    }

    pub(super) fn last_exit(&self, node: usize) -> Option<&(Time, Stack)> {
        self.exits.get(&node)
    }

    pub(super) fn switches(&self) -> &[(Moment, Frame)] {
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
        if self.has_read_any { None } else { self.missing.as_ref().map(ToString::to_string) }
    }

    /// Reads from a process, and notes the success or the error for [`Self::missing`].
    fn read<T>(&mut self, read: impl FnOnce(&mut Inspector) -> Result<T, Missing>) -> Option<T> {
        match read(&mut self.inspector) {
            Ok(value) => {
                self.has_read_any = true;
                Some(value)
            }
            Err(missing) => {
                self.missing = Some(missing);
                None
            }
        }
    }

    /// Keeps the places that a process has recorded for its messages, if it runs on our runtime.
    fn record_send_sites(&mut self, node: usize, pid: i32) {
        if let Some(sites) = self.inspector.send_sites(pid) {
            self.send_sites.insert(node, sites);
            self.has_read_any = true;
        }
    }

    /// Counts a write if its moment is selected, and reads its stack if it is among the first `MAX_WRITES` there.
    fn inspect_write(&mut self, moment: Moment, thread: &StoppedThread) -> Write {
        // A write at any other moment is not counted, so its ordinal is only a placeholder.
        let Some(output) = self.selected.get_mut(&moment) else { return Write::uninspected(0) };
        let ordinal = output.write_count;
        output.write_count += 1;
        if ordinal >= MAX_WRITES {
            return Write::uninspected(ordinal);
        }

        let stack = self.read(|inspector| inspector.stack(thread.pid, &thread.registers));
        self.record_send_sites(moment.node, thread.pid);
        Write { ordinal, stack: stack.ok_or(NoOrigin::Uninspected), waker: Stack::new() }
    }

    /// Returns whether a node has a selected moment within the [`WAKE_WINDOW`].
    fn is_selected_soon(&self, node: usize, now: Time) -> bool {
        let window = Moment { time: now, node: 0 }..=Moment { time: now + WAKE_WINDOW, node: usize::MAX };
        self.selected.range(window).any(|(moment, _)| moment.node == node)
    }

    fn read_stack(&mut self, StoppedThread { pid, registers, .. }: &StoppedThread) -> Stack {
        self.read(|inspector| inspector.stack(*pid, registers)).unwrap_or_default()
    }

    /// Stores the waiting tasks of all processes of the moment's node. A process that cannot be read contributes no
    /// tasks; `Self::read` keeps its error for the report.
    fn take_snapshot(&mut self, moment: Moment, threads: Threads<'_>) {
        let mut tasks = Vec::new();
        // `threads` lists the threads of each process consecutively.
        for process_threads in threads(moment.node).chunk_by(|one, other| one.pid == other.pid) {
            let registers: Vec<_> = process_threads.iter().map(|thread| thread.registers.clone()).collect();
            let waiting = self.read(|inspector| inspector.waiting_tasks(process_threads[0].pid, &registers));
            tasks.extend(waiting.unwrap_or_default());
        }
        self.snapshots.insert(moment, tasks);
    }
}

impl Observer for StackRecorder {
    /// Queues a write to stdout until `on_output` receives its bytes. `unread` is the number of bytes that the node
    /// wrote before it and that are still unread. The writer's stack is read only at selected moments.
    fn on_write(&mut self, Stop { node, now, thread, .. }: &Stop<'_>, unread: usize) {
        let mut write = self.inspect_write(Moment { time: *now, node: *node }, thread);

        // Even an uninspected write uses up its handover, which a later write must not inherit.
        let handover = self.handovers.entry(*node).or_default().take(thread.id);
        if let Some((kind, waker)) = handover {
            write.attribute_to(kind, waker);
        }
        self.writes.entry(*node).or_default().push((unread, write));
    }

    fn wants_logs(&self, node: usize, now: Time) -> bool {
        self.reports.wants(node, now)
    }

    fn on_log(&mut self, stop: &Stop<'_>, bytes: &[u8]) {
        // The search is moved out for the call, because reading a stack borrows all of `self`.
        let mut reports = std::mem::take(&mut self.reports);
        reports.on_write(stop, bytes, || self.read_stack(&stop.thread));
        self.reports = reports;
    }

    /// Records the stack of a thread that hands work to the thread `woken`, if its node will soon write a selected
    /// message. Otherwise, or once `MAX_WAKES` is reached, discards the node's pending handovers.
    fn on_wake(&mut self, Stop { node, now, thread, .. }: &Stop<'_>, woken: i32) {
        if self.wakes == MAX_WAKES || !self.is_selected_soon(*node, *now) {
            // An uninspected wake-up may supersede a recorded one, so none of the node's can be trusted.
            self.handovers.remove(node);
            return;
        }
        self.wakes += 1;

        // Not every wake-up hands over work. An unreadable process is noted when its write is inspected.
        if let Ok(Some((handover, stack))) = self.inspector.handover(thread.pid, &thread.registers) {
            self.handovers.entry(*node).or_default().add(woken, handover, stack);
        }
    }

    fn on_exit(&mut self, Stop { node, now, thread, .. }: &Stop<'_>) {
        // Helper programs exit too, so a stack that cannot be read is not worth a note.
        let stack = self.inspector.stack(thread.pid, &thread.registers).unwrap_or_default();
        if !stack.is_empty() {
            self.exits.insert(*node, (*now, stack));
        }
    }

    fn on_switch(&mut self, stop: &Stop<'_>) {
        if self.switches.len() >= MAX_SWITCHES {
            return;
        }
        let stack = self.read_stack(&stop.thread);
        if let Some(innermost) = stack.into_iter().next() {
            self.switches.push((Moment { time: stop.now, node: stop.node }, innermost));
        }
    }
}

impl Probe for StackRecorder {
    /// Consumes the node's pending writes. At a selected moment, records the write behind each line of `bytes`.
    fn on_output(&mut self, node: usize, now: Time, bytes: &[u8]) {
        let mut writes = self.writes.remove(&node).unwrap_or_default();
        carry_wakers(&mut writes, bytes, self.unfinished.entry(node).or_default());
        let send_sites = self.send_sites.remove(&node);
        let Some(output) = self.selected.get_mut(&Moment { time: now, node }) else { return };

        let mut lines = writes_by_line(&writes, bytes);
        if let Some(send_sites) = send_sites {
            use_send_sites(&mut lines, bytes, &send_sites);
        }
        output.lines.extend(lines);
    }

    fn on_idle(&mut self, next: Time, threads: Threads<'_>) {
        self.is_done = self.until.is_some_and(|until| until < next);
        while let Some(&moment) = self.due.first()
            && moment.time <= next
        {
            self.due.remove(&moment);
            self.take_snapshot(moment, threads);
        }
    }

    fn is_done(&self) -> bool {
        self.is_done
    }

    fn on_busy(&mut self, node: usize, thread: &StoppedThread) {
        self.busy = Some((node, self.read_stack(thread)));
    }

    fn on_drop(&mut self, now: Time, threads: Threads<'_>) {
        if let Some(node) = self.last_node {
            self.take_snapshot(Moment { time: now, node }, threads);
        }
    }
}

/// Replaces the stack of each message in `bytes` with the place that the runtime has recorded. Other lines come from
/// the program's own `println!`, and keep their stacks.
fn use_send_sites(writes: &mut [Option<Write>], bytes: &[u8], sites: &SendSites) {
    for (write, line) in writes.iter_mut().zip(bytes.split_inclusive(|byte| *byte == b'\n')) {
        if line.ends_with(RUNTIME_MESSAGE_END)
            && let Some(write) = write
        {
            write.stack = sites.of(line).ok_or(NoOrigin::Uninspected);
        }
    }
}

/// If a line is written in pieces, moves its latest waker to the write that ends the line.
///
/// Each write comes with its offset in `bytes`. `carried` holds the waker of an unfinished line, also between calls.
fn carry_wakers(writes: &mut [(usize, Write)], bytes: &[u8], carried: &mut Stack) {
    let mut writes = writes.iter_mut().peekable();
    while let Some((start, write)) = writes.next() {
        if !write.waker.is_empty() {
            *carried = std::mem::take(&mut write.waker);
        }

        let end = writes.peek().map_or(bytes.len(), |(next_start, _)| *next_start);
        // A write that lies outside `bytes` counts as ending its line, so no later line inherits its waker.
        let ends_line = bytes.get(*start..end).is_none_or(|written| written.contains(&b'\n'));
        if ends_line {
            write.waker = std::mem::take(carried);
        }
    }
}

/// Returns the write that ended each line in `bytes`, given the `writes` with their ascending offsets. A write that
/// ends several lines flushes a buffer that other code has filled, so those lines get no stack.
fn writes_by_line(writes: &[(usize, Write)], bytes: &[u8]) -> Vec<Option<Write>> {
    // A newline belongs to the last write that starts at or before it.
    let write_index_of = |newline: usize| writes.partition_point(|(offset, _)| *offset <= newline).checked_sub(1);
    let write_indices: Vec<_> = memchr::memchr_iter(b'\n', bytes).map(write_index_of).collect();

    let mut by_line = Vec::new();
    for same_write in write_indices.chunk_by(PartialEq::eq) {
        let line_count = same_write.len();
        let write = match same_write[0].map(|index| &writes[index]) {
            Some((_, write)) if line_count > 1 => Some(Write { stack: Err(NoOrigin::Buffered), ..write.clone() }),
            Some((_, write)) => Some(write.clone()),
            None => None,
        };
        by_line.extend(std::iter::repeat_n(write, line_count));
    }
    by_line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_belongs_to_the_write_that_ends_it_unless_that_write_ends_other_lines_too() {
        let stack = |line| vec![Frame { file: "node.py".into(), line, function: "send".into() }];
        let write = |(offset, line)| (offset, Write { ordinal: 0, stack: Ok(stack(line)), waker: Stack::new() });
        let writes = [(2, 10), (3, 20), (4, 30), (8, 40)].map(write);
        let lines =
            writes_by_line(&writes, b"a\nb\nc\nd\ne\n").into_iter().map(|write| Some(write?.stack.ok()?.first()?.line));
        assert_eq!(lines.collect::<Vec<_>>(), [None, Some(20), None, None, Some(40)]);
    }

    #[test]
    fn a_line_that_takes_several_writes_keeps_its_waker_and_does_not_pass_it_on() {
        let waker = vec![Frame { file: "node.rs".into(), line: 7, function: "handle".into() }];
        let write = |offset, waker| (offset, Write { ordinal: 0, stack: Ok(Stack::new()), waker });
        let mut unfinished = Stack::new();
        carry_wakers(&mut [write(0, waker.clone())], b"a", &mut unfinished);
        let mut writes = [0, 1, 2].map(|offset| write(offset, Stack::new()));
        carry_wakers(&mut writes, b"a\nb\n", &mut unfinished);
        assert_eq!(writes.map(|(_, write)| write.waker), [Stack::new(), waker, Stack::new()]);
    }
}
