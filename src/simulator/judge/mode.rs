//! The mode of a test, which selects the rules of its verdict.

use super::anomaly_table::AnomalyRow;
use super::check_outcome::CheckOutcome;
use super::check_row::Counted;
use crate::runner::TestConfig;

/// Selects the checks that count toward the verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standard {
    /// Maelstrom's checks, and those that options add.
    Maelstrom,
    /// Also some strict checks, because a plan must not pass on a node that does not work.
    Plan,
    /// The checks of a plan and those that only a challenge counts, under `--challenge-rules`.
    Challenge,
    /// All checks.
    Strict,
}

impl Standard {
    /// Returns the standard of a test without a plan.
    pub const fn of(is_strict: bool) -> Self {
        if is_strict { Self::Strict } else { Self::Maelstrom }
    }

    /// Returns whether the outcome affects the verdict under this standard.
    pub(super) fn counts(self, outcome: &CheckOutcome) -> bool {
        match outcome.check.row().counts {
            Counted::Always => true,
            Counted::BeyondMaelstrom => self != Self::Maelstrom,
            Counted::InChallenge => matches!(self, Self::Challenge | Self::Strict),
            Counted::PerAnomaly if outcome.is_mere_lag => self == Self::Strict,
            Counted::PerAnomaly if outcome.anomalies.iter().any(|it| self.counts_anomaly(AnomalyRow::of(*it))) => true,
            Counted::Strict | Counted::PerAnomaly => self == Self::Strict,
            Counted::Never => false,
        }
    }

    /// Returns whether an anomaly that only a strict check finds affects the verdict.
    const fn counts_anomaly(self, row: AnomalyRow) -> bool {
        match self {
            Self::Maelstrom => false,
            Self::Plan => row.misses_challenge() && !row.is_allowed_in_plan,
            Self::Challenge => row.misses_challenge(),
            Self::Strict => true,
        }
    }
}

/// The options that decide how a test is judged. The checks read them here instead of in the configuration.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "every combination is a valid test")]
pub(super) struct Mode {
    pub(super) standard: Standard,
    /// Whether the test replays a plan, which has too few operations for the rules of a long test.
    pub(super) is_plan: bool,
    /// Whether the test has the rules of a challenge, even if its standard is another.
    pub(super) is_challenge: bool,
    /// Whether faults excuse findings, as they do in a swarm.
    pub(super) excuses_faults: bool,
    pub(super) is_virtual: bool,
}

impl Mode {
    /// Returns the mode of a test. If several standards apply, the strictest one wins.
    pub(super) fn of(config: &TestConfig) -> Self {
        let is_plan = config.scenario.plan().is_some();
        let is_challenge = config.has_challenge_rules;
        let standard = if config.rules.is_strict {
            Standard::Strict
        } else if is_challenge {
            Standard::Challenge
        } else if is_plan {
            Standard::Plan
        } else {
            Standard::Maelstrom
        };
        let excuses_faults = config.rules.excuses_faults;
        Self { standard, is_plan, is_challenge, excuses_faults, is_virtual: config.virtual_time }
    }
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_checker::check::AnomalyKind;
    use gossip_gloomers_checker::check::txn::Anomaly;

    use super::*;

    #[test]
    fn a_stale_read_fails_a_challenge_but_not_a_plan_of_another_test() {
        let counts = |anomaly| {
            let row = AnomalyRow::of(AnomalyKind::Txn(anomaly));
            [Standard::Maelstrom, Standard::Plan, Standard::Challenge].map(|standard| standard.counts_anomaly(row))
        };
        assert_eq!(counts(Anomaly::StaleRead), [false, false, true]);
        assert_eq!(counts(Anomaly::IgnoredOverwrite), [false, true, true]);
    }
}
