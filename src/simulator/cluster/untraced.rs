//! A stub that replaces the `traced` module on platforms where programs cannot be traced.

use std::io;

use gossip_gloomers_runtime::time::Time;

use crate::cluster::probe::SharedProbe;
use crate::cluster::program::Launch;
use crate::cluster::{Cluster, Halt, OutputTail, Status, can_trace};

/// Whether programs can be traced on this platform.
pub const IS_POSSIBLE: bool = false;

/// An uninhabited type, because programs cannot run in virtual time on this platform.
#[derive(Debug)]
pub enum TracedCluster {}

impl TracedCluster {
    /// Always fails.
    ///
    /// # Errors
    ///
    /// Programs cannot be traced on this platform.
    pub fn new(_: Launch, _: Vec<String>, _: u64) -> io::Result<Self> {
        Err(io::Error::other(can_trace().expect_err("this module is compiled only where tracing is unsupported")))
    }

    /// Cannot be called, because no cluster exists. The return type is opaque so that callers are not unreachable code.
    #[must_use]
    pub fn probed_by(self, _: Option<SharedProbe>) -> impl Cluster + use<> {
        self
    }
}

/// Does nothing. Without tracing, there are no ptrace stops whose signal needs to be blocked.
#[cfg(feature = "command")]
pub fn block_sigchld() {}

/// Does nothing, because the signal is never blocked.
#[cfg(feature = "command")]
pub fn unblock_sigchld_on_spawn(_: &mut std::process::Command) {}

/// Does nothing, because it needs the tracer's unsafe code.
#[cfg(feature = "command")]
pub fn withhold_descriptors() {}

impl Cluster for TracedCluster {
    fn now(&self) -> Time {
        match *self {}
    }

    fn start(&mut self, _: usize) -> io::Result<()> {
        match *self {}
    }

    fn accepts(&self, _: usize) -> bool {
        match *self {}
    }

    fn deliver(&mut self, _: usize, _: &[u8]) {
        match *self {}
    }

    fn wait(&mut self, _: Option<Time>, _: &mut dyn FnMut(usize, Time, &[u8])) -> Result<(), Halt> {
        match *self {}
    }

    fn kill(&mut self, _: usize) {
        match *self {}
    }

    fn pause(&mut self, _: usize) {
        match *self {}
    }

    fn resume(&mut self, _: usize) {
        match *self {}
    }

    fn status(&mut self, _: usize) -> Status {
        match *self {}
    }

    fn output_tail(&self, _: usize) -> OutputTail {
        match *self {}
    }
}
