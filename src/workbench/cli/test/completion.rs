//! Takes a test from its verdict to its complete report, in an order that loses nothing to Ctrl-C.
//!
//! The result files are written first, with the explanation that needs no further run. The failure is then shrunk, the
//! smallest test that shows it is replayed for its source lines, and the files are written again.

use gossip_gloomers_diagnosis::diagnose::{FinishedTest, ReplayPolicy, diagnose};
use gossip_gloomers_diagnosis::explain::ReportLine;
use gossip_gloomers_simulator::cluster::processes::interrupts;
use gossip_gloomers_simulator::judge::Judgement;

use super::experiments::find_cause;
use crate::cli::options::TestOptions;
use crate::cli::{phases, supervisor};
use crate::report::render::{Destinations, Drafts};
use crate::report::run_report::RunReport;
use crate::report::store::RunFolder;

/// Diagnoses a judged test and writes its files. `on_report` gets each version of the report. After Ctrl-C, the
/// remaining runs are skipped.
pub(in crate::cli) fn complete<'a>(
    test: &'a FinishedTest<'a>,
    judgement: &'a mut Judgement,
    options: &TestOptions,
    store: &mut RunFolder,
    on_report: &dyn Fn(&RunReport<'_>, &RunFolder),
) -> RunReport<'a> {
    let mut drafts = Drafts::default();
    let mut save = |report: &RunReport<'_>, store: &mut RunFolder| {
        // The process may have to exit while the files are written. Afterwards, the report can name them.
        on_report(report, store);
        report.export(&options.report, Destinations::Files, &mut drafts, store);
        report.write_files(store);
        on_report(report, store);
        supervisor::results_are_saved();
    };
    let (mut diagnosis, mut cause) = (diagnose(test, judgement), None);
    if diagnosis.has_failed && test.config.virtual_time && !interrupts::is_raised() {
        save(&RunReport::new(test, judgement, diagnosis.clone(), None, &options.report, store), store);
        cause = find_cause(options, test, judgement, &diagnosis.findings, store);
    }
    let has_smaller_test = cause.as_ref().is_some_and(|cause| cause.minimal.is_some());
    phases::locate(
        test,
        &mut diagnosis,
        if has_smaller_test { ReplayPolicy::Never } else { ReplayPolicy::IfNeeded },
        store,
    );
    let was_searched = test.config.virtual_time && options.experiments > 0 && !interrupts::is_raised();
    let lacks_plan = was_searched && cause.is_none() && judgement.failure().is_some();
    let mut report = RunReport::new(test, judgement, diagnosis, cause, &options.report, store);
    if lacks_plan {
        let sentence = "No regression test could be made, because no plan was found for this failure.";
        report.explained.context.extend([ReportLine::Blank, ReportLine::Title(sentence.to_owned())]);
    }
    save(&report, store);
    report.export(&options.report, Destinations::Streams, &mut drafts, store);
    report
}
