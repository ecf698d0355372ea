//! Extracts the faults of a run in units that an experiment can remove independently.

use std::collections::{HashMap, HashSet};

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::nemesis::{Fault, FaultTransition, NemesisAction};
use gossip_gloomers_simulator::network::{Fate, Journal, Latencies, MessageFault, MessageRecord, Shape};
use gossip_gloomers_simulator::runner::{Outcome, TestConfig};
use gossip_gloomers_simulator::scenario::{ScenarioAction, ScenarioStep, format_duration, lines};
use gossip_gloomers_simulator::services::Services;

use super::MAX_CANDIDATE_MESSAGES;
use super::consequences::consequence;

/// A fault that an experiment can include or omit as a unit.
#[derive(Debug, Clone, PartialEq)]
pub struct InjectedFault {
    /// The scenario steps that start and end the fault. Never empty.
    pub steps: Vec<ScenarioStep>,
    /// A human-readable description.
    pub description: String,
    /// The start time, relative to the start of the history.
    pub at: Duration,
    /// The message's `type`, if the fault affects a single message whose type is known.
    pub(super) kind: Option<String>,
}

impl InjectedFault {
    /// Describes this fault as it occurred in a run with these `incidents`. With fewer faults, the message with the
    /// same sequence number often has a different type and time. Returns `None` if the run had no such message.
    pub(super) fn as_observed(&self, incidents: &[Incident], nodes: &[String]) -> Option<Self> {
        let ScenarioAction::Message { number: Some(_), message_fault, .. } = self.steps[0].action else {
            return Some(self.clone());
        };
        let receiver_indices = receiver_indices(nodes);
        let observed = incidents.iter().filter_map(|incident| incident.to_fault(&receiver_indices));
        let mut own = observed.filter(|fault| self.steps.iter().any(|step| step.action == fault.steps[0].action));
        let (first, more) = (own.next()?, own.count());
        let description = if more == 0 { first.description } else { describe_many(more + 1, message_fault) };
        Some(Self { description, at: first.at, steps: self.steps.clone(), kind: self.kind.as_ref().and(first.kind) })
    }

    /// Returns the same fault for the message `by` positions later on the same link, or `None` if this fault does not
    /// target a single message.
    pub(super) fn shifted(&self, by: i32, nodes: &[String]) -> Option<Self> {
        let [ScenarioStep { at, action: ScenarioAction::Message { ends, number, message_fault }, .. }] = self.steps[..]
        else {
            return None;
        };
        let name = |end: usize| nodes.iter().map(String::as_str).chain(Services::NAMES).nth(end);
        let number = number?.checked_add_signed(by).filter(|number| *number > 0)?;
        let step = step(at, [name(ends[0])?, name(ends[1])?], ends, number, message_fault);
        Some(Self { description: step.text.clone(), steps: vec![step], at, kind: None })
    }

    /// Returns the number of faults from a user's point of view: a partition counts once, and so does each randomly
    /// dropped message.
    pub fn count(&self) -> usize {
        self.steps.iter().filter(|step| matches!(step.action, ScenarioAction::Message { .. })).count().max(1)
    }

    /// Returns whether the fault may have affected more than one message.
    pub(super) fn affects_several_messages(&self) -> bool {
        self.steps.len() > 1 || !matches!(self.steps[0].action, ScenarioAction::Message { .. })
    }
}

/// A message between servers that was dropped, duplicated or given an unusual latency. Messages that were discarded
/// because their receiver was down are not included.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incident {
    /// The message ID.
    pub(super) id: u64,
    /// The send time, relative to the start of the history.
    at: Duration,
    src: String,
    dest: String,
    /// The sequence number on the link from `src` to `dest`, starting at 1.
    number: u32,
    /// The message's `type`.
    kind: String,
    message_fault: MessageFault,
    /// Whether a partition dropped the message.
    is_partitioned: bool,
    /// A clause that describes the consequence, to append to the description. May be empty.
    consequence: String,
}

/// Consequences are described only for runs with at most this many incidents.
const MAX_INCIDENTS_WITH_CONSEQUENCES: usize = 12;

impl Incident {
    /// Returns the dropped and duplicated messages of a run, in send order.
    pub fn all(journal: &Journal) -> Vec<Self> {
        Self::collect_with(journal, |record, _| classify(record))
    }

    /// Returns the messages whose latency differed from the mean, whether at random or because of the scenario. Returns
    /// nothing if there are too many to minimize individually.
    pub(super) fn delays(journal: &Journal, config: &TestConfig) -> Vec<Self> {
        if config.latency.shape == Shape::Constant && config.scenario.steps().is_empty() {
            return Vec::new();
        }
        let (receiver_indices, mut latencies) =
            (receiver_indices(&config.nodes), Latencies::new(config.latency, config.seed));
        let planned = config.scenario.steps().iter().filter_map(|step| match step.action {
            ScenarioAction::Message { ends, number: Some(number), message_fault: MessageFault::Delayed(time) } => {
                Some(((ends, number), time))
            }
            ScenarioAction::Message { .. }
            | ScenarioAction::Fault(_)
            | ScenarioAction::Loss(_)
            | ScenarioAction::Send { .. } => None,
        });
        let (planned, mean) = (planned.collect::<HashMap<_, _>>(), Duration::from_millis(config.latency.mean_ms));
        let all = Self::collect_with(journal, |record, number| {
            let ends = [*receiver_indices.get(&*record.src)?, *receiver_indices.get(&*record.dest)?];
            let drawn = latencies.next_latency();
            let time = planned.get(&(ends, number)).copied().unwrap_or(drawn);
            (time != mean).then_some((MessageFault::Delayed(time), false))
        });
        if all.len() <= MAX_CANDIDATE_MESSAGES { all } else { Vec::new() }
    }

    /// Collects the messages for which `observed` returns a fault. `observed` receives each message and its sequence
    /// number, and returns the fault together with whether a partition caused it.
    fn collect_with(
        journal: &Journal,
        mut observed: impl FnMut(&MessageRecord, u32) -> Option<(MessageFault, bool)>,
    ) -> Vec<Self> {
        let mut numbers: HashMap<(&str, &str), u32> = HashMap::new();
        let found = journal.records().iter().enumerate().filter_map(|(index, record)| {
            let number = numbers.entry((&record.src, &record.dest)).or_default();
            *number += 1;
            Some((index, record, *number, observed(record, *number)?))
        });
        let found: Vec<_> = found.collect();
        let are_few = found.len() <= MAX_INCIDENTS_WITH_CONSEQUENCES;
        let incident =
            |(index, record, number, (message_fault, is_partitioned)): (usize, &MessageRecord, u32, _)| Self {
                id: record.id,
                at: Duration::from_micros(journal.us(record.sent).max(0).unsigned_abs()),
                src: record.src.to_string(),
                dest: record.dest.to_string(),
                number,
                kind: record.kind().unwrap_or_default(),
                message_fault,
                is_partitioned,
                consequence: are_few
                    .then(|| consequence(journal.records(), index, message_fault))
                    .flatten()
                    .unwrap_or_default(),
            };
        found.into_iter().map(incident).collect()
    }

    pub(super) fn to_fault(&self, receiver_indices: &ReceiverIndices<'_>) -> Option<InjectedFault> {
        let Self { at, src, dest, number, kind, message_fault, consequence, .. } = self;
        let ends = [*receiver_indices.get(&**src)?, *receiver_indices.get(&**dest)?];
        let fate = match message_fault {
            MessageFault::Dropped => "is dropped".to_owned(),
            MessageFault::Duplicated => "is duplicated".to_owned(),
            MessageFault::Delayed(time) => format!("takes {} ms", time.as_millis()),
        };
        let kind = if kind.is_empty() { String::new() } else { format!(" ({kind})") };
        let description = format!("the {} message from {src} to {dest}{kind} {fate}{consequence}", ordinal(*number));
        Some(InjectedFault {
            steps: vec![step(*at, [src, dest], ends, *number, *message_fault)],
            description,
            at: *at,
            kind: Some(self.kind.clone()),
        })
    }
}

/// Builds the scenario step that applies a fault to one message. The sender and receiver are given by name and by
/// index.
fn step(
    at: Duration,
    [src, dest]: [&str; 2],
    ends: [usize; 2],
    number: u32,
    message_fault: MessageFault,
) -> ScenarioStep {
    let text = match message_fault {
        MessageFault::Dropped => format!("lose {src} > {dest} {number}"),
        MessageFault::Duplicated => format!("repeat {src} > {dest} {number}"),
        MessageFault::Delayed(time) => format!("delay {src} > {dest} {number} by {}", format_duration(time)),
    };
    ScenarioStep { at, text, action: ScenarioAction::Message { ends, number: Some(number), message_fault } }
}

/// Maps the name of each node and service to its index.
pub(super) type ReceiverIndices<'a> = HashMap<&'a str, usize>;

/// Assigns indices to the nodes, followed by the services.
fn receiver_indices(nodes: &[String]) -> ReceiverIndices<'_> {
    nodes.iter().map(String::as_str).chain(Services::NAMES).zip(0..).collect()
}

fn describe_many(count: usize, message_fault: MessageFault) -> String {
    format!("{count} messages are {}", if message_fault == MessageFault::Dropped { "dropped" } else { "duplicated" })
}

/// Formats an ordinal number, such as `59th`.
fn ordinal(number: u32) -> String {
    let ending = match (number % 10, number % 100) {
        (_, 11..=13) => "th",
        (1, _) => "st",
        (2, _) => "nd",
        (3, _) => "rd",
        _ => "th",
    };
    format!("{number}{ending}")
}

/// Returns the fault that affected a message, if any, and whether a partition caused it.
fn classify(record: &MessageRecord) -> Option<(MessageFault, bool)> {
    let has = |wanted: Fate| record.fates.iter().any(|(_, fate)| *fate == wanted);
    if has(Fate::Lost) {
        Some((MessageFault::Dropped, false))
    } else if has(Fate::Partitioned) {
        Some((MessageFault::Dropped, true))
    } else {
        record.is_duplicated.then_some((MessageFault::Duplicated, false))
    }
}

/// The maximum number of suspect messages to try before the full set of faults. A larger number of suspects indicates a
/// network-wide fault.
const MAX_SUSPECTS: usize = 12;

/// Returns the faults that affected the `suspects` or other messages with the same content. Returns nothing if there
/// are more than [`MAX_SUSPECTS`].
pub(super) fn suspected(
    suspects: &[u64],
    outcome: &Outcome,
    incidents: &[Incident],
    nodes: &[String],
) -> Vec<InjectedFault> {
    let (receiver_indices, passages) = (receiver_indices(nodes), outcome.journal.records());
    let of = |id: u64| passages.binary_search_by_key(&id, |record| record.id).ok().map(|index| &passages[index]);
    let bodies: HashSet<String> = incidents
        .iter()
        .filter(|incident| suspects.contains(&incident.id))
        .filter_map(|incident| of(incident.id))
        .map(MessageRecord::content)
        .collect();
    let is_suspect = |incident: &&Incident| of(incident.id).is_some_and(|record| bodies.contains(&record.content()));
    let all: Vec<_> =
        incidents.iter().filter(is_suspect).filter_map(|incident| incident.to_fault(&receiver_indices)).collect();
    if all.len() > MAX_SUSPECTS { Vec::new() } else { all }
}

/// Returns whether a scenario step starts or ends a fault.
pub(super) const fn is_fault(step: &ScenarioStep) -> bool {
    !matches!(step.action, ScenarioAction::Send { .. })
}

/// Returns the faults of a run at the coarsest level: each injected fault from start to end, all random drops together,
/// and all random duplications together.
pub(super) fn whole_faults(config: &TestConfig, outcome: &Outcome, incidents: &[Incident]) -> Vec<InjectedFault> {
    let mut faults: Vec<InjectedFault> = Vec::new();
    // The faults that are still active, each with its index in `faults`.
    let mut open: Vec<(Fault, usize)> = Vec::new();
    let mut add = |turn: FaultTransition, steps: Vec<ScenarioStep>| {
        let Some(first) = steps.first() else { return };
        let begins = steps.iter().map(|step| &*step.text).collect::<Vec<_>>().join(", ");
        match turn {
            FaultTransition::Begins(fault) => {
                open.push((fault, faults.len()));
                faults.push(InjectedFault { at: first.at, steps, description: begins, kind: None });
            }
            // A restart also starts the nodes that exited after a disk error, so it can matter without any kill.
            FaultTransition::Ends(Fault::Kill)
                if config.has_disk_faults() && open.iter().all(|(other, _)| *other != Fault::Kill) =>
            {
                faults.push(InjectedFault { at: first.at, steps, description: begins, kind: None });
            }
            FaultTransition::Ends(fault) => {
                for (_, index) in open.extract_if(.., |(other, _)| *other == fault || other.cuts() && fault.cuts()) {
                    let InjectedFault { description, .. } = &mut faults[index];
                    *description = format!("{description} (until {:.2} s)", first.at.as_secs_f64());
                    faults[index].steps.extend(steps.iter().cloned());
                }
            }
        }
    };
    // The faults are replayed as a scenario, which ends with the main phase, so later actions are omitted.
    let actions = outcome.extended.faults.iter().filter(|(at, _)| *at < config.time_limit);
    for (at, NemesisAction { transition: turn, effect, .. }) in actions {
        let steps = lines(effect, &config.nodes).into_iter().filter_map(|text| {
            let action = ScenarioAction::parse(&text, &config.nodes).ok()?;
            Some(ScenarioStep { at: *at, text, action })
        });
        add(*turn, steps.collect());
    }
    let mut messages = Vec::new();
    for step in config.scenario.steps() {
        match &step.action {
            ScenarioAction::Fault(action) => add(action.transition, vec![step.clone()]),
            ScenarioAction::Message { .. } | ScenarioAction::Loss(_) => {
                messages.push(InjectedFault {
                    steps: vec![step.clone()],
                    description: step.text.clone(),
                    at: step.at,
                    kind: None,
                });
            }
            ScenarioAction::Send { .. } => {}
        }
    }
    faults.extend(messages);
    let receiver_indices = receiver_indices(&config.nodes);
    // Socket traffic has no sequence numbers, so its loss can only be replayed as a probability.
    let has_sockets = config.loss > 0.0 && !outcome.journal.transfers().is_empty();
    if has_sockets {
        let (at, share) = (Duration::ZERO, config.loss);
        let steps = vec![ScenarioStep { at, text: format!("loss {share}"), action: ScenarioAction::Loss(share) }];
        faults.push(InjectedFault {
            steps,
            description: format!("traffic between servers is dropped at random (--loss {share})"),
            at,
            kind: None,
        });
    }
    let loss = if has_sockets { 0.0 } else { config.loss };
    for (message_fault, share) in [(MessageFault::Dropped, loss), (MessageFault::Duplicated, config.duplication)] {
        let random = incidents
            .iter()
            .filter(|incident| share > 0.0 && incident.message_fault == message_fault && !incident.is_partitioned);
        let steps: Vec<_> =
            random.filter_map(|incident| incident.to_fault(&receiver_indices)).flat_map(|fault| fault.steps).collect();
        if !steps.is_empty() {
            faults.push(InjectedFault {
                description: describe_many(steps.len(), message_fault),
                at: steps[0].at,
                steps,
                kind: None,
            });
        }
    }
    faults
}

/// Replaces the faults that only drop or duplicate messages with one fault for each affected message.
pub(super) fn single_messages(
    faults: &[InjectedFault],
    incidents: &[Incident],
    nodes: &[String],
) -> Vec<InjectedFault> {
    let receiver_indices = receiver_indices(nodes);
    let only_touches_messages = |fault: &&InjectedFault| {
        let touches = |step: &ScenarioStep| match &step.action {
            ScenarioAction::Fault(action) => matches!(action.transition.fault(), Fault::Partition | Fault::OneWay),
            ScenarioAction::Message { .. } => true,
            ScenarioAction::Loss(_) | ScenarioAction::Send { .. } => false,
        };
        fault.steps.iter().all(touches)
    };
    let others = faults.iter().filter(|fault| !only_touches_messages(fault)).cloned();
    others.chain(incidents.iter().filter_map(|incident| incident.to_fault(&receiver_indices))).collect()
}
