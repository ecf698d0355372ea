//! Picks one example of each kind of failed operation, and sorts the examples by their bearing on the verdict.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use gossip_gloomers_checker::check::stats::{self, StatsReport};
use gossip_gloomers_checker::history::{Op, OpKind};

use crate::evidence::Evidence;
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
        let must_all_succeed = evidence.setting.is_total;
        let groups = most_telling(evidence, group_failures(evidence, &stats));

        let mut failed = Self::default();
        for group in groups {
            let Some(explanation) = group.explain(evidence, &stats) else { continue };
            if is_ordinary(&group.error) && !must_all_succeed {
                failed.refused.push(Explanation { topic: Topic::Refused, ..explanation });
            } else if group.is_decisive {
                failed.decisive.push(explanation);
            } else if group.malformed_reply.is_some() {
                failed.malformed = Some(explanation);
            } else {
                failed.others.push(explanation);
            }
        }

        if evidence.setting.settled_at_ns.is_some() {
            // The test was cut short, and its rest might have had the missing successes.
            failed.decisive.retain(|it| it.topic == Topic::MalformedReply);
            failed.refused.clear();
        }
        failed
    }
}

/// Returns up to [`MAX_EXPLAINED`] groups that are worth explaining, most important first.
fn most_telling<'a>(evidence: &Evidence<'_>, mut groups: Vec<FailureGroup<'a>>) -> Vec<FailureGroup<'a>> {
    let must_all_succeed = evidence.setting.is_total;
    // An error that a correct node may return says little if operations of the same name also got another one.
    if !must_all_succeed {
        let names_with_unusual_error: HashSet<_> =
            groups.iter().filter(|it| !is_ordinary(&it.error)).map(|it| &it.example.f).collect();
        groups.retain(|it| !is_ordinary(&it.error) || !names_with_unusual_error.contains(&it.example.f));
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

/// Groups the failures that are decisive or unexpected, in the order of their first occurrence.
fn group_failures<'a>(evidence: &Evidence<'a>, stats: &StatsReport) -> Vec<FailureGroup<'a>> {
    let never_succeeded: Vec<_> = stats.never_succeeded().map(|(f, _)| f).collect();
    let mut groups: Vec<FailureGroup<'_>> = Vec::new();
    let mut positions = HashMap::new();
    for operation in evidence.operations() {
        let Some(end) = operation.completion.filter(|end| end.kind != OpKind::Ok) else { continue };
        let Some(error) = error_of(end) else { continue };

        let is_decisive = evidence.setting.is_total || never_succeeded.contains(&&*end.f);
        // A client program reports a definite failure for any request that a correct server may reject.
        let is_rejected = end.kind == OpKind::Fail && evidence.client_of(end).is_some();
        if !is_decisive && (is_rejected || is_ordinary(&error)) {
            continue;
        }

        let position = *positions.entry((&*end.f, error.clone())).or_insert(groups.len());
        let is_new_group = position == groups.len();
        if is_new_group {
            groups.push(FailureGroup { example: end, error, count: 0, is_decisive, malformed_reply: None });
        }
        let group = &mut groups[position];
        group.count += 1;

        // The run describes only one malformed reply, so its operation becomes the group's example.
        if let Some(reply) = &evidence.setting.malformed_reply
            && reply.operation == operation.invocation.index
        {
            group.example = end;
            group.malformed_reply = Some(&reply.description);
        }
    }
    groups
}

impl FailureGroup<'_> {
    fn explain(&self, evidence: &Evidence<'_>, stats: &StatsReport) -> Option<Explanation> {
        let mut explanation = explain_operation(evidence, self.example.index)?;
        explanation.symptom =
            ObservedSymptom::FailedOperation { f: self.example.f.to_string(), error: self.error.clone() };
        if let Some(description) = self.malformed_reply {
            explanation.topic = Topic::MalformedReply;
            description.clone_into(&mut explanation.title);
            // The last step would repeat the title.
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
        let has_other_failures = count + stats.by_f[&**f].ok < invoked;
        if *count == invoked {
            format!("none of the {invoked} {f} operations succeeded ({error}). The first was:")
        } else if has_other_failures {
            format!("{count} of {invoked} {f} operations ended with the same error ({error}). The first was:")
        } else {
            format!("{count} of {invoked} {f} operations did not succeed ({error}). The first was:")
        }
    }
}
