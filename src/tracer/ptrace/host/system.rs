//! Wrappers for the system calls that no safe library provides, such as ptrace, seccomp and waiting for any thread.
//!
//! This is the only module in the crate with unsafe code. Every function is safe to call: pointers passed to the kernel
//! come from references that outlive the call, and ptrace requests fail with `ESRCH` for threads that the caller does
//! not trace.

#![expect(unsafe_code, reason = "ptrace, seccomp and the setup between fork and exec have no safe API")]

mod namespaces;

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use libc::{c_int, c_long, c_ulong, iovec, pid_t, sock_filter, sock_fprog};

use super::proc_text::read_proc_text;

pub(crate) use namespaces::{HOST_TMP, IpcNamespace, Namespaces};

/// The number of registers in `user_regs_struct`. On ARM64 they are x0 to x30, sp, pc and pstate.
const REGISTERS: usize = if cfg!(target_arch = "x86_64") { 27 } else { 34 };

/// The general-purpose registers, in the order of `user_regs_struct`.
pub(crate) type Registers = [u64; REGISTERS];

/// The dedicated requests that get and set the general-purpose registers. They are 10% faster than `PTRACE_GETREGSET`
/// and `PTRACE_SETREGSET`.
#[cfg(target_arch = "x86_64")]
const REGISTER_REQUESTS: Option<(Request, Request)> = Some((libc::PTRACE_GETREGS, libc::PTRACE_SETREGS));
#[cfg(target_arch = "aarch64")]
const REGISTER_REQUESTS: Option<(Request, Request)> = None;

/// The number of hardware breakpoints that the tracer can use. It uses none on ARM64.
pub(crate) const HARDWARE_BREAKPOINTS: usize = if cfg!(target_arch = "x86_64") { 4 } else { 0 };
/// The offset of `u_debugreg` in `struct user`, for `PTRACE_POKEUSER` on x86-64.
const DEBUG_REGISTERS: usize = 848;
pub(super) const SIGINFO_BYTES: usize = size_of::<libc::siginfo_t>();

/// The ID of a CPU clock is the complement of a PID or TID, followed by this many bits for the kind of clock.
pub(crate) const CLOCK_KIND_BITS: u32 = 3;
/// The position of the ptrace event in a wait status.
const EVENT_SHIFT: u32 = 16;
/// The bit that `PTRACE_O_TRACESYSGOOD` adds to the signal of a stop at a system call.
const SYSCALL_STOP_BIT: c_int = 0x80;

/// The wait status of a thread that has received `SIGSTOP`.
pub(crate) const INTERRUPTED: c_int = libc::W_STOPCODE(libc::SIGSTOP);
/// The wait status after a single step or a breakpoint.
pub(crate) const STEPPED: c_int = libc::W_STOPCODE(libc::SIGTRAP);
/// The wait status at the entry of a trapped system call.
pub(crate) const TRAPPED: c_int = libc::PTRACE_EVENT_SECCOMP << EVENT_SHIFT | STEPPED;
/// The wait status at the exit of a system call, under `PTRACE_O_TRACESYSGOOD`.
pub(crate) const EXIT_STOP: c_int = libc::W_STOPCODE(libc::SIGTRAP | SYSCALL_STOP_BIT);

/// The [event](ptrace_event) of a stop that only reports a signal.
pub(crate) const NO_EVENT: c_int = 0;

/// Returns the `PTRACE_EVENT_*` in the wait status of a stopped thread. See `ptrace(2)`.
pub(crate) const fn ptrace_event(status: c_int) -> c_int {
    status >> EVENT_SHIFT
}

/// Whether [`wait`] blocks until a thread changes state.
#[derive(Debug, Clone, Copy)]
pub(crate) enum WaitMode {
    Block,
    Poll,
}

/// The result of [`wait`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Waited {
    /// This thread has stopped or terminated, with this wait status.
    Changed(pid_t, c_int),
    /// No thread changed state: the call was nonblocking, or a tick interrupted it.
    Nothing,
    /// There is no such child to wait for.
    NoChild,
}

/// Where a resumed thread stops again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Until {
    /// At the next event.
    NextEvent,
    /// At the exit of the current system call, or at an earlier event.
    CallEnd,
    /// After one instruction.
    NextInstruction,
}

/// The ptrace options: report every clone, exec, exit and seccomp trap, and kill all tracees when the tracer exits.
const OPTIONS: c_int = libc::PTRACE_O_TRACESYSGOOD
    | libc::PTRACE_O_TRACECLONE
    | libc::PTRACE_O_TRACEFORK
    | libc::PTRACE_O_TRACEVFORK
    | libc::PTRACE_O_TRACEVFORKDONE
    | libc::PTRACE_O_TRACEEXEC
    | libc::PTRACE_O_TRACEEXIT
    | libc::PTRACE_O_TRACESECCOMP
    | libc::PTRACE_O_EXITKILL;

/// The `prctl` arguments that make reading the cycle counter raise `SIGSEGV`.
pub(crate) const PR_SET_TSC: c_int = 26;
const PR_TSC_SIGSEGV: c_int = 2;

/// Sets up a command so that the spawning thread traces its process, with a seccomp filter, without address
/// randomization and with the cycle counter trapped. The process first stops after a successful exec.
pub(crate) fn trace_on_spawn(command: &mut Command, filter: &'static [sock_filter]) {
    // SAFETY: between fork and exec the closure makes system calls only; it neither allocates nor locks.
    unsafe { command.pre_exec(move || set_up_tracee(filter)) };
}

/// Makes the current process a tracee with fixed addresses, a trapped cycle counter and this seccomp filter. Runs in
/// the child between fork and exec.
fn set_up_tracee(filter: &'static [sock_filter]) -> io::Result<()> {
    unblock_signal(libc::SIGCHLD);
    // SAFETY: no pointers.
    unsafe {
        check(libc::ptrace(libc::PTRACE_TRACEME))?;
        // The program gets only stdin, stdout and stderr. This fails before Linux 5.11, which is ignored.
        libc::syscall(libc::SYS_close_range, libc::STDERR_FILENO + 1, c_int::MAX, libc::CLOSE_RANGE_CLOEXEC);
        // Some containers forbid this. The tracer detects that later with `has_fixed_addresses`.
        libc::personality(libc::ADDR_NO_RANDOMIZE as c_ulong);
        // `nohup` and a script's background jobs ignore these signals. A program would notice that, and the same seed
        // would give another run.
        libc::signal(libc::SIGHUP, libc::SIG_DFL);
        libc::signal(libc::SIGQUIT, libc::SIG_DFL);
    }
    trap_cycle_counter()?;
    install_filter(filter)
}

/// Makes reading the cycle counter raise `SIGSEGV` in the current thread. Runs between fork and exec.
fn trap_cycle_counter() -> io::Result<()> {
    // SAFETY: no pointers.
    let result = check(unsafe { libc::prctl(PR_SET_TSC, PR_TSC_SIGSEGV) }.into());
    match result {
        // On ARM64, trapping the cycle counter requires Linux 6.12 or later.
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Ok(()),
        _ => result.map(drop),
    }
}

/// Installs a seccomp filter in the current thread. Runs between fork and exec.
fn install_filter(filter: &[sock_filter]) -> io::Result<()> {
    let length = u16::try_from(filter.len()).map_err(|_| io::Error::from_raw_os_error(libc::EINVAL))?;
    let program = sock_fprog { len: length, filter: filter.as_ptr().cast_mut() };
    let flags = libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    // SAFETY: `program` and the filter to which it points outlive the call, and are only read.
    unsafe {
        // An ordinary user needs this to install a filter.
        check(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0).into())?;
        check(libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program))?;
    }
    Ok(())
}

/// Returns the address of the C library's `execve`, from which a spawned process executes its program.
pub(crate) fn execve_address() -> u64 {
    libc::execve as *const () as u64
}

/// Returns whether address randomization is disabled for a process.
pub(crate) fn has_fixed_addresses(pid: pid_t) -> bool {
    let text = read_proc_text(format!("/proc/{pid}/personality")).unwrap_or_default();
    let personality = u32::from_str_radix(text.trim(), 16).unwrap_or_default();
    personality & libc::ADDR_NO_RANDOMIZE.cast_unsigned() != 0
}

fn check(result: c_long) -> io::Result<c_long> {
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// The type of a ptrace request, about which C libraries disagree.
#[cfg(target_env = "musl")]
type Request = c_int;
#[cfg(not(target_env = "musl"))]
type Request = libc::c_uint;

/// Returns the CPU time that a process has spent in user mode, or `None` if the process is gone.
pub(crate) fn user_time(pid: pid_t) -> Option<std::time::Duration> {
    /// The low bits of a process's clock ID that select its user time (`CPUCLOCK_VIRT` in the kernel).
    const USER_TIME: libc::clockid_t = 1;

    // The ID of a CPU clock is the complement of the PID, followed by the kind of clock.
    let clock = (!pid << CLOCK_KIND_BITS) | USER_TIME;
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the kernel writes one `timespec` to `time`.
    let result = unsafe { libc::clock_gettime(clock, &raw mut time) };
    if result != 0 {
        return None;
    }
    let seconds = time.tv_sec.try_into().ok()?;
    let nanos = time.tv_nsec.try_into().ok()?;
    Some(std::time::Duration::new(seconds, nanos))
}

/// Makes a ptrace request whose data is an integer.
fn request(request: Request, tid: pid_t, data: c_long) -> io::Result<()> {
    // SAFETY: the requests passed to this function treat neither the address nor the data as a pointer.
    check(unsafe { libc::ptrace(request, tid, 0_usize, data) }).map(drop)
}

/// Sets the ptrace options on a program's first thread. Its descendants inherit them.
pub(crate) fn set_options(tid: pid_t) -> io::Result<()> {
    request(libc::PTRACE_SETOPTIONS, tid, OPTIONS.into())
}

/// Resumes a stopped thread, and delivers `signal` unless it is zero.
pub(crate) fn resume(tid: pid_t, until: Until, signal: c_int) -> io::Result<()> {
    let how = match until {
        Until::NextEvent => libc::PTRACE_CONT,
        Until::CallEnd => libc::PTRACE_SYSCALL,
        Until::NextInstruction => libc::PTRACE_SINGLESTEP,
    };
    request(how, tid, signal.into())
}

/// The register set of the general-purpose registers.
const NT_PRSTATUS: usize = 1;

/// Reads the general-purpose registers of a stopped thread.
pub(crate) fn registers(tid: pid_t) -> io::Result<Registers> {
    let mut registers = [0; REGISTERS];
    let mut vector = iovec { iov_base: registers.as_mut_ptr().cast(), iov_len: size_of_val(&registers) };
    // SAFETY: the array is large enough for all general-purpose registers of this architecture.
    check(unsafe {
        match REGISTER_REQUESTS {
            Some((get, _)) => libc::ptrace(get, tid, 0_usize, registers.as_mut_ptr()),
            None => libc::ptrace(libc::PTRACE_GETREGSET, tid, NT_PRSTATUS, &raw mut vector),
        }
    })?;
    Ok(registers)
}

/// Writes the general-purpose registers of a stopped thread.
pub(super) fn set_registers(tid: pid_t, registers: &Registers) -> io::Result<()> {
    match REGISTER_REQUESTS {
        // SAFETY: the kernel only reads the array, which holds all general-purpose registers of this architecture.
        Some((_, set)) => check(unsafe { libc::ptrace(set, tid, 0_usize, registers.as_ptr()) }).map(drop),
        None => set_registers_of(NT_PRSTATUS, tid, registers),
    }
}

/// Writes one register set of a stopped thread.
pub(super) fn set_registers_of(set: usize, tid: pid_t, registers: &[u64]) -> io::Result<()> {
    let mut vector = iovec { iov_base: registers.as_ptr().cast_mut().cast(), iov_len: size_of_val(registers) };
    // SAFETY: the kernel only reads the slice, which outlives the call.
    check(unsafe { libc::ptrace(libc::PTRACE_SETREGSET, tid, set, &raw mut vector) }).map(drop)
}

/// Sets hardware breakpoints in a stopped thread at the first [`HARDWARE_BREAKPOINTS`] of `addresses`.
pub(crate) fn set_hardware_breakpoints(tid: pid_t, addresses: &[u64]) -> io::Result<()> {
    /// DR7, which has a local and a global enable bit for each breakpoint.
    const CONTROL: usize = 7;
    const ENABLE_BITS: usize = 2;

    let mut enabled = 0;
    for (register, address) in addresses.iter().take(HARDWARE_BREAKPOINTS).enumerate() {
        set_debug_register(tid, register, *address)?;
        enabled |= 1 << (ENABLE_BITS * register);
    }
    set_debug_register(tid, CONTROL, enabled)
}

fn set_debug_register(tid: pid_t, register: usize, value: u64) -> io::Result<()> {
    let offset = DEBUG_REGISTERS + register * size_of::<u64>();
    // SAFETY: the address is an offset into the thread's user area, and the data is an integer.
    check(unsafe { libc::ptrace(libc::PTRACE_POKEUSER, tid, offset, value) }).map(drop)
}

/// Returns the message of the current ptrace event: a TID or an exit status.
pub(crate) fn event_message(tid: pid_t) -> io::Result<c_ulong> {
    let mut message: c_ulong = 0;
    // SAFETY: the kernel writes one long.
    check(unsafe { libc::ptrace(libc::PTRACE_GETEVENTMSG, tid, 0_usize, &raw mut message) })?;
    Ok(message)
}

/// Waits for one of this thread's tracees, or for any of them if `tid` is -1.
pub(crate) fn wait(tid: pid_t, mode: WaitMode) -> io::Result<Waited> {
    let mut status = 0;
    let mode_flag = match mode {
        WaitMode::Block => 0,
        WaitMode::Poll => libc::WNOHANG,
    };
    let flags = libc::__WALL | libc::__WNOTHREAD | mode_flag;
    // SAFETY: the kernel writes one integer.
    let changed = unsafe { libc::waitpid(tid, &raw mut status, flags) };
    match check(changed.into()) {
        Ok(0) => Ok(Waited::Nothing),
        Ok(_) => Ok(Waited::Changed(changed, status)),
        Err(error) if error.raw_os_error() == Some(libc::EINTR) => Ok(Waited::Nothing),
        Err(error) if error.raw_os_error() == Some(libc::ECHILD) => Ok(Waited::NoChild),
        Err(error) => Err(error),
    }
}

/// Sends a signal to one thread.
pub(crate) fn signal_thread(pid: pid_t, tid: pid_t, signal: c_int) -> io::Result<()> {
    // SAFETY: no pointers.
    check(unsafe { libc::syscall(libc::SYS_tgkill, pid, tid, signal) }).map(drop)
}

/// Sends a signal to a process, or to a process group if `pid` is negative.
pub(crate) fn signal_process(pid: pid_t, signal: c_int) -> io::Result<()> {
    // SAFETY: no pointers.
    check(unsafe { libc::kill(pid, signal) }.into()).map(drop)
}

/// Makes a signal interrupt the current thread's blocking system calls, and have no other effect.
pub(super) fn interrupt_calls_on(signal: c_int) -> io::Result<()> {
    const extern "C" fn do_nothing(_: c_int) {}
    // SAFETY: the struct is valid when zeroed, and the kernel only reads it. The handler does nothing.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = do_nothing as extern "C" fn(c_int) as usize;
        check(libc::sigaction(signal, &raw const action, std::ptr::null_mut()).into())?;
    }
    unblock_signal(signal);
    Ok(())
}

/// Blocks a signal for the current thread, and returns whether it was blocked before.
pub(crate) fn block_signal(signal: c_int) -> bool {
    change_signal_mask(libc::SIG_BLOCK, signal)
}

/// Unblocks a signal for the current thread.
pub(crate) fn unblock_signal(signal: c_int) {
    change_signal_mask(libc::SIG_UNBLOCK, signal);
}

/// Applies `SIG_BLOCK` or `SIG_UNBLOCK` to one signal, and returns whether it was blocked before.
fn change_signal_mask(how: c_int, signal: c_int) -> bool {
    // SAFETY: both sets are locals that the calls fill before they are read.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        let mut before: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigaddset(&raw mut set, signal);
        libc::pthread_sigmask(how, &raw const set, &raw mut before);
        libc::sigismember(&raw const before, signal) == 1
    }
}

/// Consumes a blocked signal if it is pending, and returns whether it was.
pub(crate) fn take_signal(signal: c_int) -> bool {
    let at_once = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the set is a local that is filled before it is read, and the kernel writes nothing.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigaddset(&raw mut set, signal);
        libc::sigtimedwait(&raw const set, std::ptr::null_mut(), &raw const at_once) == signal
    }
}

/// Keeps the programs that this process starts from inheriting its open files, other than stdin, stdout and stderr.
/// This is only a precaution, so a file that cannot be listed or marked is skipped.
pub fn withhold_descriptors() {
    let Ok(entries) = std::fs::read_dir("/proc/self/fd") else { return };
    let descriptors = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse::<c_int>().ok());
    for fd in descriptors.filter(|fd| *fd > libc::STDERR_FILENO) {
        // SAFETY: no pointers, and the descriptor stays open in this process.
        unsafe { libc::fcntl(fd, libc::F_SETFD, libc::FD_CLOEXEC) };
    }
}

/// Blocks `SIGCHLD`, which every ptrace stop raises, for the current thread and the threads that it spawns later.
pub fn block_sigchld() {
    block_signal(libc::SIGCHLD);
}

/// Keeps an untraced command from inheriting the effect of [`block_sigchld`] or of a tracer. With `SIGCHLD` blocked,
/// some programs wait forever for their own children.
pub fn unblock_sigchld_on_spawn(command: &mut Command) {
    let unblock = || {
        unblock_signal(libc::SIGCHLD);
        Ok(())
    };
    // SAFETY: between fork and exec the closure makes system calls only; it neither allocates nor locks.
    unsafe { command.pre_exec(unblock) };
}

/// Returns the `siginfo_t` of the signal that is about to be delivered to a stopped thread.
pub(crate) fn signal_info(tid: pid_t) -> io::Result<[u8; SIGINFO_BYTES]> {
    let mut info = [0_u8; SIGINFO_BYTES];
    // SAFETY: the buffer has the size of a `siginfo_t`, and the kernel does not require it to be aligned.
    check(unsafe { libc::ptrace(libc::PTRACE_GETSIGINFO, tid, 0_usize, info.as_mut_ptr()) })?;
    Ok(info)
}

/// Replaces the `siginfo_t` of the signal that is about to be delivered to a stopped thread.
pub(crate) fn set_signal_info(tid: pid_t, info: &[u8; SIGINFO_BYTES]) -> io::Result<()> {
    // SAFETY: the buffer has the size of a `siginfo_t`, and the kernel does not require it to be aligned.
    check(unsafe { libc::ptrace(libc::PTRACE_SETSIGINFO, tid, 0_usize, info.as_ptr()) }).map(drop)
}

/// Sends a signal with the given `siginfo_t` to a process or to one of its threads.
pub(crate) fn send_signal(
    pid: pid_t,
    thread: Option<pid_t>,
    signal: c_int,
    info: &[u8; SIGINFO_BYTES],
) -> io::Result<()> {
    let info = info.as_ptr();
    // SAFETY: the buffer has the size of a `siginfo_t`, and the kernel does not require it to be aligned.
    let sent = match thread {
        Some(tid) => unsafe { libc::syscall(libc::SYS_rt_tgsigqueueinfo, pid, tid, signal, info) },
        None => unsafe { libc::syscall(libc::SYS_rt_sigqueueinfo, pid, signal, info) },
    };
    check(sent).map(drop)
}

/// Returns the address of a thread's robust futex list, or 0 if it has none.
pub(crate) fn robust_list(tid: pid_t) -> io::Result<u64> {
    let mut list = 0_u64;
    let mut size = 0_usize;
    // SAFETY: the kernel writes a pointer and a size.
    check(unsafe { libc::syscall(libc::SYS_get_robust_list, tid, &raw mut list, &raw mut size) })?;
    Ok(list)
}

/// Returns the PID of the process that connected a Unix socket's peer. It is 0 for a process in an outer PID namespace,
/// which rustix cannot represent.
pub(crate) fn peer_pid(socket: &OwnedFd) -> io::Result<pid_t> {
    let mut peer = libc::ucred { pid: 0, uid: 0, gid: 0 };
    let mut length = size_of_val(&peer) as libc::socklen_t;
    let fd = socket.as_raw_fd();
    let value = (&raw mut peer).cast();
    // SAFETY: the kernel writes at most `length` bytes to `peer`.
    check(unsafe { libc::getsockopt(fd, libc::SOL_SOCKET, libc::SO_PEERCRED, value, &raw mut length) }.into())?;
    Ok(peer.pid)
}
