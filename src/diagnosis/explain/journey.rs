//! Traces one value through the cluster: when each node received it, which messages carried it, and where it stopped.

use std::collections::BTreeMap;

use gossip_gloomers_checker::history::Op;
use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_simulator::network::{Fate, MessageRecord};

use crate::evidence::bodies::TracedItem;
use crate::evidence::faults::{OutageKind, PartitionSpan};
use crate::evidence::{ClientOp, Evidence, OpTime as _};
use crate::explain::requests::describe_fate;
use crate::explain::{Claim, Explanation, ExplanationStep, StepFact, Topic, outcome_step};
use crate::words::{counted, duration, list, seconds, singular_or_plural, subject_and_verb, times};

/// The shortest gap in socket traffic that is reported. It is longer than typical heartbeat intervals.
const MIN_SILENCE: Duration = Duration::from_secs(1);

/// The maximum number of steps about nodes that received the value.
const MAX_HOLDERS: usize = 4;
/// The maximum number of steps about undelivered messages.
const MAX_GROUPS: usize = 4;

/// The delivery with which a server first got a value.
#[derive(Debug, Clone, Copy)]
pub(super) struct FirstReceipt<'a> {
    pub(super) time: Time,
    pub(super) message: &'a MessageRecord,
}

/// The path of a value through the cluster.
#[derive(Debug)]
pub(super) struct Journey<'a> {
    /// The messages between servers that carry the value, in send order.
    pub(super) carriers: Vec<&'a MessageRecord>,
    /// For each server, when it first received the value and in which message.
    pub(super) holders: BTreeMap<&'a str, FirstReceipt<'a>>,
    /// Messages that carry the value although the journal does not show their sender receiving it.
    pub(super) unexplained: Vec<&'a MessageRecord>,
}

/// A value's journey, together with the client operations that added the value.
#[derive(Debug)]
pub(super) struct TracedValue<'a> {
    /// The operations that add the value.
    pub(super) adds: Vec<ClientOp<'a>>,
    pub(super) journey: Journey<'a>,
    /// Whether values can be recognized in any message between servers.
    pub(super) is_traceable: bool,
}

impl<'a> TracedValue<'a> {
    /// Traces the `wanted` values. `adds` lists the operations that add each value, and `items` extracts the values
    /// that an operation sends.
    pub(super) fn trace_all(
        evidence: &Evidence<'a>,
        items: impl Fn(&Op) -> Vec<TracedItem>,
        wanted: &[TracedItem],
        adds: &[Vec<ClientOp<'a>>],
    ) -> Vec<Self> {
        let paths = evidence.value_paths(items);
        let carriers = evidence.carriers(paths, wanted);
        let of = |(adds, mut carriers): (&Vec<ClientOp<'a>>, Vec<&'a MessageRecord>)| {
            // A match in a message sent before the first add is a coincidence.
            let begun = adds.iter().map(|it| it.start_us()).min().unwrap_or_default();
            carriers.retain(|record| evidence.us(record.sent) >= begun);
            let requests = adds.iter().flat_map(|add| evidence.exchange(*add).requests);
            let journey = Journey::follow(&requests.collect::<Vec<_>>(), carriers);
            Self { adds: adds.clone(), journey, is_traceable: !paths.is_empty() }
        };
        adds.iter().zip(carriers).map(of).collect()
    }

    /// Returns the first acknowledgment.
    pub(super) fn acknowledgment(&self) -> Option<&'a Op> {
        self.adds.iter().find_map(|it| it.success())
    }

    /// Explains how the value reached each node.
    pub(super) fn explain_path(&self, evidence: &Evidence<'_>, name: &str) -> Explanation {
        let mut steps = Vec::new();
        let begun = self.adds.first().map_or(0, |it| it.start_us());
        if let Some(ClientOp { invocation: add, .. }) = self.adds.first() {
            let node = evidence.node_of(add);
            let sentence = format!("A client sent value {name} to {node} (operation {}).", add.index);
            steps.push(ExplanationStep::operation(add, node, sentence));
        }
        steps.extend(self.journey.hops(evidence, begun, "the value"));
        steps.extend(self.journey.unknown_source(evidence));
        if !self.is_traceable && evidence.has_server_messages() {
            steps.push(StepFact::ValuesNotVisible.step());
        }
        if let Some(end) = self.adds.first().and_then(|it| it.completion) {
            let took = duration(end.time_us() - begun);
            let mut step = outcome_step(evidence.node_of(end), end, name);
            step.sentence = format!("{} The operation took {took}.", step.sentence);
            steps.push(step);
        }
        steps.sort_by_key(ExplanationStep::order);
        let (title, value) = (format!("how value {name} spread"), Some(name.to_owned()));
        Explanation { value, ..Explanation::new(Topic::Journey, title, steps) }
    }
}

/// Undelivered messages with the same sender, receiver and fate.
#[derive(Debug)]
struct UndeliveredGroup<'a> {
    src: &'a str,
    dest: &'a str,
    fate: Option<Fate>,
    cut: Option<&'a PartitionSpan>,
    records: Vec<&'a MessageRecord>,
}

impl<'a> Journey<'a> {
    /// Follows a value from the client requests that added it through the messages that carry it.
    pub(super) fn follow(requests: &[&'a MessageRecord], carriers: Vec<&'a MessageRecord>) -> Self {
        let mut holders: BTreeMap<&str, FirstReceipt<'_>> = BTreeMap::new();
        // Within one instant, deliveries are ordered before sends.
        let arrivals = requests.iter().chain(&carriers);
        let arrivals = arrivals.flat_map(|record| record.arrivals().map(|at| (at, false, *record)));
        let mut events: Vec<_> = arrivals.chain(carriers.iter().map(|record| (record.sent, true, *record))).collect();
        events.sort_by_key(|(at, is_sending, record)| (*at, *is_sending, record.id));
        let mut unexplained = Vec::new();
        for (at, is_sending, record) in events {
            if !is_sending {
                holders.entry(&*record.dest).or_insert(FirstReceipt { time: at, message: record });
            } else if !holders.contains_key(&*record.src) {
                unexplained.push(record);
            }
        }
        Self { carriers, holders, unexplained }
    }

    /// Returns when a server first received the value, and in which message.
    pub(super) fn first_receipt(&self, node: &str) -> Option<FirstReceipt<'a>> {
        self.holders.get(node).copied()
    }

    /// Groups the undelivered messages to `dest`, or to any server that never received the value if `dest` is `None`.
    fn failures(&self, evidence: &'a Evidence<'_>, dest: Option<&str>, until: i64) -> Vec<UndeliveredGroup<'a>> {
        let mut groups: Vec<UndeliveredGroup<'a>> = Vec::new();
        let is_wanted = |record: &&&MessageRecord| match dest {
            Some(dest) => &*record.dest == dest,
            None => !self.holders.contains_key(&*record.dest),
        };
        let sent = self.carriers.iter().filter(is_wanted);
        for record in sent.filter(|record| evidence.us(record.sent) <= until && !record.has_arrived()) {
            let end = record.fates.first();
            let fate = end.map(|(_, fate)| *fate);
            let cut = end.filter(|(_, fate)| *fate == Fate::Partitioned);
            let cut =
                cut.and_then(|(at, _)| evidence.faults().partition_at(&record.src, &record.dest, evidence.us(*at)));
            let same = groups.iter_mut().find(|group| {
                group.src == &*record.src && group.dest == &*record.dest && group.fate == fate && group.cut == cut
            });
            match same {
                Some(group) => group.records.push(record),
                None => {
                    groups.push(UndeliveredGroup {
                        src: &record.src,
                        dest: &record.dest,
                        fate,
                        cut,
                        records: vec![record],
                    });
                }
            }
        }
        groups
    }

    /// Explains why a node had not received the value by `until`. `what` is the phrase that refers to the value.
    pub(super) fn explain_missing(
        &self,
        evidence: &'a Evidence<'_>,
        node: &str,
        what: &str,
        until: i64,
    ) -> Vec<ExplanationStep> {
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
            steps.push(StepFact::MoreFailures { count: left_out }.step());
        }
        let last = failures
            .iter()
            .filter(|_| is_direct)
            .filter_map(|group| group.records.last())
            .max_by_key(|record| (record.sent, record.id));
        let is_later =
            |record: &&&MessageRecord| last.is_none_or(|last| (record.sent, record.id) > (last.sent, last.id));
        let later =
            self.carriers.iter().filter(|record| &*record.dest == node).find(|it| is_later(it) || it.has_arrived());
        steps.push(if let Some(later) = later {
            too_late(evidence, later)
        } else if let Some(last) = last {
            let group = failures.iter().rfind(|group| group.records.iter().any(|record| record.id == last.id));
            let (sent, healed) = (evidence.us(last.sent), group.and_then(|group| group.cut?.to_us));
            let after = healed.map_or("", |_| " after the partition healed");
            let sentence = format!("The value was never resent to {node}{after}.");
            self.not_sent(evidence, node, sent, sentence).at(healed.unwrap_or(sent))
        } else {
            self.silence(evidence, node).unwrap_or_else(|| {
                let since = self.holders.values().map(|receipt| evidence.us(receipt.time)).min().unwrap_or_default();
                let holders: Vec<_> = self.holders.keys().filter(|name| evidence.is_node(name)).collect();
                let reached = if holders.is_empty() { "no node".to_owned() } else { list(holders) };
                let sentence = format!("The value reached {reached} but was never sent to {node}.");
                self.not_sent(evidence, node, since, sentence).at(since)
            })
        });
        steps
    }

    /// Returns a step claiming that the value was not sent to a node after `since`. Falls back to a weaker remark if
    /// the journal cannot prove the claim.
    fn not_sent(&self, evidence: &Evidence<'_>, node: &str, since: i64, sentence: String) -> ExplanationStep {
        let kinds: Vec<_> = self.carriers.iter().filter(|it| &*it.dest == node).map(|it| it.kind()).collect();
        if evidence.is_truncated() {
            StepFact::JournalIncomplete.step()
        } else if evidence.has_other_messages(node, since, &kinds) {
            let is_visible = !self.carriers.is_empty();
            StepFact::OtherMessages { node: node.to_owned(), since_us: since, is_visible }.step()
        } else if evidence.setting.has_ended_early() {
            let sentence = format!("The test ended early, while {node} still lacked the value.");
            ExplanationStep::new(Claim::NotSent, sentence).on(node)
        } else {
            ExplanationStep::new(Claim::NotSent, sentence).on(node)
        }
    }

    /// Explains a missing value when nodes communicate over their own sockets. If only one node had the value, reports
    /// when data from that holder next reached `node`.
    fn silence(&self, evidence: &Evidence<'_>, node: &str) -> Option<ExplanationStep> {
        let transfers = evidence.journal.transfers();
        transfers.first()?;
        let unknown = Some(StepFact::OwnSockets.step());
        let mut holders = self.holders.iter().filter(|(name, _)| transfers.iter().any(|sent| *sent.src == ***name));
        let (Some((holder, FirstReceipt { time: since, .. })), None) = (holders.next(), holders.next()) else {
            return unknown;
        };
        let ways = transfers.iter().filter(|sent| &*sent.src == *holder && &*sent.dest == node);
        let until = match ways.flat_map(MessageRecord::arrivals).filter(|at| at >= since).min() {
            Some(at) if at.since(*since) < MIN_SILENCE => return unknown,
            Some(at) => format!("until {}", seconds(evidence.us(at))),
            None if evidence.journal.are_transfers_truncated() => return unknown,
            None => "for the rest of the test".to_owned(),
        };
        let sentence = format!("No socket data from {holder} reached {node} {until}.");
        Some(ExplanationStep::new(Claim::NotSent, sentence).on(node).at(evidence.us(*since)))
    }

    /// Lists when each server received the value, except for servers that received it from a client.
    pub(super) fn holder_steps(&self, evidence: &Evidence<'_>, what: &str) -> Vec<ExplanationStep> {
        let mut holders: Vec<_> =
            self.holders.iter().map(|(name, receipt)| (receipt.time, *name, receipt.message)).collect();
        holders.retain(|(_, _, record)| !evidence.is_client(&record.src));
        holders.sort_by_key(|(at, name, _)| (*at, *name));
        let all = holders.len();
        let mut steps: Vec<_> = holders
            .into_iter()
            .take(MAX_HOLDERS)
            .map(|(at, name, record)| {
                let at = evidence.us(at);
                let (id, from) = (record.id, &record.src);
                let sentence = format!("{name} received {what} from {from} (message {id}).");
                ExplanationStep::new(Claim::Had, sentence).at(at).on(name).with([id])
            })
            .collect();
        if all > MAX_HOLDERS {
            steps.push(StepFact::MoreHolders { count: all - MAX_HOLDERS }.step());
        }
        steps
    }

    /// Returns a remark if a node sent the value although the journal does not show the node receiving it.
    pub(super) fn unknown_source(&self, evidence: &Evidence<'_>) -> Option<ExplanationStep> {
        let first = self.unexplained.first()?;
        let sent = evidence.when(first);
        let step = StepFact::UnknownSource { node: first.src.to_string(), sent }.step();
        Some(step.at(sent.time_us).on(&first.src).with([first.id]))
    }

    /// Lists each hop in arrival order, with its sender, receiver and delay.
    pub(super) fn hops(&self, evidence: &Evidence<'_>, begun_us: i64, what: &str) -> Vec<ExplanationStep> {
        let mut hops: Vec<_> =
            self.holders.iter().map(|(name, receipt)| (receipt.time, *name, receipt.message)).collect();
        hops.sort_by_key(|(at, name, _)| (*at, *name));
        let mut groups: Vec<(i64, &MessageRecord, Vec<&str>, Vec<u64>)> = Vec::new();
        for (at, name, record) in hops {
            let at = evidence.us(at);
            match groups.last_mut().filter(|(last, first, ..)| *last == at && first.src == record.src) {
                Some((_, _, names, ids)) => {
                    names.push(name);
                    ids.push(record.id);
                }
                None => groups.push((at, record, vec![name], vec![record.id])),
            }
        }
        let step = |(at, record, names, ids): (i64, &MessageRecord, Vec<&str>, Vec<u64>)| {
            let (sent, src) = (evidence.us(record.sent), &record.src);
            let since = self.holders.get(&**src).map(|receipt| evidence.us(receipt.time));
            let held = since.map_or(String::new(), |since| format!(" held it for {} and then", duration(sent - since)));
            let kind = record.kind().map_or_else(|| "a message".to_owned(), |kind| format!("`{kind}`"));
            let (id, count) = (list(&ids), singular_or_plural(ids.len(), "message", "messages"));
            let (node, after, took) = (list(&names), duration(at - begun_us), duration(at - sent));
            let sentence = format!(
                "{node} received {what} {after} after the invocation. {src}{held} sent {kind} ({count} {id}), which \
                 took {took}."
            );
            let node = if let [only] = names[..] { Some(only.to_owned()) } else { None };
            ExplanationStep { node, ..ExplanationStep::new(Claim::Had, sentence).at(at).with(ids) }
        };
        groups.into_iter().map(step).collect()
    }

    /// Explains how a node that had received the value lost it.
    pub(super) fn explain_forgotten(
        &self,
        evidence: &Evidence<'_>,
        node: &str,
        what: &str,
        until: i64,
    ) -> Vec<ExplanationStep> {
        let Some(FirstReceipt { time: at, message: record }) = self.first_receipt(node) else { return Vec::new() };
        let (since, id) = (evidence.us(at), record.id);
        let from = if evidence.is_client(&record.src) { "a client" } else { &*record.src };
        let sentence = format!("{node} received {what} from {from} (message {id}).");
        let mut steps = vec![ExplanationStep::new(Claim::Had, sentence).at(since).on(node).with([id])];
        let kills: Vec<_> = evidence.faults().kills_overlapping(node, since, until).collect();
        steps.extend(kills.iter().map(|outage| ExplanationStep::outage(evidence, outage)));
        // The node may have passed the value on to another node, in data that is not recorded.
        if evidence.has_socket_data() {
            steps.push(StepFact::OwnSockets.step());
            return steps;
        }
        let restarted = kills.last().map(|outage| outage.to_us.unwrap_or(until));
        let again = restarted.and_then(|restarted| {
            self.carriers
                .iter()
                .rfind(|record| &*record.dest == node && record.arrivals().any(|at| evidence.us(at) > restarted))
        });
        match (restarted, again) {
            (None, _) => {
                let has_kills = evidence.faults().outages.iter().any(|outage| outage.stop == OutageKind::Killed);
                steps.extend(has_kills.then(|| StepFact::NotKilled { node: node.to_owned() }.step()));
            }
            (Some(restarted), None) => {
                let later = self.carriers.iter().filter(|record| &*record.dest == node);
                let sentence = match later.filter(|record| evidence.us(record.sent) > restarted).count() {
                    0 => format!("The value was never resent to {node} after that."),
                    count => format!(
                        "After that, {node} was sent the value in {}, but never received it.",
                        counted(count, "message")
                    ),
                };
                steps.push(self.not_sent(evidence, node, restarted, sentence).at(restarted));
                steps.extend(self.others(evidence, node, until));
            }
            (Some(_), Some(record)) => {
                let at = record.arrivals().last().map_or(since, |at| evidence.us(at));
                let sentence = format!("{node} received the value again (message {}).", record.id);
                steps.push(ExplanationStep::new(Claim::Had, sentence).at(at).on(node).with([record.id]));
            }
        }
        steps
    }

    /// Reports which other nodes had the value, and whether they were killed.
    fn others(&self, evidence: &Evidence<'_>, node: &str, until: i64) -> Option<ExplanationStep> {
        let is_node = |name: &str| name != node && evidence.is_node(name);
        let holders = self.holders.iter().filter(|(name, receipt)| is_node(name) && evidence.us(receipt.time) <= until);
        let was_killed =
            |name: &str, at: Time| evidence.faults().kills_overlapping(name, evidence.us(at), until).next().is_some();
        let (killed, alive): (Vec<_>, Vec<_>) = holders.partition(|(name, receipt)| was_killed(name, receipt.time));
        let names =
            |all: Vec<(&&str, &FirstReceipt<'_>)>| all.into_iter().map(|(name, _)| (*name).to_owned()).collect();
        match (killed.is_empty(), alive.is_empty()) {
            (true, true) => None,
            (false, true) => Some(StepFact::HoldersKilled { nodes: names(killed) }.step()),
            (_, false) => Some(StepFact::HoldersSurvived { nodes: names(alive) }.step()),
        }
    }
}

/// Returns a step for a message that carried the value but did not deliver it in time.
fn too_late(evidence: &Evidence<'_>, record: &MessageRecord) -> ExplanationStep {
    let MessageRecord { id, src, dest, .. } = record;
    let arrival = record.arrivals().next().map(|at| format!("it arrived too late, at {}", seconds(evidence.us(at))));
    let end = arrival.unwrap_or_else(|| "it did not arrive in time".to_owned());
    let sentence = format!("{src} sent the value to {dest} (message {id}), but {end}.");
    ExplanationStep::sent(evidence, record, sentence).on(src)
}

impl UndeliveredGroup<'_> {
    fn step(&self, evidence: &Evidence<'_>, what: &str) -> ExplanationStep {
        let Self { src, dest, fate, records, .. } = self;
        let count = records.len();
        let sent: Vec<_> = records.iter().map(|record| seconds(evidence.us(record.sent))).collect();
        let ids = records.iter().map(|record| record.id);
        let at = records[0].fates.first().map_or(evidence.end_us(), |(at, _)| evidence.us(*at));
        let is_why = |stop| fate.is_none_or(|fate| fate == Fate::Discarded && stop == OutageKind::Killed);
        let outage = evidence.faults().outages_of(dest, at, at).find(|outage| is_why(outage.stop));
        let end =
            describe_fate(evidence, records[0]) + &outage.map_or(String::new(), |it| format!(": {}", it.describe()));
        let attempts = match count {
            1 => format!("(message {})", records[0].id),
            _ => format!("{}, at {} (messages {})", times(count), list(sent), list(ids.clone())),
        };
        let sentence = format!("{src} sent {what} to {dest} {attempts}. {} {end}.", subject_and_verb(count));
        ExplanationStep::sent(evidence, records[0], sentence).on(src).with(ids.skip(1))
    }
}
