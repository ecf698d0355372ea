//! Estimates a run's CPU time by counting events, so that the estimate does not depend on machine load or real time.
//!
//! The weights are microseconds of user and system time for the tracer and the programs combined. They were fitted to
//! Python and Go nodes and to etcd. The tracer cannot observe computation, so each weight includes the computation that
//! typically accompanies the event.

use super::Tracer;
use super::registers::calls;

/// An event that costs CPU time.
#[derive(Debug, Clone, Copy)]
pub(super) enum Work {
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
    /// Returns the work done so far, in approximate microseconds of CPU time. Deterministic runs that make the same
    /// system calls report the same work.
    #[must_use]
    pub fn work(&self) -> u64 {
        self.work
    }

    pub(super) fn count_work(&mut self, work: Work) {
        self.work += match work {
            // Interpreters open a file for each module that they load.
            Work::Call(calls::SYS_open | libc::SYS_openat) => 700,
            Work::Call(_) => 20,
            Work::Turn => 50,
            Work::Step => 16,
            Work::Spawn => 200,
            Work::Exec => 5_000,
        };
    }
}
