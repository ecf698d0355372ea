//! Counts the work of a run, as an estimate of its processor time that neither load nor the real clock affects.
//!
//! The weights are microseconds of user and system time, of the tracer and the programs together. They are fitted to
//! nodes in Python and Go and to etcd. The tracer cannot see computing, so each event stands for the computing that
//! usually comes with it.

use super::Tracer;
use super::registers::calls;

/// An event that costs processor time.
#[derive(Debug, Clone, Copy)]
pub(super) enum Work {
    /// A thread stops at the system call with this number.
    Call(i64),
    /// A thread gets its turn.
    Turn,
    /// A thread executes a single instruction and stops.
    Step,
    /// A thread or a process is created.
    Spawn,
    /// A process executes a program.
    Exec,
}

impl Tracer {
    /// The work done so far, in roughly microseconds of processor time. Exact runs that make the same system calls
    /// count the same work.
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
