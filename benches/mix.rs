//! The input of one broadcast node in challenge 3d: 25 nodes, and as many reads as broadcasts.
//!
//! The input is divided into *cycles*. In a cycle, the cluster receives 25 broadcasts and 25 reads. The node under test
//! receives one of each, and learns the other 24 values from gossip.

#![allow(dead_code, reason = "the race and the instruction counts each use only some of these items")]

const NODES: u64 = 25;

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
    /// The `at` and `age` of a message from the node under test. Without them, the peers acknowledge nothing.
    pub(crate) heard: Option<(u64, u64)>,
}

impl Mix {
    fn message(&self, number: u64, src: &str, body: &str) -> String {
        let dest = self.node();
        format!(r#"{{"id":{number},"src":"{src}","dest":"n{dest}","body":{{{body}}}}}"#) + "\n"
    }

    const fn node(&self) -> u64 {
        match self.role {
            Role::Hub => 0,
            Role::Follower => NODES - 1,
        }
    }

    pub(crate) fn init(&self) -> String {
        let (me, ids) = (self.node(), (0..NODES).map(|node| format!("n{node}")).collect::<Vec<_>>());
        self.message(1, "c2", &format!(r#""type":"init","node_id":"n{me}","node_ids":{ids:?},"msg_id":1"#))
    }

    /// Returns a gossip message that asks for an immediate reply.
    pub(crate) fn ping(&self) -> String {
        let sender = u64::from(matches!(self.role, Role::Hub));
        let at = self.started + sender * START_INTERVAL + 1;
        self.message(
            2,
            &format!("n{sender}"),
            &format!(r#""type":"gossip","at":{at},"age":1,"follows":0,"answer":true"#),
        )
    }

    pub(crate) fn broadcast(&self, cycle: u64) -> String {
        let (value, id) = (cycle * VALUES_PER_CYCLE, 2 * cycle + 2);
        self.message(cycle, "c2", &format!(r#""type":"broadcast","message":{value},"msg_id":{id}"#))
    }

    pub(crate) fn read(&self, cycle: u64) -> String {
        self.message(cycle, "c2", &format!(r#""type":"read","msg_id":{}"#, 2 * cycle + 3))
    }

    /// Returns the gossip messages of a cycle.
    pub(crate) fn gossip(&self, cycle: u64) -> Vec<String> {
        let origins = 1..=ORIGINS;
        match self.role {
            Role::Hub => {
                let schedule = format!(r#""follows":0,"waited":{}"#, PERIOD / 2);
                origins.map(|origin| self.gossip_from(origin, cycle, &run(origin, origin, cycle), &schedule)).collect()
            }
            Role::Follower => {
                let runs: Vec<_> = origins.map(|origin| run(0, origin, cycle)).collect();
                vec![self.gossip_from(0, cycle, &runs.join(","), &format!(r#""next":[{PERIOD},{PERIOD}]"#))]
            }
        }
    }

    fn gossip_from(&self, sender: u64, cycle: u64, runs: &str, schedule: &str) -> String {
        let (incarnation, age) = (self.started + sender * START_INTERVAL, (cycle + 1) * PERIOD);
        let (at, start, end) = (incarnation + age, cycle * VALUES_PER_CYCLE, (cycle + 1) * VALUES_PER_CYCLE);
        let heard = self.heard.map_or_else(String::new, |(at, age)| {
            format!(r#""heard":[{},{age},0,{start}],"#, i128::from(at - age) - i128::from(incarnation))
        });
        let body = format!(r#""type":"gossip","at":{at},"age":{age},"ops":[{runs}],{heard}"log":[{start},{end}]"#);
        self.message(cycle, &format!("n{sender}"), &format!("{body},{schedule}"))
    }
}

/// Returns the one or two values that `origin` receives in a cycle, as a run in a message from `sender`.
fn run(sender: u64, origin: u64, cycle: u64) -> String {
    let (incarnation, value) = ((origin - sender) * START_INTERVAL, cycle * VALUES_PER_CYCLE + origin);
    if origin + ORIGINS < VALUES_PER_CYCLE {
        format!("[{origin},{incarnation},{},{value},{}]", 2 * cycle + 1, value + ORIGINS)
    } else {
        format!("[{origin},{incarnation},{},{value}]", cycle + 1)
    }
}
