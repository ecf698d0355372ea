//! Explains node crashes. Each cause is reported once, with the affected nodes, the first node's crash output and the
//! last messages that the first node received.

use std::collections::HashSet;

use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::cluster::crash_output::{CrashIdentity, cause};
use gossip_gloomers_simulator::network::{CrashRecord, Journal, MessageRecord};

use crate::evidence::{Evidence, RecordExt as _};
use crate::excerpt::body_excerpt;
use crate::explain::requests::message_step_with_suffix;
use crate::explain::{Claim, Explanation, ExplanationStep, ObservedSymptom, StepFact, Topic};
use crate::words::{duration, node_list, seconds};

/// The maximum number of causes in the one-line summary.
const MAX_CAUSES: usize = 2;

/// The maximum number of received messages that are listed for a crash.
const MAX_RECEIVED: usize = 3;
/// The maximum number of characters quoted from a body.
const MAX_BODY: usize = 100;

/// A crash is attributed to a message only if it happens within this time after delivery.
const MAX_CRASH_DELAY_US: i64 = 50_000;
/// The number of a crashed node's most recent outgoing requests that are checked for a missing reply.
const MAX_REQUESTS: usize = 20;

/// Nodes that crashed for the same reason.
struct CrashGroup<'a> {
    first: &'a CrashRecord,
    nodes: Vec<&'a str>,
}

impl<'a> CrashGroup<'a> {
    /// Groups the crashes by cause, ordered by the first crash in each group.
    fn all_in(journal: &'a Journal) -> Vec<Self> {
        let kind = |crash: &CrashRecord| {
            (crash.status.clone(), CrashIdentity::report_group(&crash.stderr_excerpt, &crash.status))
        };
        let mut sorted: Vec<_> = journal.crashes().iter().collect();
        sorted.sort_by_key(|crash| crash.at);

        let mut groups: Vec<Self> = Vec::new();
        for crash in sorted {
            match groups.iter_mut().find(|group| kind(group.first) == kind(crash)) {
                Some(group) => group.nodes.push(&crash.node),
                None => groups.push(Self { first: crash, nodes: vec![&crash.node] }),
            }
        }
        groups
    }

    /// Returns ` at 1.31 s` for one node, or `, starting at 1.31 s` for several.
    fn time_phrase(&self, evidence: &Evidence<'_>) -> String {
        let time = seconds(evidence.us(self.first.at));
        if self.nodes.len() > 1 { format!(", starting at {time}") } else { format!(" at {time}") }
    }

    /// Returns a clause such as `n0 crashed at 1.31 s (exit status: 1): KeyError: 'n1'`.
    fn summarize(&self, evidence: &Evidence<'_>) -> String {
        let nodes = node_list(&self.nodes, &evidence.setting.hosts());
        let when = self.time_phrase(evidence);
        let CrashRecord { status, stderr_excerpt, .. } = self.first;
        match cause(stderr_excerpt) {
            Some(error) => format!("{nodes} crashed{when} ({status}): {error}"),
            None => format!("{nodes} crashed{when} ({status})"),
        }
    }

    /// Names all nodes of the group in the title, and shows the first crash in the steps.
    fn explain(&self, evidence: &Evidence<'_>) -> Explanation {
        let CrashRecord { status, stderr_excerpt, .. } = self.first;
        let nodes = node_list(&self.nodes, &evidence.setting.hosts());
        let title = format!("{nodes} crashed ({status}){}", self.time_phrase(evidence));
        let symptom = ObservedSymptom::Output(CrashIdentity::report_group(stderr_excerpt, status));
        Explanation { symptom, ..Explanation::new(Topic::Crashed, title, crash_steps(evidence, self.first)) }
    }
}

/// Shows a crashed node's stderr, the possible triggers of the crash, and the node's log file.
fn crash_steps(evidence: &Evidence<'_>, crash: &CrashRecord) -> Vec<ExplanationStep> {
    let mut steps: Vec<_> = stderr_steps(&crash.node, &crash.stderr_excerpt).collect();
    if evidence.is_recorded_until(evidence.us(crash.at)) {
        steps.extend(trigger_steps(evidence, crash));
    }
    steps.push(StepFact::LogFile { node: crash.node.to_string() }.step());
    steps.into_iter().map(|step| step.on(&crash.node)).collect()
}

/// Lists possible triggers of a crash: a request without a reply, and the messages received just before the crash.
fn trigger_steps(evidence: &Evidence<'_>, crash: &CrashRecord) -> Vec<ExplanationStep> {
    let requests = recent_requests(evidence, crash);
    let inputs = inputs_before_crash(evidence, crash);
    let input_us = inputs.first().and_then(|step| step.time_us);
    let has_recent_input = input_us.is_some_and(|us| evidence.us(crash.at) - us < MAX_CRASH_DELAY_US);

    let suspect_request = if has_recent_input {
        // The input may explain the crash, so a request that is merely pending does not count.
        requests.iter().find(|it| is_request_or_reply_dropped(evidence, it))
    } else {
        requests.iter().find(|it| !is_answered_by(evidence, it, crash.at))
    };
    let Some(request) = suspect_request else { return inputs };

    let mut steps = vec![unanswered_step(evidence, crash, request)];
    // Beside an unanswered request, an old input is too unlikely a trigger to show.
    if has_recent_input {
        steps.extend(inputs);
    }
    steps
}

/// Lists the last messages that a node received before its crash, unless socket data followed them.
fn inputs_before_crash(evidence: &Evidence<'_>, crash: &CrashRecord) -> Vec<ExplanationStep> {
    let mut inputs = last_input_steps(evidence, &crash.node, crash.at, "Its last input before the crash was");

    // Socket data is input too, but its content is not recorded.
    let transfers = evidence.journal.transfers().iter().filter(|it| it.dest == crash.node && it.src != crash.node);
    if let Some(last_data) = transfers.flat_map(MessageRecord::arrivals).filter(|at| *at <= crash.at).max() {
        inputs.retain(|step| step.time_us.is_some_and(|us| us >= evidence.us(last_data)));
    }
    inputs
}

/// Returns the last requests that a node sent to other servers before its crash, oldest first. If a request was
/// retried, only its last attempt is included.
fn recent_requests<'a>(evidence: &Evidence<'a>, crash: &CrashRecord) -> Vec<&'a MessageRecord> {
    // A node with a dead thread can still send after its crash.
    let before_crash = evidence.sent_by(&crash.node).filter(|it| it.sent <= crash.at);
    let newest_first = before_crash.filter(|it| evidence.is_between_servers(it) && it.is_request()).rev();

    let mut seen = HashSet::new();
    let mut requests = Vec::new();
    for request in newest_first.take(MAX_REQUESTS) {
        let is_last_attempt = seen.insert((&request.dest, request.content()));
        if is_last_attempt {
            requests.push(request);
        }
    }
    requests.reverse();
    requests
}

/// Returns whether the reply to a request had arrived by a time.
fn is_answered_by(evidence: &Evidence<'_>, request: &MessageRecord, time: Time) -> bool {
    evidence.reply_to(request).is_some_and(|reply| reply.has_arrived_by(time))
}

fn is_request_or_reply_dropped(evidence: &Evidence<'_>, request: &MessageRecord) -> bool {
    request.is_dropped() || evidence.reply_to(request).is_some_and(MessageRecord::is_dropped)
}

/// Shows a request, and how long its sender had waited for the reply when it crashed.
fn unanswered_step(evidence: &Evidence<'_>, crash: &CrashRecord, request: &MessageRecord) -> ExplanationStep {
    let waited = duration(evidence.us(crash.at) - evidence.us(request.sent));
    let suffix = format!(". {} crashed {waited} after sending it, with no reply yet", crash.node);
    message_step_with_suffix(evidence, request, &suffix)
}

/// Returns an excerpt from a node's stderr as a heading and one step per line.
pub(super) fn stderr_steps(node: &str, lines: &[String]) -> impl Iterator<Item = ExplanationStep> {
    let heading = StepFact::Stderr { node: node.to_owned(), is_empty: lines.is_empty() };
    std::iter::once(heading)
        .chain(lines.iter().map(|line| StepFact::StderrLine { line: line.clone() }))
        .map(StepFact::step)
}

/// Returns one explanation for each distinct cause of crashes.
pub(super) fn explain(evidence: &Evidence<'_>) -> impl Iterator<Item = Explanation> {
    CrashGroup::all_in(evidence.journal).into_iter().map(|group| group.explain(evidence))
}

/// Summarizes the crashes in one line, such as
/// `n0 through n4 crashed, starting at 1.31 s (exit status: 1): KeyError: 'n1'`.
#[must_use]
pub fn summarize_crashes(evidence: &Evidence<'_>) -> String {
    let groups = CrashGroup::all_in(evidence.journal);
    let mut clauses: Vec<_> = groups.iter().take(MAX_CAUSES).map(|group| group.summarize(evidence)).collect();
    let omitted: usize = groups.iter().skip(MAX_CAUSES).map(|group| group.nodes.len()).sum();
    if omitted > 0 {
        clauses.push(format!("{omitted} more crashed for other reasons"));
    }

    let summary = clauses.join("; ");
    let crashed_nodes = evidence.journal.crashes().iter().filter(|crash| evidence.is_node(&crash.node)).count();
    let is_cluster_down = crashed_nodes > 1 && crashed_nodes == evidence.setting.nodes.len();
    if is_cluster_down { format!("all nodes are down: {summary}") } else { summary }
}

/// One delivery of a message to a node. A duplicated message has two.
struct DeliveredInput<'a> {
    time: Time,
    message: &'a MessageRecord,
}

impl DeliveredInput<'_> {
    /// Quotes the message, and says whether it repeats one of the `earlier` inputs.
    fn describe(&self, earlier: &[Self]) -> String {
        let MessageRecord { id, src, .. } = self.message;
        let body = body_excerpt(self.message, MAX_BODY, &[]);
        let bytes = self.message.body_length();
        let size = if bytes > MAX_BODY { format!(" ({bytes} bytes)") } else { String::new() };
        format!("{body}{size} from {src} (message {id}){}", self.repetition_suffix(earlier))
    }

    /// Returns a suffix if the message duplicates an `earlier` input or answers the same request, and else nothing.
    fn repetition_suffix(&self, earlier: &[Self]) -> String {
        let MessageRecord { id, src, header, .. } = self.message;
        let from_same_sender = || earlier.iter().map(|it| it.message).filter(|it| it.src == *src);
        if from_same_sender().any(|it| it.id == *id) {
            " for the second time".to_owned()
        } else if let Some(msg_id) = &header.in_reply_to
            && from_same_sender().any(|it| it.header.in_reply_to == header.in_reply_to)
        {
            format!(", a second reply to msg_id {msg_id}")
        } else {
            String::new()
        }
    }
}

/// Returns the deliveries to a node at or before `end`, in time order.
fn inputs_until<'a>(evidence: &Evidence<'a>, node: &str, end: Time) -> Vec<DeliveredInput<'a>> {
    let mut inputs = Vec::new();
    for message in evidence.sent_to(node) {
        inputs.extend(message.arrivals().filter(|time| *time <= end).map(|time| DeliveredInput { time, message }));
    }
    inputs.sort_by_key(|input| (input.time, input.message.id));
    inputs
}

/// Lists the last messages delivered to a node at or before `end`. Up to `MAX_RECEIVED` simultaneous ones are
/// listed, because we cannot tell which one the node read last. The first sentence starts with `opening`.
pub(super) fn last_input_steps(evidence: &Evidence<'_>, node: &str, end: Time, opening: &str) -> Vec<ExplanationStep> {
    let inputs = inputs_until(evidence, node, end);
    let Some(last) = inputs.last() else { return Vec::new() };
    let simultaneous = inputs.iter().enumerate().filter(|(_, input)| input.time == last.time);
    let time_us = evidence.us(last.time);

    let mut steps = Vec::new();
    for (position, input) in simultaneous.take(MAX_RECEIVED) {
        let earlier_inputs = &inputs[..position];
        let prefix = if steps.is_empty() { opening } else { "At the same instant, it received" };
        let sentence = format!("{prefix} {}.", input.describe(earlier_inputs));
        steps.push(ExplanationStep::new(Claim::Had, sentence).at(time_us).on(node).with_messages([input.message.id]));
    }
    steps
}
