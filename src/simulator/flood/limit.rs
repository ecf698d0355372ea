//! The limit on the work that traffic may cause. It cuts a test short that could not be simulated to its end.
//!
//! The rate of messages alone does not show that, because a flood saturates the nodes at a rate that correct but
//! wasteful programs reach too. So the limit applies to the *excess*, the messages that no timer explains, and it grows
//! with the clients' requests and with time.

use gossip_gloomers_runtime::time::{Duration, Time};

use super::traffic::{Content, DENSE_INTERVAL, FastMap, MAX_RETRIES, MIN_PAUSE, RefusedCall, with_room};

/// An excess is forgotten after a pause of this length.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// A copy that follows the previous one after this time is no excess, so a timer of 50 ms may resend every value.
const RESEND_INTERVAL: Duration = Duration::from_millis(40);
/// Copies at shorter intervals are no excess either, if the intervals are pauses that differ by less than this.
const TIMER_JITTER: Duration = Duration::from_millis(1);
/// The smallest excess that reaches the limit.
const MIN_EXCESS: u64 = 10_000;
/// A smaller excess is enough once it has cost this much work, in approximate microseconds of CPU time. A Python node
/// that starts a thread for each message takes ten times as long per message as a Go node.
const MAX_WORK: u64 = 4_000_000;
const MIN_EXPENSIVE_EXCESS: u64 = 2_000;
/// After `t` seconds, the limit is at least `MIN_GROWTH * t * t`. At this pace, the nodes would send 100,000 messages
/// and acknowledgments per second after 20 s.
const MIN_GROWTH: u64 = 1_250;
/// The number of messages per client request that a cluster of any size may send.
const MESSAGES_PER_REQUEST: u64 = 100;
/// The number of further messages per client request for each ordered pair of nodes. This is twice the cost of a
/// broadcast in which every node forwards each value to every other node.
const MESSAGES_PER_PAIR: u64 = 2;
/// The number of lines of any kind that programs may print per second, besides [`MESSAGES_PER_PAIR`] at the test's
/// rate. Simulating them takes about ten seconds.
const MAX_LINES: u64 = 100_000;

/// The error that cuts a test short because its nodes flood the network. The text gives the evidence.
#[derive(Debug, thiserror::Error)]
#[error("the nodes flooded the network: {0}. Check for messages that are forwarded or retried in an endless loop")]
pub struct Flooded(String);

/// The excess since the last pause.
#[derive(Debug, Default)]
struct Excess {
    first: Time,
    last: Time,
    /// The work of the test when the excess was first checked.
    work_before: Option<u64>,
    messages: u64,
    repeats: u64,
    copies: FastMap<Content, CopySeries>,
}

/// The copies of one message on one link.
#[derive(Debug)]
struct CopySeries {
    count: u32,
    last: Time,
    /// The last two intervals between copies, newest first.
    gaps: [Duration; 2],
}

/// Counts the traffic of one test against the limit.
#[derive(Debug, Default)]
pub(super) struct WorkLimit {
    /// Whether [`MIN_EXPENSIVE_EXCESS`] is enough whatever its work.
    pub(super) expects_flood: bool,
    nodes: u64,
    /// The number of requests that clients have sent.
    requests: u64,
    /// For each link, the time from which its next message is not dense, and the time of its last message.
    links: FastMap<[usize; 2], [Time; 2]>,
    /// When each message that a fault kept from being answered was last sent.
    attempts: FastMap<Content, Time>,
    /// The number of messages that are no excess because they answer a released backlog.
    excused: usize,
    excess: Option<Excess>,
    /// The latest refused retry, its time, and the number of such retries at that instant.
    refused: Option<(RefusedCall, Time, u64)>,
    /// The start of the current second, and the number of lines in it.
    lines: (Time, u64),
    /// `None` for nodes in this process, whose lines are cheap.
    max_lines: Option<u64>,
}

impl WorkLimit {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the rate is positive")]
    pub(super) fn new(nodes: usize, rate: f64, has_programs: bool) -> Self {
        let limit = Self { nodes: nodes as u64, ..Self::default() };
        let max_lines = MAX_LINES.saturating_add(limit.between_all_pairs().saturating_mul(rate as u64));
        Self { max_lines: has_programs.then_some(max_lines), ..limit }
    }

    const fn between_all_pairs(&self) -> u64 {
        MESSAGES_PER_PAIR * self.nodes * self.nodes.saturating_sub(1)
    }

    pub(super) fn on_line(&mut self, now: Time) {
        if now.since(self.lines.0) >= Duration::from_secs(1) {
            self.lines = (now, 0);
        }
        self.lines.1 += 1;
    }

    pub(super) const fn on_request(&mut self) {
        self.requests += 1;
    }

    pub(super) const fn on_release(&mut self, messages: usize) {
        self.excused += messages;
    }

    /// Counts a refused retry. Without jitter and latency, such retries stop the clock.
    pub(super) fn on_refusal(&mut self, refusal: RefusedCall, now: Time) {
        let earlier = self.refused.take().filter(|(_, at, _)| *at == now).map_or(0, |(.., count)| count);
        self.refused = Some((refusal, now, earlier + 1));
    }

    /// Counts a message between two nodes. Correct nodes retry on a disturbed link, so only hasty retries count there.
    pub(super) fn on_message(&mut self, link: [usize; 2], fingerprint: u64, is_disturbed: bool, now: Time) {
        let has_paused = |last| now.since(last) > MIN_PAUSE / 2;
        if is_disturbed && with_room(&mut self.attempts).insert((link, fingerprint), now).is_none_or(has_paused) {
            return;
        }
        let [allowed_from, last] = self.links.entry(link).or_insert([now; 2]);
        let follows_pause = now.since(std::mem::replace(last, now)) >= MIN_PAUSE;
        let is_dense = now < *allowed_from;
        if !is_dense {
            *allowed_from = now + DENSE_INTERVAL;
        } else if self.excused > 0 {
            self.excused -= 1;
            return;
        } else {
            self.excess.get_or_insert_with(|| Excess { first: now, ..Excess::default() }).last = now;
        }
        let Some(excess) = &mut self.excess else { return };
        let first = CopySeries { count: 0, last: now, gaps: [Duration::ZERO; 2] };
        let copies = with_room(&mut excess.copies).entry((link, fingerprint)).or_insert(first);
        let gap = now.since(copies.last);
        let is_regular = copies.gaps.iter().all(|earlier| gap.abs_diff(*earlier) < TIMER_JITTER);
        let is_timed = gap >= RESEND_INTERVAL || gap >= MIN_PAUSE && is_regular;
        *copies = CopySeries { count: copies.count + 1, last: now, gaps: [gap, copies.gaps[0]] };
        if is_dense && !follows_pause && !is_timed {
            excess.repeats += u64::from(copies.count > MAX_RETRIES);
            excess.messages += 1;
        }
    }

    /// Fails if the traffic has reached the limit. `work` is the test's total, without the starts of programs.
    pub(super) fn check(&mut self, now: Time, work: u64) -> Result<(), Flooded> {
        if let Some(max_lines) = self.max_lines.filter(|max_lines| self.lines.1 > *max_lines) {
            return Err(Flooded(format!("within one second, they sent more than {max_lines} messages")));
        }
        if let Some((refusal, _, count @ MIN_EXCESS..)) = &self.refused {
            return Err(Flooded(format!("at one instant, they retried refused requests {count} times; {refusal}")));
        }
        let per_request = MESSAGES_PER_REQUEST + self.between_all_pairs();
        self.excess.take_if(|excess| now.since(excess.last) > MAX_PAUSE);
        let Some(excess) = &mut self.excess else { return Ok(()) };
        let is_expensive = work - *excess.work_before.get_or_insert(work) >= MAX_WORK;
        let min_excess = if is_expensive || self.expects_flood { MIN_EXPENSIVE_EXCESS } else { MIN_EXCESS };
        let ms = excess.last.since(excess.first).as_millis();
        // The allowance covers all requests so far, because nodes may work off a backlog while the clients are idle.
        // Equal requests that are forwarded to every peer cause one repeat per node.
        for (count, noun, per_request) in
            [(excess.repeats, "repeats of earlier messages", self.nodes), (excess.messages, "messages", per_request)]
        {
            let is_fast = u128::from(count) * 1_000_000 > u128::from(MIN_GROWTH) * ms.pow(2);
            if count >= min_excess && is_fast && count > self.requests.saturating_mul(per_request) {
                return Err(Flooded(format!("within {} ms, they sent each other at least {count} {noun}", ms + 1)));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The traffic of a test. In each millisecond, `count` messages are spread over `links` links. `content` gets the
    /// millisecond and a message's number within it.
    #[derive(Clone, Copy)]
    struct Traffic {
        nodes: usize,
        links: u64,
        request_interval_ms: u64,
        work_per_message: u64,
        count: fn(u64) -> u64,
        content: fn(u64, u64) -> u64,
    }

    const GRID: Traffic = Traffic {
        nodes: 25,
        links: 80,
        request_interval_ms: 10,
        work_per_message: 80,
        count: |_| 30,
        content: |ms, _| ms % 7,
    };
    const SMALL: Traffic = Traffic { nodes: 5, links: 10, request_interval_ms: 100, ..GRID };

    /// Simulates eight seconds. Returns the number of messages at which the limit is reached.
    fn limit_of(traffic: Traffic) -> Option<u64> {
        let Traffic { nodes, links, request_interval_ms, work_per_message, count, content } = traffic;
        let (mut limit, mut sent) = (WorkLimit::new(nodes, 0.0, false), 0);
        (0..8_000).find_map(|ms| {
            if ms % request_interval_ms == 0 {
                limit.on_request();
            }
            for number in 0..count(ms) {
                let link = usize::try_from(sent % links).expect("a few links");
                limit.on_message([link, 0], content(ms, number), false, Time::from_millis(ms));
                sent += 1;
            }
            limit.check(Time::from_millis(ms), sent * work_per_message).is_err().then_some(sent)
        })
    }

    #[test]
    fn floods_that_saturate_their_nodes_reach_the_limit_soon() {
        let late = |ms| if ms < 6_000 { 0 } else { 30 };
        for (name, traffic, expected) in [
            ("repeats", GRID, MIN_EXCESS..35_000),
            ("a late start", Traffic { count: late, ..GRID }, MIN_EXCESS..35_000),
            ("expensive messages", Traffic { work_per_message: 1_000, ..SMALL }, MIN_EXPENSIVE_EXCESS..5_000),
            ("distinct messages", Traffic { content: |ms, number| 100 * ms + number, ..SMALL }, MIN_EXCESS..15_000),
        ] {
            let sent = limit_of(traffic);
            assert!(sent.is_some_and(|sent| expected.contains(&sent)), "{name}: {sent:?}");
        }
    }

    #[test]
    fn heavy_traffic_of_correct_programs_stays_below_the_limit() {
        let backlog = |ms| if ms == 2_000 { 50_000 } else { 0 };
        let bursts = |ms| if ms % 10 == 0 { 400 } else { 0 };
        let resends = |ms| if ms % 50 == 0 { ms / 20 * 10 } else { 0 };
        for (name, traffic) in [
            ("heartbeats between all nodes", Traffic { links: 600, count: |_| 20, ..GRID }),
            ("heartbeats every 5 ms", Traffic { count: |_| 16, content: |_, _| 0, ..GRID }),
            ("resending a few values often", Traffic { count: |ms| ms / 700, ..SMALL }),
            ("resending every value on a timer", Traffic { count: resends, content: |_, number| number, ..SMALL }),
            ("five messages every 10 ms", Traffic { count: bursts, content: |_, number| number, ..GRID }),
            ("early retries", Traffic { content: |ms, _| ms / 20, ..GRID }),
            ("equal requests that go to every peer", Traffic { request_interval_ms: 1, count: |_| 24, ..GRID }),
            ("a backlog after a partition", Traffic { count: backlog, content: |_, number| number, ..GRID }),
        ] {
            assert_eq!(limit_of(traffic), None, "{name}");
        }
    }

    #[test]
    fn a_trial_that_expects_a_flood_ends_at_a_smaller_excess() {
        for expects_flood in [false, true] {
            let mut limit = WorkLimit { expects_flood, ..WorkLimit::new(2, 0.0, false) };
            (0..MIN_EXCESS / 2).for_each(|_| limit.on_message([1, 0], 1, false, Time::ZERO));
            assert_eq!(limit.check(Time::ZERO, 0).is_err(), expects_flood);
        }
    }

    #[test]
    fn one_answer_to_each_released_message_is_no_flood() {
        let is_flood = |released| {
            let mut limit = WorkLimit::new(2, 0.0, false);
            limit.on_release(released);
            (0..2 * MIN_EXCESS).for_each(|_| limit.on_message([1, 0], 1, false, Time::ZERO));
            limit.check(Time::ZERO, 0).is_err()
        };
        assert!(is_flood(100) && !is_flood(usize::try_from(2 * MIN_EXCESS).expect("a small number")));
    }

    #[test]
    fn retries_during_a_fault_are_a_flood_only_if_they_do_not_pause() {
        let is_flood = |interval: Duration| {
            let mut limit = WorkLimit::new(2, 0.0, false);
            (0..200).any(|round| {
                let now = Time::ZERO + interval * round;
                (0..100).for_each(|number| limit.on_message([0, 1], number, true, now));
                limit.check(now, 0).is_err()
            })
        };
        assert_eq!([MIN_PAUSE / 2, MIN_PAUSE / 2 + Duration::from_micros(1)].map(is_flood), [true, false]);
    }

    #[test]
    fn the_limit_on_lines_per_second_allows_for_the_rate_and_the_cluster() {
        let is_flood = |last_ms| {
            let mut limit = WorkLimit::new(3, 10.0, true);
            (0..MAX_LINES + 120).for_each(|_| limit.on_line(Time::ZERO));
            assert!(limit.check(Time::ZERO, 0).is_ok());
            limit.on_line(Time::from_millis(last_ms));
            limit.check(Time::from_millis(last_ms), 0).is_err()
        };
        assert_eq!([999, 1_000].map(is_flood), [true, false]);
    }
}
