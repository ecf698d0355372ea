//! The actions of tasks. A task cannot borrow the outbox, so its actions are queued until it waits.

use std::ops::Range;

use crate::node::{Peer, ReplyTo, Target};
use crate::outbox::{Policy, Quota};
use crate::time::Duration;
use crate::wire::Body;
use crate::wire::sites::Site;

/// Identifies one call or sleep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ticket {
    /// The index of the slot for the result.
    pub(super) slot: usize,
    /// The number of calls and sleeps that have used the slot before.
    pub(super) generation: u64,
}

/// Whether a call is retransmitted.
#[derive(Clone, Copy)]
pub(super) enum Attempts {
    One { timeout: Duration },
    Several(Policy, Quota),
}

/// A call that a task has started.
pub(super) struct Call {
    pub(super) to: Target,
    pub(super) attempts: Attempts,
    pub(super) ticket: Ticket,
    /// `None` if the body could not be serialized.
    pub(super) body: Option<Body>,
    pub(super) site: Site,
}

/// An action. A plain tag is cheaper to match than one that the compiler hides in a field.
#[repr(u8)]
pub(super) enum Command {
    Reply(ReplyTo, Body, Site),
    /// Gives up a request, so that the process does not wait for its reply at the end of the input.
    Abandon(ReplyTo),
    Send(Peer, Body, Site),
    Call(Call),
    Sleep(Duration, Ticket),
    Persist(Range<usize>),
    PersistSnapshot(Range<usize>),
    Fact(Range<usize>, Site),
}

impl Command {
    /// Returns whether the command sends a message or a call to a peer. A reply does not count.
    pub(super) const fn is_for_peer(&self) -> bool {
        matches!(self, Self::Send(..) | Self::Call(Call { to: Target::Peer(_), .. }))
    }
}

#[derive(Default)]
pub(super) struct Commands {
    pub(super) list: Vec<Command>,
    /// The bodies, records and facts that the commands refer to.
    pub(super) bytes: Vec<u8>,
    /// Unused buffers for the responses to forwarded requests.
    pub(super) spare: Vec<Vec<u8>>,
}

impl Commands {
    /// Appends bytes with `write`, and returns their position.
    pub(super) fn store(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Range<usize> {
        let start = self.bytes.len();
        write(&mut self.bytes);
        start..self.bytes.len()
    }
}
