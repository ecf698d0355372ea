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

/// A majority that has served no read has stalled if it got this many, and is undecided otherwise. Long transactions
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
    /// Runs the trial in place of the first heal, if the test has it there.
    pub(super) fn try_majority_first(&mut self) -> Result<(), TestError> {
        let heals = self.config.rules.checks_progress || self.generator.has_final_phase();
        // A node that has lost its state may need all the others in order to recover, and so may a new cluster
        // in order to form.
        let erases = |fault: Fault| fault.is_of_files() || fault == Fault::Kill && !self.config.durable;
        if self.config.needs_majority
            && heals
            && self.testbed.log.has_success()
            && !self.config.planned_faults().any(erases)
            && self.config.seed.is_multiple_of(2)
        {
            self.try_majority(&self.first_minority())?;
        }
        Ok(())
    }

    /// Runs the trial after all other checks, if the test has it there. The other checks do not see its requests.
    pub(super) fn try_majority_last(&mut self) -> Result<(), TestError> {
        let config = self.config;
        let is_sampled = !config.has_short_recovery || config.seed.is_multiple_of(SHORT_TESTS_ONE_IN);
        let is_usual = config.rules.checks_progress && config.virtual_time && is_sampled && config.can_try_majority();
        if !config.needs_majority && !is_usual {
            return Ok(());
        }
        let log = self.testbed.log.clone();
        let result = self.try_remaining_majorities();
        self.testbed.log = log;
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
        let remaining: Vec<_> = (0..self.config.nodes.len()).filter(|node| !first.contains(node)).collect();
        for minority in remaining.chunks(first.len()) {
            if self.majority.as_ref().is_some_and(|trial| trial.result != MajorityResult::Served) {
                break;
            }
            self.try_majority(minority)?;
        }
        Ok(())
    }

    fn first_minority(&self) -> Vec<usize> {
        let count = self.config.nodes.len();
        let mut minority = index::sample(&mut stream(self.config.seed, STREAM), count, (count - 1) / 2).into_vec();
        minority.sort_unstable();
        minority
    }

    fn try_majority(&mut self, minority: &[usize]) -> Result<(), TestError> {
        let (config, count) = (self.config, self.config.nodes.len());
        let is_member = |node: usize| !minority.contains(&node);
        let others =
            |node| (0..count).filter(|other| *other != node && !(is_member(node) && is_member(*other))).collect();
        let effect = FaultEffect::Partition((0..count).map(others).collect());
        let transition = FaultTransition::Begins(Fault::Partition);
        self.heal()?;
        self.first_cut_at.get_or_insert(self.testbed.elapsed());
        let first_operation = self.testbed.recorder.count;
        self.injector.inject(&mut self.testbed, NemesisAction { transition, invocation_value: Value::Nil, effect })?;

        let (first, start) = (self.testbed.log.requests.len(), self.testbed.router.cluster.now());
        let count_if = |test: &Self, is_counted: fn(&RequestRecord) -> bool| {
            test.testbed.log.requests[first..]
                .iter()
                .filter(|it| it.node.is_some_and(is_member) && is_counted(it))
                .count()
        };
        let has_written =
            |test: &Self| count_if(test, |it| it.is_write && it.result == RequestResult::Success) >= MIN_WRITES;
        let has_read = |test: &Self| count_if(test, |it| !it.is_write && it.result.is_served()) > 0;
        let has_served = |test: &Self| has_written(test) && has_read(test);
        self.generator.begin_fault_free_period(self.operation_interval());
        self.run_operations_on(is_member, start + MIN_PATIENCE, has_served)?;
        let slowest = self.testbed.log.requests[first..].iter().map(|it| it.ended.saturating_sub(it.sent)).max();
        let patience = MIN_PATIENCE.max(slowest.unwrap_or_default() * MIN_ATTEMPTS);
        if patience > MIN_PATIENCE && !has_served(self) {
            self.run_operations_on(is_member, start + patience, has_served)?;
        }

        let (requests, reads) = (count_if(self, |_| true), count_if(self, |it| !it.is_write));
        let is_muted = |node| is_member(node) && self.testbed.router.network.muted_now(node).is_some();
        let result = match requests {
            _ if has_served(self) => MajorityResult::Served,
            _ if (0..count).any(is_muted) => MajorityResult::Muted,
            0 => MajorityResult::NotAsked,
            _ if has_written(self) && reads < MIN_READS => MajorityResult::TooFewReads(reads),
            _ => MajorityResult::Stalled { requests, duration: patience, has_written: has_written(self) },
        };
        let minority = minority.iter().map(|node| config.nodes[*node].clone()).collect();
        let mut earlier = Vec::new();
        if let Some(previous) = self.majority.take() {
            earlier = previous.earlier;
            earlier.push(previous.minority);
        }
        let operations = first_operation..self.testbed.recorder.count;
        self.majority = Some(MajorityTrial { minority, result, operations, earlier });
        self.healed_at = Some(self.testbed.elapsed());
        self.injector.inject(&mut self.testbed, Fault::Partition.end())
    }
}
