//! Held and lagging links, which deliver their messages late instead of dropping them.

use chacha20::ChaCha8Rng;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_runtime::time::Duration;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::partition::{Grudges, Partition};
use crate::network::log_uniform_ms;

/// The range of a link's lag, in milliseconds: from less than a heartbeat to more than an election timeout.
const LAG_MS: [u32; 2] = [20, 2_000];

/// The shape of the affected links.
#[derive(Clone, Copy)]
enum LinkShape {
    /// One direction of a single link.
    Single,
    /// The links that a partition would cut.
    CutBy(Partition),
}

const SHAPES: [LinkShape; 5] = [
    LinkShape::Single,
    LinkShape::CutBy(Partition::One),
    LinkShape::CutBy(Partition::Majority),
    LinkShape::CutBy(Partition::Deaf),
    LinkShape::CutBy(Partition::Mute),
];

/// Picks some links among `count` nodes. Returns the name of their shape in the history, and the links.
pub(super) fn random_links(count: usize, rng: &mut ChaCha8Rng) -> (Value, Grudges) {
    match *SHAPES.choose(rng).expect("there are shapes") {
        LinkShape::Single => (Value::keyword("one-link"), single_link(count, rng)),
        LinkShape::CutBy(partition) => {
            let mut grudges = partition.grudges(count, rng);
            for senders in &mut grudges {
                senders.sort_unstable();
            }
            (Value::keyword(partition.name()), grudges)
        }
    }
}

/// Picks one direction of a link between two of `count` nodes. A single node has no link.
fn single_link(count: usize, rng: &mut ChaCha8Rng) -> Grudges {
    let mut grudges = vec![Vec::new(); count];
    if count > 1 {
        let receiver = rng.random_range(0..count);
        // An offset of at least 1 keeps the sender distinct from the receiver.
        let sender = (receiver + rng.random_range(1..count)) % count;
        grudges[receiver].push(sender);
    }
    grudges
}

/// Picks the time that a lag adds to the latency.
pub(super) fn random_lag(rng: &mut ChaCha8Rng) -> Duration {
    log_uniform_ms(LAG_MS, rng)
}
