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
use super::{Outcome, Phase, RECOVERY, Remark, RequestRecord, RequestResult, Test, TestError};
use crate::cluster::facts::FactChecker;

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
        if self.try_short_recovery()? {
            return Ok(());
        }
        self.recover_for_check()?;

        self.begin_traffic_period();
        self.generator.begin_fault_free_period(self.operation_interval());
        let data = self.config.workload.descriptor().data;
        for _ in 0..MAX_BATCHES {
            let first_request = self.testbed.log.completed();
            let end_of_batch = self.testbed.now() + ROUNDS_PER_BATCH * self.round();
            self.run_operations_until(end_of_batch, |_| false)?;
            if self.testbed.log.ends_healthy(data) || self.has_hung_in_real_time(first_request) {
                break;
            }
        }
        self.end_traffic_period();
        Ok(())
    }

    /// Lets the nodes recover if there has been a recent fault, or if the plan asks for a recovery that is still due.
    fn recover_for_check(&mut self) -> Result<(), TestError> {
        let has_recent_fault = !self.testbed.is_still_fault_free_after(RECOVERY);
        let is_first_recovery = self.healed_at.is_none();
        let is_planned = is_first_recovery && self.config.scenario.plan().is_some_and(|plan| plan.recovers);

        if has_recent_fault || is_planned {
            if is_first_recovery {
                // A plan recorded from this run may lack the recent fault, so it must ask for the recovery itself.
                self.testbed.recorder.note_recovery_for_check();
            }
            self.recover()?;
        }
        Ok(())
    }

    /// Returns whether a node hung in the batch that starts at index `first_request` of the request log. A node hung if
    /// it got at least two requests and all of them timed out.
    ///
    /// This applies only to plans and challenges in real time, and is false for other tests. A swarm runs several
    /// rounds of such tests, and further batches would add 40 s to each.
    fn has_hung_in_real_time(&self, first_request: usize) -> bool {
        let is_plan_or_challenge = self.config.scenario.plan().is_some() || self.config.has_challenge_rules;
        if self.config.virtual_time || !is_plan_or_challenge {
            return false;
        }

        let batch = self.testbed.log.since(first_request);
        (0..self.config.nodes.len()).any(|node| {
            let requests: Vec<_> = batch.iter().filter(|request| request.node == Some(node)).collect();
            requests.len() > 1 && requests.iter().all(|request| request.result == RequestResult::Timeout)
        })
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
    pub(super) fn try_short_recovery(&mut self) -> Result<bool, TestError> {
        if !(self.config.has_short_recovery && self.config.rules.checks_progress) {
            return Ok(false);
        }
        if self.healed_at.is_none() {
            self.heal()?;
        }
        self.generator.begin_fault_free_period(self.operation_interval() / SHORT_RECOVERY_PACE);
        self.run_operations_until(self.testbed.now() + RECOVERY, Self::shows_progress)?;
        Ok(self.shows_progress())
    }

    /// Returns whether enough requests have been served since the heal, every node with a client has completed one, and
    /// no type of request still fails on any node.
    fn shows_progress(&self) -> bool {
        let config = self.config;
        let requests = self.requests_since_heal();
        let served = requests.iter().filter(|request| request.result.is_served()).count();
        if served < MIN_SERVED.max(config.nodes.len()) {
            return false;
        }

        // A client program chooses its own nodes, so its requests count for every node.
        let has_request = |node| requests.iter().any(|request| request.node.is_none_or(|asked| asked == node));
        let nodes_with_clients = config.nodes.len().min(config.concurrency);
        (0..nodes_with_clients).all(has_request) && self.testbed.log.ends_healthy(config.workload.descriptor().data)
    }

    /// Returns the requests of operations that were sent since the heal and that can show progress.
    fn requests_since_heal(&self) -> Vec<&RequestRecord> {
        let log = &self.testbed.log;
        let healed_at = self.healed_at.expect("the faults have been healed");
        let mut requests: Vec<_> =
            log.since(log.main_phase).iter().filter(|it| it.f.is_some() && it.sent >= healed_at).collect();

        if self.has_final_state() {
            // The final reads do not show that the cluster still accepts writes.
            let final_reads = &log.requests[log.final_phase.clone()];
            requests.retain(|request| !final_reads.contains(request));
        }
        requests
    }

    /// Invokes operations until `end` or until the test `is_done`, then waits for them to complete.
    fn run_operations_until(&mut self, end: Time, is_done: fn(&Self) -> bool) -> Result<(), TestError> {
        self.run_operations_on(|_| true, end, is_done)
    }

    /// Like [`Self::run_operations_until`], with only the clients of the nodes for which `is_asked` holds.
    pub(super) fn run_operations_on(
        &mut self,
        is_asked: impl Fn(usize) -> bool,
        end: Time,
        is_done: impl Fn(&Self) -> bool,
    ) -> Result<(), TestError> {
        self.redirects = Redirects::new(self.config, RetryScope::ProgressChecks);
        let mut completed_at_last_check = None;
        loop {
            self.redirect()?;
            let now = self.testbed.now();
            if now >= end {
                return self.drain();
            }

            // `is_done` is asked again only after another request has completed.
            let completed = self.testbed.log.completed();
            if completed_at_last_check != Some(completed) && is_done(self) {
                return self.drain();
            }
            completed_at_last_check = Some(completed);

            self.invoke_or_wait(&is_asked, now, end)?;
        }
    }

    /// Invokes the next operation if it is due and a node that `is_asked` has a free thread for it. Otherwise waits for
    /// an event, at most until `end`.
    fn invoke_or_wait(&mut self, is_asked: impl Fn(usize) -> bool, now: Time, end: Time) -> Result<(), TestError> {
        let due = self.generator.due().map_or(end, |due| due.min(end));
        if now < due {
            return self.turn(Some(due));
        }

        // Threads are assigned to nodes round-robin.
        let threads = self.threads.only(|thread| is_asked(thread % self.config.nodes.len()));
        match self.generator.next(&threads, now) {
            Some((thread, invocation)) => self.invoke(thread, invocation),
            None => self.turn(Some(end))?,
        }
        Ok(())
    }

    /// Heals the faults, gives the values with the rule `converge` time to catch up, and judges them.
    pub(super) fn await_converging_facts(&mut self, outcome: &mut Outcome) -> Result<(), TestError> {
        let Some(facts) = self.testbed.facts() else { return Ok(()) };
        let has_targets = facts.set_targets();
        if !has_targets {
            return Ok(());
        }

        self.testbed.enter_phase(Phase::Observing);
        if self.healed_at.is_none() {
            self.heal()?;
        }
        self.let_facts_catch_up()?;

        if self.testbed.router.muted().is_empty() && !self.testbed.router.has_expensive_flood() {
            facts.judge_convergence();
        } else {
            let why = "the facts with the rule converge were not checked, because of a muted node or a flood";
            outcome.extended.remarks.push(Remark::Reported(why.to_owned()));
        }
        Ok(())
    }

    /// Waits for the converging values. The second part of that time has operations, because a correct follower may
    /// learn of old entries only together with a new one.
    fn let_facts_catch_up(&mut self) -> Result<(), TestError> {
        let end_of_rest = self.testbed.now() + RECOVERY;
        while !self.is_catch_up_over() && self.testbed.now() < end_of_rest {
            self.idle_for(CATCH_UP_POLL)?;
        }

        if self.is_catch_up_over() {
            return Ok(());
        }

        self.begin_traffic_period();
        self.generator.begin_fault_free_period(self.operation_interval());
        self.run_operations_until(end_of_rest + CATCH_UP_ROUNDS * self.round(), Self::is_catch_up_over)?;
        if !self.is_catch_up_over() {
            self.keep_traffic_period();
        }
        Ok(())
    }

    fn is_catch_up_over(&self) -> bool {
        self.testbed.router.has_expensive_flood()
            || self.testbed.facts().as_ref().is_none_or(FactChecker::has_converged)
    }
}
