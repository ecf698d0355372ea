//! The failure that the regression test of a minimal plan must show.

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_simulator::judge::{Failure, FailureKind, Judgement, KnownKinds, Need, RunVerdict};

use super::goal::ShrinkGoal;
use crate::diagnose::FinishedTest;

/// The facts about one run of a minimal plan from which its regression test is made.
#[derive(Debug, Clone)]
pub(crate) struct RegressionTarget {
    pub(crate) goal: Option<ShrinkGoal>,
    pub(crate) kind: FailureKind,
    pub(crate) failure: Failure,
    pub(crate) needs: Vec<Need>,
    /// Whether the run's verdict is unknown, with a finding that only the strict rules count.
    pub(crate) needs_strict: bool,
    pub(crate) expects_flood: bool,
    pub(crate) work: u64,
}

impl RegressionTarget {
    /// Returns `None` if the run has no failed check. By default, the kind is the one that the shrinker preserves.
    pub(crate) fn from_run(test: &FinishedTest<'_>, judgement: &Judgement, kind: Option<&FailureKind>) -> Option<Self> {
        let FinishedTest { config, outcome, .. } = test;
        let goal = ShrinkGoal::from_run(test, judgement, kind).map(|(goal, _)| goal);
        let (kind, failure) = if let Some(goal) = &goal
            && let Some(failure) = goal.kind.find(outcome, judgement)
        {
            (goal.kind.clone(), failure)
        } else {
            // The run may still have a failure that only the strict rules count.
            let check =
                judgement.assessment()?.not_passed_if_strict().into_iter().find(|it| it.verdict() == Verdict::False)?;
            let failure = Failure::of_check(check);
            (failure.kinds[0].clone(), failure)
        };

        Some(Self {
            needs: Need::of(config, outcome, &kind),
            needs_strict: RunVerdict::of(config, outcome, judgement, &[], &KnownKinds::default()).failure().is_none(),
            expects_flood: outcome.has_costly_flood(),
            work: outcome.work,
            goal,
            kind,
            failure,
        })
    }
}
