//! The finding that the shrinker preserves, usually the one that a report shows first.

use std::mem::{Discriminant, discriminant};

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_simulator::judge::{Assessment, Check, Judgement, Signature};

use crate::explain::{Explanation, Hint, Topic};

/// Identifies a finding independently of the nodes, values and times involved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FindingKey {
    topic: Topic,
    /// The letters of the error that the finding is about, if different errors have the same topic.
    symptom: String,
    /// The [bug](bug_of) of the first hint that [blames a write](blames_a_write).
    faulty_write: Option<Discriminant<Hint>>,
    consequence: Consequence,
}

/// The effect of a finding on the verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Consequence {
    /// The verdict is invalid. Holds the signature of the failure, followed by those of the other failed checks.
    Invalid(Vec<Signature>),
    /// The verdict is invalid, and this failure is one of several. The others may come and go, except that a node may
    /// crash only if one did in the original test.
    Among { signature: Signature, has_crash: bool },
    /// The verdict is unknown, or it is valid with a caveat, because this check did not pass.
    Doubt(Check),
}

fn symptom(explanation: &Explanation) -> String {
    let is_about_an_error = matches!(explanation.topic, Topic::NoSuccess | Topic::Refused | Topic::Silent);
    explanation.symptom.chars().filter(|letter| is_about_an_error && letter.is_alphabetic()).collect()
}

/// Returns whether a hint shows how data was destroyed. A stale read can cause the same anomaly with fewer operations,
/// and would take the place of that bug. Other hints may change, because one bug has different ones in different tests.
const fn blames_a_write(hint: &Hint) -> bool {
    matches!(
        hint,
        Hint::LostUpdates { .. }
            | Hint::InitRaces { .. }
            | Hint::AddedTwice { .. }
            | Hint::ValueNeverStored { .. }
            | Hint::IdAfterFailedCas { .. }
            | Hint::WrittenBeforeAbort { .. }
    )
}

/// Identifies the bug that a hint points to. A cas that consists of a read and a write is one way to lose updates.
const fn bug_of(hint: &Hint) -> Discriminant<Hint> {
    discriminant(if matches!(hint, Hint::CasAsReadAndWrite { .. }) { &Hint::LostUpdates { count: 0 } } else { hint })
}

impl FindingKey {
    /// Returns the finding of a test whose report starts with `first`, unless the test shows no misbehavior.
    pub(crate) fn of(first: &Explanation, judgement: &Judgement) -> Option<Self> {
        let consequence = if let Some(failure) = judgement.failure() {
            let checks = judgement.assessment().into_iter().flat_map(Assessment::not_passed);
            let others = checks.filter(|it| it.verdict() == Verdict::False && it.check != Check::Stats);
            let others = others.map(|it| Signature::new(it.check.name(), it.anomalies.iter().copied()));
            Consequence::Invalid(std::iter::once(failure.signature).chain(others).collect())
        } else {
            let assessment = judgement.assessment()?;
            let check =
                assessment.caveat().or_else(|| assessment.not_passed().find(|it| it.check != Check::Plan))?.check;
            // A test can also be undecided because it is too short, too large, or too disturbed by its faults.
            let is_vague = matches!(
                first.topic,
                Topic::FailedCheck | Topic::NoSuccess | Topic::Refused | Topic::Cost | Topic::Exception
            ) || first.topic == Topic::EMPTY_GRAPH;
            (!is_vague || matches!(check, Check::Progress | Check::Completed)).then_some(Consequence::Doubt(check))?
        };
        let faulty_write = first.hints.iter().find(|hint| blames_a_write(hint)).map(bug_of);
        Some(Self { topic: first.topic, symptom: symptom(first), faulty_write, consequence })
    }

    /// Makes the key independent of the test's failures other than the one with this signature.
    pub(super) fn among_others(self, signature: Signature, judgement: &Judgement) -> Self {
        Self { consequence: Consequence::Among { signature, has_crash: judgement.assessment().is_none() }, ..self }
    }

    /// Returns whether the verdict of another test allows it to have this finding. This is cheaper than explaining it.
    pub(super) fn fits(&self, judgement: &Judgement) -> bool {
        let mut checks = judgement.assessment().into_iter().flat_map(|it| it.checks.iter().chain(&it.warnings));
        let mut has_failed =
            |wanted: &[Check]| checks.any(|it| wanted.contains(&it.check) && it.verdict() != Verdict::True);
        match &self.consequence {
            // A flood that cuts a long test short may let a small one run to its end.
            _ if self.is_flood() => has_failed(&[Check::Completed, Check::Flood]),
            Consequence::Invalid(all) => {
                judgement.failure().is_some_and(|it| all.iter().any(|one| it.signature.matches(one)))
            }
            Consequence::Among { has_crash, .. } => {
                judgement.assessment().map_or(*has_crash, |it| it.verdict == Verdict::False)
            }
            Consequence::Doubt(check) => has_failed(&[*check]),
        }
    }

    /// Returns whether another test's first explanation is about this finding.
    pub(super) fn is_shown_by(&self, first: &Explanation) -> bool {
        first.topic == self.topic && symptom(first) == self.symptom && !self.has_rival(first)
    }

    /// Returns whether the hints of another test's first explanation point to another bug with the same symptom.
    pub(crate) fn has_rival(&self, Explanation { hints, .. }: &Explanation) -> bool {
        self.faulty_write.is_some_and(|wanted| !hints.is_empty() && hints.iter().all(|it| bug_of(it) != wanted))
    }

    /// Returns whether a run in which a node crashes can have this finding.
    pub(super) fn allows_crash(&self) -> bool {
        self.topic == Topic::Crashed || matches!(self.consequence, Consequence::Among { has_crash: true, .. })
    }

    pub(super) fn is_flood(&self) -> bool {
        self.topic == Topic::Flood
    }

    /// Returns whether the finding is that too few operations succeeded. A correct node has that finding too if a test
    /// consists only of its worst moments.
    pub(super) fn is_statistical(&self) -> bool {
        let signature = match &self.consequence {
            Consequence::Invalid(all) => &all[0],
            Consequence::Among { signature, .. } => signature,
            Consequence::Doubt(_) => return false,
        };
        signature.is_of(Check::Stats) || signature.is_of(Check::Evidence) && self.topic.is_unsuccessful()
    }
}
