//! The messages between gossip replicas, and their JSON encoding.
//!
//! ```json
//! {"type":"gossip", "at":1763838000123456, "age":523456, "heard":[-1200,173456,250000,88], "log":[120,122],
//!  "next":[164000,380000], "ops":[[0,77,12,"a",{"b":1}]]}
//! ```
//!
//! * `at` and `age`: the sender's clock and its uptime, in microseconds. `at - age` is the sender's incarnation. Other
//!   incarnations are encoded relative to it.
//! * `heard`: an acknowledgment. It holds the receiver's incarnation, the `age` in the receiver's latest message, the
//!   time since that message arrived, the position up to which the sender holds the receiver's log, and the position up
//!   to which the sender knows that log to be stable. Absent if the sender knows no incarnation of the receiver.
//! * `log`: the range `[a, b)` of the sender's log that the message covers. A receiver that held everything before `a`
//!   now holds everything before `b`. An optional third number is the position up to which the log is stable.
//! * `ops`: runs of operations. Each run holds an origin, its first sequence number, and the operations. A message with
//!   `ops` but no `log` was sent directly to all nodes.
//! * `partial`: some operations did not fit, and follow in the next message.
//! * `have`: a digest of all operations that the sender holds. For each origin, it lists the first missing sequence
//!   number and the ranges held above it.
//! * `stable`: for each origin, the sequence number up to which operations are causally stable.
//! * `follows`: the sender's parent. A hub names itself, or omits the field if `next` is present.
//! * `hub`: the sender's route, sent to every node except its parent. It holds the hub, the hub's latest `at` on that
//!   route, and the hop count.
//! * `next`: sent to followers. It holds the time until their operations are due, and the period. A period of zero
//!   tells them to send at once.
//! * `direct`: tells a follower to use direct mode.
//! * `waited`: sent to the parent. It holds how long the oldest operation in the message waited at the sender.
//! * `answer`: the sender wants an immediate reply.

use std::ops::Range;

use crate::node::Peer;
use crate::time::Duration;
use crate::wire::{Field, Items, Json, Line, Malformed, missing, write_int};

use super::log::{Log, Origin, Position, Run};
use super::mode::Mode;
use super::route::{MAX_HOPS, Route};
use super::timing::MAX_STALENESS;

/// Approximate maximum size in bytes of the operations in one message. The rest follow in the next message.
pub(super) const MAX_PAYLOAD: usize = 1 << 18;

/// Exclusive upper bound on incarnations, so that their differences fit in an `i64`. As a wall-clock time, the bound
/// lies beyond the year 140,000.
const INCARNATIONS_END: u64 = 1 << 62;

/// Exclusive upper bound on positions and on a run's first sequence number, so that the run's other sequence numbers
/// fit in a `u32`.
const POSITIONS_END: u64 = 1 << 31;

/// An acknowledgment, which tells the receiver how much of its log the sender holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ack {
    pub incarnation: u64,
    /// The `age` in the receiver's latest message, echoed to measure the round trip.
    pub age: u64,
    /// The time since that message arrived.
    pub hold: Duration,
    /// The sender holds the receiver's log below this position.
    pub have: Position,
    /// The sender knows that the receiver's log is stable below this position.
    pub stable: Position,
}

/// The range of the sender's log that a message covers.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct LogRange {
    /// The start of the range. The message assumes that the receiver holds everything before it.
    pub after: Position,
    /// The end of the range, exclusive.
    pub end: Position,
    /// All nodes hold the log below this position. Zero if the message carries no stability information.
    pub stable: Position,
    /// Whether the range ends early because the remaining operations did not fit.
    pub is_partial: bool,
}

/// The fixed-size fields of a message.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    pub ack: Option<Ack>,
    pub log_range: Option<LogRange>,
    pub follows: Option<Peer>,
    /// The sender's route to its hub, if the sender is not a hub itself.
    pub route: Option<Route>,
    /// The time until the receiving follower's operations are due, and the period.
    pub next: Option<(Duration, Duration)>,
    /// The mode that the receiving follower should adopt. Meaningful only together with `next`.
    pub mode: Mode,
    /// The network's round trip, if the receiving follower would otherwise time out too early.
    pub round_trip: Option<Duration>,
    /// How long the oldest operation in the message waited at the sender.
    pub waited: Option<Duration>,
    /// Whether the sender expects an immediate reply.
    pub wants_reply: bool,
}

/// A received message, which borrows from the input line.
#[derive(Debug, Clone, Copy)]
pub struct Message<'a> {
    /// The sender's clock when it sent the message, in microseconds since the Unix epoch.
    pub(super) at: u64,
    /// The sender's incarnation.
    pub(super) incarnation: u64,
    pub(super) header: Header,
    /// The runs of operations. This list and the lists below are parsed lazily. Each item starts with an origin.
    ops: Option<Json<'a>>,
    pub(super) have: Option<Json<'a>>,
    stable: Option<Json<'a>>,
}

impl<'a> Field<'a> for Message<'a> {
    fn read(body: Json<'a>) -> Result<Self, Malformed> {
        let (mut at, mut age, mut heard, mut header) = (None, None, None, Header::default());
        let (mut is_partial, mut ops, mut have, mut stable) = (false, None, None, None);
        let time = |us| Duration::from_micros(us).min(MAX_STALENESS);
        for (key, value) in body.entries().into_iter().flatten() {
            match key {
                "at" => at = value.as_u64(),
                "age" => age = value.as_u64(),
                "heard" => heard = Some(value),
                "log" => header.log_range = read_log_range(value),
                "follows" => header.follows = value.to::<u32>().ok().map(peer),
                "hub" => {
                    let route =
                        |(hub, beat, hops): (u32, _, u8)| Route { hub: peer(hub), beat, hops: hops.min(MAX_HOPS) };
                    header.route = value.to().ok().map(route);
                }
                "next" => header.next = value.numbers(Json::as_u64).map(|[due, period]| (time(due), time(period))),
                "waited" => header.waited = value.as_u64().map(time),
                "answer" => header.wants_reply = value.as_bool() == Some(true),
                "direct" if value.as_bool() == Some(true) => header.mode = Mode::Direct,
                "round_trip" => header.round_trip = value.as_u64().map(time),
                "partial" => is_partial = value.as_bool() == Some(true),
                "ops" => ops = Some(value),
                "have" => have = Some(value),
                "stable" => stable = Some(value),
                _ => {}
            }
        }
        let start = |(at, age): (u64, u64)| Some((at, at.checked_sub(age)?));
        let valid = at.zip(age).and_then(start).filter(|(at, start)| *start > 0 && *at < INCARNATIONS_END);
        let Some((at, incarnation)) = valid else { return missing("at and age, microseconds") };
        header.ack = heard.and_then(|heard| read_ack(heard, incarnation));
        header.log_range = header.log_range.map(|log_range| LogRange { is_partial, ..log_range });
        Ok(Self { at, incarnation, header, ops, have, stable })
    }

    fn absent() -> Result<Self, Malformed> {
        missing("a body")
    }
}

fn read_ack(value: Json<'_>, sender: u64) -> Option<Ack> {
    let mut items = value.items()?;
    let incarnation = sender.checked_add_signed(items.next()?.as_i64()?)?;
    let (age, hold) = (items.next()?.as_u64()?, Duration::from_micros(items.next()?.as_u64()?));
    let (have, stable) = (position(items.next())?, position(items.next()).unwrap_or_default());
    Some(Ack { incarnation, age, hold, have, stable })
}

fn read_log_range(value: Json<'_>) -> Option<LogRange> {
    let mut items = value.items()?;
    let (after, end) = (position(items.next())?, position(items.next())?);
    let stable = position(items.next()).unwrap_or_default();
    Some(LogRange { after, end, stable, is_partial: false })
}

fn position(value: Option<Json<'_>>) -> Option<Position> {
    value?.as_u64().filter(|number| *number < POSITIONS_END).and_then(|number| number.try_into().ok())
}

/// Converts an untrusted node index to a `Peer`. `Peer` cannot represent `u32::MAX`, so that value maps to another
/// index that no node has.
fn peer(index: u32) -> Peer {
    Peer::at(index.min(u32::MAX - 1) as usize)
}

impl<'a> Message<'a> {
    /// Returns the sender's parent, or the sender itself if it is a hub.
    pub(super) fn follows(&self, from: Peer) -> Option<Peer> {
        self.header.follows.or(self.header.next.map(|_| from))
    }

    /// Returns the sender's route to its hub, if the message advertises one.
    pub(super) fn route(&self, from: Peer) -> Option<Route> {
        if self.follows(from)? == from { Some(Route { hub: from, beat: self.at, hops: 0 }) } else { self.header.route }
    }

    /// Returns the runs of operations, each with its origin and first sequence number. Malformed items are skipped, as
    /// in the other lists.
    pub(super) fn runs(&self) -> impl Iterator<Item = (Origin, u32, Items<'a>)> + use<'a> {
        let incarnation = self.incarnation;
        items(self.ops).filter_map(move |run| {
            let mut operations = run.items()?;
            let (origin, first) = read_entry(&mut operations, incarnation)?;
            (1..POSITIONS_END).contains(&first.into()).then_some((origin, first, operations))
        })
    }

    /// Returns whether the sender will retransmit this message's contents until they are acknowledged.
    pub(super) const fn must_be_acknowledged(&self) -> bool {
        self.have.is_some() || (self.header.log_range.is_some() && (self.ops.is_some() || self.stable.is_some()))
    }

    /// Returns the sender's digest, as ranges of sequence numbers.
    pub(super) fn held(&self) -> impl Iterator<Item = (Origin, Range<u32>)> + use<'a> {
        let incarnation = self.incarnation;
        items(self.have)
            .filter_map(move |entry| {
                let mut numbers = entry.items()?;
                let (origin, next) = read_entry(&mut numbers, incarnation)?;
                let mut bounds = numbers.map(|number| number.as_u64().and_then(|number| u32::try_from(number).ok()));
                let above = std::iter::from_fn(move || Some(bounds.next()??..bounds.next()??));
                Some(std::iter::once(1..next).chain(above).map(move |numbers| (origin, numbers)))
            })
            .flatten()
    }

    /// Returns, for each origin, the sequence number up to which operations are stable.
    pub(super) fn stable(&self) -> impl Iterator<Item = (Origin, u32)> + use<'a> {
        let incarnation = self.incarnation;
        items(self.stable).filter_map(move |entry| read_entry(&mut entry.items()?, incarnation))
    }
}

fn items(list: Option<Json<'_>>) -> Items<'_> {
    list.and_then(Json::items).unwrap_or_default()
}

/// Parses the origin and sequence number at the start of a list item.
#[inline(always)]
#[expect(clippy::inline_always, reason = "most runs hold one or two values, so a message has many items")]
fn read_entry(entry: &mut Items<'_>, sender: u64) -> Option<(Origin, u32)> {
    let node = u32::try_from(entry.next()?.as_u64()?).ok()?;
    let incarnation = sender.checked_add_signed(entry.next()?.as_i64()?).filter(|start| *start < INCARNATIONS_END)?;
    let number = u32::try_from(entry.next()?.as_u64()?).ok()?;
    Some((Origin { node, incarnation }, number))
}

impl Header {
    /// Appends the header fields and ends the message. `incarnation` is the sender's incarnation.
    pub(super) fn write(self, incarnation: u64, mut message: Line<'_>) {
        if let Some(Ack { incarnation: theirs, age, hold, have, stable }) = self.ack {
            let numbers = [theirs.wrapping_sub(incarnation), age, micros(hold), have.into(), stable.into()];
            // The fields are written as signed because the difference between incarnations may be negative.
            message = message.field("heard", &numbers.map(u64::cast_signed)[..if stable > 0 { 5 } else { 4 }]);
        }
        if let Some(LogRange { after, end, stable, is_partial }) = self.log_range {
            message = message.field("log", &[after, end, stable][..if stable > 0 { 3 } else { 2 }]);
            message = if is_partial { message.field("partial", true) } else { message };
        }
        if let Some(follows) = self.follows {
            message = message.field("follows", follows.index());
        }
        if let Some(Route { hub, beat, hops }) = self.route {
            message = message.field("hub", (hub.index(), beat, hops));
        }
        if let Some((due, period)) = self.next {
            message = message.field("next", [micros(due), micros(period)]);
        }
        if self.mode == Mode::Direct {
            message = message.field("direct", true);
        }
        if let Some(round_trip) = self.round_trip {
            message = message.field("round_trip", micros(round_trip));
        }
        if let Some(waited) = self.waited {
            message = message.field("waited", micros(waited));
        }
        if self.wants_reply { message.field("answer", true) } else { message }.end();
    }
}

/// Converts a duration to microseconds, saturating on overflow.
fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Writes a JSON list whose origins are relative to the sender's incarnation. Dropping the writer closes the list.
pub(super) struct ListWriter<'o> {
    out: &'o mut Vec<u8>,
    incarnation: u64,
}

impl Drop for ListWriter<'_> {
    fn drop(&mut self) {
        self.out.push(b']');
    }
}

impl<'o> ListWriter<'o> {
    pub(super) fn begin(out: &'o mut Vec<u8>, incarnation: u64) -> Self {
        out.push(b'[');
        Self { out, incarnation }
    }

    /// Starts an item with an origin and a sequence number.
    fn entry(&mut self, origin: Origin, number: u32) {
        if self.out.last() != Some(&b'[') {
            self.out.push(b',');
        }
        self.out.push(b'[');
        write_int(self.out, origin.node.into());
        self.out.push(b',');
        if origin.incarnation < self.incarnation {
            self.out.push(b'-');
        }
        write_int(self.out, origin.incarnation.abs_diff(self.incarnation));
        self.number(number);
    }

    /// Appends a number to the current item.
    fn number(&mut self, number: u32) {
        self.out.push(b',');
        write_int(self.out, number.into());
    }

    /// Appends the runs that lie in `ranges` and that `is_wanted` accepts. If they exceed [`MAX_PAYLOAD`], returns the
    /// position of the first operation left out.
    pub(super) fn runs(
        mut self,
        log: &Log,
        ranges: impl Iterator<Item = Range<Position>>,
        is_wanted: impl Fn(&Run) -> bool,
    ) -> Option<Position> {
        let limit = self.out.len() + MAX_PAYLOAD;
        for (run, part) in ranges.flat_map(|range| log.runs(range)).filter(|(run, _)| is_wanted(run)) {
            let Some(capacity) = limit.checked_sub(self.out.len()) else { return Some(part.start) };
            self.entry(log.origin(run.slot), run.first);
            let end = log.write(part.clone(), capacity, self.out);
            self.out.push(b']');
            if end < part.end {
                return Some(end);
            }
        }
        None
    }

    /// Appends a digest of all operations in the log.
    pub(super) fn digest(mut self, log: &Log) {
        for (slot, numbers) in log.held().iter() {
            self.entry(log.origin(slot), numbers.watermark());
            for range in numbers.above() {
                self.number(range.start);
                self.number(range.end);
            }
            self.out.push(b']');
        }
    }

    /// Appends the sequence number of each origin, omitting zeros.
    pub(super) fn numbers(mut self, log: &Log, numbers: &[u32]) {
        for (slot, number) in (0..).zip(numbers).filter(|(_, number)| **number > 0) {
            self.entry(log.origin(slot), *number);
            self.out.push(b']');
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{PADDING, Reader};

    /// The sender's incarnation, and the time at which it sends.
    const STARTED: u64 = 1_763_838_000_000_000;
    const AT: u64 = STARTED + 5_000;

    /// Encodes a message, decodes it again, and passes the result to `read`.
    fn sent<R>(fields: impl FnOnce(Line<'_>), read: impl FnOnce(Message<'_>) -> R) -> R {
        let mut line = Vec::new();
        let message = Line::begin(&mut line, b"{\"src\":\"n1\",\"dest\":\"", b"n0", "gossip");
        fields(message.field("at", AT).field("age", AT - STARTED));
        let length = line.len() - 1;
        line.resize(length + PADDING, 0);
        Reader::default().read(&mut line, length, |message| {
            read(
                Message::read(message.expect("the line is a valid message").body).expect("the message has a timestamp"),
            )
        })
    }

    #[test]
    fn operations_digests_and_stable_numbers_round_trip() {
        let mut log = Log::default();
        let origins = [Origin { node: 1, incarnation: STARTED }, Origin { node: 0, incarnation: STARTED - 900 }];
        let [own, other] = origins.map(|origin| log.slot(origin));
        for (slot, first, texts) in [(own, 1, &["1", "\"b\""][..]), (other, 4, &["[3]"]), (own, 3, &["4"])] {
            log.insert((slot, first), None, texts.iter().map(|text| text.as_bytes()));
        }
        sent(
            |line| {
                line.field_unchecked("ops", |text| {
                    assert_eq!(ListWriter::begin(text, STARTED).runs(&log, std::iter::once(0..4), |_| true), None);
                })
                .field_unchecked("have", |text| ListWriter::begin(text, STARTED).digest(&log))
                .field_unchecked("stable", |text| {
                    ListWriter::begin(text, STARTED).numbers(&log, &[7, 8]);
                })
                .end();
            },
            |message| {
                let runs = message.runs().map(|(origin, first, operations)| {
                    (origin, first, operations.map(|json| format!("{json:?}")).collect())
                });
                let expected: [(Origin, u32, Vec<String>); 3] = [
                    (origins[0], 1, vec!["1".into(), "\"b\"".into()]),
                    (origins[1], 4, vec!["[3]".into()]),
                    (origins[0], 3, vec!["4".into()]),
                ];
                assert_eq!(runs.collect::<Vec<_>>(), expected);
                let held: Vec<_> = message.held().filter(|(_, numbers)| !numbers.is_empty()).collect();
                assert_eq!(held, [(origins[0], 1..4), (origins[1], 4..5)]);
                assert_eq!(message.stable().collect::<Vec<_>>(), [(origins[0], 7), (origins[1], 8)]);
            },
        );
    }

    #[test]
    fn a_header_round_trips() {
        let header = Header {
            ack: Some(Ack {
                incarnation: STARTED - 7,
                age: 900,
                hold: Duration::from_micros(30),
                have: 800,
                stable: 5,
            }),
            follows: Some(Peer::at(0)),
            route: Some(Route { hub: Peer::at(2), beat: 70, hops: 2 }),
            next: Some((Duration::from_millis(3), Duration::from_millis(50))),
            waited: Some(Duration::from_micros(9)),
            wants_reply: true,
            round_trip: Some(Duration::from_secs(1)),
            mode: Mode::Direct,
            log_range: Some(LogRange { after: 3, end: 4, stable: 2, is_partial: true }),
        };
        sent(|line| header.write(STARTED, line), |message| assert_eq!(message.header, header));
        sent(
            |line| Header { follows: Some(Peer::at(1)), ..Header::default() }.write(STARTED, line),
            |message| {
                assert_eq!(
                    message.route(Peer::at(1)),
                    Some(Route { hub: Peer::at(1), beat: AT, hops: 0 }),
                    "a sender that follows itself is a hub"
                );
            },
        );
    }
}
