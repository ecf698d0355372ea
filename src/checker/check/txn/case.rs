//! Individual cases of transaction anomalies, with their results in Elle's format and their explanations.

use std::borrow::Cow;

use super::anomaly::{Anomaly, CycleRule};
use super::cycles::CycleSearchTimeout;
use super::graph::{PROCESS, REALTIME, RW, WR, WW};
use super::transactions::{Transactions, TxnWorkload};
use crate::check::quoted;
use crate::edn::Value;
use crate::history::{Op, OpKind};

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
    Read { op: Op, place: usize, fault: ReadAnomaly },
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
    /// The indices of the relevant steps in the earlier and the later transaction.
    pub steps: [Option<usize>; 2],
}

impl EdgeEvidence {
    /// Creates evidence from interned key and value IDs.
    pub(super) fn new(
        transactions: &Transactions,
        key: u32,
        versions: [Option<u32>; 2],
        steps: [Option<usize>; 2],
    ) -> Self {
        let [value, next] = versions.map(|version| version.map(|value| transactions.value(value).clone()));
        Self { key: transactions.key(key).clone(), value, next, steps }
    }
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

const fn name_of(label: u8) -> &'static str {
    match label {
        WW => "ww",
        WR => "wr",
        RW => "rw",
        PROCESS => "process",
        _ => "realtime",
    }
}

impl TxnCase {
    pub(super) fn to_edn(&self, anomaly: Anomaly, workload: TxnWorkload) -> Value {
        let ellipsis = || Value::Symbol("...".into());
        let entries = match self {
            Self::EmptyGraph => return true.into(),
            Self::SearchTimeout(unsearched) => return Value::str(unsearched.to_string()),
            Self::Cycle(cycle) => cycle.to_edn(anomaly, workload),
            Self::Component(component) => component.to_edn(anomaly),
            Self::Read { op, place: index, fault } => {
                [vec![("op", op.to_value()), ("mop", step(op, *index))], fault.to_edn()].concat()
            }
            Self::IncompatibleOrder { key, values } => {
                vec![("key", key.clone()), ("values", Value::Vector(values.to_vec()))]
            }
            Self::DirtyUpdate { key, values, aborted, writer } => {
                let between = Value::Vector(vec![aborted.to_value(), ellipsis(), writer.to_value()]);
                vec![("key", key.clone()), ("values", values.clone()), ("txns", between)]
            }
            Self::LostUpdate { key, value, txns } => {
                let txns = Value::Vector(txns.iter().map(Op::to_value).collect());
                vec![("key", key.clone()), ("value", value.clone()), ("txns", txns)]
            }
            Self::CyclicVersions { key, values } => {
                let sources = Value::Vector(["initial-state", "wfr-keys"].map(Value::keyword).into());
                vec![("key", key.clone()), ("scc", Value::Set(values.clone())), ("sources", sources)]
            }
            Self::MismatchedReply { op, requested, .. } => vec![("op", op.to_value()), ("asked", requested.clone())],
        };
        Value::record(entries)
    }

    /// Returns the lines that explain this case.
    pub(super) fn lines(&self, anomaly: Anomaly, workload: TxnWorkload) -> Vec<String> {
        let line = match self {
            Self::EmptyGraph => return Vec::new(),
            Self::SearchTimeout(unsearched) => unsearched.to_string(),
            Self::Cycle(cycle) => return cycle.lines(),
            Self::Component(component) => return component.lines(),
            Self::Read { op, place: index, fault } => {
                let Parts { key, value, .. } = parts(&step(op, *index));
                let what = fault.in_words(anomaly, workload);
                format!("{}, step {}: the read of key {key} returned {value}, {what}", name(op), index + 1)
            }
            Self::IncompatibleOrder { key, values: [one, other] } => format!(
                "key {} was read as {} and as {}, and neither list is a prefix of the other",
                quoted(key),
                quoted(one),
                quoted(other)
            ),
            Self::DirtyUpdate { key, aborted, writer, .. } => format!(
                "{} appended to key {} on top of an append by {}, which was aborted",
                name(writer),
                quoted(key),
                name(aborted)
            ),
            Self::LostUpdate { key, value, txns } => {
                let (key, value) = (quoted(key), quoted(value));
                let first = format!(
                    "these transactions all read {value} from key {key} and then updated it, so an update was lost:"
                );
                return std::iter::once(first).chain(txns.iter().map(|op| format!("  {}", name(op)))).collect();
            }
            Self::CyclicVersions { key, values } => {
                let (values, key) = (quoted(&Value::Set(values.clone())), quoted(key));
                if anomaly == Anomaly::ConflictingOrder {
                    format!(
                        "no single order of the values {values} of key {key} is consistent with the \
                         observations of every process"
                    )
                } else {
                    format!("the values {values} of key {key} overwrote each other in a cycle")
                }
            }
            Self::MismatchedReply { op, requested, wrong } => return changed(op, requested, wrong, workload),
        };
        vec![line]
    }
}

impl ReadAnomaly {
    fn to_edn(&self) -> Vec<(&'static str, Value)> {
        match self {
            Self::Dirty { writer, element, .. } => {
                let element = element.clone().map(|element| ("element", element));
                std::iter::once(("writer", writer.to_value())).chain(element).collect()
            }
            Self::Duplicates(counts) => {
                let counts = counts.iter().map(|(element, count)| (element.clone(), Value::count(*count)));
                vec![("duplicates", Value::Map(counts.collect()))]
            }
            Self::Internal { expected, whole } => {
                let end = expected.items().into_iter().flatten().map(Cow::into_owned);
                let end = || std::iter::once(Value::Symbol("...".into())).chain(end).collect();
                vec![("expected", if *whole { expected.clone() } else { end() })]
            }
            Self::Future(element) => vec![("element", element.clone())],
            Self::Invented { key, value } => vec![("key", key.clone()), ("value", value.clone())],
            Self::AfterNil => vec![("expected", Value::Nil)],
            Self::Premature { value, writer } => vec![("value", value.clone()), ("writer", writer.to_value())],
            Self::Missed { value, source } => vec![("value", value.clone()), ("source", source.to_value())],
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "all other anomalies name the writer")]
    fn in_words(&self, anomaly: Anomaly, workload: TxnWorkload) -> String {
        match self {
            Self::Dirty { own: true, .. } => {
                "an intermediate write in the transaction's own request, which the reply does not match".to_owned()
            }
            Self::Dirty { writer, .. } if anomaly == Anomaly::G1b => {
                let later_write =
                    if workload.is_list() { "later appended to the key again" } else { "later overwrote it" };
                let later_write =
                    if writer.kind == OpKind::Ok { later_write } else { "requested a later write to the key" };
                format!("an intermediate state of {}, which {later_write}", name(writer))
            }
            Self::Dirty { writer, element, .. } => {
                let element = element.as_ref().map(|element| format!("including the element {}", quoted(element)));
                let element = element.unwrap_or_else(|| "a value".to_owned());
                format!("{element} written by {}, which was aborted", name(writer))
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
                format!("but {} was written only later, by {}", quoted(value), name(writer))
            }
            Self::Missed { value, source } => {
                let (value, source) = (quoted(value), name(source));
                match anomaly {
                    Anomaly::ReorderedAppend => {
                        format!("but one of these elements must be preceded by {value}, from {source}")
                    }
                    Anomaly::NonmonotonicRead => format!("which misses the value {value} read by {source}"),
                    Anomaly::StaleRead => {
                        format!("which misses the value {value}, already acknowledged or read by {source}")
                    }
                    _ => format!("which misses the value {value} written by {source}"),
                }
            }
        }
    }
}

impl TxnCycle {
    fn to_edn(&self, anomaly: Anomaly, workload: TxnWorkload) -> Vec<(&'static str, Value)> {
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
        let short = |index: usize| format!("T{}", index % count.max(1) + 1);
        let order: Vec<_> = (0..=count).map(short).collect();
        let size = if count == 1 { "one transaction".to_owned() } else { format!("{count} transactions") };
        let mut lines = vec![format!("{}, a cycle of {size}", order.join(" < "))];
        lines.extend(
            self.transactions.iter().enumerate().map(|(index, op)| format!("{} is {}", short(index), name(op))),
        );
        lines.extend(self.edges.iter().enumerate().map(|(index, edge)| {
            let (a, b) = (short(index), short(index + 1));
            let ops = [index, index + 1].map(|index| &self.transactions[index % count]);
            format!("{a} < {b}: {}", edge.describe([&a, &b], ops))
        }));
        lines
    }
}

impl CycleEdge {
    fn to_edn(&self, from: &Op, workload: TxnWorkload) -> Value {
        let kind = ("type", Value::keyword(name_of(self.label)));
        match (self.label, &self.evidence) {
            (REALTIME, _) => Value::record([kind, ("a'", from.to_value()), ("b", self.target_invocation.to_value())]),
            (PROCESS, _) => Value::record([kind, ("process", from.process.to_value())]),
            (_, None) => Value::record([kind]),
            (label, Some(EdgeEvidence { key, value, next, steps })) => {
                let initial = || if workload.is_list() { Value::keyword("elle.list-append/init") } else { Value::Nil };
                let index = |index: Option<usize>| index.map_or(Value::Nil, Value::count);
                let mut entries = vec![("key", key.clone()), ("value", value.clone().unwrap_or_else(initial))];
                entries.extend(next.clone().map(|next| ("value'", next)));
                let first = workload.is_list() || label == WR;
                entries.insert(if first { 0 } else { entries.len() }, kind);
                entries.extend([("a-mop-index", index(steps[0])), ("b-mop-index", index(steps[1]))]);
                Value::record(entries)
            }
        }
    }

    /// Returns the dependency type as it is named in the results.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        name_of(self.label)
    }

    /// Explains why the transaction named `a` must precede the one named `b`, quoting the relevant steps from `ops`.
    pub fn describe(&self, [a, b]: [&str; 2], ops: [&Op; 2]) -> String {
        let Some(EdgeEvidence { key, value, next, steps }) = &self.evidence else {
            return match self.label {
                REALTIME => format!("{a} completed before {b} was invoked"),
                PROCESS => format!("The same process executed {a} before {b}"),
                _ => format!("{b} depends on {a}"),
            };
        };
        let shown = |of: usize| steps[of].map(|index| format!(" in step {}", quoted(&step(ops[of], index))));
        let [a_step, b_step] = [0, 1].map(|of| shown(of).unwrap_or_default());
        let [key, old, new] = [Some(key), value.as_ref(), next.as_ref()].map(|it| it.map_or("nothing".into(), quoted));
        let precedes = format!("the history implies that this version precedes the value {new} that {b} wrote{b_step}");
        match self.label {
            WW => format!("{a} wrote {old} to key {key}{a_step}, and {precedes}"),
            WR => format!("{a} wrote {old} to key {key}{a_step}, and {b} read it{b_step}"),
            _ if value == next => {
                format!("{a} read {old} from key {key}{a_step}, and {b} read the same value before writing it")
            }
            _ if value.is_none() => {
                format!("{a} found key {key} empty{a_step}, and {b} wrote {new} to it{b_step}")
            }
            _ => format!("{a} observed {old} as the latest value of key {key}{a_step}, and {precedes}"),
        }
    }
}

impl Component {
    fn to_edn(&self, anomaly: Anomaly) -> Vec<(&'static str, Value)> {
        let CycleRule { model, labels, extended_by_rw, .. } = self.rule;
        let names = [WW, WR, RW, PROCESS, REALTIME].into_iter().filter(|label| labels & label != 0).map(name_of);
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
        std::iter::once(first).chain(self.first.iter().map(name)).collect()
    }
}

/// Explains how a reply differs from its request.
fn changed(op: &Op, requested: &Value, wrong: &[usize], workload: TxnWorkload) -> Vec<String> {
    let count = |value: &Value| value.items().map_or(0, |steps| steps.len());
    let (requested_count, replied) = (count(requested), count(&op.value));
    let mut lines = vec![format!("{} is the reply to the request {}", name(op), quoted(requested))];
    if requested_count != replied {
        let steps = if replied == 1 { "step" } else { "steps" };

        lines.push(format!("the reply has {replied} {steps}, but the request has {requested_count}"));
    }
    // A missing step shifts all later steps, so only the first difference is meaningful.
    let listed = if requested_count == replied { MAX_STEPS_LISTED } else { 1 };
    let difference = |index: &usize| {
        let (request, reply) = (parts(&step_of(requested, *index)), parts(&step(op, *index)));
        let (is_read, was_read) = (request.is_read, reply.is_read);
        let (verb, noun) = if workload.is_list() { ("append", "an append") } else { ("write", "a write") };
        let target = if request.key == reply.key { "it".to_owned() } else { format!("key {}", reply.key) };
        let requested = if is_read {
            format!("read key {}", request.key)
        } else {
            format!("{verb} {} to key {}", request.value, request.key)
        };
        let replied =
            if was_read { format!("a read of {target}") } else { format!("{noun} of {} to {target}", reply.value) };
        format!("step {}: the request was to {requested}, but the reply has {replied}", index + 1)
    };
    lines.extend(wrong.iter().take(listed).map(difference));
    if requested_count == replied && wrong.len() > listed {
        let more = wrong.len() - listed;
        lines.push(format!("and {more} more {}", if more == 1 { "step" } else { "steps" }));
    }
    lines
}

/// A micro-operation with its key and value formatted for display.
struct Parts {
    is_read: bool,
    key: String,
    value: String,
}

fn parts(step: &Value) -> Parts {
    let part = |index: usize| step_of(step, index);
    Parts { is_read: part(0).as_keyword() == Some("r"), key: quoted(&part(1)), value: quoted(&part(2)) }
}

/// Returns an element of a list, or nil if the index is out of range.
fn step_of(steps: &Value, index: usize) -> Value {
    steps.items().and_then(|mut steps| steps.nth(index)).map_or(Value::Nil, Cow::into_owned)
}

/// Returns one micro-operation of a transaction.
fn step(op: &Op, index: usize) -> Value {
    step_of(&op.value, index)
}

/// Identifies a transaction for users by its process, history index and micro-operations.
fn name(op: &Op) -> String {
    format!("process {}'s transaction {} {}", op.process.to_value(), op.index, quoted(&op.value))
}
