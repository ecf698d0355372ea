//! Explains anomalies in the kafka workload: which entries an offset holds, who sent and polled them, and which sends a
//! poll skipped.

mod index;
mod polls;

use std::collections::HashSet;
use std::slice::from_ref;

use gossip_gloomers_checker::check::CheckReport as _;
use gossip_gloomers_checker::check::kafka::{KafkaReport, LogCase, MessagePair};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind};
use index::{LogIndex, PolledEntry};
use polls::Poll;

use crate::evidence::bodies::TracedItem;
use crate::evidence::{ClientOp, Evidence, OpTime as _};
use crate::excerpt::Focus;
use crate::explain::journey::TracedValue;
use crate::explain::requests::local_reply;
use crate::explain::{
    ExplainedAnomalies, Explanation, ExplanationStep, Hint, MAX_EXPLAINED, StepFact, Topic, calls, sort_by_time,
};
use crate::words::{list, unquoted};

/// The maximum number of operations listed for one log entry.
const MAX_LISTED: usize = 2;

/// Explains all anomalies, starting with those that decide the verdict and are most likely to be the root cause.
#[expect(clippy::wildcard_enum_match_arm, reason = "all other cases are about poll results")]
pub(super) fn explain_anomalies(evidence: &Evidence<'_>, report: &KafkaReport) -> ExplainedAnomalies {
    let mut all = Vec::new();
    for (anomaly, case) in
        report.anomalies().flat_map(|name| report.meaningful_cases(name).map(move |case| (name, case)))
    {
        let mut add =
            |rank: u8, key, messages| all.push(((anomaly.is_allowed(), rank), anomaly.name(), case, key, messages));
        match case {
            LogCase::InconsistentOffsets { key, values, .. } => add(0, key, &values[..]),
            LogCase::Duplicate { key, value, .. } => add(0, key, from_ref(value)),
            LogCase::LostWrite { key, value, .. } => add(1, key, from_ref(value)),
            LogCase::AbortedRead { key, value, .. }
            | LogCase::RealtimeCycle { key, value, .. }
            | LogCase::PrecommittedRead { key, value, .. } => add(2, key, from_ref(value)),
            LogCase::Sequence(MessagePair { key, skipped, .. }) => add(2, key, skipped),
            LogCase::Unseen(unseen) => {
                for log in &unseen.by_key {
                    log.first_messages.chunks(1).for_each(|message| add(3, &log.key, message));
                }
            }
            LogCase::CycleExists { .. } | LogCase::EmptyGraph => {}
        }
    }
    if all.is_empty() {
        return ExplainedAnomalies::default();
    }
    all.sort_by_key(|(rank, ..)| *rank);
    let decisive = all.iter().take(MAX_EXPLAINED).filter(|((is_allowed, _), ..)| !is_allowed).count();
    let calls = calls::reconstruct(evidence);
    let findings = calls::find_problems(evidence, &calls);
    let index = &LogIndex::new(evidence);
    let traced = all.iter().take(MAX_EXPLAINED).map(|(.., case, key, messages)| (*key, traced_message(case, messages)));
    let mut subjects = subjects(index, &traced.collect::<Vec<_>>()).into_iter();
    let mut cases = ExplainedAnomalies::explain_first(all, |(_, anomaly, case, key, messages)| {
        let subject = subjects.next().expect("every case has a narrative, so only the first cases are explained");
        let (title, value, mut steps) = narrate(index, case, key, messages, subject)?;
        let sends: Vec<_> = messages.iter().flat_map(|message| index.sends(key, message)).collect();
        // An entry that no poll returned should have been in the poll that the steps show, unless it was displaced.
        let last = steps.iter().rev().find_map(|step| evidence.operation(step.op?).filter(|it| it.name() == "poll"));
        let last = last.filter(|_| matches!(case, LogCase::Unseen(_)) && !is_displaced(index, key, &messages[0]));
        let mut findings = calls::problems_during(evidence, &calls, &findings, &[&sends[..], last.as_slice()].concat());
        findings.retain(|it| !it.is_stale() || calls::names_key(&it.key, &unquoted(key)));
        steps.extend(findings.first().map(|finding| finding.step.clone()));
        let unstored = |message| {
            let item = TracedItem::keyed(key, message);
            index.sends(key, message).into_iter().find_map(|op| calls::never_stored(evidence, &calls, op, &item))
        };
        let polls = index.polls(key);
        let of_polls = || match case {
            LogCase::InconsistentOffsets { .. } => two_owners(evidence, &sends),
            LogCase::Duplicate { .. } => early_offset_hint(polls),
            _ => unsorted(polls)
                .or_else(|| skipped_offset_hint(index, polls, key, value?))
                .or_else(|| early_offset_hint(polls)),
        };
        let hints = messages.iter().find_map(unstored).or_else(of_polls).into_iter().chain(calls::hints(&findings));
        let hints = hints.collect();
        Some(Explanation {
            key: Some(unquoted(key)),
            value: value.map(Value::to_json),
            hints,
            ..Explanation::new(Topic::Anomaly(anomaly), title, steps)
        })
    });
    // Wrong commits fail a test with `--strict`, whereas the allowed anomalies never do.
    cases.explanations.splice(decisive..decisive, wrong_commits(report));
    ExplainedAnomalies { decisive, ..cases }
}

/// Explains the wrong replies to `list_committed_offsets`. The checker describes the first ones of each kind, in order.
fn wrong_commits(report: &KafkaReport) -> impl Iterator<Item = Explanation> {
    let mut remaining: Vec<_> = report.wrong_offsets.iter().collect();
    report.paragraphs().into_iter().filter_map(move |paragraph| {
        let wrong = remaining.remove(remaining.iter().position(|it| it.anomaly().name() == paragraph.anomaly)?);
        Some(Explanation {
            focus: vec![Focus::item(Some(&wrong.key), None)],
            title_ops: wrong.forgotten.iter().map(|commit| commit.poll_index).chain([wrong.index]).collect(),
            ..Explanation::from_paragraph(paragraph)
        })
    })
}

/// Returns whether a poll returned another value at the offset that an entry was assigned.
fn is_displaced(index: &LogIndex<'_>, key: &Value, message: &Value) -> bool {
    let own = index.sends(key, message).into_iter().find_map(|send| offset(send.completion?, key, message));
    index.polled(key).any(|entry| Some(entry.offset) == own && entry.message != *message)
}

/// Returns the key and argument of each micro-operation with this name.
fn steps_of<'a>(op: &Op, name: &'a str) -> impl Iterator<Item = (Value, Value)> + use<'a> {
    let mut found = Vec::new();
    for step in op.value.items().into_iter().flatten() {
        let mut parts = step.items().into_iter().flatten();
        if parts.next().is_some_and(|f| f.as_keyword() == Some(name)) {
            let key = parts.next().unwrap_or_default().into_owned();
            let argument = parts.next().unwrap_or_default().into_owned();
            found.push((key, argument));
        }
    }
    found.into_iter()
}

fn pair(value: &Value) -> Option<(i64, Value)> {
    let mut parts = value.items()?;
    Some((parts.next()?.as_int()?, parts.next()?.into_owned()))
}

/// Returns the key, offset and value of each entry that an operation sent. Only acknowledged sends have an offset.
fn sent(op: &Op) -> impl Iterator<Item = (Value, Option<i64>, Value)> {
    steps_of(op, "send").map(|(key, argument)| match pair(&argument) {
        Some((offset, message)) => (key, Some(offset), message),
        None => (key, None, argument),
    })
}

/// Returns the key, offset and value of each entry that an operation polled.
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

/// Returns the values that an operation sends.
fn sent_items(op: &Op) -> Vec<TracedItem> {
    sent(op).map(|(key, _, message)| TracedItem::keyed(&key, &message)).collect()
}

/// Returns the message whose path between the servers helps to explain a case: the first one that a poll missed.
fn traced_message<'c>(case: &LogCase, messages: &'c [Value]) -> Option<&'c Value> {
    messages.first().filter(|_| matches!(case, LogCase::LostWrite { .. } | LogCase::Sequence(_) | LogCase::Unseen(_)))
}

/// Traces log entries through the messages between servers, in a single pass over the journal. The result has one
/// element for each `(key, message)` pair, which is `None` if the pair has no message.
fn subjects<'a>(index: &LogIndex<'a>, entries: &[(&Value, Option<&Value>)]) -> Vec<Option<TracedValue<'a>>> {
    let present = entries.iter().filter_map(|(key, message)| Some((*key, (*message)?)));
    let (wanted, adds): (Vec<_>, Vec<_>) =
        present.map(|(key, message)| (TracedItem::keyed(key, message), index.sends(key, message))).unzip();
    let traced =
        if wanted.is_empty() { Vec::new() } else { TracedValue::trace_all(index.evidence, sent_items, &wanted, &adds) };
    let mut traced = traced.into_iter();
    entries.iter().map(|(_, message)| message.and_then(|_| traced.next())).collect()
}

/// Explains the path of a log entry. Returns `None` if no client sent it.
pub(super) fn explain_value(evidence: &Evidence<'_>, key: &Value, message: &Value) -> Option<Explanation> {
    // The workload's keys are numeric strings, but users type them without quotes.
    let key = &key.as_int().map_or_else(|| key.clone(), |number| Value::str(number.to_string()));
    let index = &LogIndex::new(evidence);
    let subject = subjects(index, &[(key, Some(message))]).pop()?.filter(|it| !it.adds.is_empty())?;
    let mut explanation = subject.explain_path(evidence, &unquoted(message));
    explanation.key = Some(unquoted(key));
    explanation.steps.extend(poll_steps(index, key, message, None));
    Some(explanation)
}

/// Lists the sends of an entry and the offsets that they were assigned.
fn send_steps(index: &LogIndex<'_>, key: &Value, message: &Value) -> Vec<ExplanationStep> {
    let step = |send: ClientOp<'_>| {
        let op = send.last_entry();
        let offset = offset(op, key, message).map_or_else(String::new, |offset| format!(" at offset {offset}"));
        let verb = match op.kind {
            OpKind::Ok => "acknowledged",
            OpKind::Fail => "rejected",
            OpKind::Info | OpKind::Invoke => "gave no definite reply to",
        };
        ExplanationStep::from_op(index.evidence, op, |node| {
            format!("{node} {verb} value {} for log {}{offset}", unquoted(message), unquoted(key))
        })
    };
    index.sends(key, message).into_iter().take(MAX_LISTED).map(step).collect()
}

/// Returns the offset that an operation's send was assigned.
fn offset(op: &Op, key: &Value, message: &Value) -> Option<i64> {
    sent(op).find(|(log, _, other)| log == key && other == message)?.1
}

/// Lists, for each node, the first poll that returned an offset and value that satisfy `is_wanted`.
fn polls(
    index: &LogIndex<'_>,
    key: &Value,
    is_wanted: impl Fn(i64, &Value) -> bool,
) -> impl Iterator<Item = ExplanationStep> {
    let (evidence, mut nodes) = (index.evidence, HashSet::new());
    let wanted = index.polled(key).filter(move |entry| is_wanted(entry.offset, &entry.message));
    wanted.filter_map(move |PolledEntry { op, offset, message, .. }| {
        let words = |node: &str| format!("A poll on {node} returned value {} at offset {offset}", unquoted(message));
        nodes.insert(evidence.node_of(op)).then(|| ExplanationStep::from_op(evidence, op, words))
    })
}

/// Lists the first polls that returned an entry, or states that none did in a whole run.
fn poll_steps(index: &LogIndex<'_>, key: &Value, message: &Value, offset: Option<i64>) -> Vec<ExplanationStep> {
    let polls = polls(index, key, |at, other| other == message && offset.is_none_or(|offset| offset == at));
    let steps: Vec<_> = polls.take(MAX_LISTED).collect();
    if steps.is_empty() && !index.evidence.setting.has_ended_early() {
        vec![StepFact::NotPolled { value: unquoted(message), offset }.step()]
    } else {
        steps
    }
}

/// The title of an explanation, the entry that it is about, and its steps.
type Narrative<'c> = (String, Option<&'c Value>, Vec<ExplanationStep>);

/// Describes a case. `subject` is the trace of the case's [`traced_message`].
fn narrate<'c>(
    index: &LogIndex<'_>,
    case: &'c LogCase,
    key: &Value,
    messages: &'c [Value],
    subject: Option<TracedValue<'_>>,
) -> Option<Narrative<'c>> {
    let ended = |op: &Op, what: &str| ExplanationStep::from_op(index.evidence, op, |node| format!("{what} on {node}"));
    Some(match case {
        LogCase::InconsistentOffsets { key, offset, values, .. } => {
            let title =
                format!("offset {offset} of log {} holds values {}", unquoted(key), list(values.iter().map(unquoted)));
            let each = values.iter().flat_map(|message| {
                let sends = send_steps(index, key, message).into_iter();
                sends.chain(poll_steps(index, key, message, Some(*offset)))
            });
            (title, None, each.collect())
        }
        LogCase::Duplicate { key, value, offsets } => {
            let title =
                format!("value {} in log {} was reported at offsets {}", unquoted(value), unquoted(key), list(offsets));
            let polls = offsets.iter().flat_map(|offset| poll_steps(index, key, value, Some(*offset)));
            (title, Some(value), send_steps(index, key, value).into_iter().chain(polls).collect())
        }
        LogCase::LostWrite { key, value, max_read, .. } => {
            let how = if max_read.is_some() { "polls moved past it" } else { "no poll returned it" };
            let title = format!("value {} in log {} was lost: {how}", unquoted(value), unquoted(key));
            (title, Some(value), never_polled(index, key, value, subject, max_read.as_deref()))
        }
        LogCase::AbortedRead { key, value, reader, .. } => {
            let title =
                format!("value {} in log {} was polled although its send failed", unquoted(value), unquoted(key));
            let mut steps = send_steps(index, key, value);
            steps.push(ended(reader, &format!("A poll returned value {}", unquoted(value))));
            (title, Some(value), steps)
        }
        LogCase::RealtimeCycle { key, value, sent, polled } => {
            let title = format!("value {} in log {} was polled before it was sent", unquoted(value), unquoted(key));
            (title, Some(value), vec![ended(polled, "The poll completed"), ended(sent, "The send completed")])
        }
        LogCase::PrecommittedRead { key, value, op } => {
            let title =
                format!("value {} in log {} was polled by the operation that sent it", unquoted(value), unquoted(key));
            (title, Some(value), vec![ended(op, "The operation completed")])
        }
        LogCase::Sequence(sequence) => narrate_skip(index, sequence, subject),
        LogCase::Unseen(_) => {
            let message = messages.first()?;
            let title =
                format!("value {} in log {} was acknowledged but never polled", unquoted(message), unquoted(key));
            (title, Some(message), never_polled(index, key, message, subject, None))
        }
        LogCase::CycleExists { .. } | LogCase::EmptyGraph => return None,
    })
}

/// Explains a poll that skipped entries or went backward, and shows the sends of the skipped entries.
fn narrate_skip<'c>(
    index: &LogIndex<'_>,
    sequence: &'c MessagePair,
    subject: Option<TracedValue<'_>>,
) -> Narrative<'c> {
    let MessagePair { key, values: [first, second], skipped, ops, .. } = sequence;
    let (evidence, log) = (index.evidence, unquoted(key));
    let title = if skipped.is_empty() {
        format!(
            "in log {log}, value {} followed {}, although its offset is not higher",
            unquoted(second),
            unquoted(first)
        )
    } else {
        format!(
            "in log {log}, value {} directly followed {}, skipping {}",
            unquoted(second),
            unquoted(first),
            list(skipped.iter().map(unquoted))
        )
    };
    let mut steps = Vec::new();
    for message in skipped.iter().take(MAX_LISTED) {
        steps.extend(send_steps(index, key, message));
    }
    if let (Some(message), Some(op)) = (skipped.first(), ops.last()) {
        let (node, until) = (evidence.node_of(op), op.time_us());
        let subject = subject.filter(|subject| subject.is_traceable);
        let lacks = |subject: &TracedValue<'_>| {
            subject.journey.first_receipt(node).is_none_or(|receipt| evidence.us(receipt.time) > until)
        };
        if let Some(subject) = subject.filter(lacks) {
            steps.extend(subject.journey.explain_missing(
                evidence,
                node,
                &format!("value {}", unquoted(message)),
                until,
            ));
        }
    }
    for op in ops {
        let of_log: Vec<_> = polled(op).into_iter().filter(|(other, ..)| other == key).collect();
        // A long list is truncated when printed, so start it at the skipped entries.
        let gap = of_log.iter().position(|(.., message)| message == first).filter(|_| ops.len() == 1);
        let of_log = of_log.into_iter().skip(gap.unwrap_or_default());
        let of_log: Vec<_> =
            of_log.map(|(_, offset, message)| format!("{} (offset {offset})", unquoted(&message))).collect();
        let sends: Vec<_> =
            sent(op).filter(|(other, ..)| other == key).map(|(.., message)| unquoted(&message)).collect();
        let what = match (of_log.is_empty(), sends.is_empty()) {
            (false, _) => {
                format!("polled {}{}", if gap > Some(0) { "earlier entries, then " } else { "" }, list(of_log))
            }
            (true, false) => format!("sent {}", list(sends)),
            (true, true) => "polled nothing from this log".to_owned(),
        };
        let process = op.process.to_value();
        let poll = index.polls(key).iter().find(|poll| poll.end.index == op.index).filter(|_| Some(op) == ops.last());
        let at = polled(op).into_iter().find(|(other, _, message)| other == key && message == second);
        steps.extend(poll.zip(at).map(|(poll, (_, offset, _))| poll.step(evidence, offset)));
        steps.push(ExplanationStep::from_op(evidence, op, |node| format!("Process {process} on {node} {what}")));
    }
    (title, skipped.first(), steps)
}

/// Returns a hint if two nodes assigned the same offset locally, although other sends do involve another server.
fn two_owners(evidence: &Evidence<'_>, sends: &[ClientOp<'_>]) -> Option<Hint> {
    let is_done = |send: &ClientOp<'_>| send.name() == "send" && send.has_succeeded();
    let [one, other] =
        [sends.first()?, sends.get(1)?].map(|it| local_reply(evidence, *it).filter(|_| is_done(it)).and(it.completion));
    let (one, other) = one.zip(other).filter(|(one, other)| evidence.node_of(one) != evidence.node_of(other))?;
    let place = |end: &Op| sent(end).next().map(|(_, offset, _)| offset);
    (place(one) == place(other)).then_some(())?;
    let mut all = evidence.operations().filter(is_done).take(MAX_EXPLAINED);
    let asked = all.find(|send| local_reply(evidence, *send).is_none()).filter(|_| !evidence.is_truncated())?;
    let nodes = [one, other].map(|end| evidence.node_of(end).to_owned());
    Some(Hint::TwoOwners { nodes, ops: [one.index, other.index], forwarded_op: asked.completion?.index })
}

/// Returns a hint if a poll reply skipped an entry's offset but included later offsets.
fn skipped_offset_hint(index: &LogIndex<'_>, polls: &[Poll<'_>], key: &Value, message: &Value) -> Option<Hint> {
    let end = index.sends(key, message).into_iter().find_map(ClientOp::success)?;
    let offset = offset(end, key, message)?;
    let mut passing = polls.iter().filter_map(|poll| {
        let is_left_out = || poll.exchange.from <= offset && !poll.returned.contains(&offset);
        Some((poll, *poll.returned.iter().find(|at| **at > offset).filter(|_| is_left_out())?))
    });
    // Use the last such poll: if it started after the send completed, the entry was not merely late.
    let (first, next) = passing.next()?;
    let begun = passing.next_back().map_or(first, |(last, _)| last).begun;
    let poll = first.exchange.clone();
    Some(if begun < end.time && polls.iter().any(|poll| poll.returned.contains(&offset)) {
        Hint::PollAcrossGap { poll, offset, next }
    } else {
        Hint::OffsetLeftOut { poll, offset, next }
    })
}

/// Returns a hint if a poll reply starts before the requested offset.
fn early_offset_hint(polls: &[Poll<'_>]) -> Option<Hint> {
    polls.iter().find_map(|Poll { exchange, returned, .. }| {
        let first = *returned.first().filter(|first| **first < exchange.from)?;
        Some(Hint::OffsetsTooEarly { poll: exchange.clone(), first })
    })
}

/// Returns a hint if the offsets in a poll reply are not ascending.
fn unsorted(polls: &[Poll<'_>]) -> Option<Hint> {
    polls.iter().find_map(|Poll { exchange, returned, .. }| {
        let (high, low) = returned.iter().zip(returned.iter().skip(1)).find(|(one, next)| one > next)?;
        let is_sorted_as_text = returned.len() > 2 && returned.is_sorted_by_key(i64::to_string);
        Some(Hint::OffsetsOutOfOrder { poll: exchange.clone(), high: *high, low: *low, is_sorted_as_text })
    })
}

/// Explains why no poll returned an acknowledged entry.
fn never_polled(
    index: &LogIndex<'_>,
    key: &Value,
    message: &Value,
    subject: Option<TracedValue<'_>>,
    max_read: Option<&Op>,
) -> Vec<ExplanationStep> {
    let evidence = index.evidence;
    let mut steps = send_steps(index, key, message);
    let adds = index.sends(key, message);
    let name = unquoted(message);
    let phrase = format!("value {name}");
    let acknowledged = adds.iter().find_map(|it| it.success());
    if let Some(end) = acknowledged {
        let own = offset(end, key, message);
        steps.extend(polls(index, key, |at, other| Some(at) == own && other != message).next());
        let (node, at) = (evidence.node_of(end), end.time_us());
        steps.extend(evidence.faults().kill_of(node, at, i64::MAX).map(|it| ExplanationStep::outage(evidence, it)));
    }
    let poll = acknowledged.and_then(|end| {
        let own = offset(end, key, message)?;
        Some((polls::missing(index.polls(key), own, end.time)?, own))
    });
    if let Some(subject) = subject.filter(|subject| subject.is_traceable) {
        if let Some(op) = max_read.map(|furthest| poll.map_or(furthest, |(poll, _)| poll.end)) {
            let node = evidence.node_of(op);
            if subject.journey.first_receipt(node).is_none() {
                steps.extend(subject.journey.explain_missing(evidence, node, &phrase, op.time_us()));
            }
        } else {
            steps.extend(subject.journey.holder_steps(evidence, &phrase));
        }
    } else if evidence.has_messages_between_nodes() {
        steps.push(StepFact::LogsNotVisible.step());
    }
    sort_by_time(&mut steps);
    steps.extend(poll.map(|(poll, own)| poll.step(evidence, own)));
    // The poll that got furthest is to blame only if it asked for the entry's offset.
    if let Some(op) = max_read.filter(|_| poll.is_none()) {
        let beyond = polled(op).into_iter().filter(|(log, ..)| log == key).map(|(_, offset, _)| offset).max();
        let beyond = beyond.map_or("moved on".to_owned(), |offset| format!("reached offset {offset}"));
        steps.push(ExplanationStep::from_op(evidence, op, |node| {
            format!("A poll on {node} {beyond} without returning {phrase}")
        }));
    }
    steps.extend(poll.map(|(poll, _)| {
        ExplanationStep::from_op(evidence, poll.end, |node| format!("That poll on {node} did not return {phrase}"))
    }));
    // Without such a poll, show what the clients asked for instead.
    let last = index.polls(key).last().filter(|_| poll.is_none() && max_read.is_none());
    steps.extend(last.map(|last| last.step(evidence, last.exchange.from)));
    steps.push(StepFact::InNoPoll { value: name, polls: index.nonempty_polls }.step());
    steps
}
