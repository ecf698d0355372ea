//! Explains transaction anomalies, starting with the simplest cycle. Each edge of a cycle is shown with the two
//! micro-operations that create it.

use std::collections::{HashMap, HashSet};

use gossip_gloomers_checker::check::txn::{CycleEdge, REALTIME, RW, ReadAnomaly, TxnCase, TxnReport};
use gossip_gloomers_checker::check::{CheckReport as _, Verdict};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind, txn_steps};
use gossip_gloomers_simulator::network::MessageRecord;
use gossip_gloomers_simulator::workload::Data;

use crate::evidence::bodies::TracedItem;
use crate::evidence::{Evidence, OpTime as _};
use crate::excerpt::{Focus, excerpt};
use crate::explain::journey::{FirstReceipt, TracedValue};
use crate::explain::operations::{txn_writes, written_items};
use crate::explain::remarks::describe_cycle;
use crate::explain::{
    Claim, ExplainedAnomalies, Explanation, ExplanationStep, Hint, QuotedOp, StepFact, Topic, Transaction, calls,
    commits,
};
use crate::words::seconds;

/// The maximum number of characters quoted from a transaction.
const MAX_CHARS: usize = 120;

/// The maximum number of writers listed for a cyclic version order.
const MAX_WRITERS: usize = 4;

/// The advice for a node that reads 0 from a register. The built-in clients never write 0.
const RETURN_NULL: &str = "Return null, not 0, for a key that has no value (in Go, test `ok` in `value, ok := m[key]`)";

/// Explains the reported cases, starting with those that decide Maelstrom's verdict. Every anomaly's first case comes
/// before any anomaly's second case, and cases with fewer transactions come first.
pub(super) fn explain_anomalies(evidence: &Evidence<'_>, report: &TxnReport) -> ExplainedAnomalies {
    let mut cases: Vec<_> = report.reported_cases().collect();
    cases.retain(|(_, case, _)| {
        !matches!(case, TxnCase::EmptyGraph | TxnCase::SearchTimeout(_) | TxnCase::Component(_))
    });
    // List an incompatible order before cycles of the same size, because those cycles may depend on one of the two
    // conflicting orders.
    cases.sort_by_key(|(_, case, _)| (transactions(case), matches!(case, TxnCase::Cycle(_))));
    let mut counts: HashMap<&str, usize> = HashMap::new();
    let mut place = |name| *counts.entry(name).and_modify(|count| *count += 1).or_default();
    let mut cases: Vec<_> = cases.into_iter().map(|case| (place(case.0.name()), case)).collect();
    cases.sort_by_key(|(place, (anomaly, ..))| (!report.is_decisive(*anomaly), *place));
    let decisive = match cases.iter().filter(|(_, (anomaly, ..))| report.is_decisive(*anomaly)).count() {
        // The extended checks may report Maelstrom's anomaly under another name.
        0 if report.verdict() != Verdict::True => cases.len(),
        count => count,
    };
    let calls = calls::reconstruct(evidence);
    let findings = calls::find_problems(evidence, &calls);
    let traced = TracedWrites::of(evidence, cases.iter().flat_map(|(_, (_, case, _))| traced_writes(case)));
    let all = ExplainedAnomalies::explain_first(cases, |(_, (anomaly, case, lines))| {
        let mut explanation = explain(evidence, anomaly.name(), anomaly.description(), case, &lines);
        let received = |(reader, key, value): &(&Op, Value, Value)| given(evidence, &traced, reader, key, value);
        explanation.steps.extend(reads(case).iter().find_map(received));
        let named: Vec<_> = explanation.steps.iter().filter_map(|step| evidence.operation(step.op?)).collect();
        let overwritten = calls::problems_during(evidence, &calls, &findings, &named);
        explanation.hints = commits::hints(evidence, &calls, &named);
        explanation.hints.extend(partial_transaction_hint(evidence, &traced, case));
        if explanation.hints.is_empty() {
            explanation.steps.extend(overwritten.first().map(|finding| finding.step.clone()));
            explanation.hints = calls::hints(&overwritten);
        }
        Some(explanation)
    });
    ExplainedAnomalies { decisive: decisive.min(all.decisive), ..all }
}

/// Returns the number of transactions involved in a case.
const fn transactions(case: &TxnCase) -> usize {
    match case {
        TxnCase::Cycle(cycle) => cycle.transactions.len(),
        TxnCase::Read { fault: ReadAnomaly::Dirty { .. }, .. }
        | TxnCase::DirtyUpdate { .. }
        | TxnCase::IncompatibleOrder { .. } => 2,
        TxnCase::Read { .. } | TxnCase::MismatchedReply { .. } => 1,
        TxnCase::LostUpdate { txns, .. } => txns.len(),
        TxnCase::EmptyGraph | TxnCase::SearchTimeout(_) | TxnCase::Component(_) | TxnCase::CyclicVersions { .. } => {
            usize::MAX
        }
    }
}

/// Returns the keys and values that the quotations of a case's transactions must keep.
fn focus(case: &TxnCase) -> Vec<Focus> {
    match case {
        TxnCase::Cycle(cycle) => {
            let reasons = cycle.edges.iter().filter_map(|edge| edge.evidence.as_ref());
            reasons
                .flat_map(|it| [&it.value, &it.next].map(|value| Focus::item(Some(&it.key), value.as_ref())))
                .collect()
        }
        TxnCase::Read { op, mop_index, fault } => {
            let value = match fault {
                ReadAnomaly::Dirty { element, .. } => element.as_ref(),
                ReadAnomaly::Duplicates(counts) => counts.first().map(|(element, _)| element),
                ReadAnomaly::Future(value)
                | ReadAnomaly::Invented { value, .. }
                | ReadAnomaly::Missed { value, .. }
                | ReadAnomaly::Premature { value, .. } => Some(value),
                ReadAnomaly::Internal { .. } | ReadAnomaly::AfterNil => None,
            };
            txn_steps(&op.value).nth(*mop_index).map(|step| Focus::item(Some(step.key), value)).into_iter().collect()
        }
        TxnCase::IncompatibleOrder { key, values } => {
            elements_at_fork(values).map(|element| Focus::item(Some(key), Some(&element))).collect()
        }
        TxnCase::DirtyUpdate { key, .. } | TxnCase::LostUpdate { key, .. } | TxnCase::CyclicVersions { key, .. } => {
            vec![Focus::item(Some(key), None)]
        }
        TxnCase::MismatchedReply { requested, .. } => {
            requested.to_json().parse().map(Focus::Difference).into_iter().collect()
        }
        TxnCase::EmptyGraph | TxnCase::SearchTimeout(_) | TxnCase::Component(_) => Vec::new(),
    }
}

fn transaction(evidence: &Evidence<'_>, name: &str, op: &Op, focus: &[Focus]) -> ExplanationStep {
    let steps = excerpt(&op.value.to_json(), MAX_CHARS, focus);
    let verb = match op.kind {
        OpKind::Ok => "completed",
        OpKind::Fail => "aborted",
        OpKind::Info | OpKind::Invoke => "got no definite reply",
    };
    ExplanationStep::from_op(evidence, op, |node| format!("{name} {verb} on {node}: {steps}"))
}

/// Describes one edge of a cycle. Each end is a transaction and its label number, such as 1 for `T1`.
fn edge(ends: [(usize, &Op); 2], edge: &CycleEdge) -> StepFact {
    let ops = ends.map(|(_, op)| op);
    let [before, after] = ends.map(|(number, op)| Transaction { number, op: op.index });
    if edge.label == REALTIME {
        let [ended_us, began_us] = [ops[0], &edge.target_invocation].map(Op::time_us);
        return StepFact::RealTimeOrder { before, after, ended_us, began_us };
    }
    let reason = edge.evidence.as_ref();
    StepFact::Dependency {
        before,
        after,
        kind: edge.kind(),
        key: reason.map(|it| it.key.to_json()),
        value: reason.and_then(|it| it.value.as_ref()).map(Value::to_json),
        next: reason.and_then(|it| it.next.as_ref()).map(Value::to_json),
        micro_ops: reason.map_or([None; 2], |it| [it.source_step, it.target_step]),
        words: edge.describe([&before.to_string(), &after.to_string()], ops),
    }
}

fn explain(
    evidence: &Evidence<'_>,
    anomaly: &'static str,
    meaning: String,
    case: &TxnCase,
    lines: &[String],
) -> Explanation {
    let (mut steps, focus) = (Vec::new(), &focus(case));
    let title = if let TxnCase::Cycle(cycle) = case {
        let count = cycle.transactions.len();
        let names: Vec<String> = (1..=count).map(|number| format!("T{number}")).collect();
        steps.extend(names.iter().zip(&cycle.transactions).map(|(name, op)| transaction(evidence, name, op, focus)));
        for (index, shown) in cycle.edges.iter().enumerate() {
            let next = (index + 1) % count;
            steps.push(edge([index, next].map(|place| (place + 1, &cycle.transactions[place])), shown).step());
        }
        let lost = names.iter().cycle().skip(1).zip(cycle.transactions.iter().cycle().skip(1)).zip(&cycle.edges);
        let lost = lost.into_iter().find_map(|((name, writer), edge)| lost_append(evidence, name, writer, edge));
        match lost {
            Some(lost) => {
                steps.insert(count, StepFact::Cycle { length: count }.step());
                lost
            }
            None => format!("{}: {meaning}", describe_cycle(count)),
        }
    } else {
        let transactions = match case {
            TxnCase::IncompatibleOrder { key, values } => {
                steps.extend(fork(values));
                let readers = values.iter().filter_map(|list| reader(evidence, key, list));
                readers.chain(elements_at_fork(values).filter_map(|element| writer(evidence, key, &element))).collect()
            }
            TxnCase::CyclicVersions { key, values } => {
                values.iter().take(MAX_WRITERS).filter_map(|value| writer(evidence, key, value)).collect()
            }
            TxnCase::Read { op, fault: ReadAnomaly::Dirty { writer, .. }, .. }
            | TxnCase::DirtyUpdate { aborted: op, writer, .. } => vec![writer, op],
            TxnCase::Read { op, .. } | TxnCase::MismatchedReply { op, .. } => vec![op],
            TxnCase::LostUpdate { txns, .. } => txns.iter().collect(),
            TxnCase::EmptyGraph | TxnCase::SearchTimeout(_) | TxnCase::Cycle(_) | TxnCase::Component(_) => Vec::new(),
        };
        let mut seen = HashSet::new();
        let named: Vec<&Op> = transactions.into_iter().filter(|op: &&Op| seen.insert(op.index)).collect();
        let quote = |op: &&Op| QuotedOp { op: op.index, value: excerpt(&op.value.to_json(), MAX_CHARS, focus) };
        // Only the first line carries the quoted transactions.
        let mut quoted: Vec<_> = named.iter().map(quote).collect();
        let line =
            |line: &String| StepFact::CheckerLine { transactions: std::mem::take(&mut quoted), words: line.clone() };
        steps.splice(..0, lines.iter().map(line).map(StepFact::step));
        let named = named.into_iter().enumerate();
        steps.extend(named.map(|(index, op)| transaction(evidence, &format!("T{}", index + 1), op, focus)));
        if reads_default_value(evidence, case) { format!("{meaning}. {RETURN_NULL}") } else { meaning }
    };
    Explanation { focus: focus.clone(), ..Explanation::new(Topic::Anomaly(anomaly), title, steps) }
}

/// Returns whether a node told a built-in client that a register holds 0, which no transaction wrote.
fn reads_default_value(evidence: &Evidence<'_>, case: &TxnCase) -> bool {
    matches!(case, TxnCase::Read { fault: ReadAnomaly::Invented { value: Value::Int(0), .. }, .. })
        && evidence.workload_data() == Data::Versions
        && evidence.setting.guarantees().speaks_maelstrom
}

/// Returns the transaction, key and value for each of a case's reads that missed a value or saw a forbidden one.
fn reads(case: &TxnCase) -> Vec<(&Op, Value, Value)> {
    if let TxnCase::Cycle(cycle) = case {
        let missed = cycle.transactions.iter().zip(&cycle.edges).filter(|(_, edge)| edge.label == RW);
        let missed = missed.filter_map(|(reader, edge)| Some((reader, edge.evidence.as_ref()?)));
        missed.filter_map(|(reader, it)| Some((reader, it.key.clone(), it.next.clone()?))).collect()
    } else if let TxnCase::Read { op, mop_index, fault: ReadAnomaly::Dirty { element, .. } } = case {
        txn_steps(&op.value)
            .nth(*mop_index)
            .map(|step| (op, step.key.clone(), element.as_ref().unwrap_or(step.value).clone()))
            .into_iter()
            .collect()
    } else {
        Vec::new()
    }
}

/// For a read that saw a write of a committed transaction too early, returns the reader, the key, the value that was
/// read, and the last value that the same transaction wrote to the key.
fn intermediate_read(case: &TxnCase) -> Option<(&Op, Value, Value, Value)> {
    let TxnCase::Read { fault: ReadAnomaly::Dirty { writer, .. }, .. } = case else { return None };
    let (reader, key, seen) = reads(case).pop().filter(|_| writer.kind == OpKind::Ok)?;
    let last = txn_writes(writer).filter(|(at, _)| **at == key).last()?.1.clone();
    Some((reader, key, seen, last))
}

/// Returns the key and value of each write whose path between the nodes helps to explain a case.
fn traced_writes(case: &TxnCase) -> impl Iterator<Item = (Value, Value)> {
    let last = intermediate_read(case).map(|(_, key, _, last)| (key, last));
    reads(case).into_iter().map(|(_, key, value)| (key, value)).chain(last)
}

/// Returns a hint if another node sent one of a transaction's intermediate writes to the reader's node.
fn partial_transaction_hint(evidence: &Evidence<'_>, traced: &TracedWrites<'_>, case: &TxnCase) -> Option<Hint> {
    let (reader, key, seen, last) = intermediate_read(case)?;
    let node = evidence.node_of(reader);
    let given = |value| {
        traced.get(&key, value)?.journey.first_receipt(node).filter(|receipt| evidence.is_node(&receipt.message.src))
    };
    let FirstReceipt { time: early, message: first } = given(&seen)?;
    let FirstReceipt { time: late, message: next } = given(&last)?;
    let (first, next) = (first.id, next.id);
    let [seen, key, last] = [&seen, &key, &last].map(Value::to_json);
    let is_partial = seen != last && (early, first) <= (late, next);
    let node = node.to_owned();
    is_partial.then_some(Hint::PartOfTransaction { node, key, seen, seen_message: first, last, last_message: next })
}

/// Returns a step that says when the reader's node received the value that the reader missed or should not have seen.
fn given(
    evidence: &Evidence<'_>,
    traced: &TracedWrites<'_>,
    reader: &Op,
    key: &Value,
    value: &Value,
) -> Option<ExplanationStep> {
    let node = evidence.node_of(reader);
    let FirstReceipt { time: at, message: record } =
        traced.get(key, value)?.journey.first_receipt(node).filter(|receipt| evidence.is_node(&receipt.message.src))?;
    let (us, MessageRecord { id, src, .. }) = (evidence.us(at), record);
    let sentence = format!(
        "{node} first received {} for key {} from {src} (`{}`, message {id}), {} it replied to operation {}.",
        value.to_json(),
        key.to_json(),
        record.kind()?,
        if us <= reader.time_us() { "before" } else { "after" },
        reader.index
    );
    Some(ExplanationStep::new(Claim::Had, sentence).at(us).on(node).with([*id]))
}

/// Returns the element of each list at the first index where the two differ.
fn elements_at_fork([one, other]: &[Value; 2]) -> impl Iterator<Item = Value> {
    let elements = |list: &Value| list.items().into_iter().flatten().map(std::borrow::Cow::into_owned).collect();
    let (one, other): (Vec<Value>, Vec<Value>) = (elements(one), elements(other));
    let place = one.iter().zip(&other).position(|(a, b)| a != b);
    place.map(|place| [one[place].clone(), other[place].clone()]).into_iter().flatten()
}

/// Returns a step that shows where two lists diverge.
fn fork(lists: &[Value; 2]) -> Option<ExplanationStep> {
    let mut parted = elements_at_fork(lists).map(|element| element.to_json());
    Some(StepFact::Fork { elements: [parted.next()?, parted.next()?] }.step())
}

/// Returns the first transaction that read `value` from `key`.
fn reader<'a>(evidence: &Evidence<'a>, key: &Value, value: &Value) -> Option<&'a Op> {
    evidence
        .successes()
        .find(|op| txn_steps(&op.value).any(|step| step.is_read() && step.key == key && step.value == value))
}

/// Returns the transaction that wrote `value` to `key`.
fn writer<'a>(evidence: &Evidence<'a>, key: &Value, value: &Value) -> Option<&'a Op> {
    evidence.successes().find(|op| txn_writes(op).any(|write| write == (key, value)))
}

/// Returns a title if the edge is due to an acknowledged append that no later read contains.
fn lost_append(evidence: &Evidence<'_>, name: &str, op: &Op, edge: &CycleEdge) -> Option<String> {
    let is_list = evidence.workload_data() == Data::Lists;
    let reason = edge.evidence.as_ref().filter(|_| is_list && edge.label == RW && op.kind == OpKind::Ok)?;
    let (key, element) = (&reason.key, reason.next.as_ref()?);
    let later = evidence.operations().filter(|it| it.invocation.index > op.index).filter_map(|it| it.completion);
    let later = later.filter(|end| end.kind == OpKind::Ok).flat_map(|end| txn_steps(&end.value));
    let reads = later.filter(|step| step.is_read() && step.key == key);
    let has = |list: &Value| list.items().is_some_and(|mut items| items.any(|other| *other == *element));
    let mut lists = reads.map(|read| has(read.value)).peekable();
    lists.peek()?;
    let (element, key) = (element.to_json(), key.to_json());
    let at = seconds(op.time_us());
    let title = format!("{name} had appended {element} to key {key} by {at}, but no later read includes it");
    lists.all(|has| !has).then_some(title)
}

/// The paths of some writes through the cluster, each with its key and value.
struct TracedWrites<'a>(Vec<((Value, Value), TracedValue<'a>)>);

impl<'a> TracedWrites<'a> {
    /// Traces all writes in a single pass over the journal, so that further explanations add little time.
    fn of(evidence: &Evidence<'a>, wanted: impl IntoIterator<Item = (Value, Value)>) -> Self {
        let wanted: Vec<_> = wanted.into_iter().collect();
        if wanted.is_empty() {
            return Self(Vec::new());
        }
        let mut adds = vec![Vec::new(); wanted.len()];
        for pair in evidence.operations() {
            let own: Vec<_> = txn_writes(pair.invocation).collect();
            for ((key, value), adds) in wanted.iter().zip(&mut adds) {
                if own.contains(&(key, value)) {
                    adds.push(pair);
                }
            }
        }
        let keyed: Vec<_> = wanted.iter().map(|(key, value)| TracedItem::keyed(key, value)).collect();
        Self(wanted.into_iter().zip(TracedValue::trace_all(evidence, written_items, &keyed, &adds)).collect())
    }

    /// Returns the path of a wanted write, or `None` if no transaction requested that write.
    fn get(&self, key: &Value, value: &Value) -> Option<&TracedValue<'a>> {
        let (_, traced) = self.0.iter().find(|((at, written), _)| (at, written) == (key, value))?;
        Some(traced).filter(|traced| !traced.adds.is_empty())
    }
}

/// Traces a value that a transaction wrote. Returns `None` if no transaction wrote it.
pub(super) fn explain_value(evidence: &Evidence<'_>, key: &Value, value: &Value) -> Option<Explanation> {
    let traced = TracedWrites::of(evidence, [(key.clone(), value.clone())]);
    let path = traced.get(key, value)?.explain_path(evidence, &value.to_json());
    Some(Explanation { key: Some(key.to_json()), ..path })
}
