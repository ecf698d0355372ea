//! Derives the steps that repeat what happened to the single messages of a run.

use std::collections::{BTreeMap, HashMap};

use gossip_gloomers_runtime::time::Duration;

use super::{FinishedRun, Messages};
use crate::network::{Fate, Link, MessageFault, MessageRecord};
use crate::runner::Outcome;
use crate::scenario::{MessageChoice, PlanSettings, ScenarioAction, ScenarioStep};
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

/// The messages between servers, in the series within which a step counts them.
#[derive(Default)]
struct MessageSeries {
    /// The messages of the setup, by link. They cannot be selected by their time.
    setup: BTreeMap<Link, Vec<ServerMessage>>,
    /// The later messages, by link and type.
    timed: BTreeMap<(Link, String), Vec<ServerMessage>>,
}

/// The way in which a step finds its message on a link.
struct MessageSelector {
    at: Duration,
    until: Option<Duration>,
    choice: MessageChoice,
}

impl MessageSelector {
    /// Selects the message at `index` among all messages on its link.
    fn by_position(index: usize) -> Self {
        Self { at: Duration::ZERO, until: None, choice: MessageChoice::Position(message_number(index)) }
    }

    /// Selects the message at `index` of a `series`, whose messages all have the type `kind`.
    fn by_type(
        kind: &str,
        series: &[ServerMessage],
        index: usize,
        style: Messages,
        operation_times: &[Duration],
    ) -> Self {
        let sent = series[index].at;
        let (at, until) = if style == Messages::InPeriods {
            (period_start(series, sent), Some(period_end(series, sent)))
        } else {
            (open_start(series, sent, operation_times), None)
        };
        // A step counts messages from its own time.
        let number = message_number(index - sent_before(series, at).len());
        Self { at, until, choice: MessageChoice::OfType(kind.to_owned(), number) }
    }

    /// Returns the step that applies a fault to the selected message on a link.
    fn into_step(self, link: Link, message_fault: MessageFault, nodes: &[String]) -> ScenarioStep {
        let action = ScenarioAction::Message { link, choice: self.choice, message_fault };
        // Latencies and stale reads are no faults, and a changed program need not have each of them.
        let is_optional = matches!(message_fault, MessageFault::Delayed(_) | MessageFault::Stale(_));
        ScenarioStep { until: self.until, is_optional, ..ScenarioStep::of(self.at, action, nodes) }
    }
}

/// Returns one step for each fault of each message of a run, in the order of the messages. `operation_times` is sorted.
pub(super) fn steps(
    run: FinishedRun<'_>,
    style: Messages,
    operation_times: &[Duration],
    settings: &PlanSettings,
) -> Vec<ScenarioStep> {
    let nodes = &run.config.nodes;
    let MessageSeries { setup, timed } = collect_series(run, style, settings);

    let mut steps_by_id = Vec::new();
    for (link, series) in &setup {
        for (index, fault) in indexed_faults(series) {
            let selector = MessageSelector::by_position(index);
            steps_by_id.push((series[index].id, selector.into_step(*link, fault, nodes)));
        }
    }
    for ((link, kind), series) in &timed {
        for (index, fault) in indexed_faults(series) {
            let selector = MessageSelector::by_type(kind, series, index, style, operation_times);
            steps_by_id.push((series[index].id, selector.into_step(*link, fault, nodes)));
        }
    }

    steps_by_id.sort_by_key(|(id, _)| *id);
    steps_by_id.into_iter().map(|(_, step)| step).collect()
}

/// Returns each fault in a series with the index of its message.
fn indexed_faults(series: &[ServerMessage]) -> impl Iterator<Item = (usize, MessageFault)> {
    series.iter().enumerate().flat_map(|(index, message)| message.faults.iter().map(move |&fault| (index, fault)))
}

/// Sorts the run's messages between servers into their series. Omits those of the checks after the history.
fn collect_series(run: FinishedRun<'_>, style: Messages, settings: &PlanSettings) -> MessageSeries {
    let Outcome { journal, recording, whole_history, .. } = run.outcome;
    let server_names = run.config.nodes.iter().map(String::as_str).chain(Services::NAMES);
    let server_indices: HashMap<&str, usize> = server_names.zip(0..).collect();
    let mut choices = choices_by_message(run, settings);
    // The journal includes the messages of the later checks only if the run has kept its whole history.
    let covers_post_checks = whole_history.is_some();
    let history_end = journal.zero() + recording.closed_at;

    let mut series = MessageSeries::default();
    for record in journal.records() {
        if covers_post_checks && record.sent > history_end {
            continue;
        }
        let Some(&sender) = server_indices.get(&*record.src) else { continue };
        let Some(&receiver) = server_indices.get(&*record.dest) else { continue };
        let link = Link { from: sender, to: receiver };

        let message_choices = choices.remove(&record.id).unwrap_or_default();
        let faults = faults_of(record, message_choices, style);
        let message = ServerMessage { id: record.id, at: record.sent.since(journal.zero()), faults };
        if record.id < recording.first_timed_message {
            series.setup.entry(link).or_default().push(message);
        } else {
            series.timed.entry((link, record.kind().unwrap_or_default())).or_default().push(message);
        }
    }
    series
}

/// Returns the run's random choices that the plan must list, by the ID of their message.
fn choices_by_message(run: FinishedRun<'_>, settings: &PlanSettings) -> HashMap<u64, Vec<MessageFault>> {
    let mut choices: HashMap<_, Vec<_>> = HashMap::new();
    for &(id, choice) in &run.outcome.journal.choices {
        // With `has_fresh_reads`, a read is stale only if a step says so. Without it, the seed decides.
        let is_left_to_seed = matches!(choice, MessageFault::Stale(_)) && !settings.has_fresh_reads;
        if !is_left_to_seed {
            choices.entry(id).or_default().push(choice);
        }
    }
    choices
}

/// Returns the faults that a plan must apply to a message to repeat what happened to it. `choices` are the random
/// choices that the run recorded for the message, such as its delay.
///
/// If every copy of the message was lost, the only fault is `Dropped`. In the style `WithoutPartitions`, a copy that a
/// partition blocked counts as lost too.
fn faults_of(record: &MessageRecord, mut choices: Vec<MessageFault>, style: Messages) -> Vec<MessageFault> {
    let replaces_partitions = style == Messages::WithoutPartitions;
    let is_dropped = |fate| fate == Fate::Lost || (replaces_partitions && fate == Fate::Partitioned);
    if !record.fates.is_empty() && record.fates.iter().all(|(_, fate)| is_dropped(*fate)) {
        return vec![MessageFault::Dropped];
    }

    let has_late_copy = choices.iter().any(|choice| choice.copies());
    if record.is_duplicated && !has_late_copy {
        choices.push(MessageFault::Duplicated);
    }
    choices
}

/// Converts an index to the number in a step, which counts from 1.
fn message_number(index: usize) -> u32 {
    u32::try_from(index + 1).expect("the journal is bounded")
}

fn sent_before(series: &[ServerMessage], time: Duration) -> &[ServerMessage] {
    &series[..series.partition_point(|message| message.at < time)]
}

/// Returns the start of the period around `sent`: halfway to the previous message, but within [`MAX_MARGIN`].
fn period_start(series: &[ServerMessage], sent: Duration) -> Duration {
    let margin = match sent_before(series, sent).last() {
        Some(previous) => MAX_MARGIN.min(sent.saturating_sub(previous.at) / 2),
        None => MAX_MARGIN,
    };
    sent.saturating_sub(margin)
}

/// Returns the end of the period around `sent`: halfway to the next message, but within [`MAX_MARGIN`].
fn period_end(series: &[ServerMessage], sent: Duration) -> Duration {
    let next_index = series.partition_point(|message| message.at <= sent);
    let Some(next) = series.get(next_index) else { return sent + MAX_MARGIN };
    // A period excludes its end, so the half is rounded up.
    let half_gap = (next.at.saturating_sub(sent) + Duration::from_nanos(1)) / 2;
    sent + half_gap.min(MAX_MARGIN)
}

/// Returns the start time of an open-ended step that selects the message sent at `sent`.
///
/// A step finds its message by counting messages from its start. It normally starts at the latest operation before the
/// message. If `MAX_COUNTED` or more messages lie in between, it starts nearer to the message instead.
fn open_start(series: &[ServerMessage], sent: Duration, operation_times: &[Duration]) -> Duration {
    let operations_so_far = operation_times.partition_point(|time| *time <= sent);
    let latest_operation = operation_times[..operations_so_far].last().copied().unwrap_or_default();
    let messages_between = sent_before(series, sent).len() - sent_before(series, latest_operation).len();
    if messages_between < MAX_COUNTED { latest_operation } else { period_start(series, sent) }
}
