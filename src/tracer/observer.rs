//! The interface through which the caller looks at the threads of a run, without changing the course of the run.

use gossip_gloomers_runtime::time::Time;

/// A thread that the tracer holds stopped.
#[derive(Debug, Clone)]
pub struct StoppedThread {
    /// The real ID of the thread's process.
    pub pid: i32,
    /// The ID of the thread, as the program sees it.
    pub id: i32,
    /// The general-purpose registers, in the order in which ptrace returns them.
    pub registers: Vec<u64>,
}

/// A function that returns the threads of a node, grouped by process.
pub type Threads<'a> = &'a dyn Fn(usize) -> Vec<StoppedThread>;

/// The state of a run while an [`Observer`] looks at one thread. All other threads are stopped too.
#[expect(missing_debug_implementations, reason = "it holds a function")]
pub struct Stop<'a> {
    /// The thread's node.
    pub node: usize,
    /// The virtual time.
    pub now: Time,
    /// The thread that was running.
    pub thread: StoppedThread,
    /// The threads of any node.
    pub threads: Threads<'a>,
}

/// An observer of the threads of a run.
pub trait Observer {
    /// Called when a thread is about to write to its node's stdout, whose pipe holds `unread` bytes.
    fn on_write(&mut self, _stop: &Stop<'_>, _unread: usize) {}

    /// Returns whether to call [`Observer::on_log`] for a node at this time.
    fn wants_logs(&self, _node: usize, _now: Time) -> bool {
        false
    }

    /// Called when a thread is about to write these bytes to its node's stderr or captured file. A very long write is
    /// not shown.
    fn on_log(&mut self, _stop: &Stop<'_>, _bytes: &[u8]) {}

    /// Called when a thread starts another thread, or wakes it from a futex. `woken` is that thread's ID.
    fn on_wake(&mut self, _stop: &Stop<'_>, _woken: i32) {}

    /// Called when a thread is suspended between two system calls, so that other threads can run.
    fn on_switch(&mut self, _stop: &Stop<'_>) {}

    /// Called when a thread ends its whole process, by exiting or by receiving a fatal signal.
    fn on_exit(&mut self, _stop: &Stop<'_>) {}

    /// Called when a process is about to execute a new program. Returns the addresses of the instructions to watch,
    /// each with a label. Instructions can be watched only if threads are not switched, which also needs breakpoints.
    fn on_exec(&mut self, _pid: i32) -> Vec<(u64, usize)> {
        Vec::new()
    }

    /// Called when a process executes a watched instruction for the first time.
    fn on_reach(&mut self, _label: usize) {}
}
