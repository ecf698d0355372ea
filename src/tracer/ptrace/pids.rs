//! Translates PIDs and TIDs in system calls. Programs see virtual IDs, which must never reach the kernel because they
//! could refer to unrelated processes.

#![expect(clippy::unnecessary_wraps, reason = "all handlers in the table of system calls have one type")]

use std::io;

use libc::pid_t;

use super::Tracer;
use super::process::{AtExit, Decision, PidLocation, ProcessId, ProcessState, Thread, ThreadId};
use super::registers::{Call, calls};

/// The `fcntl` commands that involve a PID. The PID identifies a lock holder or the recipient of a file descriptor's
/// signals.
const F_GETLK: u32 = libc::F_GETLK as u32;
const F_OFD_GETLK: u32 = libc::F_OFD_GETLK as u32;
const F_SETOWN: u32 = 8;
const F_GETOWN: u32 = 9;
const F_SETOWN_EX: u32 = 15;
const F_GETOWN_EX: u32 = 16;
/// The only `fcntl` commands that are trapped.
pub(super) const COMMANDS: [u32; 6] = [F_GETLK, F_OFD_GETLK, F_SETOWN, F_GETOWN, F_SETOWN_EX, F_GETOWN_EX];
/// The offsets of the PID in `struct flock` and `struct f_owner_ex`.
const FLOCK_PID_OFFSET: u64 = 24;
const OWNER_PID_OFFSET: u64 = 4;
/// `F_OWNER_PGRP`: the owner is a process group.
const F_OWNER_PGRP: u32 = 2;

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

/// The ID of a CPU clock is the complement of a PID or TID, followed by this many bits for the kind of clock.
const CLOCK_KIND_BITS: u32 = 3;
const CLOCK_KIND_MASK: i32 = (1 << CLOCK_KIND_BITS) - 1;
/// The kind of clock whose ID contains a file descriptor instead (`CLOCKFD`).
const DEVICE_CLOCK: i32 = 3;

/// Returns the PID or TID that the ID of a clock contains, if any.
pub(super) fn owner_of_clock(clock: i32) -> Option<pid_t> {
    Some(!clock >> CLOCK_KIND_BITS).filter(|owner| *owner > 0 && clock & CLOCK_KIND_MASK != DEVICE_CLOCK)
}

impl Tracer {
    /// Handles `getpid`, `gettid` and `getppid`.
    pub(super) fn on_own_id(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, virtual_tid, .. } = self.threads[thread];
        let id = match call.number {
            libc::SYS_getpid => self.processes[process].virtual_pid,
            libc::SYS_gettid => virtual_tid,
            _ => self.parent_of(thread),
        };
        Ok(Decision::Return(id.into()))
    }

    /// Handles `set_tid_address`. The kernel needs the address, so the call runs and only its result is replaced.
    pub(super) fn on_set_tid_address(&mut self, thread: ThreadId, _: &Call) -> io::Result<Decision> {
        let Thread { process, virtual_tid, .. } = self.threads[thread];
        // The C library makes this call after all libraries are loaded and before their code runs.
        self.replace_loaded_device(process);
        Ok(Decision::PassUntilExit(AtExit::Started(virtual_tid), None))
    }

    /// Handles the system calls that take the ID of one thread, process or process group.
    pub(super) fn on_call_with_id(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        Ok(self.call_with_id(thread, call))
    }

    fn call_with_id(&self, thread: ThreadId, call: &Call) -> Decision {
        let node = self.threads[thread].node;
        let [kind, second, ..] = call.arguments;
        // The `which` values of `ioprio_set` start at one, and those of `setpriority` at zero.
        let kind_of = match call.number {
            libc::SYS_getpriority | libc::SYS_setpriority => Some(kind as u32),
            libc::SYS_ioprio_get | libc::SYS_ioprio_set => Some((kind as u32).wrapping_sub(1)),
            _ => None,
        };
        let (index, id_kind) = match kind_of {
            None => (0, IdKind::Thread),
            Some(PRIO_PROCESS) => (1, IdKind::Thread),
            Some(PRIO_PGRP) => (1, IdKind::Group),
            Some(_) => (1, IdKind::User),
        };
        let number = if index == 1 { second } else { kind }.cast_signed() as pid_t;
        let real = match id_kind {
            // Changing the priority for a whole user would affect processes outside this node.
            IdKind::User if matches!(call.number, libc::SYS_setpriority | libc::SYS_ioprio_set) => {
                return Decision::Return(-i64::from(libc::EPERM));
            }
            IdKind::User => return Decision::Pass,
            _ if number == 0 => return Decision::Pass,
            IdKind::Thread => self.real_id(node, number),
            IdKind::Group => self.process_by_virtual_pid(node, number).map(|leader| self.processes[leader].pid),
        };
        real.map_or(Decision::Return(-i64::from(libc::ESRCH)), |real| {
            Decision::PassUntilExit(AtExit::Nothing, Some((index, real.cast_unsigned().into())))
        })
    }

    /// Refuses a call on the CPU clock of a process or thread that the node does not have.
    pub(super) fn unknown_clock(&mut self, thread: ThreadId, call: &Call) -> io::Result<Option<Decision>> {
        let owner = owner_of_clock(call.arguments[0] as i32);
        let is_unknown = owner.is_some_and(|owner| self.real_id(self.threads[thread].node, owner).is_none());
        Ok(is_unknown.then(|| Decision::Return(-i64::from(libc::EINVAL))))
    }

    /// Handles `clock_getres` of a CPU clock.
    pub(super) fn on_clock_resolution(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let clock = call.arguments[0] as i32;
        let real = owner_of_clock(clock).and_then(|owner| self.real_id(self.threads[thread].node, owner));
        Ok(real.map_or(Decision::Pass, |real| {
            let clock = (!real << CLOCK_KIND_BITS) | (clock & CLOCK_KIND_MASK);
            Decision::PassUntilExit(AtExit::Nothing, Some((0, i64::from(clock).cast_unsigned())))
        }))
    }

    /// Handles `getsockopt` of a real socket. The value of `SO_PEERCRED` starts with a PID.
    pub(super) fn real_option_call(&self, thread: ThreadId, call: &Call) -> Decision {
        let [_, level, name, value, length, _] = call.arguments;
        let memory = &self.processes[self.threads[thread].process].memory;
        let has_pid = (level as i32, name as i32) == (libc::SOL_SOCKET, libc::SO_PEERCRED)
            && memory.read_u32(length).is_ok_and(|length| length as usize >= size_of::<pid_t>())
            && memory.read_u32(value).is_ok();
        if has_pid {
            Decision::PassUntilExit(AtExit::TranslatePid(PidLocation::Memory(value)), None)
        } else {
            Decision::Pass
        }
    }

    /// Handles `capget` and `capset`, whose header holds a version and a TID.
    pub(super) fn capability_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let (memory, address) = (&self.processes[process].memory, call.arguments[0].wrapping_add(4));
        let number = memory.read_u32(address)?.cast_signed();
        if number <= 0 {
            return Ok(Decision::Pass);
        }
        let Some(real) = self.real_id(node, number) else {
            let error = if call.number == libc::SYS_capset { libc::EPERM } else { libc::ESRCH };
            return Ok(Decision::Return(-i64::from(error)));
        };
        memory.write(address, &real.to_ne_bytes())?;
        Ok(Decision::PassUntilExit(AtExit::TranslatePid(PidLocation::Memory(address)), None))
    }

    /// Translates a virtual PID or TID on a node to the real one.
    pub(super) fn real_id(&self, node: usize, number: pid_t) -> Option<pid_t> {
        let process = self.process_by_virtual_pid(node, number).map(|process| self.processes[process].pid);
        process.or_else(|| {
            let threads = self.threads_of(node).into_iter().map(|thread| &self.threads[thread]);
            threads.into_iter().find(|thread| thread.virtual_tid == number).map(|thread| thread.tid)
        })
    }

    /// Translates a real PID or TID on a node to the virtual one. A negative ID denotes a process group. Unknown IDs
    /// are returned unchanged.
    pub(super) fn virtual_id(&self, node: usize, number: pid_t) -> pid_t {
        let real = number.saturating_abs();
        let process = self.process_by_pid(node, real).map(|process| self.processes[process].virtual_pid);
        let thread = || self.by_tid.get(&real).map(|thread| &self.threads[*thread]).filter(|found| found.node == node);
        let found = process.or_else(|| thread().map(|thread| thread.virtual_tid)).unwrap_or(real);
        if number < 0 { -found } else { found }
    }

    /// Translates the real PID that a call has returned or written to memory. Returns the call's new result.
    pub(super) fn make_virtual(&self, thread: ThreadId, place: PidLocation, result: i64) -> io::Result<i64> {
        let Thread { process, node, .. } = self.threads[thread];
        match place {
            PidLocation::Result => Ok(self.virtual_id(node, result as pid_t).into()),
            PidLocation::Memory(address) => {
                let number = self.processes[process].memory.read_u32(address)?.cast_signed();
                // A socket's peer or a lock's holder may have exited, or may belong to another node.
                let is_thread = self.by_tid.get(&number).is_some_and(|thread| self.threads[*thread].node == node);
                let other = self.processes.iter().rfind(|other| other.pid == number).filter(|_| !is_thread);
                let number = other.map_or_else(|| self.virtual_id(node, number), |other| other.virtual_pid);
                self.processes[process].memory.write(address, &number.to_ne_bytes())?;
                Ok(result)
            }
        }
    }

    /// Handles the `fcntl` commands that involve a PID.
    pub(super) fn fcntl_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [_, command, argument, ..] = call.arguments;
        let no_such = Ok(Decision::Return(-i64::from(libc::ESRCH)));
        let at_exit = match command as u32 {
            F_SETOWN if argument as i32 != 0 => {
                let number = argument.cast_signed() as pid_t;
                let Some(real) = self.real_id(node, number.saturating_abs()) else { return no_such };
                self.nodes[node].owns_descriptors = true;
                let real = i64::from(if number < 0 { -real } else { real }).cast_unsigned();
                return Ok(Decision::PassUntilExit(AtExit::Nothing, Some((2, real))));
            }
            F_SETOWN_EX => {
                let memory = &self.processes[process].memory;
                let number = memory.read_u32(argument.wrapping_add(OWNER_PID_OFFSET))?.cast_signed();
                let found = match memory.read_u32(argument)? {
                    F_OWNER_PGRP => self.process_by_virtual_pid(node, number).map(|leader| self.processes[leader].pid),
                    _ => self.real_id(node, number),
                };
                let Some(real) = found else { return no_such };
                memory.write(argument + OWNER_PID_OFFSET, &real.to_ne_bytes())?;
                self.nodes[node].owns_descriptors = true;
                AtExit::TranslatePid(PidLocation::Memory(argument + OWNER_PID_OFFSET))
            }
            F_GETOWN => AtExit::TranslatePid(PidLocation::Result),
            F_GETOWN_EX => AtExit::TranslatePid(PidLocation::Memory(argument.wrapping_add(OWNER_PID_OFFSET))),
            F_GETLK | F_OFD_GETLK => AtExit::TranslatePid(PidLocation::Memory(argument.wrapping_add(FLOCK_PID_OFFSET))),
            _ => return Ok(Decision::Pass),
        };
        Ok(Decision::PassUntilExit(at_exit, None))
    }

    /// Returns the virtual PID of a thread's parent process, or 1 if the parent has exited or is outside the node.
    pub(super) fn parent_of(&self, thread: ThreadId) -> i32 {
        let parent = self.processes[self.threads[thread].process].parent;
        let parent = parent.map(|parent| &self.processes[parent]).filter(|parent| parent.state == ProcessState::Alive);
        parent.map_or(1, |parent| parent.virtual_pid)
    }

    /// Handles the system calls for process groups and sessions. A leader outside the node is reported as PID 1.
    pub(super) fn group_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        Ok(self.decide_group_call(thread, call))
    }

    fn decide_group_call(&self, thread: ThreadId, call: &Call) -> Decision {
        let Thread { node, process, .. } = self.threads[thread];
        let wanted = match (call.number, call.arguments[0].cast_signed() as i32) {
            (calls::SYS_getpgrp | libc::SYS_setsid, _) | (_, 0) => Some(process),
            (_, number) => self.process_by_virtual_pid(node, number),
        };
        let Some(wanted) = wanted else { return Decision::Return(-i64::from(libc::ESRCH)) };
        let pid = rustix::process::Pid::from_raw(self.processes[wanted].pid);
        let leader = match call.number {
            calls::SYS_getpgrp | libc::SYS_getpgid => rustix::process::getpgid(pid),
            libc::SYS_getsid => rustix::process::getsid(pid),
            libc::SYS_setsid => {
                return Decision::PassUntilExit(AtExit::Started(self.processes[process].virtual_pid), None);
            }
            // Shells move their jobs into process groups, but that matters only on a terminal, so the call is skipped.
            _ if wanted != process || call.arguments[1] != 0 => return Decision::Return(0),
            // The process may have passed its own virtual PID, which the kernel does not know. Pass zero instead, which
            // also means the calling process.
            _ => return Decision::PassUntilExit(AtExit::Nothing, Some((0, 0))),
        };
        let leader = leader.ok().and_then(|leader| self.process_by_pid(node, leader.as_raw_pid()));
        Decision::Return(leader.map_or(1, |leader| self.processes[leader].virtual_pid).into())
    }

    /// Returns the process on the same node that a thread's pidfd refers to.
    pub(super) fn process_of_descriptor(&self, thread: ThreadId, number: i32) -> Option<ProcessId> {
        let Thread { process, node, .. } = self.threads[thread];
        let text = std::fs::read_to_string(format!("/proc/{}/fdinfo/{number}", self.processes[process].pid)).ok()?;
        let pid = text.lines().find_map(|line| line.strip_prefix("Pid:\t")?.parse().ok())?;
        self.process_by_pid(node, pid)
    }
}
