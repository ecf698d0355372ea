//! The kinds of fault that affect a single message.

use gossip_gloomers_runtime::time::Duration;
use smallvec::SmallVec;

/// A fault that affects one message between servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MessageFault {
    /// The message is dropped.
    Dropped,
    /// The message is delivered twice.
    Duplicated,
    /// The message has this latency instead of the usual one.
    Delayed(Duration),
    /// The message enters the network this much later, so that other messages overtake it.
    Postponed(Duration),
    /// A copy of the message enters the network this long after the original.
    RepeatedAfter(Duration),
    /// The same, but no partition drops the copy, as if it were already past the cut.
    ReplayedAfter(Duration),
    /// seq-kv answers the message from the state that is this many writes old, as far as its consistency allows.
    Stale(u64),
}

/// The effect of a scenario's step on a message. The journal stores these names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StepEffect {
    Dropped,
    Duplicated,
    Delayed,
    Postponed,
    /// The message is a request that seq-kv was allowed to answer from an old state.
    StaleRequest,
    /// The message is the reply to such a request, and does come from an old state.
    StaleReply,
}

impl MessageFault {
    /// Returns whether the fault gives the message a second copy.
    pub const fn copies(self) -> bool {
        matches!(self, Self::Duplicated | Self::RepeatedAfter(_) | Self::ReplayedAfter(_))
    }

    pub(super) const fn effect(self) -> StepEffect {
        match self {
            Self::Dropped => StepEffect::Dropped,
            Self::Duplicated | Self::RepeatedAfter(_) | Self::ReplayedAfter(_) => StepEffect::Duplicated,
            Self::Delayed(_) => StepEffect::Delayed,
            Self::Postponed(_) => StepEffect::Postponed,
            Self::Stale(_) => StepEffect::StaleRequest,
        }
    }

    /// Returns the name of the scenario's action that injects the fault.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Dropped => "lose",
            Self::Duplicated | Self::RepeatedAfter(_) => "repeat",
            Self::ReplayedAfter(_) => "replay",
            Self::Postponed(_) => "postpone",
            Self::Delayed(_) => "delay",
            Self::Stale(_) => "stale",
        }
    }
}

/// The faults of one message.
pub(super) type Faults = SmallVec<MessageFault, 2>;

/// Adds a fault to those of one message. It replaces the others unless `combines` is set.
pub(super) fn add(faults: &mut Faults, fault: MessageFault, combines: bool) {
    if combines {
        faults.retain(|other| *other != fault);
    } else {
        faults.clear();
    }
    faults.push(fault);
}
