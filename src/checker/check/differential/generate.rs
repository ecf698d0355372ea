//! Generates random histories in which operations overlap, fail, time out or never complete.

use chacha20::ChaCha8Rng;
use rand::{RngExt as _, SeedableRng as _};

use crate::edn::Value;
use crate::history::{History, Op, OpKind, Process};

pub(in super::super) type Rng = ChaCha8Rng;

/// A simulated, possibly buggy service, together with its request generator.
pub(in super::super) trait Service {
    /// Returns the function and value of the next request from `process`.
    fn request(&mut self, process: u64, rng: &mut Rng) -> (&'static str, Value);

    /// Executes a request and returns the type and value of its completion.
    fn perform(&mut self, process: u64, f: &str, requested: &Value, rng: &mut Rng) -> (OpKind, Value);
}

pub(super) fn one_of<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}

/// An operation in progress. `outcome` is set once the service has executed it.
struct Running {
    f: &'static str,
    requested: Value,
    is_final: bool,
    outcome: Option<(OpKind, Value)>,
}

/// Generates a history with fewer than `operations` operations from `seed`. Each operation takes effect at some point
/// between its invocation and its completion. About half of the reads are marked final.
pub(in super::super) fn generate<S: Service>(seed: u64, operations: usize, service: impl Fn(&mut Rng) -> S) -> History {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut service = service(&mut rng);
    let threads = rng.random_range(1..5);
    let mut processes: Vec<u64> = (0..threads).collect();
    let mut running: Vec<Option<Running>> = (0..threads).map(|_| None).collect();
    let (mut left, mut time) = (rng.random_range(0..operations), 0);
    let mut history = History::default();
    while left > 0 || running.iter().any(Option::is_some) {
        time += one_of(&mut rng, &[0, 1, 400_000, 1_000_000, 2_600_000]);
        let op = |kind, process, f: &'static str, value, is_final, error| Op {
            index: 0,
            time,
            kind,
            process,
            f: f.into(),
            value,
            error,
            extra: if is_final { vec![(Value::keyword("final?"), true.into())] } else { Vec::new() },
        };
        if rng.random_bool(0.02) {
            history.push(op(OpKind::Info, Process::Nemesis, "start-partition", Value::Nil, false, None));
        }
        let thread = rng.random_range(0..running.len());
        let (process, running) = (&mut processes[thread], &mut running[thread]);
        let client = Process::Client(*process);
        match running.take() {
            None if left > 0 => {
                left -= 1;
                let (f, requested) = service.request(*process, &mut rng);
                let is_final = f == "read" && rng.random_bool(0.5);
                history.push(op(OpKind::Invoke, client, f, requested.clone(), is_final, None));
                *running = Some(Running { f, requested, is_final, outcome: None });
            }
            None => {}
            Some(_) if left == 0 && rng.random_bool(0.05) => {} // The operation never completes.
            Some(Running { f, requested, is_final, outcome: None }) => {
                let outcome = Some(service.perform(*process, f, &requested, &mut rng));
                *running = Some(Running { f, requested, is_final, outcome });
            }
            Some(Running { f, requested, is_final, outcome: Some((OpKind::Info, _)) }) => {
                *process += threads;
                let error = one_of(&mut rng, &[Some("net-timeout"), Some("crash"), None]).map(Value::keyword);
                history.push(op(OpKind::Info, client, f, requested, is_final, error));
            }
            Some(Running { f, is_final, outcome: Some((kind, value)), .. }) => {
                history.push(op(kind, client, f, value, is_final, None));
            }
        }
    }
    history
}
