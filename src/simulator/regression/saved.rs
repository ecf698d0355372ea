//! A regression test with and without its programs, and the conversions between the two.

use std::collections::BTreeMap;

use gossip_gloomers_checker::quote::quote;
use serde::{Deserialize, Serialize};

use crate::config::options::{self, Group, InvalidValue, Overrides, TestOption, WorkloadChoice};
use crate::judge::Need;
use crate::nemesis::Fault;
use crate::runner::{ConfigProblem, TestConfig};
use crate::scenario::{SAVED_VERSION, Scenario, read_saved_header};

/// The maximum number of runs of one test. More would take days, and are probably a typing error.
pub const MAX_REPETITIONS: u32 = 1_000_000;

/// The maximum number of [rotations](RegressionTest::rotations). It covers the clusters that consensus is tested on.
const MAX_ROTATIONS: u32 = 6;

/// The last version of a saved test from before replays. Such a test draws none, so that it keeps its verdict.
const VERSION_WITHOUT_REPLAYS: u64 = 4;

#[derive(Deserialize)]
struct StatedVersion {
    #[serde(default)]
    version: u64,
}

fn may_draw_replays(config: &TestConfig) -> bool {
    config.replays_at_random() && config.planned_faults().any(Fault::cuts)
}

/// Returns whether a saved test may have an option. It names no program and no file, so running someone else's test
/// cannot run or read anything else.
fn is_saved(option: &TestOption) -> bool {
    if option.name == "workload" {
        return true;
    }
    let concerns_program = option.group == Group::Subject || option.name == "checker";
    !concerns_program && !option.reads_file
}

/// A regression test that is bound to its programs.
#[derive(Debug, Clone, PartialEq)]
pub struct RegressionTest {
    /// The first run. The others have the following seeds.
    pub config: TestConfig,
    /// A description of the failure that the test was made for. It is shown to the user, and may be empty.
    pub finding: String,
    /// The number of runs.
    pub repetitions: u32,
    pub needs: Vec<Need>,
}

/// A regression test without its programs. Its JSON is the entry of a corpus.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SavedTest {
    /// The values of the options of `gloomers test`, by their names.
    pub(super) options: BTreeMap<String, Vec<String>>,
    /// A text that has the steps.
    pub(super) plan: String,
    #[serde(default)]
    pub(super) finding: String,
    #[serde(default = "single_run")]
    pub(super) repetitions: u32,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) needs: Vec<Need>,
}

pub(super) const fn single_run() -> u32 {
    1
}

impl RegressionTest {
    /// Returns a test that consists of one run.
    pub const fn single(config: TestConfig) -> Self {
        Self { config, finding: String::new(), repetitions: 1, needs: Vec::new() }
    }

    /// Returns the configuration of each run: the repetitions, followed by the [rotations](Self::rotations).
    pub fn runs(&self) -> impl Iterator<Item = TestConfig> {
        (0..self.repetitions + self.rotations()).map(|index| self.run(self.seed_of(index)))
    }

    /// Returns the seed of the run at this index.
    pub(super) fn seed_of(&self, index: u32) -> u64 {
        self.config.seed.wrapping_add(index.into())
    }

    /// Returns the configuration of the run that has this seed.
    pub fn run(&self, seed: u64) -> TestConfig {
        let saved_limits =
            self.needs.iter().find_map(|need| if let Need::Limits(limits) = need { Some(*limits) } else { None });
        let mut config = TestConfig { seed, limits: saved_limits.or(self.config.limits), ..self.config.clone() };

        if let Some(distance) = self.rotation_distance(seed) {
            config.scenario = config.scenario.rotated(&config.nodes, distance);
        }
        config
    }

    /// Returns the number of places by which the run with this seed rotates the nodes, or `None` for a repetition.
    ///
    /// The runs have consecutive seeds: first come the repetitions, and then the rotations by 1, 2 and more places.
    fn rotation_distance(&self, seed: u64) -> Option<usize> {
        let run_index = seed.wrapping_sub(self.config.seed);
        let rotation_index = run_index.checked_sub(self.repetitions.into())?;
        usize::try_from(rotation_index + 1).ok()
    }

    /// Returns the number of extra runs in which the plan's nodes are rotated, so that each node gets the steps of
    /// another. These runs still find the bug if a change to the program has made another node the leader.
    pub(super) fn rotations(&self) -> u32 {
        let TestConfig { nodes, concurrency, scenario, .. } = &self.config;
        // Nodes can swap parts only if each has the same number of built-in clients.
        let is_symmetric = self.config.guarantees().obeys_generator && concurrency.is_multiple_of(nodes.len());
        if scenario.plan().is_none() || !is_symmetric || self.repetitions <= 1 {
            return 0;
        }
        let other_nodes = u32::try_from(nodes.len() - 1).expect("the number of nodes is bounded");
        other_nodes.min(MAX_ROTATIONS)
    }

    /// Returns the values of the options that are saved, in the order of their table.
    pub(super) fn options(&self) -> impl Iterator<Item = (&'static str, Vec<String>)> {
        let printed: Vec<_> = self.config.printed_options().map(|(option, _)| option.name).collect();
        options::all()
            .filter(|option| is_saved(option))
            // Even the default jitter is saved. It depends on the kind of node, and a test may run with another kind.
            .filter(move |option| printed.contains(&option.name) || option.name == "jitter")
            .map(|option| (option.name, (option.show)(&self.config)))
            .filter(|(_, values)| !values.is_empty())
    }

    /// Returns the lowest version of the format that can hold this test.
    pub(super) fn version(&self) -> u64 {
        let has_replays = may_draw_replays(&self.config) || self.config.scenario.has_replays();
        if has_replays { SAVED_VERSION } else { VERSION_WITHOUT_REPLAYS }
    }

    pub(super) fn to_saved(&self) -> SavedTest {
        // A corpus may have entries of several releases, so an entry that replays affect states its own version.
        let scenario = &self.config.scenario;
        let plan = if self.version() > VERSION_WITHOUT_REPLAYS || scenario.omits_random_replays {
            format!("version = {}\n\n{}", self.version(), scenario.to_tables())
        } else {
            scenario.to_toml()
        };
        SavedTest {
            options: self.options().map(|(name, values)| (name.to_owned(), values)).collect(),
            plan,
            finding: self.finding.clone(),
            repetitions: self.repetitions,
            needs: self.needs.clone(),
        }
    }
}

impl SavedTest {
    /// Returns the name of the workload.
    pub fn workload(&self) -> Option<&str> {
        self.options.get("workload")?.last().map(String::as_str)
    }

    /// Returns the test for the nodes, the client, the checker and the clock of `programs`.
    ///
    /// # Errors
    /// Returns the reason if an option or the plan is invalid, or if a program is missing.
    pub fn bind(&self, programs: &TestConfig) -> Result<RegressionTest, String> {
        if !(1..=MAX_REPETITIONS).contains(&self.repetitions) {
            return Err(format!("repetitions must be from 1 to {MAX_REPETITIONS}"));
        }
        if let Some(option) = self.needs.iter().find_map(|need| need.missing_option(programs)) {
            return Err(format!("this test was saved with {option}, so it cannot run without that option"));
        }
        self.check_option_names()?;

        let mut config = self.read_options(programs)?;
        config.scenario = Scenario::parse_saved(&self.plan, &config.nodes).map_err(|error| error.to_string())?;
        self.check_config(&config)?;
        if may_draw_replays(&config) {
            let StatedVersion { version } = read_saved_header(&self.plan).map_err(|error| error.to_string())?;
            config.scenario.omits_random_replays = version <= VERSION_WITHOUT_REPLAYS;
        }

        let mut needs = self.needs.clone();
        if !programs.virtual_time {
            config = config.in_real_time();
            // An older test could not list virtual time as a need, but its finding may imply it.
            if let Some(implied) = Need::of_stored_finding(&self.finding, &self.needs) {
                needs.push(implied);
            }
        }
        Ok(RegressionTest { config, finding: self.finding.clone(), repetitions: self.repetitions, needs })
    }

    /// Fails with the first reason why the configuration that was read from this test cannot run.
    fn check_config(&self, config: &TestConfig) -> Result<(), String> {
        // The workload can be checked only if all options are valid.
        let mut problems = config.problems();
        if problems.is_empty() {
            problems = config.workload_problems();
        }
        if let Some(problem) = problems.into_iter().next() {
            return Err(match problem {
                ConfigProblem::Value(name, requirement) => format!("--{name} must {requirement}"),
                ConfigProblem::Models(reason) | ConfigProblem::Conflict(reason) => reason,
                ConfigProblem::NoLatency => "--latency-dist needs a --latency above 0".to_owned(),
            });
        }

        // A file that has lost its plan must not turn into a test with the default load.
        if config.scenario.is_empty() && !self.options.contains_key("time-limit") {
            return Err("the test has no steps; a test without a plan needs the option time-limit".to_owned());
        }
        // The options were applied to a test in virtual time, so one of them has changed the clock.
        if !config.virtual_time {
            return Err("a saved test cannot choose its clock; use --real".to_owned());
        }
        Ok(())
    }

    /// Fails if an option is unknown, forbidden or given too often, or if the workload is missing.
    fn check_option_names(&self) -> Result<(), String> {
        for (name, values) in &self.options {
            let option = options::named(name).ok_or_else(|| format!("there is no option `{}`", quote(name)))?;
            if !is_saved(option) {
                return Err(format!("a saved test cannot have the option --{name}"));
            }
            if values.len() > 1 && !option.is_repeatable {
                return Err(format!("{name} takes one value"));
            }
        }
        if self.workload().is_none() {
            return Err("the options must include the workload".to_owned());
        }
        Ok(())
    }

    /// Applies the saved options to a default test of `programs` in virtual time. Fails with the first invalid value.
    fn read_options(&self, programs: &TestConfig) -> Result<TestConfig, String> {
        let TestConfig { subject, arguments, client, checker, assertions, .. } = programs.clone();
        let base =
            TestConfig { subject, arguments, client, checker, assertions, virtual_time: true, ..TestConfig::default() };

        let (overrides, invalid) =
            Overrides::read(base, |option| self.options.get(option.name).cloned().unwrap_or_default());
        if let Some(InvalidValue { option, refusal, .. }) = invalid.first() {
            return Err(match &refusal.reason {
                Some(reason) => format!("--{}: {reason}", option.name),
                None => format!("--{} must {}", option.name, (option.must)()),
            });
        }
        let workload = if self.workload().is_some() { WorkloadChoice::Named } else { WorkloadChoice::Omitted };
        Ok(overrides.with_defaults(workload))
    }
}
