//! The messages between replicas.
//!
//! ```json
//! {"type":"raft", "term":3, "memory":[1763838000123456,1763838000001000],
//!  "append":[0,1763838000000500,41,3,40,17,2,1763838000001007,0],
//!  "entries":[3,1,1763838000001000,8,["w",1,2]], "route":[0,0,2,40,5]}
//! ```
//!
//! * `memory`: the epoch of the sender, and that of the receiver as far as the sender knows;
//!   `learning`: the sender has lost it, and does not vote yet.
//! * `append`: the leader and its epoch, the index and term before the first entry, the leader's commit index and
//!   round, how many nodes hold all of it, up to which number it answers reads of the receiver, and whether the leader
//!   wants a report.
//! * `entries`: term, node, process, number and command of each.
//! * `route`: to whom the receiver passes it on: the numbers of relays and of returns, and then for each hop its node,
//!   the first index that it lacks, and the number of its reads.
//! * `report`: the index up to which the sender's log is the leader's, or from which it is not, or how much of a
//!   snapshot it has, and which of the three; the round and the commit index it knows; the number of its latest read;
//!   whether it asks again. Its `entries` are commands of the sender's clients.
//! * `vote`: a candidate's last index and term, and the kind of the vote; `voted`: the kind, whether it is granted, and
//!   since when each node has kept what it knows.
//! * `hello`: the sender is new, or answers one that is; and the term in which its cluster was bootstrapped.
//! * `snapshot`: its index and term, the offset of this piece, whether it is the last, and the checksum of the whole;
//!   `data`: the piece.

use smallvec::SmallVec;

use super::Snapshot;
use super::log::{Command, Entry, Position, Source};
use crate::wire::{Array, Field, Items, Json, Line, Malformed, missing, write_int, write_str};

/// Exclusive upper bound of all numbers in messages, so that their sums do not overflow.
const NUMBERS_END: u64 = 1 << 62;

/// A message without the texts of its entries.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Message {
    /// The sender's term; for a vote that only asks whether it would be granted, the next one.
    pub term: u64,
    /// The epochs of the sender and the receiver; 0 if not known. An epoch is the first process since which the node
    /// has forgotten nothing: one that has lost its disk begins a new epoch.
    pub memories: (u64, u64),
    /// Whether the sender has lost its state and has not recovered yet.
    pub is_learning: bool,
    /// What it says.
    pub body: Body,
}

/// What a message says.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Body {
    /// Entries of the leader's log.
    Append(Append),
    /// What a follower has, and what its clients want.
    Report(Report),
    /// A candidate asks for a vote.
    Vote(Ballot, Position),
    /// The answer.
    Voted {
        /// The kind of the vote.
        ballot: Ballot,
        /// Whether the sender votes for the candidate.
        granted: bool,
        /// The epoch of each node, as the sender knows it.
        memories: SmallVec<[u64; 5]>,
    },
    /// A node that has lost its state asks others for their term, or one of them answers.
    Hello {
        /// Whether it is an answer.
        answers: bool,
        /// The term in which the sender's cluster was bootstrapped, or 0.
        founded: u64,
    },
    /// A piece of a snapshot.
    Snapshot {
        /// The position that it replaces.
        at: Position,
        /// Where the piece begins, in bytes.
        offset: u64,
        /// Where it ends.
        end: u64,
        /// Whether it is the last.
        is_last: bool,
    },
}

/// The kinds of votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Ballot {
    /// Whether the vote would be granted (§9.6 of the thesis).
    Probe,
    /// The vote of a term.
    Election,
    /// The first vote of nodes that all begin without state.
    Founding,
}

/// Entries of the leader's log, from the leader or passed on by another follower.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Append {
    /// The leader.
    pub leader: u32,
    /// Its epoch: entries that are passed on may be of a leader that has lost its disk since.
    pub memory: u64,
    /// The position before the first entry.
    pub after: Position,
    /// The index of the last entry.
    pub end: u64,
    /// The leader's commit index.
    pub commit: u64,
    /// The number of the leader's round.
    pub round: u64,
    /// How many nodes hold the log up to `end`, and have confirmed the leader since it got the reads up to `read`.
    pub holders: u32,
    /// The latest read of the receiver that this answers.
    pub read: u64,
    /// Whether the leader wants a report.
    pub wants_report: bool,
    /// To whom the receiver passes it on.
    pub route: Route,
}

/// What a follower has, and what its clients want.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Report {
    /// How its log compares with the leader's.
    pub progress: Progress,
    /// The latest round it has taken part in.
    pub round: u64,
    /// Its commit index.
    pub commit: u64,
    /// The number of the latest read.
    pub read: u64,
    /// Whether it has asked before.
    pub again: bool,
    /// The commands: their numbers.
    pub commands: (u64, u64),
}

/// How a follower's log compares with the leader's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Progress {
    /// They are the same up to this index.
    Matches(u64),
    /// The follower lacks the entry at this index, or has another one there.
    Lacks(u64),
    /// The follower has this many bytes of the snapshot.
    Received(u64),
}

/// The way of entries over several followers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Route {
    /// The relays, one after the other; then the ends, to each of which the last relay passes the entries; then those
    /// to whom the first end returns them.
    pub hops: SmallVec<[Hop; 4]>,
    /// The number of relays that remain.
    pub relays: usize,
    /// The number of returns.
    pub returns: usize,
}

/// A receiver of entries that are passed on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Hop {
    /// The node.
    pub node: u32,
    /// The first index that it may lack.
    pub first: u64,
    /// The latest of its reads that this answers.
    pub read: u64,
}

/// A message as it was received, borrowed from its line.
#[derive(Debug, Clone)]
pub struct Received<'a> {
    pub(super) message: Message,
    entries: Items<'a>,
    pub(super) piece: Piece<'a>,
}

/// The text of a piece of a snapshot, and the checksum of the whole.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Piece<'a> {
    pub(super) data: &'a str,
    pub(super) sum: u32,
}

impl<'a> Received<'a> {
    /// Its entries, or commands.
    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        let mut items = self.entries.clone();
        std::iter::from_fn(move || {
            let mut number = || number(items.next()?);
            let (term, node, process, number) = (number()?, number()?, number()?, number()?);
            let source = Source { node: u32::try_from(node).ok()?, process, number };
            Some(Entry { term, source, command: Command::Value(items.next()?) })
        })
    }
}

fn number(value: Json<'_>) -> Option<u64> {
    value.as_u64().filter(|number| *number < NUMBERS_END)
}

fn ballot(number: u64) -> Ballot {
    match number {
        0 => Ballot::Probe,
        1 => Ballot::Election,
        _ => Ballot::Founding,
    }
}

impl<'a> Field<'a> for Received<'a> {
    fn read(body: Json<'a>) -> Result<Self, Malformed> {
        read(body).map_or_else(|| missing("a message between replicas"), Ok)
    }

    fn absent() -> Result<Self, Malformed> {
        missing("a body")
    }
}

fn read(body: Json<'_>) -> Option<Received<'_>> {
    let (mut term, mut memories, mut is_learning, mut what) = (None, None, false, None);
    let (mut entries, mut piece, mut route) = (Items::default(), Piece::default(), Route::default());
    for (key, value) in body.entries()? {
        match key {
            "term" => term = number(value),
            "memory" => memories = value.numbers(number).map(|[from, to]| (from, to)),
            "learning" => is_learning = value.as_bool()?,
            "entries" => entries = value.items()?,
            "data" => piece.data = value.as_str()?,
            "route" => route = read_route(value)?,
            "append" | "report" | "vote" | "voted" | "hello" | "snapshot" => what = Some((key, value)),
            _ => {}
        }
    }
    let count = entries.clone().count() as u64 / 5;
    let body = match what? {
        ("append", value) => {
            let [leader, memory, index, term, commit, round, holders, read, report] = value.numbers(number)?;
            let (leader, holders) = (u32::try_from(leader).ok()?, u32::try_from(holders).ok()?);
            let after = Position { term, index };
            let end = index + count;
            let wants_report = report != 0;
            Body::Append(Append { leader, memory, after, end, commit, round, holders, read, wants_report, route })
        }
        ("report", value) => {
            let [index, kind, round, commit, read, again] = value.numbers(number)?;
            let progress = match kind {
                0 => Progress::Matches(index),
                1 => Progress::Lacks(index),
                _ => Progress::Received(index),
            };
            Body::Report(Report { progress, round, commit, read, again: again != 0, commands: (0, 0) })
        }
        ("vote", value) => {
            let [index, term, kind] = value.numbers(number)?;
            Body::Vote(ballot(kind), Position { term, index })
        }
        ("voted", value) => {
            let [kind, granted] = value.numbers(number)?;
            let memories = value.items()?.skip(2).map(number).collect::<Option<_>>()?;
            Body::Voted { ballot: ballot(kind), granted: granted != 0, memories }
        }
        ("hello", value) => {
            let [answers, founded] = value.numbers(number)?;
            Body::Hello { answers: answers != 0, founded }
        }
        (_, value) => {
            let [index, term, offset, is_last, sum] = value.numbers(number)?;
            piece.sum = u32::try_from(sum).ok()?;
            let end = offset + piece.data.len() as u64;
            Body::Snapshot { at: Position { term, index }, offset, end, is_last: is_last != 0 }
        }
    };
    let message = Message { term: term?, memories: memories?, is_learning, body };
    Some(Received { message, entries, piece })
}

fn read_route(value: Json<'_>) -> Option<Route> {
    let [relays, returns] = value.numbers(number)?;
    let mut items = value.items()?.skip(2);
    let mut hops = SmallVec::new();
    while let Some(node) = items.next() {
        let (first, read) = (number(items.next()?)?, number(items.next()?)?);
        hops.push(Hop { node: u32::try_from(number(node)?).ok()?, first, read });
    }
    let (relays, returns) = (usize::try_from(relays).ok()?, usize::try_from(returns).ok()?);
    (relays + returns <= hops.len()).then_some(Route { hops, relays, returns })
}

impl Message {
    /// Writes it, with the texts of its entries and the snapshot of which it has a piece.
    pub(super) fn write<'e>(&self, line: Line<'_>, entries: impl Iterator<Item = Entry<'e>>, snapshot: &Snapshot) {
        let (from, to) = self.memories;
        let mut line = line.field_of("term", |out| write_int(out, self.term)).field_of("memory", list(&[from, to]));
        if self.is_learning {
            line = line.field("learning", true);
        }
        let line = match &self.body {
            Body::Append(append) => append.write(line),
            Body::Report(report) => {
                let (index, kind) = match report.progress {
                    Progress::Matches(index) => (index, 0),
                    Progress::Lacks(index) => (index, 1),
                    Progress::Received(bytes) => (bytes, 2),
                };
                let fields = [index, kind, report.round, report.commit, report.read, report.again.into()];
                line.field_of("report", list(&fields))
            }
            Body::Vote(ballot, last) => line.field_of("vote", list(&[last.index, last.term, *ballot as u64])),
            Body::Voted { ballot, granted, memories } => line.field_of("voted", |out| {
                let mut array = Array::begin(out);
                let fields = [*ballot as u64, (*granted).into()];
                for number in fields.into_iter().chain(memories.iter().copied()) {
                    array.push(|out| write_int(out, number));
                }
                array.end();
            }),
            Body::Hello { answers, founded } => line.field_of("hello", list(&[(*answers).into(), *founded])),
            Body::Snapshot { at, offset, end, is_last } => {
                let piece = usize::try_from(*offset).ok().zip(usize::try_from(*end).ok());
                let piece = piece.and_then(|(start, end)| snapshot.text.get(start..end)).unwrap_or_default();
                line.field_of("snapshot", list(&[at.index, at.term, *offset, (*is_last).into(), snapshot.sum.into()]))
                    .field_of("data", |out| write_str(out, piece))
            }
        };
        let mut entries = entries.peekable();
        if entries.peek().is_none() {
            return line.end();
        }
        let write = |out: &mut Vec<u8>| {
            let mut array = Array::begin(out);
            for Entry { term, source, command } in entries {
                for number in [term, source.node.into(), source.process, source.number] {
                    array.push(|out| write_int(out, number));
                }
                array.push(|out| command.write(out));
            }
            array.end();
        };
        line.field_of("entries", write).end();
    }
}

impl Append {
    fn write<'o>(&self, line: Line<'o>) -> Line<'o> {
        let Self { leader, memory, after, commit, round, holders, read, wants_report, route, end: _ } = self;
        let fields = [
            (*leader).into(),
            *memory,
            after.index,
            after.term,
            *commit,
            *round,
            (*holders).into(),
            *read,
            (*wants_report).into(),
        ];
        let line = line.field_of("append", list(&fields));
        if route.hops.is_empty() {
            return line;
        }
        line.field_of("route", |out| {
            let mut array = Array::begin(out);
            let counts = [route.relays as u64, route.returns as u64];
            let hops = route.hops.iter().flat_map(|hop| [hop.node.into(), hop.first, hop.read]);
            for number in counts.into_iter().chain(hops) {
                array.push(|out| write_int(out, number));
            }
            array.end();
        })
    }
}

/// Writes an array of numbers.
fn list(numbers: &[u64]) -> impl FnOnce(&mut Vec<u8>) {
    move |out| {
        let mut array = Array::begin(out);
        for number in numbers {
            array.push(|out| write_int(out, *number));
        }
        array.end();
    }
}
