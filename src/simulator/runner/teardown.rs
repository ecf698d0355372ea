//! The end of a test: closes the history and collects everything that was recorded into an [`Outcome`].

use std::rc::Rc;

use super::{Crash, ExtendedResults, Outcome, Remark, StaleReader, Test, TestError};
use crate::cluster::crash_output::{data_races, excerpt};
use crate::faults::ledger::Ending;
use crate::flood::FloodWatch;
use crate::network::{CrashRecord, Journal};
use crate::testbed::error::is_reproducible;
use crate::testbed::router::Router;

impl Test<'_> {
    /// Collects the outcome and closes the history. Later events change neither the history nor the message counts.
    pub(super) fn close(&mut self, cut_short: Option<TestError>, is_settled: bool) -> Outcome {
        let crashes = self.testbed.crashes();
        let is_exact = self.config.virtual_time && self.testbed.router.cluster.is_exact();
        let mut remarks = Vec::from_iter((is_exact && self.config.has_programs()).then_some(Remark::Exact));
        let Router { cluster, network, .. } = &self.testbed.router;
        let reported = cluster.remarks().into_iter().chain(network.traces()).chain(network.spoofing_remarks());
        remarks.extend(reported.map(Remark::Reported));
        remarks.extend(self.injector.remarks());
        remarks.extend(self.testbed.remark_on_stopped_nodes());
        self.testbed.router.network.log(false, false);
        self.testbed.recorder.closed = true;
        self.testbed.recorder.recording.closed_at = self.testbed.elapsed();
        let stale = self.testbed.router.services.stale_reads();
        let outdated = stale.map(|(node, read)| StaleReader::of(node, read, self.testbed.recorder.zero)).collect();
        let journal = self.testbed.router.network.take_journal(self.testbed.recorder.zero);
        let journal = self.add_host_records(journal, &crashes);
        let ending = Ending {
            remaining_steps: self.scenario.remaining_steps().collect(),
            power_failures: self.injector.power_failures(),
            has_sockets: !self.transfers.is_empty(),
        };
        let mut recording = std::mem::take(&mut self.testbed.recorder.recording);
        recording.switches = self.testbed.router.cluster.switches().to_vec();
        let (effective_faults, ineffective_faults) =
            std::mem::take(&mut self.ledger).close(&self.testbed, &ending, &mut recording);
        let missed_step = ineffective_faults.iter().find(|fault| fault.is_required).map(|fault| fault.request.clone());
        if is_settled {
            self.throughput.is_settled = true;
            if recording.main_phase_end.is_none() {
                self.testbed.log.main_phase = self.testbed.log.requests.len();
            }
        } else {
            remarks.extend(Remark::of_ineffective(ineffective_faults));
        }
        let held_for = self.testbed.router.flood.as_ref().map(FloodWatch::held_for);
        remarks.extend(held_for.filter(|time| !time.is_zero()).map(Remark::DeliveriesHeld));
        remarks.extend(self.testbed.router.flood.as_ref().and_then(FloodWatch::answered_reply).map(Remark::Reported));
        remarks.extend(self.testbed.router.flood.as_ref().and_then(|it| it.polls.remark()).map(Remark::Reported));
        if self.is_shortened && !is_settled {
            remarks.push(Remark::Shortened);
        }
        let extended = ExtendedResults {
            seed: self.config.seed,
            virtual_time: self.config.virtual_time,
            is_exact,
            missed_step,
            settled_at: if is_settled { Some(recording.closed_at) } else { None },
            was_cut_by_flood: false,
            is_reproducible: is_exact && cut_short.as_ref().is_none_or(is_reproducible) && self.scenario.is_unchanged(),
            delivery: self.config.delivery,
            clients: self.config.guarantees(),
            throughput: self.throughput.clone(),
            lateness: self.testbed.router.lateness.clone(),
            muted: self.testbed.router.network.muted().to_vec(),
            trailing_text: self.testbed.router.network.unread().to_vec(),
            races: data_races(journal.stderr()),
            errors: std::mem::take(&mut self.testbed.recorder.errors),
            stale_readers: outdated,
            convergence: None,
            no_verdict: None,
            majority: None,
            first_cut_at: None,
            repeated_init_ok: self.testbed.router.network.init_replies.repeated_by.clone(),
            slow_flood: self.testbed.router.confirmed_flood().filter(|_| is_settled).cloned(),
            effective_faults,
            abort_reason: cut_short.as_ref().map(ToString::to_string),
            remarks,
            sent: self.scenario.sent_bodies().map(str::to_owned).collect(),
            cause: None,
            assertions: None,
            facts: None,
        };
        Outcome {
            aborted_by: cut_short,
            history: std::mem::take(&mut self.testbed.recorder.history),
            counts: self.testbed.router.network.counts(),
            crashes,
            journal,
            recording,
            extended,
            ..Outcome::default()
        }
    }

    /// Adds the operations, messages, logs and `crashes` of the checks that followed the history to the records.
    pub(super) fn keep_post_check_records(&mut self, outcome: &mut Outcome, crashes: &[Crash]) {
        let mut whole_history = outcome.history.clone();
        for op in self.testbed.recorder.later_ops.drain(..) {
            whole_history.push(op);
        }
        outcome.whole_history = Some(whole_history);

        let mut journal = std::mem::take(&mut outcome.journal);
        journal.append(self.testbed.router.network.take_journal(self.testbed.recorder.zero));
        outcome.journal = self.add_host_records(journal, crashes);
    }

    /// Gives a journal the records that the network lacks: the crashes, and all logs and socket transfers so far.
    fn add_host_records(&mut self, journal: Journal, crashes: &[Crash]) -> Journal {
        let death = |Crash { node, status, after, output_tail }: &Crash| CrashRecord {
            at: self.testbed.recorder.zero + *after,
            node: node.as_str().into(),
            status: status.clone(),
            stderr_excerpt: excerpt(&output_tail.stderr),
        };
        let deaths = crashes.iter().map(death).collect();

        let hosts = self.config.hosts();
        let stderr = hosts.iter().enumerate().map(|(node, name)| {
            let written = self.testbed.router.cluster.stderr(node);
            (Rc::from(name.as_str()), written)
        });
        let stderr = stderr.filter(|(_, stderr)| !stderr.times.is_empty()).collect();

        self.transfers.extend(self.testbed.router.cluster.transfers());
        let messages = self.testbed.router.network.counts().all.msg + journal.ignored_messages().len();
        journal.with_crashes(deaths).with_stderr(stderr).with_transfers(&hosts, messages, &self.transfers)
    }
}
