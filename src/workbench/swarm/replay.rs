//! Formats the `gloomers test` command that reproduces a test of a swarm.

use std::path::{Path, PathBuf};

use gossip_gloomers_simulator::regression::RegressionTest;
use gossip_gloomers_simulator::runner::TestConfig;

use crate::report::cause::PLAN;
use crate::report::store::{ROOT, shared_path};

/// The paths that a swarm's commands need, which its tests do not know.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Replay {
    /// The file of the scenario that every test has, if it has any step.
    pub scenario: Option<PathBuf>,
    /// The folder in which the commands store their runs, unless it is the default.
    pub store: Option<PathBuf>,
}

impl Replay {
    /// Returns the way to replay a test that has this plan, which is shared under the store's `causes` folder.
    pub(super) fn with_plan(&self, plan: &str) -> Self {
        let scenario = if plan.is_empty() { None } else { Some(shared_path(self.root(), PLAN, plan)) };
        Self { scenario, store: self.store.clone() }
    }

    /// Returns the way to replay one run of a test, whose steps may differ from those of the first run.
    pub(super) fn of_run(&self, test: &RegressionTest, run: &TestConfig) -> Self {
        if run.scenario == test.config.scenario { self.clone() } else { self.with_plan(&run.scenario.to_toml()) }
    }

    /// Returns the text of the test's steps, if its command reads them from the store.
    pub(super) fn shared_plan(&self, config: &TestConfig) -> Option<String> {
        let plan = config.scenario.to_toml();
        if plan.is_empty() {
            return None;
        }
        let is_read_from_store = self.scenario == Some(shared_path(self.root(), PLAN, &plan));
        if is_read_from_store { Some(plan) } else { None }
    }

    /// Returns the folder of the store.
    pub(super) fn root(&self) -> &Path {
        self.store.as_deref().unwrap_or(Path::new(ROOT))
    }

    /// Returns the command for a test, quoted for a shell.
    pub(super) fn command(&self, config: &TestConfig) -> String {
        config.command(self.scenario.as_deref()).with_store(self.store.as_deref()).to_string()
    }
}
