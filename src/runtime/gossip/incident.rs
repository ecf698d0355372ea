//! The log records that explain why an operation was late. `docs/nodes.md` shows how to read them.
//!
//! An incident holds only numbers and references. Its text is made only if the log level asks for it.

use std::fmt::{self, Display, Formatter};

use super::log::Log;
use super::mode::Mode;
use crate::intervals::Intervals;
use crate::logging as log;
use crate::node::Peer;
use crate::time::{Duration, Time};

/// A record lists at most this many operations.
const MAX_LISTED: usize = 10;

/// A record shows at most this many bytes of each operation.
const MAX_SHOWN_BYTES: usize = 40;

/// Something unusual that a replica notices about a peer.
#[derive(Debug, Clone, Copy)]
pub(super) enum Incident<'a> {
    /// A message from the peer has arrived before an earlier one.
    Gap,
    /// The peer's acknowledgment leaves out an older message.
    Loss(Unacknowledged<'a>),
    Timeout(Unacknowledged<'a>),
    Suspected,
    TrustedAgain(Unacknowledged<'a>),
    Restarted,
    /// The cluster uses stability, and the peer is not [confirmed](super::peer::Confirmation).
    Unconfirmed,
    /// The peer's digest lists operations that this replica is missing.
    DigestHasMore,
    /// The peer's digest lacks operations that this replica holds.
    DigestLacks(Unacknowledged<'a>),
}

impl Incident<'_> {
    /// Logs an incident on the link to `peer`.
    #[cold]
    pub(super) fn log(self, peer: Peer, now: Time) {
        log::debug!("{}: node {} {self}", Uptime(now), peer.index());
    }
}

impl Display for Incident<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gap => write!(f, "sent a message that is lost or was overtaken"),
            Self::Loss(operations) => write!(f, "has missed a message{operations}"),
            Self::Timeout(operations) => write!(f, "timed out{operations}"),
            Self::Suspected => write!(f, "is suspected, because it has stopped acknowledging messages"),
            Self::TrustedAgain(operations) => write!(f, "is reachable{operations}"),
            Self::Restarted => write!(f, "has restarted"),
            Self::Unconfirmed => {
                write!(f, "has not heard from this process recently enough, so its operations must wait")
            }
            Self::DigestHasMore => write!(f, "sent a digest with operations that this node is missing"),
            Self::DigestLacks(operations) => write!(f, "sent a digest that lacks operations{operations}"),
        }
    }
}

/// A change in how a replica spreads operations.
#[derive(Debug, Clone, Copy)]
pub(super) enum Decision {
    Follow(Peer),
    BecomeHub,
    ChangeMode(Mode),
    RepeatOperations,
    /// A follower's oldest operation has `waited` for its slot and lost `delay` in transit.
    ExtraRound {
        waited: Duration,
        delay: Duration,
        starts_in: Duration,
    },
    OfferSlots {
        period: Duration,
    },
    WithdrawSlots {
        period: Duration,
        spread: Duration,
    },
}

impl Decision {
    /// Logs a change of parent or mode at the level `info`, and any other decision at the level `debug`.
    #[cold]
    pub(super) fn log(self, now: Time) {
        if matches!(self, Self::Follow(_) | Self::BecomeHub | Self::ChangeMode(_)) {
            log::info!("{}: {self}", Uptime(now));
        } else {
            log::debug!("{}: {self}", Uptime(now));
        }
    }
}

impl Display for Decision {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Follow(parent) => write!(f, "following node {}", parent.index()),
            Self::BecomeHub => write!(f, "became a hub"),
            Self::ChangeMode(mode) => write!(f, "changed to mode {mode:?}"),
            Self::RepeatOperations => {
                write!(f, "the network seems lossy, so messages repeat unacknowledged operations")
            }
            Self::ExtraRound { waited, delay, starts_in } => write!(
                f,
                "extra round in {} ms for a late operation, which waited {} ms at a follower and lost {} ms in transit",
                starts_in.as_millis(),
                waited.as_millis(),
                delay.as_millis()
            ),
            Self::OfferSlots { period } => write!(f, "offering slots; the period is {} ms", period.as_millis()),
            Self::WithdrawSlots { period, spread } => write!(
                f,
                "slots are withdrawn; the period is {} ms, and round trips vary by {} ms",
                period.as_millis(),
                spread.as_millis()
            ),
        }
    }
}

/// The operations that a peer is not known to hold. They are displayed as the end of a record, if there are any.
#[derive(Debug, Clone, Copy)]
pub(super) struct Unacknowledged<'a> {
    pub log: &'a Log,
    /// The positions of the operations that the peer is known to hold.
    pub held: &'a Intervals,
}

impl Display for Unacknowledged<'_> {
    /// Lists the oldest [`MAX_LISTED`] operations, and counts the rest.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let ranges = || self.held.gaps(0, self.log.end());

        let mut separator = "; unacknowledged: ";
        for position in ranges().flatten().take(MAX_LISTED) {
            f.write_str(separator)?;
            write_abridged(f, self.log.text(position))?;
            separator = ", ";
        }

        let count: usize = ranges().map(|range| range.len()).sum();
        if count > MAX_LISTED {
            write!(f, " and {} more", count - MAX_LISTED)?;
        }
        Ok(())
    }
}

/// Writes an operation, or the start of a long one.
fn write_abridged(f: &mut Formatter<'_>, operation: &[u8]) -> fmt::Result {
    let start = &operation[..operation.len().min(MAX_SHOWN_BYTES)];
    // The cut may have split a character.
    let shown = start.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let ellipsis = if shown.len() < operation.len() { "..." } else { "" };
    write!(f, "{shown}{ellipsis}")
}

/// The time since the process started. The logger of a node's process adds no time of its own.
struct Uptime(Time);

impl Display for Uptime {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "uptime {:.3} s", self.0.since(Time::ZERO).as_secs_f64())
    }
}
