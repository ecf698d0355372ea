//! Nodes that live on and no longer do their part: a thread met an exception, each waits for
//! another, or the others are told nothing any more. Data races are reported here, too.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use crate::cluster::crash_output::{DataRace, cause, data_races, kind_of_cause, race};
use crate::explain::deaths::{last_given, wrote};
use crate::explain::evidence::Evidence;
use crate::explain::requests::sending;
use crate::explain::words::{counted, of_nodes, seconds};
use crate::explain::{Explanation, Remark, Stop, Topic};
use crate::history::{Op, OpKind};
use crate::network::MessageRecord;
use crate::workload::Data;
use gossip_gloomers_runtime::time::{Duration, Time};

/// How long after a request came the exception that it caused may be read, in real time.
const REACTION: Duration = Duration::from_millis(100);

/// How many operations a node must have acknowledged without a word to the others, and how long before the end: a node
/// may gather what it has to say.
const UNTOLD: usize = 5;
const PATIENCE_US: i64 = 5_000_000;

/// All that shows it.
pub(super) fn explain(evidence: &Evidence<'_>) -> Vec<Explanation> {
    let races = data_races(evidence.journal.stderr());
    let races = races.iter().map(|race| of_race(evidence, race));
    let mut all: Vec<_> = races.chain(Failure::all(evidence).iter().map(|all| all.explain(evidence))).collect();
    if evidence.kept_until().is_none() {
        // Who waits has stopped, too.
        let of_node = |node: &String| hanging(evidence, node).or_else(|| stopped(evidence, node));
        let stopped = || evidence.setting.nodes.iter().filter_map(of_node).collect();
        all.extend(waiting(evidence).map_or_else(stopped, |waiting| vec![waiting]));
    }
    all
}

fn of_race(evidence: &Evidence<'_>, DataRace { race, nodes, at }: &DataRace) -> Explanation {
    let names: Vec<&str> = nodes.iter().map(|node| &**node).collect();
    let title = format!("{race}, in {}", of_nodes(&names, &evidence.setting.nodes));
    let (at, first) = (evidence.us(*at), &nodes[0]);
    let reported = Remark::RaceReported { node: first.to_string(), time_us: at }.step().at(at).on(first);
    Explanation { symptom: race.to_string(), ..Explanation::new(Topic::DataRace, title, vec![reported]) }
}

/// Nodes that wrote about the same exception, and lived on.
struct Failure<'a> {
    nodes: Vec<&'a str>,
    /// Of the first of them: when it last wrote about the exception, what, and how many requests it never answered.
    since: Time,
    wrote: &'a [String],
    requests: usize,
    effect: Effect,
}

/// What clients saw of an exception.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    /// The node answered nobody from then on.
    Silence,
    /// A request that had just come was never answered.
    Unanswered,
    Unknown,
}

impl<'a> Failure<'a> {
    fn all(evidence: &Evidence<'a>) -> Vec<Self> {
        let journal = evidence.journal;
        let mut alone = Vec::new();
        for (node, stderr) in journal.stderr().iter().filter(|(node, _)| !evidence.is_gone(node)) {
            // Of a long run, answers are missing.
            let is_known = !stderr.traces.is_empty() && journal.ends()[0].is_none();
            let (unanswered, last) = if is_known { unanswered(evidence, node) } else { (Vec::new(), None) };
            for (since, wrote) in stderr.traces.iter().filter(|(_, wrote)| race(wrote).is_none()) {
                let is_last = last.is_none_or(|last| last <= *since) && lives(evidence, node, *since);
                let effect = match unanswered.iter().find(|came| *since <= **came + REACTION) {
                    Some(_) if is_last => Effect::Silence,
                    Some(came) if came <= since => Effect::Unanswered,
                    // Without a place in the source it may be any line of a log.
                    _ if wrote.len() < 2 => continue,
                    _ => Effect::Unknown,
                };
                alone.push(Self { nodes: vec![node], since: *since, wrote, requests: unanswered.len(), effect });
            }
        }
        alone.sort_by_key(|failure| (failure.effect, failure.since));
        let mut all: Vec<Self> = Vec::new();
        for failure in alone {
            let mut alike = all.iter_mut().filter(|known| kind_of_cause(known.wrote) == kind_of_cause(failure.wrote));
            match alike.find(|known| known.effect == failure.effect || known.nodes.contains(&failure.nodes[0])) {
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
        let first = if self.nodes.len() > 1 { ", the first" } else { "" };
        let one = if self.nodes.len() > 1 { format!("{} ", self.nodes[0]) } else { String::new() };
        match self.effect {
            Effect::Silence => format!("{nodes} answered nobody{first} from {since} on; last words: {words}"),
            Effect::Unanswered => {
                format!("{nodes} left requests without an answer, and {one}wrote at {since}: {words}")
            }
            Effect::Unknown => format!("{nodes} wrote to stderr, {one}at {since}: {words}"),
        }
    }

    fn explain(&self, evidence: &Evidence<'_>) -> Explanation {
        let (node, at) = (self.nodes[0], evidence.us(self.since));
        let (count, is_silent) = (self.requests, self.effect == Effect::Silence);
        let left =
            (count > 0).then(|| Remark::UnansweredRequests { node: node.to_owned(), count, is_silent }.step().at(at));
        let steps = wrote(node, self.wrote).chain(left).map(|step| step.on(node)).collect();
        let topic = if self.effect == Effect::Unknown { Topic::Exception } else { Topic::Silent };
        Explanation { symptom: kind_of_cause(self.wrote), ..Explanation::new(topic, self.in_words(evidence), steps) }
    }
}

/// When the requests of clients came that a node never answered, and when it sent its last answer.
fn unanswered(evidence: &Evidence<'_>, node: &str) -> (Vec<Time>, Option<Time>) {
    let passages = evidence.journal.passages().iter();
    let answers = passages.clone().filter(|passage| &*passage.src == node && evidence.is_client(&passage.dest));
    let last = answers.clone().map(|answer| answer.sent).max();
    let number = |passage: &MessageRecord, name: &str| passage.member(name).map(|number| number.to_string());
    let answered: HashSet<_> = answers.map(|answer| (&*answer.dest, number(answer, "in_reply_to"))).collect();
    let requests = passages.filter(|passage| &*passage.dest == node && evidence.is_client(&passage.src));
    let left = requests.filter(|request| !answered.contains(&(&*request.src, number(request, "msg_id"))));
    (left.filter_map(|request| request.arrivals().next()).collect(), last)
}

/// What is to be said of nodes that an exception kept from answering, or that wait for each other, a sentence each.
#[must_use]
pub fn silent_nodes(evidence: &Evidence<'_>) -> Vec<String> {
    let felt = Failure::all(evidence).into_iter().filter(|failure| failure.effect != Effect::Unknown);
    let has_timeouts = evidence.history.client_ops().any(|(_, op)| op.kind == OpKind::Info);
    let waiting = (has_timeouts && evidence.kept_until().is_none()).then(|| waiting(evidence)).flatten();
    felt.map(|failure| failure.in_words(evidence)).chain(waiting.map(|waiting| waiting.title)).collect()
}

/// A node that answered nobody after a request that was never answered, and those for which it waits, if they do
/// the same: a lock held across a call makes a circle of them.
fn waiting(evidence: &Evidence<'_>) -> Option<Explanation> {
    let nodes = || evidence.setting.nodes.iter().map(String::as_str);
    let waiting = nodes().filter_map(|node| Some((node, last_request(evidence, node)?)));
    let waiting: HashMap<&str, &MessageRecord> = waiting.collect();
    let chain = |first: &str| {
        let mut chain = vec![*waiting.get(first)?];
        while let Some(call) = waiting.get(&*chain.last()?.dest)
            && chain.iter().all(|other| other.id != call.id)
        {
            chain.push(call);
        }
        Some(chain)
    };
    let is_open = |chain: &[&MessageRecord]| chain.last().is_none_or(|last| last.dest != chain[0].src);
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
    steps.push(Remark::AnsweredNobody { nodes: of_nodes(&names, &evidence.setting.nodes) }.step());
    Some(Explanation::new(Topic::Waiting, title, steps))
}

/// The first request of a node that another one no longer answered, if the node sent nothing but such requests from
/// then on, and left its clients waiting. After gossip, of which nobody expects an answer, it would have gone on.
fn last_request<'a>(evidence: &Evidence<'a>, node: &str) -> Option<&'a MessageRecord> {
    let passages = evidence.journal.passages();
    let is_reply = |passage: &MessageRecord| passage.member("in_reply_to").is_some();
    let last = passages.iter().rfind(|passage| &*passage.src == node).filter(|last| evidence.is_node(&last.dest))?;
    let answered = passages.iter().rposition(|it| it.src == last.dest && it.dest == last.src && is_reply(it));
    let own = passages[answered.unwrap_or_default()..].iter().filter(|passage| passage.src == last.src);
    let is_alike = |it: &MessageRecord| it.kind() == last.kind() && it.member("msg_id").is_some() && !is_reply(it);
    let mut own = own.skip_while(|passage| passage.dest != last.dest || !is_alike(passage));
    let first = own.next().filter(|first| lives(evidence, node, first.sent) && !has_traces(evidence, node))?;
    (own.all(is_alike) && unanswered(evidence, node).0.iter().any(|came| *came > first.sent)).then_some(first)
}

/// Whether a node was not killed from some time on, nor paused for good, and did not end.
fn lives(evidence: &Evidence<'_>, node: &str, since: Time) -> bool {
    let mut outages = evidence.faults().outages_of(node, evidence.us(since), i64::MAX);
    outages.all(|outage| outage.stop == Stop::Paused && outage.to_us.is_some()) && !evidence.is_gone(node)
}

fn has_traces(evidence: &Evidence<'_>, node: &str) -> bool {
    evidence
        .journal
        .stderr()
        .iter()
        .any(|(name, stderr)| &**name == node && stderr.traces.iter().any(|(_, it)| it.len() > 1))
}

/// Whether nothing is known that kept a node from sending, from some time on.
pub(super) fn is_well(evidence: &Evidence<'_>, node: &str, since: Time) -> bool {
    lives(evidence, node, since) && !has_traces(evidence, node) && stopped(evidence, node).is_none()
}

/// A node that sent nothing at all any more, though clients asked it.
fn hanging(evidence: &Evidence<'_>, node: &str) -> Option<Explanation> {
    let passages = evidence.journal.passages();
    let last = passages.iter().rfind(|passage| &*passage.src == node)?.sent;
    let is_left =
        |it: &&MessageRecord| &*it.dest == node && evidence.is_client(&it.src) && it.arrivals().any(|at| at > last);
    let left: Vec<_> = passages.iter().filter(is_left).collect();
    let is_overdue = evidence.us(left.get(1)?.sent) + PATIENCE_US <= evidence.end_us();
    if !is_overdue || !lives(evidence, node, last) || has_traces(evidence, node) {
        return None;
    }
    let (since, count) = (seconds(evidence.us(last)), left.len());
    let title = format!("{node} sent no message at all after {since}, though {count} requests reached it");
    let next =
        passages.iter().filter(|it| &*it.dest == node).flat_map(MessageRecord::arrivals).filter(|at| *at > last).min();
    // A lock that was not released stops the request after the one that took it.
    let mut steps = last_given(evidence, node, last, "Before that it was last given");
    steps.extend(last_given(evidence, node, next?, "After that it was first given"));
    if steps.iter().all(|step| !step.messages.contains(&left[0].id)) {
        steps.push(sending(evidence, left[0], " and was never answered"));
    }
    Some(Explanation::new(Topic::Stopped, title, steps))
}

/// A node that told the others nothing more, though it acknowledged more and more, or left a client waiting.
fn stopped(evidence: &Evidence<'_>, node: &str) -> Option<Explanation> {
    // Where nodes have a leader, that may well do nothing but answer.
    let is_set = evidence.setting.workload.descriptor().data == Data::Set;
    let mut own = evidence.journal.passages().iter().filter(|it| &*it.src == node && evidence.is_between_servers(it));
    let last = own.rfind(|passage| !is_set || passage.member("in_reply_to").is_none())?;
    let since = evidence.us(last.sent);
    let ends = evidence.history.pairs().filter(|(begin, _)| begin.time / 1_000 > since).filter_map(|(_, end)| end);
    let is_change =
        |end: &&Op| evidence.node_of(end) == node && !matches!(&*end.f, "read" | "poll" | "assign" | "crash");
    let changes: Vec<_> = ends.filter(is_change).filter(|end| end.kind != OpKind::Fail).collect();
    let sign = changes.get(UNTOLD - 1).or_else(|| changes.iter().find(|end| is_set && end.kind == OpKind::Info))?;
    let (but, more) = (if is_set { " but answers" } else { "" }, counted(changes.len(), "more operation"));
    let title = format!(
        "{node} sent other servers nothing{but} after {}, though clients asked it for {more} besides reads",
        seconds(since)
    );
    let is_out = evidence.faults().outages_of(node, since, i64::MAX).next().is_some() || evidence.is_gone(node);
    let is_overdue = sign.time / 1_000 + PATIENCE_US < evidence.end_us();
    (is_overdue && !is_out).then(|| Explanation::new(Topic::Stopped, title, vec![sending(evidence, last, "")]))
}
