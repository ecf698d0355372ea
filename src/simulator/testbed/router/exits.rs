//! Sorts the ends of processes into crashes and allowed exits, and stops the nodes that have a dead thread.

use gossip_gloomers_runtime::time::{Duration, Time};

use super::{CLEAN_EXIT, ClientEvent, Router};
use crate::cluster::{OutputTail, Status};

/// The time that a process with a dead thread gets to finish its stack trace and to exit by itself. A JVM can take
/// 300 ms to exit.
const EXIT_GRACE: Duration = Duration::from_secs(1);

impl Router<'_> {
    /// Returns whether a host is running. A node that was stopped for a dead thread has that as its status.
    pub(crate) fn status(&mut self, host: usize) -> Status {
        match self.stopped.get(&host) {
            Some(thread) => Status::Dead(thread.status()),
            None => self.cluster.status(host),
        }
    }

    /// Returns the nodes whose processes are running or paused.
    pub(crate) fn live_nodes(&mut self) -> Vec<usize> {
        (0..self.nodes()).filter(|node| self.cluster.status(*node) == Status::Alive).collect()
    }

    /// Returns when the crash of a node was detected. Client programs have no such time.
    pub(crate) fn crash_time(&self, host: usize) -> Option<Time> {
        *self.crashed_at.get(host)?
    }

    /// Returns the crashed node with the lowest index.
    pub(crate) fn crashed_node(&self) -> Option<usize> {
        self.crashed_at.iter().position(Option::is_some)
    }

    pub(crate) fn crash_count(&self) -> usize {
        self.crashed_at.iter().flatten().count()
    }

    /// Returns whether every node has crashed. Crashed nodes are never restarted.
    pub(crate) fn have_all_crashed(&self) -> bool {
        self.crashed_at.iter().all(Option::is_some)
    }

    /// Returns whether a node has left the test, as `--allow-exit` permits.
    pub(crate) fn has_departed(&self, node: usize) -> bool {
        self.departed.contains(&node)
    }

    /// Returns whether the end of a host is no crash, because it was killed, has left, or was given a disk error.
    pub(crate) fn is_end_excused(&self, host: usize) -> bool {
        self.is_down(host) || self.has_departed(host) || self.cluster.has_seen_disk_error(host)
    }

    /// Returns the output that explains the crash of a host.
    pub(crate) fn output_tail(&self, host: usize) -> OutputTail {
        let mut tail = self.cluster.output_tail(host);
        if let Some(thread) = self.stopped.get(&host) {
            tail.stderr.clone_from(&thread.trace);
        }
        tail
    }

    /// Describes the end of a node that is not running, as in `exited (exit status: 1)`.
    pub(crate) fn describe_end(&mut self, node: usize) -> Option<String> {
        let Status::Dead(status) = self.status(node) else { return None };
        let verb = if self.stopped.contains_key(&node) { "crashed" } else { "exited" };
        Some(format!("{verb} ({status})"))
    }

    /// Returns when a host will be stopped for a dead thread, unless it exits before.
    pub(crate) fn stop_time(&self, host: usize) -> Option<Time> {
        let died_at = self.dead_threads.as_ref()?.died_at(host)?;
        // A kill can provoke a stack trace, and a node may give up after a disk error.
        if self.is_end_excused(host) || self.crashed_at[host].is_some() {
            return None;
        }
        Some(died_at + EXIT_GRACE)
    }

    /// Returns the earliest [stop time](Self::stop_time) of any node.
    pub(crate) fn next_stop_time(&self) -> Option<Time> {
        // This runs in every turn, so skip the search if no node is watched.
        self.dead_threads.as_ref()?;
        (0..self.nodes()).filter_map(|node| self.stop_time(node)).min()
    }

    fn is_stop_due(&self, node: usize) -> bool {
        self.stop_time(node).is_some_and(|due| due <= self.cluster.now())
    }

    /// Kills each node that has outlived a dead thread, so that the test goes on as after any other crash.
    pub(super) fn stop_nodes_with_dead_threads(&mut self) {
        let Some(dead_threads) = self.dead_threads.clone() else { return };
        for node in 0..self.nodes() {
            if !self.is_stop_due(node) || self.cluster.status(node) != Status::Alive {
                continue;
            }
            // The dead thread may belong to a helper script that has exited since. Forgetting that thread can cancel
            // the stop, hence the second check. This reads `/proc`, so it is done only once a stop is due.
            dead_threads.forget_exited_scripts(node);
            if !self.is_stop_due(node) {
                continue;
            }

            let thread = dead_threads.take(node).expect("a node with a stop time has a dead thread");
            let died_at = thread.at;
            self.cluster.kill(node);
            self.stopped.insert(node, thread);
            self.record_crash(node, died_at);
        }
    }

    /// Handles the hosts that have exited since the last call.
    pub(super) fn handle_exits(&mut self) {
        while let Some(host) = self.cluster.take_dead() {
            if self.is_down(host) {
                // The nemesis killed the host at the same moment and will restart it.
                continue;
            }
            match self.client_on(host) {
                Some(client) => self.client_events.push_back((client, ClientEvent::Exit)),
                None => self.on_node_exit(host),
            }
        }
    }

    /// Records the exit of a node as a fail-stop, as a departure or as a crash.
    fn on_node_exit(&mut self, node: usize) {
        if self.cluster.has_seen_disk_error(node)
            && let Status::Dead(status) = self.cluster.status(node)
        {
            // Exiting is a correct reaction to a disk error. The kill ends the processes that the node left behind.
            self.kill_node(node);
            self.fail_stops.push((node, status));
            return;
        }

        // The exit of a node with a dead thread is a crash, whatever its status.
        let may_leave = self.allows_exit && self.stop_time(node).is_none();
        if may_leave && matches!(self.cluster.status(node), Status::Dead(status) if status == CLEAN_EXIT) {
            self.cluster.kill(node);
            self.departed.push(node);
        } else {
            self.record_crash(node, self.cluster.now());
        }
    }

    fn record_crash(&mut self, node: usize, at: Time) {
        self.crashed_at[node] = Some(at);
        if let Status::Dead(status) = self.status(node) {
            let output_tail = self.output_tail(node);
            self.watch.on_death(self.network.name(node), &status, &output_tail);
        }
    }
}
