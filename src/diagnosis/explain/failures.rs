//! Picks one example of each kind of failed operation, and sorts the examples by their bearing on the verdict.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use gossip_gloomers_checker::check::stats::{self, StatsReport};
use gossip_gloomers_checker::history::{Op, OpKind};

use crate::evidence::{ClientOp, Evidence};
use crate::explain::operations::error_of;
use crate::explain::requests::{explain_operation, is_ordinary};
use crate::explain::{Explanation, MAX_EXPLAINED, ObservedSymptom, Topic};

/// The explanations of the first unsuccessful operation for each combination of operation name and error.
#[derive(Default)]
pub(super) struct FailedOperations {
    /// The operations that fail the test, because every operation must succeed or none with that name succeeded.
    pub(super) decisive: Vec<Explanation>,
    /// The operations that never succeeded, but only got errors which a correct node may return.
    pub(super) refused: Vec<Explanation>,
    /// The first reply that broke its schema, unless its operation is decisive. It fails a strict check.
    pub(super) malformed: Option<Explanation>,
    /// The other operations, apart from those with errors which a correct node may return.
    pub(super) others: Vec<Explanation>,
}

/// The operations that have the same name and ended with the same error.
struct FailureGroup<'a> {
    /// The completion of the operation with the `malformed_reply`, or else of the first operation.
    example: &'a Op,
    error: String,
    count: usize,
    /// Whether these failures make one of Maelstrom's checks fail.
    is_decisive: bool,
    /// The description of the example's reply, if that was the first of the run to break its schema.
    malformed_reply: Option<&'a str>,
}

impl FailedOperations {
    /// Explains one example of each group of failures, and classifies it by its effect on the verdict.
    pub(super) fn explain(evidence: &Evidence<'_>) -> Self {
        let stats = stats::check(evidence.history);
        let groups = most_telling(evidence, group_failures(evidence, &stats));

        let mut failed = Self::default();
        for group in groups {
            if let Some(explanation) = group.explain(evidence, &stats) {
                failed.add(evidence, &group, explanation);
            }
        }

        if evidence.setting.is_settled() {
            // The rest of the test might have had the missing successes, but could not have undone a malformed reply.
            failed.decisive.retain(|it| it.topic == Topic::MalformedReply);
            failed.refused.clear();
        } else if evidence.setting.has_interrupted_history() {
            failed.refused.clear();
        }
        failed
    }

    /// Files the explanation of a group under the group's effect on the verdict.
    fn add(&mut self, evidence: &Evidence<'_>, group: &FailureGroup<'_>, explanation: Explanation) {
        let may_refuse = !evidence.setting.is_total;
        if may_refuse && is_ordinary(&group.error) {
            // A correct node may return this error, so the group is set apart even if it is decisive.
            self.refused.push(Explanation { topic: Topic::Refused, ..explanation });
        } else if group.is_decisive {
            self.decisive.push(explanation);
        } else if group.malformed_reply.is_some() {
            // Only the first malformed reply of a run is recorded, so at most one group has one.
            self.malformed = Some(explanation);
        } else {
            self.others.push(explanation);
        }
    }
}

/// Returns up to [`MAX_EXPLAINED`] groups that are worth explaining, most important first.
fn most_telling<'a>(evidence: &Evidence<'_>, mut groups: Vec<FailureGroup<'a>>) -> Vec<FailureGroup<'a>> {
    let must_all_succeed = evidence.setting.is_total;
    if !must_all_succeed {
        remove_overshadowed(&mut groups);
    }

    // The groups that fail a check come first, so that the limit never drops them in favor of others.
    groups.sort_by_key(|group| {
        let has_malformed_reply = group.malformed_reply.is_some();
        let has_unusual_error = !is_ordinary(&group.error);
        Reverse((has_malformed_reply, group.is_decisive, has_unusual_error, group.count))
    });
    groups.truncate(MAX_EXPLAINED);
    groups
}

/// Removes the groups with an ordinary error, which says little, if operations of that name also got an unusual one.
fn remove_overshadowed(groups: &mut Vec<FailureGroup<'_>>) {
    let names_with_unusual_error: HashSet<_> =
        groups.iter().filter(|it| !is_ordinary(&it.error)).map(|it| &it.example.f).collect();
    groups.retain(|group| {
        let is_overshadowed = is_ordinary(&group.error) && names_with_unusual_error.contains(&group.example.f);
        !is_overshadowed
    });
}

/// Groups the failures that are decisive or unexpected, in the order of their first occurrence.
fn group_failures<'a>(evidence: &Evidence<'a>, stats: &StatsReport) -> Vec<FailureGroup<'a>> {
    let never_succeeded: Vec<_> = stats.never_succeeded().map(|(f, _)| f).collect();
    let failures = evidence.operations().filter_map(|op| FailureGroup::from_operation(evidence, op, &never_succeeded));

    let mut groups: Vec<FailureGroup<'_>> = Vec::new();
    let mut positions: HashMap<_, usize> = HashMap::new();
    for failure in failures {
        let key = (&*failure.example.f, failure.error.clone());
        if let Some(&position) = positions.get(&key) {
            groups[position].merge(&failure);
        } else {
            positions.insert(key, groups.len());
            groups.push(failure);
        }
    }
    groups
}

/// Returns whether a correct node may cause this unsuccessful completion.
fn is_expected(evidence: &Evidence<'_>, completion: &Op, error: &str) -> bool {
    // A client program reports a definite failure for any request that a correct server may reject.
    let is_rejected = completion.kind == OpKind::Fail && evidence.client_of(completion).is_some();
    is_rejected || is_ordinary(error)
}

impl<'a> FailureGroup<'a> {
    /// Returns a group of one operation, if it ended with an error that is decisive or unexpected.
    fn from_operation(evidence: &Evidence<'a>, operation: ClientOp<'a>, never_succeeded: &[&str]) -> Option<Self> {
        let completion = operation.completion.filter(|it| it.kind != OpKind::Ok)?;
        let error = error_of(completion)?;
        let must_all_succeed = evidence.setting.is_total;
        let is_decisive = must_all_succeed || never_succeeded.contains(&&*completion.f);
        if !is_decisive && is_expected(evidence, completion, &error) {
            return None;
        }

        let malformed_reply = evidence
            .setting
            .malformed_reply
            .as_ref()
            .filter(|reply| reply.operation == operation.invocation.index)
            .map(|reply| reply.description.as_str());
        Some(Self { example: completion, error, count: 1, is_decisive, malformed_reply })
    }

    /// Adds later operations with the same name and error.
    fn merge(&mut self, later: &Self) {
        self.count += later.count;
        // The run describes only one malformed reply, so its operation becomes the group's example.
        if later.malformed_reply.is_some() {
            self.example = later.example;
            self.malformed_reply = later.malformed_reply;
        }
    }

    /// Explains the group's example. The title describes its malformed reply, or else covers the whole group.
    fn explain(&self, evidence: &Evidence<'_>, stats: &StatsReport) -> Option<Explanation> {
        let mut explanation = explain_operation(evidence, self.example.index)?;
        explanation.symptom =
            ObservedSymptom::FailedOperation { f: self.example.f.to_string(), error: self.error.clone() };
        if let Some(description) = self.malformed_reply {
            explanation.topic = Topic::MalformedReply;
            description.clone_into(&mut explanation.title);
            // The step for the completion would repeat the title.
            explanation.steps.retain(|step| step.op != Some(self.example.index));
        } else if self.count > 1 {
            explanation.title = self.title(evidence, stats);
        }
        Some(explanation)
    }

    /// Returns the title of a group with several operations.
    fn title(&self, evidence: &Evidence<'_>, stats: &StatsReport) -> String {
        let Self { example: Op { f, .. }, error, count, .. } = self;
        let invoked = evidence.operations_named(f).count();
        let succeeded = stats.by_f[&**f].ok;
        let has_other_failures = succeeded + count < invoked;
        let summary = if *count == invoked {
            format!("none of the {invoked} {f} operations succeeded")
        } else if has_other_failures {
            format!("{count} of {invoked} {f} operations ended with the same error")
        } else {
            format!("{count} of {invoked} {f} operations did not succeed")
        };
        // A page lists the title without the example that follows it in a terminal.
        format!("{summary} ({error}), starting with operation {}", self.example.index)
    }
}
