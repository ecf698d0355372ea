//! Disk faults and power failures.
//!
//! A node that exits after it was given an injected disk error is *fail-stop*: it has not crashed, but counts as down,
//! like a killed node. It is restarted as soon as its disk works again. A restart always ends the node's disk fault,
//! because a node that cannot reply to `init` aborts the test.

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::quote::{one_line, truncate_chars};
use gossip_gloomers_checker::words::counted;

use crate::cluster::DiskFault;
use crate::nemesis::{FAIL_STOP, UNDONE};
use crate::testbed::Testbed;
use crate::testbed::remark::{NodeEvent, Remark};

/// The maximum number of undone changes that are recorded for one power failure. The rest are only counted, because a
/// database may have thousands of unsynced files.
pub(crate) const MAX_UNDONE: usize = 8;

/// The maximum length of the description of one undone change, in characters. It contains the node's file names.
pub(crate) const MAX_UNDONE_CHARS: usize = 200;

/// The maximum number of events that one remark describes. The history has all of them.
pub(crate) const MAX_REMARKED: usize = 3;

/// The state of the nodes' disks, and the events that their faults have caused.
#[derive(Debug)]
pub(super) struct Disks {
    /// For each node, the active fault of its disk.
    faults: Vec<Option<DiskFault>>,
    /// The fail-stop nodes that have not been restarted yet.
    stopped: Vec<usize>,
    /// The changes that the current kill's power failures undid, by node name.
    undone: Vec<(Value, Value)>,
    fail_stops: Events,
    /// The power failures that undid something.
    power_failures: Events,
    /// The number of power failures that had an effect that a plain kill does not have.
    effective_power_failures: u64,
}

/// The first few events of one kind, and the number of later ones.
#[derive(Debug, Default)]
pub(super) struct Events {
    first: Vec<NodeEvent>,
    more: usize,
}

impl Events {
    pub(super) fn push(&mut self, event: NodeEvent) {
        if self.first.len() < MAX_REMARKED {
            self.first.push(event);
        } else {
            self.more += 1;
        }
    }

    pub(super) fn remark(&self, remark: fn(Vec<NodeEvent>, usize) -> Remark) -> Option<Remark> {
        if self.first.is_empty() { None } else { Some(remark(self.first.clone(), self.more)) }
    }
}

impl Disks {
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            faults: vec![None; nodes],
            stopped: Vec::new(),
            undone: Vec::new(),
            fail_stops: Events::default(),
            power_failures: Events::default(),
            effective_power_failures: 0,
        }
    }

    /// Returns the fail-stop nodes whose disks work again.
    pub(super) fn restartable(&self) -> Vec<usize> {
        self.stopped.iter().copied().filter(|node| self.faults[*node].is_none()).collect()
    }

    /// Returns the field of the history that lists what the current kill undid, if it undid anything.
    pub(super) fn take_undone(&mut self) -> Option<(Value, Value)> {
        if self.undone.is_empty() {
            return None;
        }
        Some((Value::keyword(UNDONE), Value::Map(std::mem::take(&mut self.undone))))
    }

    /// Returns one remark about the fail-stop nodes and one about the power failures, if there were any.
    pub(super) fn remarks(&self) -> impl Iterator<Item = Remark> {
        [self.fail_stops.remark(Remark::FailStops), self.power_failures.remark(Remark::PowerFailures)]
            .into_iter()
            .flatten()
    }

    /// Returns the number of power failures that had an effect that a plain kill does not have.
    pub(super) const fn power_failures(&self) -> u64 {
        self.effective_power_failures
    }

    /// Starts a disk fault on a node. Returns the outcome for the history.
    pub(super) fn break_disk(&mut self, testbed: &mut Testbed<'_>, node: usize, fault: DiskFault) -> Value {
        if !testbed.is_running(node) {
            return Value::keyword("not-running");
        }
        self.faults[node] = Some(fault);
        if fault == DiskFault::Stall {
            // A node that waits for its disk cannot withdraw the replies that it has already prepared.
            testbed.tolerates_late_replies = true;
        }
        testbed.router.cluster.set_disk_fault(node, Some(fault));
        Value::keyword("failing")
    }

    /// Ends this disk fault if the node has it. Returns the outcome for the history.
    pub(super) fn repair_disk(&mut self, testbed: &mut Testbed<'_>, node: usize, fault: DiskFault) -> Value {
        if self.faults[node] != Some(fault) {
            return Value::keyword("unaffected");
        }
        self.faults[node] = None;
        testbed.router.cluster.set_disk_fault(node, None);
        Value::keyword("restored")
    }

    /// Ends the disk fault of a node that is about to restart.
    pub(super) fn reset_disk(&mut self, testbed: &mut Testbed<'_>, node: usize) {
        self.stopped.retain(|stopped| *stopped != node);
        if let Some(fault) = self.faults[node] {
            self.repair_disk(testbed, node, fault);
        }
    }

    /// Records the nodes that have just exited after a disk error.
    pub(super) fn record_fail_stops(&mut self, testbed: &mut Testbed<'_>) {
        for (node, status) in std::mem::take(&mut testbed.router.fail_stops) {
            let name = &testbed.config.nodes[node];
            self.stopped.push(node);
            self.fail_stops.push(NodeEvent { node: name.clone(), at: testbed.elapsed(), details: vec![status] });
            testbed.record_exit(FAIL_STOP, node, "exited");
        }
    }

    /// Simulates a power failure on a node that was just killed, and keeps what it undid for the history.
    pub(super) fn cut_power(&mut self, testbed: &mut Testbed<'_>, node: usize) {
        let changes = testbed.router.cluster.cut_power(node);
        let has_other_effect = testbed.router.cluster.has_lost_volatile_state(node);
        if has_other_effect || !changes.is_empty() {
            self.effective_power_failures += 1;
        }
        if changes.is_empty() {
            return;
        }

        let mut details: Vec<_> = changes.iter().take(MAX_UNDONE).map(|change| printable(change)).collect();
        if changes.len() > MAX_UNDONE {
            details.push(counted(changes.len() - MAX_UNDONE, "more change"));
        }

        let name = &testbed.config.nodes[node];
        let listed = Value::Vector(details.iter().map(|change| Value::str(change.as_str())).collect());
        self.undone.push((Value::str(name.as_str()), listed));
        self.power_failures.push(NodeEvent { node: name.clone(), at: testbed.elapsed(), details });
    }
}

/// Fits the description of a change on one short line. It may contain any file name that a node chose.
pub(super) fn printable(change: &str) -> String {
    truncate_chars(&one_line(change), MAX_UNDONE_CHARS)
}
