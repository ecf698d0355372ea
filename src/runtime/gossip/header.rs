//! The fixed-size fields of a message, and their encoding. `message.rs` describes the format.

use super::log::{FIRST_INCARNATION, POSITIONS_END, Position};
use super::mode::Mode;
use super::packed::{Packed, pack, pack_relative};
use super::route::Route;
use super::timing::MAX_STALENESS;
use crate::node::Peer;
use crate::time::{Duration, Time};
use crate::wire::{Line, write_int};

/// The flags for the optional parts of `meta`.
const HAS_ACK: u64 = 1;
const HAS_LOG_RANGE: u64 = 2;
const HAS_STABLE: u64 = 4;
const HAS_SCHEDULE: u64 = 8;
const HAS_WAITED: u64 = 16;
/// The flag for [`Header::uses_stability`], which has no part of its own.
const USES_STABILITY: u64 = 32;

const NANOS_PER_MICRO: u64 = 1000;

/// A duration of at most [`MAX_STALENESS`]. It takes a quarter of the space of a `Duration`, which matters because
/// every request of a node is as large as a [`Message`](super::Message).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Micros(u32);

impl Micros {
    pub(super) fn new(micros: u64) -> Self {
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
    /// The age in the receiver's latest message, echoed to measure the round trip, or [`Self::NOTHING_ECHOED`].
    pub age: u64,
    /// The time since that message arrived.
    pub hold: Duration,
    /// The sender holds the receiver's log below this position.
    pub held_end: Position,
    /// The sender knows that the receiver's log is stable below this position.
    pub stable_end: Position,
}

impl Ack {
    /// The age in the acknowledgment of a sender that has received no message from this incarnation.
    pub(super) const NOTHING_ECHOED: u64 = 0;

    /// Returns when the receiver sent the echoed message. Returns `None` if nothing is echoed, or if that time lies in
    /// the future, which no correct peer would claim.
    pub(super) fn echoed_time(&self, now: Time) -> Option<Time> {
        let sent_at = Time::from_nanos(self.age.saturating_mul(NANOS_PER_MICRO));
        if self.age == Self::NOTHING_ECHOED || sent_at > now { None } else { Some(sent_at) }
    }

    /// Reads an acknowledgment without its stable position, which is in a later part of `meta`.
    #[inline]
    fn unpack(meta: &mut Packed<'_>, sender_incarnation: u64) -> Option<Self> {
        let incarnation = meta.relative(sender_incarnation)?;
        let age = meta.number()?;
        let hold = Duration::from_micros(meta.number()?);
        let held_end = position(meta.number()?)?;
        Some(Self { incarnation, age, hold, held_end, stable_end: 0 })
    }
}

/// The slots that a parent offers to a follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Schedule {
    /// The time until the follower's operations are due at the parent.
    pub due_in: Micros,
    /// The time between two slots. Zero tells the follower to send at once.
    pub period: Micros,
}

/// The range of the sender's log that a message covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LogRange {
    /// The start of the range. The message assumes that the receiver holds everything before it.
    pub start: Position,
    /// The end of the range, exclusive.
    pub end: Position,
    /// All nodes hold the log below this position. Zero if the message carries no stability information.
    pub stable_end: Position,
    /// Whether the range ends early because the remaining operations did not fit.
    pub is_partial: bool,
}

impl LogRange {
    /// Reads a range without its stable position, which is in a later part of `meta`.
    #[inline]
    fn unpack(meta: &mut Packed<'_>, is_partial: bool) -> Option<Self> {
        let start = position(meta.number()?)?;
        let length = position(meta.number()?)?;
        let end = position((start + length).into())?;
        Some(Self { start, end, stable_end: 0, is_partial })
    }
}

/// The fixed-size fields of a message.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    pub ack: Option<Ack>,
    pub log_range: Option<LogRange>,
    pub follows: Option<Peer>,
    /// The sender's route to its hub, if the sender is not a hub itself.
    pub route: Option<Route>,
    /// Present exactly if the sender takes the receiver for its follower.
    pub schedule: Option<Schedule>,
    /// The mode that the receiving follower should adopt. Meaningful only together with `schedule`.
    pub mode: Mode,
    /// The network's round trip, if the receiving follower would otherwise time out too early.
    pub round_trip: Option<Micros>,
    /// How long the oldest operation in the message waited at the sender. Absent if the operations have already
    /// been sent directly to all nodes.
    pub waited: Option<Micros>,
    /// Whether the message is a ping, which requests an immediate reply.
    pub is_ping: bool,
    /// Whether the cluster relies on [causal stability](super::stability), as far as the sender knows.
    pub uses_stability: bool,
}

impl Header {
    /// Returns the length of the sender's log, if the message covers that log to its end.
    pub(super) fn log_length(&self) -> Option<Position> {
        let log_range = self.log_range?;
        if log_range.is_partial { None } else { Some(log_range.end) }
    }

    /// Completes this header with the fields in `meta` that precede the labels, and returns the sender's incarnation.
    /// `at` and `is_partial` are the message's JSON fields of those names.
    ///
    /// Returns `None` if `meta` is invalid. The header is then only partly filled, and must be discarded.
    pub(super) fn unpack(&mut self, meta: &mut Packed<'_>, at: u64, is_partial: bool) -> Option<u64> {
        let flags = meta.number()?;
        let has = |flag: u64| flags & flag != 0;
        self.uses_stability = has(USES_STABILITY);

        // An incarnation is the time at which its process started.
        let sender_age = meta.number()?;
        let sender_incarnation = at.checked_sub(sender_age).filter(|started| *started >= FIRST_INCARNATION)?;

        // The optional parts follow in the order in which `pack` writes them.
        if has(HAS_ACK) {
            self.ack = Some(Ack::unpack(meta, sender_incarnation)?);
        }
        if has(HAS_LOG_RANGE) {
            self.log_range = Some(LogRange::unpack(meta, is_partial)?);
        }

        // The stable positions are rare, so they are a part of their own, which completes the two parts above.
        if has(HAS_STABLE) {
            let acked_stable_end = position(meta.number()?)?;
            let announced_stable_end = position(meta.number()?)?;
            if let Some(ack) = &mut self.ack {
                ack.stable_end = acked_stable_end;
            }
            if let Some(log_range) = &mut self.log_range {
                log_range.stable_end = announced_stable_end;
            }
        }

        if has(HAS_SCHEDULE) {
            let due_in = Micros::new(meta.number()?);
            let period = Micros::new(meta.number()?);
            self.schedule = Some(Schedule { due_in, period });
        }
        if has(HAS_WAITED) {
            self.waited = Some(Micros::new(meta.number()?));
        }
        Some(sender_incarnation)
    }

    /// Appends the fields that [`Self::unpack`] reads: the flags, the sender's `age` in microseconds, and then each
    /// part that is present.
    fn pack(&self, out: &mut Vec<u8>, sender_incarnation: u64, age: u64) {
        let acked_stable_end = self.ack.map_or(0, |ack| ack.stable_end);
        let announced_stable_end = self.log_range.map_or(0, |log_range| log_range.stable_end);
        let has_stable = acked_stable_end > 0 || announced_stable_end > 0;

        let flag_if = |flag: u64, is_set: bool| if is_set { flag } else { 0 };
        let flags = flag_if(HAS_ACK, self.ack.is_some())
            | flag_if(HAS_LOG_RANGE, self.log_range.is_some())
            | flag_if(HAS_STABLE, has_stable)
            | flag_if(HAS_SCHEDULE, self.schedule.is_some())
            | flag_if(HAS_WAITED, self.waited.is_some())
            | flag_if(USES_STABILITY, self.uses_stability);
        pack(out, flags);
        pack(out, age);

        if let Some(ack) = self.ack {
            pack_relative(out, ack.incarnation, sender_incarnation);
            pack(out, ack.age);
            pack(out, micros(ack.hold));
            pack(out, ack.held_end.into());
        }
        if let Some(LogRange { start, end, .. }) = self.log_range {
            pack(out, start.into());
            pack(out, (end - start).into());
        }
        if has_stable {
            pack(out, acked_stable_end.into());
            pack(out, announced_stable_end.into());
        }
        if let Some(Schedule { due_in, period }) = self.schedule {
            pack(out, due_in.0.into());
            pack(out, period.0.into());
        }
        if let Some(waited) = self.waited {
            pack(out, waited.0.into());
        }
    }

    /// Appends the header and ends the message. The common fields are packed into `meta`, followed by the `labels` of
    /// the message's operations, which are moved there. Each rare field gets a JSON key, and only if it is set.
    pub(super) fn write(&self, message: Line<'_>, incarnation: u64, now: Time, labels: &mut Vec<u8>) {
        // An incarnation is the wall-clock time at which its process started, so the sum is the sender's clock.
        let age_micros = now.as_nanos() / NANOS_PER_MICRO;
        let mut message = message.field_unchecked("at", |out| write_int(out, incarnation + age_micros));
        message = message.field_unchecked("meta", |out| {
            out.push(b'"');
            // Packed numbers need no escapes.
            self.pack(out, incarnation, age_micros);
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
            // A route is named after the hub that it leads to.
            message = message.field("hub", (hub.index(), beat, hops));
        }
        if self.mode == Mode::Direct {
            message = message.field("direct", true);
        }
        if let Some(round_trip) = self.round_trip {
            message = message.field("round_trip", round_trip.0);
        }
        if self.is_ping {
            // This key marks a ping.
            message = message.field("answer", true);
        }
        message.end();
    }
}

/// Converts a duration to microseconds, saturating on overflow.
fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Converts an untrusted number to a position, unless it is too large.
fn position(number: u64) -> Option<Position> {
    if number < POSITIONS_END { number.try_into().ok() } else { None }
}
