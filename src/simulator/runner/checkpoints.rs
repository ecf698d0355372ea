//! The checkpoints of a running test, at which a referee sees the run so far and may end it.
//!
//! A checkpoint follows each crash, muted node and violated fact or assertion, the first malformed reply, and a
//! confirmed flood. Checking the history costs more, so it gets only a small share of the run's work. In virtual time
//! that work is counted, so a seed always ends at the same point.

use gossip_gloomers_runtime::time::Duration;

use super::{Outcome, Test, TestError};
use crate::cluster::assertions::Assertions;
use crate::cluster::facts::{FactChecker, Facts};

/// The history is first checked at this length or at this time, so that an explanation has some context.
const FIRST_LENGTH: usize = 64;
const FIRST_TIME: Duration = Duration::from_secs(1);

/// The history is checked whenever its length has doubled, until those checks have cost 1/50 of the work that the
/// whole run is expected to need.
const WORK_PER_DOUBLING_CHECK: u64 = 50;
/// The history is also checked once the run has spent this many times the cost of a check since the last one.
const WORK_PER_STEADY_CHECK: u64 = 100;

/// The cost of checking an empty history. All work is in approximate microseconds.
const FIXED_COST: u64 = 40;
/// The work that is assumed for starting programs. The real figure depends on wrapper scripts.
const START_WORK: u64 = 50_000;
/// No message is delivered during a check, so in real time a check must be shorter than the nodes' usual timeouts.
const MAX_REAL_TIME_COST: u64 = 50_000;

/// The decision of a referee.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ruling {
    NoFailure,
    /// The run has a final failure, but goes on.
    Continue,
    End,
}

/// Judges the run so far. The outcome has only the records that final findings need, and its history may be empty.
pub(crate) type Referee<'a> = &'a dyn Fn(&Outcome) -> Ruling;

/// The schedule of one test's checkpoints.
#[derive(Default)]
pub(super) struct Checkpoints<'a> {
    referee: Option<Referee<'a>>,
    /// The number of crashes, muted nodes and violations that the referee has seen.
    incidents: usize,
    has_left_main_phase: bool,
    /// The length of the history when a check of it was last considered.
    seen_length: usize,
    /// The length of the history and the work of the run at the last check of the history.
    checked_length: usize,
    checked_work: u64,
    /// The total cost of the checks at doubled lengths.
    spent: u64,
    /// Whether a failure has let the run go on. Checking an invalid history can cost far more than its estimate.
    has_failed: bool,
}

impl<'a> Checkpoints<'a> {
    pub(super) fn new(referee: Option<Referee<'a>>) -> Self {
        Self { referee, ..Self::default() }
    }
}

impl Test<'_> {
    /// Consults the referee if a checkpoint is due. Fails with [`TestError::Settled`] if the referee ends the test.
    pub(super) fn pass_checkpoint(&mut self) -> Result<(), TestError> {
        let Some(referee) = self.checkpoints.referee else { return Ok(()) };
        let recorder = &self.testbed.recorder;
        // A node that fails while it restarts ends the test with an error of its own.
        if recorder.closed || recorder.history.ops().is_empty() || !self.injector.is_idle() {
            return Ok(());
        }
        let ends_main_phase = recorder.recording.main_phase_end.is_some() && !self.checkpoints.has_left_main_phase;
        self.checkpoints.has_left_main_phase |= ends_main_phase;
        let incidents = self.count_incidents();
        let has_incident = incidents > self.checkpoints.incidents || ends_main_phase && incidents > 0;
        self.checkpoints.incidents = incidents;
        let checks_history = self.schedule_history_check(ends_main_phase);
        if !has_incident && !checks_history {
            return Ok(());
        }

        let mut so_far = self.outcome_so_far();
        if checks_history {
            so_far.history = std::mem::take(&mut self.testbed.recorder.history);
        }
        let ruling = referee(&so_far);
        if checks_history {
            self.testbed.recorder.history = so_far.history;
        }
        self.checkpoints.has_failed |= ruling == Ruling::Continue;
        if ruling == Ruling::End { Err(TestError::Settled) } else { Ok(()) }
    }

    fn count_incidents(&self) -> usize {
        let router = &self.testbed.router;
        let crashes = router.crashed_at.iter().flatten().count();
        let facts = router.cluster.facts().map_or(0, FactChecker::violation_count);
        let assertions = router.cluster.violated_assertions(self.testbed.recorder.zero).len();
        let malformed = usize::from(self.testbed.recorder.errors.malformed_reply.is_some());
        let floods = usize::from(router.confirmed_flood().is_some());
        crashes + router.network.muted().len() + malformed + facts + assertions + floods
    }

    /// Returns whether the history is to be checked now, and if so records the cost of that check.
    fn schedule_history_check(&mut self, ends_main_phase: bool) -> bool {
        let length = self.testbed.recorder.history.ops().len();
        if length == self.checkpoints.seen_length && !ends_main_phase {
            return false;
        }
        self.checkpoints.seen_length = length;
        let Some(cost_per_entry) = self.config.workload.descriptor().data.prefix_check_cost() else { return false };
        let cost = FIXED_COST + cost_per_entry * length as u64;
        let elapsed = self.testbed.elapsed();
        let is_too_early = length < FIRST_LENGTH && elapsed < FIRST_TIME && !ends_main_phase;
        if is_too_early || !self.config.virtual_time && cost > MAX_REAL_TIME_COST {
            return false;
        }

        let work = if self.config.virtual_time { self.testbed.router.work() } else { micros(elapsed) };
        let budget = self.expected_work(work, elapsed) / WORK_PER_DOUBLING_CHECK;
        let schedule = &mut self.checkpoints;
        let has_doubled = length >= 2 * schedule.checked_length || ends_main_phase;
        if has_doubled && schedule.spent + cost <= budget {
            schedule.spent += cost;
        } else if schedule.has_failed || work < schedule.checked_work + WORK_PER_STEADY_CHECK * cost {
            return false;
        }
        schedule.checked_length = length;
        schedule.checked_work = work;
        true
    }

    /// Estimates the work of the whole run from the `work` so far.
    fn expected_work(&self, work: u64, elapsed: Duration) -> u64 {
        let start = if self.config.has_programs() { START_WORK } else { 0 };
        if self.config.scenario.plan().is_some() {
            return start + work;
        }
        let parts = micros(self.config.time_limit) / micros(elapsed).max(1);
        work.saturating_mul(parts.max(1)).saturating_add(start)
    }

    fn outcome_so_far(&mut self) -> Outcome {
        let mut outcome = Outcome { work: self.testbed.router.work(), ..Outcome::default() };
        if self.testbed.router.crashed_at.iter().any(Option::is_some) {
            outcome.crashes = self.testbed.crashes();
        }
        outcome.recording.main_phase_end = self.testbed.recorder.recording.main_phase_end;
        let extended = &mut outcome.extended;
        extended.settled_at = Some(self.testbed.elapsed());
        extended.muted = self.testbed.router.network.muted().to_vec();
        extended.errors.malformed_reply.clone_from(&self.testbed.recorder.errors.malformed_reply);
        extended.slow_flood = self.testbed.router.confirmed_flood().cloned();
        extended.sent = self.scenario.sent_bodies().map(str::to_owned).collect();
        let (cluster, zero) = (&self.testbed.router.cluster, self.testbed.recorder.zero);
        extended.facts = cluster.facts().map(|it| Facts { violations: it.violations(zero), ..Facts::default() });
        extended.assertions.insert(Assertions::default()).violations = cluster.violated_assertions(zero);
        outcome
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
