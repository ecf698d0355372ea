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
mod facts;
mod faults;
pub mod file;
mod hints;
mod ids;
mod journey;
mod logs;
mod losses;
mod muted;
mod registers;
mod remarks;
mod requests;
mod sets;
mod stuck;
mod sums;
pub mod text;
mod topic;
mod transactions;
pub mod words;

use std::any::Any;
use std::mem::{Discriminant, discriminant};

use serde::Serialize;

pub use cost::cost;
pub use deaths::in_one_line as deaths_in_one_line;
pub use evidence::{Evidence, Setting};
pub use facts::{
    BatchValue, Fold, IdParts, LocalAnswer, MessageAt, MessageFrom, OutcomeCount, PollExchange, QuotedOp, ServiceCall,
    Share, Transaction, TypeCount, Weight, Witness,
};
pub use faults::{Cut, Faults, Outage, Stop};
pub use hints::Hint;
pub use remarks::{Remark, WriteFault};
pub use stuck::silent_nodes;
pub use text::Line;
pub use topic::Topic;

use crate::check::echo::EchoReport;
use crate::check::{CheckReport, Paragraph, Verdict};
use crate::edn::Value;
use crate::history::{Op, OpKind};
use crate::network::{Fate, MessageRecord};
use crate::workload::Data;
use words::seconds;

/// The maximum number of explanations of a run.
const MAX_EXPLAINED: usize = 100;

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
    #[serde(serialize_with = "hints::serialize")]
    pub hints: Vec<Hint>,
    /// Lines that are shown as they are, such as a drawing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub listing: Vec<String>,
    /// The command that shows it again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Text from the nodes that tells explanations of one topic apart, such as an error or an exception.
    #[serde(skip)]
    pub symptom: String,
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
    Remark {
        /// The data from which the sentence is made.
        fact: Box<Remark>,
    },
}

#[expect(clippy::ref_option, clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference to the field")]
fn fate_name<S: serde::Serializer>(fate: &Option<Fate>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(fate.map_or("under-way", Fate::name))
}

impl Explanation {
    /// One without hints, about no single value.
    pub const fn new(topic: Topic, title: String, steps: Vec<Step>) -> Self {
        Self {
            topic,
            title,
            key: None,
            value: None,
            steps,
            hints: Vec::new(),
            listing: Vec::new(),
            command: None,
            symptom: String::new(),
        }
    }

    /// Whether both have the same cause, so that a report needs to show only one of them.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        let symptom = |it: &Self| it.symptom.replace(|letter: char| letter.is_ascii_digit(), "");
        // Values that are lost for the same reason still take different paths.
        let shape = |it: &Self| it.value.is_none().then(|| it.steps.iter().map(Step::shape).collect::<Vec<_>>());
        self.topic == other.topic
            && self.hints.iter().map(discriminant).eq(other.hints.iter().map(discriminant))
            && symptom(self) == symptom(other)
            && shape(self) == shape(other)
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
    fn sent(evidence: &Evidence<'_>, passage: &MessageRecord, sentence: String) -> Self {
        let claim = Claim::Sent { to: passage.dest.to_string(), fate: passage.fates.first().map(|(_, fate)| *fate) };
        Self::of(claim, sentence).at(evidence.us(passage.sent)).with([passage.id])
    }

    fn outage(outage: &Outage) -> Self {
        Self::of(Claim::Outage, format!("{}.", outage.in_words())).at(outage.from_us).on(&outage.node)
    }

    /// A [note](Remark::Note) about other runs than the one that is explained.
    pub fn remark(sentence: impl Into<String>) -> Self {
        Remark::Note { text: sentence.into() }.step()
    }

    /// The fact of a remark.
    fn fact(&self) -> Option<&Remark> {
        if let Claim::Remark { fact } = &self.claim { Some(fact) } else { None }
    }

    /// The type of the claim, without its data.
    fn shape(&self) -> (Discriminant<Claim>, Option<Discriminant<Remark>>) {
        (discriminant(&self.claim), self.fact().map(discriminant))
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

impl Remark {
    /// The step that states this fact.
    fn step(self) -> Step {
        let sentence = self.sentence();
        Step::of(Claim::Remark { fact: Box::new(self) }, sentence)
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
    (are_several && is_silent && evidence.setting.workload.descriptor().data != Data::Ids)
        .then_some(Hint::NoCommunication)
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

/// Why a [`Question`] has no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QuestionError {
    /// The workload has no values to follow.
    #[error("clients of this workload send no values")]
    NoValues,
    /// A key was given, but the workload has none.
    #[error("the values of this workload have no keys: leave out --key")]
    UnexpectedKey,
    /// The workload needs a key.
    #[error("a value of this workload belongs to a key: say --key, too")]
    MissingKey,
    /// No node generated this id.
    #[error("no node gave the id {0}")]
    UnknownId(String),
    /// No client sent this value.
    #[error("no client sent {0}")]
    UnknownValue(String),
    /// No operation of a client has this index.
    #[error("no operation of a client has the index {0}")]
    UnknownOperation(u64),
    /// No node has this name.
    #[error("no node is called {0}")]
    UnknownNode(String),
}

impl Question {
    /// The explanations that answer it.
    ///
    /// # Errors
    /// There is no such thing in the run.
    pub fn answer(&self, evidence: &Evidence<'_>) -> Result<Vec<Explanation>, QuestionError> {
        match self {
            Self::Value { key, value } => {
                let data = evidence.setting.workload.descriptor().data;
                let only = |journey: Option<Explanation>| journey.into_iter().collect::<Vec<_>>();
                let explanations = match (data, key) {
                    (Data::Nothing, _) => return Err(QuestionError::NoValues),
                    (Data::Set, None) => sets::journey(evidence, value),
                    (Data::Ids, None) => only(ids::journey(evidence, value)),
                    (Data::Counter, None) => only(counters::journey(evidence, value)),
                    (Data::Set | Data::Ids | Data::Counter, Some(_)) => {
                        return Err(QuestionError::UnexpectedKey);
                    }
                    (Data::Logs, Some(key)) => only(logs::journey(evidence, key, value)),
                    (Data::Registers, Some(key)) => only(registers::journey(evidence, key, value)),
                    (Data::Lists | Data::Versions, Some(key)) => only(transactions::journey(evidence, key, value)),
                    (Data::Logs | Data::Registers | Data::Lists | Data::Versions, None) => {
                        return Err(QuestionError::MissingKey);
                    }
                };
                if explanations.is_empty() {
                    let unknown =
                        if data == Data::Ids { QuestionError::UnknownId } else { QuestionError::UnknownValue };
                    return Err(unknown(value.to_json()));
                }
                Ok(explanations)
            }
            Self::Operation(index) => requests::operation(evidence, *index)
                .map(|operation| vec![operation])
                .ok_or(QuestionError::UnknownOperation(*index)),
            Self::Node(name) => requests::node(evidence, name)
                .map(|node| vec![node])
                .ok_or_else(|| QuestionError::UnknownNode(name.clone())),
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

    /// Explains a history that fails Maelstrom's check or a strict one, without using its messages.
    fn of_history(report: &dyn CheckReport) -> Self {
        let counts = report.verdict() != Verdict::True;
        let has_failed = counts || report.extended_verdict() == Some(Verdict::False);
        let paragraphs = if has_failed { report.paragraphs() } else { Vec::new() };
        let cases = Self::first(paragraphs, |paragraph| Some(Explanation::of_paragraph(paragraph)));
        Self { decisive: if counts { cases.decisive } else { 0 }, ..cases }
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
