//! One direction of a TCP connection over a lossy network.
//!
//! A segment that is dropped or not acknowledged blocks all later segments. As in Linux, it is retransmitted after a
//! timeout that doubles each time. A segment here is everything that a program wrote at one instant.

use std::collections::VecDeque;

use gossip_gloomers_runtime::time::{Duration, Time};

/// The bounds of the retransmission timeout (`TCP_RTO_MIN` and `TCP_RTO_MAX`).
const MIN_RTO: Duration = Duration::from_millis(200);
const MAX_RTO: Duration = Duration::from_mins(2);
/// The maximum number of retransmissions before the connection fails (`tcp_retries2`). Together they take about 15
/// minutes.
const MAX_RETRIES: u32 = 15;

/// A unit of transmission on a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Segment {
    /// The final ACK of the handshake, after which the server can accept the connection.
    Established,
    /// Payload data.
    Bytes(Vec<u8>),
    /// A FIN: the sender has no more data.
    Fin,
}

impl Segment {
    /// Returns the size of the payload in bytes.
    pub(super) const fn length(&self) -> usize {
        if let Self::Bytes(bytes) = self { bytes.len() } else { 0 }
    }
}

/// The outcome of one attempt to send a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Delivery {
    /// The packet is dropped.
    Lost,
    /// The packet arrives after a delay. Its acknowledgment may still be dropped.
    Arrives { after: Duration, is_acknowledged: bool },
}

/// An event that the caller must schedule or record after a transmission.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum StreamEvent {
    Arrives(Time, Segment),
    /// A segment with this many bytes was dropped.
    Lost(usize),
    /// The caller must call [`Stream::retry`] at this time.
    Retry(Time),
    /// The connection has failed.
    GiveUp,
}

/// The sender's state for one direction of a connection.
#[derive(Debug, Default)]
pub(super) struct Stream {
    /// The unacknowledged segments. `None` stands for a segment that has arrived but whose acknowledgment was dropped.
    unacknowledged: VecDeque<Option<Segment>>,
    /// The number of times that the first segment has been retransmitted, or `None` if no retransmission is pending.
    retries: Option<u32>,
    /// The arrival time of the latest segment. Later segments never arrive before it.
    last_arrival: Time,
    /// The time of the first attempt to send the segment that is being retransmitted.
    first_attempt: Time,
    /// How long a segment may stay unacknowledged before the connection fails (`TCP_USER_TIMEOUT`).
    pub(super) user_timeout: Option<Duration>,
}

impl Stream {
    /// Queues a segment and sends it unless a retransmission is pending. `cross` decides the outcome of each attempt.
    pub(super) fn send(
        &mut self,
        segment: Segment,
        now: Time,
        cross: &mut dyn FnMut() -> Delivery,
    ) -> Vec<StreamEvent> {
        self.unacknowledged.push_back(Some(segment));
        if self.is_retransmitting() { Vec::new() } else { self.transmit(now, cross) }
    }

    /// Retransmits the unacknowledged segments.
    pub(super) fn retry(&mut self, now: Time, cross: &mut dyn FnMut() -> Delivery) -> Vec<StreamEvent> {
        self.transmit(now, cross)
    }

    /// Takes back the acknowledgment of the latest segment. Returns when to [retry](Stream::retry), unless a
    /// retransmission is pending already.
    pub(super) fn lose_acknowledgment(&mut self, now: Time) -> Option<Time> {
        if self.is_retransmitting() {
            return None;
        }
        self.unacknowledged.push_front(None);
        self.retries = Some(0);
        self.first_attempt = now;
        Some(now + MIN_RTO)
    }

    /// Returns whether a retransmission is pending.
    pub(super) const fn is_retransmitting(&self) -> bool {
        self.retries.is_some()
    }

    /// Stops retransmitting, because the connection has been reset.
    pub(super) fn abandon(&mut self) {
        self.unacknowledged.clear();
    }

    /// Returns the arrival time of the latest segment.
    pub(super) const fn last_arrival(&self) -> Time {
        self.last_arrival
    }

    /// Sends the queued segments in order, until one of them is not acknowledged or exceeds the user timeout. The last
    /// event then says whether to retry or to give up. `cross` decides the outcome of each attempt.
    fn transmit(&mut self, now: Time, cross: &mut dyn FnMut() -> Delivery) -> Vec<StreamEvent> {
        let mut events = Vec::new();
        while !self.unacknowledged.is_empty() {
            if !self.is_retransmitting() {
                self.first_attempt = now;
            }
            let deadline = self.user_timeout.map(|timeout| self.first_attempt + timeout);
            if deadline.is_some_and(|deadline| deadline <= now) {
                events.push(StreamEvent::GiveUp);
                break;
            }

            let delivery = cross();
            if let Some(event) = self.record_attempt(delivery, now) {
                events.push(event);
            }
            if !matches!(delivery, Delivery::Arrives { is_acknowledged: true, .. }) {
                events.push(self.back_off(now, deadline));
                break;
            }
            self.retries = None;
            self.unacknowledged.pop_front();
        }
        events
    }

    /// Records an attempt to send the oldest unacknowledged segment, and returns the event for its loss or arrival.
    ///
    /// A segment that arrives is moved into the event, and leaves `None` in the queue until it is acknowledged. If it
    /// arrives again, there is no event.
    fn record_attempt(&mut self, delivery: Delivery, now: Time) -> Option<StreamEvent> {
        let undelivered = self.unacknowledged.front_mut().expect("a segment was sent");
        match delivery {
            Delivery::Lost => Some(StreamEvent::Lost(undelivered.as_ref().map_or(0, Segment::length))),
            Delivery::Arrives { after, .. } => {
                let segment = undelivered.take()?;
                self.last_arrival = self.last_arrival.max(now + after);
                Some(StreamEvent::Arrives(self.last_arrival, segment))
            }
        }
    }

    /// Counts a failed attempt, and decides whether and when to retry. A `deadline` replaces the limit on retries.
    fn back_off(&mut self, now: Time, deadline: Option<Time>) -> StreamEvent {
        let retries = self.retries.map_or(0, |retries| retries + 1);
        self.retries = Some(retries);
        let timeout = MIN_RTO * 2_u32.pow(retries.min(MAX_RETRIES));
        let retry_at = now + timeout.min(MAX_RTO);
        match deadline {
            Some(deadline) => StreamEvent::Retry(retry_at.min(deadline)),
            None if retries > MAX_RETRIES => StreamEvent::GiveUp,
            None => StreamEvent::Retry(retry_at),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LATENCY: Duration = Duration::from_millis(10);
    const ARRIVES: Delivery = Delivery::Arrives { after: LATENCY, is_acknowledged: true };

    fn at(ms: u64) -> Time {
        Time::from_millis(ms)
    }

    fn bytes(text: &str) -> Segment {
        Segment::Bytes(text.into())
    }

    #[test]
    fn segments_arrive_in_order_whatever_their_latency() {
        let mut stream = Stream::default();
        let slow = Delivery::Arrives { after: LATENCY * 5, is_acknowledged: true };
        assert_eq!(stream.send(bytes("a"), at(0), &mut || slow), [StreamEvent::Arrives(at(50), bytes("a"))]);
        assert_eq!(stream.send(bytes("b"), at(1), &mut || ARRIVES), [StreamEvent::Arrives(at(50), bytes("b"))]);
        assert_eq!(stream.send(Segment::Fin, at(60), &mut || ARRIVES), [StreamEvent::Arrives(at(70), Segment::Fin)]);
    }

    #[test]
    fn a_partition_delays_all_segments_and_the_timeout_doubles() {
        let mut stream = Stream::default();
        assert_eq!(
            stream.send(bytes("a"), at(0), &mut || Delivery::Lost),
            [StreamEvent::Lost(1), StreamEvent::Retry(at(200))]
        );
        assert_eq!(stream.send(bytes("b"), at(100), &mut || ARRIVES), [], "the second segment waits for the first");
        assert_eq!(stream.retry(at(200), &mut || Delivery::Lost), [StreamEvent::Lost(1), StreamEvent::Retry(at(600))]);
        let both = [StreamEvent::Arrives(at(610), bytes("a")), StreamEvent::Arrives(at(610), bytes("b"))];
        assert_eq!(stream.retry(at(600), &mut || ARRIVES), both);
        let restarted = [StreamEvent::Lost(1), StreamEvent::Retry(at(900))];
        assert_eq!(stream.send(bytes("c"), at(700), &mut || Delivery::Lost), restarted);
    }

    #[test]
    fn without_acknowledgments_only_the_first_segment_arrives_and_only_once() {
        let mut stream = Stream::default();
        let mut unacknowledged = || Delivery::Arrives { after: LATENCY, is_acknowledged: false };
        let steps = stream.send(bytes("a"), at(0), &mut unacknowledged);
        assert_eq!(steps, [StreamEvent::Arrives(at(10), bytes("a")), StreamEvent::Retry(at(200))]);
        assert_eq!(stream.send(bytes("b"), at(1), &mut unacknowledged), []);
        assert_eq!(stream.retry(at(200), &mut unacknowledged), [StreamEvent::Retry(at(600))]);
        assert_eq!(stream.retry(at(600), &mut || ARRIVES), [StreamEvent::Arrives(at(610), bytes("b"))]);
    }

    #[test]
    fn a_connection_times_out_after_about_fifteen_minutes_or_after_its_user_timeout() {
        for (seconds, expected) in [(None, 924), (Some(2), 2), (Some(10_000), 10_000)] {
            let mut stream = Stream { user_timeout: seconds.map(Duration::from_secs), ..Stream::default() };
            let mut now = at(5_000);
            let mut steps = stream.send(bytes("a"), now, &mut || Delivery::Lost);
            while let [StreamEvent::Lost(1), StreamEvent::Retry(next)] = steps[..] {
                now = next;
                steps = stream.retry(now, &mut || Delivery::Lost);
            }
            assert_eq!((steps.last(), now.since(at(5_000)).as_secs()), (Some(&StreamEvent::GiveUp), expected));
        }
    }

    proptest! {
        #[test]
        fn segments_arrive_once_and_in_order_despite_loss(
            fates in prop::collection::vec(0..3_u8, 0..12), latencies in prop::collection::vec(0..50_u64, 1..20),
        ) {
            let (mut fates, mut next) = (fates.into_iter(), 0);
            let mut cross = || {
                next += 1;
                let after = Duration::from_millis(latencies[next % latencies.len()]);
                match fates.next() {
                    Some(0) => Delivery::Lost,
                    fate => Delivery::Arrives { after, is_acknowledged: fate != Some(1) },
                }
            };
            let (mut stream, mut arrived, mut retry) = (Stream::default(), Vec::new(), None);
            let mut take = |steps: Vec<StreamEvent>, retry: &mut Option<Time>| {
                for step in steps {
                    match step {
                        StreamEvent::Arrives(at, segment) => arrived.push((at, segment)),
                        StreamEvent::Retry(at) => *retry = Some(at),
                        StreamEvent::Lost(_) => {}
                        StreamEvent::GiveUp => panic!("too few segments are dropped for the connection to fail"),
                    }
                }
            };
            let segments: Vec<_> = (0..10).map(|number: u8| Segment::Bytes(vec![number])).collect();
            for (ms, segment) in (0..).step_by(150).zip(&segments) {
                while let Some(at) = retry.take_if(|due| *due <= at(ms)) {
                    take(stream.retry(at, &mut cross), &mut retry);
                }
                take(stream.send(segment.clone(), at(ms), &mut cross), &mut retry);
            }
            while let Some(at) = retry.take() {
                take(stream.retry(at, &mut cross), &mut retry);
            }
            prop_assert!(arrived.is_sorted_by_key(|(at, _)| *at));
            prop_assert_eq!(arrived.into_iter().map(|(_, segment)| segment).collect::<Vec<_>>(), segments);
        }
    }
}
