//! lww-kv: replicas that merge at random, with last-write-wins registers (protocol §8.4).

use std::collections::BTreeMap;

use chacha20::ChaCha8Rng;
use rand::RngExt as _;

use super::request::{CreateFlag, JsonText, Reply, ServiceRequest};

/// The number of replicas, as in Maelstrom's code. Maelstrom's documentation says five.
const REPLICAS: usize = 2;

#[derive(Debug, Clone)]
struct LwwRegister {
    /// The clock of the replica that wrote the value, at that time.
    timestamp: u64,
    value: JsonText,
}

#[derive(Debug, Clone, Default)]
struct LwwReplica {
    clock: u64,
    keys: BTreeMap<String, LwwRegister>,
}

#[derive(Debug, Default)]
pub(super) struct LastWriteWins {
    replicas: [LwwReplica; REPLICAS],
}

impl LastWriteWins {
    /// Merges one random replica into another, then applies the request to a random replica.
    pub(super) fn handle(&mut self, request: &ServiceRequest, rng: &mut ChaCha8Rng) -> Reply {
        let source = rng.random_range(0..REPLICAS);
        let destination = rng.random_range(0..REPLICAS);
        if source != destination {
            let snapshot = self.replicas[source].clone();
            self.replicas[destination].merge(snapshot);
        }

        let serving = rng.random_range(0..REPLICAS);
        self.replicas[serving].handle(request)
    }
}

impl LwwReplica {
    /// Keeps the value with the later timestamp for each key. On a tie, the other replica wins.
    fn merge(&mut self, other: Self) {
        self.clock = self.clock.max(other.clock);
        for (key, theirs) in other.keys {
            let mine = self.keys.entry(key).or_insert_with(|| theirs.clone());
            if mine.timestamp <= theirs.timestamp {
                *mine = theirs;
            }
        }
    }

    fn handle(&mut self, request: &ServiceRequest) -> Reply {
        let current = self.keys.get(&request.key).map(|register| &register.value);
        let (written, reply) = request.operation.apply(current, CreateFlag::Ignored);
        if let Some(value) = written {
            self.keys.insert(request.key.clone(), LwwRegister { timestamp: self.clock, value });
            self.clock += 1;
        }
        reply
    }
}
