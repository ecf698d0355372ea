//! Translates PIDs and TIDs in system calls. Programs see virtual IDs, which must never reach the kernel because they
//! could refer to unrelated processes.

#![expect(clippy::unnecessary_wraps, reason = "all handlers in the table of system calls have one type")]

use std::io;

use libc::pid_t;
use rustix::io::Errno;

use crate::ptrace::Tracer;
use crate::ptrace::host::proc_text::read_proc_text;
use crate::ptrace::host::registers::{Call, calls};
use crate::ptrace::host::system::CLOCK_KIND_BITS;
use crate::ptrace::records::process::{AtExit, Decision, PidLocation, ProcessId, ProcessState, Thread, ThreadId};

/// The `fcntl` commands that involve a PID. The PID identifies a lock holder or the recipient of a file descriptor's
/// signals.
const F_GETLK: u32 = libc::F_GETLK as u32;
const F_OFD_GETLK: u32 = libc::F_OFD_GETLK as u32;
const F_SETOWN: u32 = 8;
const F_GETOWN: u32 = 9;
const F_SETOWN_EX: u32 = 15;
const F_GETOWN_EX: u32 = 16;
/// The only `fcntl` commands that are trapped.
pub(crate) const COMMANDS: [u32; 6] = [F_GETLK, F_OFD_GETLK, F_SETOWN, F_GETOWN, F_SETOWN_EX, F_GETOWN_EX];
/// The offsets of the PID in `struct flock` and `struct f_owner_ex`.
const FLOCK_PID_OFFSET: u64 = 24;
const OWNER_PID_OFFSET: u64 = 4;
/// `F_OWNER_PGRP`: the owner is a process group.
const F_OWNER_PGRP: u32 = 2;

/// The offset of the TID in `struct __user_cap_header_struct`.
const CAPABILITY_TID_OFFSET: u64 = 4;
/// The virtual PID of every process outside a node, such as the parent of the node's program.
pub(crate) const OUTSIDE_PID: pid_t = 1;

/// The kind of ID in a system call argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum IdKind {
    Thread,
    Group,
    User,
}

/// The `which` values of `getpriority` and `setpriority`, defined here because C libraries disagree on their type.
const PRIO_PROCESS: u32 = 0;
const PRIO_PGRP: u32 = 1;

impl IdKind {
    /// Decodes the `which` argument of `getpriority` and `setpriority`.
    const fn from_which(which: u32) -> Self {
        match which {
            PRIO_PROCESS => Self::Thread,
            PRIO_PGRP => Self::Group,
            _ => Self::User,
        }
    }
}

/// The argument in which a system call takes an ID.
struct IdArgument {
    index: usize,
    kind: IdKind,
}

impl IdArgument {
    /// Finds the ID in a call. The calls for priorities take the kind of the ID first, in an argument named `which`.
    const fn of(call: &Call) -> Self {
        let which = call.arguments[0] as u32;
        match call.number {
            libc::SYS_getpriority | libc::SYS_setpriority => Self { index: 1, kind: IdKind::from_which(which) },
            // The `which` values of `ioprio_set` start at one, and those of `setpriority` at zero.
            libc::SYS_ioprio_get | libc::SYS_ioprio_set => {
                Self { index: 1, kind: IdKind::from_which(which.wrapping_sub(1)) }
            }
            _ => Self { index: 0, kind: IdKind::Thread },
        }
    }
}

const CLOCK_KIND_MASK: i32 = (1 << CLOCK_KIND_BITS) - 1;
/// The kind of clock whose ID contains a file descriptor instead (`CLOCKFD`).
const DEVICE_CLOCK: i32 = 3;

/// Returns the PID or TID that the ID of a clock contains, if any.
pub(crate) fn owner_of_clock(clock: i32) -> Option<pid_t> {
    let owner = !clock >> CLOCK_KIND_BITS;
    let is_device = clock & CLOCK_KIND_MASK == DEVICE_CLOCK;
    if owner > 0 && !is_device { Some(owner) } else { None }
}

/// Replaces the owner in the ID of a CPU clock, which holds the owner's complement above the bits for the clock's kind.
const fn clock_with_owner(clock: i32, owner: pid_t) -> i32 {
    (!owner << CLOCK_KIND_BITS) | (clock & CLOCK_KIND_MASK)
}

impl Tracer {
    /// Handles `getpid`, `gettid` and `getppid`.
    pub(crate) fn on_own_id(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, virtual_tid, .. } = self.threads[thread];
        let id = match call.number {
            libc::SYS_getpid => self.processes[process].virtual_pid,
            libc::SYS_gettid => virtual_tid,
            _ => self.parent_of(thread),
        };
        Ok(Decision::Return(id.into()))
    }

    /// Handles `set_tid_address`. The kernel needs the address, so the call runs and only its result is replaced.
    pub(crate) fn on_set_tid_address(&mut self, thread: ThreadId, _: &Call) -> io::Result<Decision> {
        let Thread { process, virtual_tid, .. } = self.threads[thread];
        // The C library makes this call after all libraries are loaded and before their code runs.
        self.replace_loaded_device(process);
        Ok(Decision::PassUntilExit(AtExit::Started(virtual_tid), None))
    }

    /// Handles the system calls that take the ID of one thread, process or process group.
    pub(crate) fn on_call_with_id(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let node = self.threads[thread].node;
        let IdArgument { index, kind } = IdArgument::of(call);
        let virtual_id = call.arguments[index] as pid_t;
        let real_id = match kind {
            // Changing the priority for a whole user would affect processes outside this node.
            IdKind::User if matches!(call.number, libc::SYS_setpriority | libc::SYS_ioprio_set) => {
                return Ok(Decision::failure(Errno::PERM));
            }
            IdKind::User => return Ok(Decision::Pass),
            // Zero stands for the caller or its group.
            IdKind::Thread | IdKind::Group if virtual_id == 0 => return Ok(Decision::Pass),
            IdKind::Thread => self.real_id(node, virtual_id),
            IdKind::Group => self.real_process_id(node, virtual_id),
        };
        let Some(real_id) = real_id else { return Ok(Decision::failure(Errno::SRCH)) };
        Ok(Decision::pass_with_argument(index, real_id.cast_unsigned().into()))
    }

    /// Refuses a call on the CPU clock of a process or thread that the node does not have.
    pub(crate) fn refuse_unknown_clock(&mut self, thread: ThreadId, call: &Call) -> io::Result<Option<Decision>> {
        let owner = owner_of_clock(call.arguments[0] as i32);
        let is_unknown = owner.is_some_and(|owner| self.real_id(self.threads[thread].node, owner).is_none());
        if is_unknown { Ok(Some(Decision::failure(Errno::INVAL))) } else { Ok(None) }
    }

    /// Handles `clock_getres`. If the clock's ID contains a virtual PID or TID, the kernel gets the real one instead.
    pub(crate) fn on_clock_resolution(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let clock = call.arguments[0] as i32;
        let Some(owner) = owner_of_clock(clock) else { return Ok(Decision::Pass) };
        // `refuse_unknown_clock` has already failed a call whose owner is unknown.
        let Some(real_owner) = self.real_id(self.threads[thread].node, owner) else { return Ok(Decision::Pass) };
        let real_clock = clock_with_owner(clock, real_owner);
        Ok(Decision::pass_with_argument(0, i64::from(real_clock).cast_unsigned()))
    }

    /// Handles `getsockopt` of a real socket. The value of `SO_PEERCRED` starts with a PID.
    pub(crate) fn real_option_call(&self, thread: ThreadId, call: &Call) -> Decision {
        let [_, level, name, value_address, length_address, _] = call.arguments;
        if level as i32 != libc::SOL_SOCKET || name as i32 != libc::SO_PEERCRED {
            return Decision::Pass;
        }

        // A buffer that is too short or unreadable gets no PID that could be translated.
        let memory = &self.processes[self.threads[thread].process].memory;
        let has_room = memory.read_u32(length_address).is_ok_and(|length| length as usize >= size_of::<pid_t>());
        if has_room && memory.read_u32(value_address).is_ok() {
            Decision::PassUntilExit(AtExit::TranslatePid(PidLocation::Memory(value_address)), None)
        } else {
            Decision::Pass
        }
    }

    /// Handles `capget` and `capset`, whose header holds a version and a TID.
    pub(crate) fn capability_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let memory = &self.processes[process].memory;
        let [header, ..] = call.arguments;
        let tid_address = header.wrapping_add(CAPABILITY_TID_OFFSET);
        let virtual_tid = memory.read_u32(tid_address)?.cast_signed();
        // Zero stands for the caller, and the kernel rejects a negative ID.
        if virtual_tid <= 0 {
            return Ok(Decision::Pass);
        }

        let Some(real_tid) = self.real_id(node, virtual_tid) else {
            let error = if call.number == libc::SYS_capset { Errno::PERM } else { Errno::SRCH };
            return Ok(Decision::failure(error));
        };
        // The header holds the real ID only until the call returns.
        memory.write(tid_address, &real_tid.to_ne_bytes())?;
        Ok(Decision::PassUntilExit(AtExit::TranslatePid(PidLocation::Memory(tid_address)), None))
    }

    /// Translates the virtual ID of a node's process, or of the group that it leads, to the real one.
    pub(crate) fn real_process_id(&self, node: usize, virtual_pid: pid_t) -> Option<pid_t> {
        self.process_by_virtual_pid(node, virtual_pid).map(|process| self.processes[process].pid)
    }

    /// Translates a virtual PID or TID on a node to the real one.
    pub(crate) fn real_id(&self, node: usize, virtual_id: pid_t) -> Option<pid_t> {
        if let Some(pid) = self.real_process_id(node, virtual_id) {
            return Some(pid);
        }
        let mut threads = self.threads_of(node).into_iter().map(|thread| &self.threads[thread]);
        threads.find(|thread| thread.virtual_tid == virtual_id).map(|thread| thread.tid)
    }

    /// Translates a real PID or TID on a node to the virtual one. A negative ID denotes a process group. Unknown IDs
    /// are returned unchanged.
    pub(crate) fn virtual_id(&self, node: usize, signed_id: pid_t) -> pid_t {
        let real_id = signed_id.saturating_abs();
        let virtual_id = match self.process_by_pid(node, real_id) {
            Some(process) => self.processes[process].virtual_pid,
            None => self.node_thread_by_tid(node, real_id).map_or(real_id, |thread| thread.virtual_tid),
        };
        if signed_id < 0 { -virtual_id } else { virtual_id }
    }

    /// Finds a node's thread by its real TID.
    fn node_thread_by_tid(&self, node: usize, tid: pid_t) -> Option<&Thread> {
        self.by_tid.get(&tid).map(|thread| &self.threads[*thread]).filter(|thread| thread.node == node)
    }

    /// Translates the real PID that a call has returned or written to memory. Returns the call's new result.
    pub(crate) fn make_virtual(&self, thread: ThreadId, location: PidLocation, result: i64) -> io::Result<i64> {
        let Thread { process, node, .. } = self.threads[thread];
        match location {
            PidLocation::Result => Ok(self.virtual_id(node, result as pid_t).into()),
            PidLocation::Memory(address) => {
                let memory = &self.processes[process].memory;
                let real_id = memory.read_u32(address)?.cast_signed();
                memory.write(address, &self.virtual_id_in_run(node, real_id).to_ne_bytes())?;
                Ok(result)
            }
        }
    }

    /// Like `virtual_id`, but also finds a process that has exited or belongs to another node, as a socket's peer or a
    /// lock's holder may. If the kernel has reused the PID, the latest process counts.
    fn virtual_id_in_run(&self, node: usize, real_id: pid_t) -> pid_t {
        let is_on_node = self.node_thread_by_tid(node, real_id).is_some();
        if !is_on_node && let Some(latest) = self.processes.iter().rfind(|process| process.pid == real_id) {
            return latest.virtual_pid;
        }
        self.virtual_id(node, real_id)
    }

    /// Handles the `fcntl` commands that involve a PID.
    pub(crate) fn fcntl_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let [_, command, argument, ..] = call.arguments;
        let translate_at_exit = |location| Decision::PassUntilExit(AtExit::TranslatePid(location), None);
        Ok(match command as u32 {
            F_SETOWN => self.fcntl_set_owner(thread, argument as pid_t),
            F_SETOWN_EX => self.fcntl_set_owner_ex(thread, argument)?,
            F_GETOWN => translate_at_exit(PidLocation::Result),
            F_GETOWN_EX => translate_at_exit(PidLocation::Memory(argument.wrapping_add(OWNER_PID_OFFSET))),
            F_GETLK | F_OFD_GETLK => translate_at_exit(PidLocation::Memory(argument.wrapping_add(FLOCK_PID_OFFSET))),
            _ => Decision::Pass,
        })
    }

    /// Handles `F_SETOWN`. A negative `owner` denotes a process group, and zero removes the owner.
    fn fcntl_set_owner(&mut self, thread: ThreadId, owner: pid_t) -> Decision {
        const OWNER_ARGUMENT: usize = 2;
        if owner == 0 {
            return Decision::Pass;
        }

        let node = self.threads[thread].node;
        let Some(real_id) = self.real_id(node, owner.saturating_abs()) else { return Decision::failure(Errno::SRCH) };
        self.nodes[node].owns_descriptors = true;
        let real_owner = if owner < 0 { -real_id } else { real_id };
        Decision::pass_with_argument(OWNER_ARGUMENT, i64::from(real_owner).cast_unsigned())
    }

    /// Handles `F_SETOWN_EX`. The `struct f_owner_ex` at `address` holds the real ID until the call returns.
    fn fcntl_set_owner_ex(&mut self, thread: ThreadId, address: u64) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let memory = &self.processes[process].memory;
        let id_address = address.wrapping_add(OWNER_PID_OFFSET);
        let virtual_id = memory.read_u32(id_address)?.cast_signed();
        let owner_type = memory.read_u32(address)?;
        let real_id = match owner_type {
            F_OWNER_PGRP => self.real_process_id(node, virtual_id),
            _ => self.real_id(node, virtual_id),
        };
        let Some(real_id) = real_id else { return Ok(Decision::failure(Errno::SRCH)) };

        memory.write(id_address, &real_id.to_ne_bytes())?;
        self.nodes[node].owns_descriptors = true;
        Ok(Decision::PassUntilExit(AtExit::TranslatePid(PidLocation::Memory(id_address)), None))
    }

    /// Returns the virtual PID of a thread's parent process, or 1 if the parent has exited or is outside the node.
    pub(super) fn parent_of(&self, thread: ThreadId) -> i32 {
        let parent = self.processes[self.threads[thread].process].parent;
        let parent = parent.map(|parent| &self.processes[parent]).filter(|parent| parent.state == ProcessState::Alive);
        parent.map_or(OUTSIDE_PID, |parent| parent.virtual_pid)
    }

    /// Handles the system calls for process groups and sessions. A leader outside the node is reported as PID 1.
    pub(crate) fn group_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { node, process: caller, .. } = self.threads[thread];
        if call.number == libc::SYS_setsid {
            // The call returns the ID of the new session, which is the caller's PID.
            return Ok(Decision::PassUntilExit(AtExit::Started(self.processes[caller].virtual_pid), None));
        }

        let Some(target) = self.group_call_target(thread, call) else { return Ok(Decision::failure(Errno::SRCH)) };
        let [_, new_group, ..] = call.arguments;
        let real_pid = rustix::process::Pid::from_raw(self.processes[target].pid);
        Ok(match call.number {
            // The kernel does not know the caller's virtual PID, so pass zero, which also means the caller.
            libc::SYS_setpgid if target == caller && new_group == 0 => Decision::pass_with_argument(0, 0),
            // Shells move their jobs into process groups, but that matters only on a terminal, so the call is skipped.
            libc::SYS_setpgid => Decision::Return(0),
            libc::SYS_getsid => self.return_leader(node, rustix::process::getsid(real_pid).ok()),
            // The call is `getpgid` or `getpgrp`.
            _ => self.return_leader(node, rustix::process::getpgid(real_pid).ok()),
        })
    }

    /// Returns the process whose group or session a call concerns. `getpgrp` and a PID of zero both mean the caller.
    fn group_call_target(&self, thread: ThreadId, call: &Call) -> Option<ProcessId> {
        let Thread { node, process: caller, .. } = self.threads[thread];
        let virtual_pid = call.arguments[0] as pid_t;
        if call.number == calls::SYS_getpgrp || virtual_pid == 0 {
            return Some(caller);
        }
        self.process_by_virtual_pid(node, virtual_pid)
    }

    /// Makes a call return the virtual PID of the leader of a group or session.
    fn return_leader(&self, node: usize, real_pid: Option<rustix::process::Pid>) -> Decision {
        let leader = real_pid.and_then(|pid| self.process_by_pid(node, pid.as_raw_pid()));
        Decision::Return(leader.map_or(OUTSIDE_PID, |leader| self.processes[leader].virtual_pid).into())
    }

    /// Returns the process on the same node that a thread's pidfd refers to.
    pub(crate) fn process_of_descriptor(&self, thread: ThreadId, fd: i32) -> Option<ProcessId> {
        let Thread { process, node, .. } = self.threads[thread];
        let text = read_proc_text(format!("/proc/{}/fdinfo/{fd}", self.processes[process].pid)).ok()?;
        let pid = text.lines().find_map(|line| line.strip_prefix("Pid:\t")?.parse().ok())?;
        self.process_by_pid(node, pid)
    }
}
