//! Explains what is wrong with logs (kafka): which offset holds which messages, sent by whom and polled by whom; the
//! poll that skipped, and the send that it skipped.

use std::collections::{HashMap, HashSet};
use std::slice::from_ref;

use serde_json::Value as Json;

use crate::check::kafka::{KafkaReport, LogCase, Sequence};
use crate::edn::Value;
use crate::explain::bodies::Item;
use crate::explain::evidence::{Evidence, Exchange, Pair};
use crate::explain::journey::Subject;
use crate::explain::requests::alone;
use crate::explain::transactions::parts;
use crate::explain::words::list;
use crate::explain::{Cases, Explanation, Hint, MAX_EXPLAINED, PollExchange, Remark, Step, Topic, calls};
use crate::history::{Op, OpKind};

/// The maximum number of operations listed for one message.
const MAX_LISTED: usize = 2;

/// All that is wrong: first what explains the most.
#[expect(clippy::wildcard_enum_match_arm, reason = "all other cases are about what polls brought")]
pub(super) fn cases(evidence: &Evidence<'_>, report: &KafkaReport) -> Cases {
    let mut all = Vec::new();
    for (anomaly, case) in report.errors.iter().flat_map(|(name, all)| all.cases.iter().map(move |case| (name, case))) {
        let mut add = |rank: u8, key, messages| all.push((rank, anomaly.name(), case, key, messages));
        match case {
            LogCase::InconsistentOffsets { key, values, .. } => add(0, key, &values[..]),
            LogCase::Duplicate { key, value, .. } => add(0, key, from_ref(value)),
            LogCase::LostWrite { key, value, .. } => add(1, key, from_ref(value)),
            LogCase::AbortedRead { key, value, .. }
            | LogCase::RealtimeCycle { key, value, .. }
            | LogCase::PrecommittedRead { key, value, .. } => add(2, key, from_ref(value)),
            LogCase::Sequence(Sequence { key, skipped, .. }) => add(2, key, skipped),
            LogCase::Unseen(unseen) => {
                for (key, _, messages) in &unseen.by_key {
                    messages.chunks(1).for_each(|message| add(3, key, message));
                }
            }
            LogCase::CycleExists { .. } | LogCase::EmptyGraph => {}
        }
    }
    all.sort_by_key(|(rank, ..)| *rank);
    let (calls, answers) = (calls::all(evidence), answers(evidence));
    let findings = calls::findings(evidence, &calls);
    let last_poll = evidence.history.pairs().filter(|(begin, _)| begin.f == "poll").last();
    Cases::first(all, |(_, anomaly, case, key, messages)| {
        let (title, value, mut steps) = error(evidence, case, key, messages)?;
        let sends: Vec<_> = messages.iter().flat_map(|message| sends(evidence, key, message)).collect();
        // What no poll brought, the last one should have.
        let last = last_poll.filter(|_| matches!(case, LogCase::Unseen(_)));
        let mut findings = calls::about(evidence, &calls, &findings, &[&sends[..], last.as_slice()].concat());
        findings.retain(|it| !it.is_stale() || calls::is_for(&it.key, &text(key)));
        steps.extend(findings.first().map(|finding| finding.step.clone()));
        let unstored = |message| {
            let item = Item::keyed(key, message);
            self::sends(evidence, key, message)
                .into_iter()
                .find_map(|op| calls::never_stored(evidence, &calls, op, &item))
        };
        let polls = answers.get(&text(key)).map_or(&[][..], Vec::as_slice);
        let of_polls = || match case {
            LogCase::InconsistentOffsets { .. } => two_owners(evidence, &sends),
            LogCase::Duplicate { .. } => too_early(polls, true),
            _ => unsorted(polls)
                .or_else(|| passed_over(evidence, polls, key, value?))
                .or_else(|| too_early(polls, false)),
        };
        let hints = messages.iter().find_map(unstored).or_else(of_polls).into_iter().chain(calls::hints(&findings));
        let hints = hints.collect();
        Some(Explanation {
            key: Some(text(key)),
            value: value.map(Value::to_json),
            hints,
            ..Explanation::new(Topic::Anomaly(anomaly), title, steps)
        })
    })
}

/// The micro-operations of an operation that have this name: the key and the argument of each.
fn steps_of<'a>(op: &Op, name: &'a str) -> impl Iterator<Item = (Value, Value)> + use<'a> {
    parts(op).filter(move |[f, ..]| f.as_keyword() == Some(name)).map(|[_, key, argument]| (key, argument))
}

fn pair(value: &Value) -> Option<(i64, Value)> {
    let mut parts = value.items()?;
    Some((parts.next()?.as_int()?, parts.next()?.into_owned()))
}

/// What an operation sent, each message with its key, and its offset if it was acknowledged.
fn sent(op: &Op) -> impl Iterator<Item = (Value, Option<i64>, Value)> {
    steps_of(op, "send").map(|(key, argument)| match pair(&argument) {
        Some((offset, message)) => (key, Some(offset), message),
        None => (key, None, argument),
    })
}

/// What an operation polled: key, offset and message.
fn polled(op: &Op) -> Vec<(Value, i64, Value)> {
    let mut all = Vec::new();
    for (logs, _) in steps_of(op, "poll") {
        for (key, messages) in logs.entries().unwrap_or_default() {
            let messages = messages.items().into_iter().flatten().filter_map(|message| pair(&message));
            all.extend(messages.map(|(offset, message)| (key.clone(), offset, message)));
        }
    }
    all
}

/// The items that an operation sends.
pub(super) fn items(op: &Op) -> Vec<Item> {
    sent(op).map(|(key, _, message)| Item::keyed(&key, &message)).collect()
}

/// The operations that send a message, each with its end.
pub(super) fn sends<'a>(evidence: &Evidence<'a>, key: &Value, message: &Value) -> Vec<Pair<'a>> {
    let is_it = |op: &Op| sent(op).any(|(log, _, other)| log == *key && other == *message);
    evidence.history.pairs().filter(|(begin, _)| is_it(begin)).collect()
}

/// A message of a log, and the messages between nodes that carry it.
fn subject<'a>(evidence: &Evidence<'a>, key: &Value, message: &Value) -> Option<Subject<'a>> {
    let adds = sends(evidence, key, message);
    Subject::of(evidence, items, &[Item::keyed(key, message)], from_ref(&adds)).into_iter().next()
}

/// How a message of a log travelled; `None` if nobody sent it.
pub(super) fn journey(evidence: &Evidence<'_>, key: &Value, message: &Value) -> Option<Explanation> {
    // The logs of the workload have names that are numbers, which a command line does not quote.
    let key = &key.as_int().map_or_else(|| key.clone(), |number| Value::str(number.to_string()));
    let subject = subject(evidence, key, message).filter(|subject| !subject.adds.is_empty())?;
    let mut explanation = subject.travelled(evidence, &text(message));
    explanation.key = Some(text(key));
    explanation.steps.extend(told_polls(evidence, key, message, None));
    Some(explanation)
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_json(), str::to_owned)
}

/// Who sent a message, and which offset it was given.
fn told_sends(evidence: &Evidence<'_>, key: &Value, message: &Value) -> Vec<Step> {
    let told = |(begin, end): Pair<'_>| {
        let op = end.unwrap_or(begin);
        let offset = offset(op, key, message).map_or_else(String::new, |offset| format!(", at offset {offset}"));
        let verb = match op.kind {
            OpKind::Ok => "acknowledged",
            OpKind::Fail => "refused",
            OpKind::Info | OpKind::Invoke => "gave no clear answer to",
        };
        Step::of_op(evidence, op, |node, at| {
            format!("{node} {verb} {} for log {} at {at}{offset}", text(message), text(key))
        })
    };
    sends(evidence, key, message).into_iter().take(MAX_LISTED).map(told).collect()
}

/// The offset that an operation was given for a message.
fn offset(op: &Op, key: &Value, message: &Value) -> Option<i64> {
    sent(op).find(|(log, _, other)| log == key && other == message)?.1
}

/// The first polls that brought a message and an offset that are wanted, of each node the first.
fn polls(evidence: &Evidence<'_>, key: &Value, is_wanted: impl Fn(i64, &Value) -> bool) -> impl Iterator<Item = Step> {
    let mut nodes = HashSet::new();
    evidence.successes().filter_map(move |op| {
        let (_, offset, message) = polled(op).into_iter().find(|(log, at, it)| log == key && is_wanted(*at, it))?;
        let words =
            |node: &str, at: &str| format!("A poll of {node} at {at} brought {} at offset {offset}", text(&message));
        nodes.insert(evidence.node_of(op)).then(|| Step::of_op(evidence, op, words))
    })
}

/// The first polls that brought a message, or that there were none.
fn told_polls(evidence: &Evidence<'_>, key: &Value, message: &Value, offset: Option<i64>) -> Vec<Step> {
    let polls = polls(evidence, key, |at, other| other == message && offset.is_none_or(|offset| offset == at));
    let steps: Vec<_> = polls.take(MAX_LISTED).collect();
    if steps.is_empty() { vec![Remark::NotPolled { value: text(message), offset }.step()] } else { steps }
}

/// A title, the message that it is about, and the steps.
type Told<'c> = (String, Option<&'c Value>, Vec<Step>);

fn error<'c>(evidence: &Evidence<'_>, case: &'c LogCase, key: &Value, messages: &'c [Value]) -> Option<Told<'c>> {
    let ended = |op: &Op, what: &str| Step::of_op(evidence, op, |node, at| format!("{what} on {node} at {at}"));
    Some(match case {
        LogCase::InconsistentOffsets { key, offset, values, .. } => {
            let title = format!("offset {offset} of log {} holds {}", text(key), list(values.iter().map(text)));
            let each = values.iter().flat_map(|message| {
                let sends = told_sends(evidence, key, message).into_iter();
                sends.chain(told_polls(evidence, key, message, Some(*offset)))
            });
            (title, None, each.collect())
        }
        LogCase::Duplicate { key, value, offsets } => {
            let title = format!("{} of log {} is at offsets {}", text(value), text(key), list(offsets));
            let polls = offsets.iter().flat_map(|offset| told_polls(evidence, key, value, Some(*offset)));
            (title, Some(value), told_sends(evidence, key, value).into_iter().chain(polls).collect())
        }
        LogCase::LostWrite { key, value, max_read, .. } => {
            let title = format!("{} of log {} was lost: polls went on without it", text(value), text(key));
            (title, Some(value), never_polled(evidence, key, value, max_read.as_ref()))
        }
        LogCase::AbortedRead { key, value, reader, .. } => {
            let title = format!("{} of log {} was polled, though its send had failed", text(value), text(key));
            let mut steps = told_sends(evidence, key, value);
            steps.push(ended(reader, &format!("A poll brought {}", text(value))));
            (title, Some(value), steps)
        }
        LogCase::RealtimeCycle { key, value, sent, polled } => {
            let title = format!("{} of log {} was polled before it was sent", text(value), text(key));
            (title, Some(value), vec![ended(polled, "The poll ended"), ended(sent, "The send ended")])
        }
        LogCase::PrecommittedRead { key, value, op } => {
            let title = format!("{} of log {} was polled by the operation that sends it", text(value), text(key));
            (title, Some(value), vec![ended(op, "It ended")])
        }
        LogCase::Sequence(sequence) => skip(evidence, sequence),
        LogCase::Unseen(_) => {
            let message = messages.first()?;
            let title = format!("{} of log {} was acknowledged, but no poll brought it", text(message), text(key));
            (title, Some(message), never_polled(evidence, key, message, None))
        }
        LogCase::CycleExists { .. } | LogCase::EmptyGraph => return None,
    })
}

/// A poll that skipped messages or went back, and who sent what it skipped.
fn skip<'c>(evidence: &Evidence<'_>, sequence: &'c Sequence) -> Told<'c> {
    let Sequence { key, values: [first, second], skipped, ops, .. } = sequence;
    let log = text(key);
    let title = if skipped.is_empty() {
        format!("log {log}: {} came after {}, but is not after it", text(second), text(first))
    } else {
        format!(
            "log {log}: {} came right after {}, without {} in between",
            text(second),
            text(first),
            list(skipped.iter().map(text))
        )
    };
    let mut steps = Vec::new();
    for message in skipped.iter().take(MAX_LISTED) {
        steps.extend(told_sends(evidence, key, message));
    }
    if let (Some(message), Some(op)) = (skipped.first(), ops.last()) {
        let (node, until) = (evidence.node_of(op), op.time / 1_000);
        let subject = subject(evidence, key, message).filter(|subject| subject.is_shown);
        let lacks = |subject: &Subject<'_>| subject.journey.had(node).is_none_or(|(at, _)| evidence.us(at) > until);
        if let Some(subject) = subject.filter(lacks) {
            steps.extend(subject.journey.why_without(evidence, node, &text(message), until));
        }
    }
    for op in ops {
        let of_log: Vec<_> = polled(op).into_iter().filter(|(other, ..)| other == key).collect();
        // A long list is cut, so it begins where the gap does.
        let gap = of_log.iter().position(|(.., message)| message == first).filter(|_| ops.len() == 1);
        let of_log = of_log.into_iter().skip(gap.unwrap_or_default());
        let of_log: Vec<_> =
            of_log.map(|(_, offset, message)| format!("{} (offset {offset})", text(&message))).collect();
        let sends: Vec<_> = sent(op).filter(|(other, ..)| other == key).map(|(.., message)| text(&message)).collect();
        let what = match (of_log.is_empty(), sends.is_empty()) {
            (false, _) => format!("polled {}{}", if gap > Some(0) { "others and then " } else { "" }, list(of_log)),
            (true, false) => format!("sent {}", list(sends)),
            (true, true) => "polled nothing of the log".to_owned(),
        };
        let process = op.process.to_value();
        steps.push(Step::of_op(evidence, op, |node, at| format!("Process {process} on {node} {what} at {at}")));
    }
    (title, skipped.first(), steps)
}

/// Two nodes that gave out an offset without asking anyone, though nodes do ask for other sends.
fn two_owners(evidence: &Evidence<'_>, sends: &[Pair<'_>]) -> Option<Hint> {
    let is_done = |send: &Pair<'_>| send.0.f == "send" && send.1.is_some_and(|end| end.kind == OpKind::Ok);
    let [one, other] = [sends.first()?, sends.get(1)?].map(|it| alone(evidence, *it).filter(|_| is_done(it)).and(it.1));
    let (one, other) = one.zip(other).filter(|(one, other)| evidence.node_of(one) != evidence.node_of(other))?;
    let place = |end: &Op| sent(end).next().map(|(_, offset, _)| offset);
    (place(one) == place(other)).then_some(())?;
    let mut all = evidence.history.pairs().filter(is_done).take(MAX_EXPLAINED);
    let asked = all.find(|send| alone(evidence, *send).is_none()).filter(|_| evidence.kept_until().is_none())?;
    let nodes = [one, other].map(|end| evidence.node_of(end).to_owned());
    Some(Hint::TwoOwners { nodes, ops: [one.index, other.index], forwarded_op: asked.1?.index })
}

/// An answer to a poll that passes over a message: it has later ones of the log, and none at its offset.
fn passed_over(evidence: &Evidence<'_>, polls: &[Poll], key: &Value, message: &Value) -> Option<Hint> {
    let end = sends(evidence, key, message).into_iter().find_map(|(_, end)| end.filter(|it| it.kind == OpKind::Ok))?;
    let offset = offset(end, key, message)?;
    let mut passing = polls.iter().filter_map(|poll| {
        let is_left_out = || poll.exchange.from <= offset && !poll.brought.contains(&offset);
        Some((poll, *poll.brought.iter().find(|at| **at > offset).filter(|_| is_left_out())?))
    });
    // If it is left out later, too, it was not only late.
    let (first, next) = passing.next()?;
    let begun = passing.next_back().map_or(first, |(last, _)| last).begun;
    let poll = first.exchange.clone();
    Some(if begun < end.time && polls.iter().any(|poll| poll.brought.contains(&offset)) {
        Hint::PollAcrossGap { poll, offset, next }
    } else {
        Hint::OffsetLeftOut { poll, offset, next }
    })
}

/// An answer to a poll that begins before the offset that was asked for; `is_renumbered` if a message is known to be
/// at two offsets.
fn too_early(polls: &[Poll], is_renumbered: bool) -> Option<Hint> {
    polls.iter().find_map(|Poll { exchange, brought, .. }| {
        let first = *brought.first().filter(|first| **first < exchange.from)?;
        Some(Hint::OffsetsTooEarly { poll: exchange.clone(), first, is_renumbered: is_renumbered && first == 0 })
    })
}

/// An answer to a poll whose offsets do not go up.
fn unsorted(polls: &[Poll]) -> Option<Hint> {
    polls.iter().find_map(|Poll { exchange, brought, .. }| {
        let (high, low) = brought.iter().zip(brought.iter().skip(1)).find(|(one, next)| one > next)?;
        let is_sorted_as_text = brought.len() > 2 && brought.is_sorted_by_key(i64::to_string);
        Some(Hint::OffsetsOutOfOrder { poll: exchange.clone(), high: *high, low: *low, is_sorted_as_text })
    })
}

/// A poll of one log.
struct Poll {
    exchange: PollExchange,
    /// When the operation began.
    begun: i64,
    /// The offsets of the answer.
    brought: Vec<i64>,
}

/// The polls that were answered, by log.
fn answers(evidence: &Evidence<'_>) -> HashMap<String, Vec<Poll>> {
    let mut polls: HashMap<_, Vec<_>> = HashMap::new();
    for (begin, end) in evidence.history.pairs().filter(|(it, _)| matches!(&*it.f, "poll" | "txn")) {
        let Exchange { requests, replies } = evidence.exchange(begin, end);
        let Some((request, reply)) = requests.iter().zip(replies).find(|(it, _)| it.kind().as_deref() == Some("poll"))
        else {
            continue;
        };
        let (Some(offsets), Some(Json::Object(logs))) = (request.member("offsets"), reply.member("msgs")) else {
            continue;
        };
        if reply.member("in_reply_to") != request.member("msg_id") {
            continue;
        }
        for (log, pairs) in logs {
            let Some(from) = offsets[&log].as_i64() else { continue };
            let brought = pairs.as_array().into_iter().flatten().filter_map(|pair| pair[0].as_i64()).collect();
            let node = request.dest.to_string();
            let exchange = PollExchange { node, log: log.clone(), from, request: request.id, reply: reply.id };
            polls.entry(log).or_default().push(Poll { exchange, begun: begin.time, brought });
        }
    }
    polls
}

/// Why an acknowledged message was brought by no poll.
fn never_polled(evidence: &Evidence<'_>, key: &Value, message: &Value, max_read: Option<&Op>) -> Vec<Step> {
    let mut steps = told_sends(evidence, key, message);
    let adds = sends(evidence, key, message);
    let name = text(message);
    let subject = subject(evidence, key, message);
    let acknowledged = adds.iter().find_map(|(_, end)| end.filter(|end| end.kind == OpKind::Ok));
    if let Some(end) = acknowledged {
        let own = offset(end, key, message);
        steps.extend(polls(evidence, key, |at, other| Some(at) == own && other != message).next());
        let (node, at) = (evidence.node_of(end), end.time / 1_000);
        steps.extend(evidence.faults().kill_of(node, at, i64::MAX).map(Step::outage));
    }
    if let Some(subject) = subject.filter(|subject| subject.is_shown) {
        if let Some(op) = max_read {
            let node = evidence.node_of(op);
            if subject.journey.had(node).is_none() {
                steps.extend(subject.journey.why_without(evidence, node, &name, op.time / 1_000));
            }
        } else {
            steps.extend(subject.journey.holder_steps(evidence, &name));
        }
    } else if evidence.server_messages().any(|it| evidence.is_node(&it.src) && evidence.is_node(&it.dest)) {
        steps.push(Remark::LogsNotVisible.step());
    }
    if let Some(op) = max_read {
        let beyond = polled(op).into_iter().filter(|(log, ..)| log == key).map(|(_, offset, _)| offset).max();
        let beyond = beyond.map_or("on".to_owned(), |offset| format!("up to offset {offset}"));
        steps.push(Step::of_op(evidence, op, |node, at| format!("A poll of {node} at {at} went {beyond} without it")));
    }
    let polls = evidence.successes().filter(|op| !polled(op).is_empty()).count();
    steps.push(Remark::InNoPoll { value: name, polls }.step());
    steps
}
