//! Tells a failure of Maelstrom's checks from a failure of our own rules, as the grade of a challenge does.

use super::{Assessment, CheckOutcome, RequiredBy};

/// The result of a run under the rules of a challenge, with the check that decided it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunStanding<'a> {
    Met,
    /// A rule of the challenge failed, and none of Maelstrom's checks had failed by the end of the run.
    Missed(&'a CheckOutcome),
    /// One of Maelstrom's checks failed.
    Invalid(&'a CheckOutcome),
    /// No check failed, but one could not decide.
    Unknown(&'a CheckOutcome),
}

impl Assessment {
    /// Grades the run by its most serious finding. The first of these cases that applies wins, even if the run ended
    /// early:
    ///
    /// 1. `Invalid`: one of Maelstrom's checks failed.
    /// 2. `Missed`: another check failed, or the run was cut short.
    /// 3. `Unknown`: a check could not decide.
    /// 4. `Met`: all checks that affect the verdict passed.
    pub fn standing(&self) -> RunStanding<'_> {
        if let Some(outcome) = self.failed().find(|it| it.check.row().required_by == RequiredBy::Maelstrom) {
            return RunStanding::Invalid(outcome);
        }

        // A cause has a lower rank than its effects, so this picks the most likely cause.
        if let Some(outcome) = self.failed_or_cut_short().min_by_key(|it| it.check.row().rank) {
            return RunStanding::Missed(outcome);
        }

        // No check has failed, so any check that did not pass is undecided.
        match self.not_passed().next() {
            Some(undecided) => RunStanding::Unknown(undecided),
            None => RunStanding::Met,
        }
    }
}
