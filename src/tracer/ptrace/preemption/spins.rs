//! Tells a thread that spins, while it waits for another thread, from one that computes.
//!
//! Both run for a long time without a system call. A spinning thread has to be interrupted, at a moment that depends on
//! real time. A computing thread is better left alone, because the run then stays exact. The tracer single-steps the
//! thread for a while, which the program cannot notice. If the registers go through the same values twice in a row, the
//! thread is making no progress.

use std::io;

use libc::c_int;

use crate::ptrace::events::await_status;
use crate::ptrace::host::memory::Memory;
use crate::ptrace::host::registers::{Call, on_step};
use crate::ptrace::host::system::{self, INTERRUPTED, Registers, STEPPED, TRAPPED, Until};
use crate::ptrace::records::process::{Thread, ThreadId};
use crate::ptrace::{Tracer, ignore_no_such_thread};

/// The maximum number of instructions in a loop that is recognized as spinning. A loop of a few lines of Python takes
/// up to about a thousand.
const MAX_PERIOD: usize = 2_000;

/// The result of examining a running thread.
pub(crate) enum Activity {
    /// The thread spins, and is now stopped.
    Spins,
    /// The thread makes progress, and is now stopped.
    Computes,
    /// The thread has meanwhile stopped for another reason, with this wait status.
    Stopped(c_int),
    /// The thread no longer exists under its ID.
    Gone,
}

impl Tracer {
    /// Stops a running thread, and finds out whether it spins. Without `may_step`, it is assumed to compute.
    pub(super) fn examine(&mut self, thread: ThreadId, may_step: bool) -> io::Result<Activity> {
        let Thread { tid, process, .. } = self.threads[thread];
        match self.stop_for_examination(thread)? {
            Some(INTERRUPTED) => {
                let registers = Call::read_outside_call(tid)?;
                let memory = &self.processes[process].memory;
                if may_step { detect_spin(tid, &registers, memory) } else { Ok(Activity::Computes) }
            }
            Some(status) => {
                // `SIGSTOP` is still pending, and is ignored when it arrives. After a breakpoint, however, the thread
                // may be single-stepped, and the signal has to preempt it.
                self.threads[thread].has_stray_stop = status != STEPPED;
                Ok(Activity::Stopped(status))
            }
            None => {
                // `execve` may have given the thread the ID of its process, with `SIGSTOP` still pending.
                self.threads[thread].has_stray_stop = true;
                Ok(Activity::Gone)
            }
        }
    }

    /// Sends `SIGSTOP` to a running thread, and returns the wait status of its next stop, which may have another cause.
    /// Returns `None` if the thread no longer exists under its ID.
    pub(super) fn stop_for_examination(&mut self, thread: ThreadId) -> io::Result<Option<c_int>> {
        let Thread { tid, process, .. } = self.threads[thread];
        system::signal_thread(self.processes[process].pid, tid, libc::SIGSTOP).or_else(ignore_no_such_thread)?;
        while let Some(status) = await_status(tid)? {
            if status == TRAPPED {
                // The thread reached a system call first. The pending signal would interrupt that call, so the thread
                // takes the signal now, and makes the call afterwards.
                Call::read(tid)?.restart(tid)?;
                system::resume(tid, Until::NextEvent, 0)?;
                continue;
            }
            let was_only_for_log = self.absorb_stop(thread, status)?;
            if !was_only_for_log {
                return Ok(Some(status));
            }
        }
        Ok(None)
    }
}

/// Single-steps a thread, which is stopped with the registers `start`, until they repeat or a short loop is ruled out.
fn detect_spin(tid: libc::pid_t, start: &Call, memory: &Memory) -> io::Result<Activity> {
    let mut cycles = Cycles::default();
    let mut before = *start;
    while !cycles.is_ruled_out() && before.is_at_plain_instruction(memory) {
        system::resume(tid, Until::NextInstruction, 0)?;
        match await_status(tid)? {
            Some(STEPPED) => {}
            Some(status) => return Ok(Activity::Stopped(status)),
            None => return Ok(Activity::Gone),
        }

        let after = Call::read_outside_call(tid)?;
        on_step(&before, &after, memory)?;
        cycles.push(after.registers());
        if cycles.has_repeated() {
            return Ok(Activity::Spins);
        }
        before = after;
    }
    Ok(Activity::Computes)
}

/// Finds out whether a sequence of states is periodic.
#[derive(Default)]
struct Cycles {
    states: Vec<Registers>,
    /// The periods that agree with all states so far, in ascending order.
    periods: Vec<usize>,
}

impl Cycles {
    /// Adds a state, and drops the periods that it contradicts.
    fn push(&mut self, state: &Registers) {
        let index = self.states.len();
        // A period becomes a candidate once a state lies that far back, so no period exceeds `index`.
        if (1..=MAX_PERIOD).contains(&index) {
            self.periods.push(index);
        }
        self.periods.retain(|period| self.states[index - period] == *state);
        self.states.push(*state);
    }

    /// Returns whether the sequence has just returned to its first state after two whole periods.
    fn has_repeated(&self) -> bool {
        self.periods.first().is_some_and(|period| self.states.len() == 2 * period + 1)
    }

    fn is_ruled_out(&self) -> bool {
        self.states.len() > MAX_PERIOD && self.periods.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_periodic(value: impl Fn(usize) -> usize) -> bool {
        let mut cycles = Cycles::default();
        for index in 0..=2 * MAX_PERIOD {
            let mut state = [0; size_of::<Registers>() / 8];
            state[0] = value(index) as u64;
            cycles.push(&state);
            if cycles.has_repeated() {
                return true;
            }
            if cycles.is_ruled_out() {
                return false;
            }
        }
        panic!("the search ends within two periods");
    }

    #[test]
    fn only_a_short_loop_without_progress_is_spinning() {
        assert!(is_periodic(|_| 0) && is_periodic(|index| index % MAX_PERIOD));
        assert!(!is_periodic(|index| index % (MAX_PERIOD + 1)));
        assert!(!is_periodic(|index| if index % 10 == 5 { index } else { index % 10 }), "a counter in memory");
    }
}
