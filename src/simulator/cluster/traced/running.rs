//! Lets the tracer run the programs, and accounts for those that poll or never wait.

use std::io;

use gossip_gloomers_tracer::{CpuSample, UnreadOutputs};

use super::TracedCluster;
use crate::cluster::Halt;
use crate::cluster::polling_cost::PollingCost;
use crate::cluster::spinning::{Spinning, SpinningHost};

impl TracedCluster {
    /// Runs threads until all of them are blocked, or until one is preempted.
    pub(super) fn run(&mut self) -> Result<(), Halt> {
        let result = self.tracer.run();
        for CpuSample { node, is_polling } in self.tracer.take_cpu_samples() {
            if is_polling {
                PollingCost::global().add_polling(&self.names[node], CpuSample::INTERVAL);
            } else {
                PollingCost::global().add_other_work(CpuSample::INTERVAL);
            }
        }

        match (result, self.tracer.spinning_node()) {
            (Err(error), Some(node)) => Err(Halt::Spinning(self.describe_spinning(node, &error))),
            (result, _) => result.map_err(Halt::Io),
        }
    }

    /// Adds the log of a node that never waited to the tracer's `error`, and shows the node's thread to the probe.
    fn describe_spinning(&mut self, node: usize, error: &io::Error) -> Spinning {
        if let Some(probe) = &self.probe
            && let Some(thread) = self.tracer.spinning_thread()
        {
            probe.borrow_mut().on_busy(node, &thread);
        }

        self.read(node, UnreadOutputs { stdout: false, stderr: true }, &mut |_| {});
        let tail = self.hosts[node].pipes.as_ref().map_or_default(|pipes| pipes.stderr.recent.lines());
        let host = SpinningHost::new(self.names[node].clone(), &tail, self.tracer.logged_bytes(node));
        Spinning { host, description: error.to_string() }
    }
}
