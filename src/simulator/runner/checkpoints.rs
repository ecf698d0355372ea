//! The checkpoints of a running test, at which a referee sees the run so far and may end it.
//!
//! A checkpoint follows each crash, muted node and violated fact or assertion, the first malformed reply, a confirmed
//! flood and a gross miss of a limit. Checking the history costs more, so it gets only a small share of the run's work.
//! In virtual time that work is counted, so a seed always ends at the same point.

use gossip_gloomers_runtime::time::Duration;

use super::{Outcome, Test, TestError};
use crate::cluster::assertions::Assertions;
use crate::cluster::facts::Facts;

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

    /// Notes the number of incidents so far. Returns whether the referee must see them, which is the case if one is
    /// new, and once more at the end of the main phase, when an earlier crash can become final.
    const fn note_incidents(&mut self, incidents: usize, ends_main_phase: bool) -> bool {
        let has_new_incident = incidents > self.incidents;
        self.incidents = incidents;
        has_new_incident || (ends_main_phase && incidents > 0)
    }

    /// Notes whether the main phase is over. Returns whether it has ended since the last call.
    const fn note_main_phase(&mut self, is_over: bool) -> bool {
        let has_just_ended = is_over && !self.has_left_main_phase;
        self.has_left_main_phase |= is_over;
        has_just_ended
    }

    /// Returns whether the proposed check of the history should run, and if so, records it as the latest check.
    ///
    /// A doubling check is due when the history has doubled in length or the main phase ends. Its cost is charged to a
    /// budget. A steady check is due when the run's work since the last check far exceeds the cost of this one, so it
    /// needs no budget.
    const fn book(&mut self, check: &ProposedCheck, ends_main_phase: bool) -> bool {
        let is_doubling_due = check.length >= 2 * self.checked_length || ends_main_phase;
        let is_within_budget = self.spent + check.cost <= check.expected_work / WORK_PER_DOUBLING_CHECK;
        let is_steady_due = !self.has_failed && check.work >= self.checked_work + WORK_PER_STEADY_CHECK * check.cost;

        if is_doubling_due && is_within_budget {
            self.spent += check.cost;
        } else if !is_steady_due {
            return false;
        }
        self.checked_length = check.length;
        self.checked_work = check.work;
        true
    }
}

/// A check of the history that could take place now.
struct ProposedCheck {
    /// The length of the history.
    length: usize,
    cost: u64,
    /// The work of the run so far.
    work: u64,
    /// The estimated work of the whole run.
    expected_work: u64,
}

impl Test<'_> {
    /// Consults the referee if a checkpoint is due. Fails with [`TestError::Settled`] if the referee ends the test.
    pub(super) fn pass_checkpoint(&mut self) -> Result<(), TestError> {
        let Some(referee) = self.checkpoints.referee else { return Ok(()) };
        let recorder = &self.testbed.recorder;
        let is_history_under_way = !recorder.is_closed() && recorder.history_length() > 0;
        // A node that fails while it restarts ends the test with an error of its own.
        let is_restarting = !self.injector.is_idle();
        if !is_history_under_way || is_restarting {
            return Ok(());
        }

        let ends_main_phase = self.checkpoints.note_main_phase(recorder.main_phase_end().is_some());
        let incidents = self.testbed.count_incidents() + usize::from(self.gross_miss().is_some());
        let has_incident = self.checkpoints.note_incidents(incidents, ends_main_phase);
        let checks_history = self.schedule_history_check(ends_main_phase);
        if !has_incident && !checks_history {
            return Ok(());
        }

        let ruling = if checks_history { self.consult_with_history(referee) } else { referee(&self.outcome_so_far()) };
        match ruling {
            Ruling::NoFailure => {}
            Ruling::Continue => self.checkpoints.has_failed = true,
            Ruling::End => return Err(TestError::Settled),
        }
        Ok(())
    }

    /// Shows the referee the run so far, and lends it the history to save a copy.
    fn consult_with_history(&mut self, referee: Referee<'_>) -> Ruling {
        let mut so_far = self.outcome_so_far();
        self.testbed.recorder.swap_history(&mut so_far.history);
        let ruling = referee(&so_far);
        self.testbed.recorder.swap_history(&mut so_far.history);
        ruling
    }

    /// Returns whether the history is to be checked now, and if so books that check. A check is considered once for
    /// each length of the history, and once more at the end of the main phase.
    fn schedule_history_check(&mut self, ends_main_phase: bool) -> bool {
        let length = self.testbed.recorder.history_length();
        if length == self.checkpoints.seen_length && !ends_main_phase {
            return false;
        }
        self.checkpoints.seen_length = length;

        let Some(check) = self.propose_check(length, ends_main_phase) else { return false };
        self.checkpoints.book(&check, ends_main_phase)
    }

    /// Proposes a check of the history so far, which has `length` entries, and estimates its cost.
    ///
    /// Returns `None` if the workload cannot check a partial history, if the test has only just begun, or if the check
    /// would block nodes that run in real time for too long.
    fn propose_check(&self, length: usize, ends_main_phase: bool) -> Option<ProposedCheck> {
        let cost_per_entry = self.config.workload.descriptor().data.prefix_check_cost()?;
        let cost = FIXED_COST + cost_per_entry * length as u64;
        let elapsed = self.testbed.elapsed();
        let is_too_early = length < FIRST_LENGTH && elapsed < FIRST_TIME && !ends_main_phase;
        let is_too_slow = !self.config.virtual_time && cost > MAX_REAL_TIME_COST;
        if is_too_early || is_too_slow {
            return None;
        }

        let work = if self.config.virtual_time { self.testbed.router.work() } else { micros(elapsed) };
        Some(ProposedCheck { length, cost, work, expected_work: self.expected_work(work, elapsed) })
    }

    /// Estimates the work of the whole run from the `work` so far.
    fn expected_work(&self, work: u64, elapsed: Duration) -> u64 {
        let start_work = if self.config.has_programs() { START_WORK } else { 0 };
        if self.config.scenario.plan().is_some() {
            // The time limit says nothing about the length of a plan.
            return start_work + work;
        }
        let scale = micros(self.config.time_limit) / micros(elapsed).max(1);
        work.saturating_mul(scale.max(1)).saturating_add(start_work)
    }

    /// Returns an outcome without a history, and with only the records that final findings need.
    fn outcome_so_far(&mut self) -> Outcome {
        let gross_miss = self.gross_miss();
        let testbed = &mut self.testbed;
        let mut outcome = Outcome { work: testbed.router.work(), ..Outcome::default() };
        if testbed.router.crash_count() > 0 {
            outcome.crashes = testbed.crashes();
        }
        outcome.recording.main_phase_end = testbed.recorder.main_phase_end();

        let extended = &mut outcome.extended;
        extended.settled_at = Some(testbed.elapsed());
        extended.muted = testbed.router.muted().to_vec();
        extended.errors.malformed_reply = testbed.recorder.malformed_reply().cloned();
        extended.slow_flood = testbed.router.confirmed_flood().cloned();
        extended.gross_miss = gross_miss;
        extended.sent = self.scenario.sent_bodies().to_vec();

        if let Some(facts) = testbed.facts() {
            extended.facts = Some(Facts { violations: facts.violations(testbed.zero()), ..Facts::default() });
        }
        let mut assertions = Assertions::default();
        assertions.violations = testbed.violated_assertions();
        extended.assertions = Some(assertions);
        outcome
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
