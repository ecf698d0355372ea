//! Explains nodes that end a test with different data, although the workload's checker found no anomaly.

use std::collections::BTreeSet;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_simulator::judge::Check;
use gossip_gloomers_simulator::network::MessageRecord;

use crate::evidence::bodies::TracedItem;
use crate::evidence::run_info::DivergedRegister;
use crate::evidence::{ClientOp, Evidence, OpTime as _};
use crate::excerpt::Focus;
use crate::explain::journey::{Journey, TracedValue};
use crate::explain::operations::{txn_writes, written_items};
use crate::explain::unexplained::quote_operations;
use crate::explain::{Claim, Explanation, ExplanationStep, Topic};

/// A write is traced only if the history continued for this long after it. The journal ends with the history, before
/// the replicas are compared, so it may lack the messages that carried a later write.
const MIN_OBSERVED_US: i64 = 5_000_000;

/// Explains the check with this name, which failed for the reason `why`. Returns `None` unless the check compared the
/// nodes' data.
#[must_use]
pub fn disagreement(evidence: &Evidence<'_>, check: &str, why: &str) -> Option<Explanation> {
    let explanation = |steps| Explanation::new(Topic::FailedCheck, why.to_owned(), steps);
    if check == Check::FinalReads.name() {
        return final_reads(evidence).map(|(reads, focus)| {
            let steps = quote_operations(evidence, reads, &focus);
            Explanation { focus, ..explanation(steps) }
        });
    }
    (check == Check::Converged.name()).then(|| missing_write(evidence, why).unwrap_or_else(|| explanation(Vec::new())))
}

/// Returns the first final read, the first one that differs from it, and the difference. Returns `None` if the check
/// met a read that did not succeed before it met a difference.
fn final_reads<'a>(evidence: &Evidence<'a>) -> Option<(Vec<ClientOp<'a>>, Vec<Focus>)> {
    let reads: Vec<_> = evidence.operations_named("read").collect();
    let (first, others) = reads[reads.len().checked_sub(evidence.setting.concurrency)?..].split_first()?;
    let contents = |read: &ClientOp<'_>| -> Option<BTreeSet<i64>> {
        let value = &read.success()?.value;
        Some(value.items().into_iter().flatten().filter_map(|item| item.as_int()).chain(value.as_int()).collect())
    };
    let expected = contents(first)?;
    for other in others {
        if let Some(value) = expected.symmetric_difference(&contents(other)?).next() {
            return Some((vec![*first, *other], vec![Focus::item(None, Some(&Value::Int(*value)))]));
        }
    }
    Some((vec![*first], Vec::new()))
}

/// Traces a write that one replica of a register has and the other lacks. If there are two such writes, one that never
/// arrived is preferred, and then the later one.
fn missing_write(evidence: &Evidence<'_>, why: &str) -> Option<Explanation> {
    let DivergedRegister { key, replicas: [one, other] } = evidence.setting.diverged_register.as_ref()?;
    let key = Value::Int(*key);
    let candidates = [(one.value, &other.node), (other.value, &one.node)].into_iter().filter_map(|(value, lacking)| {
        let value = Value::Int(value?);
        let write = evidence.operations().find(|txn| txn_writes(txn.invocation).any(|it| it == (&key, &value)))?;
        let traced =
            TracedValue::trace_all(evidence, written_items, &[TracedItem::keyed(&key, &value)], &[vec![write]])
                .pop()?;
        Some((write.invocation, value, lacking, traced.journey))
    });
    let (write, value, lacking, journey) = candidates
        .max_by_key(|(write, _, lacking, journey)| (journey.first_receipt(lacking).is_none(), write.index))?;
    let what = format!("the write of {value} to key {key}");
    let mut steps = vec![ExplanationStep::from_op(evidence, write, |node| format!("A client sent {node} {what}"))];
    let (since, until) = (write.time_us(), evidence.end_us());
    if since + MIN_OBSERVED_US <= until {
        if journey.first_receipt(lacking).is_some() {
            steps.extend(journey.explain_forgotten(evidence, lacking, "the value", until));
        } else if was_never_sent(evidence, &journey, lacking, since) {
            let sentence = format!("{} never sent {lacking} {what}.", evidence.node_of(write));
            steps.push(ExplanationStep::new(Claim::NotSent, sentence).at(since).on(lacking));
        } else {
            steps.extend(journey.explain_missing(evidence, lacking, "the value", until));
        }
    }
    let (key, value) = (Some(key.to_json()), Some(value.to_json()));
    Some(Explanation { key, value, ..Explanation::new(Topic::FailedCheck, why.to_owned(), steps) })
}

/// Returns whether no message carried a write, and writes can be recognized in everything sent to `node` from `since`
/// on.
fn was_never_sent(evidence: &Evidence<'_>, journey: &Journey<'_>, node: &str, since: i64) -> bool {
    let kinds: BTreeSet<_> = evidence.server_messages().filter_map(MessageRecord::kind).collect();
    let known: Vec<_> =
        kinds.into_iter().filter(|kind| evidence.value_paths(written_items).are_in(kind)).map(Some).collect();
    let is_recorded = !evidence.is_truncated() && !evidence.has_unknown_paths();
    journey.carriers.is_empty() && is_recorded && !evidence.has_other_messages(node, since, &known)
}
