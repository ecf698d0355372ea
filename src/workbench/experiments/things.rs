//! What went wrong in a test, as things that can be left out one by one.

use std::collections::{HashMap, HashSet};

use super::MOST_TOLD_APART;
use super::sequels::sequel;
use crate::nemesis::{Fault, NemesisAction, Turn};
use crate::network::{Fate, Journal, Latencies, MessageFault, MessageRecord, Shape};
use crate::runner::{Outcome, TestConfig};
use crate::scenario::{Action, ScenarioStep, in_words, lines};
use crate::services::Services;
use gossip_gloomers_runtime::time::Duration;

/// Something that goes wrong.
#[derive(Debug, Clone, PartialEq)]
pub struct Thing {
    /// What brings it about, and what ends it; at least one.
    pub steps: Vec<ScenarioStep>,
    /// The same for people.
    pub words: String,
    /// When it begins, in the time of the history.
    pub at: Duration,
    /// The `type` of the message, if it is about one of which that is known.
    pub(super) kind: Option<String>,
}

impl Thing {
    /// The same as it happened in a test with these incidents: with fewer faults, the message with its number is often
    /// of another type and time. `None` if there was no such message.
    pub(super) fn as_in(&self, incidents: &[Incident], nodes: &[String]) -> Option<Self> {
        let Action::Message { number: Some(_), mishap, .. } = self.steps[0].action else { return Some(self.clone()) };
        let names = names(nodes);
        let happened = incidents.iter().filter_map(|incident| incident.thing(&names));
        let mut own = happened.filter(|thing| self.steps.iter().any(|step| step.action == thing.steps[0].action));
        let (first, more) = (own.next()?, own.count());
        let words = if more == 0 { first.words } else { several(more + 1, mishap) };
        Some(Self { words, at: first.at, steps: self.steps.clone(), kind: self.kind.as_ref().and(first.kind) })
    }

    /// The same for the message that is so many later on its link; `None` if it is no single message.
    pub(super) fn shifted(&self, by: i32, nodes: &[String]) -> Option<Self> {
        let [ScenarioStep { at, action: Action::Message { ends, number, mishap }, .. }] = self.steps[..] else {
            return None;
        };
        let name = |end: usize| nodes.iter().map(String::as_str).chain(Services::NAMES).nth(end);
        let number = number?.checked_add_signed(by).filter(|number| *number > 0)?;
        let step = step(at, [name(ends[0])?, name(ends[1])?], ends, number, mishap);
        Some(Self { words: step.text.clone(), steps: vec![step], at, kind: None })
    }

    /// How many things it is for a reader: a partition is one, random losses are as many as they are.
    pub fn count(&self) -> usize {
        self.steps.iter().filter(|step| matches!(step.action, Action::Message { .. })).count().max(1)
    }

    /// Whether it may have touched more than one message.
    pub(super) fn is_several(&self) -> bool {
        self.steps.len() > 1 || !matches!(self.steps[0].action, Action::Message { .. })
    }
}

/// A message between servers that did not arrive exactly once, but for nodes that were dead, or that took its own time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incident {
    /// Its number among all messages.
    pub(super) id: u64,
    /// When it was sent, in the time of the history.
    at: Duration,
    src: String,
    dest: String,
    /// Its number among all messages from the one to the other, from 1.
    number: u32,
    /// Its `type`.
    kind: String,
    mishap: MessageFault,
    /// Whether a partition dropped it.
    is_refused: bool,
    /// What followed, as the end of a sentence.
    sequel: String,
}

/// Of more incidents than this in a run, nobody is told what followed.
const MAX_FOLLOWED: usize = 12;

impl Incident {
    /// The messages of a run that did not arrive once, in the order of sending.
    pub fn all(journal: &Journal) -> Vec<Self> {
        Self::among(journal, |passage, _| mishap(passage))
    }

    /// Those that took another time than the mean latency, by chance or by the scenario; none if they are too many to
    /// be told apart.
    pub(super) fn delays(journal: &Journal, config: &TestConfig) -> Vec<Self> {
        if config.latency.shape == Shape::Constant && config.scenario.steps().is_empty() {
            return Vec::new();
        }
        let (names, mut latencies) = (names(&config.nodes), Latencies::new(config.latency, config.seed));
        let planned = config.scenario.steps().iter().filter_map(|step| match step.action {
            Action::Message { ends, number: Some(number), mishap: MessageFault::Takes(time) } => {
                Some(((ends, number), time))
            }
            Action::Message { .. } | Action::Fault(_) | Action::Loss(_) | Action::Send { .. } => None,
        });
        let (planned, mean) = (planned.collect::<HashMap<_, _>>(), Duration::from_millis(config.latency.mean_ms));
        let all = Self::among(journal, |passage, number| {
            let ends = [*names.get(&*passage.src)?, *names.get(&*passage.dest)?];
            let drawn = latencies.draw();
            let time = planned.get(&(ends, number)).copied().unwrap_or(drawn);
            (time != mean).then_some((MessageFault::Takes(time), false))
        });
        if all.len() <= MOST_TOLD_APART { all } else { Vec::new() }
    }

    /// Those for which `happened` says what did, given the number of each on its link, and whether by a partition.
    fn among(
        journal: &Journal,
        mut happened: impl FnMut(&MessageRecord, u32) -> Option<(MessageFault, bool)>,
    ) -> Vec<Self> {
        let mut numbers: HashMap<(&str, &str), u32> = HashMap::new();
        let found = journal.passages().iter().enumerate().filter_map(|(place, passage)| {
            let number = numbers.entry((&passage.src, &passage.dest)).or_default();
            *number += 1;
            Some((place, passage, *number, happened(passage, *number)?))
        });
        let found: Vec<_> = found.collect();
        let are_few = found.len() <= MAX_FOLLOWED;
        let incident = |(place, passage, number, (mishap, is_refused)): (usize, &MessageRecord, u32, _)| Self {
            id: passage.id,
            at: Duration::from_micros(u64::try_from(journal.us(passage.sent)).unwrap_or_default()),
            src: passage.src.to_string(),
            dest: passage.dest.to_string(),
            number,
            kind: passage.kind().unwrap_or_default(),
            mishap,
            is_refused,
            sequel: are_few.then(|| sequel(journal.passages(), place, mishap)).flatten().unwrap_or_default(),
        };
        found.into_iter().map(incident).collect()
    }

    pub(super) fn thing(&self, names: &Names<'_>) -> Option<Thing> {
        let Self { at, src, dest, number, kind, mishap, sequel, .. } = self;
        let ends = [*names.get(&**src)?, *names.get(&**dest)?];
        let fate = match mishap {
            MessageFault::Lost => "is lost".to_owned(),
            MessageFault::Repeated => "arrives twice".to_owned(),
            MessageFault::Takes(time) => format!("takes {} ms", time.as_millis()),
        };
        let kind = if kind.is_empty() { String::new() } else { format!(" ({kind})") };
        let words = format!("the {} message from {src} to {dest}{kind} {fate}{sequel}", ordinal(*number));
        Some(Thing {
            steps: vec![step(*at, [src, dest], ends, *number, *mishap)],
            words,
            at: *at,
            kind: Some(self.kind.clone()),
        })
    }
}

/// The step by which something happens to a message; its ends by name, and by index.
fn step(at: Duration, [src, dest]: [&str; 2], ends: [usize; 2], number: u32, mishap: MessageFault) -> ScenarioStep {
    let text = match mishap {
        MessageFault::Lost => format!("lose {src} > {dest} {number}"),
        MessageFault::Repeated => format!("repeat {src} > {dest} {number}"),
        MessageFault::Takes(time) => format!("delay {src} > {dest} {number} by {}", in_words(time)),
    };
    ScenarioStep { at, text, action: Action::Message { ends, number: Some(number), mishap } }
}

/// The index of each receiver.
pub(super) type Names<'a> = HashMap<&'a str, usize>;

/// Those of these nodes, and of the services after them.
fn names(nodes: &[String]) -> Names<'_> {
    nodes.iter().map(String::as_str).chain(Services::NAMES).zip(0..).collect()
}

fn several(count: usize, mishap: MessageFault) -> String {
    format!("{count} messages {}", if mishap == MessageFault::Lost { "are lost" } else { "arrive twice" })
}

/// `59th`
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

/// What happened to a message, and whether because of a partition.
fn mishap(passage: &MessageRecord) -> Option<(MessageFault, bool)> {
    let has = |wanted: Fate| passage.fates.iter().any(|(_, fate)| *fate == wanted);
    if has(Fate::Lost) {
        Some((MessageFault::Lost, false))
    } else if has(Fate::Refused) {
        Some((MessageFault::Lost, true))
    } else {
        passage.twice.then_some((MessageFault::Repeated, false))
    }
}

/// The most messages that are tried before all faults: more are a fault of the network.
const MAX_SUSPECTS: usize = 12;

/// Those of the messages with these numbers that did not arrive once, and others with the same content; none if they
/// are too many.
pub(super) fn suspected(suspects: &[u64], outcome: &Outcome, incidents: &[Incident], nodes: &[String]) -> Vec<Thing> {
    let (names, passages) = (names(nodes), outcome.journal.passages());
    let of = |id: u64| passages.binary_search_by_key(&id, |passage| passage.id).ok().map(|place| &passages[place]);
    let bodies: HashSet<String> = incidents
        .iter()
        .filter(|incident| suspects.contains(&incident.id))
        .filter_map(|incident| of(incident.id))
        .map(MessageRecord::content)
        .collect();
    let is_suspect = |incident: &&Incident| of(incident.id).is_some_and(|passage| bodies.contains(&passage.content()));
    let all: Vec<_> = incidents.iter().filter(is_suspect).filter_map(|incident| incident.thing(&names)).collect();
    if all.len() > MAX_SUSPECTS { Vec::new() } else { all }
}

/// Whether a step of a scenario makes something go wrong or ends that.
pub(super) const fn is_fault(step: &ScenarioStep) -> bool {
    !matches!(step.action, Action::Send { .. })
}

/// What went wrong in a run: each fault from its beginning to its end, all random losses, and all repetitions.
pub(super) fn whole_faults(config: &TestConfig, outcome: &Outcome, incidents: &[Incident]) -> Vec<Thing> {
    let mut things: Vec<Thing> = Vec::new();
    // The things that have not ended.
    let mut open: Vec<(Fault, usize)> = Vec::new();
    let mut add = |turn: Turn, steps: Vec<ScenarioStep>| {
        let Some(first) = steps.first() else { return };
        let begins = steps.iter().map(|step| &*step.text).collect::<Vec<_>>().join(", ");
        match turn {
            Turn::Begins(fault) => {
                open.push((fault, things.len()));
                things.push(Thing { at: first.at, steps, words: begins, kind: None });
            }
            Turn::Ends(fault) => {
                for (_, place) in open.extract_if(.., |(other, _)| *other == fault || other.cuts() && fault.cuts()) {
                    let Thing { words, .. } = &mut things[place];
                    *words = format!("{words}, until {:.2} s", first.at.as_secs_f64());
                    things[place].steps.extend(steps.iter().cloned());
                }
            }
        }
    };
    // A scenario ends with the main phase.
    let faults = outcome.extended.faults.iter().filter(|(at, _)| *at < config.time_limit);
    for (at, NemesisAction { turn, effect, .. }) in faults {
        let steps = lines(effect, &config.nodes).into_iter().filter_map(|text| {
            let action = Action::parse(&text, &config.nodes).ok()?;
            Some(ScenarioStep { at: *at, text, action })
        });
        add(*turn, steps.collect());
    }
    let mut messages = Vec::new();
    for step in config.scenario.steps() {
        match &step.action {
            Action::Fault(action) => add(action.turn, vec![step.clone()]),
            Action::Message { .. } | Action::Loss(_) => {
                messages.push(Thing { steps: vec![step.clone()], words: step.text.clone(), at: step.at, kind: None });
            }
            Action::Send { .. } => {}
        }
    }
    things.extend(messages);
    let names = names(&config.nodes);
    // What sockets send has no numbers.
    let has_sockets = config.loss > 0.0 && !outcome.journal.transfers().is_empty();
    if has_sockets {
        let (at, share) = (Duration::ZERO, config.loss);
        let steps = vec![ScenarioStep { at, text: format!("loss {share}"), action: Action::Loss(share) }];
        things.push(Thing {
            steps,
            words: format!("what servers send each other is lost at random (--loss {share})"),
            at,
            kind: None,
        });
    }
    let loss = if has_sockets { 0.0 } else { config.loss };
    for (mishap, share) in [(MessageFault::Lost, loss), (MessageFault::Repeated, config.duplication)] {
        let random =
            incidents.iter().filter(|incident| share > 0.0 && incident.mishap == mishap && !incident.is_refused);
        let steps: Vec<_> =
            random.filter_map(|incident| incident.thing(&names)).flat_map(|thing| thing.steps).collect();
        if !steps.is_empty() {
            things.push(Thing { words: several(steps.len(), mishap), at: steps[0].at, steps, kind: None });
        }
    }
    things
}

/// The same things, with each message that they dropped or repeated in the place of those that do nothing else.
pub(super) fn single_messages(things: &[Thing], incidents: &[Incident], nodes: &[String]) -> Vec<Thing> {
    let names = names(nodes);
    let only_touches_messages = |thing: &&Thing| {
        let touches = |step: &ScenarioStep| match &step.action {
            Action::Fault(action) => matches!(action.turn.fault(), Fault::Partition | Fault::OneWay),
            Action::Message { .. } => true,
            Action::Loss(_) | Action::Send { .. } => false,
        };
        thing.steps.iter().all(touches)
    };
    let others = things.iter().filter(|thing| !only_touches_messages(thing)).cloned();
    others.chain(incidents.iter().filter_map(|incident| incident.thing(&names))).collect()
}
