//! Formats the `gloomers test` command that reproduces a test of a swarm.

use std::path::PathBuf;

use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::runner::options::with_store;

/// The paths that a swarm's commands need, which its tests do not know.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Replay {
    /// The file of the scenario that every test has, if it has any step.
    pub scenario: Option<PathBuf>,
    /// The folder in which the commands store their runs, unless it is the default.
    pub store: Option<PathBuf>,
}

impl Replay {
    /// Returns the command for a test, quoted for a shell.
    pub(super) fn command(&self, config: &TestConfig) -> String {
        with_store(config.command(self.scenario.as_deref()), self.store.as_deref())
    }
}
