//! The messages between gossip replicas, and their JSON encoding.
//!
//! ```json
//! {"type":"gossip", "ops":"[12,7,15]", "at":1763838000123456, "meta":"%_e~2w!!!!#l%", "follows":0}
//! ```
//!
//! * `at`: the sender's clock, in microseconds like all other times.
//! * `ops`: the operations, as an array, or [in a string](super::integers) if the sender's log holds only integers.
//! * `meta`: the numbers that most messages need, [packed](super::packed) into a string. They are listed below.
//! * `follows`: the sender's parent. A hub names itself, or omits the field if the message has a schedule.
//!
//! These fields are rare:
//!
//! * `partial`: some operations did not fit, and follow in the next message.
//! * `have`: a digest of all operations that the sender holds. For each origin, it lists the first missing sequence
//!   number and the ranges held above it.
//! * `stable`: for each origin, the sequence number up to which operations are causally stable.
//! * `hub`: the sender's route, sent to every node except its parent. It holds the hub, the hub's latest `at` on that
//!   route, and the hop count.
//! * `direct`: tells a follower to use direct mode.
//! * `round_trip`: tells a follower how slow the network is.
//! * `answer`: the sender wants an immediate reply.
//!
//! `meta` starts with flags that say which of the optional parts follow, and with the sender's age. `at` minus the age
//! is the sender's incarnation, and other incarnations are encoded relative to it. The parts are, in order:
//!
//! 1. An [`Ack`], unless the sender knows no incarnation of the receiver.
//! 2. A [`LogRange`], as its start and its length. Operations without a range were sent directly to all nodes.
//! 3. The stable positions of the acknowledgment and of the range, unless both are zero.
//! 4. For a follower, the [schedule](Header::next).
//! 5. For the parent, how long the operations have [waited](Header::waited).
//! 6. A [label](super::runs) for each run of operations.

use std::ops::Range;

use crate::node::Peer;
use crate::time::{Duration, Time};
use crate::wire::{Field, Items, Json, Line, Malformed, missing, write_int};

use super::integers::Integers;
use super::log::{INCARNATIONS_END, Log, Origin, POSITIONS_END, Position};
use super::mode::Mode;
use super::packed::{Packed, pack, pack_relative};
use super::route::{MAX_HOPS, Route};
use super::runs::Labels;
use super::timing::MAX_STALENESS;

/// The flags for the optional parts of `meta`.
const HAS_ACK: u64 = 1;
const HAS_LOG_RANGE: u64 = 2;
const HAS_STABLE: u64 = 4;
const HAS_NEXT: u64 = 8;
const HAS_WAITED: u64 = 16;
/// The flag for [`Header::uses_stability`], which has no part of its own.
const USES_STABILITY: u64 = 32;

/// A duration of at most [`MAX_STALENESS`]. It takes a quarter of the space of a `Duration`, which matters because
/// every request of a node is as large as a [`Message`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Micros(u32);

impl Micros {
    fn new(micros: u64) -> Self {
        Self(micros.min(MAX_STALENESS.as_secs() * 1_000_000).try_into().expect("an hour fits in 32 bits"))
    }

    pub(super) fn get(self) -> Duration {
        Duration::from_micros(self.0.into())
    }
}

impl From<Duration> for Micros {
    fn from(duration: Duration) -> Self {
        Self::new(micros(duration))
    }
}

/// An acknowledgment, which tells the receiver how much of its log the sender holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ack {
    /// The receiver's incarnation.
    pub incarnation: u64,
    /// The age in the receiver's latest message, echoed to measure the round trip.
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
    /// The time until the receiving follower's operations are due, and the period. A period of zero tells the
    /// follower to send at once.
    pub next: Option<(Micros, Micros)>,
    /// The mode that the receiving follower should adopt. Meaningful only together with `next`.
    pub mode: Mode,
    /// The network's round trip, if the receiving follower would otherwise time out too early.
    pub round_trip: Option<Micros>,
    /// How long the oldest operation in the message waited at the sender. Absent if the operations have already
    /// been sent directly to all nodes.
    pub waited: Option<Micros>,
    /// Whether the sender expects an immediate reply.
    pub wants_reply: bool,
    /// Whether the cluster relies on [causal stability](super::stability), as far as the sender knows.
    pub uses_stability: bool,
}

/// A message from another replica, which borrows from the input line. The node must forward it to
/// [`Replicated::on_message`](super::Replicated::on_message).
#[derive(Debug, Clone, Copy)]
pub struct Message<'a> {
    /// The sender's clock when it sent the message, in microseconds since the Unix epoch.
    pub(super) at: u64,
    /// The sender's incarnation.
    pub(super) incarnation: u64,
    pub(super) header: Header,
    /// The labels and the lists below are parsed lazily.
    labels: Packed<'a>,
    ops: Option<Json<'a>>,
    pub(super) have: Option<Json<'a>>,
    stable: Option<Json<'a>>,
}

impl<'a> Field<'a> for Message<'a> {
    fn read(body: Json<'a>) -> Result<Self, Malformed> {
        let (mut at, mut meta, mut header) = (None, None, Header::default());
        let (mut is_partial, mut ops, mut have, mut stable) = (false, None, None, None);
        for (key, value) in body.entries().into_iter().flatten() {
            match key {
                "at" => at = value.as_u64(),
                "meta" => meta = value.as_str(),
                "follows" => header.follows = value.as_u64().and_then(|index| index.try_into().ok()).map(peer),
                "hub" => {
                    let route =
                        |(hub, beat, hops): (u32, _, u8)| Route { hub: peer(hub), beat, hops: hops.min(MAX_HOPS) };
                    header.route = value.to().ok().map(route);
                }
                "answer" => header.wants_reply = value.as_bool() == Some(true),
                "direct" if value.as_bool() == Some(true) => header.mode = Mode::Direct,
                "round_trip" => header.round_trip = value.as_u64().map(Micros::new),
                "partial" => is_partial = value.as_bool() == Some(true),
                "ops" => ops = Some(value),
                "have" => have = Some(value),
                "stable" => stable = Some(value),
                _ => {}
            }
        }
        let Some(at) = at.filter(|at| *at < INCARNATIONS_END) else { return missing("at, in microseconds") };
        let mut labels = Packed(meta.unwrap_or_default().as_bytes());
        let Some(incarnation) = header.unpack(&mut labels, at, is_partial) else {
            return missing("meta, as this version of the node packs it");
        };
        Ok(Self { at, incarnation, header, labels, ops, have, stable })
    }

    fn absent() -> Result<Self, Malformed> {
        missing("a body")
    }
}

fn position(number: u64) -> Option<Position> {
    number.try_into().ok().filter(|_| number < POSITIONS_END)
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

    /// Returns a copy that says nothing about the sender's log.
    pub(super) fn without_log(&self) -> Self {
        let header = Header { log_range: None, ..self.header };
        Self { header, labels: Packed(&[]), ops: None, have: None, stable: None, ..*self }
    }

    /// Returns the labels of the runs.
    pub(super) const fn labels(&self) -> Labels<'a> {
        Labels { packed: self.labels, sender: self.incarnation }
    }

    /// Returns the operations of all runs, if they came in a string.
    pub(super) fn integers(&self) -> Option<Integers<'a>> {
        self.ops?.as_str()?.as_bytes().strip_prefix(b"[").map(Integers)
    }

    /// Returns the operations of all runs, if they came in an array.
    pub(super) fn operations(&self) -> Items<'a> {
        items(self.ops)
    }

    /// Returns whether the message has contents for which the sender expects an acknowledgment.
    pub(super) const fn must_be_acknowledged(&self) -> bool {
        self.have.is_some() || (self.header.log_range.is_some() && (self.ops.is_some() || self.stable.is_some()))
    }

    /// Returns the sender's digest, as ranges of sequence numbers. Malformed items are skipped.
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
fn read_entry(entry: &mut Items<'_>, sender: u64) -> Option<(Origin, u32)> {
    let node = u32::try_from(entry.next()?.as_u64()?).ok()?;
    let incarnation = sender.checked_add_signed(entry.next()?.as_i64()?).filter(|start| *start < INCARNATIONS_END)?;
    let number = u32::try_from(entry.next()?.as_u64()?).ok()?;
    Some((Origin { node, incarnation }, number))
}

impl Header {
    /// Reads the fields in `meta` that precede the labels, and returns the sender's incarnation.
    fn unpack(&mut self, meta: &mut Packed<'_>, at: u64, is_partial: bool) -> Option<u64> {
        let flags = meta.number()?;
        let sender = at.checked_sub(meta.number()?).filter(|incarnation| *incarnation > 0)?;
        self.uses_stability = flags & USES_STABILITY != 0;
        if flags & HAS_ACK != 0 {
            let (incarnation, age) = (meta.relative(sender)?, meta.number()?);
            let (hold, have) = (Duration::from_micros(meta.number()?), position(meta.number()?)?);
            self.ack = Some(Ack { incarnation, age, hold, have, stable: 0 });
        }
        if flags & HAS_LOG_RANGE != 0 {
            let (after, length) = (position(meta.number()?)?, position(meta.number()?)?);
            self.log_range = Some(LogRange { after, end: position((after + length).into())?, stable: 0, is_partial });
        }
        if flags & HAS_STABLE != 0 {
            let (acknowledged, announced) = (position(meta.number()?)?, position(meta.number()?)?);
            self.ack = self.ack.map(|ack| Ack { stable: acknowledged, ..ack });
            self.log_range = self.log_range.map(|log_range| LogRange { stable: announced, ..log_range });
        }
        if flags & HAS_NEXT != 0 {
            self.next = Some((Micros::new(meta.number()?), Micros::new(meta.number()?)));
        }
        if flags & HAS_WAITED != 0 {
            self.waited = Some(Micros::new(meta.number()?));
        }
        Some(sender)
    }

    /// Appends the fields that [`Self::unpack`] reads.
    fn pack(&self, out: &mut Vec<u8>, sender: u64, age: u64) {
        let stable = (self.ack.map_or(0, |ack| ack.stable), self.log_range.map_or(0, |log_range| log_range.stable));
        let flags = [
            (HAS_ACK, self.ack.is_some()),
            (HAS_LOG_RANGE, self.log_range.is_some()),
            (HAS_STABLE, stable != (0, 0)),
            (HAS_NEXT, self.next.is_some()),
            (HAS_WAITED, self.waited.is_some()),
            (USES_STABILITY, self.uses_stability),
        ];
        pack(out, flags.iter().map(|(flag, is_set)| flag * u64::from(*is_set)).sum());
        pack(out, age);
        if let Some(ack) = self.ack {
            pack_relative(out, ack.incarnation, sender);
            pack(out, ack.age);
            pack(out, micros(ack.hold));
            pack(out, ack.have.into());
        }
        if let Some(LogRange { after, end, .. }) = self.log_range {
            pack(out, after.into());
            pack(out, (end - after).into());
        }
        if stable != (0, 0) {
            pack(out, stable.0.into());
            pack(out, stable.1.into());
        }
        if let Some((due, period)) = self.next {
            pack(out, due.0.into());
            pack(out, period.0.into());
        }
        if let Some(waited) = self.waited {
            pack(out, waited.0.into());
        }
    }

    /// Appends the header and ends the message. Moves the `labels` of the message's operations into `meta`.
    pub(super) fn write(&self, message: Line<'_>, incarnation: u64, now: Time, labels: &mut Vec<u8>) {
        let age = now.as_nanos() / 1000;
        let mut message = message.field_unchecked("at", |out| write_int(out, incarnation + age));
        message = message.field_unchecked("meta", |out| {
            out.push(b'"');
            self.pack(out, incarnation, age);
            out.append(labels);
            out.push(b'"');
        });
        if let Some(follows) = self.follows {
            message = message.field_unchecked("follows", |out| write_int(out, u32::from(follows).into()));
        }
        if self.log_range.is_some_and(|log_range| log_range.is_partial) {
            message = message.field("partial", true);
        }
        if let Some(Route { hub, beat, hops }) = self.route {
            message = message.field("hub", (hub.index(), beat, hops));
        }
        if self.mode == Mode::Direct {
            message = message.field("direct", true);
        }
        if let Some(round_trip) = self.round_trip {
            message = message.field("round_trip", round_trip.0);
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

    /// Appends a digest of all operations in the log.
    pub(super) fn digest(mut self, log: &Log) {
        for (origin_index, numbers) in log.held().iter() {
            self.entry(log.origin(origin_index), numbers.watermark());
            for range in numbers.above() {
                self.number(range.start);
                self.number(range.end);
            }
            self.out.push(b']');
        }
    }

    /// Appends the sequence number of each origin, omitting zeros.
    pub(super) fn numbers(mut self, log: &Log, numbers: &[u32]) {
        for (origin_index, number) in (0..).zip(numbers).filter(|(_, number)| **number > 0) {
            self.entry(log.origin(origin_index), *number);
            self.out.push(b']');
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::log::Label;
    use crate::gossip::runs::RunWriter;
    use crate::wire::{PADDING, Reader};

    /// The sender's incarnation, and the time at which it sends.
    const STARTED: u64 = 1_763_838_000_000_000;
    const NOW: Time = Time::from_millis(5);
    const AT: u64 = STARTED + 5_000;

    /// Encodes a message, decodes it again, and passes the result to `read`.
    fn sent<R>(fields: impl FnOnce(Line<'_>), read: impl FnOnce(Message<'_>) -> R) -> R {
        let mut line = Vec::new();
        let message = Line::begin(&mut line, b"{\"src\":\"n1\",\"dest\":\"", b"n0", "gossip");
        fields(message);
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
        let [own, other] = origins.map(|origin| log.intern(origin));
        for (origin_index, first, texts) in [(own, 1, &["1", "\"b\""][..]), (other, 4, &["[3]"]), (own, 3, &["4"])] {
            log.insert((origin_index, first), None, texts.iter().map(|text| text.as_bytes()));
        }
        sent(
            |line| {
                let mut writer = RunWriter::default();
                let line = line
                    .field_unchecked("ops", |text| {
                        assert_eq!(writer.write(text, &log, std::iter::once(0..4), None), None);
                    })
                    .field_unchecked("have", |text| ListWriter::begin(text, STARTED).digest(&log))
                    .field_unchecked("stable", |text| {
                        ListWriter::begin(text, STARTED).numbers(&log, &[7, 8]);
                    });
                Header::default().write(line, STARTED, NOW, &mut writer.labels);
            },
            |message| {
                let mut operations = message.operations();
                let runs = message.labels().map(|Label { origin, first, count }| {
                    (origin, first, operations.by_ref().take(count as usize).map(|json| format!("{json:?}")).collect())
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
            uses_stability: true,
            ack: Some(Ack {
                incarnation: STARTED - 7,
                age: 900,
                hold: Duration::from_micros(30),
                have: 800,
                stable: 5,
            }),
            follows: Some(Peer::at(0)),
            route: Some(Route { hub: Peer::at(2), beat: 70, hops: 2 }),
            next: Some((Micros(3_000), Micros(50_000))),
            waited: Some(Micros(9)),
            wants_reply: true,
            round_trip: Some(Duration::MAX.into()),
            mode: Mode::Direct,
            log_range: Some(LogRange { after: 3, end: 4, stable: 2, is_partial: true }),
        };
        sent(|line| header.write(line, STARTED, NOW, &mut Vec::new()), |message| assert_eq!(message.header, header));
        sent(
            |line| {
                Header { follows: Some(Peer::at(1)), ..Header::default() }.write(line, STARTED, NOW, &mut Vec::new());
            },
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
