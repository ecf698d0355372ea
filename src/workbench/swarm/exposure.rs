//! Records what the tests of a swarm were exposed to, and derives the notes on what a pass does not show. A swarm whose
//! faults met no working cluster has shown nothing about them.

use std::collections::{BTreeMap, BTreeSet};

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_simulator::cluster::warnings::first_trace;
use gossip_gloomers_simulator::judge::{Judgement, had_fault_while_serving};
use gossip_gloomers_simulator::runner::{Outcome, Remark, TestConfig, TestError};
use serde::{Deserialize, Serialize};

use super::takeovers::Takeovers;

/// At least one in this many tests with faults must have had one while the nodes were serving. Short tests often end
/// before their first fault.
const MAX_TESTS_PER_EXPOSED: usize = 10;

/// The faults, the clock and the warnings of one test, or their sum over several.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exposure {
    /// The number of tests with a nemesis that ran to their end.
    with_faults: usize,
    /// The number of those that had a fault while the nodes were serving.
    exposed: usize,
    /// The faults that the user or the challenge has named.
    pub(super) named: BTreeSet<String>,
    /// The faults that took effect.
    effective: BTreeSet<String>,
    /// The number of tests that cut a minority off.
    majority_trials: usize,
    /// The seeds in which the majority then served nothing, without `--availability majority`.
    majority_stalls: BTreeSet<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_real_time: bool,
    /// The seeds that passed although a strict check failed, in a report of release `cd84c258`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    warned: BTreeSet<u64>,
    /// The warnings of the tests that passed, by the name of their check.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    warnings: BTreeMap<String, WarningCount>,
    /// The tests with a stack trace that was no crash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stack_traces: Option<WarningCount>,
    #[serde(default, skip_serializing_if = "Takeovers::is_empty")]
    pub(super) takeovers: Takeovers,
}

/// The warnings of one check, or the stack traces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct WarningCount {
    tests: usize,
    /// The lowest seed with such a warning, and the warning of that seed.
    first: (u64, String),
}

impl WarningCount {
    /// Returns the warnings of a test by the name of their check, or none if the test did not pass.
    fn by_check(seed: u64, judgement: &Judgement) -> BTreeMap<String, Self> {
        let mut warnings = BTreeMap::new();
        if let Some(assessment) = judgement.assessment()
            && assessment.is_valid()
        {
            for warning in assessment.strict_findings.iter().chain(&assessment.advice) {
                warnings.insert(warning.check.name().to_owned(), Self { tests: 1, first: (seed, warning.brief()) });
            }
        }
        warnings
    }

    /// Returns the first stack trace of a test, unless a crash or a faulty disk explains it.
    fn of_stack_trace(seed: u64, outcome: &Outcome) -> Option<Self> {
        let has_crash = !outcome.crashes.is_empty() || matches!(outcome.aborted_by, Some(TestError::Unready { .. }));
        if has_crash || outcome.extended.remarks.iter().any(Remark::explains_complaints) {
            return None;
        }
        let remark = Remark::Logged(first_trace(&outcome.journal)?);
        Some(Self { tests: 1, first: (seed, remark.to_string()) })
    }

    /// Returns the sum of this count and the `total` so far, if there is one.
    fn added_to(self, total: Option<Self>) -> Self {
        let Some(total) = total else { return self };
        Self { tests: total.tests + self.tests, first: total.first.min(self.first) }
    }
}

/// Returns whether the majority of the nodes stopped serving while a minority was cut off.
fn has_majority_stalled(judgement: &Judgement) -> bool {
    let Some(extended) = judgement.results().and_then(|results| results.extended.as_ref()) else { return false };
    extended.remarks.iter().any(|remark| matches!(remark, Remark::MajorityStalled(_)))
}

impl Exposure {
    /// Records which faults and warnings one test had. Each counter is 0 or 1, so that merging the results counts
    /// tests. `named` and `takeovers` stay empty, because the swarm sets them only on the merged total.
    pub(super) fn of(config: &TestConfig, outcome: &Outcome, judgement: &Judgement) -> Self {
        let ran_to_end = outcome.aborted_by.is_none() && outcome.extended.settled_at.is_none();
        let is_complete_fault_test = !config.nemesis.is_empty() && judgement.assessment().is_some() && ran_to_end;
        let is_exposed = is_complete_fault_test && had_fault_while_serving(outcome, config);

        Self {
            with_faults: usize::from(is_complete_fault_test),
            exposed: usize::from(is_exposed),
            effective: outcome.extended.effective_faults.iter().map(|fault| fault.name.to_owned()).collect(),
            majority_trials: usize::from(outcome.extended.majority.is_some()),
            majority_stalls: if has_majority_stalled(judgement) {
                BTreeSet::from([config.seed])
            } else {
                BTreeSet::new()
            },
            is_real_time: !config.virtual_time,
            warnings: WarningCount::by_check(config.seed, judgement),
            stack_traces: WarningCount::of_stack_trace(config.seed, outcome),
            ..Self::default()
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds the exposure of other tests.
    pub(super) fn merge(&mut self, other: Self) {
        self.with_faults += other.with_faults;
        self.exposed += other.exposed;
        self.is_real_time |= other.is_real_time;

        self.warned.extend(other.warned);
        for (check, theirs) in other.warnings {
            let ours = self.warnings.remove(&check);
            self.warnings.insert(check, theirs.added_to(ours));
        }
        if let Some(theirs) = other.stack_traces {
            let ours = self.stack_traces.take();
            self.stack_traces = Some(theirs.added_to(ours));
        }

        self.takeovers.merge(other.takeovers);
        self.named.extend(other.named);
        self.effective.extend(other.effective);
        self.majority_trials += other.majority_trials;
        self.majority_stalls.extend(other.majority_stalls);
    }

    /// Describes why the swarm has shown nothing about its faults, if that is so.
    pub(super) fn why_insufficient(&self) -> Option<String> {
        let Self { with_faults, exposed, .. } = *self;
        if exposed * MAX_TESTS_PER_EXPOSED >= with_faults {
            return None;
        }
        Some(format!(
            "{exposed} of {with_faults} tests with faults had one while the nodes were serving; run more seeds, or \
             if the nodes need time to start, raise --time-limit"
        ))
    }

    /// Returns the caveats that apply even if the swarm passes, such as faults without an effect and warnings.
    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes = self.takeovers.notes();
        for name in self.named.difference(&self.effective) {
            notes.push(format!("The {name} fault had no effect in any test."));
        }
        if let Some(seed) = self.majority_stalls.first() {
            notes.push(format!(
                "With a minority cut off, the other nodes stopped serving in {} of {} tests, first in seed {seed}. A \
                 fixed primary need not survive that, but consensus must, and --availability majority requires it.",
                self.majority_stalls.len(),
                self.majority_trials
            ));
        }

        notes.extend(self.notes_on_warnings());
        if self.is_real_time {
            notes.push("Tests in real time do not look for message floods.".to_owned());
        }
        notes
    }

    /// Returns the notes on the warnings and the stack traces, which failed no test.
    fn notes_on_warnings(&self) -> Vec<String> {
        let mut notes = Vec::new();
        // Only the report of an earlier release has `warned`. Later ones count the warnings by check.
        if let Some(seed) = self.warned.first() {
            let count = self.warned.len();
            notes.push(format!(
                "The strict checks, which a challenge ignores, warned in {count} of the tests, first in seed {seed}."
            ));
        }
        for (check, WarningCount { tests, first: (seed, text) }) in &self.warnings {
            notes.push(format!(
                "The {check} check warned in {tests} of the tests that passed, first in seed {seed}: {text}."
            ));
        }
        if let Some(WarningCount { tests, first: (seed, text) }) = &self.stack_traces {
            notes.push(format!(
                "A program printed a stack trace in {tests} of the tests, first in seed {seed}, {}",
                one_line(text)
            ));
        }
        notes
    }
}
