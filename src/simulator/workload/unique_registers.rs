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

use super::predicates::as_pair;
use crate::generator::{Invocation, OperationMix, Threads};

/// Only this many of the newest keys are in use, which bounds the number of operations on a key.
const ACTIVE_KEYS: i64 = 3;
/// One operation in this many is a read even if a writer is free.
const READ_ONE_IN: u32 = 5;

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

    /// Picks one of the newest keys, or key 0 if there are too few.
    fn draw_active_key(&self, rng: &mut ChaCha8Rng) -> i64 {
        let newest = self.next_key - 1;
        let age = rng.random_range(0..ACTIVE_KEYS);
        (newest - age).max(0)
    }

    /// Draws an update that stores the next value. Four in ten are a compare-and-set of `active_key`, provided that it
    /// has an acknowledged value. One in ten overwrites that key. The others write a new key.
    fn draw_update(&self, active_key: i64, rng: &mut ChaCha8Rng) -> Invocation {
        let value = Value::Int(self.next_value);
        match (rng.random_range(0..10), self.acknowledged.get(&active_key)) {
            (0..4, Some(&from)) => Invocation::keyed("cas", active_key, Value::from_iter([Value::Int(from), value])),
            (4, _) => Invocation::keyed("write", active_key, value),
            _ => Invocation::keyed("write", self.next_key, value),
        }
    }
}

/// A write or a compare-and-set.
struct RegisterUpdate {
    key: i64,
    /// The value that a compare-and-set expects; `None` for a write.
    from: Option<Value>,
    /// The value that is stored.
    to: i64,
}

impl RegisterUpdate {
    /// Reads a `write` of `[key to]` or a `cas` of `[key [from to]]`. Returns `None` for any other operation.
    fn parse(f: &str, value: &Value) -> Option<Self> {
        let (key, argument) = as_pair(value)?;
        let key = key.as_int()?;
        match f {
            "write" => Some(Self { key, from: None, to: argument.as_int()? }),
            "cas" => {
                let (from, to) = as_pair(&argument)?;
                Some(Self { key, from: Some(from.into_owned()), to: to.as_int()? })
            }
            _ => None,
        }
    }
}

impl OperationMix for UniqueRegisters {
    /// Draws a read once in [`READ_ONE_IN`] times, or if no writer is free. Otherwise draws an update.
    fn next(&mut self, threads: &Threads, _: Time, rng: &mut ChaCha8Rng) -> Option<(usize, Invocation)> {
        // The first `self.nodes` threads, one per node, only read, so that blocked writes cannot stop all reads.
        let free_writer = threads.round_robin_of(|thread| thread >= self.nodes);
        let wants_update = !rng.random_ratio(1, READ_ONE_IN);
        if wants_update && let Some(writer) = free_writer {
            let key = self.draw_active_key(rng);
            let update = self.draw_update(key, rng);
            // No later update may store the same value.
            self.avoid_values_of(&update);
            return Some((writer, update));
        }

        let reader = threads.round_robin()?;
        let key = self.draw_active_key(rng);
        Some((reader, Invocation::keyed("read", key, Value::Nil)))
    }

    /// Returns the retry of a refused operation. A `cas` gets a new value, a write gets a new key and a new value, and
    /// a read is unchanged.
    ///
    /// A faulty node may have applied the refused update. Writing the same value again, or overwriting it, would hide
    /// that bug from the checker.
    fn repeat(&mut self, refused: Invocation, _: &mut ChaCha8Rng) -> Invocation {
        let Some(update) = RegisterUpdate::parse(refused.f, &refused.value) else { return refused };
        let new_value = Value::Int(self.next_value);
        let invocation = match update.from {
            Some(from) => Invocation::keyed("cas", update.key, Value::from_iter([from, new_value])),
            None => Invocation::keyed("write", self.next_key, new_value),
        };
        self.avoid_values_of(&invocation);
        invocation
    }

    fn avoid_values_of(&mut self, invocation: &Invocation) {
        if let Some(update) = RegisterUpdate::parse(invocation.f, &invocation.value) {
            self.next_key = self.next_key.max(update.key.saturating_add(1));
            self.next_value = self.next_value.max(update.to.saturating_add(1));
        }
    }

    fn on_completion(&mut self, _: usize, op: &Op) {
        if op.kind == OpKind::Ok
            && let Some(update) = RegisterUpdate::parse(&op.f, &op.value)
        {
            self.acknowledged.insert(update.key, update.to);
        }
    }

    fn reads_after(&self, op: &Op) -> Vec<Invocation> {
        match RegisterUpdate::parse(&op.f, &op.value) {
            Some(update) => vec![Invocation::keyed("read", update.key, Value::Nil)],
            None => Vec::new(),
        }
    }
}
