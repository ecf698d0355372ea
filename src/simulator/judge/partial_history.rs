//! Runs the workload's checker on the start of a history.

use std::any::Any;

use gossip_gloomers_checker::check::kafka::KafkaReport;
use gossip_gloomers_checker::check::{AnomalyKind, CheckError, CheckReport, CheckerOptions, Verdict};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{History, Op, OpKind};

use super::check_table::Check;
use crate::workload::{Data, WorkloadKind};

/// The report of a checker that needs the rest of the test.
#[derive(Debug)]
pub(super) struct SkippedReport;

pub(super) const SKIPPED: &str = "the test ended early, and this check needs the rest of it";

impl CheckReport for SkippedReport {
    fn verdict(&self) -> Verdict {
        Verdict::Unknown
    }

    fn to_edn(&self) -> Value {
        Value::record([("valid?", Verdict::Unknown.to_value()), ("error", Value::str(SKIPPED))])
    }
}

/// Checks the history of an unfinished run. Returns the checker's report only if it has a final anomaly, which is one
/// that no later operation could undo. Returns `None` also if the workload cannot be checked before its end.
pub(super) fn report(
    workload: WorkloadKind,
    history: &History,
    options: &CheckerOptions,
) -> Option<Box<dyn CheckReport>> {
    let data = workload.descriptor().data;
    let needs_final_operations = data.prefix_check_cost().is_none();
    if needs_final_operations {
        return None;
    }
    if data == Data::Logs {
        return log_report(workload, history, options);
    }

    let report = workload.check(history, options).ok()?;
    let has_strict_anomaly = report.extended_verdict() == Some(Verdict::False)
        && report.extended_violations().iter().any(|it| Check::Gloomers.is_final(it.anomaly));
    if is_refuted(&*report) || has_strict_anomaly { Some(report) } else { None }
}

/// Returns whether Maelstrom's checker has found a final anomaly.
pub(super) fn is_refuted(report: &dyn CheckReport) -> bool {
    report.verdict() == Verdict::False && report.violations().iter().any(|it| Check::Workload.is_final(it.anomaly))
}

/// Checks the history of an unfinished kafka run, and removes the anomalies that later operations could undo. Returns
/// the report only if it still proves the history invalid.
fn log_report(workload: WorkloadKind, history: &History, options: &CheckerOptions) -> Option<Box<dyn CheckReport>> {
    // The kafka checker ignores operations that are still open, so complete them as indeterminate.
    let mut completed = history.clone();
    for (invocation, completion) in history.pairs() {
        if completion.is_none() {
            completed.push(Op { kind: OpKind::Info, ..invocation.clone() });
        }
    }

    let mut report = match workload.check(&completed, options) {
        Ok(report) => report,
        // This error is final. For example, if a poll returned a message that nobody had sent, a later send would only
        // turn the error into a cycle.
        Err(error @ CheckError::Impossible { .. }) => return Some(Box::new(error)),
        Err(_) => return None,
    };

    let logs: &mut KafkaReport = (&mut *report as &mut dyn Any).downcast_mut()?;
    logs.errors.retain(|anomaly, _| Check::Workload.is_final(AnomalyKind::Log(*anomaly)));
    logs.wrong_offsets.retain(|wrong| Check::Gloomers.is_final(AnomalyKind::Commit(wrong.anomaly())));
    if is_refuted(&*report) { Some(report) } else { None }
}
