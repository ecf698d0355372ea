//! The journey of one value: who had it when, which messages carried it, and where the trail ends.

use std::collections::BTreeMap;

use crate::explain::bodies::Item;
use crate::explain::evidence::Evidence;
use crate::explain::faults::{Cut, Stop};
use crate::explain::requests::end_of;
use crate::explain::words::{counted, duration, list, of_all, seconds, times};
use crate::explain::{Claim, Explanation, Remark, Step, Topic, acknowledged};
use crate::history::{Op, OpKind};
use crate::network::{Fate, MessageRecord};
use gossip_gloomers_runtime::time::{Duration, Time};

/// How long nothing has to get from one node to another to be worth a sentence: longer than heartbeats are apart.
const SILENCE: Duration = Duration::from_secs(1);

/// The maximum number of steps about nodes that had the value, and about messages that carried it.
const MAX_HOLDERS: usize = 4;
const MAX_GROUPS: usize = 4;

/// The journey of a value.
#[derive(Debug)]
pub(super) struct Journey<'a> {
    /// The messages between servers that carry it, in the order of sending.
    pub(super) carriers: Vec<&'a MessageRecord>,
    /// Since when each server has had it, and the message that brought it first.
    pub(super) holders: BTreeMap<&'a str, (Time, &'a MessageRecord)>,
    /// Messages whose sender had not been given it by any message that shows it.
    pub(super) unexplained: Vec<&'a MessageRecord>,
}

/// A value, the operations that bring it to the nodes, and its journey.
#[derive(Debug)]
pub(super) struct Subject<'a> {
    /// The invocations that bring it, each with its completion.
    pub(super) adds: Vec<(&'a Op, Option<&'a Op>)>,
    pub(super) journey: Journey<'a>,
    /// Whether any message between servers shows values.
    pub(super) is_shown: bool,
}

impl<'a> Subject<'a> {
    /// The journeys of some values, each with the operations that bring it. `items` gives the items that an operation
    /// sends.
    pub(super) fn of(
        evidence: &Evidence<'a>,
        items: impl Fn(&Op) -> Vec<Item>,
        wanted: &[Item],
        adds: &[Vec<(&'a Op, Option<&'a Op>)>],
    ) -> Vec<Self> {
        let paths = evidence.paths(items);
        let carriers = evidence.carriers(paths, wanted);
        let of = |(adds, mut carriers): (&Vec<(&'a Op, Option<&'a Op>)>, Vec<&'a MessageRecord>)| {
            // Whatever was sent before is something else.
            let begun = adds.iter().map(|(add, _)| add.time / 1_000).min().unwrap_or_default();
            carriers.retain(|passage| evidence.us(passage.sent) >= begun);
            let requests = adds.iter().flat_map(|(add, end)| evidence.exchange(add, *end).requests);
            let journey = Journey::follow(&requests.collect::<Vec<_>>(), carriers);
            Self { adds: adds.clone(), journey, is_shown: !paths.is_empty() }
        };
        adds.iter().zip(carriers).map(of).collect()
    }

    /// The first acknowledgement.
    pub(super) fn acknowledgement(&self) -> Option<&'a Op> {
        self.adds.iter().find_map(|(_, end)| end.filter(|end| end.kind == OpKind::Ok))
    }

    /// How it reached every node.
    pub(super) fn travelled(&self, evidence: &Evidence<'_>, name: &str) -> Explanation {
        let mut steps = Vec::new();
        let begun = self.adds.first().map_or(0, |(add, _)| add.time / 1_000);
        if let Some((add, _)) = self.adds.first() {
            let node = evidence.node_of(add);
            let sentence = format!("A client sent {name} to {node} at {} (operation {}).", seconds(begun), add.index);
            steps.push(Step::operation(add, node, sentence));
        }
        steps.extend(self.journey.hops(evidence, begun, "it"));
        steps.extend(self.journey.hidden_ways(evidence));
        if !self.is_shown && evidence.server_messages().next().is_some() {
            steps.push(Remark::ValuesNotVisible.step());
        }
        if let Some(end) = self.adds.first().and_then(|(_, end)| *end) {
            let took = duration(end.time / 1_000 - begun);
            let mut step = acknowledged(evidence.node_of(end), end, name);
            step.sentence = format!("{} That took {took}.", step.sentence);
            steps.push(step);
        }
        steps.sort_by_key(Step::order);
        let (title, value) = (format!("How {name} travelled"), Some(name.to_owned()));
        Explanation { value, ..Explanation::new(Topic::Journey, title, steps) }
    }
}

/// Messages from one server to another that came to the same end.
#[derive(Debug)]
struct Group<'a> {
    src: &'a str,
    dest: &'a str,
    fate: Option<Fate>,
    cut: Option<&'a Cut>,
    passages: Vec<&'a MessageRecord>,
}

impl<'a> Journey<'a> {
    /// Follows a value from the requests of clients that brought it through the messages that carry it.
    pub(super) fn follow(requests: &[&'a MessageRecord], carriers: Vec<&'a MessageRecord>) -> Self {
        let mut holders: BTreeMap<&str, (Time, &MessageRecord)> = BTreeMap::new();
        // At one instant, what arrives is there before anything is sent.
        let arrivals = requests.iter().chain(&carriers);
        let arrivals = arrivals.flat_map(|passage| passage.arrivals().map(|at| (at, false, *passage)));
        let mut events: Vec<_> =
            arrivals.chain(carriers.iter().map(|passage| (passage.sent, true, *passage))).collect();
        events.sort_by_key(|(at, is_sending, passage)| (*at, *is_sending, passage.id));
        let mut unexplained = Vec::new();
        for (at, is_sending, passage) in events {
            if !is_sending {
                holders.entry(&*passage.dest).or_insert((at, passage));
            } else if !holders.contains_key(&*passage.src) {
                unexplained.push(passage);
            }
        }
        Self { carriers, holders, unexplained }
    }

    /// Since when a server has had it.
    pub(super) fn had(&self, node: &str) -> Option<(Time, &'a MessageRecord)> {
        self.holders.get(node).copied()
    }

    /// The messages that did not bring it, in groups, to `dest` alone if it is given, else to any server without it.
    fn failures(&self, evidence: &'a Evidence<'_>, dest: Option<&str>, until: i64) -> Vec<Group<'a>> {
        let mut groups: Vec<Group<'a>> = Vec::new();
        let is_wanted = |passage: &&&MessageRecord| match dest {
            Some(dest) => &*passage.dest == dest,
            None => !self.holders.contains_key(&*passage.dest),
        };
        let sent = self.carriers.iter().filter(is_wanted);
        for passage in sent.filter(|passage| evidence.us(passage.sent) <= until && !passage.has_arrived()) {
            let end = passage.fates.first();
            let fate = end.map(|(_, fate)| *fate);
            let cut = end.filter(|(_, fate)| *fate == Fate::Refused);
            let cut = cut.and_then(|(at, _)| evidence.faults().cut_at(&passage.src, &passage.dest, evidence.us(*at)));
            let same = groups.iter_mut().find(|group| {
                group.src == &*passage.src && group.dest == &*passage.dest && group.fate == fate && group.cut == cut
            });
            match same {
                Some(group) => group.passages.push(passage),
                None => {
                    groups.push(Group { src: &passage.src, dest: &passage.dest, fate, cut, passages: vec![passage] });
                }
            }
        }
        groups
    }

    /// Why a node did not have the value at a time.
    pub(super) fn why_without(&self, evidence: &'a Evidence<'_>, node: &str, what: &str, until: i64) -> Vec<Step> {
        let mut steps = Vec::new();
        let mut failures = self.failures(evidence, Some(node), until);
        let is_direct = !failures.is_empty();
        if !is_direct {
            steps.extend(self.holder_steps(evidence, what));
            failures = self.failures(evidence, None, until);
        }
        let left_out = failures.len().saturating_sub(MAX_GROUPS);
        steps.extend(failures.iter().take(MAX_GROUPS).map(|group| group.step(evidence, what)));
        if left_out > 0 {
            steps.push(Remark::MoreFailures { count: left_out }.step());
        }
        let last = failures
            .iter()
            .filter(|_| is_direct)
            .filter_map(|group| group.passages.last())
            .max_by_key(|passage| (passage.sent, passage.id));
        let is_later =
            |passage: &&&MessageRecord| last.is_none_or(|last| (passage.sent, passage.id) > (last.sent, last.id));
        let later =
            self.carriers.iter().filter(|passage| &*passage.dest == node).find(|it| is_later(it) || it.has_arrived());
        steps.push(if let Some(later) = later {
            too_late(evidence, later)
        } else if let Some(last) = last {
            let group = failures.iter().rfind(|group| group.passages.iter().any(|passage| passage.id == last.id));
            let (sent, healed) = (evidence.us(last.sent), group.and_then(|group| group.cut?.to_us));
            let sentence = format!("Nobody sent it to {node} again{}.", healed.map_or("", |_| " after the heal"));
            self.not_sent(evidence, node, sent, sentence).at(healed.unwrap_or(sent))
        } else {
            self.silence(evidence, node).unwrap_or_else(|| {
                let since = self.holders.values().map(|(at, _)| evidence.us(*at)).min().unwrap_or_default();
                let holders = list(self.holders.keys().filter(|name| evidence.is_node(name)));
                self.not_sent(evidence, node, since, format!("Nobody ever sent it to {node}; {holders} had it.")).at(0)
            })
        });
        steps
    }

    /// That nobody sent it to a node from some time on, or as much of that as the journal proves.
    fn not_sent(&self, evidence: &Evidence<'_>, node: &str, since: i64, sentence: String) -> Step {
        let kinds: Vec<_> = self.carriers.iter().filter(|it| &*it.dest == node).map(|it| it.kind()).collect();
        if evidence.kept_until().is_some() {
            Remark::JournalIncomplete.step()
        } else if evidence.has_other_mail(node, since, &kinds) {
            let is_visible = !self.carriers.is_empty();
            Remark::OtherMessages { node: node.to_owned(), since_us: since, is_visible }.step()
        } else {
            Step::of(Claim::NotSent, sentence).on(node)
        }
    }

    /// What is known where nodes talk over sockets of their own: when something next got to a node from the only one
    /// that had the value.
    fn silence(&self, evidence: &Evidence<'_>, node: &str) -> Option<Step> {
        let transfers = evidence.journal.transfers();
        transfers.first()?;
        let unknown = Some(Remark::OwnSockets.step());
        let mut holders = self.holders.iter().filter(|(name, _)| transfers.iter().any(|sent| *sent.src == ***name));
        let (Some((holder, (since, _))), None) = (holders.next(), holders.next()) else { return unknown };
        let ways = transfers.iter().filter(|sent| &*sent.src == *holder && &*sent.dest == node);
        let until = match ways.flat_map(MessageRecord::arrivals).filter(|at| at >= since).min() {
            Some(at) if at.since(*since) < SILENCE => return unknown,
            Some(at) => format!("until {}", seconds(evidence.us(at))),
            None if evidence.journal.forgets_transfers() => return unknown,
            None => "any more".to_owned(),
        };
        let sentence = format!("Nothing got from {holder} to {node} over their sockets {until}.");
        Some(Step::of(Claim::NotSent, sentence).on(node).at(evidence.us(*since)))
    }

    /// Since when the servers have had it, but for the one that a client gave it to.
    pub(super) fn holder_steps(&self, evidence: &Evidence<'_>, what: &str) -> Vec<Step> {
        let mut holders: Vec<_> = self.holders.iter().map(|(name, (at, passage))| (*at, *name, *passage)).collect();
        holders.retain(|(_, _, passage)| !evidence.is_client(&passage.src));
        holders.sort_by_key(|(at, name, _)| (*at, *name));
        let all = holders.len();
        let mut steps: Vec<_> = holders
            .into_iter()
            .take(MAX_HOLDERS)
            .map(|(at, name, passage)| {
                let at = evidence.us(at);
                let (id, from) = (passage.id, &passage.src);
                let sentence = format!("{name} was given {what} at {} by {from} (message {id}).", seconds(at));
                Step::of(Claim::Had, sentence).at(at).on(name).with([id])
            })
            .collect();
        if all > MAX_HOLDERS {
            steps.push(Remark::MoreHolders { count: all - MAX_HOLDERS }.step());
        }
        steps
    }

    /// That the value came to a sender on a way that no message shows.
    pub(super) fn hidden_ways(&self, evidence: &Evidence<'_>) -> Option<Step> {
        let first = self.unexplained.first()?;
        let sent = evidence.when(first);
        let step = Remark::UnknownSource { node: first.src.to_string(), sent }.step();
        Some(step.at(sent.time_us).on(&first.src).with([first.id]))
    }

    /// Each hop, in the order of arrival: who had it when, from whom, and how long that took.
    pub(super) fn hops(&self, evidence: &Evidence<'_>, begun_us: i64, what: &str) -> Vec<Step> {
        let mut hops: Vec<_> = self.holders.iter().map(|(name, (at, passage))| (*at, *name, *passage)).collect();
        hops.sort_by_key(|(at, name, _)| (*at, *name));
        let mut groups: Vec<(i64, &MessageRecord, Vec<&str>, Vec<u64>)> = Vec::new();
        for (at, name, passage) in hops {
            let at = evidence.us(at);
            match groups.last_mut().filter(|(last, first, ..)| *last == at && first.src == passage.src) {
                Some((_, _, names, ids)) => {
                    names.push(name);
                    ids.push(passage.id);
                }
                None => groups.push((at, passage, vec![name], vec![passage.id])),
            }
        }
        let step = |(at, passage, names, ids): (i64, &MessageRecord, Vec<&str>, Vec<u64>)| {
            let (sent, src) = (evidence.us(passage.sent), &passage.src);
            let since = self.holders.get(&**src).map(|(since, _)| evidence.us(*since));
            let held =
                since.map_or(String::new(), |since| format!(", which had held it for {},", duration(sent - since)));
            let kind = passage.kind().unwrap_or_else(|| "a message".to_owned());
            let (id, count) = (list(&ids), if ids.len() == 1 { "message" } else { "messages" });
            let (node, after, took) = (list(&names), duration(at - begun_us), duration(at - sent));
            let sentence = format!(
                "{node} had {what} from {} on, {after} after its beginning: {src}{held} sent {kind} ({count} {id}), \
                 which took {took}.",
                seconds(at)
            );
            let node = if let [only] = names[..] { Some(only.to_owned()) } else { None };
            Step { node, ..Step::of(Claim::Had, sentence).at(at).with(ids) }
        };
        groups.into_iter().map(step).collect()
    }

    /// How a node that had the value came to lack it.
    pub(super) fn why_forgotten(&self, evidence: &Evidence<'_>, node: &str, what: &str, until: i64) -> Vec<Step> {
        let Some((at, passage)) = self.had(node) else { return Vec::new() };
        let (since, id) = (evidence.us(at), passage.id);
        let from = if evidence.is_client(&passage.src) { "a client" } else { &*passage.src };
        let sentence = format!("{node} was given {what} at {} by {from} (message {id}).", seconds(since));
        let mut steps = vec![Step::of(Claim::Had, sentence).at(since).on(node).with([id])];
        let deaths: Vec<_> =
            evidence.faults().outages_of(node, since, until).filter(|outage| outage.stop == Stop::Killed).collect();
        for outage in &deaths {
            let sentence = format!("{}; a killed node keeps nothing in memory.", outage.in_words());
            steps.push(Step::of(Claim::Outage, sentence).at(outage.from_us).on(node));
        }
        let revived = deaths.last().map(|outage| outage.to_us.unwrap_or(until));
        let again = revived.and_then(|revived| {
            self.carriers
                .iter()
                .rfind(|passage| &*passage.dest == node && passage.arrivals().any(|at| evidence.us(at) > revived))
        });
        match (revived, again) {
            (None, _) => steps.push(Remark::NotKilled { node: node.to_owned() }.step()),
            (Some(revived), None) => {
                let later = self.carriers.iter().filter(|passage| &*passage.dest == node);
                let sentence = match later.filter(|passage| evidence.us(passage.sent) > revived).count() {
                    0 => format!("After that nobody sent it to {node} again."),
                    count => format!("After that it was in {} to {node}, but none arrived.", counted(count, "message")),
                };
                steps.push(self.not_sent(evidence, node, revived, sentence).at(revived));
                steps.extend(self.others(evidence, node, until));
            }
            (Some(_), Some(passage)) => {
                let at = passage.arrivals().last().map_or(since, |at| evidence.us(at));
                let sentence = format!("{node} was given it again at {} (message {}).", seconds(at), passage.id);
                steps.push(Step::of(Claim::Had, sentence).at(at).on(node).with([passage.id]));
            }
        }
        steps
    }

    /// Which other nodes had the value, and what became of them.
    fn others(&self, evidence: &Evidence<'_>, node: &str, until: i64) -> Option<Step> {
        let is_node = |name: &str| name != node && evidence.is_node(name);
        let holders = self.holders.iter().filter(|(name, (at, _))| is_node(name) && evidence.us(*at) <= until);
        let was_killed = |name: &str, at: Time| {
            let mut outages = evidence.faults().outages_of(name, evidence.us(at), until);
            outages.any(|outage| outage.stop == Stop::Killed)
        };
        let (killed, alive): (Vec<_>, Vec<_>) = holders.partition(|(name, (at, _))| was_killed(name, *at));
        let names =
            |all: Vec<(&&str, &(Time, &MessageRecord))>| all.into_iter().map(|(name, _)| (*name).to_owned()).collect();
        match (killed.is_empty(), alive.is_empty()) {
            (true, true) => None,
            (false, true) => Some(Remark::HoldersKilled { nodes: names(killed) }.step()),
            (_, false) => Some(Remark::HoldersSurvived { nodes: names(alive) }.step()),
        }
    }
}

/// A message brought it, but after the time in question.
fn too_late(evidence: &Evidence<'_>, passage: &MessageRecord) -> Step {
    let MessageRecord { id, src, dest, .. } = passage;
    let sent = evidence.us(passage.sent);
    let arrival = passage.arrivals().next().map(|at| format!("and it arrived only at {}", seconds(evidence.us(at))));
    let end = arrival.unwrap_or_else(|| "too late for this".to_owned());
    let sentence = format!("{src} sent it to {dest} at {} (message {id}), {end}.", seconds(sent));
    Step::sent(evidence, passage, sentence).on(src)
}

impl Group<'_> {
    fn step(&self, evidence: &Evidence<'_>, what: &str) -> Step {
        let Self { src, dest, fate, passages, .. } = self;
        let count = passages.len();
        let sent: Vec<_> = passages.iter().map(|passage| seconds(evidence.us(passage.sent))).collect();
        let ids = passages.iter().map(|passage| passage.id);
        let at = passages[0].fates.first().map_or(evidence.end_us(), |(at, _)| evidence.us(*at));
        let is_why = |stop| fate.is_none_or(|fate| fate == Fate::Discarded && stop == Stop::Killed);
        let outage = evidence.faults().outages_of(dest, at, at).find(|outage| is_why(outage.stop));
        let end = end_of(evidence, passages[0]) + &outage.map_or(String::new(), |it| format!(": {}", it.in_words()));
        let id = if count == 1 { "message" } else { "messages" };
        let sentence = format!(
            "{src} sent {what} to {dest} {} ({}; {id} {}); {} {end}.",
            times(count),
            list(sent),
            list(ids.clone()),
            of_all(count)
        );
        Step::sent(evidence, passages[0], sentence).on(src).with(ids.skip(1))
    }
}
