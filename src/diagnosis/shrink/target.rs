//! The failure that the regression test of a minimal plan must show.

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_simulator::judge::{Failure, FailureKind, Judgement, KnownKinds, Need, RunVerdict};
use gossip_gloomers_simulator::runner::Outcome;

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
    /// Returns the target for the `wanted` kind of failure, or by default for the kind that the shrinker preserves.
    /// Returns `None` if the run fails no check, even under the strict rules.
    pub(crate) fn from_run(
        test: &FinishedTest<'_>,
        judgement: &Judgement,
        wanted: Option<&FailureKind>,
    ) -> Option<Self> {
        let FinishedTest { config, outcome, .. } = test;
        let goal = ShrinkGoal::from_run(test, judgement, wanted).map(|(goal, _)| goal);
        let (kind, failure) = failure_to_show(goal.as_ref(), outcome, judgement)?;

        let verdict = RunVerdict::of(config, outcome, judgement, &[], &KnownKinds::default());
        Some(Self {
            needs: Need::of(config, outcome, &kind),
            needs_strict: verdict.failure().is_none(),
            expects_flood: outcome.has_costly_flood(),
            work: outcome.work,
            goal,
            kind,
            failure,
        })
    }
}

/// Returns the failure of the goal's kind if the run has one, or else its first failure under the strict rules.
fn failure_to_show(
    goal: Option<&ShrinkGoal>,
    outcome: &Outcome,
    judgement: &Judgement,
) -> Option<(FailureKind, Failure)> {
    if let Some(goal) = goal
        && let Some(failure) = goal.kind.find(outcome, judgement)
    {
        return Some((goal.kind.clone(), failure));
    }
    first_strict_failure(judgement)
}

/// Returns the failure of the first check that fails under the strict rules, with its first kind.
fn first_strict_failure(judgement: &Judgement) -> Option<(FailureKind, Failure)> {
    let not_passed = judgement.assessment()?.not_passed_if_strict();
    let check = not_passed.into_iter().find(|it| it.verdict() == Verdict::False)?;
    let failure = Failure::of_check(check);
    Some((failure.kinds[0].clone(), failure))
}
