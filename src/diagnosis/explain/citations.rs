//! Lists the events of the trace that an explanation refers to.

use gossip_gloomers_simulator::network::Fate;

use crate::excerpt::Focus;
use crate::explain::{Claim, Explanation, ExplanationStep, Hint, StepFact, Topic, Witness};
use crate::trace::{Citation, TraceSubject};
use crate::words::MAX_LISTED;

impl Explanation {
    /// Returns what a trace beside this explanation must show.
    #[must_use]
    pub fn trace_subject(&self) -> TraceSubject {
        let mut citations: Vec<_> = self.steps.iter().flat_map(step_citations).collect();
        citations.extend(self.hints.iter().flat_map(hint_citations));
        citations.extend(self.title_ops.iter().copied().map(Citation::Operation));
        if let Some((host, lines)) = self.quoted_stderr() {
            citations.extend(lines.into_iter().map(|quote| Citation::Log { host: host.to_owned(), quote }));
        }

        let unquote = |json: &str| json.trim_matches('"').to_owned();
        let key = self.key.as_deref().map(unquote);
        let value = self.value.as_deref().map(unquote);
        let focus = self.focus.iter().cloned().chain([Focus::Item { key: key.clone(), value }]).collect();
        TraceSubject {
            citations,
            focus,
            is_flood: self.topic == Topic::Flood,
            is_crash: self.topic == Topic::Crashed,
            nodes: self.steps.iter().filter_map(|step| step.node.clone()).collect(),
            key,
            last_us: self.steps.iter().filter_map(|step| step.time_us).max(),
        }
    }
}

/// Returns the messages, operations and incidents that a step names.
fn step_citations(step: &ExplanationStep) -> Vec<Citation> {
    let cite_message = |&id: &u64| {
        if let Claim::Sent { to, fate: Some(Fate::Ignored) } = &step.claim {
            Citation::IgnoredMessage { id, to: to.clone() }
        } else {
            Citation::Message(id)
        }
    };
    // A step may have every retry of a message, but its sentence lists only the first ones.
    let mut citations: Vec<_> = step.messages.iter().take(MAX_LISTED).map(cite_message).collect();
    citations.extend(step.op.map(Citation::Operation));

    let cite_incident =
        |host: Option<&String>| step.time_us.map(|time_us| Citation::Incident { host: host.cloned(), time_us });
    match step.fact() {
        None if step.claim == Claim::Outage => citations.extend(cite_incident(step.node.as_ref())),
        Some(StepFact::Partition { cut }) => citations.push(Citation::Incident { host: None, time_us: cut.from_us }),
        Some(
            StepFact::DiskFault { node, .. }
            | StepFact::ClockBack { node, .. }
            | StepFact::InvalidOutput { node, .. }
            | StepFact::MutedBeforeAnswer { node, .. },
        ) => citations.extend(cite_incident(Some(node))),
        Some(StepFact::FactReported { report, .. }) => citations.push(Citation::Fact(report.clone())),
        Some(StepFact::SocketPeers { op, .. }) => citations.push(Citation::Operation(*op)),
        Some(StepFact::Deliveries { failed, .. }) => citations.extend(failed.iter().take(MAX_LISTED).map(cite_message)),
        Some(StepFact::Received { from, .. }) => {
            citations.extend(from.iter().take(MAX_LISTED).map(|it| Citation::Message(it.message)));
        }
        _ => {}
    }
    citations
}

/// Returns the messages, operations and incidents that a hint names.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other hints name only the messages of `Hint::messages`")]
fn hint_citations(hint: &Hint) -> Vec<Citation> {
    use Citation::{Message, Operation};
    let mut citations = match hint {
        Hint::ValueReplaced { witness: Witness::Message(id), op, .. } => vec![Message(*id), Operation(*op)],
        Hint::ValueReplaced { witness: Witness::Op(read), op, .. } => vec![Operation(*read), Operation(*op)],
        Hint::ValueNeverStored { op, .. }
        | Hint::WrittenBeforeAbort { op, .. }
        | Hint::ReadsOfEarlierAttempt { op, .. }
        | Hint::AddedTwice { op, .. }
        | Hint::IdAfterFailedCas { op, .. }
        | Hint::FalseDefiniteError { op, .. }
        | Hint::CasAsReadAndWrite { op, .. } => vec![Operation(*op)],
        Hint::TwoOwners { ops, forwarded_op, .. } => ops.iter().chain([forwarded_op]).copied().map(Operation).collect(),
        Hint::PollAcrossGap { poll, .. }
        | Hint::OffsetLeftOut { poll, .. }
        | Hint::OffsetsTooEarly { poll, .. }
        | Hint::OffsetsOutOfOrder { poll, .. } => vec![Message(poll.request)],
        Hint::StaleReplica { answer } | Hint::UnconfirmedWrite { answer } => vec![Message(answer.request)],
        Hint::ReplyBeforeReplication { node, killed_us, .. } => {
            vec![Citation::Incident { host: Some(node.clone()), time_us: *killed_us }]
        }
        Hint::IdsRepeatAfterRestart { outage, .. } => {
            vec![Citation::Incident { host: Some(outage.node.clone()), time_us: outage.from_us }]
        }
        _ => Vec::new(),
    };
    citations.extend(hint.messages().into_iter().map(Message));
    citations
}
