//! Why a test failed, from the sentence to the message that was lost.
//!
//! From the history, the journal of messages with the fate of each, and the faults, an anomaly becomes an
//! [`Explanation`]: steps that each make one claim, which the journal or the history proves, and hints at known
//! patterns, with their evidence. Everything here is a pure function of the [`Evidence`]; nothing is guessed: where the
//! bodies of messages cannot show a value, the explanation says so.

mod bodies;
mod calls;
mod commits;
mod cost;
mod counters;
mod deaths;
mod evidence;
mod faults;
pub mod file;
mod ids;
mod journey;
mod logs;
mod losses;
mod muted;
mod registers;
mod requests;
mod sets;
mod stuck;
mod sums;
pub mod text;
mod topic;
mod transactions;
pub mod words;

use std::any::Any;

use serde::Serialize;

pub use cost::cost;
pub use deaths::in_one_line as deaths_in_one_line;
pub use evidence::{Evidence, Setting};
pub use faults::{Cut, Faults, Outage, Stop};
pub use stuck::silent_nodes;
pub use text::Line;
pub use topic::Topic;

use crate::check::echo::EchoReport;
use crate::check::{CheckReport, Paragraph, Verdict};
use crate::edn::Value;
use crate::history::{Op, OpKind};
use crate::network::{Fate, Passage};
use crate::workload::Data;
use words::seconds;

/// The maximum number of explanations of a run.
const MAX_EXPLAINED: usize = 100;

/// What stands for a claim that would need all messages.
const NOT_KEPT: &str = "The run is too long for all messages to be kept: what else was sent is not known.";

/// The name of the hint that only the value 0 is affected.
const ZERO: &str = "only 0";

/// How something went wrong, or how a value travelled.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Explanation {
    /// The kind of explanation.
    #[serde(flatten)]
    pub topic: Topic,
    /// What is wrong, in a sentence.
    pub title: String,
    /// The key that the value belongs to, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The value that it is about, as JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// In the order in which they are to be read.
    pub steps: Vec<Step>,
    /// Patterns that it shows.
    pub hints: Vec<Hint>,
    /// Lines that are shown as they are, such as a drawing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub listing: Vec<String>,
    /// The command that shows it again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

/// One step of an explanation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Step {
    /// What it claims.
    #[serde(flatten)]
    pub claim: Claim,
    /// When, in microseconds of the history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_us: Option<i64>,
    /// The node that did it, or to which it happened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The index of the operation in the history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub op: Option<u64>,
    /// The numbers of the messages.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub messages: Vec<u64>,
    /// The claim in words.
    pub sentence: String,
}

/// What a step claims of its time, node, operation and messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "claim", rename_all = "kebab-case")]
pub enum Claim {
    /// The operation is in the history at that time, as this, and the node is the one it was sent to.
    Operation {
        /// `invoke`, `ok`, `fail` or `info`.
        kind: &'static str,
    },
    /// The value of the operation has the value that is explained.
    Has,
    /// The value of the operation lacks the value that is explained.
    Lacks,
    /// The node sent these messages, which carry the value, and all came to the same end.
    Sent {
        /// The receiver.
        to: String,
        /// What became of them; `None` if they were under way at the end.
        #[serde(serialize_with = "fate_name")]
        fate: Option<Fate>,
    },
    /// The node was first given the value at that time, by this message.
    Had,
    /// After that time no message that carries the value was sent to the node, and none that was sent was delivered.
    NotSent,
    /// The node was killed or paused at that time.
    Outage,
    /// Something about the run as a whole.
    Remark,
}

#[expect(clippy::ref_option, clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference to the field")]
fn fate_name<S: serde::Serializer>(fate: &Option<Fate>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(fate.map_or("under-way", Fate::name))
}

/// A known pattern, and what shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Hint {
    /// Its name.
    pub pattern: &'static str,
    /// The evidence.
    pub sentence: String,
}

impl Hint {
    const fn new(pattern: &'static str, sentence: String) -> Self {
        Self { pattern, sentence }
    }
}

impl Explanation {
    /// One without hints, about no single value.
    pub const fn new(topic: Topic, title: String, steps: Vec<Step>) -> Self {
        Self { topic, title, key: None, value: None, steps, hints: Vec::new(), listing: Vec::new(), command: None }
    }

    /// What a checker says of the history alone.
    pub fn of_paragraph(Paragraph { anomaly, title, details, .. }: Paragraph) -> Self {
        Self { listing: details, ..Self::new(Topic::Anomaly(anomaly), title, Vec::new()) }
    }
}

impl Step {
    fn of(claim: Claim, sentence: String) -> Self {
        Self { claim, time_us: None, node: None, op: None, messages: Vec::new(), sentence }
    }

    /// About an operation, which the history records as this.
    fn operation(op: &Op, node: &str, sentence: String) -> Self {
        Self::of(Claim::Operation { kind: op.kind.name() }, sentence).at(op.time / 1_000).on(node).by(op)
    }

    /// The same, where the sentence is made of the node and the time, and ends with the index.
    fn of_op(evidence: &Evidence<'_>, op: &Op, words: impl FnOnce(&str, &str) -> String) -> Self {
        let node = evidence.node_of(op);
        Self::operation(op, node, format!("{} (operation {}).", words(node, &seconds(op.time / 1_000)), op.index))
    }

    /// About a message, and what became of it.
    fn sent(evidence: &Evidence<'_>, passage: &Passage, sentence: String) -> Self {
        let claim = Claim::Sent { to: passage.dest.to_string(), fate: passage.fates.first().map(|(_, fate)| *fate) };
        Self::of(claim, sentence).at(evidence.us(passage.sent)).with([passage.id])
    }

    fn outage(outage: &Outage) -> Self {
        Self::of(Claim::Outage, format!("{}.", outage.in_words())).at(outage.from_us).on(&outage.node)
    }

    /// About the run as a whole.
    pub fn remark(sentence: impl Into<String>) -> Self {
        Self::of(Claim::Remark, sentence.into())
    }

    /// At this time of the history, in microseconds.
    #[must_use]
    pub fn at(mut self, us: i64) -> Self {
        self.time_us = Some(us);
        self
    }

    fn on(mut self, node: &str) -> Self {
        self.node = Some(node.to_owned());
        self
    }

    fn by(mut self, op: &Op) -> Self {
        self.op = Some(op.index);
        self
    }

    /// By time; what has none comes last.
    fn order(&self) -> i64 {
        self.time_us.unwrap_or(i64::MAX)
    }

    fn with(mut self, messages: impl IntoIterator<Item = u64>) -> Self {
        self.messages.extend(messages);
        self
    }
}

/// `acknowledged broadcast 4 (operation 57)`
fn acknowledged(node: &str, op: &Op, what: &str) -> Step {
    let verb = match op.kind {
        OpKind::Ok => "acknowledged",
        OpKind::Fail => "refused",
        OpKind::Info => "gave no clear answer to",
        OpKind::Invoke => "was asked to",
    };
    let sentence = format!("{node} {verb} {} {what} at {} (operation {}).", op.f, seconds(op.time / 1_000), op.index);
    Step::operation(op, node, sentence)
}

/// That nodes which must agree, and are named in these steps, have never heard from each other.
fn kept_to_themselves(evidence: &Evidence<'_>, steps: &[Step]) -> Option<Hint> {
    let mut nodes = steps.iter().filter_map(|step| step.node.as_ref());
    let are_several = nodes.next().is_some_and(|first| nodes.any(|node| node != first));
    let is_silent = evidence.server_messages().next().is_none() && evidence.journal.transfers().is_empty();
    let sentence = "no node sent a message to another node or to a service.".to_owned();
    (are_several && is_silent && evidence.setting.workload.descriptor().data != Data::Ids)
        .then(|| Hint::new("each node for itself", sentence))
}

/// Something to be asked about a run, passed or failed.
#[derive(Debug, Clone, PartialEq)]
pub enum Question {
    /// The journey of a value, of this key if it has one.
    Value {
        /// The key.
        key: Option<Value>,
        /// The value.
        value: Value,
    },
    /// What became of an operation, by its index.
    Operation(u64),
    /// What a node did.
    Node(String),
}

impl Question {
    /// The explanations that answer it.
    ///
    /// # Errors
    /// There is no such thing in the run; the text says so.
    pub fn answer(&self, evidence: &Evidence<'_>) -> Result<Vec<Explanation>, String> {
        match self {
            Self::Value { key, value } => {
                let data = evidence.setting.workload.descriptor().data;
                let only = |journey: Option<Explanation>| journey.into_iter().collect::<Vec<_>>();
                let explanations = match (data, key) {
                    (Data::Nothing, _) => return Err("clients of this workload send no values".to_owned()),
                    (Data::Set, None) => sets::journey(evidence, value),
                    (Data::Ids, None) => only(ids::journey(evidence, value)),
                    (Data::Counter, None) => only(counters::journey(evidence, value)),
                    (Data::Set | Data::Ids | Data::Counter, Some(_)) => {
                        return Err("the values of this workload have no keys: leave out --key".to_owned());
                    }
                    (Data::Logs, Some(key)) => only(logs::journey(evidence, key, value)),
                    (Data::Registers, Some(key)) => only(registers::journey(evidence, key, value)),
                    (Data::Lists | Data::Versions, Some(key)) => only(transactions::journey(evidence, key, value)),
                    (Data::Logs | Data::Registers | Data::Lists | Data::Versions, None) => {
                        return Err("a value of this workload belongs to a key: say --key, too".to_owned());
                    }
                };
                if explanations.is_empty() {
                    let nobody = if data == Data::Ids { "no node gave the id" } else { "no client sent" };
                    return Err(format!("{nobody} {}", value.to_json()));
                }
                Ok(explanations)
            }
            Self::Operation(index) => requests::operation(evidence, *index)
                .map(|operation| vec![operation])
                .ok_or_else(|| format!("no operation of a client has the index {index}")),
            Self::Node(name) => {
                requests::node(evidence, name).map(|node| vec![node]).ok_or_else(|| format!("no node is called {name}"))
            }
        }
    }
}

/// The anomalies of a run, the most important first.
#[derive(Debug, Default)]
pub struct Cases {
    /// Those of the first ones.
    pub explanations: Vec<Explanation>,
    /// How many more there are.
    pub left: usize,
    /// How many of the first decide Maelstrom's verdict, or may be the cause of what does.
    pub decisive: usize,
    /// How many of the next decide it with `--strict`.
    pub strict: usize,
    /// Whether anything is wrong with the values of the workload.
    pub have_values: bool,
}

impl Cases {
    /// Explains what the journal shows and what the checker of the workload has reported. Without some of its nodes
    /// a test has no verdict, and nothing is wrong with its values.
    #[must_use]
    pub fn of(evidence: &Evidence<'_>, report: Option<&dyn CheckReport>) -> Self {
        let report = report.filter(|_| evidence.journal.deaths().is_empty());
        let of_values =
            report.and_then(|report| Self::of_values(evidence, report)).filter(|it| !it.explanations.is_empty());
        let mut cases = of_values.or_else(|| report.map(Self::of_history)).unwrap_or_default();
        cases.explanations.iter_mut().for_each(|it| it.hints.extend(kept_to_themselves(evidence, &it.steps)));
        let uncounted = cases.explanations.split_off(cases.decisive);
        let [decisive, others] = requests::failures(evidence);
        let of_nodes = deaths::explain(evidence).chain(muted::explain(evidence)).chain(stuck::explain(evidence));
        let mut explanations: Vec<_> = of_nodes.chain(cases.explanations).chain(decisive).collect();
        let (decisive, strict) = (explanations.len(), uncounted.len());
        explanations.extend(uncounted.into_iter().chain(others));
        let left = cases.left + explanations.len().saturating_sub(MAX_EXPLAINED);
        explanations.truncate(MAX_EXPLAINED);
        Self { explanations, left, decisive, strict, have_values: cases.have_values }
    }

    /// What an invalid history shows without its messages.
    fn of_history(report: &dyn CheckReport) -> Self {
        let paragraphs = if report.verdict() == Verdict::True { Vec::new() } else { report.paragraphs() };
        Self::first(paragraphs, |paragraph| Some(Explanation::of_paragraph(paragraph)))
    }

    /// `None` if the checker could not decide.
    fn of_values(evidence: &Evidence<'_>, report: &dyn Any) -> Option<Self> {
        Some(match evidence.setting.workload.descriptor().data {
            Data::Nothing => Self::first(&report.downcast_ref::<EchoReport>()?.0, |wrong| {
                let steps = requests::operation(evidence, wrong.answered?)?.steps;
                Some(Explanation::new(Topic::WrongEcho, wrong.sentence(), steps))
            }),
            Data::Ids => ids::cases(evidence, report.downcast_ref()?),
            Data::Set => sets::cases(evidence, report.downcast_ref()?),
            Data::Counter => counters::cases(evidence, report.downcast_ref()?),
            Data::Logs => logs::cases(evidence, report.downcast_ref()?),
            Data::Registers => registers::cases(evidence, report.downcast_ref()?),
            Data::Lists | Data::Versions => transactions::cases(evidence, report.downcast_ref()?),
        })
    }

    /// Explains the first of what is wrong with values.
    fn first<T>(all: impl IntoIterator<Item = T>, explain: impl FnMut(T) -> Option<Explanation>) -> Self {
        let mut all = all.into_iter();
        let explanations: Vec<_> = all.by_ref().filter_map(explain).take(MAX_EXPLAINED).collect();
        let decisive = explanations.len();
        Self { explanations, left: all.count(), decisive, strict: 0, have_values: decisive > 0 }
    }
}

#[cfg(test)]
mod tests;
