//! Generates random histories in which operations overlap, fail, time out or never complete.

use chacha20::ChaCha8Rng;
use rand::{RngExt as _, SeedableRng as _};

use crate::edn::Value;
use crate::history::{History, Op, OpKind, Process};

pub(in crate::check) type Rng = ChaCha8Rng;

const MAX_THREADS: u64 = 4;

/// The possible durations of a step. They lie on both sides of a millisecond, to which checkers round latencies.
const STEP_DURATIONS_NS: [i64; 5] = [0, 1, 400_000, 1_000_000, 2_600_000];

/// The probability that the nemesis acts in a step.
const NEMESIS_RATE: f64 = 0.02;

/// The probability that a step after the last invocation abandons its operation, which then never completes.
const ABANDON_RATE: f64 = 0.05;

/// A simulated, possibly buggy service, together with its request generator.
pub(in crate::check) trait Service {
    /// Returns the function and value of the next request from `process`.
    fn request(&mut self, process: u64, rng: &mut Rng) -> (&'static str, Value);

    /// Executes a request and returns the type and value of its completion.
    fn perform(&mut self, process: u64, f: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value);
}

pub(super) fn one_of<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}

/// Draws one of the `(choice, weight)` pairs with a probability proportional to its weight.
pub(super) fn weighted<T: Copy>(rng: &mut Rng, choices: &[(T, usize)]) -> T {
    let repeated: Vec<T> = choices.iter().flat_map(|&(choice, weight)| std::iter::repeat_n(choice, weight)).collect();
    one_of(rng, &repeated)
}

/// Draws the type of a completion. Half of the unsuccessful operations time out, and the others fail.
pub(super) fn completion_kind(rng: &mut Rng, success_rate: f64) -> OpKind {
    if rng.random_bool(success_rate) { OpKind::Ok } else { one_of(rng, &[OpKind::Info, OpKind::Fail]) }
}

/// Decides whether an operation that completes as `kind` takes effect. Half of the indeterminate operations do.
pub(super) fn takes_effect(rng: &mut Rng, kind: OpKind) -> bool {
    match kind {
        OpKind::Ok => true,
        OpKind::Info => rng.random_bool(0.5),
        OpKind::Fail | OpKind::Invoke => false,
    }
}

/// Generates a history with fewer than `operation_limit` operations from `seed`. Each operation takes effect at some
/// point between its invocation and its completion.
pub(in crate::check) fn generate<S: Service>(
    seed: u64,
    operation_limit: usize,
    new_service: impl Fn(&mut Rng) -> S,
) -> History {
    let mut rng = Rng::seed_from_u64(seed);
    let service = new_service(&mut rng);
    let thread_count = rng.random_range(1..=MAX_THREADS);
    let threads = (0..thread_count).map(|process| GeneratorThread { process, running: None }).collect();
    let invocations_left = rng.random_range(0..operation_limit);

    let mut generator =
        HistoryGenerator { rng, service, threads, invocations_left, time: 0, history: History::default() };
    while !generator.is_finished() {
        generator.step();
    }
    generator.history
}

struct HistoryGenerator<S> {
    rng: Rng,
    service: S,
    threads: Vec<GeneratorThread>,
    invocations_left: usize,
    time: i64,
    history: History,
}

struct GeneratorThread {
    process: u64,
    running: Option<RunningOp>,
}

/// An operation in progress.
enum RunningOp {
    Invoked(Op),
    /// The service has executed the operation, and returned the type and value of its completion.
    Executed {
        invocation: Op,
        kind: OpKind,
        value: Value,
    },
}

impl<S: Service> HistoryGenerator<S> {
    fn is_finished(&self) -> bool {
        self.invocations_left == 0 && self.threads.iter().all(|thread| thread.running.is_none())
    }

    /// Lets time pass, occasionally records a fault of the nemesis, and advances a random thread.
    fn step(&mut self) {
        self.time += one_of(&mut self.rng, &STEP_DURATIONS_NS);
        if self.rng.random_bool(NEMESIS_RATE) {
            self.history.push(self.entry(OpKind::Info, Process::Nemesis, "start-partition", Value::Nil));
        }

        let thread = self.rng.random_range(0..self.threads.len());
        self.advance(thread);
    }

    /// Moves a thread to its next stage: invocation, execution or completion. After the last invocation of the history,
    /// the thread may instead abandon its operation, which then never completes.
    fn advance(&mut self, thread: usize) {
        let Some(running) = self.threads[thread].running.take() else {
            if self.invocations_left > 0 {
                self.invoke(thread);
            }
            return;
        };
        let is_abandoned = self.invocations_left == 0 && self.rng.random_bool(ABANDON_RATE);
        if is_abandoned {
            return;
        }

        match running {
            RunningOp::Invoked(invocation) => self.execute(thread, invocation),
            RunningOp::Executed { invocation, kind: OpKind::Info, .. } => self.time_out(thread, invocation),
            RunningOp::Executed { invocation, kind, value } => {
                self.history.push(Op { time: self.time, kind, value, ..invocation });
            }
        }
    }

    /// Starts an operation on an idle thread. Half of the reads are marked final.
    fn invoke(&mut self, thread: usize) {
        let process = self.threads[thread].process;
        let (f, value) = self.service.request(process, &mut self.rng);
        let mut invocation = self.entry(OpKind::Invoke, Process::Client(process), f, value);
        if f == "read" && self.rng.random_bool(0.5) {
            invocation.extra.push((Value::keyword("final?"), Value::Bool(true)));
        }

        self.invocations_left -= 1;
        self.history.push(invocation.clone());
        self.threads[thread].running = Some(RunningOp::Invoked(invocation));
    }

    fn execute(&mut self, thread: usize, invocation: Op) {
        let process = self.threads[thread].process;
        let (kind, value) = self.service.perform(process, &invocation.f, &invocation.value, &mut self.rng);
        self.threads[thread].running = Some(RunningOp::Executed { invocation, kind, value });
    }

    /// Completes an operation as indeterminate. As in Jepsen, the thread continues as a new process.
    fn time_out(&mut self, thread: usize, invocation: Op) {
        let error = one_of(&mut self.rng, &[Some("net-timeout"), Some("crash"), None]).map(Value::keyword);
        self.history.push(Op { time: self.time, kind: OpKind::Info, error, ..invocation });
        self.threads[thread].process += self.threads.len() as u64;
    }

    /// Creates an entry at the current time. [`History::push`] sets its index.
    fn entry(&self, kind: OpKind, process: Process, f: &'static str, value: Value) -> Op {
        Op { index: 0, time: self.time, kind, process, f: f.into(), value, error: None, extra: Vec::new() }
    }
}
