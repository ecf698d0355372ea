//! Shares the machine among the tests that run in real time. Such a test mostly waits, so many can run at once.

use std::collections::BTreeSet;
use std::sync::{Condvar, LazyLock, Mutex, MutexGuard, PoisonError};

use gossip_gloomers_simulator::cluster::processes::raise_descriptor_limit;
use gossip_gloomers_simulator::judge::{FailureKind, KindSource, Premise};
use gossip_gloomers_simulator::runner::Outcome;

use crate::workers::default_threads;

/// The number of processes that may run for each core, and in all, so that they fit into a laptop's memory.
const PROCESSES_PER_CORE: usize = 45;
const MAX_PROCESSES: usize = 160;

/// The number of descriptors that a process needs, with its share of those of its test.
const DESCRIPTORS_PER_PROCESS: u64 = 16;

/// The size of a usual cluster.
const USUAL_PROCESSES: usize = 5;

/// A run is disturbed if the workbench was this late with 1% of its deliveries, or with any, in milliseconds.
const MAX_P99_LATENESS: f64 = 25.0;
const MAX_LATENESS: f64 = 250.0;

static MAX_CAPACITY: LazyLock<usize> = LazyLock::new(|| {
    let by_descriptors = usize::try_from(raise_descriptor_limit() / DESCRIPTORS_PER_PROCESS).unwrap_or(usize::MAX);
    (PROCESSES_PER_CORE * default_threads()).min(MAX_PROCESSES).min(by_descriptors)
});
static LOAD: LazyLock<Mutex<Load>> = LazyLock::new(|| Mutex::new(Load { capacity: *MAX_CAPACITY, ..Load::default() }));
static CHANGED: Condvar = Condvar::new();

/// Returns the number of threads that can keep the machine busy with tests in real time.
pub fn default_jobs() -> usize {
    (*MAX_CAPACITY / USUAL_PROCESSES).max(1)
}

#[derive(Debug, Default)]
struct Load {
    /// The number of processes that may run. It shrinks with each late run, and grows back with each other one.
    capacity: usize,
    processes: usize,
    /// The number of tests whose programs are starting, which takes a core for each.
    starting: usize,
    /// The number of tests that run alone or wait to. No other test starts meanwhile.
    alone: usize,
    /// The kinds of failure that a run has shown although the load cannot have caused them.
    confirmed: BTreeSet<FailureKind>,
}

impl Load {
    const fn admits(&self, processes: usize, cores: usize) -> bool {
        self.alone == 0 && self.starting < cores && (self.processes == 0 || self.processes + processes <= self.capacity)
    }

    fn has_confirmed_any(&self, kinds: &BTreeSet<FailureKind>) -> bool {
        !kinds.is_disjoint(&self.confirmed)
    }

    /// Shrinks the capacity by a quarter after a late run, and otherwise grows it back by the run's `processes`.
    fn adapt_capacity(&mut self, is_late: bool, processes: usize) {
        self.capacity = if is_late { self.capacity * 3 / 4 } else { (self.capacity + processes).min(*MAX_CAPACITY) };
    }
}

/// Returns whether the workbench itself was so late in a run that the machine must have been overloaded.
pub(crate) fn is_late(outcome: &Outcome) -> bool {
    let lateness = outcome.extended.lateness.in_ms();
    lateness.p99 > MAX_P99_LATENESS || lateness.max > MAX_LATENESS
}

fn lock_load() -> MutexGuard<'static, Load> {
    LOAD.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Releases the lock until the load meets a `condition`.
fn wait_until(guard: MutexGuard<'_, Load>, condition: impl Fn(&Load) -> bool) -> MutexGuard<'_, Load> {
    CHANGED.wait_while(guard, |load| !condition(load)).unwrap_or_else(PoisonError::into_inner)
}

/// Whether other tests may run beside a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SlotSharing {
    Shared,
    Alone,
}

/// The right to run one test.
#[derive(Debug)]
pub(crate) struct MachineSlot {
    processes: usize,
    is_starting: bool,
    sharing: SlotSharing,
}

impl MachineSlot {
    /// Waits until the machine can carry this many further processes.
    pub(crate) fn shared(processes: usize) -> Self {
        let cores = default_threads();
        let mut load = wait_until(lock_load(), |load| load.admits(processes, cores));
        Self::begin(&mut load, processes, SlotSharing::Shared)
    }

    /// Waits until no other test runs. Returns `None` if another run has confirmed one of the `kinds` meanwhile.
    pub(crate) fn alone(processes: usize, kinds: &BTreeSet<FailureKind>) -> Option<Self> {
        let mut load = lock_load();
        // This keeps new tests from starting, both during the wait and until the slot is dropped.
        load.alone += 1;
        load = wait_until(load, |load| load.processes == 0 || load.has_confirmed_any(kinds));
        if load.has_confirmed_any(kinds) {
            load.alone -= 1;
            CHANGED.notify_all();
            return None;
        }
        Some(Self::begin(&mut load, processes, SlotSharing::Alone))
    }

    const fn begin(load: &mut Load, processes: usize, sharing: SlotSharing) -> Self {
        load.processes += processes;
        load.starting += 1;
        Self { processes, is_starting: true, sharing }
    }

    /// Lets the next test start its programs.
    pub(crate) fn on_started(&mut self) {
        if std::mem::take(&mut self.is_starting) {
            lock_load().starting -= 1;
            CHANGED.notify_all();
        }
    }

    /// Ends the slot of a run that has these `kinds` of failure, adapts the machine's capacity, and records the kinds
    /// that the run confirms. Returns whether the run failed only in ways that the load may have caused.
    pub(crate) fn finish(self, outcome: &Outcome, kinds: &BTreeSet<FailureKind>) -> bool {
        let is_late = is_late(outcome);
        let mut load = lock_load();
        load.adapt_capacity(is_late, self.processes);

        // A kind that the load cannot have caused in this run is trusted in all later runs too.
        load.confirmed.extend(kinds.iter().filter(|kind| !self.may_blame_load(kind, is_late)).cloned());
        !kinds.is_empty() && !load.has_confirmed_any(kinds)
    }

    /// Returns whether the load of other tests may have caused this kind of failure in the slot's run.
    fn may_blame_load(&self, kind: &FailureKind, is_late: bool) -> bool {
        let is_sensitive = kind.needs(Premise::IdleMachine) || kind.source() == KindSource::Start;
        self.sharing == SlotSharing::Shared && (is_late || is_sensitive)
    }
}

impl Drop for MachineSlot {
    fn drop(&mut self) {
        self.on_started();
        let mut load = lock_load();
        load.processes -= self.processes;
        if self.sharing == SlotSharing::Alone {
            load.alone -= 1;
        }
        CHANGED.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_simulator::judge::Check;

    use super::*;

    #[test]
    fn a_test_starts_only_if_the_machine_has_room_and_no_other_must_run_alone() {
        let load = |processes, starting, alone| Load { capacity: 20, processes, starting, alone, ..Load::default() };
        assert!(load(15, 1, 0).admits(5, 2) && load(0, 0, 0).admits(25, 2));
        assert!(!load(16, 0, 0).admits(5, 2) && !load(10, 2, 0).admits(5, 2) && !load(0, 0, 1).admits(5, 2));
    }

    #[test]
    fn a_stall_counts_only_once_it_has_been_seen_alone_but_an_anomaly_counts_at_once() {
        let kinds = |check| BTreeSet::from([FailureKind::of(check, "in this test")]);
        let (outcome, stall) = (&Outcome::default(), &kinds(Check::Progress));
        assert!(!MachineSlot::shared(1).finish(outcome, &kinds(Check::Workload)));
        assert!(!MachineSlot::shared(1).finish(outcome, &(stall | &kinds(Check::Checker))));
        assert!(MachineSlot::shared(1).finish(outcome, stall));
        assert!(!MachineSlot::alone(1, stall).expect("nothing has confirmed the stall").finish(outcome, stall));
        assert!(!MachineSlot::shared(1).finish(outcome, stall) && MachineSlot::alone(1, stall).is_none());
    }
}
