//! Derives the outcomes of the checks that depend only on the results of a run.

use gossip_gloomers_checker::check::stats::StatsReport;
use gossip_gloomers_checker::check::{CheckReport, Verdict, Violation};

use super::check_outcome::{CheckOutcome, NOT_COMPARED, violation};
use super::check_row::Subject;
use super::check_table::Check;
use super::mode::Standard;
use super::results::Results;
use crate::cluster::crash_output::DataRace;
use crate::network::{Muted, TrailingText};
use crate::runner::{Convergence, Divergence, ExtendedResults};

/// Returns the outcome of every check that depends only on the results, including the strict checks.
pub(super) fn of_results(results: &Results, standard: Standard) -> Vec<CheckOutcome> {
    let mut outcomes: Vec<_> = results.reports().map(|(check, report)| of_report(check, report, results)).collect();
    outcomes.extend(results.added.iter().map(|added| of_report(added.check, &*added.report, results)));
    outcomes.extend(results.assertions.iter().map(|report| of_report(Check::Assertions, report, results)));
    outcomes.extend(results.facts.iter().map(|report| of_report(Check::Facts, report, results)));
    outcomes.extend(of_workload(results.strict_workload.as_deref().unwrap_or(&*results.workload), standard));
    outcomes.extend(results.extended.iter().flat_map(of_run));
    outcomes
}

/// Returns the outcome of one of Maelstrom's checks, or of an added check.
fn of_report(check: Check, report: &dyn CheckReport, results: &Results) -> CheckOutcome {
    let look_at = if check.row().subject == Subject::Successes {
        ["history.txt", "report.html", "node-logs"]
    } else {
        ["report.html", "history.txt", "results.edn"]
    };
    let mut outcome =
        CheckOutcome { result: report.verdict().into(), ..CheckOutcome::of(check, &report.violations(), &look_at) };
    let extended = results.extended.as_ref();
    if check == Check::Stats {
        outcome.why = with_reasons(&results.stats, extended);
    }
    if check == Check::Workload && !outcome.why.is_empty() {
        // Stale reads can explain an invalid verdict, but they are harmless in a valid run.
        let outdated = extended.into_iter().flat_map(|extended| &extended.stale_readers);
        outcome.why.extend(outdated.map(|outdated| format!("; {outdated}")));
    }
    outcome
}

/// Describes each kind of operation that never succeeded, with its errors.
fn with_reasons(stats: &StatsReport, extended: Option<&ExtendedResults>) -> String {
    let sentences = stats.never_succeeded().zip(stats.violations()).map(|((f, _), violation)| {
        let errors = extended.into_iter().flat_map(|extended| extended.errors.iter());
        let reasons: Vec<_> = errors.filter(|error| error.f == f).map(ToString::to_string).collect();
        let colon = if reasons.is_empty() { "" } else { ": " };
        format!("{}{colon}{}", violation.sentence, reasons.join("; "))
    });
    sentences.collect::<Vec<_>>().join("; ")
}

/// Returns the workload's strict check, which covers only violations that Maelstrom does not report. If the standard
/// counts only some of them, the others get their own outcome, which becomes a warning.
fn of_workload(report: &dyn CheckReport, standard: Standard) -> Vec<CheckOutcome> {
    let outcome =
        |violations: &[Violation]| CheckOutcome::of(Check::Gloomers, violations, &["results.edn", "report.html"]);
    let violations = match report.extended_verdict() {
        None => return Vec::new(),
        // If the workload's own check is undecided too, that outcome says why.
        Some(Verdict::Unknown) if report.verdict() == Verdict::True => {
            let why = "the checks that go beyond Maelstrom's could not decide".to_owned();
            return vec![CheckOutcome::undecided(Check::Gloomers, "undecided", why)];
        }
        Some(Verdict::False) => report.extended_violations(),
        Some(Verdict::True | Verdict::Unknown) => Vec::new(),
    };
    let (counted, others): (Vec<_>, Vec<_>) =
        violations.iter().cloned().partition(|it| standard.counts(&outcome(std::slice::from_ref(it))));
    if counted.is_empty() || others.is_empty() {
        return vec![outcome(&violations)];
    }
    vec![outcome(&counted), outcome(&others)]
}

/// Returns the strict checks that apply to every workload: convergence, muted nodes, malformed replies, unread output,
/// data races and floods.
fn of_run(extended: &ExtendedResults) -> Vec<CheckOutcome> {
    let ExtendedResults { muted, trailing_text: unread, races, convergence, .. } = extended;
    let converged = convergence.as_ref().map(|convergence| {
        let violations = match convergence {
            Convergence::Equal => Vec::new(),
            Convergence::Different(first) => {
                let anomaly = if matches!(first, Divergence::Values { .. }) { "different" } else { NOT_COMPARED };
                vec![violation(anomaly, format!("the replicas did not converge ({first})"))]
            }
        };
        CheckOutcome::of(Check::Converged, &violations, &["results.edn", "node-logs"])
    });
    let outcome = |check: Check, sentences: Vec<String>, look_at: &[&str]| {
        let violations: Vec<_> = sentences.into_iter().map(|sentence| violation(check.name(), sentence)).collect();
        CheckOutcome::of(check, &violations, look_at)
    };
    let look_at = muted.iter().map(|muted| format!("node-logs/{}.log", muted.node)).collect();
    let muted = CheckOutcome { look_at, ..outcome(Check::Muted, muted.iter().map(Muted::in_words).collect(), &[]) };
    let unread = outcome(Check::Unread, unread.iter().map(TrailingText::describe).collect(), &[]);
    let races = outcome(Check::Races, races.iter().map(DataRace::describe).collect(), &["report.html", "node-logs"]);
    let mut outcomes: Vec<_> = converged.into_iter().chain([muted, unread, races]).collect();
    if let Some(reply) = &extended.errors.malformed_reply {
        let malformed = violation("malformed-reply", reply.description.clone());
        outcomes.push(CheckOutcome::of(Check::Replies, &[malformed], &["history.txt"]));
    }
    if let Some(flood) = &extended.slow_flood {
        outcomes.push(CheckOutcome::of(Check::Flood, &[violation(flood.name(), flood.to_string())], &["report.html"]));
    } else if extended.was_cut_by_flood {
        let why = "a flood that later died down ended the operations early";
        outcomes.push(CheckOutcome::undecided(Check::Flood, "shortened", why.into()));
    }
    outcomes
}
