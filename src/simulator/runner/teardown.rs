//! The end of a test: closes the history and collects everything that was recorded into an [`Outcome`].

use std::mem;

use super::{Crash, ExtendedResults, Outcome, Recording, Remark, Test, TestError};
use crate::cluster::crash_output::data_races;
use crate::faults::ledger::Ending;
use crate::testbed::closing::TestbedRecords;
use crate::testbed::error::is_reproducible;
use crate::testbed::fault_summary::{FaultSummary, IneffectiveFault};

/// The reason why the history of a test ends.
pub(super) enum HistoryEnd {
    /// All phases have run, or every node has crashed.
    Finished,
    /// The referee has seen a failure that no later event can undo.
    Settled,
    Aborted(TestError),
}

impl Test<'_> {
    /// Collects the outcome and closes the history. Later events change neither the history nor the message counts.
    pub(super) fn close(&mut self, end: HistoryEnd) -> Outcome {
        let records = self.testbed.close();
        let mut outcome = self.outcome_from(records);

        let faults = self.close_ledger(&mut outcome.recording);
        outcome.extended.missed_step = faults.missed_step();
        outcome.extended.effective_faults = faults.effective;
        outcome.extended.remarks.extend(self.closing_remarks(&end, faults.ineffective));

        match end {
            HistoryEnd::Finished => {}
            HistoryEnd::Settled => self.mark_settled(&mut outcome),
            HistoryEnd::Aborted(error) => {
                outcome.extended.is_reproducible &= is_reproducible(&error);
                outcome.extended.abort_reason = Some(error.to_string());
                outcome.extended.is_history_cut_short = true;
                outcome.aborted_by = Some(error);
            }
        }
        outcome
    }

    /// Builds an outcome from the testbed's records. The results of the faults and of later checks are still empty.
    fn outcome_from(&self, records: TestbedRecords) -> Outcome {
        let extended = ExtendedResults {
            seed: self.config.seed,
            virtual_time: self.config.virtual_time,
            delivery: self.config.delivery,
            clients: self.config.guarantees(),
            throughput: self.throughput.clone(),
            sent: self.scenario.sent_bodies().to_vec(),
            is_exact: records.is_exact,
            is_reproducible: records.is_exact && self.scenario.is_unchanged(),
            races: data_races(records.journal.stderr()),
            lateness: records.lateness,
            muted: records.muted,
            trailing_text: records.trailing_text,
            errors: records.errors,
            stale_readers: records.stale_readers,
            repeated_init_ok: records.repeated_init_ok,
            most_repeated: self.testbed.router.network.summary.most_repeated(),
            remarks: records.remarks,
            ..ExtendedResults::default()
        };
        Outcome {
            history: records.history,
            counts: records.counts,
            crashes: records.crashes,
            journal: records.journal,
            recording: records.recording,
            extended,
            ..Outcome::default()
        }
    }

    /// Sums up the effects of the faults, and marks the steps without one in the `recording`.
    fn close_ledger(&mut self, recording: &mut Recording) -> FaultSummary {
        let ending = Ending {
            remaining_steps: self.scenario.remaining_steps().collect(),
            power_failures: self.injector.power_failures(),
            has_sockets: self.testbed.has_socket_traffic(),
        };
        mem::take(&mut self.ledger).close(&self.testbed, &ending, recording)
    }

    /// Returns the remarks on faults and floods. A settled test has ended early on purpose, so it gets no remarks on
    /// the faults and operations that it has left out.
    fn closing_remarks(&self, end: &HistoryEnd, ineffective_faults: Vec<IneffectiveFault>) -> Vec<Remark> {
        let is_settled = matches!(end, HistoryEnd::Settled);

        let mut remarks: Vec<_> = self.injector.remarks().collect();
        remarks.extend(self.testbed.remark_on_stopped_nodes());
        if !is_settled {
            remarks.extend(Remark::of_ineffective(ineffective_faults));
        }
        remarks.extend(self.testbed.router.flood_remarks());
        if self.is_shortened && !is_settled {
            remarks.push(Remark::Shortened);
        }
        remarks
    }

    /// Records that a final failure has ended the test, and fills in what the skipped phases would have recorded.
    fn mark_settled(&mut self, outcome: &mut Outcome) {
        outcome.extended.settled_at = Some(outcome.recording.closed_at);
        outcome.extended.gross_miss = self.gross_miss();
        outcome.extended.throughput.is_settled = true;
        outcome.extended.slow_flood = self.testbed.router.confirmed_flood().cloned();
        if outcome.recording.main_phase_end.is_none() {
            self.testbed.log.end_main_phase();
        }
    }

    /// Adds the operations, messages, logs and `crashes` of the checks that followed the history to the records.
    pub(super) fn keep_post_check_records(&mut self, outcome: &mut Outcome, crashes: &[Crash]) {
        let mut whole_history = outcome.history.clone();
        self.testbed.recorder.append_later_ops(&mut whole_history);
        outcome.whole_history = Some(whole_history);

        let journal = mem::take(&mut outcome.journal);
        outcome.journal = self.testbed.complete_journal(journal, crashes);
    }
}
