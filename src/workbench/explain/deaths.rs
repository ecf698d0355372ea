//! Explains why nodes ended before the test did: each cause once, with the nodes that it ended, what the first of them
//! wrote about it, and what that was given last.

use std::collections::HashSet;

use crate::cluster::crash_output::{cause, kind_of_cause};
use crate::explain::evidence::Evidence;
use crate::explain::requests::{reply_to, sending};
use crate::explain::words::{duration, of_nodes, seconds};
use crate::explain::{Claim, Explanation, Remark, Step, Topic};
use crate::network::{Death, Journal, MessageRecord};
use crate::quote::cut;
use gossip_gloomers_runtime::time::Time;

/// The maximum number of causes in one line.
const MAX_TOLD: usize = 2;

/// The maximum number of messages that a node was given last, and the maximum length of each.
const MAX_GIVEN: usize = 3;
const MAX_BODY: usize = 100;

/// A node that ends later than this after a message did not end of it, and so many of its last requests are looked at.
const REACTION_US: i64 = 50_000;
const MAX_ASKED: usize = 20;

/// Nodes that ended by themselves in the same way.
struct Deaths<'a> {
    first: &'a Death,
    nodes: Vec<&'a str>,
}

impl<'a> Deaths<'a> {
    /// Those of each cause, the first first.
    fn of(journal: &'a Journal) -> Vec<Self> {
        let kind = |death: &Death| (death.status.clone(), kind_of_cause(&death.wrote));
        let mut sorted: Vec<_> = journal.deaths().iter().collect();
        sorted.sort_by_key(|death| death.at);
        let mut all: Vec<Self> = Vec::new();
        for death in sorted {
            match all.iter_mut().find(|deaths| kind(deaths.first) == kind(death)) {
                Some(deaths) => deaths.nodes.push(&death.node),
                None => all.push(Self { first: death, nodes: vec![&death.node] }),
            }
        }
        all
    }

    /// `after 1.31 s`, or of several `, the first after 1.31 s`
    fn when(&self, evidence: &Evidence<'_>) -> String {
        let first = if self.nodes.len() > 1 { ", the first" } else { "" };
        format!("{first} after {}", seconds(evidence.us(self.first.at)))
    }

    /// What may have ended the first of them: what it was given just before, and a request whose answer it lacked.
    fn last(&self, evidence: &Evidence<'_>) -> Vec<Step> {
        let (Death { node, at, .. }, passages) = (self.first, evidence.journal.passages());
        if evidence.kept_until().is_some_and(|end| end <= evidence.us(*at)) {
            return Vec::new();
        }
        let given = last_given(evidence, node, *at, "It was last given");
        let is_recent = given.first().and_then(|it| it.time_us).is_some_and(|us| evidence.us(*at) - us < REACTION_US);
        let own = passages.iter().rev().filter(|it| it.src == *node && evidence.is_between_servers(it));
        let asked = own.filter(|it| it.member("in_reply_to").is_none() && it.member("msg_id").is_some());
        let is_open = |request: &&MessageRecord| {
            let reply = reply_to(evidence, passages, request);
            let has_failed = |it: &MessageRecord| !it.fates.is_empty() && !it.has_arrived();
            let is_lost = has_failed(request) || reply.is_some_and(has_failed);
            is_lost || !is_recent && reply.is_none_or(|it| it.arrivals().all(|came| came > *at))
        };
        // Of a request that was sent again only the last one counts.
        let mut later = HashSet::new();
        let asked = asked.take(MAX_ASKED).filter(|it| later.insert((&it.dest, it.content())));
        let Some(open) = asked.filter(is_open).last() else { return given };
        let waited = duration(evidence.us(*at) - evidence.us(open.sent));
        let open = sending(evidence, open, &format!("; {node} ended {waited} later, without an answer"));
        std::iter::once(open).chain(given.into_iter().filter(|_| is_recent)).collect()
    }

    fn explain(&self, evidence: &Evidence<'_>) -> Explanation {
        let Death { node, status, wrote, .. } = self.first;
        let nodes = of_nodes(&self.nodes, &evidence.setting.nodes);
        let node_or_nodes = if self.nodes.len() > 1 { "Nodes" } else { "Node" };
        let title = format!("{node_or_nodes} {nodes} crashed with {status}{}", self.when(evidence));
        let log = Remark::LogFile { node: node.to_string() }.step();
        let steps = self::wrote(node, wrote).chain(self.last(evidence)).chain([log]);
        let steps = steps.map(|step| step.on(node)).collect();
        let symptom = format!("{status} {}", kind_of_cause(wrote));
        Explanation { symptom, ..Explanation::new(Topic::Crashed, title, steps) }
    }
}

/// An excerpt from the stderr of a node: a heading, and a step for each line.
pub(super) fn wrote(node: &str, lines: &[String]) -> impl Iterator<Item = Step> {
    let heading = Remark::Stderr { node: node.to_owned(), is_empty: lines.is_empty() };
    std::iter::once(heading).chain(lines.iter().map(|line| Remark::StderrLine { line: line.clone() })).map(Remark::step)
}

/// For each cause an explanation.
pub(super) fn explain(evidence: &Evidence<'_>) -> impl Iterator<Item = Explanation> {
    Deaths::of(evidence.journal).into_iter().map(|deaths| deaths.explain(evidence))
}

/// Which nodes died and why, in one line: `n0 to n4 died, the first after 1.31 s (exit status: 1): KeyError: 'n1'`
#[must_use]
pub fn in_one_line(evidence: &Evidence<'_>) -> String {
    let (all, nodes) = (Deaths::of(evidence.journal), &evidence.setting.nodes);
    let told = all.iter().take(MAX_TOLD).map(|deaths| {
        let dead = of_nodes(&deaths.nodes, nodes);
        let cause = cause(&deaths.first.wrote).map_or_else(String::new, |cause| format!(": {cause}"));
        format!("{dead} died{} ({}){cause}", deaths.when(evidence), deaths.first.status)
    });
    let told = told.collect::<Vec<_>>().join("; ");
    let others: usize = all.iter().skip(MAX_TOLD).map(|deaths| deaths.nodes.len()).sum();
    let others = if others > 0 { format!("; and {others} more for other causes") } else { String::new() };
    let dead = evidence.journal.deaths().len();
    let everyone = if dead == nodes.len() && dead > 1 { "every node is dead: " } else { "" };
    format!("{everyone}{told}{others}")
}

/// The messages that a node was given at the last instant before some time: which of them it read last, nobody knows.
pub(super) fn last_given(evidence: &Evidence<'_>, node: &str, end: Time, words: &str) -> Vec<Step> {
    let given = evidence.journal.passages().iter().filter(|passage| &*passage.dest == node);
    let mut given: Vec<_> =
        given.flat_map(|it| it.arrivals().filter(|at| *at <= end).map(move |at| (at, it))).collect();
    given.sort_by_key(|(at, passage)| (*at, passage.id));
    let first = given.last().map_or(0, |(last, _)| given.partition_point(|(at, _)| at < last));
    let step = |place: usize| {
        let (at, passage @ MessageRecord { id, src, .. }) = given[place];
        let mut earlier = given[..place].iter().filter(|(_, other)| other.src == *src);
        let again = match passage.member("in_reply_to") {
            _ if earlier.clone().any(|(_, other)| other.id == *id) => ", for the second time".to_owned(),
            Some(number) if earlier.any(|(_, it)| it.member("in_reply_to").as_ref() == Some(&number)) => {
                format!(", a second answer to {number}")
            }
            _ => String::new(),
        };
        let (at, (body, bytes)) = (evidence.us(at), passage.start_of_body(MAX_BODY));
        let body = if bytes > MAX_BODY { format!("{} ({bytes} bytes)", cut(&body, MAX_BODY)) } else { body.into() };
        let words = if place > first { "At the same instant it was given" } else { words };
        let sentence = format!("{words} {body} from {src} at {} (message {id}){again}.", seconds(at));
        Step::of(Claim::Had, sentence).at(at).on(node).with([*id])
    };
    (first..given.len()).take(MAX_GIVEN).map(step).collect()
}
