//! The messages between Raft replicas, and their JSON encoding.
//!
//! ```json
//! {"type":"raft", "term":3, "memory":[1763838000123456,1763838000001000],
//!  "append":[0,1763838000000500,41,3,40,17,2,1763838000001007,0],
//!  "entries":[3,1,1763838000001000,8,["w",1,2]], "route":[0,0,2,40,5]}
//! ```
//!
//! * `memory`: the sender's epoch, and the receiver's epoch as far as the sender knows it.
//! * `learning`: present if the sender has lost its state and is still recovering.
//! * `append`: the leader, its epoch, the previous log index and term, the leader's commit index, its round, the number
//!   of nodes that have stored the entries, the receiver's latest read that this append confirms, and whether the
//!   leader wants a report.
//! * `entries`: five values per entry: term, node, process, sequence number and command.
//! * `route`: the nodes to forward the append to. The list starts with the number of relays and the number of returns
//!   (see [`Route::hops`]). Each hop then has three values: the node, the first index that it may be missing, and its
//!   latest read.
//! * `report`: an append response. It holds a value and its kind (0 for a match index, 1 for the first missing index, 2
//!   for snapshot bytes received), the sender's round, its commit index, its latest read, and whether this is a retry.
//!   The `entries` of a report are commands from the sender's clients.
//! * `vote`: the candidate's last log index and term, and the kind of ballot.
//! * `voted`: the kind of ballot, whether the vote is granted, and the epoch of every node.
//! * `hello`: whether this is a reply to a hello, and the term in which the sender's cluster was bootstrapped.
//! * `snapshot`: the snapshot's index and term, the chunk's offset, whether it is the last chunk, and the checksum of
//!   the whole snapshot. `data` holds the chunk.

use smallvec::SmallVec;

use super::log::{Command, Entry, Position, Snapshot, Source};
use crate::wire::{Array, Field, Items, Json, Line, Malformed, missing, write_int, write_str};

/// Exclusive upper bound on every number in a message, so that adding two of them cannot overflow.
pub(super) const NUMBERS_END: u64 = 1 << 62;

/// A message, excluding its entries and snapshot data.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Message {
    /// The sender's term. A pre-vote request and a granted pre-vote carry the term that the candidate would start.
    pub term: u64,
    /// The epochs of the sender and the receiver, or 0 if unknown. A node starts a new epoch whenever it loses its
    /// state. The field is named after `memory` in the JSON encoding.
    pub memories: (u64, u64),
    /// Whether the sender has lost its state and is still recovering. This is unrelated to Raft's non-voting learners.
    pub is_learning: bool,
    /// The type-specific part of the message.
    pub body: Body,
}

/// The type-specific part of a message.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Body {
    /// Entries from the leader's log (`AppendEntries` in the paper).
    Append(Append),
    /// A follower's append response, along with the requests of its clients.
    Report(Report),
    /// A vote request, with the last position in the candidate's log (`RequestVote` in the paper).
    Vote(Ballot, Position),
    /// The response to a vote request.
    Voted {
        /// The kind of ballot.
        ballot: Ballot,
        /// Whether the vote is granted.
        granted: bool,
        /// The epoch of every node, as far as the sender knows it.
        memories: SmallVec<[u64; 5]>,
    },
    /// Announces the sender's term and epoch. A recovering node sends it to learn the terms of the others.
    Hello {
        /// Whether this is a reply, which needs no further reply.
        answers: bool,
        /// The term in which the sender's cluster was bootstrapped, or 0 if unknown.
        founded: u64,
    },
    /// A chunk of a snapshot (`InstallSnapshot` in the paper).
    Snapshot {
        /// The last log position that the snapshot covers.
        at: Position,
        /// The byte offset at which the chunk starts.
        offset: u64,
        /// The byte offset at which the chunk ends.
        end: u64,
        /// Whether this is the last chunk.
        is_last: bool,
    },
}

/// The kind of vote that a candidate requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Ballot {
    /// A pre-vote, which asks whether the vote would be granted, without starting a new term (thesis, §9.6).
    Probe,
    /// Elects the leader of a term.
    Election,
    /// Elects the first leader of a cluster in which no node has state. Must be unanimous.
    Founding,
}

/// The standard names of the ballots. The variants keep their released names, because a variant cannot have an alias.
impl Ballot {
    pub(super) const PRE_VOTE: Self = Self::Probe;
    pub(super) const BOOTSTRAP: Self = Self::Founding;
}

/// Entries from the leader's log, sent by the leader or forwarded by a relay.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Append {
    /// The leader's node index.
    pub leader: u32,
    /// The leader's epoch. A forwarded append may come from a leader that has since lost its state.
    pub memory: u64,
    /// The position that precedes the first entry (`prevLogIndex` and `prevLogTerm` in the paper).
    pub after: Position,
    /// The index of the last entry.
    pub end: u64,
    /// The leader's commit index.
    pub commit: u64,
    /// The leader's round number.
    pub round: u64,
    /// The number of nodes that have stored the log up to `end` and have confirmed the leader's term after the leader
    /// received the reads up to `read`.
    pub holders: u32,
    /// The receiver's latest read that this append confirms once a majority has stored the append.
    pub read: u64,
    /// Whether the leader wants an append response.
    pub wants_report: bool,
    /// The nodes that the receiver forwards this append to.
    pub route: Route,
}

/// A follower's append response, along with the commands and reads of its clients.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Report {
    /// The state of the follower's log relative to the leader's.
    pub progress: Progress,
    /// The latest round that the follower has taken part in.
    pub round: u64,
    /// The follower's commit index, which is ahead of the leader's after a relayed commit.
    pub commit: u64,
    /// The number of the follower's latest read, or 0 if no read is waiting.
    pub read: u64,
    /// Whether this is a retry, which makes the leader ask all followers.
    pub again: bool,
    /// The half-open range of the sequence numbers of the commands to send. Unused in a received message.
    pub commands: (u64, u64),
}

/// The state of a follower's log relative to the leader's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Progress {
    /// The logs match up to this index.
    Matches(u64),
    /// The follower's entry at this index is missing or conflicts with the leader's.
    Lacks(u64),
    /// The follower has received this many bytes of the snapshot.
    Received(u64),
}

/// The path along which followers forward an append.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Route {
    /// Three consecutive groups. *Relays* forward the append one after another. The last relay sends it to every *end*.
    /// The first end sends it back to the *returns*, which are relays whose own clients are waiting.
    pub hops: SmallVec<[Hop; 4]>,
    /// The number of relays at the start of `hops`.
    pub relays: usize,
    /// The number of returns at the end of `hops`. `relays + returns` is at most the length of `hops`.
    pub returns: usize,
}

/// A receiver of a forwarded append.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Hop {
    /// The receiver's node index.
    pub node: u32,
    /// The first log index that the receiver may be missing.
    pub first: u64,
    /// The receiver's latest read that the append confirms.
    pub read: u64,
}

/// A received message, which borrows from the input line.
#[derive(Debug, Clone)]
pub struct Received<'a> {
    pub(super) message: Message,
    entries: Items<'a>,
    pub(super) chunk: Chunk<'a>,
}

/// The text of a snapshot chunk, and the checksum of the whole snapshot.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Chunk<'a> {
    pub(super) data: &'a str,
    pub(super) sum: u32,
}

impl<'a> Received<'a> {
    /// Returns the entries of an append or the commands of a report, stopping at the first malformed one.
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
        0 => Ballot::PRE_VOTE,
        1 => Ballot::Election,
        _ => Ballot::BOOTSTRAP,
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
    let (mut entries, mut chunk, mut route) = (Items::default(), Chunk::default(), Route::default());
    for (key, value) in body.entries()? {
        match key {
            "term" => term = number(value),
            "memory" => memories = value.numbers(number).map(|[from, to]| (from, to)),
            "learning" => is_learning = value.as_bool()?,
            "entries" => entries = value.items()?,
            "data" => chunk.data = value.as_str()?,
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
            chunk.sum = u32::try_from(sum).ok()?;
            let end = offset + chunk.data.len() as u64;
            Body::Snapshot { at: Position { term, index }, offset, end, is_last: is_last != 0 }
        }
    };
    let message = Message { term: term?, memories: memories?, is_learning, body };
    Some(Received { message, entries, chunk })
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
    /// Encodes the message with its entries. A snapshot message takes its chunk from `snapshot`.
    pub(super) fn write<'e>(&self, line: Line<'_>, entries: impl Iterator<Item = Entry<'e>>, snapshot: &Snapshot) {
        let (from, to) = self.memories;
        let mut line =
            line.field_unchecked("term", |out| write_int(out, self.term)).field_unchecked("memory", list(&[from, to]));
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
                line.field_unchecked("report", list(&fields))
            }
            Body::Vote(ballot, last) => line.field_unchecked("vote", list(&[last.index, last.term, *ballot as u64])),
            Body::Voted { ballot, granted, memories } => line.field_unchecked("voted", |out| {
                let mut array = Array::begin(out);
                let fields = [*ballot as u64, (*granted).into()];
                for number in fields.into_iter().chain(memories.iter().copied()) {
                    array.push(|out| write_int(out, number));
                }
                array.end();
            }),
            Body::Hello { answers, founded } => line.field_unchecked("hello", list(&[(*answers).into(), *founded])),
            Body::Snapshot { at, offset, end, is_last } => {
                // The offset comes from the follower's report. If it splits a character, the chunk is left empty.
                let chunk = usize::try_from(*offset).ok().zip(usize::try_from(*end).ok());
                let chunk = chunk.and_then(|(start, end)| snapshot.text.get(start..end)).unwrap_or_default();
                line.field_unchecked(
                    "snapshot",
                    list(&[at.index, at.term, *offset, (*is_last).into(), snapshot.sum.into()]),
                )
                .field_unchecked("data", |out| write_str(out, chunk))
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
        line.field_unchecked("entries", write).end();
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
        let line = line.field_unchecked("append", list(&fields));
        if route.hops.is_empty() {
            return line;
        }
        line.field_unchecked("route", |out| {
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

/// Returns a function that writes `numbers` as a JSON array.
fn list(numbers: &[u64]) -> impl FnOnce(&mut Vec<u8>) {
    move |out| {
        let mut array = Array::begin(out);
        for number in numbers {
            array.push(|out| write_int(out, *number));
        }
        array.end();
    }
}
