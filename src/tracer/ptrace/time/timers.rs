//! Emulates the timers that send signals: `alarm`, `setitimer` and POSIX timers. See `timerfds.rs` for timerfds.

use std::io;

use rustix::io::Errno;

use crate::kernel::descriptors::WakeReason;
use crate::kernel::timers::{Expired, Notification, Timer, TimerId, TimerMode};
use crate::ptrace::blocking::waits::{ABSOLUTE, TimeFormat, microseconds};
use crate::ptrace::host::registers::{Call, calls};
use crate::ptrace::host::siginfo::SignalInfo;
use crate::ptrace::host::system;
use crate::ptrace::records::process::{Decision, ProcessId, Thread, ThreadId};
use crate::ptrace::{Tracer, ignore_no_such_thread};
use gossip_gloomers_runtime::time::Duration;

/// The offset of `it_value` in `struct itimerspec` and `struct itimerval`. It follows `it_interval`.
const VALUE_OFFSET: u64 = std::mem::offset_of!(libc::itimerspec, it_value) as u64;
/// The offsets of `sigev_signo`, `sigev_notify` and `sigev_notify_thread_id` in `struct sigevent`, which starts with
/// `sigev_value`.
const EVENT_SIGNAL_OFFSET: u64 = 8;
const EVENT_NOTIFY_OFFSET: u64 = 12;
const EVENT_THREAD_OFFSET: u64 = 16;

impl Tracer {
    /// Expires the timers that are due.
    pub(super) fn fire_timers(&mut self) -> io::Result<()> {
        let is_running = |node: usize| !self.nodes[node].paused;
        let expirations = self.timers.expire(self.now, &self.clocks, is_running);
        for expired in expirations {
            let node = &mut self.nodes[expired.timer.node];
            node.wake_reason.add(WakeReason::Activity);
            node.signaled = true;
            self.notify(expired)?;
        }
        Ok(())
    }

    /// Notifies a program that its timer has expired.
    fn notify(&mut self, expired: Expired) -> io::Result<()> {
        match expired.timer.notification {
            Notification::Nothing => {}
            Notification::Readable { .. } => self.make_readable(expired.id),
            Notification::Signal { process, thread, signal, value } => {
                let TimerId::Posix(_, number) = expired.id else {
                    // An alarm has neither a value nor an overrun count.
                    return self.send_timer_signal(process, thread, signal, SignalInfo::by_kernel());
                };
                // While an earlier signal of the timer is pending, an expiration only counts as an overrun.
                let is_overrun = expired.before > 0 && self.is_pending(process, signal);
                if !is_overrun {
                    self.timers.on_signal(expired.id, expired.before);
                    self.send_timer_signal(process, thread, signal, SignalInfo::by_timer(number, value))?;
                }
            }
        }
        Ok(())
    }

    /// Sends a signal to the thread with this virtual TID, or to the whole process if it has no such thread.
    fn send_timer_signal(
        &self,
        process: ProcessId,
        virtual_tid: Option<i32>,
        signal: i32,
        info: SignalInfo,
    ) -> io::Result<()> {
        let process = &self.processes[process];
        let mut threads = process.threads.iter().map(|thread| &self.threads[*thread]);
        let tid = threads.find(|thread| Some(thread.virtual_tid) == virtual_tid).map(|thread| thread.tid);
        system::send_signal(process.pid, tid, signal, &info.to_send(signal)).or_else(ignore_no_such_thread)
    }

    /// Records that a process has accepted a POSIX timer's signal, and returns the overrun count.
    pub(crate) fn accept_timer(&mut self, process: ProcessId, number: i32) -> i32 {
        let node_time = self.node_time(self.processes[process].node);
        self.timers.accept(process, number, node_time)
    }

    /// Stores the new state of a timer and schedules it.
    pub(super) fn arm(&mut self, id: TimerId, timer: Timer) {
        self.timers.arm(id, timer, &self.clocks);
    }

    /// Handles `alarm`, `setitimer` and `getitimer`.
    pub(crate) fn alarm_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        const REAL: u64 = libc::ITIMER_REAL as u64;
        let process = self.threads[thread].process;
        match (call.number, call.arguments) {
            (calls::SYS_alarm, [seconds, ..]) => return Ok(self.replace_alarm(process, seconds as u32)),
            (libc::SYS_setitimer, [REAL, new_address, old_address, ..]) => {
                self.exchange_alarm(process, new_address, old_address)?;
            }
            (libc::SYS_getitimer, [REAL, address, ..]) => {
                self.write_timer_setting(process, address, &self.current_alarm(process), TimeFormat::Timeval)?;
            }
            // The other timers count CPU time. They always read as disarmed, because computation takes no virtual time.
            (libc::SYS_setitimer, [_, _, old_address, ..]) => self.write_disarmed_setting(process, old_address)?,
            // The call is `getitimer`, for one of those timers.
            (_, [_, address, ..]) => self.write_disarmed_setting(process, address)?,
        }
        Ok(Decision::Return(0))
    }

    /// Writes the `struct itimerval` of a disarmed timer to the tracee, unless `address` is null.
    fn write_disarmed_setting(&self, process: ProcessId, address: u64) -> io::Result<()> {
        if address == 0 {
            return Ok(());
        }
        self.processes[process].memory.write(address, &[0; size_of::<libc::itimerval>()])
    }

    /// Handles `setitimer` for the real-time timer. Either pointer to a `struct itimerval` may be null.
    fn exchange_alarm(&mut self, process: ProcessId, new_address: u64, old_address: u64) -> io::Result<()> {
        if old_address != 0 {
            self.write_timer_setting(process, old_address, &self.current_alarm(process), TimeFormat::Timeval)?;
        }
        if new_address != 0 {
            let memory = &self.processes[process].memory;
            let read_timeval =
                |address| memory.read_pair(address).map(|(seconds, micros)| microseconds(seconds, micros));
            let interval = read_timeval(new_address)?;
            let delay = read_timeval(new_address + VALUE_OFFSET)?;
            self.set_alarm(process, delay, interval);
        }
        Ok(())
    }

    /// Handles `alarm`, which returns the seconds that were left of the previous alarm.
    fn replace_alarm(&mut self, process: ProcessId, seconds: u32) -> Decision {
        let left = self.current_alarm(process).left(self.node_time(self.processes[process].node));
        self.set_alarm(process, Duration::from_secs(seconds.into()), Duration::ZERO);

        // Round to the nearest second, but never to zero, which would mean that no alarm was set.
        let rounded = if left.subsec_millis() >= 500 { left.as_secs() + 1 } else { left.as_secs() };
        let seconds_left = if left.is_zero() { 0 } else { rounded.max(1) };
        Decision::Return(seconds_left.cast_signed())
    }

    /// Returns the timer that `alarm` and `setitimer` share.
    fn current_alarm(&self, process: ProcessId) -> Timer {
        self.timers.get(TimerId::Alarm(process)).unwrap_or_else(|| self.disarmed_alarm(process))
    }

    fn disarmed_alarm(&self, process: ProcessId) -> Timer {
        let notification = Notification::Signal { process, thread: None, signal: libc::SIGALRM, value: 0 };
        Timer::new(self.processes[process].node, notification, libc::CLOCK_MONOTONIC)
    }

    /// Makes a process's alarm expire after `delay`. A delay of zero disarms it.
    fn set_alarm(&mut self, process: ProcessId, delay: Duration, interval: Duration) {
        let alarm = self.disarmed_alarm(process);
        let due = if delay.is_zero() { None } else { Some(self.node_time(alarm.node) + delay) };
        self.arm(TimerId::Alarm(process), alarm.set(due, interval, TimerMode::Relative));
    }

    /// Handles the system calls for POSIX timers.
    pub(crate) fn timer_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        if call.number == libc::SYS_timer_create {
            return self.make_timer(thread, call);
        }

        let process = self.threads[thread].process;
        let id = TimerId::Posix(process, call.arguments[0] as i32);
        let Some(timer) = self.timers.get(id) else { return Ok(Decision::failure(Errno::INVAL)) };
        match call.number {
            libc::SYS_timer_settime => {
                let updated = self.exchange_timer_setting(thread, call, timer)?;
                self.arm(id, updated);
            }
            libc::SYS_timer_gettime => {
                let [_, setting_address, ..] = call.arguments;
                self.write_timer_setting(process, setting_address, &timer, TimeFormat::Timespec)?;
            }
            libc::SYS_timer_getoverrun => return Ok(Decision::Return(timer.overrun.into())),
            // The call is `timer_delete`.
            _ => self.timers.forget(id),
        }
        Ok(Decision::Return(0))
    }

    /// Handles `timer_create`.
    fn make_timer(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [clock, event_address, id_address, ..] = call.arguments;
        let Some(id) = self.timers.free_posix_id(process) else { return Ok(Decision::failure(Errno::AGAIN)) };
        let notification = if event_address == 0 {
            // This is the default that timer_create(2) specifies.
            Notification::Signal { process, thread: None, signal: libc::SIGALRM, value: id.cast_unsigned().into() }
        } else {
            self.read_sigevent(process, event_address)?
        };

        self.processes[process].memory.write(id_address, &id.to_ne_bytes())?;
        self.arm(TimerId::Posix(process, id), Timer::new(node, notification, clock as i32));
        Ok(Decision::Return(0))
    }

    /// Reads a `struct sigevent` from the tracee.
    fn read_sigevent(&self, process: ProcessId, address: u64) -> io::Result<Notification> {
        let memory = &self.processes[process].memory;
        let value = memory.read_u64(address)?;
        let signal = memory.read_u32(address + EVENT_SIGNAL_OFFSET)?.cast_signed();
        let method = memory.read_u32(address + EVENT_NOTIFY_OFFSET)?.cast_signed();
        let virtual_tid = memory.read_u32(address + EVENT_THREAD_OFFSET)?.cast_signed();

        Ok(match method {
            libc::SIGEV_NONE => Notification::Nothing,
            libc::SIGEV_THREAD_ID => Notification::Signal { process, thread: Some(virtual_tid), signal, value },
            _ => Notification::Signal { process, thread: None, signal, value },
        })
    }

    /// Returns `timer` with the setting that `timer_settime` or `timerfd_settime` passes. Writes the old setting to the
    /// tracee if the call asks for it.
    pub(super) fn exchange_timer_setting(&self, thread: ThreadId, call: &Call, timer: Timer) -> io::Result<Timer> {
        let [_, flags, new_address, old_address, ..] = call.arguments;
        // The new setting is read first, because both addresses may be the same.
        let updated = self.read_timer_setting(thread, new_address, flags, timer)?;
        if old_address != 0 {
            self.write_timer_setting(self.threads[thread].process, old_address, &timer, TimeFormat::Timespec)?;
        }
        Ok(updated)
    }

    /// Returns `timer` with the setting in the `struct itimerspec` at `address`.
    fn read_timer_setting(&self, thread: ThreadId, address: u64, flags: u64, timer: Timer) -> io::Result<Timer> {
        let memory = &self.processes[self.threads[thread].process].memory;
        let (seconds, nanos) = memory.read_pair(address)?;
        // A field that does not fit, such as a negative one, counts as zero.
        let interval = Duration::new(seconds.try_into().unwrap_or(0), nanos.try_into().unwrap_or(0));

        let value_address = address + VALUE_OFFSET;
        let disarms = memory.read_pair(value_address)? == (0, 0);
        let mode = if flags & ABSOLUTE == 0 { TimerMode::Relative } else { TimerMode::Absolute };
        let due = if disarms {
            None
        } else if mode == TimerMode::Absolute {
            self.read_absolute_time(thread, value_address, timer.clock)?
        } else {
            self.read_relative_time(thread, value_address)?
        };
        Ok(timer.set(due, interval, mode))
    }

    /// Writes a timer's interval and remaining time to the tracee.
    pub(super) fn write_timer_setting(
        &self,
        process: ProcessId,
        address: u64,
        timer: &Timer,
        format: TimeFormat,
    ) -> io::Result<()> {
        let memory = &self.processes[process].memory;
        let left = timer.left(self.node_time(timer.node));
        memory.write_pair(address, format.encode(timer.interval))?;
        memory.write_pair(address + VALUE_OFFSET, format.encode(left))
    }
}
