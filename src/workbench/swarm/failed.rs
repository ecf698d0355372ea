//! A failed test of a swarm with its kinds of failure.

use std::fmt;

use gossip_gloomers_checker::check::BasicAnomaly;
use gossip_gloomers_checker::words::singular_or_plural;
use gossip_gloomers_simulator::judge::{
    Aliases, Check, Failure, FailureKind, Judgement, KindSource, KnownKinds, Signature, failures_by_kind,
};
use gossip_gloomers_simulator::plan::FinishedRun;
use gossip_gloomers_simulator::runner::TestConfig;
use serde::{Deserialize, Serialize};

use super::closing::FindingText;
use super::replay::Replay;
use super::rows::Rows;
use super::seeds::SwarmCase;
use super::shrunk::{ShrunkCase, extra_fault_clause, extra_faults, possible_challenges};

/// A test that failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedCase {
    #[serde(flatten)]
    pub case: SwarmCase,
    /// A description of the failure.
    pub failure: String,
    /// The signature of the failure. If the failure ended the swarm's run, the command runs past it and may find more.
    /// Absent in reports from earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature: Option<Signature>,
    /// The test's kinds of failure. Absent in reports from earlier releases, so use [`Self::findings`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<KindFinding>,
    /// Whether the test has only known failures, which kept it from being checked. It also counts as unknown then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unchecked: bool,
    /// The number of operations. Absent in reports from earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operations: Option<usize>,
    /// The test's faults that no challenge uses, if the program may be the solution to a challenge.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extra_faults: Option<Vec<String>>,
    /// A smaller test that has one of those kinds, if this test was shrunk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shrunk: Option<ShrunkCase>,
    /// The smaller tests for further kinds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also_shrunk: Vec<ShrunkCase>,
    /// The text of the plan that the command runs, if the test came from a corpus.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
}

/// One kind of failure in a test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KindFinding {
    pub kind: FailureKind,
    #[serde(flatten)]
    pub aliases: Aliases,
    /// A description of the test's first failure of this kind.
    pub failure: String,
    /// The lines of the story, if the report shows this test or its plan for the kind.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub story: Vec<String>,
    /// The finding of the same test. Absent in reports from earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finding: Option<FindingText>,
}

impl KindFinding {
    const fn new(kind: FailureKind, aliases: Aliases, failure: String) -> Self {
        Self { kind, aliases, failure, story: Vec::new(), finding: None }
    }

    pub fn is_known(&self, known: &KnownKinds) -> bool {
        known.contains(&self.kind, &self.aliases)
    }
}

impl FailedCase {
    /// Describes a run whose first failure is `failure`. `recorded` is the test with the run's plan.
    pub(super) fn of(
        FinishedRun { config, outcome }: FinishedRun<'_>,
        recorded: &TestConfig,
        judgement: &Judgement,
        failure: &Failure,
        replay: &Replay,
    ) -> Self {
        let kinds = failures_by_kind(outcome, judgement)
            .into_iter()
            .map(|(kind, it)| KindFinding::new(kind, it.aliases, it.description))
            .collect();

        // The faults that go beyond the challenges matter only if the program may be the solution to a challenge.
        let extra_fault_names = if possible_challenges(config).is_empty() {
            None
        } else {
            Some(extra_faults(recorded).into_iter().map(|it| it.fault).collect())
        };

        Self {
            case: SwarmCase::of(config, replay),
            failure: failure.to_string(),
            signature: Some(failure.signature()),
            kinds,
            is_unchecked: false,
            operations: Some(outcome.history.invocation_count()),
            extra_faults: extra_fault_names,
            shrunk: None,
            also_shrunk: Vec::new(),
            plan: replay.shared_plan(config),
        }
    }

    /// Returns whether all kinds of this test are known.
    pub fn is_known(&self, known: &KnownKinds) -> bool {
        self.findings().iter().all(|it| it.is_known(known))
    }

    /// Returns the first line for a failure of this test, if no search has shown which faults it needs.
    pub(super) fn headline(&self, description: &str) -> String {
        match extra_fault_clause("may need", self.extra_faults.as_deref().unwrap_or_default()) {
            Some(clause) => format!("({clause}) {description}"),
            None => description.to_owned(),
        }
    }

    /// Returns the kinds of failure, of which there is at least one.
    pub fn findings(&self) -> Vec<KindFinding> {
        if !self.kinds.is_empty() {
            return self.kinds.clone();
        }

        // A report from an earlier release has at most a signature.
        let kinds = match &self.signature {
            Some(signature) => signature.stored_kinds(),
            None => vec![FailureKind::new(KindSource::Unclassified, "")],
        };
        kinds.into_iter().map(|kind| KindFinding::new(kind, Aliases::default(), self.failure.clone())).collect()
    }

    pub(super) fn story_of(&self, kind: &FailureKind) -> &[String] {
        self.kinds.iter().find(|it| it.kind == *kind).map_or(&[], |it| &it.story)
    }

    pub(super) fn finding_of(&self, kind: &FailureKind) -> Option<&FindingText> {
        self.kinds.iter().find(|it| it.kind == *kind)?.finding.as_ref()
    }

    pub(super) fn add_shrunk(&mut self, shrunk: ShrunkCase) {
        if self.shrunk.is_none() {
            self.shrunk = Some(shrunk);
        } else {
            self.also_shrunk.push(shrunk);
        }
    }

    pub(super) fn all_shrunk(&self) -> impl Iterator<Item = &ShrunkCase> {
        self.shrunk.iter().chain(&self.also_shrunk)
    }

    /// Returns the smaller test that has `kind`.
    pub(super) fn shrunk_to(&self, kind: &FailureKind) -> Option<&ShrunkCase> {
        self.all_shrunk().find(|shrunk| shrunk.preserves(kind))
    }
}

/// Returns the name of a kind, followed by its meaning if the name is Maelstrom's and says nothing.
pub(super) fn with_meaning(kind: &FailureKind) -> String {
    if *kind == FailureKind::of(Check::Workload, BasicAnomaly::NotLinearizable.name()) {
        format!("{kind} (not linearizable)")
    } else {
        kind.to_string()
    }
}

/// Formats the rows that announce a failure while the swarm still runs.
impl fmt::Display for FailedCase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rows = Rows::default();
        rows.add(&format!("seed {}", self.case.seed), self.headline(&self.failure));
        rows.add_command(&self.case.command);
        let kinds: Vec<_> = self.findings().iter().map(|it| with_meaning(&it.kind)).collect();
        rows.add(singular_or_plural(kinds.len(), "  kind", "  kinds"), kinds.join(", "));
        writeln!(f, "{}", rows.text)
    }
}
