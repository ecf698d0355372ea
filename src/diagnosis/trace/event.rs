//! One thing that happened in a run.

use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::MessageRecord;

#[derive(Debug)]
pub(super) struct Event<'a> {
    /// When it happened. For a message, this is when it was sent.
    pub(super) at: Time,
    pub(super) kind: EventKind<'a>,
}

#[derive(Debug)]
pub(super) enum EventKind<'a> {
    Message(&'a MessageRecord),
    /// Data that a program sent over its own socket.
    Transfer(&'a MessageRecord),
    /// A line of stderr. `is_startup` is whether the host wrote it before the test's first step.
    Log {
        host: &'a str,
        line: &'a str,
        is_startup: bool,
    },
    /// An entry of the history that no message shows, such as a timeout. `op` is the index of the invocation.
    Operation {
        hosts: [&'a str; 2],
        op: u64,
        text: String,
    },
    /// A fault, a crash, a mute or the end of a recording. It concerns every host if `hosts` is empty.
    Incident {
        hosts: Vec<String>,
        text: String,
    },
}

impl<'a> Event<'a> {
    /// Returns the record of a message or a transfer.
    pub(super) const fn record(&self) -> Option<&'a MessageRecord> {
        if let EventKind::Message(record) | EventKind::Transfer(record) = self.kind { Some(record) } else { None }
    }

    pub(super) const fn message(&self) -> Option<&'a MessageRecord> {
        if let EventKind::Message(record) = self.kind { Some(record) } else { None }
    }

    /// Returns the sender and the receiver of a message or a transfer. A log line has only a sender.
    pub(super) fn link(&self) -> Option<[&'a str; 2]> {
        match self.kind {
            EventKind::Message(record) | EventKind::Transfer(record) => Some([&record.src, &record.dest]),
            EventKind::Log { host, .. } => Some([host, ""]),
            EventKind::Operation { .. } | EventKind::Incident { .. } => None,
        }
    }

    /// Returns whether a node, a client or a service took part in the event.
    pub(super) fn concerns(&self, name: &str) -> bool {
        match &self.kind {
            EventKind::Message(record) | EventKind::Transfer(record) => &*record.src == name || &*record.dest == name,
            EventKind::Log { host, .. } => *host == name,
            EventKind::Operation { hosts, .. } => hosts.contains(&name),
            EventKind::Incident { hosts, .. } => hosts.is_empty() || hosts.iter().any(|host| host == name),
        }
    }
}
