//! What a test runs on: real processes in real time, or, in virtual time, engines in this process or real processes.
//!
//! [`Cluster`] is everything that a test needs from the outside world, so that the same loop, network and clients drive
//! both. Nodes are identified by their index.

pub mod builtin;
pub mod crash_output;
#[cfg(feature = "command")]
pub mod processes;
#[cfg_attr(
    not(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64"))),
    expect(dead_code, reason = "some of it is for programs that are traced")
)]
pub mod program;
pub mod simulated;
#[cfg(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64")))]
pub mod traced;
#[cfg(not(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64"))))]
#[path = "cluster/untraced.rs"]
pub mod traced;

use std::io;

use crate::network::jitter::Delays;
use crate::network::{Stderr, Transfer, Wires};
use gossip_gloomers_runtime::time::{Duration, Time};

/// The state of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Status {
    /// It is running or paused.
    Alive,
    /// It has ended; the text says how: `exit status: 1`.
    Dead(String),
}

/// Why programs cannot run in virtual time on this kind of machine, if they cannot.
pub fn can_trace() -> Result<(), String> {
    if traced::IS_POSSIBLE {
        return Ok(());
    }
    Err("--virtual-time with --bin needs Linux on an x86-64 or a 64-bit ARM processor, also in a container; leave out \
         --virtual-time, or --bin"
        .into())
}

/// Why a test has to stop.
#[derive(Debug, thiserror::Error)]
pub enum Halt {
    /// Ctrl-C, or a signal to terminate.
    #[error("interrupted")]
    Interrupted,
    /// The test was to end here.
    #[error("it was to end here")]
    Stopped,
    /// The host failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The last lines that a node wrote, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OutputTail {
    /// To stdout.
    pub stdout: Vec<String>,
    /// To stderr.
    pub stderr: Vec<String>,
}

/// A change to a node's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Skew {
    /// The deviation of its rate from now on, in millionths; negative for slower.
    pub faster_ppm: i32,
    /// How far its wall clock jumps forward; the node's next process sees it.
    pub ahead: Duration,
}

/// A set of nodes and a clock.
pub trait Cluster {
    /// The time, from an arbitrary zero. It never goes back.
    fn now(&self) -> Time;

    /// Starts a node, or restarts one that has been killed.
    ///
    /// # Errors
    ///
    /// The node cannot be started.
    fn start(&mut self, node: usize) -> io::Result<()>;

    /// Whether the node accepts another line now; while it does not, its deliveries wait.
    fn accepts(&self, node: usize) -> bool;

    /// Delivers a line, including its line end. Ignored if the node is not running.
    fn deliver(&mut self, node: usize, line: &[u8]);

    /// Waits until a node has printed something or accepts lines again, at most until the given time. Each line is
    /// passed to `on_line` with its node and the time, without its line end.
    ///
    /// # Errors
    ///
    /// The test has to stop.
    fn wait(&mut self, until: Option<Time>, on_line: &mut dyn FnMut(usize, Time, &[u8])) -> Result<(), Halt>;

    /// Kills a node.
    fn kill(&mut self, node: usize);

    /// Pauses a node. Deliveries wait for it to be resumed.
    fn pause(&mut self, node: usize);

    /// Resumes a paused node.
    fn resume(&mut self, node: usize);

    /// Makes a node handle lines and timers with this lag from now on; zero ends it. Virtual time only; ignored
    /// elsewhere.
    fn slow(&mut self, _node: usize, _lag: Duration) {}

    /// Changes a node's clock. Virtual time only; ignored elsewhere.
    fn skew(&mut self, _node: usize, _skew: Skew) {}

    /// Lets programs see this many processors, and run as if they had them. Virtual time only; ignored elsewhere.
    fn set_processors(&mut self, _processors: u32) {}

    /// Makes each kill of a program a power failure. Virtual time only; ignored elsewhere.
    fn lose_power_at_kills(&mut self) {}

    /// Simulates the delays of a real machine. Virtual time only; ignored elsewhere.
    fn delay(&mut self, _delays: Delays) {}

    /// What nodes send each other over sockets of their own crosses these links. Virtual time only; ignored elsewhere.
    fn wire(&mut self, _wires: &Wires) {}

    /// What nodes have sent each other over these links. Virtual time only.
    fn transfers(&mut self) -> Vec<Transfer> {
        Vec::new()
    }

    /// The state of a node.
    fn status(&mut self, node: usize) -> Status;

    /// What it has written to stdout since its last line end.
    fn unfinished(&self, _node: usize) -> &[u8] {
        &[]
    }

    /// What holds a node up that its host does not control, as a sentence without its subject.
    fn held_up(&self, _node: usize) -> Option<String> {
        None
    }

    /// The state of a running node as a developer reads it, where it can be seen.
    fn debug(&self, _node: usize) -> Option<String> {
        None
    }

    /// Its last output, for the report of a crash.
    fn output_tail(&self, node: usize) -> OutputTail;

    /// What it has written to stderr since the test began.
    fn stderr(&self, _node: usize) -> Stderr {
        Stderr::default()
    }

    /// A node that has ended by itself, once for each start.
    fn take_dead(&mut self) -> Option<usize> {
        None
    }

    /// Whether the real clock has decided nothing so far, so that the same seed gives the same run. Virtual time only.
    fn is_exact(&self) -> bool {
        true
    }

    /// The work that traced programs have caused so far, in roughly microseconds of processor time on an idle machine.
    /// It is counted, not measured, so load does not change it. Other clusters return zero.
    fn work(&self) -> u64 {
        0
    }

    /// Remarks for people, such as incomplete logs.
    fn remarks(&self) -> Vec<String> {
        Vec::new()
    }
}
