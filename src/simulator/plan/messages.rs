//! Derives the steps that repeat what happened to the single messages of a run.

use std::collections::{BTreeMap, HashMap};

use gossip_gloomers_runtime::time::Duration;

use super::{FinishedRun, Messages};
use crate::network::{Fate, MessageFault, MessageRecord};
use crate::scenario::{MessageChoice, ScenarioAction, ScenarioStep};
use crate::services::Services;

/// The farthest that a step's period reaches before and after its message.
const MAX_MARGIN: Duration = Duration::from_secs(1);

/// An open step counts at most this many messages from the latest operation. Otherwise it starts nearer to its message.
const MAX_COUNTED: usize = 3;

/// A message between servers.
struct ServerMessage {
    id: u64,
    at: Duration,
    faults: Vec<MessageFault>,
}

/// Returns the steps for a run's messages. `operations` are the times of its operations, in order.
pub(super) fn steps(
    run: FinishedRun<'_>,
    style: Messages,
    operations: &[Duration],
    lists_stale: bool,
) -> Vec<ScenarioStep> {
    let (nodes, journal) = (&run.config.nodes, &run.outcome.journal);
    let indices: HashMap<_, _> = nodes.iter().map(String::as_str).chain(Services::NAMES).zip(0..).collect();
    let mut choices: HashMap<u64, Vec<MessageFault>> = HashMap::new();
    for (id, choice) in journal.choices.iter().filter(|(_, it)| lists_stale || !matches!(it, MessageFault::Stale(_))) {
        choices.entry(*id).or_default().push(*choice);
    }
    let step = |at, ends, choice, message_fault| {
        let step = ScenarioStep::of(at, ScenarioAction::Message { ends, choice, message_fault }, nodes);
        // Latencies and stale reads are no faults, and a changed program need not have each of them.
        ScenarioStep { is_optional: matches!(message_fault, MessageFault::Delayed(_) | MessageFault::Stale(_)), ..step }
    };
    let mut steps = Vec::new();
    let mut positions: HashMap<[usize; 2], u32> = HashMap::new();
    let mut series: BTreeMap<([usize; 2], String), Vec<ServerMessage>> = BTreeMap::new();
    let history_end = journal.zero() + run.outcome.recording.closed_at;
    let has_post_checks = run.outcome.whole_history.is_some();
    for record in journal.records().iter().filter(|it| !has_post_checks || it.sent <= history_end) {
        let (Some(from), Some(to)) = (indices.get(&*record.src), indices.get(&*record.dest)) else { continue };
        let (id, ends) = (record.id, [*from, *to]);
        let faults = faults_of(record, choices.remove(&id).unwrap_or_default(), style);
        if id < run.outcome.recording.first_timed_message {
            let position = *positions.entry(ends).and_modify(|position| *position += 1).or_insert(1);
            steps.extend(
                faults.into_iter().map(|it| (id, step(Duration::ZERO, ends, MessageChoice::Position(position), it))),
            );
        } else {
            let sent = ServerMessage { id, at: record.sent.since(journal.zero()), faults };
            series.entry((ends, record.kind().unwrap_or_default())).or_default().push(sent);
        }
    }
    for ((ends, kind), series) in &series {
        for (index, sent) in series.iter().enumerate().filter(|(_, sent)| !sent.faults.is_empty()) {
            let (at, until) = period(series, sent.at, style, operations);
            let nth = 1 + index - series.partition_point(|other| other.at < at);
            let choice = MessageChoice::OfType(kind.clone(), nth.try_into().expect("the journal is bounded"));
            let each =
                sent.faults.iter().map(|fault| ScenarioStep { until, ..step(at, *ends, choice.clone(), *fault) });
            steps.extend(each.map(|step| (sent.id, step)));
        }
    }
    steps.sort_by_key(|(id, _)| *id);
    steps.into_iter().map(|(_, step)| step).collect()
}

/// Returns everything that distinguishes a message from one that is delivered once, after the mean latency.
fn faults_of(record: &MessageRecord, mut choices: Vec<MessageFault>, style: Messages) -> Vec<MessageFault> {
    let is_dropped = |fate| fate == Fate::Lost || fate == Fate::Partitioned && style == Messages::WithoutPartitions;
    if !record.fates.is_empty() && record.fates.iter().all(|(_, fate)| is_dropped(*fate)) {
        return vec![MessageFault::Dropped];
    }
    let has_late_copy = choices.iter().any(|choice| matches!(choice, MessageFault::RepeatedAfter(_)));
    choices.extend((record.is_duplicated && !has_late_copy).then_some(MessageFault::Duplicated));
    choices
}

/// Returns the start and the end of the period for the message of a `series` that was sent at `sent`.
fn period(
    series: &[ServerMessage],
    sent: Duration,
    style: Messages,
    operations: &[Duration],
) -> (Duration, Option<Duration>) {
    let (earlier, later) = (series.partition_point(|it| it.at < sent), series.partition_point(|it| it.at <= sent));
    let before = series[..earlier].last().map_or(sent, |previous| sent.saturating_sub(previous.at) / 2);
    let start = sent.saturating_sub(before.min(MAX_MARGIN));
    if style == Messages::InPeriods {
        let after =
            series.get(later).map_or(MAX_MARGIN, |next| (next.at.saturating_sub(sent) + Duration::from_nanos(1)) / 2);
        return (start, Some(sent + after.min(MAX_MARGIN)));
    }
    let latest = operations[..operations.partition_point(|at| *at <= sent)].last().copied().unwrap_or_default();
    let counted = earlier - series.partition_point(|it| it.at < latest);
    (if counted < MAX_COUNTED { latest } else { start }, None)
}
