//! Breakpoints, at which a test is suspended so that the user can inspect it and inject faults or requests.

use gossip_gloomers_runtime::time::Duration;

use super::{Resume, Test, TestError};
use crate::cluster::Halt;

/// The point at which a test is next suspended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Breakpoint {
    Never,
    At(Duration),
    AfterNextEvent,
}

impl Breakpoint {
    pub(super) fn new(at: Option<Duration>) -> Self {
        at.map_or(Self::Never, Self::At)
    }

    /// Returns the time of the breakpoint, if it is known.
    pub(super) const fn time(self) -> Option<Duration> {
        match self {
            Self::At(at) => Some(at),
            Self::AfterNextEvent | Self::Never => None,
        }
    }

    /// Sets the time of a breakpoint that was waiting for the next event.
    pub(super) fn on_event(&mut self, now: Duration) {
        if *self == Self::AfterNextEvent {
            // Stop at the next whole microsecond rather than between simultaneous events, so that a step entered here
            // runs at the same point in a replay.
            let micros = u64::try_from(now.as_micros()).expect("the clock counts nanoseconds in a u64");
            *self = Self::At(Duration::from_micros(micros + 1));
        }
    }
}

impl Test<'_> {
    /// If a breakpoint has been reached, asks the observer how to continue.
    pub(super) fn stop_at_breakpoint(&mut self) -> Result<(), TestError> {
        while self.breakpoint.time().is_some_and(|at| at <= self.testbed.elapsed()) {
            let snapshot = self.testbed.snapshot();
            match self.testbed.ask_observer(&snapshot) {
                Resume::Until(None) => self.breakpoint = Breakpoint::Never,
                Resume::Until(Some(at)) => {
                    // A time that has already passed must still let the test advance.
                    let next_instant = snapshot.at + Duration::from_nanos(1);
                    self.breakpoint = Breakpoint::At(at.max(next_instant));
                }
                Resume::Step => self.breakpoint = Breakpoint::AfterNextEvent,
                Resume::Do(step) => {
                    self.scenario.add(step);
                    self.run_due_steps()?;
                }
                Resume::End => {
                    // Ctrl-C at the prompt also ends the input, but must be reported as an interrupt.
                    self.testbed.router.check_interrupt()?;
                    return Err(Halt::Stopped.into());
                }
            }
        }
        Ok(())
    }
}
