//! Runs a simulation a second time, and finds the first difference between the two runs.

use std::sync::mpsc::{self, RecvTimeoutError, SyncSender, TrySendError};
use std::thread;

use gossip_gloomers_checker::history::{History, Op};
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::runtime_log::capture;
use gossip_gloomers_simulator::network::{Counts, EmbeddedList, Journal, MessageRecord};
use gossip_gloomers_simulator::runner::{HostResources, Outcome, TestConfig, Watch, execute};

/// The real time for which a report waits for the next step of a second run. A step takes microseconds, unless a node
/// waits for a lock that the thread that prints the report holds. No verdict depends on this limit.
pub(super) const MAX_STALL: Duration = Duration::from_secs(5);

/// The stack size for a second run, in bytes. The first run may have had a main thread's 8 MiB or more.
const STACK_SIZE: usize = 64 << 20;

/// The result of a second run.
pub(super) enum SecondRun {
    Same,
    Differs(Difference),
    /// The run made no progress for [`MAX_STALL`].
    Stalled,
    /// The run's thread could not be started.
    NotStarted(std::io::Error),
}

/// The first difference between two runs.
pub(super) enum Difference {
    /// The message of each run; `None` if a run had no further message.
    Message(Box<[Option<OwnedMessage>; 2]>),
    /// The recorded messages are the same, but the histories or the message counts are not.
    Totals,
    /// Only the second run ended with this error.
    Error(String),
    /// Only the second run panicked.
    Panic,
}

/// A message that, unlike a [`MessageRecord`], can be moved to another thread.
#[derive(Clone, PartialEq)]
pub(super) struct OwnedMessage {
    pub(super) sent: Duration,
    pub(super) src: String,
    pub(super) dest: String,
    body: String,
    list: Option<Box<EmbeddedList>>,
}

impl OwnedMessage {
    fn of(record: &MessageRecord, journal: &Journal) -> Self {
        Self {
            sent: record.sent.since(journal.zero()),
            src: record.src.to_string(),
            dest: record.dest.to_string(),
            body: record.body.to_string(),
            list: record.array.clone(),
        }
    }

    /// Returns the whole body, including the list that the journal stores separately.
    pub(super) fn body(&self) -> String {
        match &self.list {
            Some(list) => list.reinsert(&self.body, list.original_length(&self.body)),
            None => self.body.clone(),
        }
    }
}

/// The parts of a run with which a second run is compared.
pub(super) struct FirstRun {
    config: TestConfig,
    messages: Vec<OwnedMessage>,
    ops: Vec<Op>,
    counts: Counts,
}

impl FirstRun {
    pub(super) fn new(config: &TestConfig, journal: &Journal, history: &History, counts: Counts) -> Self {
        let messages = journal.records().iter().map(|record| OwnedMessage::of(record, journal)).collect();
        Self { config: config.clone(), messages, ops: history.ops().to_vec(), counts }
    }

    /// Repeats the run on this thread.
    pub(super) fn repeat(&self, mut watch: impl Watch) -> SecondRun {
        // The observer is dropped with the run, so that a long comparison does not count as a stall.
        let run = move || execute(&self.config, &HostResources::default(), &mut watch);
        let difference = match capture(&self.config.nodes, None, run).result {
            Ok(Ok(second)) => self.first_difference(&second),
            Ok(Err(error)) => Some(Difference::Error(error.to_string())),
            Err(_panic_payload) => Some(Difference::Panic),
        };
        difference.map_or(SecondRun::Same, SecondRun::Differs)
    }

    /// Repeats the run on another thread, which is safe while a report is being formatted. A failed `assert!` formats
    /// its message during its panic, so a node's panic on this thread would abort the process. This thread may also
    /// hold a lock that the nodes need.
    pub(super) fn repeat_on_another_thread(self) -> SecondRun {
        let (sender, steps) = mpsc::sync_channel(1);
        let builder = thread::Builder::new().name("second run".to_owned()).stack_size(STACK_SIZE);
        let thread = match builder.spawn(move || self.repeat(Heartbeat(sender))) {
            Ok(thread) => thread,
            Err(error) => return SecondRun::NotStarted(error),
        };

        // The run signals each step, and drops the sender when it ends.
        loop {
            match steps.recv_timeout(MAX_STALL) {
                Ok(()) => {}
                Err(RecvTimeoutError::Timeout) => return SecondRun::Stalled,
                Err(RecvTimeoutError::Disconnected) => return thread.join().expect("the nodes' panics are caught"),
            }
        }
    }

    /// Returns the first difference between this run and the `second`.
    fn first_difference(&self, second: &Outcome) -> Option<Difference> {
        if let Some(error) = &second.aborted_by {
            return Some(Difference::Error(error.to_string()));
        }

        let records = second.journal.records();
        for index in 0..self.messages.len().max(records.len()) {
            let original = self.messages.get(index);
            let repeated = records.get(index).map(|record| OwnedMessage::of(record, &second.journal));
            if original != repeated.as_ref() {
                return Some(Difference::Message(Box::new([original.cloned(), repeated])));
            }
        }

        if self.ops != second.history.ops() || self.counts != second.counts {
            return Some(Difference::Totals);
        }
        None
    }
}

/// Signals each step of a run, and stops the run once nobody waits for it.
struct Heartbeat(SyncSender<()>);

impl Watch for Heartbeat {
    /// Also sends the heartbeat, because the runner polls this method at each step.
    fn is_interrupted(&self) -> bool {
        self.0.try_send(()) == Err(TrySendError::Disconnected(()))
    }
}
