//! Tries whether a majority of the nodes serves requests while the others are cut off.
//!
//! The trial usually follows all other checks, where it cannot change the history. Under `--availability majority`,
//! every other seed has it at the end of the main phase instead. Only the majority is healed at first then, so it must
//! recover from the faults without any help from the other nodes. Under that option, further trials at the end cut off
//! each of the remaining nodes, because a cluster without failover serves as long as its primary is in the majority.

use std::ops::Range;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::time::Duration;
use rand::seq::index;

use super::{RequestRecord, RequestResult, Test, TestError};
use crate::nemesis::{Fault, FaultEffect, FaultTransition, NemesisAction};
use crate::network::PeriodTraffic;
use crate::network::jitter::stream;

/// The ID of the random stream that chooses the minority.
const STREAM: u64 = 32;

/// The time that a majority gets to elect a leader and serve requests. It is several times the longest usual election
/// timeout. Only a cluster that stalls uses it up.
const MIN_PATIENCE: Duration = Duration::from_secs(30);

/// The majority also gets the time for this many requests in a row, each as slow as its slowest. A correct node may
/// drop a request during the election, and that client asks again only after its timeout.
const MIN_ATTEMPTS: u32 = 6;

/// The number of writes that must succeed.
const MIN_WRITES: usize = 3;

/// A majority that has served no read has stalled if it got this many, and is unknown otherwise. Long transactions
/// are rarely read-only, and the first few may come during the election.
const MIN_READS: usize = 10;

/// Without `--availability majority`, one in this many short tests has the trial, which keeps a swarm cheap.
const SHORT_TESTS_ONE_IN: u64 = 4;

/// The result of cutting the last minority off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MajorityTrial {
    /// The nodes that were cut off.
    pub minority: Vec<String>,
    pub result: MajorityResult,
    /// The indices of the trial's entries in the [recorded history](super::Outcome::recorded_history).
    pub operations: Range<u64>,
    /// The earlier minorities, without each of which the majority served.
    pub earlier: Vec<Vec<String>>,
    /// The traffic of the majority during the trial, if the majority stalled.
    pub traffic: Option<PeriodTraffic>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MajorityResult {
    Served,
    /// The majority got this many requests in this time, and served too few writes or no read.
    Stalled {
        requests: usize,
        duration: Duration,
        has_written: bool,
    },
    /// The majority served writes but no read, and it got only this many reads.
    TooFewReads(usize),
    /// The majority stalled, but the output of one of its nodes was being ignored.
    Muted,
    /// No client is bound to a node of the majority.
    NotAsked,
}

impl Test<'_> {
    /// Runs the trial right after the main phase, so that the majority must recover from the faults on its own. This
    /// applies to even seeds under `--availability majority`, if the test would heal its faults here anyway.
    pub(super) fn try_majority_first(&mut self) -> Result<(), TestError> {
        let config = self.config;
        // The seed varies the order: odd seeds have the trial after all other checks.
        let is_trial_first = config.needs_majority && config.seed.is_multiple_of(2);
        if !is_trial_first {
            return Ok(());
        }

        let heals_anyway = config.rules.checks_progress || self.generator.has_final_phase();
        if heals_anyway && !self.may_need_all_nodes() {
            self.try_majority(&self.first_minority())?;
        }
        Ok(())
    }

    /// Returns whether a correct cluster may need every node now: to restore a node's lost state, or to form at all.
    fn may_need_all_nodes(&self) -> bool {
        let erases_state = |fault: Fault| fault.is_of_files() || (fault == Fault::Kill && !self.config.durable);
        self.config.planned_faults().any(erases_state) || !self.testbed.log.has_success()
    }

    /// Runs the remaining majority trials, which cut a minority off and check that the other nodes still serve. This
    /// comes after all other checks. The request log is restored afterwards, so that it omits the trials' requests.
    pub(super) fn try_majority_last(&mut self) -> Result<(), TestError> {
        let config = self.config;
        // Under `--short-recovery`, only some seeds get a trial that they did not ask for, which keeps a swarm cheap.
        let is_sampled = !config.has_short_recovery || config.seed.is_multiple_of(SHORT_TESTS_ONE_IN);
        let is_tried_by_default =
            config.rules.checks_progress && config.virtual_time && is_sampled && config.can_try_majority();
        if !config.needs_majority && !is_tried_by_default {
            return Ok(());
        }

        let log_before_trials = self.testbed.log.clone();
        let result = self.try_remaining_majorities();
        self.testbed.log = log_before_trials;
        result
    }

    /// Runs the trials that have not run yet, until a majority does not serve.
    fn try_remaining_majorities(&mut self) -> Result<(), TestError> {
        let first = self.first_minority();
        if self.majority.is_none() {
            self.try_majority(&first)?;
        }
        if !self.config.needs_majority {
            return Ok(());
        }

        // The primary may have been in the first majority, so every other node is cut off once too.
        let remaining: Vec<_> = (0..self.config.nodes.len()).filter(|node| !first.contains(node)).collect();
        for minority in remaining.chunks(first.len()) {
            if self.majority.as_ref().is_some_and(|trial| trial.result != MajorityResult::Served) {
                break;
            }
            self.try_majority(minority)?;
        }
        Ok(())
    }

    /// Returns a minority of the largest size, in ascending order. It depends only on the seed.
    fn first_minority(&self) -> Vec<usize> {
        let count = self.config.nodes.len();
        let mut minority = index::sample(&mut stream(self.config.seed, STREAM), count, (count - 1) / 2).into_vec();
        minority.sort_unstable();
        minority
    }

    /// Heals all faults, cuts each node of the `minority` off, records whether the other nodes serve requests, and
    /// heals that partition again.
    fn try_majority(&mut self, minority: &[usize]) -> Result<(), TestError> {
        self.heal()?;
        self.first_cut_at.get_or_insert(self.testbed.elapsed());
        let first_operation = self.testbed.recorder.next_index();
        self.injector.inject(&mut self.testbed, isolate(minority, self.config.nodes.len()))?;

        self.begin_traffic_period();
        let result = self.ask_majority(minority)?;
        self.record_trial(minority, result, first_operation..self.testbed.recorder.next_index());

        self.healed_at = Some(self.testbed.elapsed());
        self.injector.inject(&mut self.testbed, Fault::Partition.end())
    }

    /// Invokes operations on the nodes outside the `minority`, until they have served enough or their time is up.
    fn ask_majority(&mut self, minority: &[usize]) -> Result<MajorityResult, TestError> {
        let first_request = self.testbed.log.completed();
        let start = self.testbed.now();
        let is_member = |node| !minority.contains(&node);
        let has_served = |test: &Self| MajorityTally::of(test.testbed.log.since(first_request), minority).has_served();

        self.generator.begin_fault_free_period(self.operation_interval());
        self.run_operations_on(is_member, start + MIN_PATIENCE, has_served)?;

        // Slow requests earn the majority more time.
        let patience = patience_for(self.testbed.log.since(first_request));
        if patience > MIN_PATIENCE && !has_served(self) {
            self.run_operations_on(is_member, start + patience, has_served)?;
        }

        let has_muted_member =
            (0..self.config.nodes.len()).any(|node| is_member(node) && self.testbed.router.is_muted(node));
        let tally = MajorityTally::of(self.testbed.log.since(first_request), minority);
        Ok(tally.result(patience, has_muted_member))
    }

    /// Replaces the record of the previous trial, of which only the minority is kept.
    fn record_trial(&mut self, minority: &[usize], result: MajorityResult, operations: Range<u64>) {
        let mut earlier = Vec::new();
        if let Some(previous) = self.majority.take() {
            earlier = previous.earlier;
            earlier.push(previous.minority);
        }
        let names = minority.iter().map(|node| self.config.nodes[*node].clone()).collect();
        let traffic =
            if matches!(result, MajorityResult::Stalled { .. }) { self.period_traffic(minority) } else { None };
        self.majority = Some(MajorityTrial { minority: names, result, operations, earlier, traffic });
    }
}

/// Returns the partition that cuts each node of the `minority` off from all other nodes.
fn isolate(minority: &[usize], node_count: usize) -> NemesisAction {
    let mut grudges = Vec::new();
    for node in 0..node_count {
        let is_cut = |other: &usize| *other != node && (minority.contains(&node) || minority.contains(other));
        grudges.push((0..node_count).filter(is_cut).collect());
    }
    NemesisAction {
        transition: FaultTransition::Begins(Fault::Partition),
        invocation_value: Value::Nil,
        effect: FaultEffect::Partition(grudges),
    }
}

/// Returns the time that a majority gets in all, given the requests of its trial so far.
fn patience_for(requests: &[RequestRecord]) -> Duration {
    let slowest = requests.iter().map(|it| it.ended.saturating_sub(it.sent)).max().unwrap_or_default();
    MIN_PATIENCE.max(slowest * MIN_ATTEMPTS)
}

/// The numbers of requests that the nodes of a majority got in one trial.
#[derive(Default)]
struct MajorityTally {
    requests: usize,
    successful_writes: usize,
    reads: usize,
    served_reads: usize,
}

impl MajorityTally {
    /// Counts the requests to the nodes outside the `minority`.
    fn of(requests: &[RequestRecord], minority: &[usize]) -> Self {
        let mut tally = Self::default();
        for request in requests.iter().filter(|it| it.node.is_some_and(|node| !minority.contains(&node))) {
            tally.requests += 1;
            if request.is_write {
                if request.result == RequestResult::Success {
                    tally.successful_writes += 1;
                }
            } else {
                tally.reads += 1;
                if request.result.is_served() {
                    tally.served_reads += 1;
                }
            }
        }
        tally
    }

    const fn has_written(&self) -> bool {
        self.successful_writes >= MIN_WRITES
    }

    const fn has_served(&self) -> bool {
        self.has_written() && self.served_reads > 0
    }

    /// Judges a trial in which the majority was given this much time.
    const fn result(&self, duration: Duration, has_muted_member: bool) -> MajorityResult {
        if self.has_served() {
            MajorityResult::Served
        } else if has_muted_member {
            MajorityResult::Muted
        } else if self.requests == 0 {
            MajorityResult::NotAsked
        } else if self.has_written() && self.reads < MIN_READS {
            MajorityResult::TooFewReads(self.reads)
        } else {
            MajorityResult::Stalled { requests: self.requests, duration, has_written: self.has_written() }
        }
    }
}
