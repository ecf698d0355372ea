//! The generator decides which operations the clients invoke, when, and on which thread (protocol §9).

mod invocation;
mod main_phase;
mod read_back;
mod stagger;
mod threads;

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::history::Op;
use gossip_gloomers_runtime::time::{Duration, Time};

pub use invocation::{FinalStep, Invocation, is_update};
pub use main_phase::{MainPhase, NemesisSchedule, PhaseStep};
pub use read_back::ReadBack;
pub use stagger::Stagger;
pub use threads::Threads;

/// The source of a test's operations. It knows nothing about how a client performs them.
pub trait Generator {
    /// Returns when the next operation is due, or `None` if there is none before the final phase.
    fn due(&self) -> Option<Time>;

    /// Returns the operation that is due and the free thread that performs it, or `None` if no free thread can perform
    /// it. The caller must invoke the operation immediately.
    fn next(&mut self, threads: &Threads, now: Time) -> Option<(usize, Invocation)>;

    /// Returns whether [`Self::next_unscheduled`] has an operation.
    fn has_unscheduled(&self, _threads: &Threads) -> bool {
        false
    }

    /// Returns an operation of the main phase that is to be invoked at once, in addition to the scheduled ones.
    fn next_unscheduled(&mut self, _threads: &Threads) -> Option<(usize, Invocation)> {
        None
    }

    /// Called when a fault of the main phase starts or ends.
    fn on_fault(&mut self) {}

    /// Called before a plan invokes an operation in place of the generator. Returns the operation to invoke.
    fn on_planned(&mut self, _threads: &Threads, _now: Time, invocation: Invocation) -> Invocation {
        invocation
    }

    /// Called when a thread's operation completes. `op` is the completion in the history.
    fn on_completion(&mut self, thread: usize, op: &Op);

    /// Returns the operation to try on another node in place of a refused one. It has new values if the checker needs
    /// every write to have its own.
    fn repeat(&mut self, refused: Invocation) -> Invocation {
        refused
    }

    /// Returns whether this final read is of a key that has an acknowledged write.
    fn reads_acknowledged_write(&self, _read: &Invocation) -> bool {
        false
    }

    /// Returns whether there is a final phase, which starts once the nodes have recovered from the faults.
    fn has_final_phase(&self) -> bool;

    /// Returns the next step of the final phase, which started `elapsed` ago.
    fn next_final(&mut self, threads: &Threads, elapsed: Duration) -> FinalStep;

    /// Starts the operations of a fault-free period. The first is due at once, and `interval` is their mean distance.
    fn begin_fault_free_period(&mut self, interval: Duration);
}

/// The random choice of a workload's operations and their threads, without their times.
pub trait OperationMix {
    /// Draws an operation and the free thread that performs it. Returns `None` if no free thread can perform one.
    fn next(&mut self, threads: &Threads, now: Time, rng: &mut ChaCha8Rng) -> Option<(usize, Invocation)>;

    /// Keeps later operations from writing the values of this one again, if that would confuse the checker.
    fn avoid_values_of(&mut self, _invocation: &Invocation) {}

    /// Returns one read for each key that a completed operation tried to change. See [`ReadBack`].
    fn reads_after(&self, _op: &Op) -> Vec<Invocation> {
        Vec::new()
    }

    /// See [`Generator::repeat`].
    fn repeat(&mut self, refused: Invocation, _rng: &mut ChaCha8Rng) -> Invocation {
        refused
    }

    /// See [`Generator::on_completion`].
    fn on_completion(&mut self, _thread: usize, _op: &Op) {}

    /// See [`Generator::has_final_phase`].
    fn has_final_phase(&self) -> bool {
        false
    }

    /// See [`Generator::next_final`].
    fn next_final(&mut self, _threads: &Threads, _elapsed: Duration, _rng: &mut ChaCha8Rng) -> FinalStep {
        FinalStep::Over
    }
}

/// Draws operations from a mix, with random gaps between them, as Maelstrom does.
pub struct RandomGenerator {
    mix: Box<dyn OperationMix>,
    /// `None` if the rate is 0.
    gaps: Option<Stagger>,
    rng: ChaCha8Rng,
}

impl RandomGenerator {
    /// Creates a generator of `rate` operations per second on average.
    pub fn new(mix: Box<dyn OperationMix>, rate: f64, rng: ChaCha8Rng) -> Self {
        Self { mix, gaps: Stagger::at_rate(rate), rng }
    }
}

impl Generator for RandomGenerator {
    fn due(&self) -> Option<Time> {
        self.gaps.as_ref().map(Stagger::due)
    }

    fn next(&mut self, threads: &Threads, now: Time) -> Option<(usize, Invocation)> {
        let next = self.mix.next(threads, now, &mut self.rng)?;
        self.gaps.as_mut().expect("an operation is due").dispatched(now, &mut self.rng);
        Some(next)
    }

    /// Advances the generator past a planned `invocation`, and returns the operation to invoke.
    ///
    /// The generator draws an operation as if there were no plan. After a recorded plan it is therefore in the same
    /// state as in the recorded run, and produces the same final operations.
    fn on_planned(&mut self, threads: &Threads, now: Time, invocation: Invocation) -> Invocation {
        let drawn = if self.due().is_some() { self.next(threads, now) } else { None };
        self.mix.avoid_values_of(&invocation);

        // If the draw is the planned operation, prefer the draw: it also has the extra history fields, such as kafka's
        // `:unseen`, which a plan does not store.
        match drawn {
            Some((_, drawn)) if drawn.f == invocation.f && drawn.value == invocation.value => drawn,
            _ => invocation,
        }
    }

    fn on_completion(&mut self, thread: usize, op: &Op) {
        self.mix.on_completion(thread, op);
    }

    fn repeat(&mut self, refused: Invocation) -> Invocation {
        self.mix.repeat(refused, &mut self.rng)
    }

    fn has_final_phase(&self) -> bool {
        self.mix.has_final_phase()
    }

    fn next_final(&mut self, threads: &Threads, elapsed: Duration) -> FinalStep {
        self.mix.next_final(threads, elapsed, &mut self.rng)
    }

    fn begin_fault_free_period(&mut self, interval: Duration) {
        self.gaps = Some(Stagger::new(interval));
    }
}
