//! The operations of lin-kv under `--read-back`, which keep the evidence of a lost or repeated write.
//!
//! Every value is written once, so a read shows which write it saw. Most keys are written only a few times and then
//! keep their value until the final reads.

use std::collections::BTreeMap;

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_runtime::time::Time;
use rand::RngExt as _;

use super::convergence_probe::items;
use crate::generator::{Invocation, OperationMix, Threads};

/// Only this many of the newest keys are in use, which bounds the number of operations on a key.
const ACTIVE_KEYS: i64 = 3;

#[derive(Debug)]
pub(super) struct UniqueRegisters {
    nodes: usize,
    next_key: i64,
    /// Values start at 1, because a missing value often reads as 0.
    next_value: i64,
    /// The latest acknowledged value of each key.
    acknowledged: BTreeMap<i64, i64>,
}

impl UniqueRegisters {
    pub(super) const fn new(nodes: usize) -> Self {
        Self { nodes, next_key: 0, next_value: 1, acknowledged: BTreeMap::new() }
    }
}

fn operation(f: &'static str, key: i64, value: Value) -> Invocation {
    Invocation::new(f, [Value::Int(key), value].into_iter().collect())
}

/// Returns the key of a write or a compare-and-set, and the value that it stores.
fn stored(f: &str, value: &Value) -> Option<(i64, i64)> {
    let [key, value] = &items(value)[..] else { return None };
    let value = if f == "cas" { items(value).get(1)?.as_int() } else { value.as_int().filter(|_| f == "write") };
    key.as_int().zip(value)
}

impl OperationMix for UniqueRegisters {
    fn next(&mut self, threads: &Threads, _: Time, rng: &mut ChaCha8Rng) -> Option<(usize, Invocation)> {
        // The first client of each node only reads, so that blocked writes do not keep a node from being read.
        let is_read = rng.random_ratio(1, 5);
        let writer = threads.round_robin_of(|thread| thread >= self.nodes).filter(|_| !is_read);
        let thread = writer.or_else(|| threads.round_robin())?;
        let active = (self.next_key - 1 - rng.random_range(0..ACTIVE_KEYS)).max(0);
        if writer.is_none() {
            return Some((thread, operation("read", active, Value::Nil)));
        }
        let value = Value::Int(self.next_value);
        let invocation = match (rng.random_range(0..10), self.acknowledged.get(&active)) {
            (0..4, Some(from)) => operation("cas", active, [Value::Int(*from), value].into_iter().collect()),
            (4, _) => operation("write", active, value),
            _ => operation("write", self.next_key, value),
        };
        self.avoid_values_of(&invocation);
        Some((thread, invocation))
    }

    /// A refused write may take effect nevertheless, so the next attempt must neither explain nor overwrite its value.
    fn repeat(&mut self, refused: Invocation, _: &mut ChaCha8Rng) -> Invocation {
        let Some((key, _)) = stored(refused.f, &refused.value) else { return refused };
        let value = Value::Int(self.next_value);
        let invocation = if refused.f == "cas" {
            let from = items(&items(&refused.value)[1]).swap_remove(0);
            operation("cas", key, [from, value].into_iter().collect())
        } else {
            operation("write", self.next_key, value)
        };
        self.avoid_values_of(&invocation);
        invocation
    }

    fn avoid_values_of(&mut self, invocation: &Invocation) {
        if let Some((key, value)) = stored(invocation.f, &invocation.value) {
            self.next_key = self.next_key.max(key.saturating_add(1));
            self.next_value = self.next_value.max(value.saturating_add(1));
        }
    }

    fn on_completion(&mut self, _: usize, op: &Op) {
        self.acknowledged.extend(stored(&op.f, &op.value).filter(|_| op.kind == OpKind::Ok));
    }

    fn reads_after(&self, op: &Op) -> Vec<Invocation> {
        stored(&op.f, &op.value).map(|(key, _)| operation("read", key, Value::Nil)).into_iter().collect()
    }
}
