//! Estimates a run's CPU time by counting events, so that the estimate does not depend on machine load or real time.
//!
//! The weights are microseconds of user and system time for the tracer and the programs combined. They were fitted to
//! Python and Go nodes and to etcd. The tracer cannot observe computation, so each weight includes the computation that
//! typically accompanies the event.

use super::syscalls::{self, CALL_WORK};
use crate::ptrace::Tracer;

/// An event that costs CPU time.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Work {
    /// A thread stops at the system call with this number.
    Call(i64),
    /// A thread is scheduled.
    Turn,
    /// A thread executes a single instruction and stops.
    Step,
    /// A thread or a process is created.
    Spawn,
    /// A process executes a program.
    Exec,
}

impl Tracer {
    /// Returns the work that the nodes have done after their [startup](Self::count_line), in approximate microseconds
    /// of CPU time. Deterministic runs that make the same system calls report the same work.
    #[must_use]
    pub fn work(&self) -> u64 {
        self.work
    }

    /// Returns the work of every startup so far, including restarts, in the units of [`Self::work`]. It depends on
    /// wrapper scripts, search paths and caches as much as on the program itself.
    #[must_use]
    pub fn startup_work(&self) -> u64 {
        self.startup_work
    }

    /// Adds the estimated CPU time of an event, in microseconds, to the total for startups or for the rest of the run.
    /// The weights were fitted to Python and Go nodes and to etcd.
    pub(crate) fn count_work(&mut self, node: usize, work: Work) {
        let total = if self.nodes[node].is_starting { &mut self.startup_work } else { &mut self.work };
        *total += match work {
            Work::Call(number) => syscalls::find(number).map_or(CALL_WORK, |row| row.work).into(),
            Work::Turn => 50,
            Work::Step => 16,
            Work::Spawn => 200,
            Work::Exec => 5_000,
        };
    }
}
