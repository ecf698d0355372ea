//! Moves a message from its sender to its receiver's queue.
//!
//! Jitter can delay the reading of a node's output. A message counts as sent when the node writes it, but its latency
//! starts only when the network reads it, and until then it holds up no other node's messages.

use gossip_gloomers_runtime::time::{Duration, Time};

use super::{Fate, Message, Network};

/// When the copies of a message enter the network. By default there is one, which enters at once.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Copies {
    pub(super) postponed_by: Duration,
    /// The time from the original to the second copy, if there is one.
    pub(super) repeated_after: Option<Duration>,
    /// Whether the second copy passes partitions.
    pub(super) is_replay: bool,
}

/// A message that has been sent and is not in its receiver's queue yet.
#[derive(Debug)]
pub(super) struct Written {
    message: Message,
    copies: Copies,
}

impl Network {
    /// Queues a message for its receiver, either now or when the network reads the output of the node `writer`.
    pub(super) fn submit(&mut self, mut message: Message, copies: Copies, writer: Option<usize>, now: Time) {
        let read_at = match writer {
            Some(node) => self.delays.schedule_read(&mut self.receivers[node].reader, now),
            None => now,
        };
        // The latency starts only when the network reads the message.
        message.deadline = message.deadline + read_at.since(now);
        let written = Written { message, copies };

        // Earlier output that is read at this very instant goes first.
        let is_behind_earlier_output = writer.is_some() && self.is_output_due(now);
        if read_at > now || is_behind_earlier_output {
            self.written.insert((read_at, written.message.id), written);
        } else {
            self.enqueue(written, now);
        }
    }

    /// Returns when the network next reads delayed output or admits a postponed message.
    pub fn next_output(&self) -> Option<Time> {
        self.next_read().into_iter().chain(self.late.next()).min()
    }

    fn is_output_due(&self, now: Time) -> bool {
        self.next_read().is_some_and(|read_at| read_at <= now)
    }

    fn next_read(&self) -> Option<Time> {
        self.written.first_key_value().map(|((read, _), _)| *read)
    }

    /// Returns whether the network has yet to read a message from `node`.
    pub fn has_delayed_output(&self, node: usize) -> bool {
        self.written.values().any(|written| written.message.from == Some(node))
    }

    /// Takes in the postponed messages and the delayed output that are due by `now`. Returns the IDs of the clients
    /// that got mail.
    pub fn read_output(&mut self, now: Time) -> Vec<usize> {
        self.admit_due(now);
        let mut clients = Vec::new();
        while self.is_output_due(now) {
            let (_, written) = self.written.pop_first().expect("a message is due");
            clients.extend(written.message.client);
            self.enqueue(written, now);
        }
        clients
    }

    /// Returns the delayed output that is addressed to `receiver`, with the times at which its latency ends.
    pub(super) fn written_to(&self, receiver: usize) -> impl Iterator<Item = (Time, &Message)> {
        let messages = self.written.values().map(|written| (written.message.deadline, &written.message));
        messages.filter(move |(_, message)| message.receiver == Some(receiver))
    }

    /// Puts a message into its client's mailbox, or admits each of its copies to the network. Partitions of client
    /// programs drop their messages here, because the inboxes know only the partitions between servers.
    fn enqueue(&mut self, Written { message, copies }: Written, now: Time) {
        if self.is_cut_for_client(&message) {
            self.links.count_partitioned();
            self.settle(message.slot, now, Fate::Partitioned);
            return;
        }
        if let Some(client) = message.client {
            self.mail[client].push_back(message);
            return;
        }

        self.follow_with_old_copy(&message, copies, now);
        if let Some(after) = copies.repeated_after {
            self.record_duplicate(&message);
            let copy = Message { is_replay: copies.is_replay, ..message.clone() };
            self.admit(copy, copies.postponed_by.saturating_add(after), now);
        }
        self.admit(message, copies.postponed_by, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::jitter::{Delays, Jitter};
    use crate::network::{Conditions, Delivery, Latency, Shape};

    fn overloaded(seed: u64) -> Network {
        network(Jitter::Overloaded, 100, seed)
    }

    fn network(jitter: Jitter, mean_ms: u64, seed: u64) -> Network {
        let latency = Latency { shape: Shape::Constant, mean_ms };
        let conditions = Conditions { latency, delivery: Delivery::Held, loss: 0.0, duplication: 0.0 };
        let mut network = Network::new(conditions, seed);
        network.add_receiver("n0");
        network.add_receiver("n1");
        network.open_client();
        network.delay(Delays::new(jitter, seed, 4));
        network
    }

    fn print(network: &mut Network, dest: &str, at: Time) {
        let line = format!(r#"{{"src":"n0","dest":"{dest}","body":{{"type":"news"}}}}"#);
        network.accept(0, line.as_bytes(), at).expect("a valid line");
    }

    /// Reads all delayed output, and returns when the last line was read.
    fn read_all(network: &mut Network) -> Time {
        let reads = std::iter::from_fn(|| network.next_output().inspect(|at| drop(network.read_output(*at))));
        reads.last().expect("some output was delayed")
    }

    #[test]
    fn the_latency_of_a_message_starts_when_its_line_is_read() {
        let mut network = overloaded(1);
        (0..100).for_each(|_| print(&mut network, "c0", Time::ZERO));
        print(&mut network, "n1", Time::ZERO);
        assert!(network.take_mail(0, Time::ZERO).is_none());
        assert_eq!((network.due(1), network.in_flight(1).count()), (None, 1));
        let read = read_all(&mut network);
        assert!(network.due(1) >= Some(read + Duration::from_millis(99)));
    }

    #[test]
    fn a_request_can_arrive_inside_a_burst_with_any_jitter_but_none() {
        for jitter in Jitter::ALL {
            let mut network = network(jitter, 0, 1);
            (0..100).for_each(|_| print(&mut network, "n1", Time::ZERO));
            let sent = network.next_output().unwrap_or(Time::ZERO);
            network.read_output(sent);
            network.send("c0", "n1", "{}", sent).expect("the client is open");
            while let Some(at) = network.next_output() {
                network.read_output(at);
            }
            let position = network.in_flight(1).position(|(_, message)| &*message.src == "c0");
            assert_eq!((1..100).contains(&position.expect("the request is queued")), jitter != Jitter::None);
        }
    }

    #[test]
    fn output_stays_in_order_when_the_jitter_ends() {
        let mut network = overloaded(1);
        print(&mut network, "c0", Time::ZERO);
        let read = network.next_output().expect("the line is delayed");
        network.delay(Delays::default());
        print(&mut network, "c0", Time::ZERO);
        print(&mut network, "c0", read);
        read_all(&mut network);
        let ids: Vec<_> = std::iter::from_fn(|| network.take_mail(0, read)).map(|message| message.id).collect();
        assert_eq!(ids, [0, 1, 2]);
    }

    #[test]
    fn a_restarted_node_does_not_wait_for_the_output_of_its_previous_process() {
        let mut network = overloaded(1);
        (0..5000).for_each(|_| print(&mut network, "n1", Time::ZERO));
        network.restart(0, Time::ZERO);
        print(&mut network, "c0", Time::ZERO);
        assert_eq!(network.read_output(Time::from_millis(140)), [0]);
        assert!(network.has_delayed_output(0) && !network.has_delayed_output(1));
    }

    #[test]
    fn bursts_are_read_as_slowly_as_in_the_journals_of_an_overloaded_machine() {
        const SEEDS: u32 = 20;
        const BURSTS: u32 = 20;
        let mut totals = [Duration::ZERO; 2];
        for seed in 0..SEEDS {
            let mut network = overloaded(seed.into());
            for burst in 0..2 * BURSTS {
                let at = Time::ZERO + Duration::from_secs(burst.into());
                (0..24).for_each(|_| print(&mut network, "c0", at));
                totals[usize::from(burst >= BURSTS)] += read_all(&mut network).since(at);
            }
        }
        // In the journals of the built-in node, the first 20 rounds took 32 and 41 ms on average, and the rest 10 ms.
        let [cold_ms, warm_ms] = totals.map(|total| (total / SEEDS / BURSTS).as_millis());
        assert!((32..55).contains(&cold_ms) && (10..20).contains(&warm_ms), "{cold_ms} and {warm_ms} ms");
    }
}
