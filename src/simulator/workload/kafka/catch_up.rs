//! The final phase of the kafka workload. Each thread gets a new client, assigns itself all keys from offset 0, and
//! polls for up to 10 s until it has seen the highest known offset of each key.

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::time::Duration;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::offsets::Offsets;
use super::{keys, poll};
use crate::generator::{FinalStep, Invocation, Threads};

const LIMIT: Duration = Duration::from_secs(10);
/// The mean time between one thread's polls.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Crash,
    Assign,
    Poll,
}

#[derive(Debug, Clone)]
struct FinalReader {
    stage: Stage,
    due: Duration,
    /// The target offsets that this thread has not reached yet.
    missing: Offsets,
}

#[derive(Debug)]
pub(super) struct CatchUp {
    keys: Value,
    readers: Vec<FinalReader>,
}

impl CatchUp {
    /// Starts a final phase in which every thread must read up to the `known` offsets.
    pub(super) fn new(known: &Offsets, threads: usize) -> Self {
        let reader = FinalReader { stage: Stage::Crash, due: Duration::ZERO, missing: known.clone() };
        Self { keys: keys(known.keys().copied()), readers: vec![reader; threads] }
    }

    /// Records the highest offsets that a thread's poll returned.
    pub(super) fn saw(&mut self, thread: usize, polled: &Offsets) {
        let missing = &mut self.readers[thread].missing;
        missing.retain(|key, wanted| polled.get(key).is_none_or(|offset| offset < wanted));
    }

    pub(super) fn next(&mut self, threads: &Threads, elapsed: Duration, rng: &mut ChaCha8Rng) -> FinalStep {
        let behind = |thread: &usize| !self.readers[*thread].missing.is_empty();
        let behind: Vec<usize> = (0..self.readers.len()).filter(behind).collect();
        if behind.is_empty() || elapsed >= LIMIT {
            return FinalStep::Over;
        }
        let free: Vec<usize> = behind.into_iter().filter(|thread| threads.is_free(*thread)).collect();
        let due: Vec<usize> = free.iter().copied().filter(|thread| self.readers[*thread].due <= elapsed).collect();
        let Some(&thread) = due.choose(rng) else {
            return FinalStep::Wait(free.iter().map(|thread| self.readers[*thread].due.min(LIMIT)).min());
        };
        let reader = &mut self.readers[thread];
        let invocation = match reader.stage {
            Stage::Crash => {
                reader.stage = Stage::Assign;
                Invocation::new("crash", Value::Nil)
            }
            Stage::Assign => {
                reader.stage = Stage::Poll;
                Invocation::new("assign", self.keys.clone()).marked("seek-to-beginning?", true.into())
            }
            Stage::Poll => {
                reader.due = elapsed + POLL_INTERVAL.mul_f64(rng.random_range(0.0..2.0));
                poll().marked("poll-ms", Value::Int(1000))
            }
        };
        FinalStep::Begin(thread, invocation)
    }
}
