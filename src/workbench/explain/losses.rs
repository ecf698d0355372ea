//! The ways in which a value of a set gets lost, each named only with its evidence.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use serde_json::Map;

use crate::edn::Value;
use crate::explain::evidence::Evidence;
use crate::explain::journey::{Journey, Subject};
use crate::explain::requests::reply_to;
use crate::explain::sets::{has, items};
use crate::explain::{BatchValue, Claim, Explanation, Hint, MessageAt, MessageFrom, Step, Witness, stuck};
use crate::history::{Op, OpKind};
use crate::json;
use crate::network::MessageRecord;
use gossip_gloomers_runtime::time::Time;

/// A sender that is silent for less than so many times its longest pause may only be backing off.
const BACKOFF: i64 = 4;

/// What so many values have in common is hardly chance.
const ENOUGH: usize = 5;

/// How many of the last messages on a link may still be waiting for their answers.
const MAX_OPEN: usize = 8;

/// Among how many messages one is looked for that was repeated.
const MAX_COMPARED: usize = 1_000;

/// The maximum length of a batch that is listed.
const MAX_BATCH: usize = 12;

/// That of many values only 0 is among the `wrong` ones, though every message arrived.
pub(super) fn only_zero(evidence: &Evidence<'_>, wrong: &[Value]) -> Option<Hint> {
    if wrong != [Value::Int(0)] {
        return None;
    }
    let count = evidence.successes().filter(|op| !items(op).is_empty()).count();
    let is_calm = evidence.faults().outages.is_empty()
        && evidence.server_messages().all(|it| it.fates.is_empty() || it.has_arrived());
    (count > ENOUGH && is_calm).then_some(Hint::OnlyZeroLost { count })
}

/// The length of the longest list in a message.
fn size(passage: &MessageRecord) -> Option<usize> {
    let body: Map<_, _> = serde_json::from_str(&passage.start_of_body(usize::MAX).0).ok()?;
    body.values().filter_map(|member| member.as_array().map(Vec::len)).max()
}

/// A node that had shown the value, in a read or a message, and lacked it after a message without it.
pub(super) fn replaced(evidence: &Evidence<'_>, journey: &Journey<'_>, value: &Value, node: &str) -> Option<Hint> {
    let given = evidence.us(journey.had(node)?.0);
    let later = evidence.history.pairs().filter(|(begin, _)| begin.time / 1_000 > given).filter_map(|(_, end)| end);
    let reads: Vec<_> =
        later.filter(|op| op.f == "read" && op.kind == OpKind::Ok && evidence.node_of(op) == node).collect();
    let read = reads.iter().filter(|read| has(read, value)).map(|it| (it.time / 1_000, Witness::Op(it.index)));
    let lacking = reads.iter().find(|read| !has(read, value))?;
    // What a node passes on at once, or alone, it need not have kept.
    let sent = journey.carriers.iter().map(|it| (evidence.us(it.sent), *it));
    let sent = sent
        .filter(|(us, it)| &*it.src == node && (given + 1..lacking.time / 1_000).contains(us) && size(it).is_some());
    let sent = sent.map(|(us, it)| (us, Witness::Message(it.id)));
    let (shown, witness) = read.chain(sent).filter(|(us, ..)| *us < lacking.time / 1_000).max()?;
    let until = lacking.time / 1_000;
    let is_between =
        |it: &&MessageRecord| &*it.dest == node && it.arrivals().any(|at| (shown..=until).contains(&evidence.us(at)));
    let is_without = |it: &&MessageRecord| journey.carriers.iter().all(|carrier| carrier.id != it.id);
    let holds_values = |it: &&MessageRecord| it.kind().is_some_and(|kind| evidence.paths(items).are_in(&kind));
    let without = evidence.server_messages().filter(is_between).filter(is_without).find(holds_values)?;
    let hint = Hint::ValueReplaced {
        node: node.to_owned(),
        had_us: shown,
        witness,
        op: lacking.index,
        lacked_us: until,
        sender: without.src.to_string(),
        message_type: without.kind()?,
        replacement: evidence.when(without),
    };
    let was_out = evidence.faults().outages_of(node, shown, until).next().is_some();
    (!was_out && evidence.kept_until().is_none()).then_some(hint)
}

/// A node that had the value, and never told a neighbor anything, which never got it. Without a topology,
/// all nodes are neighbors of the `origin`.
pub(super) fn untold(evidence: &Evidence<'_>, journey: &Journey<'_>, origin: Option<&str>) -> Option<Hint> {
    let given = evidence.journal.passages().iter().take_while(|it| evidence.us(it.sent) <= 0);
    let topology = given.filter(|it| evidence.is_client(&it.src)).find_map(|request| request.member("topology"));
    let is_clear = evidence.kept_until().is_none() && evidence.journal.transfers().is_empty();
    let all_arrived = journey.carriers.iter().all(|it| it.has_arrived() && evidence.is_node(&it.dest));
    evidence.server_messages().next().filter(|_| is_clear && all_arrived)?;
    let mut holders: Vec<_> = journey.holders.iter().map(|(name, (since, _))| (*since, *name)).collect();
    holders.sort_unstable();
    holders.into_iter().find_map(|(since, node)| {
        let is_neighbor = |other: &&String| match &topology {
            Some(all) => all[node].as_array().is_some_and(|own| own.iter().any(|it| it == *other)),
            None => origin == Some(node),
        };
        let is_told = |other: &str| {
            let mut sent = evidence.server_messages().filter(|it| (&*it.src, &*it.dest) == (node, other));
            sent.any(|it| it.member("in_reply_to").is_none())
        };
        let neighbors = evidence.setting.nodes.iter().filter(is_neighbor);
        let untold: Vec<_> = neighbors.filter(|other| journey.had(other).is_none() && !is_told(other)).collect();
        let mut copies: BTreeMap<String, usize> = BTreeMap::new();
        for carrier in journey.carriers.iter().filter(|it| &*it.src == node) {
            *copies.entry(carrier.dest.to_string()).or_default() += 1;
        }
        (!untold.is_empty() && stuck::is_well(evidence, node, since)).then(|| Hint::NeighborLeftOut {
            node: node.to_owned(),
            since_us: evidence.us(since),
            copies,
            left_out: untold.into_iter().cloned().collect(),
            has_topology: topology.is_some(),
        })
    })
}

/// The node that acknowledged a value had not sent it to anyone by then, and was killed.
pub(super) fn early_reply(evidence: &Evidence<'_>, subject: &Subject<'_>) -> Option<Hint> {
    let end = subject.acknowledgement().filter(|_| subject.is_shown && evidence.kept_until().is_none())?;
    let (node, at) = (evidence.node_of(end), end.time / 1_000);
    let death = evidence.faults().kill_of(node, at, i64::MAX)?;
    let is_out =
        |it: &&MessageRecord| &*it.src == node && it.arrivals().any(|arrived| evidence.us(arrived) <= death.from_us);
    (!subject.journey.carriers.iter().any(is_out)).then(|| Hint::ReplyBeforeReplication {
        node: node.to_owned(),
        replied_us: at,
        killed_us: death.from_us,
    })
}

/// A node that had the value and went on sending one that never got it messages of a type that holds values, all
/// without it, though none that carried it failed. The `origin` comes first: others may not be meant to pass it on.
pub(super) fn passed_over<'a>(evidence: &Evidence<'a>, journey: &Journey<'_>, origin: Option<&str>) -> Vec<Hint> {
    let is_without = |it: &&MessageRecord| {
        let has_it = journey.had(&it.src).is_some_and(|(since, _)| since < it.sent);
        has_it && journey.had(&it.dest).is_none() && it.has_arrived() && evidence.is_node(&it.dest)
    };
    let carrying = |it: &'a MessageRecord| Some((it, it.kind().filter(|kind| evidence.paths(items).are_in(kind))?));
    let all = evidence.server_messages().filter(is_without).filter_map(carrying);
    let Some((passage @ MessageRecord { src, dest, .. }, kind)) = all.min_by_key(|(it, _)| origin != Some(&*it.src))
    else {
        return Vec::new();
    };
    let since = journey.had(src).map_or(passage.sent, |(since, _)| since);
    let is_plain = evidence.kept_until().is_none() && !evidence.has_other_mail(dest, 0, &[Some(kind.clone())]);
    let all_arrived = journey.carriers.iter().all(|passage| passage.has_arrived());
    if !(is_plain && all_arrived && evidence.is_node(src) && stuck::is_well(evidence, src, since)) {
        return Vec::new();
    }
    let passages = evidence.journal.passages();
    let is_like = |it: &&MessageRecord| (&it.src, &it.dest) == (src, dest) && it.kind().as_ref() == Some(&kind);
    let before = passages.iter().take_while(|it| it.sent <= since).filter(is_like).collect::<Vec<_>>();
    let open = before.into_iter().rev().take(MAX_OPEN).find_map(|before| {
        let answer = reply_to(evidence, passages, before)?;
        let came = answer.arrivals().next().filter(|came| (since..=passage.sent).contains(came))?;
        Some(Hint::DroppedWithAnswer {
            node: src.to_string(),
            to: dest.to_string(),
            message_type: kind.clone(),
            batch: evidence.when(before),
            answer: MessageAt { message: answer.id, time_us: evidence.us(came) },
        })
    });
    let (node, to, batch) = (src.to_string(), dest.to_string(), evidence.when(passage));
    let passed_over = Hint::NotPassedOn { node, since_us: evidence.us(since), to, message_type: kind, batch };
    std::iter::once(passed_over).chain(open).collect()
}

/// Keeps the hint about answers only if all values that were not passed on have it, and they are enough to rule out
/// chance.
pub(super) fn drop_chance(explanations: &mut [Explanation]) {
    let is_dropped = |hint: &Hint| matches!(hint, Hint::DroppedWithAnswer { .. });
    let hints = explanations.iter().flat_map(|it| &it.hints);
    let passed_over = hints.clone().filter(|hint| matches!(hint, Hint::NotPassedOn { .. })).count();
    if hints.filter(|hint| is_dropped(hint)).count() < passed_over.max(ENOUGH) {
        for explanation in explanations {
            explanation.hints.retain(|hint| !is_dropped(hint));
        }
    }
}

/// A message that was not sent again, though others that failed were, and who else had answered for it.
fn taken_for_confirmed(evidence: &Evidence<'_>, carriers: &[&MessageRecord], failed: &MessageRecord) -> Option<Hint> {
    let MessageRecord { src, dest, .. } = failed;
    let tries = carriers.iter().filter(|it| (&it.src, &it.dest) == (src, dest)).count();
    let mut failures: HashMap<_, usize> = HashMap::new();
    let alike = evidence.server_messages().filter(|it| it.array.is_none() && it.kind() == failed.kind());
    // What has no number in it has no value either, and may be sent at intervals.
    let more = alike.take(MAX_COMPARED).find(|it| {
        let content = it.content();
        let has_number = content.contains(|letter: char| letter.is_ascii_digit());
        let before = failures.entry((&it.src, &it.dest, content)).or_default();
        has_number && std::mem::replace(before, if it.has_arrived() { 0 } else { *before + 1 }) >= tries
    })?;
    let mut to_others = carriers.iter().filter(|it| it.src == *src && it.dest != *dest);
    let answer = to_others.find_map(|it| reply_to(evidence, evidence.journal.passages(), it));
    let from = |it: &MessageRecord| MessageFrom { node: it.src.to_string(), message: it.id };
    let answer = answer.filter(|it| it.has_arrived()).map(from);
    Some(Hint::RetriesEndedEarly { node: src.to_string(), to: dest.to_string(), tries, longer: from(more), answer })
}

/// A node that was given the value again and again in whole sets, none larger than its own, and never took it.
pub(super) fn ignored(evidence: &Evidence<'_>, journey: &Journey<'_>, read: &Op) -> Option<Hint> {
    let (node, own) = (evidence.node_of(read), read.value.items()?.count());
    let given = journey.carriers.iter().filter(|it| &*it.dest == node && it.has_arrived());
    let (count, largest) = (given.clone().count(), given.rev().take(MAX_OPEN).filter_map(|it| size(it)).max()?);
    let is_whole = count > 2 && own >= ENOUGH && (own - own / 10..=own).contains(&largest);
    (is_whole && evidence.faults().outages.is_empty()).then(|| Hint::SmallerSetsIgnored {
        node: node.to_owned(),
        count,
        largest_size: largest,
        own_size: own,
    })
}

/// A node that was given the value among a few others, and has some of these.
pub(super) fn in_batch(evidence: &Evidence<'_>, journey: &Journey<'_>, value: &Value, read: &Op) -> Option<Hint> {
    let node = evidence.node_of(read);
    let (at, passage) = journey.had(node).filter(|_| evidence.faults().outages.is_empty())?;
    let lists = |it: &MessageRecord| {
        let members = json::value(&it.body).ok().and_then(|body| Some(body.entries()?.to_vec())).unwrap_or_default();
        members.into_iter().filter_map(|(_, member)| Some(member.items()?.map(Cow::into_owned).collect::<Vec<_>>()))
    };
    let batch = lists(passage).find(|list| list.contains(value)).filter(|batch| batch.len() <= MAX_BATCH)?;
    let earlier = evidence.successes().filter(|op| op.time / 1_000 < evidence.us(at) && evidence.node_of(op) == node);
    let added: Vec<_> = earlier.filter(|op| !items(op).is_empty()).map(|op| op.value.clone()).collect();
    let came =
        evidence.server_messages().filter(|it| &*it.dest == node && it.id != passage.id && it.kind() == passage.kind());
    let came: Vec<_> = came.filter(|it| it.arrivals().any(|came| came <= at)).collect();
    let before: Vec<_> = came.into_iter().rev().take(MAX_COMPARED).flat_map(lists).flatten().chain(added).collect();
    let of = |it: &Value| BatchValue { value: it.to_json(), is_read: has(read, it), was_known: before.contains(it) };
    let values: Vec<_> = batch.iter().map(of).collect();
    values.iter().any(|it| it.is_read).then(|| Hint::PartOfBatch { node: node.to_owned(), message: passage.id, values })
}

/// What was tried in vain to bring the value to a node, if the steps say that nothing followed, and the senders could
/// have tried again.
pub(super) fn in_vain(
    evidence: &Evidence<'_>,
    node: &str,
    carriers: &[&MessageRecord],
    steps: &[Step],
) -> Option<Hint> {
    let none_followed = steps.iter().find(|step| step.claim == Claim::NotSent)?;
    let failed: Vec<_> = carriers.iter().filter(|passage| &*passage.dest == node).collect();
    let (count, last) = (failed.len(), evidence.us(failed.last()?.sent));
    let mut senders = HashMap::new();
    let pause =
        |it: &&&MessageRecord| Some(evidence.us(it.sent) - evidence.us(senders.insert(it.src.clone(), it.sent)?));
    let longest = failed.iter().filter_map(pause).max();
    let could = |(src, at): (&Rc<str>, &Time)| evidence.is_node(src) && stuck::is_well(evidence, src, *at);
    if failed.iter().any(|passage| passage.fates.is_empty()) || !senders.iter().all(could) {
        return None;
    }
    if let Some(hint) = taken_for_confirmed(evidence, carriers, failed.last()?) {
        return Some(hint);
    }
    let to = node.to_owned();
    let Some(longest) = longest else { return Some(Hint::NoRetry { to, count }) };
    let healed_us = none_followed.time_us.filter(|healed| *healed > last);
    (last + BACKOFF * longest < evidence.end_us()).then_some(Hint::GaveUp { to, count, last_us: last, healed_us })
}
