//! The end of a test: closes the history and collects everything that was recorded into an [`Outcome`].

use std::rc::Rc;

use super::router::Router;
use super::{Crash, ExtendedResults, Outcome, Phase, Remark, StaleReader, Test, TestError};
use crate::cluster::Status;
use crate::cluster::crash_output::{data_races, excerpt};
use crate::nemesis::Fault;
use crate::network::CrashRecord;

impl Test<'_> {
    /// Returns the hosts that are down although the nemesis neither killed them nor gave them a disk error.
    pub(super) fn crashes(&mut self) -> Vec<Crash> {
        let mut crashes = Vec::new();
        for (node, name) in self.config.hosts().iter().enumerate() {
            if let Status::Dead(status) = self.router.cluster.status(node)
                && self.router.down.get(node) != Some(&true)
                && !self.router.cluster.has_seen_disk_error(node)
            {
                let output_tail = self.router.cluster.output_tail(node);
                let noticed = self.router.crashed_at.get(node).copied().flatten().unwrap_or(self.router.cluster.now());
                let after = noticed.since(self.recorder.zero);
                crashes.push(Crash { node: name.clone(), status, after, output_tail });
            }
        }
        crashes
    }

    /// Collects the outcome and closes the history. Later events do not appear in the history, the journal or the
    /// message counts.
    pub(super) fn close(&mut self, cut_short: Option<TestError>) -> Outcome {
        self.router.watch.on_phase(Phase::Ending);
        let crashes = self.crashes();
        let is_exact = self.config.virtual_time && self.router.cluster.is_exact();
        let mut remarks = Vec::from_iter((is_exact && self.config.has_programs()).then_some(Remark::Exact));
        let Router { cluster, network, .. } = &self.router;
        let reported = cluster.remarks().into_iter().chain(network.traces()).chain(network.spoofing_remarks());
        remarks.extend(reported.map(Remark::Reported));
        remarks.extend(self.disks.remarks());
        let death = |Crash { node, status, after, output_tail }: &Crash| CrashRecord {
            at: self.recorder.zero + *after,
            node: node.as_str().into(),
            status: status.clone(),
            stderr_excerpt: excerpt(&output_tail.stderr),
        };
        let deaths = crashes.iter().map(death).collect();
        self.router.network.log(false, false);
        self.recorder.closed = true;
        let stale = self.router.services.stale_reads();
        let outdated = stale.map(|(node, read)| StaleReader::of(node, read, self.recorder.zero)).collect();
        let hosts = self.config.hosts();
        let stderr = hosts.iter().enumerate().map(|(node, name)| {
            let written = self.router.cluster.stderr(node);
            (Rc::from(name.as_str()), written)
        });
        let stderr = stderr.filter(|(_, stderr)| !stderr.times.is_empty()).collect();
        let journal = self.router.network.take_journal(self.recorder.zero).with_crashes(deaths).with_stderr(stderr);
        let transfers = self.router.cluster.transfers();
        let messages = self.router.network.counts().all.msg + journal.ignored_messages().len();
        let journal = journal.with_transfers(&hosts, messages, &transfers);
        if self.config.nemesis.contains(&Fault::Partition)
            && journal.partitions_dropped_nothing(self.config.nodes.len())
        {
            remarks.push(Remark::PartitionsDroppedNothing);
        }
        let extended = ExtendedResults {
            seed: self.config.seed,
            virtual_time: self.config.virtual_time,
            is_exact,
            is_reproducible: is_exact && cut_short.is_none() && self.scenario.is_unchanged(&self.config.scenario),
            delivery: self.config.delivery,
            throughput: self.throughput.clone(),
            lateness: self.router.lateness.clone(),
            muted: self.router.network.muted().to_vec(),
            trailing_text: self.router.network.unread().to_vec(),
            races: data_races(journal.stderr()),
            errors: std::mem::take(&mut self.recorder.errors),
            stale_readers: outdated,
            convergence: None,
            abort_reason: cut_short.as_ref().map(ToString::to_string),
            remarks,
            sent: self.scenario.sent_bodies().map(str::to_owned).collect(),
            cause: None,
            assertions: None,
            faults: std::mem::take(&mut self.recorder.faults),
        };
        Outcome {
            aborted_by: cut_short,
            history: std::mem::take(&mut self.recorder.history),
            counts: self.router.network.counts(),
            crashes,
            journal,
            extended,
            ..Outcome::default()
        }
    }
}
