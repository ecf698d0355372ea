//! The tracer's records of processes and threads.

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::rc::Rc;

use libc::pid_t;
use rustix::io::Errno;
use rustix::process::{PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

use super::messages::Operation;
pub(crate) use crate::kernel::clocks::Deadline;
use crate::kernel::descriptors::DescriptorKind;
use crate::kernel::futexes::Waiter;
use crate::kernel::polling::Polling;
pub(crate) use crate::kernel::{ProcessId, ThreadId};
use crate::network::{ConnectionId, Family, SocketId};
use crate::ptrace::executables::breakpoints::{Breakpoint, RandomSites, Watched};
use crate::ptrace::executables::preemption_points::Points;
use crate::ptrace::executables::vdso::{ClockTable, UNWRITTEN_TABLE};
use crate::ptrace::host::memory::Memory;
use crate::ptrace::host::readiness::PollEvent;
use crate::ptrace::host::registers::{ArgumentChange, BREAKPOINT, Call};
use crate::ptrace::host::siginfo::Layout;
use gossip_gloomers_runtime::time::{Duration, Time};

/// A traced process.
pub(crate) struct Process {
    pub(crate) node: usize,
    /// The real PID, which differs from run to run.
    pub(crate) pid: pid_t,
    /// The PID that the node's programs see. Virtual PIDs are assigned sequentially.
    pub(crate) virtual_pid: pid_t,
    /// The parent process, or `None` for the node's root process.
    pub(crate) parent: Option<ProcessId>,
    pub(crate) memory: Memory,
    /// A pidfd, used to duplicate the process's file descriptors. It is closed when the process exits.
    handle: Option<OwnedFd>,
    /// The location of the table from which the patched vDSO reads the time.
    pub(crate) clock_table: ClockTable,
    /// The values last written to the table at `clock_table`.
    pub(crate) table: [u64; 4],
    /// The number of clock reads that exceeded the budget.
    pub(crate) reads_over_budget: u32,
    /// The pending signals that an edge-triggered `epoll` has reported since the process last read its `signalfd`.
    pub(crate) reported: u64,
    /// Whether the process has been made to install the filter that traps `write` to stdout.
    pub(crate) traps_stdout: bool,
    /// Whether the kernel has accepted that filter.
    pub(crate) traps_all_writes: bool,
    pub(crate) known_outputs: KnownOutputs,
    /// Whether the program started without a stdout, so that any file that it opens may become its stdout.
    pub(crate) lacks_stdout: bool,
    /// A duplicate of file descriptor 0, for as long as that is known to be the node's stdin.
    pub(crate) stdin: Option<Rc<OwnedFd>>,
    pub(crate) threads: Vec<ThreadId>,
    /// The candidates for `breakpoints`.
    pub(crate) points: Points,
    pub(crate) breakpoints: Vec<Breakpoint>,
    /// The address of the breakpoint in [Go's sweeper](crate::ptrace::preemption::go_runtime), and the code that it
    /// replaced.
    pub(crate) sweeper: Option<(u64, [u8; BREAKPOINT.len()])>,
    /// The instructions that the observer watches.
    pub(crate) watched: Watched,
    /// The addresses at which the executable may contain `RDRAND` or `RDSEED`.
    pub(crate) random_instructions: RandomSites,
    /// The start time. The time since then is reported as the process's CPU time.
    pub(crate) started_at: Time,
    pub(crate) state: ProcessState,
    /// The thread that created this process with `vfork` and is suspended until the process calls `execve` or exits.
    pub(crate) vfork_caller: Option<ThreadId>,
}

/// One of a node's output pipes. The value is its index in the node's list of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeOutput {
    Stdout = 0,
    Stderr = 1,
}

/// Whether a process's file descriptor 1 is known to be its node's stdout, and 2 its stderr.
#[derive(Default)]
pub(crate) struct KnownOutputs {
    pub(crate) stdout: bool,
    pub(crate) stderr: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProcessState {
    Alive,
    /// The process has exited with this wait status, and its parent may still wait for it.
    Zombie(i32),
    /// The process has exited with this wait status, and no parent can wait for it anymore.
    Reaped(i32),
}

impl Process {
    pub(crate) fn new(node: usize, pid: pid_t, virtual_pid: pid_t, started_at: Time) -> io::Result<Self> {
        let checked_pid = rustix::process::Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Self {
            node,
            pid,
            virtual_pid,
            parent: None,
            memory: Memory::open(pid)?,
            handle: Some(pidfd_open(checked_pid, PidfdFlags::empty())?),
            clock_table: ClockTable::None,
            table: UNWRITTEN_TABLE,
            reads_over_budget: 0,
            reported: 0,
            traps_stdout: false,
            traps_all_writes: false,
            known_outputs: KnownOutputs::default(),
            lacks_stdout: false,
            stdin: None,
            threads: Vec::new(),
            points: Points::default(),
            breakpoints: Vec::new(),
            sweeper: None,
            watched: Watched::default(),
            random_instructions: RandomSites::default(),
            started_at,
            state: ProcessState::Alive,
            vfork_caller: None,
        })
    }

    /// Records that the process has exited with this wait status, and closes the tracer's file descriptors for it.
    pub(crate) fn end(&mut self, status: i32) {
        self.state = ProcessState::Zombie(status);
        self.handle = None;
        self.stdin = None;
        self.memory.close();
    }

    /// Returns the path of one of the process's file descriptors, or of its working directory for `AT_FDCWD`. Returns
    /// `None` for a descriptor without a path, such as a pipe.
    pub(crate) fn path_of(&self, fd: i32) -> Option<PathBuf> {
        std::fs::read_link(self.link_to(fd)).ok().filter(|path| path.is_absolute())
    }

    /// Returns the link in `/proc` that leads to an open file, or to the working directory for `AT_FDCWD`.
    pub(crate) fn link_to(&self, fd: i32) -> PathBuf {
        let pid = self.pid;
        if fd == libc::AT_FDCWD { format!("/proc/{pid}/cwd") } else { format!("/proc/{pid}/fd/{fd}") }.into()
    }

    /// Like [`Process::descriptor`], but needs no system call for the node's stdin.
    pub(crate) fn shared_descriptor(&self, fd: i32) -> io::Result<Option<Rc<OwnedFd>>> {
        if self.is_stdin(fd) { Ok(self.stdin.clone()) } else { Ok(self.descriptor(fd)?.map(Rc::new)) }
    }

    /// Returns whether a file descriptor is known to be the node's stdin.
    pub(crate) const fn is_stdin(&self, fd: i32) -> bool {
        fd == libc::STDIN_FILENO && self.stdin.is_some()
    }

    /// Returns the process's file descriptors, or none if the process is gone.
    pub(crate) fn open_descriptors(&self) -> impl Iterator<Item = i32> {
        let entries = std::fs::read_dir(format!("/proc/{}/fd", self.pid)).into_iter().flatten();
        entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
    }

    /// Returns the output of the node to which a file descriptor is known to refer, if any.
    pub(crate) const fn known_output(&self, fd: i32) -> Option<NodeOutput> {
        match fd {
            libc::STDOUT_FILENO if self.known_outputs.stdout => Some(NodeOutput::Stdout),
            libc::STDERR_FILENO if self.known_outputs.stderr => Some(NodeOutput::Stderr),
            _ => None,
        }
    }

    /// Duplicates one of the process's file descriptors. Returns `None` if it is not open.
    ///
    /// # Errors
    ///
    /// Fails if the system does not permit `pidfd_getfd`.
    pub(crate) fn descriptor(&self, fd: i32) -> io::Result<Option<OwnedFd>> {
        let Some(handle) = &self.handle else { return Ok(None) };
        match pidfd_getfd(handle, fd, PidfdGetfdFlags::empty()) {
            Ok(descriptor) => Ok(Some(descriptor)),
            Err(Errno::BADF | Errno::SRCH) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// Finds the open file for which `is_match` returns true, and returns its process, its file descriptor and a duplicate.
///
/// The last known location is tried first. All of the node's processes are searched next, because the file may have
/// been duplicated or inherited since.
pub(crate) fn find_descriptor(
    processes: &[Process],
    node_processes: &[ProcessId],
    (last_process, last_fd): (ProcessId, i32),
    is_match: impl Fn(&OwnedFd) -> bool,
) -> Option<(ProcessId, i32, OwnedFd)> {
    let duplicate_if_match = |process: ProcessId, fd: i32| processes[process].descriptor(fd).ok()?.filter(&is_match);
    if let Some(duplicate) = duplicate_if_match(last_process, last_fd) {
        return Some((last_process, last_fd, duplicate));
    }

    for &process in node_processes {
        for fd in processes[process].open_descriptors() {
            if let Some(duplicate) = duplicate_if_match(process, fd) {
                return Some((process, fd, duplicate));
            }
        }
    }
    None
}

/// A traced thread.
pub(crate) struct Thread {
    pub(crate) tid: pid_t,
    pub(crate) virtual_tid: pid_t,
    pub(crate) process: ProcessId,
    pub(crate) node: usize,
    pub(crate) state: ThreadState,
    /// The call that a signal interrupted, which may be restarted.
    pub(crate) interrupted: Option<Parked>,
    /// The call that was woken because a file descriptor became ready, until the thread runs.
    pub(crate) woken: Option<Parked>,
    /// The action to take and the argument to restore when the current system call returns.
    pub(crate) at_exit: Option<(AtExit, Option<ArgumentChange>)>,
    /// Whether a `SIGSTOP` with which the tracer wanted to examine the thread is still pending.
    pub(crate) has_stray_stop: bool,
    /// Whether the file that the thread last opened or read describes a time zone.
    pub(crate) is_loading_time_zone: bool,
    /// How long to hold the thread when the current system call returns.
    pub(crate) delay: Option<Duration>,
    /// The system call at whose entry the thread last stopped.
    pub(crate) entered: Option<Call>,
    /// The original system call, while the thread executes a substitute.
    pub(crate) replaced: Option<Call>,
    pub(crate) polling: Polling,
    /// The rounds of [Go's sweeper](crate::ptrace::preemption::go_runtime) since the thread's last trapped system
    /// call.
    pub(crate) sweeping: Polling,
    /// The number of the last system call, for the error message if the run makes no progress.
    pub(crate) last_call: i64,
}

impl Thread {
    /// Handles an empty poll at `node_time`. Returns `decision` unchanged at first. After `free_polls` consecutive
    /// empty polls, delays the call instead.
    pub(crate) fn back_off(&mut self, node_time: Time, free_polls: u32, decision: Decision) -> Decision {
        let Some(backoff) = self.polling.on_empty_poll(free_polls) else { return decision };
        let on_timeout = match decision {
            Decision::Return(value) => OnTimeout::Return(value),
            Decision::Yield => OnTimeout::Return(0),
            Decision::Pass | Decision::PassUntilExit(..) | Decision::Park { .. } => OnTimeout::Run,
        };
        Decision::Park { waiting: Waiting::Time, due: Some(node_time + backoff), on_timeout, mask: None }
    }

    /// Resets the backoff, because the thread has done something other than poll.
    pub(crate) fn reset_backoff(&mut self) {
        self.polling = Polling::default();
    }
}

#[expect(clippy::large_enum_variant, reason = "threads are few, and most are parked")]
pub(crate) enum ThreadState {
    /// The thread is stopped and can be resumed.
    Ready(Resume),
    Running,
    /// The thread is held at the entry of a system call that would block.
    Parked(Parked),
    /// The kernel has suspended the thread until its child calls `execve` or exits.
    InVfork,
    /// The thread is blocked in a system call that is not trapped.
    Untracked,
    Gone,
}

/// How a stopped thread is resumed.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Resume {
    /// Continue without changes.
    Continue,
    /// Continue and deliver this signal.
    Signal(i32),
    /// Skip the system call and return this value from it.
    Return(i64),
}

/// The action that the tracer takes when a system call returns.
#[derive(Debug, Clone, Copy)]
pub(crate) enum AtExit {
    /// Return this virtual PID or TID instead of the real one.
    Started(pid_t),
    /// Translate the PID of the child that was waited for, in the result or in the `siginfo_t` at `info`.
    Awaited { info: Option<u64> },
    /// Translate the real PID or TID that the call returned or wrote.
    TranslatePid(PidLocation),
    /// Report that a signal interrupted a wait that the tracer simulates and the kernel does not know about.
    Interrupted { restarts: bool },
    /// Finish the `mmap` that the tracer injected in place of another call.
    Mapped,
    /// Make the thread repeat the call in whose place it has installed the filter for stdout.
    Filtered,
    /// Only restore the changed argument.
    Nothing,
    /// Correct the signal information that the call wrote to `address`.
    CorrectSiginfo { address: u64, layout: Layout },
    /// Overwrite the remaining timeout, which the kernel computed from the real clock.
    WriteRemaining { due: Time },
    /// Check whether a real (not simulated) socket has connected to something outside the node.
    Connected { socket: i32 },
    /// Register the Unix socket that was opened in place of an IP socket of this family.
    Opened(Family),
    /// Register an accepted connection. `place` holds the pointers for the peer's address and its length.
    Accepted { listener: SocketId, place: [u64; 2] },
    /// Finish a step in replacing this socket's spent Unix socket.
    Renewing(SocketId),
    /// Record that a real (not simulated) socket is listening.
    Listening { socket: i32 },
    /// Add a note with this remark to the result, unless the kernel has rejected the call.
    Note(&'static str),
    /// Check whether a real (not simulated) socket has accepted a connection from outside the test.
    AcceptedReal,
    /// Complete a `copy_file_range` if the kernel has refused it because of the overlay.
    Copied,
}

/// The place in which a system call returns a PID.
#[derive(Debug, Clone, Copy)]
pub(crate) enum PidLocation {
    Result,
    Memory(u64),
}

/// A system call that is held at its entry until the event it waits for occurs.
pub(crate) struct Parked {
    pub(crate) call: Call,
    pub(crate) waiting: Waiting,
    /// The call's deadline, if it has a timeout.
    pub(crate) due: Option<Deadline>,
    pub(crate) on_timeout: OnTimeout,
    /// The signal mask in effect during the call, if the call sets one.
    pub(crate) mask: Option<u64>,
}

/// The event that a parked call waits for.
pub(crate) enum Waiting {
    /// Only a timeout or a signal.
    Time,
    /// A futex wake-up.
    Futex(Waiter),
    /// Any of these poll events. For reads, the second field is the kind of the file descriptor.
    Descriptors(Vec<PollEvent>, DescriptorKind),
    /// The progress of a send or a receive that the tracer carries out.
    Operation(Box<Operation>),
    /// This many events in the ring of the call's AIO context.
    AioEvents(usize),
    /// The completion of a TCP handshake.
    Connection(ConnectionId),
    /// The exit of the child with this real PID, or of any child.
    Child(Option<pid_t>),
    /// Any signal in this set, even if it is blocked.
    Signals(u64),
}

/// How a parked call completes when it times out.
#[derive(Debug, Clone, Copy)]
pub(crate) enum OnTimeout {
    /// Return this value.
    Return(i64),
    /// Return the current time.
    ReturnTime,
    /// Run the call, which was only delayed.
    Run,
    /// Return 0 and clear `revents` in the `count` entries passed to `poll`.
    NoEvents { entries: u64, count: u64 },
    /// Return 0 and clear the three sets passed to `select`, each of which is `bytes` bytes long.
    NoneSelected { sets: [u64; 3], bytes: usize },
}

/// How the tracer handles a trapped system call.
pub(crate) enum Decision {
    /// Skip the call and return this value.
    Return(i64),
    /// Let the kernel run the call.
    Pass,
    /// Let the kernel run the call, optionally with a changed argument, and act when it returns.
    PassUntilExit(AtExit, Option<ArgumentChange>),
    /// Hold the call at its entry until the awaited event or the deadline.
    Park {
        waiting: Waiting,
        /// The deadline on the node's clock.
        due: Option<Time>,
        on_timeout: OnTimeout,
        /// The signal mask that replaces the thread's own during the wait.
        mask: Option<u64>,
    },
    /// Skip the call and reschedule the thread.
    Yield,
}

impl Decision {
    /// Returns the decision that lets a call run although it is not simulated. The result gets a note with `remark`,
    /// unless the kernel rejects the call.
    pub(crate) const fn noted(remark: &'static str) -> Self {
        Self::PassUntilExit(AtExit::Note(remark), None)
    }

    /// Returns the decision that lets a call run with `value` as its argument at `index`.
    pub(crate) const fn pass_with_argument(index: usize, value: u64) -> Self {
        Self::PassUntilExit(AtExit::Nothing, Some(ArgumentChange { index, value }))
    }

    /// Returns the decision that makes a call fail with `error`.
    pub(crate) fn failure(error: Errno) -> Self {
        Self::Return(-i64::from(error.raw_os_error()))
    }
}
