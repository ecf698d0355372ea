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
    /// The clock and the age of a message from the node under test. Without them, the peers acknowledge nothing.
    pub(crate) heard: Option<(u64, u64)>,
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
        self.message(1, "c2", &format!(r#""type":"init","node_id":"n{me}","node_ids":{ids:?},"msg_id":1"#))
    }

    /// Returns a gossip message that asks for an immediate reply.
    pub(crate) fn ping(&self) -> String {
        let sender = match self.role {
            Role::Hub => 1,
            Role::Follower => HUB,
        };
        let at = self.incarnation(sender) + 1;
        let meta = Meta { age: 1, ..Meta::default() };
        self.message(
            2,
            &format!("n{sender}"),
            &format!(r#""type":"gossip","at":{at},"meta":"{meta}","follows":0,"answer":true"#),
        )
    }

    pub(crate) fn broadcast(&self, cycle: u64) -> String {
        self.broadcast_of(cycle, |value| value.to_string())
    }

    fn broadcast_of(&self, cycle: u64, text: fn(u64) -> String) -> String {
        let value = text(cycle * VALUES_PER_CYCLE);
        // After `init`, which has ID 1, each cycle uses an even ID for its broadcast and an odd ID for its read.
        let id = 2 * cycle + 2;
        self.message(cycle, "c2", &format!(r#""type":"broadcast","message":{value},"msg_id":{id}"#))
    }

    pub(crate) fn read(&self, cycle: u64) -> String {
        self.message(cycle, "c2", &format!(r#""type":"read","msg_id":{}"#, 2 * cycle + 3))
    }

    /// Returns the gossip messages of a cycle.
    pub(crate) fn gossip(&self, cycle: u64) -> Vec<String> {
        self.gossip_of(cycle, |value| value.to_string())
    }

    /// Returns the gossip and then the broadcast of a cycle, with each value replaced by its JSON `text`.
    pub(crate) fn writes(&self, cycle: u64, text: fn(u64) -> String) -> String {
        self.gossip_of(cycle, text).concat() + &self.broadcast_of(cycle, text)
    }

    fn gossip_of(&self, cycle: u64, text: fn(u64) -> String) -> Vec<String> {
        match self.role {
            Role::Hub => (1..=ORIGINS).map(|origin| self.gossip_from(origin, cycle, origin..=origin, text)).collect(),
            Role::Follower => vec![self.gossip_from(HUB, cycle, 1..=ORIGINS, text)],
        }
    }

    /// Returns the message in which `sender` passes on the values that `origins` have received in a cycle.
    fn gossip_from(&self, sender: u64, cycle: u64, origins: RangeInclusive<u64>, text: fn(u64) -> String) -> String {
        let meta = self.meta(sender, cycle, origins.clone());
        let at = self.incarnation(sender) + meta.age;

        let first_value = cycle * VALUES_PER_CYCLE;
        let ops =
            origins.flat_map(value_offsets).map(|offset| text(first_value + offset)).collect::<Vec<_>>().join(",");
        // A list of integers travels inside a string.
        let quote = if ops.contains('"') { "" } else { "\"" };
        let follows = if sender == HUB { "" } else { r#","follows":0"# };
        let body = format!(r#""type":"gossip","ops":{quote}[{ops}]{quote},"at":{at},"meta":"{meta}"{follows}"#);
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
        Meta {
            age: (cycle + 1) * PERIOD,
            ack: self.heard.map(|(at, age)| Ack {
                incarnation: relative(at - age),
                age,
                hold: 0,
                have: earlier_values,
            }),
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
