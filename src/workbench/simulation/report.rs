//! The report of a simulation.

use std::cell::OnceCell;
use std::fmt;

use gossip_gloomers_checker::check::SearchBudget;
use gossip_gloomers_checker::edn::{Value, pretty};
use gossip_gloomers_checker::history::History;
use gossip_gloomers_checker::terminal::Filter;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::warnings::Warnings;
use gossip_gloomers_simulator::judge::metrics::{Metrics, stable_latency_ms};
use gossip_gloomers_simulator::judge::{Assessment, Failure, assess};
use gossip_gloomers_simulator::network::{Counts, Journal, Muted};
use gossip_gloomers_simulator::runner::{Outcome, TestConfig, Unwatched};

use super::Verdict;
use super::determinism::{FirstRun, SecondRun};
use super::summary::{NONDETERMINISTIC, ShortReport};

/// When a simulation is run a second time, to check its determinism.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Repeat {
    Never,
    /// When the report is first formatted, if it is not valid. The result appears only in the text.
    ToExplain,
    /// Right after the first run. A difference fails the test.
    Always,
}

/// The history and results of a simulation.
///
/// `Debug` and `Display` print a short report: the finding, the runtime's warnings, the seed and the builder calls.
/// `{report:#?}` adds the full results. Formatting a report that is not valid may run the nodes a second time; see
/// [`Simulation::check_determinism`](super::Simulation::check_determinism).
pub struct Report {
    config: TestConfig,
    replay: String,
    assessment: Assessment,
    /// Set if a node crashed. A crash fails the test regardless of the history.
    crash: Option<Failure>,
    edn: Value,
    history: History,
    counts: Counts,
    warnings: Warnings,
    repeat: Repeat,
    /// The messages, if formatting the report compares them with a second run.
    journal_to_compare: Option<Journal>,
    second_run: OnceCell<SecondRun>,
}

impl Report {
    /// Judges a finished run. With [`Repeat::Always`], that includes running the test a second time.
    pub(super) fn judge(
        replay: String,
        config: TestConfig,
        outcome: Outcome,
        warnings: Warnings,
        repeat: Repeat,
    ) -> Self {
        let crash = Failure::of_crashes(&outcome.crashes);
        let assessment = assess(&outcome, &config, SearchBudget::default());
        let edn = assessment.to_edn();

        let Outcome { history, counts, journal, .. } = outcome;
        let has_failed = crash.is_some() || assessment.strict_verdict() != Verdict::True;
        let (second_run, journal_to_compare) = match repeat {
            Repeat::Always => {
                let first_run = FirstRun::new(&config, &journal, &history, counts);
                (OnceCell::from(first_run.repeat(Unwatched)), None)
            }
            // The second run is put off until the report is formatted.
            Repeat::ToExplain if has_failed => (OnceCell::new(), Some(journal)),
            Repeat::ToExplain | Repeat::Never => (OnceCell::new(), None),
        };
        Self {
            config,
            replay,
            assessment,
            crash,
            edn,
            history,
            counts,
            warnings,
            repeat,
            journal_to_compare,
            second_run,
        }
    }

    fn fails_determinism_check(&self) -> bool {
        self.repeat == Repeat::Always && matches!(self.second_run.get(), Some(SecondRun::Differs(_)))
    }

    /// Performs the second run, if it was put off until the report is formatted and has not happened yet.
    fn repeat_if_due(&self) {
        if let Some(journal) = &self.journal_to_compare {
            self.second_run.get_or_init(|| {
                FirstRun::new(&self.config, journal, &self.history, self.counts).repeat_on_another_thread()
            });
        }
    }

    /// Adds the warnings, and the lines on whether the seed reproduces the run. This may run the test a second time.
    fn add_warnings_and_determinism(&self, summary: &mut ShortReport<'_>) {
        self.repeat_if_due();
        match self.second_run.get() {
            // A difference is a finding, so it precedes the warnings.
            Some(second_run @ SecondRun::Differs(_)) => {
                summary.second_run(second_run);
                summary.warnings(&self.warnings);
            }
            Some(second_run) => {
                summary.warnings(&self.warnings);
                summary.second_run(second_run);
            }
            None => summary.warnings(&self.warnings),
        }

        let is_inexact = self.assessment.results.extended.as_ref().is_some_and(|it| !it.is_exact);
        if self.config.has_programs() && is_inexact {
            summary.line("determinism: the seed may not reproduce this run; the full results have the reason");
        }
    }

    /// Returns the builder calls of the simulation, as Rust source text.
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
    /// `--strict` enforces. After `check_determinism(true)`, the second run must also match the first.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.crash.is_none() && self.assessment.strict_verdict() == Verdict::True && !self.fails_determinism_check()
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
        let mut violations = Vec::new();
        if let Some(crash) = &self.crash {
            violations.push(format!("crashed: {crash}"));
        }
        for outcome in self.assessment.not_passed().chain(&self.assessment.strict_findings) {
            violations.push(format!("{}: {}", outcome.check.name(), outcome.why));
        }
        if self.fails_determinism_check() {
            violations.push(NONDETERMINISTIC.to_owned());
        }
        violations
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

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut summary = ShortReport::new(&self.config);
        if self.is_valid() {
            summary.valid(&self.assessment);
        } else {
            summary.findings(self.crash.as_ref(), &self.assessment);
        }

        self.add_warnings_and_determinism(&mut summary);
        summary.replay(&self.replay);
        if f.alternate() {
            return write!(f, "{summary}\n{}", Filter::default().apply(&pretty(&self.edn)));
        }
        summary.line("Print {report:#?} to see the full results. report.history() has every operation.");
        summary.fmt(f)
    }
}

impl fmt::Debug for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
