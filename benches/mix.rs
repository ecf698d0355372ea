//! The input of one broadcast node in challenge 3d: 25 nodes, and as many reads as broadcasts.
//!
//! The input is divided into *cycles*. In a cycle, the cluster receives 25 broadcasts and 25 reads. The node under test
//! receives one of each, and learns the other 24 values from gossip.

#![allow(dead_code, reason = "the race and the instruction counts each use only some of these items")]

use std::ops::RangeInclusive;

use crate::gossip_meta::{Ack, Label, Meta};

const NODES: u64 = 25;
const HUB: u64 = 0;

/// The number of values that the cluster receives in a cycle.
pub(crate) const VALUES_PER_CYCLE: u64 = NODES;

/// The number of cycles in the challenge, which broadcasts 50 values per second for 20 seconds.
pub(crate) const CYCLES: u64 = 1_000 / VALUES_PER_CYCLE;

/// The number of other nodes that receive a broadcast in a cycle. 24 random choices among 24 nodes hit about this many.
const ORIGINS: u64 = 16;

/// The length of a cycle according to the peers' clocks, in microseconds.
const PERIOD: u64 = 500_000;

/// The time between the starts of two consecutive nodes, in microseconds.
const START_INTERVAL: u64 = 2_000;

/// The role of the node under test.
#[derive(Clone, Copy)]
pub(crate) enum Role {
    /// The first node, which receives one gossip message from each origin in a cycle.
    Hub,
    /// The last node, which receives one gossip message from the hub in a cycle.
    Follower,
}

/// The clients and peers of the node under test.
pub(crate) struct Mix {
    pub(crate) role: Role,
    /// The time at which the first node started, in microseconds since the Unix epoch.
    pub(crate) started: u64,
    /// The message from the node under test that the peers acknowledge, if any.
    pub(crate) heard: Option<GossipStamp>,
}

/// The times in a gossip message, in microseconds.
#[derive(Clone, Copy)]
pub(crate) struct GossipStamp {
    /// The sender's clock.
    pub(crate) at: u64,
    /// The time since the sender started.
    pub(crate) age: u64,
}

impl GossipStamp {
    /// Returns the time at which the sender started.
    const fn incarnation(self) -> u64 {
        self.at - self.age
    }
}

impl Mix {
    fn message(&self, number: u64, src: &str, body: &str) -> String {
        let dest = self.node();
        format!(r#"{{"id":{number},"src":"{src}","dest":"n{dest}","body":{{{body}}}}}"#) + "\n"
    }

    const fn node(&self) -> u64 {
        match self.role {
            Role::Hub => HUB,
            Role::Follower => NODES - 1,
        }
    }

    pub(crate) fn init(&self) -> String {
        let me = self.node();
        let ids = (0..NODES).map(|node| format!("n{node}")).collect::<Vec<_>>();
        // A node ignores requests whose `id` is lower than that of its `init`.
        self.message(0, "c2", &format!(r#""type":"init","node_id":"n{me}","node_ids":{ids:?},"msg_id":1"#))
    }

    /// Returns a gossip message that asks for an immediate reply.
    pub(crate) fn ping(&self) -> String {
        const ID_AFTER_INIT: u64 = 2;
        const FIRST_FOLLOWER: u64 = 1;
        let sender = match self.role {
            Role::Hub => FIRST_FOLLOWER,
            Role::Follower => HUB,
        };
        let meta = Meta { age: 1, ..Meta::default() };
        let at = self.incarnation(sender) + meta.age;
        let body = format!(r#""type":"gossip","at":{at},"meta":"{meta}","follows":0,"answer":true"#);
        self.message(ID_AFTER_INIT, &format!("n{sender}"), &body)
    }

    pub(crate) fn broadcast(&self, cycle: u64) -> String {
        self.broadcast_with(cycle, |value| value.to_string())
    }

    fn broadcast_with(&self, cycle: u64, to_json: fn(u64) -> String) -> String {
        let value = to_json(cycle * VALUES_PER_CYCLE);
        // After `init`, which has ID 1, each cycle uses an even ID for its broadcast and an odd ID for its read.
        let id = 2 * cycle + 2;
        self.message(cycle, "c2", &format!(r#""type":"broadcast","message":{value},"msg_id":{id}"#))
    }

    pub(crate) fn read(&self, cycle: u64) -> String {
        self.message(cycle, "c2", &format!(r#""type":"read","msg_id":{}"#, 2 * cycle + 3))
    }

    /// Returns the gossip messages of a cycle.
    pub(crate) fn gossip(&self, cycle: u64) -> Vec<String> {
        self.gossip_with(cycle, |value| value.to_string())
    }

    /// Returns the gossip and then the broadcast of a cycle, with each value replaced by the result of `to_json`.
    pub(crate) fn writes(&self, cycle: u64, to_json: fn(u64) -> String) -> String {
        self.gossip_with(cycle, to_json).concat() + &self.broadcast_with(cycle, to_json)
    }

    /// Returns the gossip of a cycle. The hub hears from each origin, and a follower gets all values from the hub.
    fn gossip_with(&self, cycle: u64, to_json: fn(u64) -> String) -> Vec<String> {
        match self.role {
            Role::Hub => {
                (1..=ORIGINS).map(|origin| self.gossip_from(origin, cycle, origin..=origin, to_json)).collect()
            }
            Role::Follower => vec![self.gossip_from(HUB, cycle, 1..=ORIGINS, to_json)],
        }
    }

    /// Returns the message in which `sender` passes on the values that `origins` have received in a cycle.
    fn gossip_from(&self, sender: u64, cycle: u64, origins: RangeInclusive<u64>, to_json: fn(u64) -> String) -> String {
        let meta = self.meta(sender, cycle, origins.clone());
        let at = self.incarnation(sender) + meta.age;

        let first_value = cycle * VALUES_PER_CYCLE;
        let values: Vec<_> = origins.flat_map(value_offsets).map(|offset| to_json(first_value + offset)).collect();
        let ops = ops_field(&values);
        let follows = if sender == HUB { "" } else { r#","follows":0"# };
        let body = format!(r#""type":"gossip","ops":{ops},"at":{at},"meta":"{meta}"{follows}"#);
        self.message(cycle, &format!("n{sender}"), &body)
    }

    /// Returns the header of the gossip that `sender` sends at the end of a cycle.
    fn meta(&self, sender: u64, cycle: u64, origins: RangeInclusive<u64>) -> Meta<'static> {
        // The header states incarnations relative to the sender's.
        let relative = |incarnation: u64| incarnation.cast_signed() - self.incarnation(sender).cast_signed();
        let labels = origins.map(|node| {
            let count = value_offsets(node).count() as u64;
            Label { node, incarnation: relative(self.incarnation(node)), first: count * cycle + 1, count }
        });

        let earlier_values = cycle * VALUES_PER_CYCLE;
        let ack = self.heard.map(|heard| Ack {
            incarnation: relative(heard.incarnation()),
            age: heard.age,
            hold: 0,
            have: earlier_values,
        });
        Meta {
            age: (cycle + 1) * PERIOD,
            ack,
            log: Some([earlier_values, VALUES_PER_CYCLE]),
            stable: None,
            next: if sender == HUB { Some([PERIOD; 2]) } else { None },
            waited: if sender == HUB { None } else { Some(PERIOD / 2) },
            labels: labels.collect(),
        }
    }

    /// Returns the time at which a node started.
    fn incarnation(&self, node: u64) -> u64 {
        self.started + node * START_INTERVAL
    }
}

/// Returns the one or two values that an origin receives in a cycle, relative to the cycle's first value.
fn value_offsets(origin: u64) -> impl Iterator<Item = u64> {
    [origin, origin + ORIGINS].into_iter().filter(|offset| *offset < VALUES_PER_CYCLE)
}

/// Joins JSON integers or JSON strings into the `ops` of a gossip message. A list of integers travels inside a string.
fn ops_field(values: &[String]) -> String {
    let list = values.join(",");
    let has_strings = list.contains('"');
    if has_strings { format!("[{list}]") } else { format!(r#""[{list}]""#) }
}
