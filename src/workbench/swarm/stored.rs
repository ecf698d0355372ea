//! A failing test as a corpus stores it: a plan and its options, which no generator has a part in.

use std::collections::BTreeMap;

use gossip_gloomers_simulator::config::options::{self, Group, Overrides, TestOption};
use gossip_gloomers_simulator::runner::{ConfigProblem, TestConfig};
use gossip_gloomers_simulator::scenario::Scenario;
use serde::{Deserialize, Serialize};

use super::Swarm;

/// Returns whether a corpus stores an option. The programs are those of the swarm that runs a stored test, so a corpus
/// cannot make a swarm run anything else.
fn is_stored(option: &TestOption) -> bool {
    let is_of_swarm = option.group == Group::Subject || ["workload", "checker", "assertions"].contains(&option.name);
    !is_of_swarm && !option.reads_file
}

/// A test without the programs that it tests.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StoredTest {
    /// The values of the options of `gloomers test`, by their names.
    options: BTreeMap<String, Vec<String>>,
    /// The text of the plan.
    plan: String,
}

impl StoredTest {
    pub(super) fn of(config: &TestConfig) -> Self {
        let options = config.printed_options().filter(|(option, _)| is_stored(option));
        let options = options.map(|(option, values)| (option.name.to_owned(), values)).collect();
        Self { options, plan: config.scenario.to_toml() }
    }

    /// Returns the test for the programs of `swarm`.
    ///
    /// # Errors
    /// Returns the reason if an option or the plan is invalid.
    pub fn config(&self, swarm: &Swarm) -> Result<TestConfig, String> {
        if let Some(name) = self.options.keys().find(|name| !options::named(name).is_some_and(is_stored)) {
            return Err(format!("a stored test cannot have the option --{name}"));
        }
        let TestConfig { workload, subject, arguments, client, checker, assertions, .. } = swarm.config(0);
        let base = TestConfig { workload, subject, arguments, client, checker, assertions, ..TestConfig::default() };
        let base = TestConfig { virtual_time: true, ..base };
        let (read, invalid) = Overrides::read(base, |it| self.options.get(it.name).cloned().unwrap_or_default());
        if let Some(invalid) = invalid.first() {
            return Err(format!("--{} must {}", invalid.option.name, (invalid.option.must)()));
        }
        let mut test = read.test;
        test.scenario = Scenario::parse(&self.plan, &test.nodes).map_err(|error| error.to_string())?.0;
        let mut problems = test.problems();
        if problems.is_empty() {
            problems = test.workload_problems();
        }
        match problems.into_iter().next() {
            None => Ok(test),
            Some(ConfigProblem::Value(name, requirement)) => Err(format!("--{name} must {requirement}")),
            Some(ConfigProblem::Models(reason) | ConfigProblem::Conflict(reason)) => Err(reason),
            Some(ConfigProblem::NoLatency) => Err("--latency-dist needs a --latency above 0".to_owned()),
        }
    }
}
