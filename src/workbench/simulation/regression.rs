//! Runs saved regression tests against the nodes of a simulation.

use std::fmt;
use std::path::Path;

use gossip_gloomers_checker::check::SearchBudget;
use gossip_gloomers_simulator::cluster::crash_output::CrashIdentity;
use gossip_gloomers_simulator::cluster::runtime_log::{Captured, capture, requested_level};
use gossip_gloomers_simulator::cluster::warnings::Warnings;
use gossip_gloomers_simulator::judge::{Failure, KnownKinds, execute_until, judge};
use gossip_gloomers_simulator::regression::{Need, RegressionResult, RegressionTest, RunVerdict, read_all};
use gossip_gloomers_simulator::runner::{HostResources, TestConfig, TestError, Unwatched};

use super::Simulation;
use super::summary::{ShortReport, describe_panic};

/// The results of [`Simulation::regress`]. `Debug` and `Display` print a line for each test.
#[must_use = "assert that the report is valid"]
pub struct RegressionReport {
    is_valid: bool,
    text: String,
}

impl RegressionReport {
    /// Returns whether every test passed. A test that is unknown has not passed.
    #[must_use]
    pub const fn is_valid(&self) -> bool {
        self.is_valid
    }
}

impl Simulation {
    /// Runs the regression tests in a file or a folder, like `gloomers regress`. Only the nodes and their
    /// [arguments](Self::arguments) come from this simulation, because each file has its own workload, options and
    /// seeds. A node that panics fails its test.
    ///
    /// ```no_run
    /// use gossip_gloomers::nodes::Broadcast;
    /// use gossip_gloomers::simulation::Simulation;
    ///
    /// let report = Simulation::of::<Broadcast>().regress("tests/regressions")?;
    /// assert!(report.is_valid(), "{report}");
    /// # Ok::<(), gossip_gloomers::simulation::TestError>(())
    /// ```
    ///
    /// # Errors
    /// Returns [`TestError::InvalidConfig`] if there is no test, or if a file cannot be read or run with these nodes.
    pub fn regress(&self, path: impl AsRef<Path>) -> Result<RegressionReport, TestError> {
        let path = path.as_ref();
        let saved_tests = read_all(path).map_err(TestError::InvalidConfig)?;
        if saved_tests.is_empty() {
            return Err(TestError::InvalidConfig(format!("there are no regression tests in {}", path.display())));
        }

        let mut is_valid = true;
        let mut summary = ShortReport::new(&self.config);
        for saved in saved_tests {
            let test = saved.bind(&self.config).map_err(TestError::InvalidConfig)?;
            self.check_disks(&saved.name, &test.config)?;

            let result = run_until_decided(&test);
            summary.line(format_args!("{} {}: {result}", result.word(), saved.name));
            if !result.run_verdict.is_pass() {
                is_valid = false;
                summary.warnings(&result.data);
            }
        }
        Ok(RegressionReport { is_valid, text: summary.to_string() })
    }

    /// Checks that the nodes have disks exactly if those of a saved test had. A program can run either way.
    fn check_disks(&self, name: &str, saved: &TestConfig) -> Result<(), TestError> {
        if self.config.has_programs() || saved.durable == self.config.durable {
            return Ok(());
        }
        Err(TestError::InvalidConfig(if saved.durable {
            format!("{name}: this test was saved for nodes with disks; use Simulation::of_durable")
        } else {
            format!("{name}: this test was saved for nodes without disks; use Simulation::of")
        }))
    }
}

/// Repeats a regression test until it is decided. The result has the warnings of the deciding run.
fn run_until_decided(test: &RegressionTest) -> RegressionResult<Warnings> {
    let runs = test.runs().map(|config| run(&config, &test.needs));
    test.decide(runs).expect("every run has a verdict")
}

/// Performs one run of a regression test, up to its first failure of any kind. A panic counts as a crash.
fn run(config: &TestConfig, needs: &[Need]) -> (RunVerdict, Warnings) {
    let host = HostResources { log_stderr: requested_level().is_some(), ..HostResources::default() };
    let run_to_first_failure = || execute_until(config, &host, &mut Unwatched, &|_kind, _failure| true);
    let Captured { result, panicked, mut warnings } = capture(&config.nodes, requested_level(), run_to_first_failure);

    let verdict = match result {
        Ok(Ok(outcome)) => {
            warnings.add_stderr(&outcome.journal);
            let judgement = judge(&outcome, config, SearchBudget::Steps);
            RunVerdict::of(config, &outcome, &judgement, needs, &KnownKinds::default())
        }
        Ok(Err(error)) => RunVerdict::Failed(Failure::of_error(&error)),
        Err(_panic_payload) => {
            let panic = CrashIdentity { error: "panic".to_owned(), place: None };
            RunVerdict::Failed(Failure::of_identities(&[panic], describe_panic(panicked)))
        }
    };
    (verdict, warnings)
}

impl fmt::Display for RegressionReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for RegressionReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
