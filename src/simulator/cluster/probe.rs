//! The interface through which a replay looks inside programs that run in virtual time.

use std::cell::RefCell;
use std::ffi::OsString;
use std::fmt::Debug;
use std::path::PathBuf;
use std::rc::Rc;

use gossip_gloomers_runtime::time::Time;
pub use gossip_gloomers_tracer::observer::{Observer, Stop, StoppedThread, Threads};

/// A probe that both the cluster and its creator hold.
pub type SharedProbe = Rc<RefCell<dyn Probe>>;

/// An observer of both the tracer and the cluster. A thread stays stopped until the method that received it returns.
pub trait Probe: Observer + Debug {
    /// Returns variables to add to the environment of the nodes.
    fn environment(&self) -> Vec<(&'static str, OsString)> {
        Vec::new()
    }

    /// Returns the folder in which to keep the files that the nodes write, if they are needed.
    fn kept_files(&self) -> Option<PathBuf> {
        None
    }

    /// Called with the bytes that were read from a node's stdout.
    fn on_output(&mut self, _node: usize, _now: Time, _bytes: &[u8]) {}

    /// Called when every thread is blocked and time is about to advance to `next`.
    fn on_idle(&mut self, _next: Time, _threads: Threads<'_>) {}

    /// Called when a thread aborts the test by computing without ever blocking.
    fn on_busy(&mut self, _node: usize, _thread: &StoppedThread) {}

    /// Called before the cluster is dropped. Nodes are still running only if the test could not start.
    fn on_drop(&mut self, _now: Time, _threads: Threads<'_>) {}

    /// Returns whether the probe has seen enough, so that the replay can end early.
    fn is_done(&self) -> bool {
        false
    }
}
