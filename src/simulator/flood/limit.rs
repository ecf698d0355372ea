//! The limit on the work that traffic may cause. It cuts a test short that could not be simulated to its end.
//!
//! The rate of messages alone does not show that, because a flood saturates the nodes at a rate that correct but
//! wasteful programs reach too. So the limit applies to the *excess*, the messages that no timer explains, and it grows
//! with the clients' requests and with time.

use gossip_gloomers_runtime::time::{Duration, Time};

use super::traffic::{Content, DENSE_INTERVAL, FastMap, MAX_RETRIES, MIN_PAUSE, RefusedCall, with_room};
use crate::cluster::Halt;
use crate::network::Link;

/// An excess is forgotten after a pause of this length.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// A copy that follows the previous one after this time is no excess, so a timer of 50 ms may resend every value.
const RESEND_INTERVAL: Duration = Duration::from_millis(40);
/// Copies at shorter intervals are no excess either, if the intervals are pauses that differ by less than this.
const TIMER_JITTER: Duration = Duration::from_millis(1);
/// A retry on a disturbed link is hasty if it follows the previous attempt within this time.
const MAX_HASTY_GAP: Duration = MIN_PAUSE.checked_div(2).expect("the divisor is not zero");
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

impl Excess {
    /// Records that the message `content` was sent. It counts as excess if it closely follows the previous message on
    /// its link, and its timing does not suggest a timer. An excess message also counts as a repeat once the same
    /// content has been sent more than `MAX_RETRIES` times.
    fn add(&mut self, content: Content, spacing: LinkSpacing, now: Time) {
        let new_series = CopySeries { count: 0, last: now, gaps: [Duration::ZERO; 2] };
        let copies = with_room(&mut self.copies).entry(content).or_insert(new_series);
        let is_excess = spacing == LinkSpacing::Dense && !copies.is_timed(now);
        copies.add(now);

        if is_excess {
            self.messages += 1;
            if copies.count > MAX_RETRIES {
                self.repeats += 1;
            }
        }
    }

    fn length_ms(&self) -> u128 {
        self.last.since(self.first).as_millis()
    }

    /// Returns whether `count` messages within the length of this excess outpace [`MIN_GROWTH`].
    fn is_fast(&self, count: u64) -> bool {
        const MS_PER_SECOND: u128 = 1_000;
        u128::from(count) * (MS_PER_SECOND * MS_PER_SECOND) > u128::from(MIN_GROWTH) * self.length_ms().pow(2)
    }

    /// Returns the error for `count` messages of this excess, which `noun` describes.
    fn flooded(&self, count: u64, noun: &str) -> Halt {
        let rounded_up_ms = self.length_ms() + 1;
        Halt::Flooded(format!("within {rounded_up_ms} ms, they sent each other at least {count} {noun}"))
    }
}

/// The copies of one message on one link.
#[derive(Debug)]
struct CopySeries {
    count: u32,
    last: Time,
    /// The last two intervals between copies, newest first.
    gaps: [Duration; 2],
}

impl CopySeries {
    /// Returns whether a timer explains another copy at `now`: a slow timer, or a fast and regular one.
    fn is_timed(&self, now: Time) -> bool {
        let gap = now.since(self.last);
        if gap >= RESEND_INTERVAL {
            return true;
        }
        gap >= MIN_PAUSE && self.gaps.iter().all(|earlier| gap.abs_diff(*earlier) < TIMER_JITTER)
    }

    const fn add(&mut self, now: Time) {
        let [previous_gap, _] = self.gaps;
        self.gaps = [now.since(self.last), previous_gap];
        self.last = now;
        self.count += 1;
    }
}

/// How closely a message follows the earlier ones on its link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LinkSpacing {
    /// It is the first message of a [`DENSE_INTERVAL`].
    Sparse,
    /// It is a further message of that interval, but follows a pause.
    DenseAfterPause,
    Dense,
}

/// The times of the latest messages on a link.
#[derive(Debug)]
struct LinkPace {
    /// The time from which the next message is not dense.
    sparse_from: Time,
    last: Time,
}

impl LinkPace {
    /// Records a message, and returns its spacing.
    fn record(&mut self, now: Time) -> LinkSpacing {
        let previous = self.last;
        self.last = now;
        if now >= self.sparse_from {
            self.sparse_from = now + DENSE_INTERVAL;
            LinkSpacing::Sparse
        } else if now.since(previous) >= MIN_PAUSE {
            LinkSpacing::DenseAfterPause
        } else {
            LinkSpacing::Dense
        }
    }
}

/// The retries that services refused at one instant.
#[derive(Debug)]
struct RefusalBurst {
    latest: RefusedCall,
    at: Time,
    count: u64,
}

/// Counts the traffic of one test against the limit.
#[derive(Debug, Default)]
pub(super) struct WorkLimit {
    /// Whether [`MIN_EXPENSIVE_EXCESS`] is enough whatever its work.
    pub(super) expects_flood: bool,
    nodes: u64,
    /// The number of requests that clients have sent.
    requests: u64,
    links: FastMap<Link, LinkPace>,
    /// When each message that a fault kept from being answered was last sent.
    attempts: FastMap<Content, Time>,
    /// The number of messages that are no excess because they answer a released backlog.
    excused: usize,
    excess: Option<Excess>,
    refused: Option<RefusalBurst>,
    /// The start of the current second, and the number of lines in it.
    second_start: Time,
    lines: u64,
    /// `None` for nodes in this process, whose lines are cheap.
    max_lines: Option<u64>,
}

impl WorkLimit {
    /// Creates the limit for a test with `rate` requests per second. Only programs have a limit on their lines.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the rate is positive")]
    pub(super) fn new(nodes: usize, rate: f64, has_programs: bool) -> Self {
        let mut limit = Self { nodes: nodes as u64, ..Self::default() };
        if has_programs {
            let lines_for_requests = limit.between_all_pairs().saturating_mul(rate as u64);
            limit.max_lines = Some(MAX_LINES.saturating_add(lines_for_requests));
        }
        limit
    }

    const fn between_all_pairs(&self) -> u64 {
        MESSAGES_PER_PAIR * self.nodes * self.nodes.saturating_sub(1)
    }

    pub(super) fn on_line(&mut self, now: Time) {
        if now.since(self.second_start) >= Duration::from_secs(1) {
            self.second_start = now;
            self.lines = 0;
        }
        self.lines += 1;
    }

    pub(super) const fn on_request(&mut self) {
        self.requests += 1;
    }

    pub(super) const fn on_release(&mut self, messages: usize) {
        self.excused += messages;
    }

    /// Counts a refused retry. Without jitter and latency, such retries stop the clock.
    pub(super) fn on_refusal(&mut self, refusal: RefusedCall, now: Time) {
        let count = match &self.refused {
            Some(burst) if burst.at == now => burst.count + 1,
            _ => 1,
        };
        self.refused = Some(RefusalBurst { latest: refusal, at: now, count });
    }

    /// Counts a message between two nodes. Correct nodes retry on a disturbed link, so only hasty retries count there.
    pub(super) fn on_message(&mut self, link: Link, fingerprint: u64, is_disturbed: bool, now: Time) {
        let content = (link, fingerprint);
        if is_disturbed {
            let previous_attempt = with_room(&mut self.attempts).insert(content, now);
            let is_hasty = previous_attempt.is_some_and(|previous| now.since(previous) <= MAX_HASTY_GAP);
            if !is_hasty {
                return;
            }
        }
        self.update_excess(content, now);
    }

    /// Records the time of a message on its link. A message that closely follows others starts or prolongs the excess.
    fn update_excess(&mut self, content: Content, now: Time) {
        let (link, _) = content;
        let pace = self.links.entry(link).or_insert(LinkPace { sparse_from: now, last: now });
        let spacing = pace.record(now);
        if spacing != LinkSpacing::Sparse {
            if self.excused > 0 {
                // Each message that the network has held back and then released excuses one answer.
                self.excused -= 1;
                return;
            }
            let excess = self.excess.get_or_insert_with(|| Excess { first: now, ..Excess::default() });
            excess.last = now;
        }

        // `add` counts no sparse message, but needs its time to recognize the copies that a timer sends.
        if let Some(excess) = &mut self.excess {
            excess.add(content, spacing, now);
        }
    }

    /// Fails if the traffic has reached the limit. `work` is the test's total, without the starts of programs.
    pub(super) fn check(&mut self, now: Time, work: u64) -> Result<(), Halt> {
        if let Some(max_lines) = self.max_lines
            && self.lines > max_lines
        {
            return Err(Halt::Flooded(format!("within one second, they sent more than {max_lines} messages")));
        }
        if let Some(RefusalBurst { latest, count, .. }) = &self.refused
            && *count >= MIN_EXCESS
        {
            return Err(Halt::Flooded(format!(
                "at one instant, they retried refused requests {count} times; {latest}"
            )));
        }
        self.check_excess(now, work)
    }

    /// Fails if the excess is large, has grown quickly, and is more than the clients' requests explain. Forgets the
    /// excess after a pause.
    fn check_excess(&mut self, now: Time, work: u64) -> Result<(), Halt> {
        let messages_per_request = MESSAGES_PER_REQUEST + self.between_all_pairs();
        // Equal requests that are forwarded to every peer cause one repeat per node.
        let repeats_per_request = self.nodes;

        let Some(excess) = &mut self.excess else { return Ok(()) };
        if now.since(excess.last) > MAX_PAUSE {
            self.excess = None;
            return Ok(());
        }
        // An excess that is expensive to simulate is cut short sooner. Its cost is measured from its first check.
        let work_before = *excess.work_before.get_or_insert(work);
        let is_expensive = work - work_before >= MAX_WORK;
        let min_excess = if is_expensive || self.expects_flood { MIN_EXPENSIVE_EXCESS } else { MIN_EXCESS };

        // The allowance covers all requests so far, because nodes may work off a backlog while the clients are idle.
        let is_flood = |count: u64, per_request: u64| {
            count >= min_excess && excess.is_fast(count) && count > self.requests.saturating_mul(per_request)
        };
        if is_flood(excess.repeats, repeats_per_request) {
            return Err(excess.flooded(excess.repeats, "repeats of earlier messages"));
        }
        if is_flood(excess.messages, messages_per_request) {
            return Err(excess.flooded(excess.messages, "messages"));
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
        let mut limit = WorkLimit::new(nodes, 0.0, false);
        let mut sent = 0;
        for ms in 0..8_000 {
            if ms % request_interval_ms == 0 {
                limit.on_request();
            }
            for number in 0..count(ms) {
                let link = usize::try_from(sent % links).expect("a few links");
                limit.on_message(Link { from: link, to: 0 }, content(ms, number), false, Time::from_millis(ms));
                sent += 1;
            }
            if limit.check(Time::from_millis(ms), sent * work_per_message).is_err() {
                return Some(sent);
            }
        }
        None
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
            (0..MIN_EXCESS / 2).for_each(|_| limit.on_message(Link { from: 1, to: 0 }, 1, false, Time::ZERO));
            assert_eq!(limit.check(Time::ZERO, 0).is_err(), expects_flood);
        }
    }

    #[test]
    fn one_answer_to_each_released_message_is_no_flood() {
        let is_flood = |released| {
            let mut limit = WorkLimit::new(2, 0.0, false);
            limit.on_release(released);
            (0..2 * MIN_EXCESS).for_each(|_| limit.on_message(Link { from: 1, to: 0 }, 1, false, Time::ZERO));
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
                (0..100).for_each(|number| limit.on_message(Link { from: 0, to: 1 }, number, true, now));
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
