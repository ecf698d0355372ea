//! Explains single operations: whether the request reached the node, what the node did next, where its answer went; and
//! the operations that did not succeed, one for each kind of error.

use std::collections::{BTreeMap, HashSet};

use crate::check::stats;
use crate::explain::evidence::{Evidence, Pair, span};
use crate::explain::faults::Outage;
use crate::explain::words::{duration, seconds};
use crate::explain::{Claim, Explanation, LocalAnswer, MAX_EXPLAINED, OutcomeCount, Remark, Step, Topic};
use crate::history::{Op, OpKind};
use crate::network::{Fate, MessageRecord};
use crate::quote::cut;

/// The maximum number of a node's messages that the explanation of an operation lists.
const MAX_LISTED: usize = 5;
/// The maximum length of a body in a sentence.
const MAX_BODY: usize = 100;
/// The maximum length of an error, whose end says most.
const MAX_ERROR: usize = 300;

/// The first operation of each name and error that did not succeed: those that fail a test, because every operation
/// must succeed or none of the name did; and the others. Errors that a correct node may answer with are among them only
/// if every operation must succeed.
pub(super) fn failures(evidence: &Evidence<'_>) -> [Vec<Explanation>; 2] {
    let is_total = evidence.setting.is_total;
    let mut kinds: Vec<(&Op, String, usize)> = Vec::new();
    for end in evidence.history.pairs().filter_map(|(_, end)| end).filter(|end| end.kind != OpKind::Ok) {
        let Some(error) = error_of(end).filter(|error| is_total || !is_ordinary(error)) else { continue };
        match kinds.iter_mut().find(|(first, other, _)| first.f == end.f && *other == error) {
            Some((.., count)) => *count += 1,
            None => kinds.push((end, error, 1)),
        }
    }
    kinds.sort_by_key(|(.., count)| std::cmp::Reverse(*count));
    let stats = stats::check(evidence.history);
    let [mut decisive, mut others] = [Vec::new(), Vec::new()];
    for (first, error, count) in kinds.into_iter().take(MAX_EXPLAINED) {
        let Some(mut explanation) = operation(evidence, first.index) else { continue };
        explanation.symptom = format!("{} {error}", first.f);
        if count > 1 {
            let all = evidence.history.pairs().filter(|(begin, _)| begin.f == first.f).count();
            explanation.title = format!("{count} of {all} × {} ({error}); the first:", first.f);
        }
        let is_decisive = is_total || stats.never_succeeded().any(|(never, _)| never == &*first.f);
        if is_decisive { &mut decisive } else { &mut others }.push(explanation);
    }
    [decisive, others]
}

/// The error of an operation in JSON's words. For a malformed reply, this is only the fault in it.
pub(super) fn error_of(end: &Op) -> Option<String> {
    let error = end.error.as_ref()?;
    let first = error.items().and_then(|mut items| items.next());
    let name = error.as_keyword().or_else(|| first.as_ref()?.as_keyword()).or_else(|| error.as_str());
    let fault = end.extra("exception").and_then(|exception| exception.get("data")?.get("fault")?.as_str());
    Some(cut(&fault.or(name).map_or_else(|| error.to_json(), str::to_owned), MAX_ERROR))
}

/// Errors of a request that could not be carried out, and was not.
fn is_ordinary(error: &str) -> bool {
    ["key-does-not-exist", "key-already-exists", "precondition-failed", "txn-conflict"].contains(&error)
}

/// What became of an operation; `None` if no client performed it. `index` is that of its invocation or its completion.
pub(super) fn operation(evidence: &Evidence<'_>, index: u64) -> Option<Explanation> {
    let (begin, end) = evidence.pair(index)?;
    let node = evidence.node_of(begin);
    let from = begin.time / 1_000;
    let until = end.map_or(evidence.end_us(), |end| end.time / 1_000);
    let exchange = evidence.exchange(begin, end);
    let what = cut(&begin.value.to_json(), MAX_BODY);
    let what = if begin.value.is_nil() { begin.f.to_string() } else { format!("{} {what}", begin.f) };
    let sentence = format!("A client began {what} at {} on {node} (operation {}).", seconds(from), begin.index);
    let mut steps = vec![Step::operation(begin, node, sentence)];
    let is_kept = evidence.kept_until().is_none_or(|end| until < end);
    steps.extend((!is_kept).then(|| Remark::JournalIncomplete.step()));
    for request in exchange.requests.iter().filter(|_| is_kept) {
        let kind = request.kind().unwrap_or_else(|| "request".to_owned());
        let Some(at) = request.arrivals().next() else {
            steps.push(unreached(evidence, request, node, &kind, until));
            continue;
        };
        let at = evidence.us(at);
        let waited = duration(at - evidence.us(request.sent));
        let id = request.id;
        let sentence = format!("{kind} (message {id}) reached {node} at {}, after {waited}.", seconds(at));
        steps.push(
            Step::of(Claim::Sent { to: node.to_owned(), fate: Some(Fate::Delivered) }, sentence).at(at).with([id]),
        );
        let number = request.member("msg_id");
        let answers = |passage: &&&MessageRecord| number.is_some() && passage.member("in_reply_to") == number;
        let answer = exchange.replies.iter().find(answers);
        // What it sends with the answer belongs to the request; at a time-out, the next one may have come already.
        let answered = answer.map_or(until, |answer| evidence.us(answer.sent) + 1);
        let sent = meanwhile(evidence, node, at, answered);
        let is_beside = |other: &Pair<'_>| {
            let is_other = other.0.index != begin.index && evidence.node_of(other.0) == node;
            is_other && *span(*other).start() < answered && *span(*other).end() > at
        };
        if sent.iter().any(|step| !step.messages.is_empty()) && evidence.history.pairs().any(|it| is_beside(&it)) {
            steps.push(Remark::ConcurrentRequests { node: node.to_owned() }.step());
        }
        steps.extend(sent);
        if let Some(answer) = answer {
            let (sent, kind) = (evidence.us(answer.sent), answer.kind().unwrap_or_default());
            let took = duration(sent - at);
            let sentence =
                format!("{node} answered {kind} at {}, {took} later (message {}).", seconds(sent), answer.id);
            steps.push(Step::sent(evidence, answer, sentence).on(node));
        } else {
            steps.extend(unanswered(evidence, request, node, at, until));
        }
    }
    let outcome = match end {
        None => format!("{what} was never completed"),
        Some(end) => {
            let error = error_of(end).map_or(String::new(), |error| format!(" ({error})"));
            let at = seconds(until);
            let took = duration(until - from);
            let kind = end.kind.name();
            let sentence = format!("It ended at {at} as {kind}{error}, after {took} (operation {}).", end.index);
            steps.push(Step::operation(end, node, sentence));
            format!("{what} on {node} ended as {kind}{error} after {took}")
        }
    };
    let topic = if end.is_some_and(|end| end.kind == OpKind::Ok) { Topic::Operation } else { Topic::NoSuccess };
    Some(Explanation::new(topic, outcome, steps))
}

/// Why a request did not reach its node.
fn unreached(evidence: &Evidence<'_>, request: &MessageRecord, node: &str, kind: &str, until: i64) -> Step {
    let sent = evidence.us(request.sent);
    let outages: Vec<_> = evidence.faults().outages_of(node, sent, until).map(Outage::in_words).collect();
    let why = if outages.is_empty() { String::new() } else { format!(": {}", outages.join("; ")) };
    let sentence = format!("{kind} (message {}) never reached {node}{why}.", request.id);
    Step::sent(evidence, request, sentence)
}

/// What a node asked others from one time to before another, and what came back.
fn meanwhile(evidence: &Evidence<'_>, node: &str, from: i64, to: i64) -> Vec<Step> {
    let passages = evidence.journal.passages();
    let first = passages.partition_point(|passage| evidence.us(passage.sent) < from);
    let later = passages[first..].iter().take_while(|passage| evidence.us(passage.sent) < to);
    // What it answers others has nothing to do with the request.
    let own = later.filter(|passage| &*passage.src == node && evidence.is_between_servers(passage));
    let sent: Vec<_> = own.filter(|passage| passage.member("in_reply_to").is_none()).collect();
    let mut steps: Vec<_> = evidence.faults().outages_of(node, from, to).map(Step::outage).collect();
    for passage in sent.iter().take(MAX_LISTED) {
        let Some(reply) = reply_to(evidence, &passages[first..], passage) else {
            let came = passage.arrivals().next().is_some_and(|at| evidence.us(at) <= to);
            let is_ignored = came && evidence.kept_until().is_none() && passage.member("msg_id").is_some();
            steps.push(sending(evidence, passage, if is_ignored { " and was never answered" } else { "" }));
            continue;
        };
        steps.push(sending(evidence, passage, ""));
        if !reply.has_arrived() {
            steps.push(sending(evidence, reply, ""));
        } else if reply.kind().as_deref() == Some("error") {
            steps.push(sending(evidence, reply, &format!(": {}", error_text(reply))));
        }
    }
    if sent.len() > MAX_LISTED {
        let count = sent.len() - MAX_LISTED;
        steps.push(Remark::MoreMessages { node: node.to_owned(), count, until_us: to }.step());
    }
    steps
}

/// `code 20, "key does not exist"`
fn error_text(error: &MessageRecord) -> String {
    let code = error.member("code").map_or_else(|| "without a code".to_owned(), |code| format!("code {code}"));
    error.member("text").map_or_else(|| code.clone(), |text| cut(&format!("{code}, {text}"), MAX_BODY))
}

/// The reply to a message of a node, if it asked for one and was given it.
pub(super) fn reply_to<'a>(
    evidence: &Evidence<'_>,
    later: &'a [MessageRecord],
    call: &MessageRecord,
) -> Option<&'a MessageRecord> {
    let number = call.member("msg_id")?;
    let arrived = call.arrivals().next()?;
    let from = later.partition_point(|passage| passage.sent < arrived);
    let mut replies = later[from..].iter().filter(|passage| passage.src == call.dest && passage.dest == call.src);
    replies
        .find(|passage| evidence.is_between_servers(passage) && passage.member("in_reply_to").as_ref() == Some(&number))
}

/// `n1 sent put to n0 at 5.98 s (message 259), which arrived at 6.03 s.`
pub(super) fn sending(evidence: &Evidence<'_>, passage: &MessageRecord, more: &str) -> Step {
    let MessageRecord { id, src, dest, .. } = passage;
    let (at, kind) = (evidence.us(passage.sent), passage.kind().unwrap_or_else(|| "?".to_owned()));
    let end = end_of(evidence, passage);
    let sentence = format!("{src} sent {kind} to {dest} at {} (message {id}), {end}{more}.", seconds(at));
    Step::sent(evidence, passage, sentence).on(src)
}

/// `which arrived at 1.31 s`
pub(super) fn end_of(evidence: &Evidence<'_>, passage: &MessageRecord) -> String {
    if passage.has_arrived() {
        let times: Vec<_> = passage.arrivals().map(|at| seconds(evidence.us(at))).collect();
        return format!("which arrived at {}", times.join(" and again at "));
    }
    match passage.fates.first() {
        Some((at, Fate::Refused)) => {
            let cut = evidence.faults().cut_at(&passage.src, &passage.dest, evidence.us(*at));
            cut.map_or_else(|| "dropped by a partition".to_owned(), |cut| format!("dropped by {}", cut.in_words()))
        }
        Some((_, Fate::Lost)) => "lost at random".to_owned(),
        Some((_, Fate::Discarded)) => "thrown away with the queue of a dead node".to_owned(),
        Some((_, Fate::Ignored)) => format!("not heard, because {} was muted", passage.src),
        Some((_, Fate::Delivered)) | None => "still under way at the end".to_owned(),
    }
}

/// Where the answer to a request went that did not come in time.
fn unanswered(evidence: &Evidence<'_>, request: &MessageRecord, node: &str, at: i64, until: i64) -> Vec<Step> {
    let number = request.member("msg_id");
    let passages = evidence.journal.passages().iter().chain(evidence.journal.unheard());
    let own = passages.filter(|passage| &*passage.src == node && evidence.us(passage.sent) >= at);
    let is_answer = |passage: &&MessageRecord| number.is_some() && passage.member("in_reply_to") == number;
    let answer =
        own.filter(is_answer).find(|passage| passage.dest == request.src || !evidence.is_client(&passage.dest));
    let mute = evidence.journal.mutes().iter().find(|mute| &*mute.node == node && evidence.us(mute.at) <= until);
    if let Some(mute) = mute {
        let time_us = evidence.us(mute.at);
        return vec![Remark::MutedBeforeAnswer { node: node.to_owned(), time_us }.step().at(time_us).on(node)];
    }
    let death = evidence.journal.deaths().iter().find(|death| &*death.node == node && evidence.us(death.at) <= until);
    if let (None, Some(death)) = (answer, death) {
        let (time_us, status) = (evidence.us(death.at), death.status.clone());
        return vec![Remark::ExitedBeforeAnswer { node: node.to_owned(), time_us, status }.step().on(node)];
    }
    match answer {
        Some(answer) if answer.dest == request.src => {
            let sent = evidence.us(answer.sent);
            let sentence =
                format!("{node} answered only at {}, too late for its client (message {}).", seconds(sent), answer.id);
            vec![Step::sent(evidence, answer, sentence).on(node)]
        }
        _ if evidence.journal.ends()[0].is_some() => vec![Remark::JournalIncomplete.step()],
        _ => vec![
            misdirected(evidence, request, node, at, until)
                .unwrap_or_else(|| Remark::NeverAnswered { node: node.to_owned(), request: request.id }.step()),
        ],
    }
}

/// What the node sent the client while it waited, but not as the answer to any of its requests.
fn misdirected(evidence: &Evidence<'_>, request: &MessageRecord, node: &str, at: i64, until: i64) -> Option<Step> {
    let passages = evidence.journal.passages();
    let asked: HashSet<String> = passages
        .iter()
        .filter(|passage| passage.src == request.src)
        .filter_map(|passage| Some(passage.member("msg_id")?.to_string()))
        .collect();
    let number = |passage: &MessageRecord| passage.member("in_reply_to").map(|number| number.to_string());
    let answer = passages.iter().find(|passage| {
        let is_within = (at..=until).contains(&evidence.us(passage.sent));
        let is_for_client = &*passage.src == node && passage.dest == request.src;
        is_within && is_for_client && number(passage).is_none_or(|number| !asked.contains(&number))
    })?;
    let (sent, kind) = (evidence.us(answer.sent), answer.kind().unwrap_or_else(|| "a message".to_owned()));
    let given =
        number(answer).map_or_else(|| "without in_reply_to".to_owned(), |number| format!("in reply to {number}"));
    let expected = request.member("msg_id").map_or_else(String::new, |number| format!(", which is {number}"));
    let sentence = format!(
        "{node} sent {kind} to the client at {} (message {}) {given}, so the client could not tell that it is the \
         answer: in_reply_to must be the msg_id of the request{expected}.",
        seconds(sent),
        answer.id
    );
    Some(Step::sent(evidence, answer, sentence).on(node))
}

/// What a node did: its messages by type and end, its outages, and its operations.
pub(super) fn node(evidence: &Evidence<'_>, name: &str) -> Option<Explanation> {
    let node = evidence.setting.nodes.iter().find(|node| *node == name)?;
    let mut steps: Vec<_> = evidence.faults().outages_of(node, i64::MIN, i64::MAX).map(Step::outage).collect();
    for cut in evidence.faults().cuts.iter().filter(|cut| {
        evidence.setting.nodes.iter().any(|other| cut.is_between(other, node) || cut.is_between(node, other))
    }) {
        steps.push(Remark::CutOff { cut: cut.clone() }.step().at(cut.from_us).on(node));
    }
    for mute in evidence.journal.mutes().iter().filter(|mute| &*mute.node == node.as_str()) {
        let at = evidence.us(mute.at);
        steps.push(Remark::Muted { time_us: at, reason: mute.reason.clone() }.step().at(at).on(node));
    }
    steps.sort_by_key(Step::order);
    let mut kinds: BTreeMap<(bool, String), [usize; 2]> = BTreeMap::new();
    let own = evidence.journal.passages().iter();
    for passage in own.filter(|passage| &*passage.src == node.as_str() || &*passage.dest == node.as_str()) {
        let entry = kinds.entry((&*passage.src == node.as_str(), passage.kind().unwrap_or_default())).or_default();
        entry[0] += 1;
        entry[1] += usize::from(passage.has_arrived());
    }
    for ((is_sender, message_type), [count, arrived]) in kinds {
        steps.push(Remark::Traffic { node: node.clone(), is_sender, message_type, count, arrived }.step());
    }
    steps.extend(evidence.kept_until().map(|_| Remark::JournalIncomplete.step()));
    let ends = evidence.history.pairs().filter(|(begin, _)| evidence.node_of(begin) == node.as_str());
    let mut outcomes: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for (begin, end) in ends {
        let kind = end.map_or("unfinished", |end| end.kind.name());
        *outcomes.entry((&begin.f, kind)).or_default() += 1;
    }
    let counts = outcomes.into_iter().map(|((f, outcome), count)| OutcomeCount { f: f.to_owned(), outcome, count });
    steps.push(Remark::Outcomes { node: node.clone(), counts: counts.collect() }.step());
    let title = format!("What {node} did");
    Some(Explanation::new(Topic::Node, title, steps))
}

/// That a node answered before anyone could tell it anything, if it did.
pub(super) fn alone(evidence: &Evidence<'_>, (begin, end): Pair<'_>) -> Option<LocalAnswer> {
    let exchange = evidence.exchange(begin, end);
    let (request, reply) = (exchange.requests.first()?, exchange.replies.last()?);
    let (from, to) = (request.arrivals().next()?, reply.sent);
    let node = &request.dest;
    let is_during = |passage: &MessageRecord| {
        passage.dest == *node && passage.sent >= from && passage.arrivals().any(|arrived| arrived <= to)
    };
    let was_told = evidence.server_messages().chain(evidence.journal.transfers()).any(is_during);
    let is_kept = evidence.kept_until().is_none_or(|end| evidence.us(to) < end);
    let took_us = evidence.us(to) - evidence.us(from);
    (is_kept && !was_told && evidence.setting.nodes.len() > 1).then(|| LocalAnswer {
        node: node.to_string(),
        request: request.id,
        reply: reply.id,
        took_us,
    })
}
