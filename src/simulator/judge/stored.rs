//! Judges a stored history for `gloomers check`.
//!
//! The verdict differs from Maelstrom's in these ways:
//!
//! - Anomalies that Maelstrom does not look for count as in a plain test, and so do the findings that the run recorded.
//! - If the checker had nothing to check, the verdict is unknown.
//! - A read that contradicts the requested property makes the history invalid, even if Maelstrom does not check that
//!   property.
//! - The user can turn off the rule that every kind of operation must succeed at least once.
//!
//! The history of a test with client programs is judged by the rules of that test instead.

use std::path::PathBuf;

use gossip_gloomers_checker::check::net::Counts;
use gossip_gloomers_checker::check::queue::QueueReport;
use gossip_gloomers_checker::check::txn::{Anomaly, TxnReport};
use gossip_gloomers_checker::check::{AnomalyKind, CheckError, CheckerOptions, Verdict};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::History;
use gossip_gloomers_checker::quote::{one_line, quote};

use super::anomaly_table::{AnomalyRow, Disturbance};
use super::check_outcome::{RECORDED_CRASH, outcomes_to_edn, violation};
use super::coverage::{self, CoverageGap};
use super::{
    Assessment, Check, CheckOutcome, Note, Results, Standard, Subject, finality, result_checks, results, stored_notes,
};
use crate::workload::WorkloadKind;

/// The rules for judging a stored history, in addition to the checkers' [`CheckerOptions`].
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent fact")]
pub struct StoredRules {
    /// Whether the strict checks affect the verdict.
    pub is_strict: bool,
    /// Whether Maelstrom's statistics rule is turned off.
    pub ignores_stats: bool,
    /// A program that checks the history too.
    pub checker: Option<PathBuf>,
    /// Whether client programs produced the history in a test of gloomers.
    pub has_client_programs: bool,
    /// The findings that the history's run recorded and that count again.
    pub run_findings: Vec<CheckOutcome>,
    /// The check that failed the history's run. A lack of coverage cannot replace that failure.
    pub failed_check: Option<Check>,
    /// Whether gloomers has passed the history's run. A small test, such as a plan, may pass without a read.
    pub has_passed: bool,
    /// Whether the run did not fail although it saw the findings of the strict check. Missing writes then had an excuse
    /// that the history does not show, such as a late reply.
    pub has_excused_losses: bool,
}

impl CheckOutcome {
    /// Returns the outcome that repeats the finding which a run has recorded for the check with this `name`.
    pub fn recorded(name: &str, found: Verdict, why: &str) -> Self {
        let sentence = format!("as recorded by the run's {} check: {}", quote(name), one_line(why));
        Self { found, ..Self::of(Check::Run, &[violation("recorded", sentence)], &[]) }
    }

    /// Returns the outcome that repeats the crash which a run has recorded.
    pub fn recorded_crash(description: &str) -> Self {
        Self::of(Check::Run, &[violation(RECORDED_CRASH, one_line(description).into_owned())], &[])
    }
}

/// Judges a stored history; `counts` are the message counts of its run, if they are known.
pub fn judge_stored(
    workload: WorkloadKind,
    history: &History,
    options: &CheckerOptions,
    counts: Option<&Counts>,
    rules: &StoredRules,
) -> Assessment {
    let report = results::report(workload, history, options);
    let mut results = Results::with_report(workload, report, history, options, counts);
    results.added.extend(results::checker_report(rules.checker.as_deref(), history, &options.budget));

    let mut notes = stored_notes::collect(history, options, &results);
    if rules.checker.is_some() {
        // No field is known to be unused, because the checker program may read any of them.
        notes.retain(|note| !matches!(note, Note::UnusedFields(_)));
    }

    let standard = Standard::of(rules.is_strict);
    let mut checks = result_checks::check_all(&results, standard);
    enforce_requested_property(&mut checks, &results);
    if rules.has_excused_losses && !rules.is_strict {
        excuse_losses(&mut checks);
    }

    let run_findings = rules.run_findings.clone();
    if options.is_partial {
        checks.extend(run_findings);
        keep_final_and_requested(&mut checks, standard);
    } else {
        // The run's findings are added last, because they must not affect the history's coverage.
        review_coverage(&mut checks, &mut notes, history, options, &results, rules);
        checks.extend(run_findings);
    }

    Assessment { notes, ..Assessment::new(results, checks, standard, None) }
}

/// Leaves the strict check unknown if it has found only that writes are missing.
fn excuse_losses(checks: &mut [CheckOutcome]) {
    let is_loss = |anomaly: &AnomalyKind| AnomalyRow::of(*anomaly).may_follow(Disturbance::Muting);
    for outcome in checks {
        let has_failed = outcome.check == Check::Gloomers && outcome.has_failed();
        if has_failed && outcome.anomalies.iter().all(is_loss) {
            outcome.found = Verdict::Unknown;
        }
    }
}

/// Keeps the final failures of an unfinished history, and the answer of the checker program that the user asked for.
fn keep_final_and_requested(checks: &mut Vec<CheckOutcome>, standard: Standard) {
    let requested: Vec<_> = checks.extract_if(.., |it| it.check == Check::Checker).collect();
    finality::keep_final(checks, standard);
    checks.extend(requested);
}

/// Adjusts the checks of a finished history that may contain too little for a verdict.
///
/// Adds an unknown verdict if the checker had nothing to check. Replaces Maelstrom's statistics check with a
/// note if that check does not apply.
fn review_coverage(
    checks: &mut Vec<CheckOutcome>,
    notes: &mut Vec<Note>,
    history: &History,
    options: &CheckerOptions,
    results: &Results,
    rules: &StoredRules,
) {
    let is_ignored = |check: Check| check == Check::Stats && rules.ignores_stats;
    let standard = Standard::of(rules.is_strict);
    let mut failed = checks.iter().filter(|it| it.verdict() == Verdict::False && !is_ignored(it.check));
    if rules.has_client_programs {
        if failed.next().is_none() {
            checks.extend(coverage::check_client_programs(history, options, results));
        }
    } else if rules.has_passed {
        checks.retain(|outcome| !is_empty_graph(outcome));
        checks.extend(coverage::check_models(options, results));
    } else if !failed.any(|it| Some(it.check) == rules.failed_check && standard.counts(it)) {
        require_coverage(checks, history, options, results, standard);
    }
    // This must come second, because `skips_stats` looks for the coverage check.
    if skips_stats(checks, results, rules) {
        replace_stats_with_note(checks, notes);
    }
}

/// Adds an unknown verdict if the history gave the checker nothing to check, unless another check has already
/// proved the history invalid.
///
/// Also removes the workload's check if its only finding is an empty dependency graph. That shows a lack of coverage,
/// not a bug.
fn require_coverage(
    checks: &mut Vec<CheckOutcome>,
    history: &History,
    options: &CheckerOptions,
    results: &Results,
    standard: Standard,
) {
    let had_empty_graph = checks.iter().any(is_empty_graph);
    checks.retain(|outcome| !is_empty_graph(outcome));
    if checks.iter().any(|outcome| refutes_history(outcome, standard)) {
        return;
    }

    // A requested guarantee can be checked even without a dependency graph.
    let has_checked_guarantees = results.workload_as::<TxnReport>().is_some_and(|it| it.has_checked_guarantees);
    if let Some(gap) = coverage::find_gap(history, options, results) {
        checks.push(gap.outcome());
    } else if had_empty_graph && !has_checked_guarantees {
        checks.push(CoverageGap::NoDependency.outcome());
    }
}

/// Returns whether the workload's checker has found only that no operation depends on another.
fn is_empty_graph(outcome: &CheckOutcome) -> bool {
    outcome.check == Check::Workload && outcome.anomaly_names() == [Anomaly::EmptyGraph.name()]
}

/// Returns whether a check that counts has found an anomaly in the history, and not just too few successes.
fn refutes_history(outcome: &CheckOutcome, standard: Standard) -> bool {
    let examines_history = matches!(outcome.check.row().subject, Subject::History | Subject::Requested);
    examines_history && outcome.verdict() == Verdict::False && standard.counts(outcome)
}

/// Returns whether the verdict ignores Maelstrom's statistics rule, by which each type of operation must succeed at
/// least once.
fn skips_stats(checks: &[CheckOutcome], results: &Results, rules: &StoredRules) -> bool {
    if rules.ignores_stats {
        return true;
    }
    // A history of client programs comes from a gloomers test. That test applied the rule, so this check does too.
    if rules.has_client_programs {
        return false;
    }

    // In these two cases the verdict is unknown. Failing the rule would turn that into exit status 1, which suggests
    // that a violation was found.
    let lacks_coverage = checks.iter().any(|outcome| outcome.check == Check::Coverage);
    lacks_coverage || results.workload_as::<QueueReport>().is_some_and(QueueReport::may_have_lost)
}

/// Removes the check of Maelstrom's statistics rule, and adds a note if that check had failed.
fn replace_stats_with_note(checks: &mut Vec<CheckOutcome>, notes: &mut Vec<Note>) {
    for stats in checks.extract_if(.., |outcome| outcome.check == Check::Stats) {
        if stats.verdict() == Verdict::False {
            notes.push(Note::StatsNotCounted(stats.why));
        }
    }
}

impl Assessment {
    /// Returns whether the history passes every check except Maelstrom's statistics rule.
    pub fn fails_only_stats(&self) -> bool {
        self.not_passed().map(|outcome| outcome.check).eq([Check::Stats])
    }

    /// Returns the reason why the history's values are ambiguous, if that kept the checker from a verdict.
    pub fn ambiguity(&self) -> Option<&CheckError> {
        self.results.check_error().filter(|error| matches!(error, CheckError::Ambiguous(_)))
    }

    /// Returns the results map of `gloomers check`. `name` identifies the history.
    pub fn to_check_edn(&self, name: &str) -> Value {
        let Assessment { results, strict_findings, verdict, .. } = self;
        let judged = Value::record([
            ("history", Value::str(name)),
            ("maelstrom-valid?", results.maelstrom_verdict().unwrap_or(Verdict::Unknown).to_value()),
            ("findings", outcomes_to_edn(self.not_passed())),
            // A test stores these under `strict-findings` instead; see `docs/formats.md`.
            ("warnings", outcomes_to_edn(strict_findings)),
            ("remarks", Value::lines(self.notes.iter().map(ToString::to_string).collect())),
        ]);

        let mut entries = results.entries();
        entries.push((Check::Gloomers.name(), judged));
        entries.push(("valid?", verdict.to_value()));
        Value::record(entries)
    }
}

/// Moves the violations of the requested property from the workload's strict check to a check that always affects the
/// verdict.
fn enforce_requested_property(checks: &mut Vec<CheckOutcome>, results: &Results) {
    let requested = results.workload.requested_violations();
    if requested.is_empty() {
        return;
    }
    let mut others = results.workload.extended_violations();
    others.retain(|other| !requested.contains(other));
    checks.retain(|outcome| outcome.check != Check::Gloomers);
    checks.extend([CheckOutcome::of(Check::Reads, &requested, &[]), CheckOutcome::of(Check::Gloomers, &others, &[])]);
}
