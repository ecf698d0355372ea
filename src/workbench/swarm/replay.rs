//! Formats the `gloomers test` command that reproduces a test of a swarm.

use std::path::{Path, PathBuf};

use gossip_gloomers_simulator::config::options::with_store;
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
        let file = shared_path(self.store.as_deref().unwrap_or(Path::new(ROOT)), PLAN, plan);
        Self { scenario: Some(file), store: self.store.clone() }
    }

    /// Returns the command for a test, quoted for a shell.
    pub(super) fn command(&self, config: &TestConfig) -> String {
        with_store(config.command(self.scenario.as_deref()), self.store.as_deref())
    }
}
