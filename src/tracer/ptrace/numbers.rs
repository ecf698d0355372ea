//! Numbers of processes and threads in system calls. Programs know virtual ones, and none of these reaches the kernel,
//! for which they are those of strangers.

use std::io;

use libc::pid_t;

use super::Tracer;
use super::process::{AtExit, Decision, Place, ProcessId, ProcessState, Thread, ThreadId};
use super::registers::{Call, calls};

/// Commands of `fcntl` for who gets the signals of a descriptor, and for who holds a lock.
const GET_LOCK: i32 = libc::F_GETLK;
const SET_OWNER: i32 = 8;
const GET_OWNER: i32 = 9;
const SET_OWNER_EX: i32 = 15;
const GET_OWNER_EX: i32 = 16;
/// All of these: `fcntl` stops for no other.
pub(super) const COMMANDS: [i32; 5] = [GET_LOCK, SET_OWNER, GET_OWNER, SET_OWNER_EX, GET_OWNER_EX];
/// Where `struct flock` and `struct f_owner_ex` have the number.
const OF_LOCK: u64 = 24;
const OF_OWNER: u64 = 4;
/// `F_OWNER_PGRP`: the number is that of a group.
const GROUP: u32 = 2;

/// Whose number an argument is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Whose {
    Thread,
    Group,
    User,
}

/// What `getpriority` and `setpriority` are about; C libraries disagree on the type.
const PRIO_PROCESS: u32 = 0;
const PRIO_PGRP: u32 = 1;

impl Tracer {
    /// Calls that tell numbers or take them; all others run.
    pub(super) fn number_call(&self, thread: ThreadId, call: &Call) -> Decision {
        let Thread { process, virtual_tid, .. } = self.threads[thread];
        match call.number {
            libc::SYS_getpid => Decision::Return(self.processes[process].virtual_pid.into()),
            libc::SYS_gettid => Decision::Return(virtual_tid.into()),
            // The kernel has to know the address; only the result is changed.
            libc::SYS_set_tid_address => Decision::PassUntilExit(AtExit::Started(virtual_tid), None),
            libc::SYS_getppid => Decision::Return(self.parent_of(thread).into()),
            calls::SYS_getpgrp | libc::SYS_getpgid | libc::SYS_getsid | libc::SYS_setpgid | libc::SYS_setsid => {
                self.group_call(thread, call)
            }
            libc::SYS_prlimit64
            | libc::SYS_pidfd_open
            | libc::SYS_getpriority
            | libc::SYS_setpriority
            | libc::SYS_ioprio_get
            | libc::SYS_ioprio_set
            | libc::SYS_sched_getparam
            | libc::SYS_sched_setparam
            | libc::SYS_sched_getscheduler
            | libc::SYS_sched_setscheduler
            | libc::SYS_sched_rr_get_interval
            | libc::SYS_sched_getattr
            | libc::SYS_sched_setattr
            | libc::SYS_process_vm_readv
            | libc::SYS_process_vm_writev
            | libc::SYS_get_robust_list
            | libc::SYS_move_pages
            | libc::SYS_migrate_pages => self.call_about(thread, call),
            _ => Decision::Pass,
        }
    }

    /// Calls about one thread, process or group, whose number is an argument.
    fn call_about(&self, thread: ThreadId, call: &Call) -> Decision {
        let node = self.threads[thread].node;
        let [kind, second, ..] = call.arguments;
        // The kinds of `ioprio_set` count from one, and those of `setpriority` from zero.
        let kind_of = match call.number {
            libc::SYS_getpriority | libc::SYS_setpriority => Some(kind as u32),
            libc::SYS_ioprio_get | libc::SYS_ioprio_set => Some((kind as u32).wrapping_sub(1)),
            _ => None,
        };
        let (index, whose) = match kind_of {
            None => (0, Whose::Thread),
            Some(PRIO_PROCESS) => (1, Whose::Thread),
            Some(PRIO_PGRP) => (1, Whose::Group),
            Some(_) => (1, Whose::User),
        };
        let number = if index == 1 { second } else { kind }.cast_signed() as pid_t;
        let real = match whose {
            // A user has processes that are not of this node.
            Whose::User if matches!(call.number, libc::SYS_setpriority | libc::SYS_ioprio_set) => {
                return Decision::Return(-i64::from(libc::EPERM));
            }
            Whose::User => return Decision::Pass,
            _ if number == 0 => return Decision::Pass,
            Whose::Thread => self.real_number(node, number),
            Whose::Group => self.process_by_virtual_pid(node, number).map(|leader| self.processes[leader].pid),
        };
        real.map_or(Decision::Return(-i64::from(libc::ESRCH)), |real| {
            Decision::PassUntilExit(AtExit::Nothing, Some((index, real.cast_unsigned().into())))
        })
    }

    /// The real number of the thread or process of a node with this virtual number.
    pub(super) fn real_number(&self, node: usize, number: pid_t) -> Option<pid_t> {
        let process = self.process_by_virtual_pid(node, number).map(|process| self.processes[process].pid);
        process.or_else(|| {
            let threads = self.threads_of(node).into_iter().map(|thread| &self.threads[thread]);
            threads.into_iter().find(|thread| thread.virtual_tid == number).map(|thread| thread.tid)
        })
    }

    /// The virtual number of the thread or process of a node with this real number, which is below zero for a group;
    /// any other number remains.
    fn virtual_number(&self, node: usize, number: pid_t) -> pid_t {
        let real = number.saturating_abs();
        let process = self.process_by_pid(node, real).map(|process| self.processes[process].virtual_pid);
        let thread = || self.by_tid.get(&real).map(|thread| &self.threads[*thread]).filter(|found| found.node == node);
        let found = process.or_else(|| thread().map(|thread| thread.virtual_tid)).unwrap_or(real);
        if number < 0 { -found } else { found }
    }

    /// A call has returned a real number, or written it: makes it virtual. Returns the result.
    pub(super) fn make_virtual(&self, thread: ThreadId, place: Place, result: i64) -> io::Result<i64> {
        let Thread { process, node, .. } = self.threads[thread];
        match place {
            Place::Result => Ok(self.virtual_number(node, result as pid_t).into()),
            Place::Memory(address) => {
                let number = self.processes[process].memory.read_u32(address)?.cast_signed();
                let number = self.virtual_number(node, number);
                self.processes[process].memory.write(address, &number.to_ne_bytes())?;
                Ok(result)
            }
        }
    }

    /// `fcntl`, some of whose commands have numbers.
    pub(super) fn fcntl_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [_, command, argument, ..] = call.arguments;
        let no_such = Ok(Decision::Return(-i64::from(libc::ESRCH)));
        let at_exit = match command as i32 {
            SET_OWNER if argument as i32 != 0 => {
                let number = argument.cast_signed() as pid_t;
                let Some(real) = self.real_number(node, number.saturating_abs()) else { return no_such };
                self.nodes[node].owns_descriptors = true;
                let real = i64::from(if number < 0 { -real } else { real }).cast_unsigned();
                return Ok(Decision::PassUntilExit(AtExit::Nothing, Some((2, real))));
            }
            SET_OWNER_EX => {
                let memory = &self.processes[process].memory;
                let number = memory.read_u32(argument + OF_OWNER)?.cast_signed();
                let found = match memory.read_u32(argument)? {
                    GROUP => self.process_by_virtual_pid(node, number).map(|leader| self.processes[leader].pid),
                    _ => self.real_number(node, number),
                };
                let Some(real) = found else { return no_such };
                memory.write(argument + OF_OWNER, &real.to_ne_bytes())?;
                self.nodes[node].owns_descriptors = true;
                AtExit::Numbered(Place::Memory(argument + OF_OWNER))
            }
            GET_OWNER => AtExit::Numbered(Place::Result),
            GET_OWNER_EX => AtExit::Numbered(Place::Memory(argument + OF_OWNER)),
            GET_LOCK => AtExit::Numbered(Place::Memory(argument + OF_LOCK)),
            _ => return Ok(Decision::Pass),
        };
        Ok(Decision::PassUntilExit(at_exit, None))
    }

    /// The number of a thread's parent, or 1 if that is not of this node.
    pub(super) fn parent_of(&self, thread: ThreadId) -> i32 {
        let parent = self.processes[self.threads[thread].process].parent;
        let parent = parent.map(|parent| &self.processes[parent]).filter(|parent| parent.state == ProcessState::Alive);
        parent.map_or(1, |parent| parent.virtual_pid)
    }

    /// Process groups and sessions: the virtual number of the leader, or 1 if that is not of this node.
    pub(super) fn group_call(&self, thread: ThreadId, call: &Call) -> Decision {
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
            // A shell puts its jobs into groups, which matters only on a terminal.
            _ if wanted != process || call.arguments[1] != 0 => return Decision::Return(0),
            // Its own number, which the kernel would not know.
            _ => return Decision::PassUntilExit(AtExit::Nothing, Some((0, 0))),
        };
        let leader = leader.ok().and_then(|leader| self.process_by_pid(node, leader.as_raw_pid()));
        Decision::Return(leader.map_or(1, |leader| self.processes[leader].virtual_pid).into())
    }

    /// The process of a node to which a pidfd of one of its threads refers.
    pub(super) fn process_of_descriptor(&self, thread: ThreadId, number: i32) -> Option<ProcessId> {
        let Thread { process, node, .. } = self.threads[thread];
        let text = std::fs::read_to_string(format!("/proc/{}/fdinfo/{number}", self.processes[process].pid)).ok()?;
        let pid = text.lines().find_map(|line| line.strip_prefix("Pid:\t")?.parse().ok())?;
        self.process_by_pid(node, pid)
    }
}
