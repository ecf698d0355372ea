//! Measures the real CPU time of a node. The result depends on the machine, so it must never influence a run.

use gossip_gloomers_runtime::time::Duration;

use super::Tracer;
use super::process::ProcessState;
use super::system::user_time;

impl Tracer {
    /// Returns the total user time of a node's running processes. The system time is left out, because most of it is
    /// the cost of being traced.
    #[must_use]
    pub fn user_time(&self, node: usize) -> Duration {
        let processes = self.nodes[node].processes.iter().map(|process| &self.processes[*process]);
        processes.filter(|it| it.state == ProcessState::Alive).filter_map(|it| user_time(it.pid)).sum()
    }
}
