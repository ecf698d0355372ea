//! Test helpers that judge a history or a set of results without running a test.

use gossip_gloomers_checker::check::CheckerOptions;
use gossip_gloomers_checker::check::net::Counts;
use gossip_gloomers_checker::history::History;

use super::{Assessment, Results, Standard, result_checks, results};
use crate::workload::WorkloadKind;

/// Judges a history using only the checkers' reports. `counts` are the run's message counts, if known.
pub fn judge_history(
    workload: WorkloadKind,
    history: &History,
    options: &CheckerOptions,
    counts: Option<&Counts>,
    standard: Standard,
) -> Assessment {
    let results = Results::with_report(workload, results::report(workload, history, options), history, options, counts);
    assess_results(results, standard)
}

/// Assesses `results` using only the checks that need no other data from the run.
pub fn assess_results(results: Results, standard: Standard) -> Assessment {
    let checks = result_checks::check_all(&results, standard);
    Assessment::new(results, checks, standard, None)
}
