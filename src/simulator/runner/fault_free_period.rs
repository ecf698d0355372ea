//! The fault-free period at the end of a test, in which clients check that the cluster still makes progress.
//!
//! The period runs if `--check-progress` is given. In virtual time, it also runs if the last requests of the test
//! failed, or if no operation of a plan succeeded.
//!
//! New writes can repair the damage done by a fault: a node that forwards its whole state with each new value would
//! never appear to lose a value. The period therefore comes after the final reads and the replica comparison, and is
//! not recorded in the history. The exception is `--check-progress` with a workload that has neither final reads nor a
//! comparison, where the period is the last part of the history.

use gossip_gloomers_runtime::time::{Duration, Time};

use super::redirects::{Redirects, RetryScope};
use super::{Outcome, Phase, RECOVERY, Remark, RequestResult, Test, TestError};
use crate::cluster::facts::FactChecker;
use crate::flood::{FloodWatch, SlowFlood, WINDOW, WINDOWS};

/// Operations are paced in rounds, and rounds are grouped into batches. This is the number of rounds in a batch, chosen
/// so that a batch outlasts the default client timeout of 5 s.
const ROUNDS_PER_BATCH: u32 = 6;

/// The maximum number of batches. Another batch runs as long as the latest request of any operation type failed on any
/// node, so a node that fails only occasionally gets many chances to succeed.
const MAX_BATCHES: u32 = 5;

/// The minimum number of operations in a round. With more client threads than this, each thread invokes about one
/// operation per round.
const MIN_OPERATIONS_PER_ROUND: u32 = 10;

/// A round lasts one second plus this many mean latencies, up to [`MAX_ROUND`], so that optimistic retries do not
/// starve each other on a slow network.
const LATENCIES_PER_ROUND: u64 = 20;
const MAX_ROUND: Duration = Duration::from_secs(5);

/// A short recovery invokes operations this many times as often as a batch does, and lasts until at least this many
/// have been served.
const SHORT_RECOVERY_PACE: u32 = 2;
const MIN_SERVED: usize = 6;

/// The interval at which converging values are compared while the clients rest, and the number of rounds after that.
const CATCH_UP_POLL: Duration = Duration::from_millis(100);
const CATCH_UP_ROUNDS: u32 = 20;

impl Test<'_> {
    /// Heals all faults, lets the nodes recover, and then runs batches of operations.
    pub(super) fn run_fault_free_period(&mut self) -> Result<(), TestError> {
        if self.recovers_quickly()? {
            return Ok(());
        }
        let (now, is_healed) = (self.testbed.elapsed(), self.healed_at.is_some());
        let is_planned = !is_healed && self.config.scenario.plan().is_some_and(|plan| plan.recovers);
        // The span reaches beyond this instant, at which the last step of a plan may have begun a fault.
        if is_planned || !self.testbed.log.fault_free.covers(now..now + Duration::from_nanos(1), RECOVERY) {
            self.testbed.recorder.recording.has_recovered_for_check = !is_healed;
            self.recover()?;
        }
        let round = self.round();
        self.generator.begin_fault_free_period(self.operation_interval());
        let data = self.config.workload.descriptor().data;
        for _ in 0..MAX_BATCHES {
            let first = self.testbed.log.requests.len();
            self.run_operations_until(self.testbed.router.cluster.now() + ROUNDS_PER_BATCH * round, |_| false)?;
            if self.testbed.log.ends_healthy(data) || self.has_hung_in_real_time(first) {
                break;
            }
        }
        Ok(())
    }

    /// Returns whether a node has answered none of its requests from this index on, in a plan or a challenge that runs
    /// in real time. A swarm runs several rounds of such tests, and further batches would add 40 s to each.
    fn has_hung_in_real_time(&self, first: usize) -> bool {
        let has_hung = |node| {
            let mut own = self.testbed.log.requests[first..].iter().filter(|request| request.node == Some(node));
            own.clone().count() > 1 && own.all(|request| request.result == RequestResult::Timeout)
        };
        let is_repeated = self.config.scenario.plan().is_some() || self.config.has_challenge_rules;
        !self.config.virtual_time && is_repeated && (0..self.config.nodes.len()).any(has_hung)
    }

    fn round(&self) -> Duration {
        Duration::from_millis(1_000 + LATENCIES_PER_ROUND * self.config.latency.mean_ms).min(MAX_ROUND)
    }

    pub(super) fn operation_interval(&self) -> Duration {
        let threads = u32::try_from(self.config.concurrency).expect("the number of threads is bounded");
        self.round() / threads.max(MIN_OPERATIONS_PER_ROUND)
    }

    /// Under `--short-recovery`, heals all faults and invokes operations until the cluster shows progress, but at most
    /// for the usual time of recovery. Returns whether it has shown progress. If not, the caller must allow it the
    /// whole period, so that a short recovery never leads to a finding of its own.
    pub(super) fn recovers_quickly(&mut self) -> Result<bool, TestError> {
        if !(self.config.has_short_recovery && self.config.rules.checks_progress) {
            return Ok(false);
        }
        if self.healed_at.is_none() {
            self.heal()?;
        }
        self.generator.begin_fault_free_period(self.operation_interval() / SHORT_RECOVERY_PACE);
        self.run_operations_until(self.testbed.router.cluster.now() + RECOVERY, Self::shows_progress)?;
        Ok(self.shows_progress())
    }

    /// Returns whether every node has answered since the heal, and no type of request still fails on any node.
    fn shows_progress(&self) -> bool {
        let (log, data) = (&self.testbed.log, self.config.workload.descriptor().data);
        let healed_at = self.healed_at.expect("the faults have been healed");
        let since = log.requests[log.main_phase..].iter().filter(|it| it.f.is_some() && it.sent >= healed_at);
        // The final reads do not show that the cluster still accepts writes.
        let final_reads = &log.requests[log.final_phase.clone()];
        let since: Vec<_> = since.filter(|it| !self.has_final_state() || !final_reads.contains(it)).collect();
        let has_answered = |node| since.iter().any(|it| it.node.is_none_or(|other| other == node));
        since.iter().filter(|it| it.result.is_served()).count() >= MIN_SERVED.max(self.config.nodes.len())
            && (0..self.config.nodes.len().min(self.config.concurrency)).all(has_answered)
            && log.ends_healthy(data)
    }

    /// Invokes operations until `end` or until the test `is_done`, then waits for them to complete.
    fn run_operations_until(&mut self, end: Time, is_done: fn(&Self) -> bool) -> Result<(), TestError> {
        self.run_operations_on(|_| true, end, is_done)
    }

    /// Like [`Self::run_operations_until`], with only the clients of some nodes.
    pub(super) fn run_operations_on(
        &mut self,
        is_asked: impl Fn(usize) -> bool,
        end: Time,
        is_done: impl Fn(&Self) -> bool,
    ) -> Result<(), TestError> {
        let nodes = self.config.nodes.len();
        self.redirects = Redirects::new(self.config, RetryScope::ProgressChecks);
        let mut checked = None;
        loop {
            self.redirect()?;
            let (now, completed) = (self.testbed.router.cluster.now(), self.testbed.log.requests.len());
            if now >= end || checked.replace(completed) != Some(completed) && is_done(self) {
                return self.drain();
            }
            let due = self.generator.due().map_or(end, |due| due.min(end));
            if now < due {
                self.turn(Some(due))?;
            } else if let Some((thread, invocation)) =
                self.generator.next(&self.threads.only(|it| is_asked(it % nodes)), now)
            {
                self.invoke(thread, invocation);
            } else {
                self.turn(Some(end))?;
            }
        }
    }

    /// Heals the faults, and gives the values with the rule `converge` time to catch up. The second part of that time
    /// has operations, because a correct follower may learn of old entries only together with a new one.
    pub(super) fn await_converging_facts(&mut self, outcome: &mut Outcome) -> Result<(), TestError> {
        let Some(facts) = self.testbed.router.cluster.facts().cloned().filter(FactChecker::set_targets) else {
            return Ok(());
        };
        self.testbed.router.watch.on_phase(Phase::Observing);
        if self.healed_at.is_none() {
            self.heal()?;
        }
        let is_done = |test: &Self| {
            test.testbed.router.has_expensive_flood()
                || test.testbed.router.cluster.facts().is_none_or(FactChecker::has_converged)
        };
        let end_of_rest = self.testbed.router.cluster.now() + RECOVERY;
        while !is_done(self) && self.testbed.router.cluster.now() < end_of_rest {
            self.idle_for(CATCH_UP_POLL)?;
        }
        if !is_done(self) {
            self.generator.begin_fault_free_period(self.operation_interval());
            self.run_operations_until(end_of_rest + CATCH_UP_ROUNDS * self.round(), is_done)?;
        }
        if self.testbed.router.network.muted().is_empty() && !self.testbed.router.has_expensive_flood() {
            facts.judge_convergence();
        } else {
            let why = "the facts with the rule converge were not checked, because of a muted node or a flood";
            outcome.extended.remarks.push(Remark::Reported(why.to_owned()));
        }
        Ok(())
    }

    /// Leaves the nodes alone while the flood watch measures their traffic and decides. `has_recovered` is whether the
    /// clients' last writes were followed by a recovery period.
    pub(super) fn find_slow_flood(&mut self, has_recovered: bool) -> Result<Option<SlowFlood>, TestError> {
        let (now, work) = (self.testbed.router.cluster.now(), self.testbed.router.work());
        let zero = self.testbed.recorder.zero;
        let watch = self.flood_watch();
        let replies = watch.endless_replies(now, has_recovered);
        if !has_recovered && (replies.is_some() || watch.polls.has_loop(now)) {
            self.recover()?;
            return self.find_slow_flood(true);
        }
        if let Some(flood) = replies.or_else(|| watch.polls.endless_loop(now, zero).map(SlowFlood::Polls)) {
            return Ok(Some(flood));
        }
        if let Some(flood) = self.testbed.router.confirmed_flood() {
            return Ok(Some(flood.clone()));
        }
        if !self.flood_watch().has_sign(now) {
            return Ok(None);
        }
        self.flood_watch().begin_last_measurement(now, work);
        for _ in 0..WINDOWS {
            self.idle_for(WINDOW)?;
            self.testbed.router.check_flood()?;
            if !self.flood_watch().is_heavy() {
                return Ok(None);
            }
        }
        if !has_recovered {
            self.recover()?;
            return self.find_slow_flood(true);
        }
        let now = self.testbed.router.cluster.now();
        self.flood_watch().begin_experiment(now);
        while let Some(end) = self.testbed.router.experiment_due() {
            self.turn(Some(end))?;
            self.handle_replies()?;
            self.testbed.router.check_flood()?;
        }
        Ok(self.flood_watch().found().cloned())
    }

    fn flood_watch(&mut self) -> &mut FloodWatch {
        self.testbed.router.flood.as_mut().expect("a test in virtual time is watched for floods")
    }
}
