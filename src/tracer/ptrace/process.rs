//! What the tracer records about processes and threads.

use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;

use libc::pid_t;
use rustix::event::PollFlags;
use rustix::io::Errno;
use rustix::process::{PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

use super::budget::ClockTable;
use super::random_instructions::Places;
use super::registers::Call;
use super::siginfo::Layout;
use super::switches::{Breakpoint, Functions};
pub(super) use crate::kernel::clocks::Due;
use crate::kernel::descriptors::Kind;
use crate::kernel::futexes::Waiter;
use crate::kernel::polling::Polling;
pub(super) use crate::kernel::{ProcessId, ThreadId};
use crate::network::{ConnectionId, Cookie, Family};
use gossip_gloomers_runtime::time::{Duration, Time};

/// A process.
pub(super) struct Process {
    pub(super) node: usize,
    /// Its real number, which differs from run to run.
    pub(super) pid: pid_t,
    /// The number that the programs of its node see: they are assigned in order.
    pub(super) virtual_pid: pid_t,
    /// `None` for the node's own program.
    pub(super) parent: Option<ProcessId>,
    pub(super) memory: Memory,
    /// A pidfd, by which its descriptors are duplicated.
    handle: OwnedFd,
    /// The table from which its patched vDSO reads the time, and the table's contents.
    pub(super) clock_table: ClockTable,
    pub(super) table: [u64; 4],
    /// How often it has read the clock beyond its budget.
    pub(super) slow_readings: u32,
    /// The pending signals that an edge-triggered `epoll` has reported since it last read any.
    pub(super) reported: u64,
    pub(super) threads: Vec<ThreadId>,
    /// The functions of its program, and where its threads stop to be switched.
    pub(super) functions: Functions,
    pub(super) breakpoints: Vec<Breakpoint>,
    /// Where its program may ask the processor for a random number.
    pub(super) random_instructions: Places,
    /// When it started; its processor time is reported as the time since then.
    pub(super) started_at: Time,
    pub(super) state: ProcessState,
    /// The thread whose `vfork` started it, until it executes a program or ends.
    pub(super) vfork_caller: Option<ThreadId>,
}

/// The state of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProcessState {
    Alive,
    /// It has ended, with this wait status, and its parent may still wait for it.
    Zombie(i32),
    /// It has ended, and nobody can wait for it any more.
    Reaped(i32),
}

impl Process {
    pub(super) fn new(node: usize, pid: pid_t, virtual_pid: pid_t, started_at: Time) -> io::Result<Self> {
        let number = rustix::process::Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Self {
            node,
            pid,
            virtual_pid,
            parent: None,
            memory: Memory::of(pid)?,
            handle: pidfd_open(number, PidfdFlags::empty())?,
            clock_table: ClockTable::None,
            table: [u64::MAX; 4],
            slow_readings: 0,
            reported: 0,
            threads: Vec::new(),
            functions: Functions::default(),
            breakpoints: Vec::new(),
            random_instructions: Places::default(),
            started_at,
            state: ProcessState::Alive,
            vfork_caller: None,
        })
    }

    /// A duplicate of one of its descriptors; `None` if that is not open.
    ///
    /// # Errors
    /// The system does not permit it.
    pub(super) fn descriptor(&self, number: i32) -> io::Result<Option<OwnedFd>> {
        match pidfd_getfd(&self.handle, number, PidfdGetfdFlags::empty()) {
            Ok(descriptor) => Ok(Some(descriptor)),
            Err(Errno::BADF | Errno::SRCH) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// An open descriptor that a node may have passed on since it was last seen at this place: the one that `is_it`, and
/// where it is.
pub(super) fn find_descriptor(
    processes: &[Process],
    of_node: &[ProcessId],
    (process, number): (ProcessId, i32),
    is_it: impl Fn(&OwnedFd) -> bool,
) -> Option<(ProcessId, i32, OwnedFd)> {
    let open = |process: ProcessId, number: i32| {
        let descriptor = processes[process].descriptor(number).ok().flatten()?;
        is_it(&descriptor).then_some((process, number, descriptor))
    };
    open(process, number).or_else(|| {
        of_node.iter().find_map(|process| {
            let files = std::fs::read_dir(format!("/proc/{}/fd", processes[*process].pid)).ok()?;
            let mut numbers = files.filter_map(|file| file.ok()?.file_name().to_str()?.parse().ok());
            numbers.find_map(|number| open(*process, number))
        })
    })
}

/// The memory of a process, also where the process may only read it.
pub(super) struct Memory(File);

impl Memory {
    /// Opens the present memory: `exec` replaces it.
    pub(super) fn of(pid: pid_t) -> io::Result<Self> {
        File::options().read(true).write(true).open(format!("/proc/{pid}/mem")).map(Self)
    }

    pub(super) fn read<const N: usize>(&self, address: u64) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.0.read_exact_at(&mut bytes, address)?;
        Ok(bytes)
    }

    pub(super) fn read_into(&self, address: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(bytes, address)
    }

    /// The C string at an address, if it fits into `bytes` and is UTF-8.
    pub(super) fn read_string<'b>(&self, address: u64, bytes: &'b mut [u8]) -> io::Result<Option<&'b str>> {
        let length = self.0.read_at(bytes, address)?;
        Ok(CStr::from_bytes_until_nul(&bytes[..length]).ok().and_then(|string| string.to_str().ok()))
    }

    pub(super) fn write(&self, address: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, address)
    }

    pub(super) fn read_u32(&self, address: u64) -> io::Result<u32> {
        self.read(address).map(u32::from_ne_bytes)
    }

    pub(super) fn read_u64(&self, address: u64) -> io::Result<u64> {
        self.read(address).map(u64::from_ne_bytes)
    }

    /// Two consecutive numbers: a `timespec` or a `timeval`.
    pub(super) fn read_pair(&self, address: u64) -> io::Result<(i64, i64)> {
        let bytes: [u8; 16] = self.read(address)?;
        let half = |at: usize| i64::from_ne_bytes(bytes[at..at + 8].try_into().unwrap_or_default());
        Ok((half(0), half(8)))
    }

    pub(super) fn write_pair(&self, address: u64, (first, second): (i64, i64)) -> io::Result<()> {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&first.to_ne_bytes());
        bytes[8..].copy_from_slice(&second.to_ne_bytes());
        self.write(address, &bytes)
    }
}

/// A thread.
pub(super) struct Thread {
    pub(super) tid: pid_t,
    pub(super) virtual_tid: pid_t,
    pub(super) process: ProcessId,
    pub(super) node: usize,
    pub(super) state: State,
    /// The call that a signal interrupted, which may be restarted.
    pub(super) interrupted: Option<Parked>,
    /// What to do when its current system call returns.
    pub(super) at_exit: Option<(AtExit, ArgumentChange)>,
    /// How long it is held when its current system call returns.
    pub(super) delay: Option<Duration>,
    /// The call that it last stopped at the entry of.
    pub(super) entered: Option<Call>,
    /// The call in whose place it makes another one.
    pub(super) replaced: Option<Call>,
    pub(super) polling: Polling,
    /// The call at which it last stopped, for the report of a run that makes no progress.
    pub(super) last_call: i64,
}

/// The state of a thread.
#[expect(clippy::large_enum_variant, reason = "threads are few, and most are parked")]
pub(super) enum State {
    /// It is stopped, and can go on.
    Ready(Resume),
    Running,
    /// It is stopped at the entry of a call that would block.
    Parked(Parked),
    /// The kernel suspends it until its child executes a program or ends.
    InVfork,
    /// It sleeps in a system call that is not trapped.
    Untracked,
    Gone,
}

/// How a stopped thread is resumed.
#[derive(Debug, Clone, Copy)]
pub(super) enum Resume {
    /// As it is.
    On,
    /// With the delivery of a signal.
    Signal(i32),
    /// Its system call is skipped and returns this.
    Return(i64),
}

/// What the tracer does when a system call returns.
#[derive(Debug, Clone, Copy)]
pub(super) enum AtExit {
    /// A process or thread was started: the call returns this virtual number.
    Started(pid_t),
    /// A child was waited for: its number is made virtual, also in `info`.
    Awaited { info: Option<u64> },
    /// It has returned or written the real number of a process or thread.
    Numbered(Place),
    /// A signal has ended a wait that the kernel knows nothing of.
    Interrupted { restarts: bool },
    /// It was `mmap`, in place of another call.
    Mapped,
    /// Only the changed argument is restored.
    Nothing,
    /// It has written at this address what signals tell.
    Told { address: u64, at: Layout },
    /// It may have written what remained of its time-out, by the kernel's clock.
    Left { due: Time },
    /// A socket was connected, or that failed.
    Connected { socket: i32 },
    /// A Unix socket was opened in place of one of this family.
    Opened(Family),
    /// A connection was accepted at this socket: tells from where, at an address and with its length at another.
    Accepted { listener: Cookie, place: [u64; 2] },
    /// A datagram was read: tells from where, at an address with this room and with its length at another.
    Received { family: Family, address: u64, length: u64, room: u32 },
    /// A socket listens, or does not.
    Listening { socket: i32 },
}

/// Where a system call leaves a number.
#[derive(Debug, Clone, Copy)]
pub(super) enum Place {
    Result,
    Memory(u64),
}

/// The index of an argument of a system call, and its new value.
pub(super) type ArgumentChange = Option<(usize, u64)>;

/// A call that is held at its entry until what it waits for happens.
pub(super) struct Parked {
    pub(super) call: Call,
    pub(super) waiting: Waiting,
    /// When it times out.
    pub(super) due: Option<Due>,
    pub(super) on_timeout: OnTimeout,
    /// The signals that the call blocks meanwhile, if it has a mask.
    pub(super) mask: Option<u64>,
}

/// What a call waits for.
pub(super) enum Waiting {
    /// A time-out or a signal.
    Time,
    /// A wake-up of a futex.
    Futex(Waiter),
    /// Any of these events; the kind is that of the descriptor if it is read.
    Descriptors(Vec<(OwnedFd, PollFlags)>, Kind),
    /// The answer to its request for a connection.
    Connection(ConnectionId),
    /// The end of any child, or of the one with this real number.
    Child(Option<pid_t>),
    /// One of these signals, although they are blocked.
    Signals(u64),
}

/// What a call does when it times out.
#[derive(Debug, Clone, Copy)]
pub(super) enum OnTimeout {
    /// It returns this.
    Return(i64),
    /// It returns the time.
    TellTime,
    /// It runs: it was only delayed.
    Run,
    /// It returns 0, and `poll`'s entries, this many, report no event.
    NoEvents { entries: u64, count: u64 },
    /// It returns 0, and clears `select`'s three sets, of this many bytes each.
    NoneSelected { sets: [u64; 3], bytes: usize },
}

/// What happens to a trapped system call.
pub(super) enum Decision {
    /// It is skipped and returns this.
    Return(i64),
    /// It runs.
    Pass,
    /// It runs, with this argument changed, and the tracer acts when it returns.
    PassUntilExit(AtExit, ArgumentChange),
    /// It is held at its entry: what it waits for, its time-out, what that does, and its signal mask.
    Park(Waiting, Option<Time>, OnTimeout, Option<u64>),
    /// It is skipped, and the thread is scheduled anew.
    Yield,
}
