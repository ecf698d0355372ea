//! Explains why a node was muted: the offending line, the rule that it broke, and how to fix it.

use gossip_gloomers_simulator::network::{MessageRecord, MuteRecord};

use crate::evidence::{Evidence, RecordExt as _};
use crate::explain::{Explanation, ExplanationStep, Hint, ObservedSymptom, StepFact, Topic};
use crate::words::seconds;

/// Returns one explanation for each muted node.
pub(super) fn explain(evidence: &Evidence<'_>) -> impl Iterator<Item = Explanation> {
    evidence.journal.mutes().iter().map(|mute| of(evidence, mute))
}

fn of(evidence: &Evidence<'_>, mute: &MuteRecord) -> Explanation {
    let MuteRecord { at, node, line, reason, unknown, is_second_init_ok } = mute;
    let at = evidence.us(*at);
    let when = if at < 0 { "during its start".to_owned() } else { format!("at {}", seconds(at)) };
    let title = format!("{node} was muted {when}, so all of its later output was ignored");
    let printed = StepFact::InvalidOutput { node: node.to_string(), reason: reason.clone(), line: line.clone() };
    let mut steps = vec![printed.step().at(at).on(node)];
    let mut hints = Vec::new();
    let requests = || evidence.journal.records().iter().filter(|record| Some(&*record.src) == unknown.as_deref());
    let last = requests().filter(|record| evidence.us(record.sent) <= at && record.dest == *node).last();
    if let (Some(client), Some(last)) = (unknown, last)
        && !was_answered(evidence, last)
    {
        steps.push(late(evidence, client, last, at));
        hints.push(Hint::LateReply { node: node.to_string(), client: client.clone(), time_us: at });
    } else if !is_second_init_ok {
        steps.push(StepFact::OutputRule.step());
    }
    let unheard = evidence.journal.ignored_messages().iter().filter(|record| record.src == *node);
    if let Some(first) = unheard.clone().next() {
        let (to, time_us) = (first.dest.to_string(), evidence.us(first.sent));
        let unheard = StepFact::Unheard { count: unheard.count(), message_type: first.kind(), to, time_us };
        steps.push(unheard.step().at(time_us).on(node));
    }
    Explanation {
        hints,
        symptom: ObservedSymptom::Output(line.clone()),
        ..Explanation::new(Topic::Muted, title, steps)
    }
}

/// Returns whether a client got the reply to its request, and so did not time out.
fn was_answered(evidence: &Evidence<'_>, request: &MessageRecord) -> bool {
    evidence.journal.records().iter().any(|it| it.answers(request) && it.has_arrived())
}

fn late(evidence: &Evidence<'_>, client: &str, request: &MessageRecord, at: i64) -> ExplanationStep {
    let sent = evidence.us(request.sent);
    let kind = request.kind().map_or_else(|| "request".to_owned(), |kind| format!("`{kind}` request"));
    let waited = seconds(at - sent);
    let sentence = format!(
        "{client} sent its last {kind} (message {}). It had stopped waiting when the reply came {waited} later.",
        request.id
    );
    ExplanationStep::sent(evidence, request, sentence)
}
