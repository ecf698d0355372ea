//! Explains why a node was muted: the offending line, the rule that it broke, and how to fix it.

use gossip_gloomers_simulator::network::{MessageRecord, MuteRecord};

use crate::evidence::{Evidence, RecordExt as _};
use crate::explain::{Explanation, ExplanationStep, Hint, ObservedSymptom, StepFact, Topic};
use crate::words::seconds;

/// Returns one explanation for each muted node.
pub(super) fn explain(evidence: &Evidence<'_>) -> impl Iterator<Item = Explanation> {
    evidence.journal.mutes().iter().map(|mute| explain_mute(evidence, mute))
}

/// Shows the line that muted a node, why it was invalid, and the messages that were ignored as a result.
fn explain_mute(evidence: &Evidence<'_>, mute: &MuteRecord) -> Explanation {
    let MuteRecord { node, line, reason, .. } = mute;
    let muted_us = evidence.us(mute.at);
    let printed = StepFact::InvalidOutput { node: node.to_string(), reason: reason.clone(), line: line.clone() };
    let mut steps = vec![printed.step().at(muted_us).on(node)];

    let mut hints = Vec::new();
    if let Some(request) = timed_out_request(evidence, mute) {
        steps.push(timeout_step(evidence, request, muted_us));
        hints.push(Hint::LateReply { node: node.to_string(), client: request.src.to_string(), time_us: muted_us });
    } else if !mute.is_second_init_ok {
        // A second `init_ok` is well-formed, so the rule for output would not explain it.
        steps.push(StepFact::OutputRule.step());
    }
    steps.extend(ignored_messages_step(evidence, node));

    Explanation {
        hints,
        symptom: ObservedSymptom::Output(line.clone()),
        ..Explanation::new(Topic::Muted, title(node, muted_us), steps)
    }
}

fn title(node: &str, muted_us: i64) -> String {
    let precedes_history = muted_us < 0;
    let when = if precedes_history { "during its start".to_owned() } else { format!("at {}", seconds(muted_us)) };
    format!("{node} was muted {when}, so all of its later output was ignored")
}

/// If a node was muted for writing to a client that no longer exists, returns that client's last request to the node,
/// unless it got a reply.
fn timed_out_request<'a>(evidence: &Evidence<'a>, mute: &MuteRecord) -> Option<&'a MessageRecord> {
    let client = mute.unknown.as_deref()?;
    let request =
        evidence.sent_by(client).rfind(|it| it.dest == mute.node && evidence.us(it.sent) <= evidence.us(mute.at))?;
    let was_answered = evidence.journal.records().iter().any(|it| it.answers(request) && it.has_arrived());
    if was_answered { None } else { Some(request) }
}

/// Says that a client had stopped waiting when the reply to its request came.
fn timeout_step(evidence: &Evidence<'_>, request: &MessageRecord, replied_us: i64) -> ExplanationStep {
    let MessageRecord { id, src: client, .. } = request;
    let kind = match request.kind() {
        Some(kind) => format!("`{kind}` request"),
        None => "request".to_owned(),
    };
    let waited = seconds(replied_us - evidence.us(request.sent));
    let sentence = format!(
        "{client} sent its last {kind} (message {id}). It had stopped waiting when the reply came {waited} later."
    );
    ExplanationStep::sent(evidence, request, sentence)
}

/// Counts the messages of a muted node that were ignored, and names the first.
fn ignored_messages_step(evidence: &Evidence<'_>, node: &str) -> Option<ExplanationStep> {
    let ignored = evidence.journal.ignored_messages().iter().filter(|record| &*record.src == node);
    let first = ignored.clone().next()?;
    let time_us = evidence.us(first.sent);
    let fact =
        StepFact::Unheard { count: ignored.count(), message_type: first.kind(), to: first.dest.to_string(), time_us };
    Some(fact.step().at(time_us).on(node))
}
