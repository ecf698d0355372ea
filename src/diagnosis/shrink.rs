//! Shrinks a failed test to a minimal plan that has the same finding. Both `gloomers test` and the swarm use it.
//!
//! The failed run is recorded as a plan. The shrinker then edits that plan in passes, and keeps every variant whose
//! report starts with the same finding, until no pass changes anything. It removes the end of the test, faults,
//! operations, choices, nodes, clients, parts of requests and idle time.

mod ddmin;
mod edits;
mod finding;
mod hosts;
mod latency;
mod passes;
mod reproduction;
mod requests;
mod search;
mod summaries;
mod times;

use gossip_gloomers_simulator::judge::{Assessment, Judgement};
use gossip_gloomers_simulator::plan::{FinishedRun, Messages};
use gossip_gloomers_simulator::runner::TestConfig;

use crate::diagnose::{FinishedTest, explain};
use crate::limits::{Cost, EarlyStop, Limits};
use crate::trials::{JudgedRun, Trial, Trials, Unfinished, run_and_judge};
use crate::workers::IsCanceled;
use finding::FindingKey;
use passes::SearchRules;
pub use reproduction::Reproduction;
use search::Search;

/// The settings of a search.
#[derive(Clone, Copy)]
pub struct Settings<'a> {
    pub limits: Limits,
    /// The smallest cluster to try.
    pub min_nodes: usize,
    /// Whether a few lost messages may take the place of a partition.
    pub narrows_partitions: bool,
    pub is_canceled: &'a IsCanceled<'a>,
    /// Called before each run, on the thread that performs it.
    pub before_run: &'a (dyn Fn(&TestConfig) + Sync),
    /// Called with the cost of each run.
    pub after_run: &'a (dyn Fn(Cost) + Sync),
}

impl std::fmt::Debug for Settings<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Settings").field("limits", &self.limits).finish_non_exhaustive()
    }
}

/// The result of a search.
#[derive(Debug, Clone)]
pub struct Shrunk {
    /// The smallest run that has the finding. Its test has a plan.
    pub minimal: Reproduction,
    /// A latency with which that test passes and a slightly higher one with which it fails, in milliseconds.
    pub latency_threshold: Option<[u64; 2]>,
    /// The reason why the search ended before it had finished, if it did.
    pub early_stop: Option<EarlyStop>,
    /// The number of runs.
    pub runs: usize,
}

/// Shrinks a test that did not pass. Returns `None` if the test shows no misbehavior that a plan reproduces.
pub fn shrink(test: &FinishedTest<'_>, judgement: &Judgement, settings: Settings<'_>) -> Option<Shrunk> {
    let run = FinishedRun { config: test.config, outcome: &test.outcome };
    let findings = explain(test, &test.evidence(), judgement);
    let first = findings.first().filter(|_| test.outcome.extended.is_reproducible)?;
    let finding = FindingKey::of(first, judgement)?;
    let try_variant = |variant: &TestConfig, max_work| try_variant(variant, max_work, &finding, settings);
    let original =
        Reproduction { config: run.to_plan(Messages::Seeded), ..Reproduction::of(run, first, judgement.failure()) };
    let mut search = Search::new(Trials::new(&try_variant, settings.limits), original);
    let rules = SearchRules {
        min_nodes: settings.min_nodes,
        is_statistical: finding.is_statistical(),
        is_flood: finding.is_flood(),
    };
    let result = search.shrink(rules).and_then(|()| {
        if settings.narrows_partitions {
            search.narrow_partitions()?;
        }
        search.polish()?;
        if rules.is_flood { Ok(None) } else { search.latency_threshold() }
    });
    // The recorded plan repeats the run, but a plan is judged more leniently if it has very few operations of a type.
    let is_confirmed = search.improvements > 0 || !rules.is_statistical;
    let Search { best: minimal, trials: Trials { early_stop, runs, .. }, .. } = search;
    is_confirmed.then(|| Shrunk { minimal, latency_threshold: result.ok().flatten(), early_stop, runs })
}

fn try_variant(
    config: &TestConfig,
    max_work: u64,
    finding: &FindingKey,
    settings: Settings<'_>,
) -> Result<(Trial<Reproduction>, Cost), Unfinished> {
    (settings.before_run)(config);
    let JudgedRun { outcome, judgement } = run_and_judge(config, Some(max_work), settings.is_canceled)?;
    let cost = Cost { work: outcome.work, startup_work: outcome.startup_work };
    (settings.after_run)(cost);
    if !finding.fits(&judgement) || !outcome.extended.is_reproducible {
        let is_valid = judgement.assessment().is_some_and(Assessment::is_valid);
        return Ok((if is_valid { Trial::Valid } else { Trial::Other }, cost));
    }
    let test = FinishedTest::new(config, outcome);
    let findings = explain(&test, &test.evidence(), &judgement);
    let first = findings.first().filter(|first| finding.is_shown_by(first));
    let keep = |first| Reproduction::of(FinishedRun { config, outcome: &test.outcome }, first, judgement.failure());
    Ok((first.map(keep).map_or(Trial::Other, Trial::Fails), cost))
}
