//! What a program wrote to stderr about its end, and about data races.

mod frames;
mod traces;

use std::fmt::{self, Display, Formatter};
use std::rc::Rc;

use crate::network::Stderr;
use crate::quote::cut;
use frames::Frame;
use gossip_gloomers_runtime::time::Time;
use traces::access;

pub(super) use traces::Traces;

/// The maximum length of a line that is shown.
const MAX_CHARS: usize = 200;

/// The lines that say why a program ended: of the last trace those with a cause or a place, or else the last line.
#[must_use]
pub fn excerpt(lines: &[String]) -> Vec<String> {
    let mut traces = Traces::default();
    for line in lines {
        traces.read(Time::ZERO, line);
    }
    let shown = match traces.last().filter(|last| last.is_last()) {
        Some(trace) => &*trace.lines,
        None => lines.iter().rposition(|line| !line.trim().is_empty()).map_or(&[][..], |last| &lines[last..=last]),
    };
    let cut_cause = |line: &String| match Frame::of(line) {
        Some(_) => line.clone(),
        None => cut(line.trim_end(), MAX_CHARS),
    };
    shown.iter().map(cut_cause).collect()
}

/// Why a program ended, by what it wrote to stderr, with the place in the source; `None` if it wrote nothing.
#[must_use]
pub fn cause(lines: &[String]) -> Option<String> {
    let lines = excerpt(lines);
    if let Some(race) = race(&lines) {
        return Some(format!("data race: {race}"));
    }
    let mut causes = lines.iter().filter(|line| Frame::of(line).is_none()).map(|line| line.trim());
    let place = lines.iter().rev().find_map(|line| Frame::of(line)?.place);
    let (first, last) = (causes.next()?, causes.next_back());
    let between = if first.ends_with(':') { " " } else { "; " };
    let cause = last.map_or_else(|| first.to_owned(), |last| format!("{first}{between}{last}"));
    Some(place.map_or_else(|| cause.clone(), |place| format!("{cause} ({place})")))
}

/// The same for nodes that ended for the same cause: ports, addresses and threads are left out.
#[must_use]
pub fn kind_of_cause(lines: &[String]) -> String {
    cause(lines).unwrap_or_default().replace(|letter: char| letter.is_ascii_digit(), "")
}

/// Two accesses to the same memory without order, as a race detector reports them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Race([Access; 2]);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Access {
    place: Option<String>,
    kind: &'static str,
}

/// The data race that these lines of a trace are about, if they are about one.
#[must_use]
pub fn race(lines: &[String]) -> Option<Race> {
    let mut accesses: Vec<Access> = Vec::new();
    for line in lines {
        match (access(line), accesses.last_mut()) {
            (Some(kind), _) => accesses.push(Access { place: None, kind }),
            (None, Some(last)) => last.place = last.place.take().or_else(|| Frame::of(line)?.place),
            (None, None) => {}
        }
    }
    let mut race: [Access; 2] = accesses.try_into().ok()?;
    // Which came first is chance.
    race.sort();
    Some(Race(race))
}

impl Display for Race {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let place = |access: &Access| access.place.clone().unwrap_or_else(|| "an unknown place".to_owned());
        let [first, second] = &self.0;
        write!(f, "{} at {}, {} at {}", first.kind, place(first), second.kind, place(second))
    }
}

/// A data race, and the nodes that reported it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataRace {
    /// The two places.
    pub race: Race,
    /// The nodes.
    pub nodes: Vec<Rc<str>>,
    /// When the first of them did.
    pub at: Time,
}

impl DataRace {
    /// `data race in n0, n1: write at /src/main.go:18, read at /src/main.go:34`
    #[must_use]
    pub fn in_words(&self) -> String {
        format!("data race in {}: {}", self.nodes.join(", "), self.race)
    }
}

/// The data races that nodes reported on stderr, each once.
#[must_use]
pub fn data_races(stderr: &[(Rc<str>, Stderr)]) -> Vec<DataRace> {
    let mut races: Vec<DataRace> = Vec::new();
    let traces = stderr.iter().flat_map(|(node, stderr)| stderr.traces.iter().map(move |trace| (node, trace)));
    for (node, (at, lines)) in traces {
        let Some(race) = race(lines) else { continue };
        match races.iter_mut().find(|known| known.race == race) {
            Some(known) => {
                known.at = known.at.min(*at);
                if known.nodes.last() != Some(node) {
                    known.nodes.push(Rc::clone(node));
                }
            }
            None => races.push(DataRace { race, nodes: vec![Rc::clone(node)], at: *at }),
        }
    }
    races
}

#[cfg(test)]
mod tests;
