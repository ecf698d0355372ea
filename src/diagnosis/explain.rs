//! Explains why a test failed, down to the message that was dropped.
//!
//! Each anomaly is turned into an [`Explanation`] using the history, the faults and the journal, which records the
//! messages of the run. Each step of an explanation makes one claim that the journal or the history proves. Hints
//! single out the most telling facts.
//!
//! Everything here is a pure function of the [`Evidence`]. If a value cannot be traced through the message bodies, the
//! explanation says so instead of guessing.
//!
//! In these modules, a *server* is a node or one of Maelstrom's services, such as seq-kv. A node is *muted* once it
//! prints an invalid line: as in Maelstrom, all of its later output is ignored.

mod assertions;
mod calls;
mod citations;
mod clients;
mod commits;
mod cost;
mod counters;
mod crashes;
mod disagreements;
mod facts;
mod failures;
pub mod file;
mod flood;
mod gist;
mod hints;
mod hosts;
mod ids;
mod journey;
mod logs;
mod losses;
mod majority;
mod muted;
mod operations;
mod priority;
mod question;
mod registers;
mod reported;
mod requests;
mod sets;
mod sites;
mod sockets;
mod stalls;
mod step_facts;
mod stuck;
mod suspicions;
mod symptom;
pub mod text;
mod topic;
mod topology;
mod transactions;
mod unexplained;
mod unusual;

use std::any::Any;
use std::collections::HashSet;
use std::mem::{Discriminant, discriminant};

use serde::Serialize;

pub use crate::evidence::Evidence;
pub use crate::evidence::faults::{Faults, Outage, OutageKind, PartitionSpan};
pub use crate::evidence::place::{Place, SOURCE_SEPARATOR};
pub use crate::evidence::run_info::{
    ClientProgramInfo, DivergedRegister, Interruption, LocatedViolation, RunInfo, StalledMajority, StalledPeriod,
};
pub use assertions::violated_assertions;
pub use cost::cost;
pub use crashes::summarize_crashes;
pub use disagreements::disagreement;
pub use facts::{
    BatchValue, LocalReply, MessageAt, MessageFrom, NodeAdds, OutcomeCount, PollExchange, QuotedOp, ServiceCall,
    Transaction, TypeCount, Witness,
};
pub use gist::SplitExplanation;
pub use hints::Hint;
pub(crate) use majority::stalled_majority;
pub use question::{Question, QuestionError};
pub use reported::violated_facts;
pub(crate) use requests::may_be_from_follower;
pub use sites::{NoOrigin, Site, SiteEvent};
pub(crate) use stalls::{StallFailure, lagging_node_with_traffic};
pub use step_facts::{BadWrite, StepFact};
pub(crate) use stuck::shows_lasting_silence;
pub use stuck::silent_nodes;
pub use suspicions::Suspicion;
pub use symptom::ObservedSymptom;
pub use text::ReportLine;
pub use topic::Topic;
pub use unexplained::failed_check;
pub use unusual::UnusualEvent;
pub(crate) use unusual::{EventOrigin, unusual_events};

use gossip_gloomers_checker::check::echo::EchoReport;
use gossip_gloomers_checker::check::{CheckError, CheckReport, Paragraph, Verdict};
use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_checker::words::whole_list;
use gossip_gloomers_simulator::judge::{AddedFindings, Disturbance};
use gossip_gloomers_simulator::network::{Fate, MessageRecord};
use gossip_gloomers_simulator::workload::Data;

use crate::evidence::OpTime as _;
use crate::excerpt::Focus;
pub use crate::words;

/// The maximum number of explanations per run.
const MAX_EXPLAINED: usize = 100;

/// An account of an anomaly, or of the path that a value took through the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Explanation {
    /// The kind of explanation.
    #[serde(flatten)]
    pub topic: Topic,
    /// A one-sentence summary.
    pub title: String,
    /// The key that the value belongs to, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The value being explained, as JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The steps, in reading order.
    pub steps: Vec<ExplanationStep>,
    /// The most telling facts.
    #[serde(serialize_with = "hints::serialize")]
    pub hints: Vec<Hint>,
    /// The hint for the same finding in the full test, if the explanation is about a minimal test and has none.
    #[serde(skip)]
    pub hint_of_full_test: Option<Hint>,
    /// The places in the program at which threads wait or failed.
    #[serde(serialize_with = "sites::serialize", skip_serializing_if = "Vec::is_empty")]
    pub sites: Vec<Site>,
    /// The reason why no places in the program are known. Only the first explanation of a run has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_sites: Option<String>,
    /// Preformatted lines, such as a diagram.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub listing: Vec<String>,
    /// The command that reproduces the failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The error, output or rule that distinguishes this explanation from others with the same topic.
    #[serde(skip)]
    pub symptom: ObservedSymptom,
    /// The parts that an excerpt of a long message must keep, in addition to the key and the value.
    #[serde(skip)]
    pub focus: Vec<Focus>,
    /// The indices of the operations that only the title names.
    #[serde(skip)]
    pub title_ops: Vec<u64>,
    /// The unusual events of the run, most relevant first. Only the first finding of a test has them.
    #[serde(skip)]
    pub events: Vec<UnusualEvent>,
    /// The IDs of the cited replies to clients whose source lines say nothing about the bug.
    #[serde(skip)]
    pub routine_replies: Vec<u64>,
}

/// One step of an explanation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ExplanationStep {
    /// The machine-readable claim.
    #[serde(flatten)]
    pub claim: Claim,
    /// The time in microseconds since the start of the history. It is displayed in front of the sentence, so the
    /// sentence does not mention it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_us: Option<i64>,
    /// The node that the step is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The index of the operation in the history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub op: Option<u64>,
    /// The IDs of the messages involved.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub messages: Vec<u64>,
    /// The places in the program at which the messages were sent.
    #[serde(serialize_with = "sites::serialize", skip_serializing_if = "Vec::is_empty")]
    pub sites: Vec<Site>,
    /// The claim as an English sentence.
    pub sentence: String,
}

/// The claim that a step makes about its time, node, operation and messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "claim", rename_all = "kebab-case")]
pub enum Claim {
    /// The history contains the operation with this time and type, and the operation was sent to the node.
    Operation {
        /// `invoke`, `ok`, `fail` or `info`.
        kind: &'static str,
    },
    /// The operation's result contains the value being explained.
    Has,
    /// The operation's result does not contain the value being explained.
    Lacks,
    /// The node sent the step's messages. All of them carry the value and had the same fate (delivered, dropped, …).
    Sent {
        /// The receiver.
        to: String,
        /// The fate of the messages, or `None` if they were still in flight when the test ended.
        #[serde(serialize_with = "fate_name")]
        fate: Option<Fate>,
    },
    /// The node first received the value at the step's time, in the step's message.
    Had,
    /// After the step's time, no message carrying the value was sent or delivered to the node.
    NotSent,
    /// The node was killed or paused, or exited after a disk error, at the step's time.
    Outage,
    /// A fact about the run as a whole.
    Remark {
        /// The data behind the sentence.
        fact: Box<StepFact>,
    },
}

#[expect(clippy::ref_option, clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference to the field")]
fn fate_name<S: serde::Serializer>(fate: &Option<Fate>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(fate.map_or("under-way", Fate::name))
}

impl Explanation {
    /// Creates an explanation that has no hints and is not about a particular value.
    pub const fn new(topic: Topic, title: String, steps: Vec<ExplanationStep>) -> Self {
        Self {
            topic,
            title,
            key: None,
            value: None,
            steps,
            hints: Vec::new(),
            hint_of_full_test: None,
            sites: Vec::new(),
            missing_sites: None,
            listing: Vec::new(),
            command: None,
            symptom: ObservedSymptom::None,
            focus: Vec::new(),
            title_ops: Vec::new(),
            events: Vec::new(),
            routine_replies: Vec::new(),
        }
    }

    /// Returns whether both explanations have the same cause, in which case a report shows only one of them.
    #[must_use]
    pub fn has_same_cause(&self, other: &Self) -> bool {
        let has_same_steps = match (&self.value, &other.value) {
            // The steps of traced values are ignored, because values that are lost for one reason take different paths.
            (Some(_), Some(_)) => true,
            (None, None) => {
                self.steps.iter().map(ExplanationStep::shape).eq(other.steps.iter().map(ExplanationStep::shape))
            }
            (Some(_), None) | (None, Some(_)) => false,
        };
        has_same_steps
            && self.topic == other.topic
            && self.hints.iter().map(discriminant).eq(other.hints.iter().map(discriminant))
            && self.symptom.without_digits() == other.symptom.without_digits()
    }

    /// Returns the node whose stderr the explanation quotes, and the quoted lines.
    #[must_use]
    pub fn quoted_stderr(&self) -> Option<(&str, Vec<String>)> {
        let mut first_node = None;
        let mut lines = Vec::new();
        for fact in self.steps.iter().filter_map(ExplanationStep::fact) {
            if let StepFact::Stderr { node, .. } = fact {
                first_node.get_or_insert(node.as_str());
            } else if let StepFact::StderrLine { line } = fact {
                lines.push(line.clone());
            }
        }
        Some((first_node?, lines))
    }

    /// Converts a checker's description of an anomaly, which is based on the history alone.
    pub fn from_paragraph(Paragraph { anomaly, title, details, .. }: Paragraph) -> Self {
        Self { listing: details, ..Self::new(Topic::Anomaly(anomaly), title, Vec::new()) }
    }

    /// Like [`Self::from_paragraph`], with steps for the operations that the paragraph names and the faults meanwhile.
    pub fn with_operations(evidence: &Evidence<'_>, paragraph: Paragraph) -> Self {
        let mut steps = clients::operations(evidence, paragraph.ops.iter().copied());
        sockets::add_faults(evidence, &mut steps);
        hosts::add_context(evidence, &mut steps);
        Self { steps, ..Self::from_paragraph(paragraph) }
    }
}

impl ExplanationStep {
    fn new(claim: Claim, sentence: String) -> Self {
        Self { claim, time_us: None, node: None, op: None, messages: Vec::new(), sites: Vec::new(), sentence }
    }

    /// Creates a step about an operation in the history.
    fn operation(op: &Op, node: &str, sentence: String) -> Self {
        Self::new(Claim::Operation { kind: op.kind.name() }, sentence).at(op.time_us()).on(node).with_op(op)
    }

    /// Creates a step about an operation. `describe` builds the sentence from the node's name, and the operation's
    /// index is appended to the result.
    fn from_op(evidence: &Evidence<'_>, op: &Op, describe: impl FnOnce(&str) -> String) -> Self {
        let node = evidence.node_of(op);
        Self::operation(op, node, format!("{} (operation {}).", describe(node), op.index))
    }

    /// Creates a step about a message and its fate. The step's time is the message's send time.
    fn sent(evidence: &Evidence<'_>, record: &MessageRecord, sentence: String) -> Self {
        let claim = Claim::Sent { to: record.dest.to_string(), fate: record.fates.first().map(|(_, fate)| *fate) };
        Self::new(claim, sentence).at(evidence.us(record.sent)).with_messages([record.id])
    }

    /// Creates a step about a kill or a pause. If the kill was a power failure, the step says what it undid.
    fn outage(evidence: &Evidence<'_>, outage: &Outage) -> Self {
        let description = outage.describe_from_start();
        let sentence = match power_failure_effect(evidence, outage) {
            Some(effect) => format!("{description}. The kill was a power failure, which {effect}."),
            None => format!("{description}."),
        };
        Self::new(Claim::Outage, sentence).at(outage.from_us).on(&outage.node)
    }

    /// Creates a [note](StepFact::Note), which has only its sentence and no data.
    pub fn remark(sentence: impl Into<String>) -> Self {
        StepFact::Note { text: sentence.into() }.step()
    }

    /// Returns the step's fact if the step is a remark.
    pub fn fact(&self) -> Option<&StepFact> {
        if let Claim::Remark { fact } = &self.claim { Some(fact) } else { None }
    }

    /// Returns whether the step quotes the line that muted its node.
    #[must_use]
    pub fn quotes_invalid_line(&self) -> bool {
        matches!(self.fact(), Some(StepFact::InvalidOutput { .. }))
    }

    /// Returns the type of the claim, without its data.
    fn shape(&self) -> (Discriminant<Claim>, Option<Discriminant<StepFact>>) {
        (discriminant(&self.claim), self.fact().map(discriminant))
    }

    /// Sets the time, in microseconds since the start of the history.
    #[must_use]
    pub fn at(mut self, us: i64) -> Self {
        self.time_us = Some(us);
        self
    }

    fn on(mut self, node: &str) -> Self {
        self.node = Some(node.to_owned());
        self
    }

    fn with_op(mut self, op: &Op) -> Self {
        self.op = Some(op.index);
        self
    }

    /// Returns a key that sorts steps by time. Steps without a time come last.
    fn time_order(&self) -> i64 {
        self.time_us.unwrap_or(i64::MAX)
    }

    fn with_messages(mut self, messages: impl IntoIterator<Item = u64>) -> Self {
        self.messages.extend(messages);
        self
    }
}

impl StepFact {
    /// Returns a step that states this fact.
    fn step(self) -> ExplanationStep {
        let sentence = self.sentence();
        ExplanationStep::new(Claim::Remark { fact: Box::new(self) }, sentence)
    }
}

/// Says which writes a power failure undid, or else that it can undo some. Returns `None` for any other outage.
fn power_failure_effect(evidence: &Evidence<'_>, outage: &Outage) -> Option<String> {
    if !outage.undone.is_empty() {
        return Some(format!("undid {}", whole_list(&outage.undone)));
    }

    // In a fail-stop, the node exited by itself.
    let is_injected_kill = outage.stop == OutageKind::Killed && !outage.is_fail_stop;
    if is_injected_kill && evidence.setting.has_power_loss { Some("can undo unsynced writes".to_owned()) } else { None }
}

/// Returns a step such as `n1 acknowledged broadcast 4 (operation 57).`
fn outcome_step(node: &str, op: &Op, argument: &str) -> ExplanationStep {
    let verb = match op.kind {
        OpKind::Ok => "acknowledged",
        OpKind::Fail => "rejected",
        OpKind::Info => "gave no definite reply to",
        OpKind::Invoke => "was asked to",
    };
    ExplanationStep::operation(op, node, format!("{node} {verb} {} {argument} (operation {}).", op.f, op.index))
}

/// Sorts steps by time. A step without a time stays behind the step that it follows.
fn sort_by_time(steps: &mut Vec<ExplanationStep>) {
    let mut current_us = i64::MIN;
    let mut timed = Vec::with_capacity(steps.len());
    for step in steps.drain(..) {
        current_us = step.time_us.unwrap_or(current_us);
        timed.push((current_us, step));
    }
    timed.sort_by_key(|(time, _)| *time);
    steps.extend(timed.into_iter().map(|(_, step)| step));
}

/// Mentions the causes that are common to many workloads: nodes that never communicated, and a kill without a disk.
fn add_general_causes(evidence: &Evidence<'_>, explanation: &mut Explanation) {
    explanation.hints.extend(no_communication_hint(evidence, &explanation.steps));
    if explanation.topic.anomaly_row().is_some_and(|row| row.may_follow(Disturbance::Kill)) {
        hosts::mention_kill_without_disk(evidence, explanation);
    }
}

/// Returns a hint if the steps involve several nodes that must agree but did not communicate.
fn no_communication_hint(evidence: &Evidence<'_>, steps: &[ExplanationStep]) -> Option<Hint> {
    // Unique IDs need no agreement.
    if evidence.workload_data() == Data::Ids || evidence.has_server_messages() || evidence.has_socket_data() {
        return None;
    }

    // A node that merely had a fault in the meantime is not involved.
    let involved = steps.iter().filter(|step| step.op.is_some() || !step.messages.is_empty());
    let nodes: HashSet<_> =
        involved.filter_map(|step| step.node.as_ref()).filter(|name| evidence.is_node(name)).collect();
    if nodes.len() <= 1 {
        return None;
    }
    Some(Hint::NoCommunication { has_ended_early: evidence.setting.has_ended_early() })
}

/// The explained anomalies of a run, most important first.
#[derive(Debug, Default)]
pub struct ExplainedAnomalies {
    /// Explanations of the first anomalies, at most `MAX_EXPLAINED`.
    pub explanations: Vec<Explanation>,
    /// The number of further anomalies that were not explained.
    pub omitted: usize,
    /// The number of explanations at the front of the list whose problems decide Maelstrom's verdict, or may have
    /// caused an anomaly that decides it.
    pub decisive: usize,
    /// The number of explanations after the decisive ones whose problems only the strict checks find.
    pub strict: usize,
    /// Whether the workload's checker found an anomaly.
    pub has_workload_anomalies: bool,
}

impl ExplainedAnomalies {
    /// Explains the problems visible in the journal and the anomalies in the checker's report. If a node crashed, the
    /// report is ignored, unless it has an anomaly that the crash cannot have caused.
    #[must_use]
    pub fn explain(evidence: &Evidence<'_>, report: Option<&dyn CheckReport>, added: AddedFindings) -> Self {
        let has_crashes = !evidence.journal.crashes().is_empty();
        let mut anomalies = match report {
            Some(report) if !has_crashes || Self::is_invalid_despite_crash(evidence, report) => {
                Self::from_report(evidence, report)
            }
            Some(_) | None => Self::default(),
        };

        anomalies.remove_possible_delays(evidence);
        for explanation in &mut anomalies.explanations {
            add_general_causes(evidence, explanation);
        }
        priority::combine(evidence, anomalies, added)
    }

    /// Removes the anomalies that a recovery could have undone, if Ctrl-C has prevented that recovery.
    fn remove_possible_delays(&mut self, evidence: &Evidence<'_>) {
        let may_be_delay = |it: &Explanation| it.topic.may_be_delay_in(evidence.setting);
        if self.explanations.iter().any(may_be_delay) {
            self.decisive -= self.explanations[..self.decisive].iter().filter(|it| may_be_delay(it)).count();
            self.explanations.retain(|it| !may_be_delay(it));
            // The anomalies without an explanation may be delays too.
            self.omitted = 0;
        }
    }

    /// Returns whether a node has crashed, and the report has an anomaly that the crash cannot have caused.
    pub(crate) fn is_invalid_despite_crash(evidence: &Evidence<'_>, report: &dyn CheckReport) -> bool {
        if evidence.journal.crashes().is_empty() {
            return false;
        }

        // The end of the history is recorded only if the test went on to the checks after it.
        let crash_follows_history = evidence.setting.history_end_us.is_some();
        let is_report_reliable = crash_follows_history || evidence.workload_data().is_checkable_after_crash();
        is_report_reliable && (report.verdict() == Verdict::False || report.extended_verdict() == Some(Verdict::False))
    }

    /// Explains the checker's anomalies using the messages, or else using the history alone.
    fn from_report(evidence: &Evidence<'_>, report: &dyn CheckReport) -> Self {
        let mut anomalies = Self::from_messages(evidence, report).unwrap_or_default();
        if anomalies.explanations.is_empty() {
            return Self::from_history(evidence, report);
        }

        for explanation in &mut anomalies.explanations {
            sockets::add_context(evidence, &mut explanation.steps);
            hosts::add_context(evidence, &mut explanation.steps);
        }
        anomalies
    }

    /// Explains a history that fails Maelstrom's checks or the extended checks, without tracing any value.
    fn from_history(evidence: &Evidence<'_>, report: &dyn CheckReport) -> Self {
        let passes_maelstrom = report.verdict() == Verdict::True;
        let fails_extended_checks = report.extended_verdict() == Some(Verdict::False);
        if passes_maelstrom && !fails_extended_checks {
            return Self::default();
        }

        let anomalies = Self::explain_first(report.paragraphs(), |it| Some(Explanation::with_operations(evidence, it)));
        // An anomaly that only the extended checks find does not decide Maelstrom's verdict.
        if passes_maelstrom { Self { decisive: 0, ..anomalies } } else { anomalies }
    }

    /// Explains the checker's anomalies using the messages. Returns `None` if the workload's data cannot be traced, or
    /// if the nodes of the operations are unknown.
    fn from_messages(evidence: &Evidence<'_>, report: &dyn Any) -> Option<Self> {
        // A checker that could not judge the history leaves an error in place of its report.
        if let Some(error) = report.downcast_ref::<CheckError>() {
            return Some(Self::explain_first([error], |error| unexplained::undecided(evidence, error)));
        }
        if !clients::are_nodes_known(evidence) {
            return None;
        }
        Self::from_workload_report(evidence, report)
    }

    /// Passes a report to the explainer for the workload's data. Returns `None` if the data has no explainer, or if the
    /// report is not of the type that the explainer reads.
    fn from_workload_report(evidence: &Evidence<'_>, report: &dyn Any) -> Option<Self> {
        Some(match evidence.workload_data() {
            Data::Nothing => Self::from_echoes(evidence, report.downcast_ref()?),
            Data::Ids => ids::explain_anomalies(evidence, report.downcast_ref()?),
            Data::Set => sets::explain_anomalies(evidence, report.downcast_ref()?),
            Data::Counter => counters::explain_anomalies(evidence, report.downcast_ref()?),
            Data::Logs => logs::explain_anomalies(evidence, report.downcast_ref()?),
            Data::Registers => registers::explain_anomalies(evidence, report.downcast_ref()?),
            Data::Lists | Data::Versions => transactions::explain_anomalies(evidence, report.downcast_ref()?),
            Data::Opaque => return None,
        })
    }

    /// Explains each wrong echo reply with the steps of its operation.
    fn from_echoes(evidence: &Evidence<'_>, report: &EchoReport) -> Self {
        let EchoReport(wrong_echoes) = report;
        Self::explain_first(wrong_echoes, |wrong| {
            let steps = requests::explain_operation(evidence, wrong.reply_index?)?.steps;
            Some(Explanation::new(Topic::WrongEcho, wrong.sentence(), steps))
        })
    }

    /// Explains the first `MAX_EXPLAINED` anomalies for which `explain` succeeds, and counts those after them as
    /// omitted. All explanations count as decisive for the verdict.
    fn explain_first<T>(anomalies: impl IntoIterator<Item = T>, explain: impl FnMut(T) -> Option<Explanation>) -> Self {
        let mut remaining = anomalies.into_iter();
        let explanations: Vec<_> = remaining.by_ref().filter_map(explain).take(MAX_EXPLAINED).collect();
        Self {
            omitted: remaining.count(),
            decisive: explanations.len(),
            strict: 0,
            has_workload_anomalies: !explanations.is_empty(),
            explanations,
        }
    }
}

#[cfg(test)]
mod tests;
