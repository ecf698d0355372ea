//! Explains the final reads of a counter that are no possible sum: what was added where, who read what, and whether a
//! service answered from the past.

use std::collections::{BTreeMap, HashSet};

use serde_json::Value as Json;

use crate::check::counter::CounterReport;
use crate::edn::Value;
use crate::explain::calls::{Finding, FindingKind};
use crate::explain::evidence::Evidence;
use crate::explain::words::{counted, list, seconds};
use crate::explain::{Cases, Explanation, Hint, Step, acknowledged, calls};
use crate::history::{Op, OpKind};

/// The wrong final reads, one for each value.
pub(super) fn cases(evidence: &Evidence<'_>, report: &CounterReport) -> Cases {
    let mut seen = HashSet::new();
    let reads = report.wrong.iter().filter(|read| seen.insert(read.value.as_int()));
    Cases::first(reads, |read| Some(explain(evidence, read)))
}

/// The acknowledged adds.
fn adds<'a>(evidence: &Evidence<'a>) -> impl Iterator<Item = (&'a Op, i64)> {
    let ended = evidence.history.pairs().filter_map(|(begin, end)| end.filter(|_| begin.f == "add"));
    ended.filter(|end| end.kind == OpKind::Ok).filter_map(|end| Some((end, end.value.as_int()?)))
}

/// Every add of a number.
pub(super) fn journey(evidence: &Evidence<'_>, value: &Value) -> Option<Explanation> {
    let is_add = |(begin, _): &(&Op, _)| begin.f == "add" && begin.value == *value;
    let adds = evidence.history.pairs().filter(is_add);
    let steps: Vec<_> = adds
        .map(|(begin, end)| acknowledged(evidence.node_of(begin), end.unwrap_or(begin), &value.to_json()))
        .collect();
    let title = format!("{} of {}", counted(steps.len(), "add"), value.to_json());
    (!steps.is_empty()).then(|| Explanation::new("journey", title, steps))
}

fn explain(evidence: &Evidence<'_>, read: &Op) -> Explanation {
    let node = evidence.node_of(read);
    let value = read.value.as_int().unwrap_or_default();
    let sum: i64 = adds(evidence).map(|(_, by)| by).sum();
    let title = format!("{node}'s final read is {value}, but the acknowledged adds come to {sum}");
    let mut by_node: BTreeMap<&str, (usize, i64)> = BTreeMap::new();
    for (add, by) in adds(evidence) {
        let entry = by_node.entry(evidence.node_of(add)).or_default();
        *entry = (entry.0 + 1, entry.1 + by);
    }
    let shares = by_node.iter().map(|(node, (count, sum))| format!("{sum} by {} on {node}", counted(*count, "add")));
    let mut steps = vec![Step::remark(if by_node.is_empty() {
        "No add was acknowledged.".to_owned()
    } else {
        format!("Acknowledged were {}, in all {sum}.", list(shares))
    })];
    let unsure = evidence
        .history
        .pairs()
        .filter(|(begin, end)| begin.f == "add" && end.is_none_or(|end| end.kind == OpKind::Info));
    let unsure = unsure.count();
    if unsure > 0 {
        steps.push(Step::remark(format!("{} of unknown outcome may count or not.", counted(unsure, "further add"))));
    }
    if evidence.server_messages().next().is_none() && evidence.journal.transfers().is_empty() {
        steps.push(Step::remark("No node sent a message to another node or to a service."));
    }
    let ignored = ignored(evidence, sum - value);
    let findings = if ignored.is_some() { Vec::new() } else { findings(evidence, read) };
    steps.extend(findings.iter().take(calls::MAX_FINDINGS).map(|finding| finding.step.clone()));
    let finals = evidence.history.ops().iter().filter(|op| op.f == "read" && op.kind == OpKind::Ok && op.is_final());
    for op in finals {
        let (node, at) = (evidence.node_of(op), seconds(op.time / 1_000));
        let sentence = format!("{node}'s final read at {at} is {} (operation {}).", op.value.to_json(), op.index);
        steps.push(Step::operation(op, node, sentence));
    }
    let mut hints: Vec<_> = ignored.into_iter().chain(calls::hints(&findings)).collect();
    if findings.iter().any(|finding| finding.kind == FindingKind::StaleRead)
        && let Some(idle) = idle_swap(evidence, node, read)
    {
        hints.insert(0, idle);
    }
    Explanation { hints, ..Explanation::new("wrong sum", title, steps) }
}

/// What went wrong with the keys that the node read: with the one that held its sum, if there is one. Of answers from
/// the past only the last ones count.
fn findings(evidence: &Evidence<'_>, read: &Op) -> Vec<Finding> {
    let mut answers = calls::last_answers(evidence, evidence.node_of(read), read.time / 1_000);
    let sum = read.value.as_int().map(Json::from);
    if answers.values().any(|(_, value)| *value == sum) {
        // A key that is missing, or has fallen to nothing, may be a part of the sum.
        answers.retain(|_, (_, value)| *value == sum || value.as_ref().is_none_or(|value| value == 0));
    }
    let mut findings = calls::findings(evidence);
    findings.retain(|Finding { kind, key, step, .. }| {
        let is_last = |id| step.messages.contains(id) && evidence.kept_until().is_none();
        answers.get(key).is_some_and(|(id, _)| *kind != FindingKind::StaleRead || is_last(id))
    });
    findings
}

/// The node's last compare-and-set from a value to itself, which seq-kv may answer from an old state (protocol §8.3).
fn idle_swap(evidence: &Evidence<'_>, node: &str, read: &Op) -> Option<Hint> {
    let until = read.time / 1_000;
    let own = evidence.server_messages().filter(|passage| &*passage.src == node && &*passage.dest == "seq-kv");
    let last = own.take_while(|passage| evidence.us(passage.sent) <= until).last()?;
    let body: Json = serde_json::from_str(&last.body).ok()?;
    let [kind, from, to] = ["type", "from", "to"].map(|name| body.get(name));
    let at = evidence.us(last.sent);
    let sentence = format!(
        "{node}'s cas from {} to the same value at {} (message {}) changes nothing, so that seq-kv may compare it with \
         the same old state: it is no write.",
        from?,
        seconds(at),
        last.id
    );
    (kind? == "cas" && from == to).then_some(Hint { pattern: "cas to the same value", sentence })
}

/// Adds that were acknowledged after a compare-and-set had failed, if they are just what is missing: a node may also
/// keep them for later.
fn ignored(evidence: &Evidence<'_>, missing: i64) -> Option<Hint> {
    let adds = evidence.history.pairs().filter_map(|(begin, end)| Some((begin, end?)));
    let ignored = calls::unchanged(evidence, adds.filter(|(begin, end)| begin.f == "add" && end.kind == OpKind::Ok));
    let ((add, answer), count) = (ignored.first()?, counted(ignored.len(), "add"));
    let sum: i64 = ignored.iter().filter_map(|(add, _)| add.value.as_int()).sum();
    let sentence = format!(
        "the read lacks {sum}, the sum of {count} acknowledged right after a cas had failed; the first is operation {} \
         (message {}).",
        add.index, answer.id
    );
    (sum == missing).then_some(Hint { pattern: "failed cas ignored", sentence })
}
