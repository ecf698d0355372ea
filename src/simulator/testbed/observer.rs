//! The interface through which progress displays and other callers observe a running test.

use gossip_gloomers_checker::history::Op;
use gossip_gloomers_runtime::time::Duration;

use crate::cluster::OutputTail;
use crate::network::Muted;
use crate::scenario::ScenarioStep;

/// A phase of a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Phase {
    /// The nodes start and reply to `init`.
    Starting,
    /// Clients send the workload's setup request, such as `topology`.
    SettingUp,
    /// Clients invoke operations until the time limit, then wait for the outstanding ones to complete.
    Main,
    /// All faults are healed, and the clients stay idle while the nodes recover.
    Recovering,
    /// Clients invoke the final operations, such as the final reads.
    Final,
    /// The results are collected and the nodes are killed.
    Ending,
    /// The history is complete, and the nodes are checked for agreement, progress and floods. This precedes `Ending`.
    Observing,
}

/// Describes a phase for a progress display.
pub const fn phase_name(phase: Phase) -> &'static str {
    match phase {
        Phase::Starting => "starting the nodes",
        Phase::SettingUp => "setting up",
        Phase::Main => "running operations",
        Phase::Recovering => "waiting for 10 s of recovery",
        Phase::Final => "running final operations",
        Phase::Observing => "checking the nodes after the test",
        Phase::Ending => "stopping the nodes",
    }
}

/// The state of a test that is suspended at a breakpoint.
#[derive(Debug)]
pub struct TestSnapshot {
    /// The current time, measured from the start of the history.
    pub at: Duration,
    /// A description of each node's state.
    pub states: Vec<String>,
    /// The messages in flight to nodes and services, each with its due time, earliest first. A held message has none.
    pub in_flight: Vec<(Option<Duration>, String)>,
}

/// How to continue from a breakpoint.
#[derive(Debug, Clone, PartialEq)]
pub enum Resume {
    /// Run until the given time, or to the end of the test if there is none.
    Until(Option<Duration>),
    /// Run until the next event.
    Step,
    /// Execute a scenario step and stay at the breakpoint.
    Do(ScenarioStep),
    /// Stop the test.
    End,
}

/// An observer that is notified of the events of a running test, and can suspend or stop the test.
pub trait Watch {
    /// Called when the test enters a phase.
    fn on_phase(&mut self, _phase: Phase) {}
    /// Called when an operation is appended to the history.
    fn on_op(&mut self, _op: &Op) {}
    /// Called when a node prints an invalid line, after which its output is ignored.
    fn on_muted(&mut self, _muted: &Muted) {}
    /// Called when a node exits or crashes without having been killed by the nemesis.
    fn on_death(&mut self, _node: &str, _status: &str, _output: &OutputTail) {}
    /// Returns the time of the first breakpoint, at which [`Watch::on_stop`] is called.
    fn first_stop(&self) -> Option<Duration> {
        None
    }
    /// Called at a breakpoint, and called again for as long as the returned value does not resume the test.
    fn on_stop(&mut self, _snapshot: &TestSnapshot) -> Resume {
        Resume::Until(None)
    }
    /// Called with the reply to a request that was sent by the scenario or from the interactive prompt.
    fn on_answer(&mut self, _node: &str, _reply: &str) {}
    /// Returns whether the test should be aborted now, for example after Ctrl-C.
    fn is_interrupted(&self) -> bool {
        false
    }
    /// Returns the amount of work after which the test is stopped, in the units of
    /// [`Cluster::work`](crate::cluster::Cluster::work).
    fn work_limit(&self) -> Option<u64> {
        None
    }
    /// Returns whether the user has asked for this very test. Only such a test prints the line about a storm.
    fn is_users_test(&self) -> bool {
        false
    }
    /// Returns whether to call [`Watch::on_message`] for sent messages and for received messages, in that order.
    fn follows_messages(&self) -> (bool, bool) {
        (false, false)
    }
    /// Called with a log line when a message is sent or received.
    fn on_message(&mut self, _line: &str) {}
}

/// An observer that ignores all events.
#[derive(Debug, Default)]
pub struct Unwatched;

impl Watch for Unwatched {}
