//! Closes the records of a testbed and hands them over. The nodes keep running for the checks after the history.

use std::mem;
use std::rc::Rc;

use gossip_gloomers_checker::history::History;

use super::lateness::Lateness;
use super::operation_errors::OperationErrors;
use super::recording::Recording;
use super::remark::Remark;
use super::staleness::StaleReader;
use super::{Crash, Testbed};
use crate::cluster::crash_output::excerpt;
use crate::network::{Counts, CrashRecord, Journal, Muted, TrailingText};

/// The records of a testbed at the end of the history. The outcome of the test has fields of the same names.
pub(crate) struct TestbedRecords {
    pub(crate) history: History,
    pub(crate) errors: OperationErrors,
    pub(crate) recording: Recording,
    pub(crate) journal: Journal,
    pub(crate) counts: Counts,
    pub(crate) crashes: Vec<Crash>,
    pub(crate) is_exact: bool,
    /// The remarks of the cluster and the network.
    pub(crate) remarks: Vec<Remark>,
    pub(crate) lateness: Lateness,
    pub(crate) muted: Vec<Muted>,
    pub(crate) trailing_text: Vec<TrailingText>,
    pub(crate) repeated_init_ok: Option<String>,
    pub(crate) stale_readers: Vec<StaleReader>,
}

impl Testbed<'_> {
    /// Closes the history and the journal, and returns the records. The observer sees no later operation or message.
    pub(crate) fn close(&mut self) -> TestbedRecords {
        let crashes = self.crashes();
        let is_exact = self.config.virtual_time && self.router.cluster.is_exact();
        let mut remarks = self.router.remarks();
        if is_exact && self.config.has_programs() {
            remarks.insert(0, Remark::Exact);
        }

        self.router.stop_logging_messages();
        self.log.end_history();
        let mut recording = self.recorder.close(self.elapsed());
        recording.switches = self.router.cluster.switches().to_vec();
        let messages = self.router.network.take_journal(self.zero());
        let journal = self.add_host_records(messages, &crashes);

        let network = &self.router.network;
        TestbedRecords {
            history: mem::take(&mut self.recorder.history),
            errors: mem::take(&mut self.recorder.errors),
            recording,
            journal,
            counts: network.counts(),
            crashes,
            is_exact,
            remarks,
            lateness: self.router.lateness.clone(),
            muted: network.muted().to_vec(),
            trailing_text: network.unread().to_vec(),
            repeated_init_ok: network.init_replies.repeated_by.clone(),
            stale_readers: self.stale_readers(),
        }
    }

    fn stale_readers(&self) -> Vec<StaleReader> {
        self.router.services.stale_reads().map(|(node, read)| StaleReader::of(node, read, self.zero())).collect()
    }

    /// Returns whether any program sent data over a socket. This is known only after [`Self::close`].
    pub(crate) const fn has_socket_traffic(&self) -> bool {
        !self.transfers.is_empty()
    }

    /// Records the further messages in a sequel of the closed `journal`.
    pub(crate) fn continue_journal(&mut self, journal: &Journal) {
        self.router.network.continue_journal(journal);
    }

    /// Extends the closed `journal` by its sequel, and by the logs and the `crashes` of that time.
    pub(crate) fn complete_journal(&mut self, mut journal: Journal, crashes: &[Crash]) -> Journal {
        journal.append(self.router.network.take_journal(self.zero()));
        self.add_host_records(journal, crashes)
    }

    /// Gives a journal the records that the network lacks: the crashes, and all logs and socket transfers so far.
    fn add_host_records(&mut self, journal: Journal, crashes: &[Crash]) -> Journal {
        let crash_records = crashes.iter().map(|crash| self.crash_record(crash)).collect();

        let hosts = self.config.hosts();
        let mut logs = Vec::new();
        for (host, name) in hosts.iter().enumerate() {
            let stderr = self.router.cluster.stderr(host);
            if !stderr.times.is_empty() {
                logs.push((Rc::from(name.as_str()), stderr));
            }
        }

        self.transfers.extend(self.router.cluster.transfers());
        // Transfers are recorded as messages, so their IDs must follow those of the real messages.
        let first_transfer_id = self.router.network.counts().all.msg + journal.ignored_messages().len();
        journal.with_crashes(crash_records).with_stderr(logs).with_transfers(&hosts, first_transfer_id, &self.transfers)
    }

    fn crash_record(&self, crash: &Crash) -> CrashRecord {
        CrashRecord {
            at: self.zero() + crash.after,
            node: crash.node.as_str().into(),
            status: crash.status.clone(),
            stderr_excerpt: excerpt(&crash.output_tail.stderr),
        }
    }

    /// Kills all nodes and client programs.
    pub(crate) fn kill_hosts(&mut self) {
        for host in 0..self.config.hosts().len() {
            self.router.cluster.kill(host);
        }
    }
}
