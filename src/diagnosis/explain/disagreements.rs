//! Explains nodes that end a test with different data, although the workload's checker found no anomaly.

use std::collections::BTreeSet;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::Op;
use gossip_gloomers_simulator::judge::Check;
use gossip_gloomers_simulator::network::MessageRecord;

use crate::evidence::bodies::TracedItem;
use crate::evidence::run_info::DivergedRegister;
use crate::evidence::{ClientOp, Evidence, OpTime as _};
use crate::excerpt::Focus;
use crate::explain::journey::{Journey, TracedValue, ValueToTrace};
use crate::explain::operations::txn_writes;
use crate::explain::unexplained::quote_operations;
use crate::explain::{Claim, Explanation, ExplanationStep, Topic};

/// A write is traced only if the history continued for this long after it. The journal ends with the history, before
/// the replicas are compared, so it may lack the messages that carried a later write.
const MIN_OBSERVED_US: i64 = 5_000_000;

/// Explains the check with this name, which failed for the reason `why`. Returns `None` unless the check compared the
/// nodes' data.
#[must_use]
pub fn disagreement(evidence: &Evidence<'_>, check: &str, why: &str) -> Option<Explanation> {
    if check == Check::FinalReads.name() {
        explain_final_reads(evidence, why)
    } else if check == Check::Converged.name() {
        Some(explain_divergence(evidence, why))
    } else {
        None
    }
}

/// Quotes the final reads that were compared, with the focus on a number in which they differ.
fn explain_final_reads(evidence: &Evidence<'_>, why: &str) -> Option<Explanation> {
    let ComparedReads { reads, difference } = compare_final_reads(evidence)?;
    let focus = Vec::from_iter(difference.map(|value| Focus::item(None, Some(&Value::Int(value)))));
    let steps = quote_operations(evidence, reads, &focus);
    Some(Explanation { focus, ..Explanation::new(Topic::FailedCheck, why.to_owned(), steps) })
}

/// Traces the write that one replica lacks. If no such write is found, the explanation has only its title.
fn explain_divergence(evidence: &Evidence<'_>, why: &str) -> Explanation {
    let mut explanation = Explanation::new(Topic::FailedCheck, why.to_owned(), Vec::new());
    if let Some(write) = UnreplicatedWrite::find(evidence) {
        explanation.key = Some(write.key.to_json());
        explanation.value = Some(write.value.to_json());
        explanation.steps = write.steps(evidence);
    }
    explanation
}

struct ComparedReads<'a> {
    /// The first final read, followed by the first one that differs from it, if any does.
    reads: Vec<ClientOp<'a>>,
    /// The lowest number that only one of the two returned.
    difference: Option<i64>,
}

/// Returns the last reads of the history, one for each client thread, or `None` if there are too few.
fn final_reads<'a>(evidence: &Evidence<'a>) -> Option<Vec<ClientOp<'a>>> {
    let mut reads: Vec<_> = evidence.operations_named("read").collect();
    let earlier_count = reads.len().checked_sub(evidence.setting.concurrency)?;
    Some(reads.split_off(earlier_count))
}

/// Compares the first final read with the others. Returns `None` if a read that did not succeed comes before any
/// difference.
fn compare_final_reads<'a>(evidence: &Evidence<'a>) -> Option<ComparedReads<'a>> {
    let reads = final_reads(evidence)?;
    let (&first, others) = reads.split_first()?;

    let first_numbers = returned_numbers(first.success()?);
    for &other in others {
        let other_numbers = returned_numbers(other.success()?);
        if let Some(&number) = first_numbers.symmetric_difference(&other_numbers).next() {
            return Some(ComparedReads { reads: vec![first, other], difference: Some(number) });
        }
    }
    Some(ComparedReads { reads: vec![first], difference: None })
}

/// Returns the elements of the set that a read returned, or the value of the counter.
fn returned_numbers(read: &Op) -> BTreeSet<i64> {
    match read.value.items() {
        Some(items) => items.filter_map(|item| item.as_int()).collect(),
        None => read.value.as_int().into_iter().collect(),
    }
}

/// A write that one replica of a register has and another lacks.
struct UnreplicatedWrite<'a> {
    invocation: &'a Op,
    key: Value,
    value: Value,
    lacking_node: &'a str,
    journey: Journey<'a>,
}

impl<'a> UnreplicatedWrite<'a> {
    /// Finds the write behind the diverged register. If each replica lacks the other's write, one that never arrived is
    /// preferred, and then the later one.
    fn find(evidence: &Evidence<'a>) -> Option<Self> {
        let DivergedRegister { key, replicas: [one, other] } = evidence.setting.diverged_register.as_ref()?;
        [(one, other), (other, one)]
            .into_iter()
            .filter_map(|(holder, lacking)| {
                Self::trace(evidence, Value::Int(*key), Value::Int(holder.value?), &lacking.node)
            })
            .max_by_key(|write| (!write.has_arrived(), write.invocation.index))
    }

    /// Follows a write through the messages. Returns `None` if no transaction wrote this value to the key.
    fn trace(evidence: &Evidence<'a>, key: Value, value: Value, lacking_node: &'a str) -> Option<Self> {
        let txn = evidence.operations().find(|txn| txn_writes(txn.invocation).any(|it| it == (&key, &value)))?;
        let wanted = ValueToTrace { item: TracedItem::keyed(&key, &value), adds: vec![txn] };
        let TracedValue { journey, .. } = TracedValue::trace_all(evidence, &[wanted]).into_iter().next()?;
        Some(Self { invocation: txn.invocation, key, value, lacking_node, journey })
    }

    fn has_arrived(&self) -> bool {
        self.journey.first_receipt(self.lacking_node).is_some()
    }

    /// Shows the write and, if the journal covers enough time after it, why the node lacks it.
    fn steps(&self, evidence: &Evidence<'_>) -> Vec<ExplanationStep> {
        let Self { invocation, key, value, lacking_node, journey } = self;
        let phrase = format!("the write of {value} to key {key}");
        let mut steps =
            vec![ExplanationStep::from_op(evidence, invocation, |node| format!("A client sent {node} {phrase}"))];

        let written_us = invocation.time_us();
        let end_us = evidence.end_us();
        if written_us + MIN_OBSERVED_US > end_us {
            return steps;
        }

        if self.has_arrived() {
            steps.extend(journey.explain_forgotten(evidence, lacking_node, "the value", end_us));
        } else if was_never_sent(evidence, journey, lacking_node, written_us) {
            let sentence = format!("{} never sent {lacking_node} {phrase}.", evidence.node_of(invocation));
            steps.push(ExplanationStep::new(Claim::NotSent, sentence).at(written_us).on(lacking_node));
        } else {
            steps.extend(journey.explain_missing(evidence, lacking_node, "the value", end_us));
        }
        steps
    }
}

/// Returns whether the journal proves that a write was never sent to `node`. No message may have carried the write. In
/// addition, `node` must have been sent nothing since `since_us` that could hide it in an unknown encoding.
fn was_never_sent(evidence: &Evidence<'_>, journey: &Journey<'_>, node: &str, since_us: i64) -> bool {
    if !journey.carriers.is_empty() || evidence.is_truncated() || evidence.has_unknown_paths() {
        return false;
    }
    !evidence.has_untraceable_messages(node, since_us, &traceable_types(evidence))
}

/// Returns the types of the messages between servers in which written values can be recognized.
fn traceable_types(evidence: &Evidence<'_>) -> Vec<Option<String>> {
    let paths = evidence.value_paths();
    let types: BTreeSet<_> = evidence.server_messages().filter_map(MessageRecord::kind).collect();
    types.into_iter().filter(|message_type| paths.has_message_type(message_type)).map(Some).collect()
}
