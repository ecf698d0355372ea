//! Runs the main phase of a test, in which the clients and the nemesis are active.

use gossip_gloomers_runtime::time::{Duration, Time};

use super::{Phase, Test, TestError};
use crate::generator::{MainPhase, NemesisSchedule, PhaseStep};
use crate::nemesis::INSTANT;
use crate::testbed::router::earlier;

/// How long to wait before polling the generator again when it has no operation for any free thread.
const GENERATOR_POLL_INTERVAL: Duration = Duration::from_millis(1);

impl Test<'_> {
    /// Runs the test's plan if it has one, and generated operations otherwise.
    pub(super) fn run_main_phase(&mut self) -> Result<(), TestError> {
        self.testbed.begin_random_faults();
        let pause = self.testbed.delays.beginning();
        self.idle_for(pause)?;

        self.testbed.enter_phase(Phase::Main);
        if self.config.scenario.plan().is_some() { self.run_plan() } else { self.run_generated_operations() }
    }

    /// Invokes client and nemesis operations until the time limit, then waits for them to complete.
    fn run_generated_operations(&mut self) -> Result<(), TestError> {
        let start = self.testbed.now();
        let mut phase = self.schedule_main_phase(start);
        loop {
            self.handle_replies()?;
            let now = self.testbed.now();
            self.throughput.duration = phase.began().map_or(Duration::ZERO, |began| now.since(began));
            self.shorten_if_flooded(&mut phase, now);

            // Aimed faults and unscheduled operations react to events, so `phase` does not know of them.
            let mut aimed_due = None;
            if phase.is_in_time(now) {
                aimed_due = self.inject_aimed_faults(start)?;
                if self.has_unscheduled() {
                    self.invoke_unscheduled()?;
                    continue;
                }
            }

            match phase.next(now, &self.threads, self.injector.is_idle(), &mut self.nemesis_rng) {
                PhaseStep::Client => self.invoke_scheduled(&mut phase, now, aimed_due)?,
                PhaseStep::Nemesis(stream) => self.inject_scheduled(&mut phase, now, stream)?,
                PhaseStep::Wait(until) => self.wait_in_main_phase(&phase, now, earlier(until, aimed_due))?,
                PhaseStep::Over => match self.next_remaining_step(&phase, aimed_due) {
                    Some(due) => self.turn(Some(due))?,
                    None => return Ok(()),
                },
            }
        }
    }

    /// Creates the schedule of a main phase that begins at `start`.
    fn schedule_main_phase(&self, start: Time) -> MainPhase {
        let config = self.config;
        // The aimed nemesis takes the place of the random one, and has its own schedule.
        let streams = if self.aimed.is_some() { 0 } else { self.nemesis.streams() };
        let nemesis = NemesisSchedule { streams, interval: config.nemesis_interval };
        let mut phase = MainPhase::new(self.generator.due(), nemesis, config.time_limit, start);
        phase.postpone_nemesis(start + config.warm_up);
        if !config.guarantees().times_out {
            // A fault may block a client until the heal.
            phase.end_at_time_limit();
        }
        phase
    }

    fn shorten_if_flooded(&mut self, phase: &mut MainPhase, now: Time) {
        if self.testbed.router.has_expensive_flood() {
            self.is_shortened |= phase.end_early(now);
        }
    }

    fn has_unscheduled(&self) -> bool {
        self.redirects.has_next(&self.threads) || self.generator.has_unscheduled(&self.threads)
    }

    /// Invokes the operations that react to a fault or a reply. A plan starts an operation at a time, and only a later
    /// time orders it after that event.
    fn invoke_unscheduled(&mut self) -> Result<(), TestError> {
        self.idle_for(INSTANT)?;
        self.invoke_redirects();
        while let Some((thread, invocation)) = self.generator.next_unscheduled(&self.threads) {
            self.invoke_in_main_phase(thread, invocation);
        }
        Ok(())
    }

    /// Invokes the client operation that is due. If no free thread can take one, waits a moment, but not beyond
    /// `aimed_due`, the time of the next aimed fault.
    fn invoke_scheduled(&mut self, phase: &mut MainPhase, now: Time, aimed_due: Option<Time>) -> Result<(), TestError> {
        let preferred = self.redirects.preferred(&self.threads);
        let threads = preferred.as_ref().unwrap_or(&self.threads);

        if let Some((thread, invocation)) = self.generator.next(threads, now) {
            self.throughput.on_invoke(phase.client_due(), phase.began(), now);
            phase.on_client_operation(now, self.generator.due());
            self.invoke_in_main_phase(thread, invocation);
        } else {
            self.turn(earlier(aimed_due, Some(now + GENERATOR_POLL_INTERVAL)))?;
            self.throughput.on_busy(now, self.testbed.now());
        }
        Ok(())
    }

    /// Injects the next action of one of the random nemesis's streams.
    fn inject_scheduled(&mut self, phase: &mut MainPhase, now: Time, stream: usize) -> Result<(), TestError> {
        phase.on_nemesis_operation(stream, now, &mut self.nemesis_rng);
        let action = self.nemesis.next_action(stream, self.config.fault_hosts(), &mut self.nemesis_rng);
        self.inject_for_nemesis(action)
    }

    /// Waits for the next event, and records the part of the wait in which an operation was due but had no thread.
    fn wait_in_main_phase(&mut self, phase: &MainPhase, now: Time, until: Option<Time>) -> Result<(), TestError> {
        let were_all_busy = !self.threads.any_free();
        self.turn(until)?;
        if were_all_busy && let Some(due) = phase.client_due() {
            self.throughput.on_busy(due.max(now), self.testbed.now());
        }
        Ok(())
    }

    /// Returns the time of the aimed fault or the scenario's step that keeps the phase open after its last operation.
    fn next_remaining_step(&self, phase: &MainPhase, aimed_due: Option<Time>) -> Option<Time> {
        match aimed_due {
            Some(due) if phase.is_in_time(due) => Some(due),
            _ => self.scenario.next_timed_step().map(|at| self.testbed.zero() + at),
        }
    }
}
