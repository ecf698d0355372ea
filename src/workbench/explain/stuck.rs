//! Nodes that live on and no longer do their part: an exception left requests without an answer, each waits for
//! another, or the others are told nothing any more. Data races are reported here, too.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use crate::cluster::last_words::{DataRace, cause, data_races, kind_of_cause};
use crate::explain::deaths::wrote;
use crate::explain::evidence::Evidence;
use crate::explain::requests::{member, sending};
use crate::explain::words::{of_nodes, seconds};
use crate::explain::{Explanation, Step};
use crate::history::OpKind;
use crate::network::Passage;
use gossip_gloomers_runtime::time::{Duration, Time};

/// How long after a request came the exception that it caused may be read, in real time.
const REACTION: Duration = Duration::from_millis(100);

/// How many requests must have come to a node after the last that it sent; fewer may be on their way.
const LEFT: usize = 3;

/// How many operations a node must have acknowledged without a word to the others, and how long before the end: a node
/// may gather what it has to say.
const UNTOLD: usize = 5;
const PATIENCE_US: i64 = 5_000_000;

/// All that shows it.
pub(super) fn explain(evidence: &Evidence<'_>) -> Vec<Explanation> {
    let races = data_races(evidence.journal.stderr());
    let races = races.iter().map(|race| of_race(evidence, race));
    let mut all: Vec<_> = races.chain(Failure::all(evidence).iter().map(|all| all.explain(evidence))).collect();
    let [_, missing_from] = evidence.journal.ends();
    if missing_from.is_none() {
        all.extend(waiting(evidence).into_iter().chain(silent(evidence)));
    }
    all
}

fn of(anomaly: &'static str, title: String, steps: Vec<Step>) -> Explanation {
    Explanation::new(anomaly, title, steps)
}

fn of_race(evidence: &Evidence<'_>, DataRace { race, nodes, at }: &DataRace) -> Explanation {
    let names: Vec<&str> = nodes.iter().map(|node| &**node).collect();
    let title = format!("{race}, in {}", of_nodes(&names, &evidence.setting.nodes));
    let (at, first) = (evidence.us(*at), &nodes[0]);
    let reported =
        format!("{first} reported it at {}; both stacks are in the run's node-logs/{first}.log.", seconds(at));
    of("data-race", title, vec![Step::remark(reported).at(at).on(first)])
}

/// Nodes that did not answer requests because of the same exception.
struct Failure<'a> {
    nodes: Vec<&'a str>,
    /// Of the first of them: when it wrote about the exception, what, and how many requests it never answered.
    since: Time,
    wrote: &'a [String],
    requests: usize,
    /// Whether it answered nobody from then on, since the thread that answers had died.
    is_silent: bool,
}

impl<'a> Failure<'a> {
    fn all(evidence: &Evidence<'a>) -> Vec<Self> {
        let journal = evidence.journal;
        let mut alone = Vec::new();
        // Of a long run, answers are missing.
        for (node, stderr) in journal.stderr().iter().filter(|(node, _)| !evidence.is_gone(node)) {
            if stderr.traces.is_empty() || journal.ends()[0].is_some() {
                continue;
            }
            let (unanswered, last) = unanswered(evidence, node);
            for (since, wrote) in &stderr.traces {
                if unanswered.iter().any(|came| came <= since && *since <= *came + REACTION) {
                    let (requests, is_silent) = (unanswered.len(), last.is_none_or(|last| last <= *since));
                    alone.push(Self { nodes: vec![node], since: *since, wrote, requests, is_silent });
                }
            }
        }
        alone.sort_by_key(|failure| failure.since);
        let mut all: Vec<Self> = Vec::new();
        for failure in alone {
            match all.iter_mut().find(|known| kind_of_cause(known.wrote) == kind_of_cause(failure.wrote)) {
                Some(known) if known.nodes.contains(&failure.nodes[0]) => {}
                Some(known) => known.nodes.extend(failure.nodes),
                None => all.push(failure),
            }
        }
        all
    }

    /// `n0 and n1 answered nobody, the first from 1.19 s on; last words: KeyError: 75 (/src/node.py:25)`
    fn in_words(&self, evidence: &Evidence<'_>) -> String {
        let nodes = of_nodes(&self.nodes, &evidence.setting.nodes);
        let (since, words) = (seconds(evidence.us(self.since)), cause(self.wrote).unwrap_or_default());
        if self.is_silent {
            let first = if self.nodes.len() > 1 { ", the first" } else { "" };
            format!("{nodes} answered nobody{first} from {since} on; last words: {words}")
        } else {
            format!("{nodes} left requests without an answer, and wrote at {since}: {words}")
        }
    }

    fn explain(&self, evidence: &Evidence<'_>) -> Explanation {
        let (node, at) = (self.nodes[0], evidence.us(self.since));
        let left = format!("Requests of clients that {node} never answered: {}.", self.requests);
        let wrote = wrote(node, self.wrote).map(|line| Step::remark(line).on(node));
        let steps = wrote.chain([Step::remark(left).at(at).on(node)]).collect();
        of("silent", self.in_words(evidence), steps)
    }
}

/// When the requests of clients came that a node never answered, and when it sent its last answer.
fn unanswered(evidence: &Evidence<'_>, node: &str) -> (Vec<Time>, Option<Time>) {
    let passages = evidence.journal.passages().iter();
    let answers = passages.clone().filter(|passage| &*passage.src == node && evidence.is_client(&passage.dest));
    let last = answers.clone().map(|answer| answer.sent).max();
    let number = |passage: &Passage, name: &str| member(passage, name).map(|number| number.to_string());
    let answered: HashSet<_> = answers.map(|answer| (&*answer.dest, number(answer, "in_reply_to"))).collect();
    let requests = passages.filter(|passage| &*passage.dest == node && evidence.is_client(&passage.src));
    let left = requests.filter(|request| !answered.contains(&(&*request.src, number(request, "msg_id"))));
    (left.filter_map(|request| request.arrivals().next()).collect(), last)
}

/// What is to be said of nodes that an exception kept from answering, a sentence each.
#[must_use]
pub fn silent_nodes(evidence: &Evidence<'_>) -> Vec<String> {
    Failure::all(evidence).iter().map(|failure| failure.in_words(evidence)).collect()
}

/// A node that sent nothing more after a request, which was never answered, and those for which it waits, if they do
/// the same: a lock held across a call makes a circle of them.
fn waiting(evidence: &Evidence<'_>) -> Option<Explanation> {
    let mut last: HashMap<&str, usize> = HashMap::new();
    for (place, passage) in evidence.journal.passages().iter().enumerate() {
        last.insert(&passage.src, place);
    }
    let nodes = || evidence.setting.nodes.iter().map(String::as_str);
    let waiting = nodes().filter_map(|node| Some((node, last_request(evidence, node, *last.get(node)?)?)));
    let waiting: HashMap<&str, &Passage> = waiting.collect();
    let chain = |first: &str| {
        let mut chain = vec![*waiting.get(first)?];
        while let Some(call) = waiting.get(&*chain.last()?.dest)
            && chain.iter().all(|other| other.id != call.id)
        {
            chain.push(call);
        }
        Some(chain)
    };
    let is_open = |chain: &[&Passage]| chain.last().is_none_or(|last| last.dest != chain[0].src);
    // Who waits for a circle has less to do with it than who is in it.
    let chain = nodes().filter_map(chain).min_by_key(|chain| (is_open(chain), Reverse(chain.len())))?;
    let since = chain.iter().map(|call| evidence.us(call.sent)).max()?;
    // An answer may be on its way.
    if since + PATIENCE_US >= evidence.end_us() {
        return None;
    }
    let waits = chain.iter().map(|call| format!("waits for {}", call.dest)).collect::<Vec<_>>().join(", which ");
    let title = format!("{} {waits}, since {}", chain[0].src, seconds(since));
    let mut steps: Vec<_> = chain.iter().map(|call| sending(evidence, call, " and was never answered")).collect();
    let names: Vec<&str> = chain.iter().map(|call| &*call.src).collect();
    steps.push(Step::remark(format!("{} sent nothing after that.", of_nodes(&names, &evidence.setting.nodes))));
    Some(of("waiting", title, steps))
}

/// The last message of a node, which is at this place, if it is a request to another one that was never answered,
/// though the node lives and was asked more.
fn last_request<'a>(evidence: &Evidence<'a>, node: &str, place: usize) -> Option<&'a Passage> {
    let later = &evidence.journal.passages()[place..];
    let last = &later[0];
    let is_node = evidence.setting.nodes.iter().any(|other| *other == *last.dest);
    let number = member(last, "msg_id").filter(|_| is_node && member(last, "in_reply_to").is_none())?;
    let is_answer = |reply: &Passage| {
        reply.src == last.dest && reply.dest == last.src && member(reply, "in_reply_to").as_ref() == Some(&number)
    };
    // Of gossip nobody expects an answer, and a node that waits for one leaves its clients waiting, too.
    let came = later.iter().filter(|passage| {
        &*passage.dest == node && evidence.is_client(&passage.src) && passage.arrivals().next().is_some()
    });
    (came.count() >= LEFT && lives(evidence, node, last) && !later.iter().any(is_answer)).then_some(last)
}

/// Whether nothing was done to a node after it had sent this message, and it did not end.
fn lives(evidence: &Evidence<'_>, node: &str, since: &Passage) -> bool {
    let is_out = evidence.faults().outages_of(node, evidence.us(since.sent), i64::MAX).next().is_some();
    !is_out && !evidence.is_gone(node)
}

/// Nodes that acknowledged more and more, and sent no other node anything.
fn silent(evidence: &Evidence<'_>) -> Vec<Explanation> {
    let mut last: HashMap<&str, &Passage> = HashMap::new();
    for passage in evidence.journal.passages().iter().filter(|passage| evidence.is_between_servers(passage)) {
        last.insert(&passage.src, passage);
    }
    // When each node acknowledged something after that.
    let mut untold: HashMap<&str, Vec<i64>> = HashMap::new();
    for (begin, end) in evidence.history.pairs().filter_map(|(begin, end)| Some((begin, end?))) {
        let (node, at) = (evidence.node_of(begin), end.time / 1_000);
        let is_new = end.kind == OpKind::Ok && !matches!(&*begin.f, "read" | "poll" | "list");
        if is_new && last.get(node).is_some_and(|last| evidence.us(last.sent) < at) {
            untold.entry(node).or_default().push(at);
        }
    }
    let of_node = |node: &String| {
        let (last, untold) = (*last.get(node.as_str())?, untold.get(node.as_str())?);
        let is_overdue = untold.get(UNTOLD - 1).is_some_and(|at| at + PATIENCE_US < evidence.end_us());
        let title = format!(
            "{node} sent no other node anything after {}, though it acknowledged {} more operations",
            seconds(evidence.us(last.sent)),
            untold.len()
        );
        let steps = || vec![sending(evidence, last, "")];
        (is_overdue && lives(evidence, node, last)).then(|| of("stopped", title, steps()))
    };
    evidence.setting.nodes.iter().filter_map(of_node).collect()
}
