//! Measures the real CPU time of a node. The result depends on the machine, so it must never influence a run.

use gossip_gloomers_runtime::time::Duration;

use super::Tracer;
use super::process::ProcessState;
use super::system::user_time;

/// The latest measurement of a node's user time.
#[derive(Default)]
pub(super) struct Sample {
    /// The number of [ticks](super::ticks) before the measurement.
    tick: u64,
    time: Duration,
}

impl Tracer {
    /// Returns the total user time of a node's running processes. The system time is left out, because most of it is
    /// the cost of being traced.
    ///
    /// After the node's startup, the time is measured once per tick, so it may lack the last 20 ms of real time.
    pub fn user_time(&mut self, node: usize) -> Duration {
        let tick = self.ticks.count();
        if self.nodes[node].is_starting || self.nodes[node].user_time.tick != tick {
            self.nodes[node].user_time = Sample { tick, time: self.measure_user_time(node) };
        }
        self.nodes[node].user_time.time
    }

    /// Asks the kernel for the total user time of a node's running processes.
    fn measure_user_time(&self, node: usize) -> Duration {
        let processes = self.nodes[node].processes.iter().map(|process| &self.processes[*process]);
        let running = processes.filter(|process| process.state == ProcessState::Alive);
        running.filter_map(|process| user_time(process.pid)).sum()
    }
}
