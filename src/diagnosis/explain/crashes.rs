//! Explains node crashes. Each cause is reported once, with the affected nodes, the first node's crash output and the
//! last messages that the first node received.

use std::collections::HashSet;

use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::cluster::crash_output::{CrashIdentity, cause};
use gossip_gloomers_simulator::network::{CrashRecord, Journal, MessageRecord};

use crate::evidence::{Evidence, RecordExt as _};
use crate::excerpt::body_excerpt;
use crate::explain::requests::message_step;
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
    fn of(journal: &'a Journal) -> Vec<Self> {
        let kind = |crash: &CrashRecord| {
            (crash.status.clone(), CrashIdentity::report_group(&crash.stderr_excerpt, &crash.status))
        };
        let mut sorted: Vec<_> = journal.crashes().iter().collect();
        sorted.sort_by_key(|crash| crash.at);
        let mut all: Vec<Self> = Vec::new();
        for crash in sorted {
            match all.iter_mut().find(|group| kind(group.first) == kind(crash)) {
                Some(group) => group.nodes.push(&crash.node),
                None => all.push(Self { first: crash, nodes: vec![&crash.node] }),
            }
        }
        all
    }

    /// Returns ` at 1.31 s` for one node, or `, starting at 1.31 s` for several.
    fn when(&self, evidence: &Evidence<'_>) -> String {
        let first = if self.nodes.len() > 1 { ", starting" } else { "" };
        format!("{first} at {}", seconds(evidence.us(self.first.at)))
    }

    /// Lists possible triggers of the first crash: the messages received just before it, and a request without a reply.
    fn last(&self, evidence: &Evidence<'_>) -> Vec<ExplanationStep> {
        let CrashRecord { node, at, .. } = self.first;
        if !evidence.is_recorded_until(evidence.us(*at)) {
            return Vec::new();
        }
        let mut received = last_input_steps(evidence, node, *at, "Its last input before the crash was");
        let data = evidence.journal.transfers().iter().filter(|it| it.dest == *node && it.src != *node);
        let last_data = data.flat_map(MessageRecord::arrivals).filter(|came| came <= at).max();
        // Socket data is input too, but its content is not recorded.
        received.retain(|step| last_data.map(|came| evidence.us(came)) <= step.time_us);
        let is_recent =
            received.first().and_then(|it| it.time_us).is_some_and(|us| evidence.us(*at) - us < MAX_CRASH_DELAY_US);
        let own = evidence.sent_by(node).rev().filter(|it| evidence.is_between_servers(it));
        // A node with a dead thread can still send after its crash.
        let asked = own.filter(|it| it.sent <= *at && it.is_request());
        let is_open = |request: &&MessageRecord| {
            let reply = evidence.reply_to(request);
            let is_lost = request.is_dropped() || reply.is_some_and(MessageRecord::is_dropped);
            is_lost || !is_recent && reply.is_none_or(|it| it.arrivals().all(|came| came > *at))
        };
        // If a request was retried, only the last attempt counts.
        let mut later = HashSet::new();
        let asked = asked.take(MAX_REQUESTS).filter(|it| later.insert((&it.dest, it.content())));
        let Some(open) = asked.filter(is_open).last() else { return received };
        let waited = duration(evidence.us(*at) - evidence.us(open.sent));
        let open =
            message_step(evidence, open, &format!(". {node} crashed {waited} after sending it, with no reply yet"));
        std::iter::once(open).chain(received.into_iter().filter(|_| is_recent)).collect()
    }

    fn explain(&self, evidence: &Evidence<'_>) -> Explanation {
        let CrashRecord { node, status, stderr_excerpt: wrote, .. } = self.first;
        let nodes = node_list(&self.nodes, &evidence.setting.hosts());
        let title = format!("{nodes} crashed ({status}){}", self.when(evidence));
        let log = StepFact::LogFile { node: node.to_string() }.step();
        let steps = stderr_steps(node, wrote).chain(self.last(evidence)).chain([log]);
        let steps = steps.map(|step| step.on(node)).collect();
        let symptom = ObservedSymptom::Output(CrashIdentity::report_group(wrote, status));
        Explanation { symptom, ..Explanation::new(Topic::Crashed, title, steps) }
    }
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
    CrashGroup::of(evidence.journal).into_iter().map(|group| group.explain(evidence))
}

/// Summarizes the crashes in one line, such as
/// `n0 through n4 crashed, starting at 1.31 s (exit status: 1): KeyError: 'n1'`.
#[must_use]
pub fn summarize_crashes(evidence: &Evidence<'_>) -> String {
    let (all, nodes) = (CrashGroup::of(evidence.journal), &evidence.setting.nodes);
    let causes = all.iter().take(MAX_CAUSES).map(|group| {
        let crashed = node_list(&group.nodes, &evidence.setting.hosts());
        let cause = cause(&group.first.stderr_excerpt).map_or_else(String::new, |cause| format!(": {cause}"));
        format!("{crashed} crashed{} ({}){cause}", group.when(evidence), group.first.status)
    });
    let causes = causes.collect::<Vec<_>>().join("; ");
    let others: usize = all.iter().skip(MAX_CAUSES).map(|group| group.nodes.len()).sum();
    let others = if others > 0 { format!("; {others} more crashed for other reasons") } else { String::new() };
    let crashed = evidence.journal.crashes().iter().filter(|crash| evidence.is_node(&crash.node)).count();
    let everyone = if crashed == nodes.len() && crashed > 1 { "all nodes are down: " } else { "" };
    format!("{everyone}{causes}{others}")
}

/// Lists the last messages delivered to a node at or before `end`. If several arrived at the same instant, all are
/// listed, because we cannot tell which one the node read last.
pub(super) fn last_input_steps(evidence: &Evidence<'_>, node: &str, end: Time, words: &str) -> Vec<ExplanationStep> {
    let received = evidence.sent_to(node);
    let mut received: Vec<_> =
        received.flat_map(|it| it.arrivals().filter(|at| *at <= end).map(move |at| (at, it))).collect();
    received.sort_by_key(|(at, record)| (*at, record.id));
    let first = received.last().map_or(0, |(last, _)| received.partition_point(|(at, _)| at < last));
    let step = |place: usize| {
        let (at, record @ MessageRecord { id, src, .. }) = received[place];
        let mut earlier = received[..place].iter().filter(|(_, other)| other.src == *src);
        let again = match &record.header.in_reply_to {
            _ if earlier.clone().any(|(_, other)| other.id == *id) => " for the second time".to_owned(),
            Some(number) if earlier.any(|(_, it)| it.header.in_reply_to.as_ref() == Some(number)) => {
                format!(", a second reply to msg_id {number}")
            }
            _ => String::new(),
        };
        let (at, body, bytes) = (evidence.us(at), body_excerpt(record, MAX_BODY, &[]), record.body_length());
        let body = if bytes > MAX_BODY { format!("{body} ({bytes} bytes)") } else { body };
        let words = if place > first { "At the same instant, it received" } else { words };
        let sentence = format!("{words} {body} from {src} (message {id}){again}.");
        ExplanationStep::new(Claim::Had, sentence).at(at).on(node).with([*id])
    };
    (first..received.len()).take(MAX_RECEIVED).map(step).collect()
}
