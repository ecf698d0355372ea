//! The description of one system call, and the functions with which the table's rows are written.

use std::io;

use crate::ptrace::Tracer;
use crate::ptrace::files::Files;
use crate::ptrace::files::path_calls::{Effect, PathArgument};
use crate::ptrace::host::registers::Call;
use crate::ptrace::records::caller::Caller;
use crate::ptrace::records::process::{Decision, ThreadId};

/// Decides what happens to a trapped call.
pub(crate) type Handler = fn(&mut Tracer, ThreadId, &Call) -> io::Result<Decision>;
/// Decides what happens to a trapped call that concerns only files.
pub(crate) type FileHandler = fn(&mut Files, &mut Caller<'_>, &Call) -> io::Result<Decision>;
/// Handles a special case of a call, such as a read from a failing disk. Returns `None` in all other cases.
pub(crate) type SpecialCase = fn(&mut Tracer, ThreadId, &Call) -> io::Result<Option<Decision>>;

/// The number of a call that an architecture lacks.
pub(super) const NONE: u16 = u16::MAX;
/// The work of an ordinary trapped call. See [`Tracer::work`].
pub(crate) const CALL_WORK: u32 = 20;

/// A row of the table.
#[derive(Clone, Copy)]
pub(crate) struct Syscall {
    pub(crate) signature: Signature,
    pub(crate) trap: Trap,
    pub(crate) support: Support,
    /// The special cases, which are tried in order before `support` applies.
    pub(crate) special_cases: &'static [SpecialCase],
    /// Whole sentences for the reference page. The note of a noted call repeats them.
    pub(crate) remark: &'static str,
    /// Whether other threads often get to run during this call on a real machine.
    pub(crate) is_paced: bool,
    /// The work that the call counts as if it is trapped.
    pub(crate) work: u32,
}

/// The facts about a call that come from Linux.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Signature {
    pub(crate) name: &'static str,
    pub(super) x86_64: u16,
    pub(super) aarch64: u16,
    pub(crate) arguments: &'static [Argument],
}

/// How the tracer treats a call.
#[derive(Clone, Copy)]
pub(crate) enum Support {
    /// The call is modeled by this handler.
    Handled(Handler),
    /// The call is modeled by this handler of the files.
    Files(FileHandler),
    /// The call is modeled by [`Tracer::path_call`]. It takes these paths, and has this effect on the last one.
    Paths(&'static [PathArgument], Effect),
    /// The call is modeled without a handler: it runs in the kernel, and the simulation accounts for its effect.
    Untrapped,
    /// The call cannot affect time, randomness, files or other nodes.
    Harmless,
    /// The call runs in the kernel, and the result has a note unless the kernel rejects it.
    Noted,
    /// The call runs in the kernel, and the result has a note if it waits there.
    NotedIfItBlocks,
    /// The call is refused by this handler.
    Refused(Handler),
    /// The filter refuses the call with this `errno`, as some real systems do.
    Fails(i32),
    /// The call is refused with `ENOSYS` and noted, like a call that is not in the table.
    Missing,
}

/// When a call stops the thread that makes it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Trap {
    Never,
    Always,
    /// Only on a system without namespaces, where the call would use the host's IPC objects.
    SharedHost,
    /// Only if all tests in one of these lists hold.
    If(&'static [&'static [Test]]),
}

/// A test of the argument whose index is the first field. Only `IsNotNull` looks beyond the low 32 bits.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Test {
    /// The argument has one of these values.
    Is(u32, &'static [u32]),
    /// The argument lies between these values, inclusive.
    Within(u32, u32, u32),
    /// The argument has at least one of these bits.
    HasAny(u32, i32),
    /// The argument has none of these bits.
    Lacks(u32, i32),
    IsNotNull(u32),
    /// The argument is neither stdout nor stderr, or the run needs to see the writes to it.
    IsNotOutput(u32),
}

/// The type of an argument, which determines how the log shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Argument {
    Int,
    Long,
    /// A pointer or a set of flags that is not decoded.
    Hex,
    Fd,
    /// The file descriptor of the folder to which the following path is relative.
    Folder,
    Path,
    /// A C string that is not a path.
    Text,
    /// A null-terminated array of C strings.
    Texts,
    /// A buffer that the call reads. The next argument is its length.
    Sent,
    /// A buffer that the call fills. The result is its length.
    Received,
    /// Like `Sent` and `Received`, but an array of `iovec`. The next argument is the length of the array.
    SentParts,
    ReceivedParts,
    /// A `timespec` that the call reads.
    Time,
    /// A `timespec` that the call writes.
    TimeOut,
    /// A socket address that the call reads. The next argument is its length.
    Address,
    /// Two file descriptors that the call writes.
    NewFds,
    Mode,
    Signal,
    Clock,
    OpenFlags,
    Protection,
    MapFlags,
    FutexOp,
    FcntlOp,
    Domain,
    SocketType,
}

/// Begins a row.
pub(super) const fn call(name: &'static str, x86_64: u16, aarch64: u16, arguments: &'static [Argument]) -> Signature {
    Signature { name, x86_64, aarch64, arguments }
}

impl Signature {
    /// Returns the call's number on this architecture.
    pub(super) fn number(&self) -> Option<u16> {
        let number = if cfg!(target_arch = "x86_64") { self.x86_64 } else { self.aarch64 };
        if number == NONE { None } else { Some(number) }
    }

    const fn with(self, support: Support, trap: Trap, remark: &'static str) -> Syscall {
        Syscall { signature: self, trap, support, special_cases: &[], remark, is_paced: false, work: CALL_WORK }
    }

    pub(super) const fn handled(self, handler: Handler) -> Syscall {
        self.with(Support::Handled(handler), Trap::Always, "")
    }

    pub(super) const fn on_files(self, handler: FileHandler) -> Syscall {
        self.with(Support::Files(handler), Trap::Always, "")
    }

    pub(super) const fn on_paths(self, paths: &'static [PathArgument], effect: Effect) -> Syscall {
        self.with(Support::Paths(paths, effect), Trap::Always, "")
    }

    pub(super) const fn untrapped(self, remark: &'static str) -> Syscall {
        self.with(Support::Untrapped, Trap::Never, remark)
    }

    pub(super) const fn harmless(self) -> Syscall {
        self.with(Support::Harmless, Trap::Never, "")
    }

    pub(super) const fn noted(self, remark: &'static str) -> Syscall {
        self.with(Support::Noted, Trap::Always, remark)
    }

    pub(super) const fn noted_if_it_blocks(self) -> Syscall {
        self.with(Support::NotedIfItBlocks, Trap::Never, "It is noted only if it blocks, which takes real time.")
    }

    pub(super) const fn refused(self, handler: Handler, remark: &'static str) -> Syscall {
        self.with(Support::Refused(handler), Trap::Always, remark)
    }

    pub(super) const fn fails(self, errno: i32, remark: &'static str) -> Syscall {
        self.with(Support::Fails(errno), Trap::Never, remark)
    }

    pub(super) const fn missing(self) -> Syscall {
        self.with(Support::Missing, Trap::Always, "It fails with `ENOSYS`, and the result has a note.")
    }
}

impl Syscall {
    pub(super) const fn trap(self, trap: Trap) -> Self {
        Self { trap, ..self }
    }

    pub(super) const fn after(self, special_cases: &'static [SpecialCase]) -> Self {
        Self { special_cases, ..self }
    }

    pub(super) const fn remark(self, remark: &'static str) -> Self {
        Self { remark, ..self }
    }

    pub(super) const fn paced(self) -> Self {
        Self { is_paced: true, ..self }
    }

    pub(super) const fn work(self, work: u32) -> Self {
        Self { work, ..self }
    }
}
