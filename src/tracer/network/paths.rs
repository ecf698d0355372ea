//! How long a packet takes from one program to another: through the network stacks, and between nodes over a link.

use super::stream::Crossing;
use super::{DrawDelay, Links};
use gossip_gloomers_runtime::time::{Duration, Time};

/// Links that deliver everything at once.
struct Direct;

impl Links for Direct {
    fn latency(&mut self, _: usize, _: usize) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    fn is_cut(&self, _: usize, _: usize) -> bool {
        false
    }
}

/// The paths between all nodes, and from each node to itself.
pub(super) struct Paths {
    pub(super) links: Box<dyn Links>,
    /// Draws the time that a packet spends in the network stacks.
    pub(super) stack_delay: DrawDelay,
    /// When the latest packet of each node leaves its stack. A stack keeps packets in order; only links reorder them.
    last_departures: Vec<Time>,
}

impl Paths {
    /// Paths that take no time.
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            links: Box::new(Direct),
            stack_delay: Box::new(|| Duration::ZERO),
            last_departures: vec![Time::ZERO; nodes],
        }
    }

    /// How a packet that is sent now crosses the network between two nodes, or the loopback of one.
    pub(super) fn cross(&mut self, from: usize, to: usize, now: Time) -> Crossing {
        let departure = self.last_departures[from].max(now + (self.stack_delay)());
        self.last_departures[from] = departure;
        let in_stack = departure.since(now);
        if from == to {
            return Crossing::Arrives { after: in_stack, is_acknowledged: true };
        }
        match self.links.latency(from, to) {
            Some(latency) => {
                Crossing::Arrives { after: in_stack + latency, is_acknowledged: !self.links.is_cut(to, from) }
            }
            None => Crossing::Lost,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packet_on_the_loopback_takes_its_delay_and_overtakes_no_earlier_one() {
        let mut paths = Paths::new(2);
        let mut delays = [30, 10, 10].map(Duration::from_nanos).into_iter();
        paths.stack_delay = Box::new(move || delays.next().expect("three packets"));
        for (node, sent, after) in [(0, 0, 30), (0, 5, 25), (1, 5, 10)] {
            let expected = Crossing::Arrives { after: Duration::from_nanos(after), is_acknowledged: true };
            assert_eq!(paths.cross(node, node, Time::from_nanos(sent)), expected);
        }
    }
}
