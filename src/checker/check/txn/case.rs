//! Individual cases of transaction anomalies, with their results in Elle's format and their explanations.

use std::borrow::Cow;

use super::anomaly::{Anomaly, CycleRule};
use super::cycles::CycleSearchTimeout;
use super::graph::{PROCESS, REALTIME, RW, WR, WW};
use super::transactions::TxnWorkload;
use crate::check::quoted;
use crate::edn::Value;
use crate::history::{Op, OpKind, TxnStep, txn_steps};
use crate::words::counted;

/// The maximum number of mismatched steps that are listed for one reply.
const MAX_STEPS_LISTED: usize = 4;

/// One case of an anomaly. Transactions are represented by their completions, and steps (micro-operations) are indexed
/// from 0.
#[allow(missing_docs, reason = "the fields are described on the variants and named after the keys in the results")]
#[derive(Debug, Clone, PartialEq)]
pub enum TxnCase {
    /// No transaction depends on another.
    EmptyGraph,
    /// The cycle search timed out. Holds the progress that it had made.
    SearchTimeout(CycleSearchTimeout),
    /// A dependency cycle.
    Cycle(TxnCycle),
    /// A strongly connected component, which must contain a cycle.
    Component(Component),
    /// A read that returned an illegal value.
    Read { op: Op, mop_index: usize, fault: ReadAnomaly },
    /// Two reads of a key in which neither list is a prefix of the other.
    IncompatibleOrder { key: Value, values: [Value; 2] },
    /// An acknowledged append that follows an aborted append in the same list.
    DirtyUpdate { key: Value, values: Value, aborted: Op, writer: Op },
    /// Transactions that read the same value and overwrote it.
    LostUpdate { key: Value, value: Value, txns: Vec<Op> },
    /// Values of a key whose version order is cyclic, as inferred from overwrites or from what processes observed.
    CyclicVersions { key: Value, values: Vec<Value> },
    /// A reply that does not match its request. `wrong` holds the indices of the steps that differ.
    MismatchedReply { op: Op, requested: Value, wrong: Vec<usize> },
}

/// The reason why a read is illegal.
#[allow(missing_docs, reason = "the fields are described on the variants and named after the keys in the results")]
#[derive(Debug, Clone, PartialEq)]
pub enum ReadAnomaly {
    /// The value comes from an aborted or intermediate write. `own` is set if the write is in the reader's own request.
    Dirty { writer: Op, element: Option<Value>, own: bool },
    /// The list contains duplicate elements, given here with their counts.
    Duplicates(Vec<(Value, usize)>),
    /// The read contradicts earlier steps of its transaction, which imply the value `expected`. Unless `whole` is set,
    /// `expected` is only a suffix of the list.
    Internal { expected: Value, whole: bool },
    /// The list contains an element that the same transaction does not append until later.
    Future(Value),
    /// The value was never written.
    Invented { key: Value, value: Value },
    /// The read returned a value, although the transaction's previous step on the key read nil.
    AfterNil,
    /// The read misses a value that it must see. `source` is the transaction that wrote or read that value.
    Missed { value: Value, source: Op },
    /// The value's write was invoked only after the read.
    Premature { value: Value, writer: Op },
}

/// A cycle of transactions.
#[derive(Debug, Clone, PartialEq)]
pub struct TxnCycle {
    /// Each transaction must precede the next, and the last must precede the first.
    pub transactions: Vec<Op>,
    /// The edge from each transaction to the next.
    pub edges: Vec<CycleEdge>,
}

/// The edge from a transaction to the next one in a cycle.
#[derive(Debug, Clone, PartialEq)]
pub struct CycleEdge {
    /// The dependency type, such as [`RW`] or [`REALTIME`].
    pub label: u8,
    /// The evidence for a data dependency, or `None` for a process or real-time edge.
    pub evidence: Option<EdgeEvidence>,
    /// The invocation of the later transaction.
    pub target_invocation: Op,
}

/// The key, versions and steps that prove a data dependency.
#[derive(Debug, Clone, PartialEq)]
pub struct EdgeEvidence {
    /// The key that both transactions accessed.
    pub key: Value,
    /// The version that the earlier transaction read or wrote, or `None` for the initial state.
    pub value: Option<Value>,
    /// The version that the later transaction wrote in place of `value`, if any.
    pub next: Option<Value>,
    /// The index of the relevant step in the earlier transaction.
    pub source_step: Option<usize>,
    /// The index of the relevant step in the later transaction.
    pub target_step: Option<usize>,
}

/// A strongly connected component of transactions.
#[derive(Debug, Clone, PartialEq)]
pub struct Component {
    /// The rule that the component violates.
    pub(super) rule: &'static CycleRule,
    /// The history indices of the transactions' completions, sorted.
    pub indices: Vec<u64>,
    /// The first few transactions, as examples.
    pub first: Vec<Op>,
}

const fn label_name(label: u8) -> &'static str {
    match label {
        WW => "ww",
        WR => "wr",
        RW => "rw",
        PROCESS => "process",
        _ => "realtime",
    }
}

impl TxnCase {
    /// Converts the case to Elle's format.
    pub(super) fn to_edn(&self, anomaly: Anomaly, workload: TxnWorkload) -> Value {
        let entries = match self {
            Self::EmptyGraph => return true.into(),
            Self::SearchTimeout(unsearched) => return Value::str(unsearched.to_string()),
            Self::Cycle(cycle) => cycle.to_edn(anomaly, workload),
            Self::Component(component) => component.to_edn(anomaly),
            Self::Read { op, mop_index, fault } => {
                let mut entries = vec![("op", op.to_value()), ("mop", step_value(op, *mop_index))];
                entries.extend(fault.to_edn());
                entries
            }
            Self::IncompatibleOrder { key, values } => {
                vec![("key", key.clone()), ("values", Value::Vector(values.to_vec()))]
            }
            Self::DirtyUpdate { key, values, aborted, writer } => {
                let txns = Value::Vector(vec![aborted.to_value(), ellipsis(), writer.to_value()]);
                vec![("key", key.clone()), ("values", values.clone()), ("txns", txns)]
            }
            Self::LostUpdate { key, value, txns } => {
                let txns = Value::Vector(txns.iter().map(Op::to_value).collect());
                vec![("key", key.clone()), ("value", value.clone()), ("txns", txns)]
            }
            Self::CyclicVersions { key, values } => {
                // These are Elle's names for the rules that nil comes first and that writes follow reads.
                let sources = Value::Vector(["initial-state", "wfr-keys"].map(Value::keyword).into());
                vec![("key", key.clone()), ("scc", Value::Set(values.clone())), ("sources", sources)]
            }
            Self::MismatchedReply { op, requested, .. } => vec![("op", op.to_value()), ("asked", requested.clone())],
        };
        Value::record(entries)
    }

    /// Returns the lines that explain this case.
    pub(super) fn lines(&self, anomaly: Anomaly, workload: TxnWorkload) -> Vec<String> {
        match self {
            Self::EmptyGraph => Vec::new(),
            Self::SearchTimeout(unsearched) => vec![unsearched.to_string()],
            Self::Cycle(cycle) => cycle.lines(),
            Self::Component(component) => component.lines(),
            Self::Read { op, mop_index, fault } => {
                vec![describe_read(op, *mop_index, &fault.in_words(anomaly, workload))]
            }
            Self::IncompatibleOrder { key, values: [one, other] } => vec![format!(
                "key {} was read as {} and as {}, and neither list is a prefix of the other",
                quoted(key),
                quoted(one),
                quoted(other)
            )],
            Self::DirtyUpdate { key, aborted, writer, .. } => vec![format!(
                "{} appended to key {} on top of an append by {}, which was aborted",
                txn_name(writer),
                quoted(key),
                txn_name(aborted)
            )],
            Self::LostUpdate { key, value, txns } => lost_update_lines(key, value, txns),
            Self::CyclicVersions { key, values } => vec![describe_cyclic_versions(anomaly, key, values)],
            Self::MismatchedReply { op, requested, wrong } => mismatch_lines(op, requested, wrong, workload),
        }
    }
}

impl ReadAnomaly {
    /// Returns the entries that the anomaly adds to its case in the results.
    fn to_edn(&self) -> Vec<(&'static str, Value)> {
        match self {
            Self::Dirty { writer, element: None, .. } => vec![("writer", writer.to_value())],
            Self::Dirty { writer, element: Some(element), .. } => {
                vec![("writer", writer.to_value()), ("element", element.clone())]
            }
            Self::Duplicates(counts) => {
                let counts = counts.iter().map(|(element, count)| (element.clone(), Value::count(*count)));
                vec![("duplicates", Value::Map(counts.collect()))]
            }
            Self::Internal { expected, whole: true } => vec![("expected", expected.clone())],
            Self::Internal { expected, whole: false } => {
                let suffix = expected.items().into_iter().flatten().map(Cow::into_owned);
                vec![("expected", std::iter::once(ellipsis()).chain(suffix).collect())]
            }
            Self::Future(element) => vec![("element", element.clone())],
            Self::Invented { key, value } => vec![("key", key.clone()), ("value", value.clone())],
            Self::AfterNil => vec![("expected", Value::Nil)],
            Self::Premature { value, writer } => vec![("value", value.clone()), ("writer", writer.to_value())],
            Self::Missed { value, source } => vec![("value", value.clone()), ("source", source.to_value())],
        }
    }

    /// Returns the clause that completes the sentence "the read of key K returned V, …".
    fn in_words(&self, anomaly: Anomaly, workload: TxnWorkload) -> String {
        match self {
            Self::Dirty { own: true, .. } => {
                "an intermediate write in the transaction's own request, which the reply does not match".to_owned()
            }
            Self::Dirty { writer, .. } if anomaly == Anomaly::G1b => describe_intermediate_state(writer, workload),
            Self::Dirty { writer, element: Some(element), .. } => {
                format!("including the element {} written by {}, which was aborted", quoted(element), txn_name(writer))
            }
            Self::Dirty { writer, element: None, .. } => {
                format!("a value written by {}, which was aborted", txn_name(writer))
            }
            Self::Duplicates(_) => "which contains a duplicate element".to_owned(),
            Self::Internal { expected, whole: true } => {
                format!("but the transaction's earlier steps imply {}", quoted(expected))
            }
            Self::Internal { expected, whole: false } => {
                let end: Vec<_> = expected.items().into_iter().flatten().map(|element| quoted(&element)).collect();
                format!("but the transaction's earlier appends mean that the list must end with {}", end.join(", "))
            }
            Self::Future(_) => "which contains an element that the transaction only appends later".to_owned(),
            Self::Invented { value, .. } => format!("but {} was never written to that key", quoted(value)),
            Self::AfterNil => {
                "but the transaction had just read null from that key and had not written to it since".to_owned()
            }
            Self::Premature { value, writer } => {
                format!("but {} was written only later, by {}", quoted(value), txn_name(writer))
            }
            Self::Missed { value, source } => describe_missed_value(anomaly, value, source),
        }
    }
}

/// Says why the state that a read observed is not the final state of its `writer`.
fn describe_intermediate_state(writer: &Op, workload: TxnWorkload) -> String {
    let later_write = if writer.kind != OpKind::Ok {
        "requested a later write to the key"
    } else if workload.is_list() {
        "later appended to the key again"
    } else {
        "later overwrote it"
    };
    format!("an intermediate state of {}, which {later_write}", txn_name(writer))
}

/// Says which value a read missed. `source` is the transaction that wrote or read the value.
#[expect(clippy::wildcard_enum_match_arm, reason = "all other anomalies name the writer")]
fn describe_missed_value(anomaly: Anomaly, value: &Value, source: &Op) -> String {
    let value = quoted(value);
    let source = txn_name(source);
    match anomaly {
        Anomaly::ReorderedAppend => format!("but one of these elements must be preceded by {value}, from {source}"),
        Anomaly::NonmonotonicRead => format!("which misses the value {value} read by {source}"),
        Anomaly::StaleRead => format!("which misses the value {value}, already acknowledged or read by {source}"),
        _ => format!("which misses the value {value} written by {source}"),
    }
}

impl TxnCycle {
    fn to_edn(&self, anomaly: Anomaly, workload: TxnWorkload) -> Vec<(&'static str, Value)> {
        // Elle repeats the first transaction at the end of a cycle.
        let ops = self.transactions.iter().chain(self.transactions.first()).map(Op::to_value);
        let steps = self.transactions.iter().zip(&self.edges).map(|(op, edge)| edge.to_edn(op, workload));
        vec![
            ("cycle", Value::Vector(ops.collect())),
            ("steps", Value::List(steps.collect())),
            ("type", Value::keyword(anomaly.name())),
        ]
    }

    /// Explains the cycle: names the transactions T1, T2 and so on, then gives the evidence for each edge.
    fn lines(&self) -> Vec<String> {
        let count = self.transactions.len();
        let aliases: Vec<_> = (1..=count).map(|number| format!("T{number}")).collect();
        let size = if count == 1 { "one transaction".to_owned() } else { format!("{count} transactions") };
        let mut lines = vec![format!("{} < T1, a cycle of {size}", aliases.join(" < "))];

        for (alias, op) in aliases.iter().zip(&self.transactions) {
            lines.push(format!("{alias} is {}", txn_name(op)));
        }
        for (from, edge) in self.edges.iter().enumerate() {
            let to = (from + 1) % count;
            let ops = [&self.transactions[from], &self.transactions[to]];
            let reason = edge.describe([&aliases[from], &aliases[to]], ops);
            lines.push(format!("{} < {}: {reason}", aliases[from], aliases[to]));
        }
        lines
    }
}

impl EdgeEvidence {
    /// Converts a data dependency with this evidence to Elle's format.
    fn to_edn(&self, label: u8, workload: TxnWorkload) -> Value {
        let value = match &self.value {
            Some(value) => value.clone(),
            None if workload.is_list() => Value::keyword("elle.list-append/init"),
            None => Value::Nil,
        };
        let mut entries = vec![("key", self.key.clone()), ("value", value)];
        if let Some(next) = &self.next {
            entries.push(("value'", next.clone()));
        }

        // Elle puts the type first, except in the ww and rw edges of registers.
        let type_entry = ("type", Value::keyword(label_name(label)));
        if workload.is_list() || label == WR {
            entries.insert(0, type_entry);
        } else {
            entries.push(type_entry);
        }

        entries.push(("a-mop-index", self.source_step.map_or(Value::Nil, Value::count)));
        entries.push(("b-mop-index", self.target_step.map_or(Value::Nil, Value::count)));
        Value::record(entries)
    }
}

impl CycleEdge {
    /// Converts the edge, which leaves the transaction `from`, to Elle's format.
    fn to_edn(&self, from: &Op, workload: TxnWorkload) -> Value {
        let kind = ("type", Value::keyword(self.kind()));
        match (self.label, &self.evidence) {
            (REALTIME, _) => Value::record([kind, ("a'", from.to_value()), ("b", self.target_invocation.to_value())]),
            (PROCESS, _) => Value::record([kind, ("process", from.process.to_value())]),
            (_, None) => Value::record([kind]),
            (label, Some(evidence)) => evidence.to_edn(label, workload),
        }
    }

    /// Returns the dependency type as it is named in the results.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        label_name(self.label)
    }

    /// Explains why the transaction named `a` must precede the one named `b`, quoting the relevant step of each.
    pub fn describe(&self, [a, b]: [&str; 2], [a_op, b_op]: [&Op; 2]) -> String {
        let Some(EdgeEvidence { key, value, next, source_step, target_step }) = &self.evidence else {
            return match self.label {
                REALTIME => format!("{a} completed before {b} was invoked"),
                PROCESS => format!("The same process executed {a} before {b}"),
                _ => format!("{b} depends on {a}"),
            };
        };

        let a_step = step_citation(a_op, *source_step);
        let b_step = step_citation(b_op, *target_step);
        let key = quoted(key);
        let old = value.as_ref().map_or("nothing".into(), quoted);
        let new = next.as_ref().map_or("nothing".into(), quoted);
        let order_clause =
            format!("the history implies that this version precedes the value {new} that {b} wrote{b_step}");

        match self.label {
            WW => format!("{a} wrote {old} to key {key}{a_step}, and {order_clause}"),
            WR => format!("{a} wrote {old} to key {key}{a_step}, and {b} read it{b_step}"),
            // In an rw edge, `b` overwrote the version that `a` read.
            RW if value == next => {
                format!("{a} read {old} from key {key}{a_step}, and {b} read the same value before writing it")
            }
            RW if value.is_none() => {
                format!("{a} found key {key} empty{a_step}, and {b} wrote {new} to it{b_step}")
            }
            RW => format!("{a} observed {old} as the latest value of key {key}{a_step}, and {order_clause}"),
            _ => unreachable!("only ww, wr and rw edges have evidence"),
        }
    }
}

impl Component {
    /// Returns the entries of a `-cycle-exists` case in Elle's format.
    fn to_edn(&self, anomaly: Anomaly) -> Vec<(&'static str, Value)> {
        let CycleRule { model, labels, extended_by_rw, .. } = self.rule;
        let names = [WW, WR, RW, PROCESS, REALTIME].into_iter().filter(|label| labels & label != 0).map(label_name);
        let union = Value::Vector(std::iter::once("union").chain(names).map(Value::keyword).collect());
        let subgraph = if *extended_by_rw {
            Value::Vector(vec![Value::keyword("extension"), union, Value::keyword("rw")])
        } else {
            union
        };

        let indices = self.indices.iter().map(|index| Value::Int(index.cast_signed()));
        vec![
            ("type", Value::keyword(anomaly.name())),
            ("not", Value::keyword(model)),
            ("subgraph", subgraph),
            ("scc-size", Value::count(self.indices.len())),
            ("scc", Value::Set(indices.collect())),
        ]
    }

    fn lines(&self) -> Vec<String> {
        let first = format!("there is a cycle among {} transactions, including:", self.indices.len());
        std::iter::once(first).chain(self.first.iter().map(txn_name)).collect()
    }
}

/// Describes the read at step `index` of a transaction. `objection` is a clause that says why the result is illegal.
fn describe_read(op: &Op, index: usize, objection: &str) -> String {
    let read = nth_step(&op.value, index);
    let key = quoted(read.key);
    let value = quoted(read.value);
    format!("{}, step {}: the read of key {key} returned {value}, {objection}", txn_name(op), index + 1)
}

fn lost_update_lines(key: &Value, value: &Value, updaters: &[Op]) -> Vec<String> {
    let mut lines = vec![format!(
        "these transactions all read {} from key {} and then updated it, so an update was lost:",
        quoted(value),
        quoted(key)
    )];
    lines.extend(updaters.iter().map(|op| format!("  {}", txn_name(op))));
    lines
}

fn describe_cyclic_versions(anomaly: Anomaly, key: &Value, values: &[Value]) -> String {
    let key = quoted(key);
    let values = quoted(&Value::Set(values.to_vec()));
    if anomaly == Anomaly::ConflictingOrder {
        format!(
            "no single order of the values {values} of key {key} is consistent with the observations of every process"
        )
    } else {
        format!("the values {values} of key {key} overwrote each other in a cycle")
    }
}

/// Explains how a reply differs from its request. `wrong_steps` holds the indices of the steps that differ.
fn mismatch_lines(reply: &Op, request: &Value, wrong_steps: &[usize], workload: TxnWorkload) -> Vec<String> {
    let describe_step = |&index: &usize| {
        let difference = describe_mismatched_step(nth_step(request, index), nth_step(&reply.value, index), workload);
        format!("step {}: {difference}", index + 1)
    };
    let request_len = txn_steps(request).count();
    let reply_len = txn_steps(&reply.value).count();

    let mut lines = vec![format!("{} is the reply to the request {}", txn_name(reply), quoted(request))];
    if request_len == reply_len {
        lines.extend(wrong_steps.iter().take(MAX_STEPS_LISTED).map(describe_step));
        if wrong_steps.len() > MAX_STEPS_LISTED {
            lines.push(format!("and {}", counted(wrong_steps.len() - MAX_STEPS_LISTED, "more step")));
        }
    } else {
        lines.push(format!("the reply has {}, but the request has {request_len}", counted(reply_len, "step")));
        // A missing step shifts all later steps, so only the first difference is meaningful.
        lines.extend(wrong_steps.first().map(describe_step));
    }
    lines
}

/// Contrasts a requested step with the step that the reply has in its place.
fn describe_mismatched_step(requested: TxnStep<'_>, replied: TxnStep<'_>, workload: TxnWorkload) -> String {
    let (write_verb, write_noun) = match workload {
        TxnWorkload::Append => ("append", "an append"),
        TxnWorkload::Register => ("write", "a write"),
    };

    let requested_key = quoted(requested.key);
    let request = if requested.is_read() {
        format!("read key {requested_key}")
    } else {
        format!("{write_verb} {} to key {requested_key}", quoted(requested.value))
    };

    let replied_key = quoted(replied.key);
    let target = if replied_key == requested_key { "it".to_owned() } else { format!("key {replied_key}") };
    let reply = if replied.is_read() {
        format!("a read of {target}")
    } else {
        format!("{write_noun} of {} to {target}", quoted(replied.value))
    };
    format!("the request was to {request}, but the reply has {reply}")
}

/// Returns one step of a transaction that the checker has parsed.
fn nth_step(transaction: &Value, index: usize) -> TxnStep<'_> {
    txn_steps(transaction).nth(index).expect("a case refers only to well-formed steps")
}

/// Returns one step of a transaction as it is written in the history, or nil if the index is out of range.
fn step_value(op: &Op, index: usize) -> Value {
    op.value.items().and_then(|mut steps| steps.nth(index)).map_or(Value::Nil, Cow::into_owned)
}

/// Returns a phrase such as ` in step ["r",1,null]`, or the empty string if the step is unknown.
fn step_citation(op: &Op, index: Option<usize>) -> String {
    match index {
        Some(index) => format!(" in step {}", quoted(&step_value(op, index))),
        None => String::new(),
    }
}

/// Returns the symbol with which Elle marks omitted elements.
fn ellipsis() -> Value {
    Value::Symbol("...".into())
}

/// Identifies a transaction for users by its process, history index and micro-operations.
fn txn_name(op: &Op) -> String {
    format!("process {}'s transaction {} {}", op.process.to_value(), op.index, quoted(&op.value))
}
