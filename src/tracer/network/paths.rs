//! Computes a packet's delay: the time in the network stacks, plus the link's latency if it goes to another node.

use super::stream::Delivery;
use super::{DelaySampler, Links, PacketFault, Protocol};
use gossip_gloomers_runtime::time::{Duration, Time};

/// The way from one node to another. If both are the same, it is that node's loopback.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodeLink {
    pub(super) from: usize,
    pub(super) to: usize,
}

/// Links with no latency and no loss.
struct Direct;

impl Links for Direct {
    fn latency(&mut self, _: usize, _: usize) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    fn is_partitioned(&self, _: usize, _: usize) -> bool {
        false
    }
}

/// The paths between all nodes, and from each node to itself.
pub(super) struct Paths {
    pub(super) links: Box<dyn Links>,
    /// Samples the time that a packet spends in the network stacks.
    pub(super) stack_delay: DelaySampler,
    /// The time at which each node's latest packet leaves its stack. Stacks preserve order; only links reorder packets.
    last_departures: Vec<Time>,
    /// Whether each node has power. A node without it neither sends nor receives.
    pub(super) has_power: Vec<bool>,
}

impl Paths {
    /// Creates paths without any delay.
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            links: Box::new(Direct),
            stack_delay: Box::new(|| Duration::ZERO),
            last_departures: vec![Time::ZERO; nodes],
            has_power: vec![true; nodes],
        }
    }

    /// Reports a packet with new data to its link, and returns the packet's fault.
    pub(super) fn on_data(&mut self, NodeLink { from, to }: NodeLink, protocol: Protocol) -> PacketFault {
        if from == to { PacketFault::default() } else { self.links.on_data(from, to, protocol == Protocol::Udp) }
    }

    /// Decides whether and when a packet sent at `now` arrives.
    pub(super) fn cross(&mut self, link: NodeLink, now: Time) -> Delivery {
        self.cross_with(PacketFault::default(), link, now)
    }

    /// Decides whether and when a packet that is sent at `now` arrives, with `fault` applied to it.
    ///
    /// The packet first passes through the sender's network stack, and then over the link. Its departure from the stack
    /// is recorded even if the link loses it. A packet within one node uses no link, so it ignores `fault`.
    pub(super) fn cross_with(&mut self, fault: PacketFault, NodeLink { from, to }: NodeLink, now: Time) -> Delivery {
        if !self.has_power[from] || !self.has_power[to] {
            return Delivery::Lost;
        }

        let in_stack = self.pass_through_stack(from, now);
        if from == to {
            return Delivery::Arrives { after: in_stack, is_acknowledged: true };
        }

        let Some(link_latency) = self.links.latency(from, to) else { return Delivery::Lost };
        if fault.is_dropped {
            return Delivery::Lost;
        }
        let latency = fault.latency.unwrap_or(link_latency);
        let lag = self.links.lag(from, to);
        let after = in_stack.saturating_add(latency).saturating_add(fault.postponed_by).saturating_add(lag);
        Delivery::Arrives { after, is_acknowledged: !self.links.is_partitioned(to, from) }
    }

    /// Records a packet's departure from a node's network stack, and returns the time that it spends there.
    fn pass_through_stack(&mut self, node: usize, now: Time) -> Duration {
        let delay = (self.stack_delay)();
        // A packet never overtakes an earlier one in the same stack.
        let departure = self.last_departures[node].max(now + delay);
        self.last_departures[node] = departure;
        departure.since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_packets_are_delayed_but_stay_in_order() {
        let mut paths = Paths::new(2);
        let mut delays = [30, 10, 10].map(Duration::from_nanos).into_iter();
        paths.stack_delay = Box::new(move || delays.next().expect("the test sends three packets"));
        for (node, sent, after) in [(0, 0, 30), (0, 5, 25), (1, 5, 10)] {
            let expected = Delivery::Arrives { after: Duration::from_nanos(after), is_acknowledged: true };
            assert_eq!(paths.cross(NodeLink { from: node, to: node }, Time::from_nanos(sent)), expected);
        }
    }
}
