//! Emulates the timers that send signals: `alarm`, `setitimer` and POSIX timers. See `timerfds.rs` for timerfds.

use std::io;

use super::process::{Decision, ProcessId, Thread, ThreadId};
use super::registers::{Call, calls};
use super::siginfo::SignalInfo;
use super::system;
use super::waits::microseconds;
use super::{Tracer, ignore_no_such_thread};
use crate::kernel::descriptors::WakeReason;
use crate::kernel::timers::{Expired, Notification, Timer, TimerId};
use gossip_gloomers_runtime::time::Duration;

/// `TFD_TIMER_ABSTIME` and `TIMER_ABSTIME`.
const ABSOLUTE: u64 = 1;

impl Tracer {
    /// Expires the timers that are due.
    pub(super) fn fire_timers(&mut self) -> io::Result<()> {
        let nodes = &self.nodes;
        for expired in self.timers.expire(self.now, &self.clocks, |node| !nodes[node].paused) {
            let state = &mut self.nodes[expired.timer.node];
            state.wake_reason.add(WakeReason::Activity);
            state.signaled = true;
            self.notify(expired)?;
        }
        Ok(())
    }

    /// Notifies a program that its timer has expired.
    fn notify(&mut self, Expired { id, timer, before }: Expired) -> io::Result<()> {
        let (process, thread, signal, value) = match timer.notification {
            Notification::Nothing => return Ok(()),
            Notification::Readable { .. } => {
                self.make_readable(id);
                return Ok(());
            }
            Notification::Signal { process, thread, signal, value } => (process, thread, signal, value),
        };
        let info = if let TimerId::Posix(_, number) = id {
            if before > 0 && self.is_pending(process, signal) {
                return Ok(());
            }
            self.timers.on_signal(id, before);
            SignalInfo::by_timer(number, value)
        } else {
            SignalInfo::by_kernel()
        };
        let threads = self.processes[process].threads.iter().map(|thread| &self.threads[*thread]);
        let target = threads.into_iter().find(|other| Some(other.virtual_tid) == thread).map(|other| other.tid);
        let sent = system::send_signal(self.processes[process].pid, target, signal, &info.to_send(signal).0);
        sent.or_else(ignore_no_such_thread)
    }

    /// Records that a process has accepted a POSIX timer's signal, and returns the overrun count.
    pub(super) fn accept_timer(&mut self, process: ProcessId, number: i32) -> i32 {
        let node_time = self.node_time(self.processes[process].node);
        self.timers.accept(process, number, node_time)
    }

    /// Stores the new state of a timer and schedules it.
    pub(super) fn arm(&mut self, id: TimerId, timer: Timer) {
        self.timers.arm(id, timer, &self.clocks);
    }

    /// Handles `alarm`, `setitimer` and `getitimer`.
    pub(super) fn alarm_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [first, second, third, ..] = call.arguments;
        let node_time = self.node_time(node);
        let id = TimerId::Alarm(process);
        let notification = Notification::Signal { process, thread: None, signal: libc::SIGALRM, value: 0 };
        let new = Timer::new(node, notification, libc::CLOCK_MONOTONIC);
        let timer = self.timers.get(id).unwrap_or(new);
        let result = match call.number {
            calls::SYS_alarm => {
                let left = timer.left(node_time);
                let due = (first as u32 != 0).then(|| node_time + Duration::from_secs(first & 0xffff_ffff));
                self.arm(id, new.set(due, Duration::ZERO, false));
                // Round to the nearest second, but never to zero, which would mean that no alarm was set.
                let more = left.subsec_millis() >= 500 || left.as_secs() == 0 && !left.is_zero();
                left.as_secs() + u64::from(more)
            }
            // CPU-time timers are never armed, because computation takes no virtual time.
            libc::SYS_setitimer | libc::SYS_getitimer if first != 0 => {
                let address = if call.number == libc::SYS_setitimer { third } else { second };
                if address != 0 {
                    self.processes[process].memory.write(address, &[0; 32])?;
                }
                0
            }
            libc::SYS_setitimer => {
                if third != 0 {
                    self.write_times(process, third, &timer, 1_000)?;
                }
                if second != 0 {
                    let memory = &self.processes[process].memory;
                    let duration = |at| memory.read_pair(at).map(|(seconds, micros)| microseconds(seconds, micros));
                    let (interval, value) = (duration(second)?, duration(second + 16)?);
                    let due = (!value.is_zero()).then(|| node_time + value);
                    self.arm(id, new.set(due, interval, false));
                }
                0
            }
            _ => {
                self.write_times(process, second, &timer, 1_000)?;
                0
            }
        };
        Ok(Decision::Return(result.cast_signed()))
    }

    /// Handles the system calls for POSIX timers.
    pub(super) fn timer_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let process = self.threads[thread].process;
        let [first, second, third, fourth, ..] = call.arguments;
        if call.number == libc::SYS_timer_create {
            return self.make_timer(thread, call);
        }
        let id = TimerId::Posix(process, first as i32);
        let Some(timer) = self.timers.get(id) else {
            return Ok(Decision::Return(-i64::from(libc::EINVAL)));
        };
        match call.number {
            libc::SYS_timer_settime => {
                let set = self.read_times(thread, third, second, timer)?;
                if fourth != 0 {
                    self.write_times(process, fourth, &timer, 1)?;
                }
                self.arm(id, set);
            }
            libc::SYS_timer_gettime => self.write_times(process, second, &timer, 1)?,
            libc::SYS_timer_getoverrun => return Ok(Decision::Return(timer.overrun.into())),
            _ => self.timers.forget(id),
        }
        Ok(Decision::Return(0))
    }

    /// Handles `timer_create`.
    fn make_timer(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [clock, event, place, ..] = call.arguments;
        let Some(number) = self.timers.free_posix_id(process) else {
            return Ok(Decision::Return(-i64::from(libc::EAGAIN)));
        };
        let memory = &self.processes[process].memory;
        let (value, signal, kind, target) = if event == 0 {
            (number.cast_unsigned().into(), libc::SIGALRM, libc::SIGEV_SIGNAL, 0)
        } else {
            let field = |at| memory.read_u32(event + at).map(u32::cast_signed);
            (memory.read_u64(event)?, field(8)?, field(12)?, field(16)?)
        };
        let thread = (kind == libc::SIGEV_THREAD_ID).then_some(target);
        let notification = match kind {
            libc::SIGEV_NONE => Notification::Nothing,
            _ => Notification::Signal { process, thread, signal, value },
        };
        memory.write(place, &number.to_ne_bytes())?;
        self.arm(TimerId::Posix(process, number), Timer::new(node, notification, clock as i32));
        Ok(Decision::Return(0))
    }

    /// Reads an `itimerspec` from the tracee, and returns `timer` with that setting.
    pub(super) fn read_times(&self, thread: ThreadId, at: u64, flags: u64, timer: Timer) -> io::Result<Timer> {
        let process = self.threads[thread].process;
        let (seconds, nanos) = self.processes[process].memory.read_pair(at)?;
        let interval = Duration::new(seconds.try_into().unwrap_or(0), nanos.try_into().unwrap_or(0));
        let is_off = self.processes[process].memory.read_pair(at + 16)? == (0, 0);
        let due = if is_off {
            None
        } else if flags & ABSOLUTE == 0 {
            self.read_relative_time(thread, at + 16)?
        } else {
            self.read_absolute_time(thread, at + 16, timer.clock)?
        };
        Ok(timer.set(due, interval, flags & ABSOLUTE != 0))
    }

    /// Writes a timer's interval and remaining time to the tracee. Fractions of a second are in units of `unit`
    /// nanoseconds.
    pub(super) fn write_times(&self, process: ProcessId, at: u64, timer: &Timer, unit: u32) -> io::Result<()> {
        let memory = &self.processes[process].memory;
        let left = timer.left(self.node_time(timer.node));
        for (at, time) in [(at, timer.interval), (at + 16, left)] {
            memory.write_pair(at, (time.as_secs().cast_signed(), (time.subsec_nanos() / unit).into()))?;
        }
        Ok(())
    }
}
