//! Breakpoints, at which a test is suspended so that the user can inspect it and inject faults or requests.

use gossip_gloomers_runtime::time::Duration;

use super::{Resume, Test, TestError, TestSnapshot};
use crate::cluster::{Halt, Status};
use crate::services::Services;
use crate::testbed::Testbed;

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
            let snapshot = self.snapshot();
            match self.testbed.router.watch.on_stop(&snapshot) {
                Resume::Until(at) => {
                    self.breakpoint = Breakpoint::new(at.map(|at| at.max(snapshot.at + Duration::from_nanos(1))));
                }
                Resume::Step => self.breakpoint = Breakpoint::AfterNextEvent,
                Resume::Do(step) => {
                    self.scenario.add(step);
                    self.run_due_steps()?;
                }
                // Ctrl-C at the prompt also ends the input, but must be reported as an interrupt.
                Resume::End if self.testbed.router.watch.is_interrupted() => return Err(Halt::Interrupted.into()),
                Resume::End => return Err(Halt::Stopped.into()),
            }
        }
        Ok(())
    }

    fn snapshot(&mut self) -> TestSnapshot {
        let Testbed { router, recorder, .. } = &mut self.testbed;
        let count = router.nodes();
        let state = |node: usize| match router.cluster.status(node) {
            Status::Dead(status) => status,
            Status::Alive => router.cluster.debug(node).unwrap_or_else(|| {
                let tail = router.cluster.output_tail(node);
                tail.stderr.last().or(tail.stdout.last()).cloned().unwrap_or_default()
            }),
        };
        let states: Vec<_> = (0..count).map(state).collect();
        let receivers = 0..count + Services::NAMES.len();
        let network = &router.network;
        let queued = |receiver| network.in_flight(receiver).map(|(due, message)| (Some(due), message));
        let waiting = receivers.flat_map(|receiver| queued(receiver).chain(network.kept_for(receiver)));
        let mut under_way: Vec<_> =
            waiting.map(|(due, message)| (due.map(|due| due.since(recorder.zero)), message.describe())).collect();
        under_way.sort();
        TestSnapshot { at: router.cluster.now().since(recorder.zero), states, in_flight: under_way }
    }
}
