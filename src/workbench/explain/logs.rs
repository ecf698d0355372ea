//! Explains what is wrong with logs (kafka): which offset holds which messages, sent by whom and polled by whom; the
//! poll that skipped, and the send that it skipped.

use std::slice::from_ref;

use crate::check::kafka::{KafkaReport, LogCase, Sequence};
use crate::edn::Value;
use crate::explain::bodies::Item;
use crate::explain::calls::{Finding, FindingKind};
use crate::explain::evidence::Evidence;
use crate::explain::faults::Stop;
use crate::explain::journey::Subject;
use crate::explain::transactions::parts;
use crate::explain::words::{counted, list, seconds};
use crate::explain::{Cases, Explanation, Hint, Step, calls};
use crate::history::{Op, OpKind};
use crate::network::Passage;

/// The maximum number of operations listed for one message.
const MAX_LISTED: usize = 2;

/// All that is wrong: first what explains the most.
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
    let findings = calls::findings(evidence);
    Cases::first(all, |(_, anomaly, case, key, messages)| {
        let (title, value, mut steps) = error(evidence, case, key, messages)?;
        let sends: Vec<_> = messages.iter().flat_map(|message| sends(evidence, key, message)).collect();
        let is_own = |it: &&Finding| it.kind != FindingKind::StaleRead && it.is_part_of(evidence, &sends);
        let findings: Vec<_> = findings.iter().filter(is_own).cloned().collect();
        steps.extend(findings.first().map(|finding| finding.step.clone()));
        let left_out = value.and_then(|message| passed_over(evidence, key, message));
        let too_early = matches!(case, LogCase::Duplicate { .. }).then(|| too_early(evidence, key)).flatten();
        let hints = left_out.into_iter().chain(too_early).chain(calls::hints(&findings)).collect();
        Some(Explanation {
            key: Some(text(key)),
            value: value.map(Value::to_json),
            hints,
            ..Explanation::new(anomaly, title, steps)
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
pub(super) fn sends<'a>(evidence: &Evidence<'a>, key: &Value, message: &Value) -> Vec<(&'a Op, Option<&'a Op>)> {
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
    let mut steps = Vec::new();
    for (begin, end) in sends(evidence, key, message).into_iter().take(MAX_LISTED) {
        let op = end.unwrap_or(begin);
        let (node, at) = (evidence.node_of(begin), seconds(op.time / 1_000));
        let offset = sent(op).find(|(log, _, other)| log == key && other == message).and_then(|(_, offset, _)| offset);
        let (name, log) = (text(message), text(key));
        let sentence = match (op.kind, offset) {
            (OpKind::Ok, Some(offset)) => {
                format!(
                    "{node} acknowledged {name} for log {log} at {at}, at offset {offset} (operation {}).",
                    op.index
                )
            }
            (OpKind::Ok, None) => format!("{node} acknowledged {name} for log {log} at {at} (operation {}).", op.index),
            (kind, _) => {
                let kind = if kind == OpKind::Fail { "refused" } else { "gave no clear answer to" };
                format!("{node} {kind} {name} for log {log} at {at} (operation {}).", op.index)
            }
        };
        steps.push(Step::operation(op, node, sentence));
    }
    steps
}

/// The first polls that brought a message, of each node the first.
fn told_polls(evidence: &Evidence<'_>, key: &Value, message: &Value, offset: Option<i64>) -> Vec<Step> {
    let mut nodes: Vec<&str> = Vec::new();
    let mut steps = Vec::new();
    for op in evidence.history.ops().iter().filter(|op| op.is_client() && op.kind == OpKind::Ok) {
        let node = evidence.node_of(op);
        if nodes.contains(&node) || nodes.len() == MAX_LISTED {
            continue;
        }
        let found = polled(op)
            .into_iter()
            .find(|(log, at, other)| log == key && other == message && offset.is_none_or(|offset| offset == *at));
        let Some((_, found, _)) = found else { continue };
        nodes.push(node);
        let (at, name) = (seconds(op.time / 1_000), text(message));
        let sentence = format!("A poll of {node} at {at} brought {name} at offset {found} (operation {}).", op.index);
        steps.push(Step::operation(op, node, sentence));
    }
    if steps.is_empty() {
        let place = offset.map_or_else(String::new, |offset| format!(" at offset {offset}"));
        steps.push(Step::remark(format!("No poll brought {}{place}.", text(message))));
    }
    steps
}

/// A title, the message that it is about, and the steps.
type Told<'c> = (String, Option<&'c Value>, Vec<Step>);

fn error<'c>(evidence: &Evidence<'_>, case: &'c LogCase, key: &Value, messages: &'c [Value]) -> Option<Told<'c>> {
    let ended = |op: &Op, what: &str| {
        let (node, at) = (evidence.node_of(op), seconds(op.time / 1_000));
        Step::operation(op, node, format!("{what} on {node} at {at} (operation {}).", op.index))
    };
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
            "log {log}: {} came after {}, and skipped {}",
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
        let node = evidence.node_of(op);
        let of_log: Vec<_> = polled(op).into_iter().filter(|(other, ..)| other == key).collect();
        // A long list is cut, so it begins where the gap does.
        let gap = of_log.iter().position(|(.., message)| message == first).filter(|_| ops.len() == 1);
        let of_log = of_log.into_iter().skip(gap.unwrap_or_default());
        let of_log: Vec<_> = of_log.map(|(_, offset, message)| format!("{} at {offset}", text(&message))).collect();
        let sends: Vec<_> = sent(op).filter(|(other, ..)| other == key).map(|(.., message)| text(&message)).collect();
        let what = match (of_log.is_empty(), sends.is_empty()) {
            (false, _) => format!("polled {}{}", if gap > Some(0) { "others and then " } else { "" }, list(of_log)),
            (true, false) => format!("sent {}", list(sends)),
            (true, true) => "polled nothing of the log".to_owned(),
        };
        let at = seconds(op.time / 1_000);
        let process = op.process.to_value();
        let sentence = format!("Process {process} on {node} {what} at {at} (operation {}).", op.index);
        steps.push(Step::operation(op, node, sentence));
    }
    (title, skipped.first(), steps)
}

/// An answer to a poll that passes over a message: it has later ones of the log, and none at its offset.
fn passed_over(evidence: &Evidence<'_>, key: &Value, message: &Value) -> Option<Hint> {
    let sends = evidence.history.ops().iter().filter(|op| op.is_client() && op.kind == OpKind::Ok);
    let mut sends = sends.flat_map(|op| sent(op).map(move |sent| (op, sent)));
    let (end, (_, offset, _)) = sends.find(|(_, (log, _, other))| log == key && other == message)?;
    let (offset, log) = (offset?, text(key));
    answers(evidence, &log, end.index).find_map(|(asked, from, brought, id)| {
        let first = brought.iter().find(|at| **at > offset).filter(|_| from <= offset && !brought.contains(&offset))?;
        let sentence = format!("{asked}, and answered with offset {first}, but not with {offset} (message {id}).");
        Some(Hint { pattern: "an offset left out", sentence })
    })
}

/// An answer to a poll that begins before the offset that was asked for.
fn too_early(evidence: &Evidence<'_>, key: &Value) -> Option<Hint> {
    answers(evidence, &text(key), 0).find_map(|(asked, from, brought, id)| {
        let first = brought.first().filter(|first| **first < from)?;
        let sentence = format!("{asked}, and its answer begins with offset {first} (message {id}).");
        Some(Hint { pattern: "offsets before the one asked for", sentence })
    })
}

/// The polls of a log after an operation: the request in words, its offset, those of the answer, and its number.
fn answers(evidence: &Evidence<'_>, log: &str, after: u64) -> impl Iterator<Item = (String, i64, Vec<i64>, u64)> {
    let later = evidence.history.pairs().filter(move |(it, _)| it.index > after && matches!(&*it.f, "poll" | "txn"));
    later.filter_map(move |(begin, end)| {
        let exchange = evidence.exchange(begin, end);
        let asked = |request: &Passage| request.member("offsets")?.get(log)?.as_i64();
        let (request, from) = exchange.requests.iter().find_map(|request| Some((*request, asked(request)?)))?;
        let number = request.member("msg_id");
        let reply = exchange.replies.into_iter().find(|reply| reply.member("in_reply_to") == number)?;
        let brought = reply.member("msgs")?.get(log)?.as_array()?.iter().filter_map(|it| it.get(0)?.as_i64()).collect();
        let asked = format!("{} was asked for log {log} from offset {from} on (message {})", request.dest, request.id);
        Some((asked, from, brought, reply.id))
    })
}

/// The first poll that brought another message at the offset that was acknowledged.
fn instead(evidence: &Evidence<'_>, key: &Value, message: &Value, end: &Op) -> Option<Step> {
    let (_, offset, _) = sent(end).find(|(log, _, other)| log == key && other == message)?;
    let offset = offset?;
    let polls = evidence.history.ops().iter().filter(|op| op.is_client() && op.kind == OpKind::Ok);
    let (op, other) =
        polls.filter_map(|op| Some((op, at_offset(op, key, offset)?))).find(|(_, other)| other != message)?;
    let (node, at) = (evidence.node_of(op), seconds(op.time / 1_000));
    let sentence =
        format!("A poll of {node} at {at} brought {} at offset {offset} (operation {}).", text(&other), op.index);
    Some(Step::operation(op, node, sentence))
}

fn at_offset(op: &Op, key: &Value, offset: i64) -> Option<Value> {
    polled(op).into_iter().find(|(log, at, _)| log == key && *at == offset).map(|(.., message)| message)
}

/// Why an acknowledged message was brought by no poll.
fn never_polled(evidence: &Evidence<'_>, key: &Value, message: &Value, max_read: Option<&Op>) -> Vec<Step> {
    let mut steps = told_sends(evidence, key, message);
    let adds = sends(evidence, key, message);
    let name = text(message);
    let subject = subject(evidence, key, message);
    let acknowledged = adds.iter().find_map(|(_, end)| end.filter(|end| end.kind == OpKind::Ok));
    if let Some(end) = acknowledged {
        steps.extend(instead(evidence, key, message, end));
        let (node, at) = (evidence.node_of(end), end.time / 1_000);
        let deaths =
            evidence.faults().outages_of(node, at, i64::MAX).filter(|outage| outage.stop == Stop::Killed).take(1);
        steps.extend(deaths.map(Step::outage));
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
        steps.push(Step::remark("No message between nodes shows the messages of logs in its body."));
    }
    if let Some(op) = max_read {
        let (node, at) = (evidence.node_of(op), seconds(op.time / 1_000));
        let beyond = polled(op).into_iter().filter(|(log, ..)| log == key).map(|(_, offset, _)| offset).max();
        let beyond = beyond.map_or("on".to_owned(), |offset| format!("up to offset {offset}"));
        let sentence = format!("A poll of {node} at {at} went {beyond} without it (operation {}).", op.index);
        steps.push(Step::operation(op, node, sentence));
    }
    let polls = evidence.history.ops().iter().filter(|op| op.kind == OpKind::Ok && !polled(op).is_empty()).count();
    steps.push(Step::remark(match polls {
        0 => "No poll brought anything.".to_owned(),
        _ => format!("None of the {} that brought something brought {name}.", counted(polls, "poll")),
    }));
    steps
}
