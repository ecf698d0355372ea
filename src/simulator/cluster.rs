//! The environments that a test can run in: processes in real time, in-process nodes in virtual time, and processes
//! under ptrace in virtual time.
//!
//! The [`Cluster`] trait covers everything that a test needs from the outside world, so the same event loop, network
//! and clients drive all three. Nodes are identified by their index.

pub mod assertions;
#[cfg(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")))]
mod backlog;
pub mod builtin;
pub mod crash_output;
pub mod dead_threads;
pub mod facts;
mod folders;
mod location;
pub mod polling_cost;
#[cfg_attr(
    not(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64"))),
    allow(dead_code, reason = "probes observe only traced programs")
)]
pub mod probe;
#[cfg(feature = "command")]
pub mod processes;
#[cfg_attr(
    not(all(feature = "command", target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64"))),
    allow(dead_code, reason = "parts of this module are used only for traced programs, or only in real time")
)]
pub mod program;
pub mod runtime_log;
pub mod shutdown;
pub mod simulated;
mod skipped_lines;
pub mod spinning;
#[cfg(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")))]
pub mod traced;
#[cfg(not(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64"))))]
#[path = "cluster/untraced.rs"]
pub mod traced;
pub mod warnings;

use std::io;
use std::rc::Rc;

use assertions::{Assertions, ViolationCounter};
use dead_threads::DeadThreads;
use gossip_gloomers_runtime::time::{Duration, Time};
pub use gossip_gloomers_tracer::{Damage, DamageKind, Switch, Threads};

use crate::network::jitter::Delays;
use crate::network::{SocketLinks, Stderr, Transfer};

/// The error message for a cluster in virtual time that is asked to wait for an event that will never come.
const ALL_IDLE: &str = "the test cannot continue: every node is idle and no event is scheduled";

/// Whether a node is running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Status {
    /// The node is running or paused.
    Alive,
    /// The node is not running. The text describes why, for example `exit status: 1`.
    Dead(String),
}

/// This platform cannot run programs in virtual time.
#[derive(Debug, thiserror::Error)]
#[error(
    "--virtual-time with --bin needs Linux on x86-64 or 64-bit ARM (a container works too); omit either \
     --virtual-time or --bin"
)]
pub struct TracingUnsupported;

/// Checks that this platform can run programs in virtual time.
pub const fn can_trace() -> Result<(), TracingUnsupported> {
    if traced::IS_POSSIBLE { Ok(()) } else { Err(TracingUnsupported) }
}

/// The reason why a test must stop early.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Halt {
    /// The user pressed Ctrl-C, or the process received a termination signal.
    #[error("interrupted")]
    Interrupted,
    /// The observer stopped the test, at a breakpoint or because the run exceeded its work budget.
    #[error("stopped on request")]
    Stopped,
    /// The nodes flooded the network. The text gives the evidence.
    #[error("the nodes flooded the network: {0}. Check for messages that are forwarded or retried in an endless loop")]
    Flooded(String),
    /// A program in virtual time never waited, so the clock could not advance. The value's text names the program.
    #[error(transparent)]
    Spinning(spinning::Spinning),
    /// An I/O error occurred, or the cluster cannot continue.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The last lines that a node wrote, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OutputTail {
    /// The last lines written to stdout.
    pub stdout: Vec<String>,
    /// The last lines written to stderr.
    pub stderr: Vec<String>,
}

/// A change to a node's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Skew {
    /// How much faster the clock runs from now on, in parts per million. A negative value makes it slower.
    pub faster_ppm: i32,
    /// How far the wall clock jumps forward. The node sees the jump at its next restart.
    pub ahead: Duration,
}

/// A way in which a node's disk fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiskFault {
    /// Reads and writes in the node's folder fail with `EIO`.
    Error,
    /// Writes in the node's folder fail with `ENOSPC`.
    Full,
    /// `fsync` fails with `EIO`.
    SyncError,
    /// Writes and syncs block until the fault ends.
    Stall,
}

/// Returns what a disk with this fault did, worded to follow "the disk".
pub const fn disk_fault_effect(fault: DiskFault) -> &'static str {
    match fault {
        DiskFault::Error => "failed reads and writes with EIO",
        DiskFault::Full => "failed writes with ENOSPC",
        DiskFault::SyncError => "failed syncs with EIO",
        DiskFault::Stall => "blocked writes and syncs",
    }
}

/// A set of nodes and a clock.
pub trait Cluster {
    /// Returns the current time, measured from an arbitrary origin. The clock must be monotonic.
    fn now(&self) -> Time;

    /// Starts a node, or restarts one that has been killed.
    ///
    /// # Errors
    ///
    /// Fails if the node cannot be started.
    fn start(&mut self, node: usize) -> io::Result<()>;

    /// Returns whether the node can accept another line now. While it cannot, its messages stay queued.
    fn accepts(&self, node: usize) -> bool;

    /// Delivers a line, including its newline, to a node. Does nothing if the node is not running.
    fn deliver(&mut self, node: usize, line: &[u8]);

    /// Waits until a node prints something or can accept input again, but no later than `until`. Calls `on_line` with
    /// the node, the time and the text of each printed line, without its newline.
    ///
    /// # Errors
    ///
    /// Fails if the test must stop.
    fn wait(&mut self, until: Option<Time>, on_line: &mut dyn FnMut(usize, Time, &[u8])) -> Result<(), Halt>;

    /// Kills a node.
    fn kill(&mut self, node: usize);

    /// Pauses a node. Its input is held until it is resumed.
    fn pause(&mut self, node: usize);

    /// Resumes a paused node.
    fn resume(&mut self, node: usize);

    /// Makes a node handle its input and timers with this lag from now on. A lag of zero ends the fault. Ignored in
    /// real time.
    fn slow(&mut self, _node: usize, _lag: Duration) {}

    /// Changes a node's clock. Ignored in real time.
    fn skew(&mut self, _node: usize, _skew: Skew) {}

    /// Sets a node's wall clock back by this much. Its monotonic clock is unaffected. Ignored in real time.
    fn set_clock_back(&mut self, _node: usize, _back: Duration) {}

    /// Makes a node's disk fail in this way from now on, or work again with `None`. Ignored in real time.
    fn set_disk_fault(&mut self, _node: usize, _fault: Option<DiskFault>) {}

    /// Returns whether the node's current process, or its last one if it is down, was given an injected disk error.
    fn has_seen_disk_error(&self, _node: usize) -> bool {
        false
    }

    /// Returns the number of a node's disk accesses that disk faults have failed or blocked so far, or `None` if the
    /// cluster does not count them.
    fn disk_fault_count(&self, _node: usize) -> Option<u64> {
        None
    }

    /// Simulates a power failure on a node that was just killed. Returns a short phrase for each change that the
    /// failure undid, such as `3 writes to wal/1.log`. The phrases contain file names that the node chose.
    fn cut_power(&mut self, _node: usize) -> Vec<String> {
        Vec::new()
    }

    /// Damages the files of a node that is not running. Returns a phrase such as `removed 3 files`, or `None` if there
    /// was nothing to damage. The phrase may contain a file name that the node chose.
    ///
    /// # Errors
    ///
    /// Fails if the files cannot be changed.
    fn damage_files(&mut self, _node: usize, _damage: &Damage) -> io::Result<Option<String>> {
        Ok(None)
    }

    /// Returns whether a node's latest power failure lost a file in `/dev/shm` or left a connection half open.
    fn has_lost_volatile_state(&self, _node: usize) -> bool {
        false
    }

    /// Sets the number of CPUs that programs see and are scheduled on. Ignored in real time.
    fn set_processors(&mut self, _processors: u32) {}

    /// Makes the random bytes that a host's programs get from now on depend only on `seed`. Ignored in real time.
    fn reseed(&mut self, _host: usize, _seed: u64) {}

    /// Suspends the next thread of a node that reaches the switch's place. Ignored in real time.
    fn plan_switch(&mut self, _node: usize, _switch: Switch) {}

    /// Stops suspending threads at random places. Ignored in real time.
    fn fix_switches(&mut self) {}

    /// Returns the suspensions of threads so far, each with its time and its node. Empty in real time.
    fn switches(&self) -> &[(Time, usize, Switch)] {
        &[]
    }

    /// Makes every kill of a program simulate a power failure. Ignored in real time.
    fn lose_power_at_kills(&mut self) {}

    /// Simulates the scheduling delays of a real machine. Ignored in real time.
    fn delay(&mut self, _delays: Delays) {}

    /// Routes the traffic on the nodes' own sockets over these simulated links. Ignored in real time.
    fn wire(&mut self, _wires: &SocketLinks) {}

    /// Returns the transfers that nodes have made over their own sockets. Empty in real time.
    fn transfers(&mut self) -> Vec<Transfer> {
        Vec::new()
    }

    /// Returns whether a node is running.
    fn status(&mut self, node: usize) -> Status;

    /// Returns the bytes that a node has written to stdout since its last newline.
    fn unfinished(&self, _node: usize) -> &[u8] {
        &[]
    }

    /// Returns whether a node is known to have read some input, and to wait for nothing but more input.
    fn awaits_more_input(&self, _node: usize) -> bool {
        false
    }

    /// Describes anything outside the cluster's control that is blocking a node, for use in an error message.
    fn held_up(&self, _node: usize) -> Option<String> {
        None
    }

    /// Returns the internal state of a running node in debug format, if it is accessible.
    fn debug(&self, _node: usize) -> Option<String> {
        None
    }

    /// Returns the last lines of a node's output, for a crash report.
    fn output_tail(&self, node: usize) -> OutputTail;

    /// Returns a node's stderr output since the start of the test.
    fn stderr(&self, _node: usize) -> Stderr {
        Stderr::default()
    }

    /// Returns the role that was last reported for a node since its process started, if there is one.
    fn role(&self, node: usize) -> Option<Rc<str>> {
        self.facts()?.role(node)
    }

    /// Returns the checker of the facts that the programs report, if they can report any. A user's cluster has the
    /// facts of the simulated cluster that it wraps.
    #[doc(hidden)]
    fn facts(&self) -> Option<facts::FactChecker> {
        runtime_log::only_fact_checker()
    }

    /// Returns the assertions that the programs have violated so far. `zero` is the start of the history.
    #[doc(hidden)]
    fn violated_assertions(&self, _zero: Time) -> Vec<assertions::Violation> {
        Vec::new()
    }

    /// Returns the next node that has exited without being killed. Each exit is reported once.
    fn take_dead(&mut self) -> Option<usize> {
        None
    }

    /// Returns whether the run has been independent of the real clock so far, so that the same seed reproduces it.
    /// Meaningful only in virtual time.
    fn is_exact(&self) -> bool {
        true
    }

    /// Returns the cost of running traced programs so far, in approximate microseconds of CPU time on an idle machine.
    /// The cost is estimated from event counts, so it does not depend on load. It excludes what a program does before
    /// its first line of output. Other clusters return zero.
    fn work(&self) -> u64 {
        0
    }

    /// Returns notes for the user, for example about incomplete logs.
    fn remarks(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the programs' assertions, or `None` if they are not collected. Call this once the test has ended.
    /// `zero` is the start of the history.
    #[doc(hidden)]
    fn take_assertions(&mut self, _zero: Time) -> Option<Assertions> {
        None
    }

    /// Returns the counter of violated assertions, or `None` if assertions are not collected.
    #[doc(hidden)]
    fn violation_counter(&self) -> Option<ViolationCounter> {
        None
    }

    /// Returns the watch for dead threads, or `None` if the nodes are not programs.
    #[doc(hidden)]
    fn dead_threads(&self) -> Option<DeadThreads> {
        None
    }

    /// Returns the cost that [`Cluster::work`] excludes: the work of the programs from each start or restart to their
    /// first line of output, which is normally the reply to `init` or the end of a client's setup turn.
    #[doc(hidden)]
    fn startup_work(&self) -> u64 {
        0
    }

    /// Completes the logs of system calls, if there are any. Call this once the test has ended. `zero` is the start of
    /// the history. Returns a remark for each log that is incomplete.
    #[doc(hidden)]
    fn finish_call_logs(&mut self, _zero: Time) -> Vec<String> {
        Vec::new()
    }

    /// Returns whether a node's program ran with several threads in virtual time, and whether they were preempted.
    #[doc(hidden)]
    fn threads(&self, _node: usize) -> Threads {
        Threads::Single
    }

    /// Returns the host that would have fallen furthest behind if computing took virtual time, and by how much. The
    /// result depends on the machine.
    #[doc(hidden)]
    fn longest_backlog(&self) -> Option<HostBacklog> {
        None
    }
}

/// The time by which a host would have fallen behind if computing took virtual time.
#[derive(Debug, Clone, Copy)]
pub struct HostBacklog {
    pub host: usize,
    pub behind: Duration,
}
