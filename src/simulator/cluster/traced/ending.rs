//! The results that a traced cluster gives once its test has ended, and its teardown.

use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_tracer as tracer;

use super::TracedCluster;
use crate::cluster::assertions::{Assertions, ViolationCounter};
use crate::cluster::dead_threads::DeadThreads;
use crate::cluster::facts::Facts;
use crate::cluster::{Cluster as _, HostBacklog, OwnCluster};

impl OwnCluster for TracedCluster {
    fn take_assertions(&mut self, zero: Time) -> Option<Assertions> {
        self.assertions.as_ref().map(|collector| collector.borrow_mut().take(zero))
    }

    fn violation_counter(&self) -> Option<ViolationCounter> {
        Some(self.assertions.as_ref()?.borrow().violation_counter())
    }

    fn dead_threads(&self) -> Option<DeadThreads> {
        Some(self.launch.dead_threads.clone())
    }

    fn take_facts(&mut self, zero: Time) -> Option<Facts> {
        self.facts.take(zero)
    }

    fn startup_work(&self) -> u64 {
        self.tracer.startup_work()
    }

    fn finish_call_logs(&mut self, zero: Time) -> Vec<String> {
        let Some(logs) = self.call_logs.take() else { return Vec::new() };
        self.tracer.end_log();
        logs.borrow_mut().finish(zero)
    }

    fn threads(&self, node: usize) -> tracer::Threads {
        self.tracer.threads(node)
    }

    fn longest_backlog(&self) -> Option<HostBacklog> {
        let backlogs =
            self.hosts.iter().enumerate().map(|(host, io)| HostBacklog { host, behind: io.backlog.longest() });
        backlogs.max_by_key(|backlog| backlog.behind)
    }
}

impl Drop for TracedCluster {
    fn drop(&mut self) {
        if let Some(probe) = &self.probe {
            probe.borrow_mut().on_drop(self.tracer.now(), &|node| self.tracer.stopped_threads(node));
        }
        for node in 0..self.hosts.len() {
            self.kill(node);
        }
    }
}
