//! A regression test with and without its programs, and the conversions between the two.

use std::collections::BTreeMap;

use gossip_gloomers_checker::quote::quote;
use serde::{Deserialize, Serialize};

use crate::config::options::{self, Group, InvalidValue, Overrides, TestOption};
use crate::judge::Need;
use crate::runner::{ConfigProblem, TestConfig};
use crate::scenario::Scenario;

/// The maximum number of runs of one test. More would take days, and are probably a typing error.
pub const MAX_REPETITIONS: u32 = 1_000_000;

/// The maximum number of [rotations](RegressionTest::rotations). It covers the clusters that consensus is tested on.
const MAX_ROTATIONS: u32 = 6;

/// Returns whether a saved test may have an option. It names no program and no file, so running someone else's test
/// cannot run or read anything else.
fn is_saved(option: &TestOption) -> bool {
    option.name == "workload" || option.group != Group::Subject && option.name != "checker" && !option.reads_file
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
        (0..self.repetitions + self.rotations()).map(|index| self.run(self.config.seed.wrapping_add(index.into())))
    }

    /// Returns the configuration of the run that has this seed.
    pub fn run(&self, seed: u64) -> TestConfig {
        let saved = self.needs.iter().find_map(|it| if let Need::Limits(limits) = it { Some(*limits) } else { None });
        let mut config = TestConfig { seed, limits: saved.or(self.config.limits), ..self.config.clone() };
        let rotation = seed.wrapping_sub(self.config.seed).checked_sub(self.repetitions.into());
        if let Some(rotation) = rotation.and_then(|it| usize::try_from(it).ok()) {
            config.scenario = config.scenario.rotated(&config.nodes, rotation + 1);
        }
        config
    }

    /// Returns the number of further runs in which each node takes the part of another. They find the bug if an edit
    /// has made another node the leader.
    pub(super) fn rotations(&self) -> u32 {
        let TestConfig { nodes, concurrency, scenario, .. } = &self.config;
        let is_symmetric = self.config.guarantees().obeys_generator && concurrency.is_multiple_of(nodes.len());
        let has_rotations = scenario.plan().is_some() && is_symmetric && self.repetitions > 1;
        u32::try_from(nodes.len() - 1).ok().filter(|_| has_rotations).map_or(0, |count| count.min(MAX_ROTATIONS))
    }

    /// Returns the values of the options that are saved, in the order of their table.
    pub(super) fn options(&self) -> impl Iterator<Item = (&'static str, Vec<String>)> {
        let printed: Vec<_> = self.config.printed_options().map(|(option, _)| option.name).collect();
        // The default jitter depends on the kind of node, and a test may run with another kind.
        let saved =
            options::all().filter(move |it| is_saved(it) && (it.name == "jitter" || printed.contains(&it.name)));
        saved.map(|option| (option.name, (option.show)(&self.config))).filter(|(_, values)| !values.is_empty())
    }

    pub(super) fn to_saved(&self) -> SavedTest {
        SavedTest {
            options: self.options().map(|(name, values)| (name.to_owned(), values)).collect(),
            plan: self.config.scenario.to_toml(),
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
        let mut config = self.read_options(programs)?;
        config.scenario = Scenario::parse_saved(&self.plan, &config.nodes).map_err(|error| error.to_string())?;
        let Self { finding, repetitions, needs, .. } = self;
        match config.problems().into_iter().next().or_else(|| config.workload_problems().into_iter().next()) {
            // A file that has lost its plan must not turn into a test with the default load.
            None if config.scenario.is_empty() && !self.options.contains_key("time-limit") => {
                Err("the test has no steps; a test without a plan needs the option time-limit".to_owned())
            }
            None if !config.virtual_time => Err("a saved test cannot choose its clock; use --real".to_owned()),
            None => {
                let config = if programs.virtual_time { config } else { config.in_real_time() };
                let implied = Need::of_stored_finding(finding, needs).filter(|_| !config.virtual_time);
                let needs = needs.iter().cloned().chain(implied).collect();
                Ok(RegressionTest { config, finding: finding.clone(), repetitions: *repetitions, needs })
            }
            Some(ConfigProblem::Value(name, requirement)) => Err(format!("--{name} must {requirement}")),
            Some(ConfigProblem::Models(reason) | ConfigProblem::Conflict(reason)) => Err(reason),
            Some(ConfigProblem::NoLatency) => Err("--latency-dist needs a --latency above 0".to_owned()),
        }
    }

    fn read_options(&self, programs: &TestConfig) -> Result<TestConfig, String> {
        for (name, values) in &self.options {
            let option = options::named(name).ok_or_else(|| format!("there is no option `{}`", quote(name)))?;
            if !is_saved(option) {
                return Err(format!("a saved test cannot have the option --{name}"));
            }
            if values.len() > 1 && !option.is_repeatable {
                return Err(format!("{name} takes one value"));
            }
        }
        self.workload().ok_or("the options must include the workload")?;
        let TestConfig { subject, arguments, client, checker, assertions, .. } = programs.clone();
        let base = TestConfig { subject, arguments, client, checker, assertions, ..TestConfig::default() };
        let base = TestConfig { virtual_time: true, ..base };
        let (given, invalid) = Overrides::read(base, |it| self.options.get(it.name).cloned().unwrap_or_default());
        let Some(InvalidValue { option, refusal, .. }) = invalid.first() else { return Ok(given.with_defaults(true)) };
        Err(match &refusal.reason {
            Some(reason) => format!("--{}: {reason}", option.name),
            None => format!("--{} must {}", option.name, (option.must)()),
        })
    }
}
