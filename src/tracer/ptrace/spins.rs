//! Tells a thread that spins, while it waits for another thread, from one that computes.
//!
//! Both run for a long time without a system call. A spinning thread has to be interrupted, at a moment that depends on
//! real time. A computing thread is better left alone, because the run then stays exact. The tracer single-steps the
//! thread for a while, which the program cannot notice. If the registers go through the same values twice in a row, the
//! thread is making no progress.

use std::io;

use libc::c_int;

use super::process::{Thread, ThreadId};
use super::registers::{Call, on_step};
use super::system::{self, INTERRUPTED, Registers, STEPPED, TRAPPED, Until, Waited};
use super::{Tracer, ignore_no_such_thread};

/// The maximum number of instructions in a loop that is recognized as spinning. A loop of a few lines of Python takes
/// up to about a thousand.
const MAX_PERIOD: usize = 2_000;

/// The result of examining a running thread.
pub(super) enum Activity {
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
    /// Stops a running thread, without examining it unless `examines` is set.
    pub(super) fn examine(&mut self, thread: ThreadId, examines: bool) -> io::Result<Activity> {
        let Thread { tid, process, .. } = self.threads[thread];
        system::signal_thread(self.processes[process].pid, tid, libc::SIGSTOP).or_else(ignore_no_such_thread)?;
        loop {
            match next_stop(tid)? {
                Some(INTERRUPTED) => break,
                // The thread reached a system call first. The pending signal would interrupt that call, so the thread
                // takes the signal now, and makes the call afterwards.
                Some(TRAPPED) => {
                    Call::of(tid)?.restart(tid)?;
                    system::resume(tid, Until::NextEvent, 0)?;
                }
                Some(status) if self.absorb_stop(thread, status)? => {}
                other => {
                    // After a breakpoint, the thread may be single-stepped, and the signal then has to preempt it.
                    self.threads[thread].has_stray_stop = other != Some(STEPPED);
                    return Ok(other.map_or(Activity::Gone, Activity::Stopped));
                }
            }
        }
        let process = &self.processes[process];
        let (mut cycles, mut before) = (Cycles::default(), Call::none(tid)?);
        while examines && !cycles.is_hopeless() && before.is_at_plain_instruction(&process.memory) {
            system::resume(tid, Until::NextInstruction, 0)?;
            match next_stop(tid)? {
                Some(STEPPED) => {}
                other => return Ok(other.map_or(Activity::Gone, Activity::Stopped)),
            }
            let after = Call::none(tid)?;
            on_step(&before, &after, &process.memory)?;
            if cycles.repeats(after.registers()) {
                return Ok(Activity::Spins);
            }
            before = after;
        }
        Ok(Activity::Computes)
    }
}

/// Waits for a thread to stop, and returns its wait status.
fn next_stop(tid: libc::pid_t) -> io::Result<Option<c_int>> {
    loop {
        match system::wait(tid, true)? {
            Waited::Changed(_, status) => return Ok(Some(status)),
            Waited::NoChild => return Ok(None),
            Waited::Nothing => {}
        }
    }
}

/// Finds out whether a sequence of states is periodic.
#[derive(Default)]
struct Cycles {
    states: Vec<Registers>,
    /// The periods that agree with all states so far, in ascending order.
    periods: Vec<usize>,
}

impl Cycles {
    /// Adds a state, and returns whether the sequence has now gone through a whole period twice.
    fn repeats(&mut self, state: &Registers) -> bool {
        let index = self.states.len();
        self.periods.extend((1..=MAX_PERIOD).contains(&index).then_some(index));
        self.periods.retain(|period| self.states[index - period] == *state);
        self.states.push(*state);
        self.periods.first().is_some_and(|period| index == 2 * period)
    }

    fn is_hopeless(&self) -> bool {
        self.states.len() > MAX_PERIOD && self.periods.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_periodic(value: impl Fn(usize) -> usize) -> bool {
        let mut cycles = Cycles::default();
        let mut step = |index| {
            let mut state = [0; size_of::<Registers>() / 8];
            state[0] = value(index) as u64;
            if cycles.repeats(&state) { Some(true) } else { cycles.is_hopeless().then_some(false) }
        };
        (0..=2 * MAX_PERIOD).find_map(&mut step).expect("the search ends within two periods")
    }

    #[test]
    fn only_a_short_loop_without_progress_is_spinning() {
        assert!(is_periodic(|_| 0) && is_periodic(|index| index % MAX_PERIOD));
        assert!(!is_periodic(|index| index % (MAX_PERIOD + 1)));
        assert!(!is_periodic(|index| if index % 10 == 5 { index } else { index % 10 }), "a counter in memory");
    }
}
