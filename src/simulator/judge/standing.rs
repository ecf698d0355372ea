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
    /// Returns the standing of the run, by the same rule whether or not it ended early.
    pub fn standing(&self) -> RunStanding<'_> {
        if let Some(outcome) = self.failed().find(|it| it.check.row().required_by == RequiredBy::Maelstrom) {
            return RunStanding::Invalid(outcome);
        }

        if let Some(outcome) = self.failed().chain(self.caveats()).min_by_key(|it| it.check.row().rank) {
            return RunStanding::Missed(outcome);
        }

        self.not_passed().next().map_or(RunStanding::Met, RunStanding::Unknown)
    }
}
