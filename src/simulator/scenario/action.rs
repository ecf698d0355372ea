//! The actions that the steps of a scenario perform.

use super::aim::AimedFault;
use crate::cluster::Switch;
use crate::nemesis::{Fault, FaultTransition, NemesisAction};
use crate::network::{Link, MessageFault};

/// An action that a scenario performs during a test.
#[derive(Debug, Clone, PartialEq)]
pub enum ScenarioAction {
    /// Starts or ends a fault.
    Fault(NemesisAction),
    /// Starts a fault on the nodes that have certain roles at that time. A run records it as a plain fault.
    Aimed(AimedFault),
    /// Applies a fault to a single message.
    Message {
        /// The message's link. The indices of services follow those of the nodes.
        link: Link,
        /// The message on that link.
        choice: MessageChoice,
        /// The fault to apply to the message.
        message_fault: MessageFault,
    },
    /// Sets the drop probability for all later messages between servers.
    Loss(f64),
    /// Sends a request from an extra client. The request is not recorded in the history.
    Send {
        /// The index of the receiving node.
        node: usize,
        /// The request body, a JSON object.
        body: String,
    },
    /// Has a built-in client perform an operation, as soon as that client is free.
    Invoke {
        /// The index of the node that the client is bound to.
        node: usize,
        /// The index of the client among those of the node. `None` means any client that is free.
        client: Option<usize>,
        /// The operation, as a JSON object in one of the workload's [forms](crate::workload::forms).
        request: String,
    },
    /// Gives a client program a turn, as soon as it is idle.
    Turn {
        /// The index of the client.
        client: usize,
        /// The seed from which the client chooses its operations.
        seed: u32,
    },
    /// Suspends the next thread of a node that reaches an instruction.
    Preempt {
        /// The index of the node.
        node: usize,
        switch: Switch,
    },
    /// Does nothing. The main phase lasts at least until this step.
    Wait,
}

/// One message on a link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MessageChoice {
    /// The first message after the step.
    Next,
    /// The message at this position among all messages on the link, counted from 1, regardless of the step's time.
    Position(u32),
    /// The message at this position, counted from 1, among those that have this type and are sent from the step's time.
    OfType(String, u32),
}

impl ScenarioAction {
    pub const fn is_replay(&self) -> bool {
        matches!(self, Self::Message { message_fault: MessageFault::ReplayedAfter(_), .. })
    }

    /// Returns the fault that this action starts or ends.
    pub const fn fault(&self) -> Option<Fault> {
        match self {
            Self::Fault(action) => Some(action.transition.fault()),
            Self::Aimed(aimed) => Some(aimed.fault),
            Self::Message { .. }
            | Self::Loss(_)
            | Self::Send { .. }
            | Self::Invoke { .. }
            | Self::Turn { .. }
            | Self::Preempt { .. }
            | Self::Wait => None,
        }
    }

    /// Returns whether the action takes the place of one of the generator's operations.
    pub const fn is_operation(&self) -> bool {
        matches!(self, Self::Invoke { .. } | Self::Turn { .. })
    }

    /// Returns the number of client programs that a test with this many nodes needs for the action.
    pub fn needed_clients(&self, nodes: usize) -> usize {
        match self {
            Self::Fault(action) => action.effect.needed_clients(nodes),
            Self::Aimed(aimed) => aimed.needed_clients,
            Self::Message { .. }
            | Self::Loss(_)
            | Self::Send { .. }
            | Self::Invoke { .. }
            | Self::Turn { .. }
            | Self::Preempt { .. }
            | Self::Wait => 0,
        }
    }

    /// Returns whether the action starts a fault of this kind.
    pub fn begins(&self, fault: Fault) -> bool {
        matches!(self, Self::Fault(action) if action.transition == FaultTransition::Begins(fault))
            || matches!(self, Self::Aimed(aimed) if aimed.fault == fault)
    }

    /// Returns whether the action suspends a thread.
    pub(crate) const fn is_preemption(&self) -> bool {
        matches!(self, Self::Preempt { .. })
    }

    /// Returns whether the action starts or ends a fault of any kind.
    pub const fn is_fault(&self) -> bool {
        matches!(self, Self::Fault(_) | Self::Aimed(_) | Self::Message { .. } | Self::Loss(_) | Self::Preempt { .. })
    }

    /// Returns whether the action happens at its step's time, so that the main phase must last until then. The other
    /// actions wait for their message in any phase.
    pub const fn is_timed(&self) -> bool {
        !matches!(self, Self::Message { choice: MessageChoice::Position(_) | MessageChoice::OfType(..), .. })
    }
}
