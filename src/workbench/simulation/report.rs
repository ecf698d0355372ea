//! The report of a simulation.

use std::fmt;

use gossip_gloomers_checker::check::SearchBudget;
use gossip_gloomers_checker::edn::{Value, abridged, pretty};
use gossip_gloomers_checker::history::History;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::judge::metrics::{Metrics, stable_latency_ms};
use gossip_gloomers_simulator::judge::{Assessment, Failure, assess};
use gossip_gloomers_simulator::network::{Counts, Muted};
use gossip_gloomers_simulator::runner::{Outcome, TestConfig};

use super::Verdict;

/// The history and results of a simulation. The `Debug` output begins with the builder calls that reproduce the run.
pub struct Report {
    replay: String,
    assessment: Assessment,
    /// Set if a node crashed. A crash fails the test regardless of the history.
    crash: Option<Failure>,
    edn: Value,
    history: History,
    counts: Counts,
}

impl Report {
    pub(super) fn new(replay: String, config: &TestConfig, outcome: Outcome) -> Self {
        let crash = Failure::of_crashes(&outcome.crashes);
        let assessment = assess(&outcome, config, SearchBudget::default());
        let edn = assessment.to_edn();
        Self { replay, assessment, crash, edn, history: outcome.history, counts: outcome.counts }
    }

    /// Returns the builder calls that reproduce the simulation, as Rust source text.
    #[must_use]
    pub fn replay(&self) -> &str {
        &self.replay
    }

    /// Returns the verdict that Maelstrom would give.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        self.assessment.results.verdict()
    }

    /// Returns whether no node crashed and the test passed both Maelstrom's checks and the extended checks that
    /// `--strict` enforces.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.crash.is_none() && self.assessment.strict_verdict() == Verdict::True
    }

    /// Returns the number of messages between servers, including services, per client operation. Returns 0 if there
    /// were no operations.
    #[must_use]
    pub fn messages_per_op(&self) -> f64 {
        Metrics::of(&self.assessment.results).msgs_per_op.unwrap_or_default()
    }

    /// Returns a quantile (0, 0.5, 0.95, 0.99 or 1) of the stable latency, which is the time until a value appears in
    /// all later reads. Returns `None` for workloads other than broadcast and g-set.
    #[must_use]
    pub fn stable_latency(&self, quantile: f64) -> Option<Duration> {
        Duration::try_from_secs_f64(stable_latency_ms(&self.assessment.results, quantile)? / 1e3).ok()
    }

    /// Returns all results, as in `results.edn`.
    #[must_use]
    pub const fn results(&self) -> &Value {
        &self.edn
    }

    /// Returns one sentence for each failed check, including the extended checks.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        let failed = self.assessment.not_passed().chain(&self.assessment.warnings);
        let failed = failed.map(|outcome| format!("{}: {}", outcome.check.name(), outcome.why));
        self.crash.iter().map(|crash| format!("crashed: {crash}")).chain(failed).collect()
    }

    /// Returns the results of the workload's checker, which are the `:workload` entry of [`Report::results`].
    ///
    /// # Panics
    /// Does not panic, because the results always have this entry.
    #[must_use]
    pub fn workload(&self) -> &Value {
        self.edn.get("workload").expect("every workload has a checker")
    }

    /// Returns the operations of the clients and the nemesis.
    #[must_use]
    pub const fn history(&self) -> &History {
        &self.history
    }

    /// Returns the network's message counts.
    #[must_use]
    pub const fn counts(&self) -> Counts {
        self.counts
    }

    /// Returns the nodes that printed an invalid line. Maelstrom ignores all later output of such a node.
    #[must_use]
    pub fn muted(&self) -> &[Muted] {
        self.assessment.results.extended.as_ref().map_or(&[], |extended| &extended.muted)
    }
}

impl fmt::Debug for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { replay, edn, .. } = self;
        write!(f, "{replay}\n{}", pretty(&abridged(edn)))
    }
}
