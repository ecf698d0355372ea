//! The interface through which a replay looks inside programs that run in virtual time.

use std::cell::RefCell;
use std::fmt::Debug;
use std::rc::Rc;

use gossip_gloomers_runtime::time::Time;
pub use gossip_gloomers_tracer::StoppedThread;

/// A probe that both the cluster and its creator hold.
pub type SharedProbe = Rc<RefCell<dyn Probe>>;

/// An observer of stopped threads. A thread stays stopped until the method that received it returns.
pub trait Probe: Debug {
    /// Called when a thread is about to write to its node's stdout. The bytes will start at `offset` in the next call
    /// of [`Probe::on_output`] for that node.
    fn on_write(&mut self, node: usize, now: Time, offset: usize, thread: &StoppedThread);
    /// Called with the bytes that were read from a node's stdout.
    fn on_output(&mut self, node: usize, now: Time, bytes: &[u8]);
    /// Called when every thread is blocked and time is about to advance to `next`. `threads` returns a node's threads.
    fn on_idle(&mut self, next: Time, threads: &dyn Fn(usize) -> Vec<StoppedThread>);
    /// Called when a thread aborts the test by computing without ever blocking.
    fn on_busy(&mut self, node: usize, thread: &StoppedThread);
}
