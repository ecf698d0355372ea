//! lww-kv: replicas that merge at random, with last-write-wins registers (protocol §8.4).

use std::collections::BTreeMap;

use chacha20::ChaCha8Rng;
use rand::RngExt as _;

use super::request::{JsonText, Reply, ServiceRequest};

/// The number of replicas, as in Maelstrom's code. Maelstrom's documentation says five.
const REPLICAS: usize = 2;

#[derive(Debug, Clone, Default)]
struct LwwReplica {
    clock: u64,
    keys: BTreeMap<String, (u64, JsonText)>,
}

#[derive(Debug, Default)]
pub(super) struct LastWriteWins {
    replicas: [LwwReplica; REPLICAS],
}

impl LastWriteWins {
    /// Merges one random replica into another, then applies the request to a random replica.
    pub(super) fn handle(&mut self, request: &ServiceRequest, rng: &mut ChaCha8Rng) -> Reply {
        let mut pick = || rng.random_range(0..REPLICAS);
        let (source, destination, target) = (pick(), pick(), pick());
        if source != destination {
            let source = self.replicas[source].clone();
            self.replicas[destination].merge(source);
        }
        self.replicas[target].handle(request)
    }
}

impl LwwReplica {
    /// Keeps the value with the later timestamp for each key. On a tie, the other replica wins.
    fn merge(&mut self, other: Self) {
        self.clock = self.clock.max(other.clock);
        for (key, theirs) in other.keys {
            let mine = self.keys.entry(key).or_insert_with(|| theirs.clone());
            if mine.0 <= theirs.0 {
                *mine = theirs;
            }
        }
    }

    fn handle(&mut self, request: &ServiceRequest) -> Reply {
        let current = self.keys.get(&request.key).map(|(_, value)| value);
        let (written, reply) = request.operation.apply(current, false);
        if let Some(value) = written {
            self.keys.insert(request.key.clone(), (self.clock, value));
            self.clock += 1;
        }
        reply
    }
}
