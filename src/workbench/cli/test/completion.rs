//! Takes a test from its verdict to its complete report, in an order that loses nothing to Ctrl-C.
//!
//! The result files are written first, with the explanation that needs no further run. The failure is then shrunk, the
//! smallest test that shows it is replayed for its source lines, and the files are written again.

use gossip_gloomers_diagnosis::diagnose::{Diagnosis, FinishedTest, ReplayPolicy, diagnose};
use gossip_gloomers_diagnosis::explain::ReportLine;
use gossip_gloomers_simulator::cluster::processes::interrupts;
use gossip_gloomers_simulator::judge::{Check, Judgement};

use super::experiments::find_cause;
use crate::cli::options::TestOptions;
use crate::cli::{phases, supervisor};
use crate::report::options::ReportOptions;
use crate::report::render::{Destinations, Drafts};
use crate::report::run_report::{FoundCause, RunReport, StoredDiagnosis};
use crate::report::store::RunFolder;

/// Diagnoses a judged test and writes its files. `on_report` gets each version of the report. After Ctrl-C, the
/// remaining runs are skipped. The cause of a failure is also added to the results in `judgement`.
pub(in crate::cli) fn complete<'a>(
    test: &'a FinishedTest<'a>,
    judgement: &'a mut Judgement,
    options: &TestOptions,
    store: &mut RunFolder,
    on_report: &dyn Fn(&RunReport<'_>, &RunFolder),
) -> RunReport<'a> {
    let mut saver = ReportSaver { options: &options.report, drafts: Drafts::default(), on_report };
    let mut diagnosis = diagnose(test, judgement);

    let may_search = diagnosis.has_failed && test.config.virtual_time && !interrupts::is_raised();
    let cause = if may_search {
        // The search may take long, so the result is saved before it starts.
        saver.save_preliminary(test, judgement, &diagnosis, store);
        find_cause(options, test, judgement, &diagnosis.findings, store)
    } else {
        None
    };
    phases::locate(test, &mut diagnosis, replay_policy(cause.as_ref()), store);

    let report = record_cause_and_report(test, judgement, diagnosis, cause, options, store);
    saver.save_final(&report, store);
    report
}

/// Decides whether the full test may be replayed for its source lines. Only the smallest failing test is replayed.
fn replay_policy(cause: Option<&FoundCause>) -> ReplayPolicy {
    let has_smaller_test = cause.is_some_and(|cause| cause.minimal.is_some());
    if has_smaller_test { ReplayPolicy::Never } else { ReplayPolicy::IfNeeded }
}

/// Records the `cause` in `store` and in `judgement`, and returns the report. If a search has found no cause, the
/// report explains why there is no regression test.
fn record_cause_and_report<'a>(
    test: &'a FinishedTest<'a>,
    judgement: &'a mut Judgement,
    diagnosis: Diagnosis,
    cause: Option<FoundCause>,
    options: &TestOptions,
    store: &mut RunFolder,
) -> RunReport<'a> {
    let was_searched = test.config.virtual_time && options.experiments > 0 && !interrupts::is_raised();
    // A limit holds for a whole test, so nobody expects a smaller plan for it.
    let expects_plan = judgement.failure().is_some_and(|it| it.kinds.iter().any(|kind| !kind.is_of(&[Check::Limits])));
    let has_search_failed = was_searched && cause.is_none() && expects_plan;

    let stored = match cause {
        Some(cause) => StoredDiagnosis::with_cause(test, judgement.verdict(), diagnosis, cause, store),
        None => StoredDiagnosis::without_cause(test, judgement.verdict(), diagnosis, store),
    };
    stored.add_cause_to(judgement);

    let mut report = RunReport::new(test, judgement, stored, &options.report, store);
    if has_search_failed {
        let sentence = "No regression test could be made, because no plan was found for this failure.";
        report.explained.context.extend([ReportLine::Blank, ReportLine::Title(sentence.to_owned())]);
    }
    report
}

/// Saves the versions of a test's report, each in place of the one before.
struct ReportSaver<'a> {
    options: &'a ReportOptions,
    drafts: Drafts,
    on_report: &'a dyn Fn(&RunReport<'_>, &RunFolder),
}

impl ReportSaver<'_> {
    /// Saves a report that has no cause yet.
    fn save_preliminary(
        &mut self,
        test: &FinishedTest<'_>,
        judgement: &Judgement,
        diagnosis: &Diagnosis,
        store: &mut RunFolder,
    ) {
        let stored = StoredDiagnosis::without_cause(test, judgement.verdict(), diagnosis.clone(), store);
        let report = RunReport::new(test, judgement, stored, self.options, store);
        self.save(&report, store);
    }

    /// Saves the last version. Streams get only this version, because they cannot be rewritten.
    fn save_final(&mut self, report: &RunReport<'_>, store: &mut RunFolder) {
        self.save(report, store);
        report.export(self.options, Destinations::Streams, &mut self.drafts, store);
    }

    /// Writes the files for one version of the report, and tells the supervisor that they exist.
    fn save(&mut self, report: &RunReport<'_>, store: &mut RunFolder) {
        // The first call lets the report be printed even if the process is forced to exit during the writes.
        (self.on_report)(report, store);
        report.export(self.options, Destinations::Files, &mut self.drafts, store);
        report.write_files(store);
        // The second call lets the printed report list the files that now exist.
        (self.on_report)(report, store);
        supervisor::results_are_saved();
    }
}
