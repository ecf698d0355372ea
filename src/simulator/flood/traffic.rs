//! Measures the nodes' traffic in windows of virtual time.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::rc::Rc;

use gossip_gloomers_checker::quote::quote;
use gossip_gloomers_runtime::time::{Duration, Time};

use crate::network::{Link, Message};
use crate::workload::client::TIMEOUT;

/// Traffic is steady if it is heavy in [`WINDOWS`] successive windows of this length.
pub(crate) const WINDOW: Duration = Duration::from_millis(250);
pub(crate) const WINDOWS: u32 = 4;
/// The shortest time that counts as a pause. A timer of 5 ms stays above it despite jitter.
pub(super) const MIN_PAUSE: Duration = Duration::from_millis(4);
/// The number of messages per link that may circulate on purpose, as tokens or as heartbeats without a pause.
pub(super) const TOKENS_PER_LINK: usize = 2;
/// A message is a repeat if its link has already carried this many copies. Fewer copies may be retries that began
/// before the reply could arrive.
pub(super) const MAX_RETRIES: u32 = 10;
/// A copy that follows the previous one after more than this time starts a new series.
const MAX_GAP: Duration = Duration::from_secs(1);
/// Messages that never recur are heavy traffic only if they follow each other within this time: on average in the whole
/// cluster, and at least once on one link.
pub(super) const DENSE_INTERVAL: Duration = Duration::from_millis(10);
/// The number of calls to each server that one client request explains, such as one for each key of a poll.
pub(super) const CALLS_PER_REQUEST: usize = 10;
/// The maximum number of entries in a table of messages, which then takes up to 50 MB.
const MAX_TRACKED: usize = 1 << 18;

pub(super) type FastMap<K, V> = HashMap<K, V, foldhash::fast::FixedState>;
/// A link and the fingerprint of a message.
pub(super) type Content = (Link, u64);

/// Returns a table that has room for another entry. A full table starts again.
pub(super) fn with_room<K, V>(table: &mut FastMap<K, V>) -> &mut FastMap<K, V> {
    if table.len() == MAX_TRACKED {
        table.clear();
    }
    table
}

/// A node's request, and the error with which a service answered it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedCall {
    pub(super) node: Rc<str>,
    service: Rc<str>,
    request: Rc<str>,
    reply: Rc<str>,
}

impl RefusedCall {
    fn new(request: &Message, reply: &Message) -> Self {
        Self {
            node: Rc::clone(&request.src),
            service: Rc::clone(&request.dest),
            request: Rc::clone(&request.body),
            reply: Rc::clone(&reply.body),
        }
    }
}

impl fmt::Display for RefusedCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reply: serde_json::Value = serde_json::from_str(&self.reply).unwrap_or_default();
        let text = quote(reply["text"].as_str().unwrap_or_default());
        write!(f, "{} answered {} with error {} ({text})", self.service, quote(&self.request), reply["code"])
    }
}

/// The refused requests of one node in one window.
#[derive(Debug)]
pub(super) struct NodeRefusals {
    pub(super) count: u32,
    pub(super) first: RefusedCall,
}

/// The traffic of one window.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// At least [`WINDOW`], because a window ends with the first event after that time.
    pub(super) length: Duration,
    work: u64,
    requests: usize,
    answers: u32,
    /// The messages between nodes, without answers.
    pub(super) messages: u32,
    /// The messages that their link has carried before.
    known: u32,
    /// The known messages that take turns on their link with at least [`TOKENS_PER_LINK`] others.
    cycling: u32,
    /// The cycling or dense messages that are [repeats](Series::is_repeating).
    repeats: u32,
    /// The sum of the longest gaps in the series of those repeats.
    gaps: Duration,
    /// The links that carried more than [`MAX_RETRIES`] copies of one message within this window.
    pub(super) rapid_links: BTreeSet<Link>,
    is_dense: bool,
    /// The time in which messages followed each other without a pause.
    busy: Duration,
    /// The refused requests, by the index of their node.
    refusals: BTreeMap<usize, NodeRefusals>,
    /// The refusals of requests that have been retried for longer than a client waits.
    overdue: usize,
}

impl Window {
    fn add_refusal(&mut self, node: usize, request: &Message, reply: &Message) {
        let refusals = self
            .refusals
            .entry(node)
            .or_insert_with(|| NodeRefusals { count: 0, first: RefusedCall::new(request, reply) });
        refusals.count += 1;
    }

    pub(super) fn has_heavy_messages(&self) -> bool {
        self.is_cycling() || (self.is_dense && DENSE_INTERVAL * self.messages >= self.length)
    }

    /// Returns a node's refusals, if they leave no time for pauses.
    pub(super) fn heavy_refusals(&self, node: usize) -> Option<&NodeRefusals> {
        self.refusals.get(&node).filter(|refusals| MIN_PAUSE * refusals.count >= self.length)
    }

    pub(super) const fn is_cycling(&self) -> bool {
        2 * self.cycling > self.messages
    }

    /// Returns whether most messages are calls, which get an answer.
    pub(super) const fn is_answered(&self) -> bool {
        2 * self.answers > self.messages
    }

    /// Returns whether most messages have been on their link before.
    pub(super) const fn recurs(&self) -> bool {
        2 * self.known > self.messages
    }

    /// Returns the time within which a typical repeat is sent again.
    pub(super) fn period(&self) -> Duration {
        self.gaps / self.repeats.max(1)
    }
}

/// The successive copies of one message on one link. Its times leave out the experiments.
#[derive(Debug, Default)]
struct Series {
    count: u32,
    first: Time,
    last: Time,
    longest_gap: Duration,
    /// The start of the last copy's window, and the number of copies in that window.
    window: Time,
    count_in_window: u32,
}

impl Series {
    /// Adds a copy in the window that began at `window`. After a long gap, the series starts again.
    fn add(&mut self, at: Time, window: Time) {
        if self.count == 0 || at.since(self.last) > MAX_GAP {
            *self = Self { first: at, last: at, ..Self::default() };
        }
        self.count += 1;
        self.longest_gap = self.longest_gap.max(at.since(self.last));
        self.last = at;
        self.count_in_window = if self.window == window { self.count_in_window + 1 } else { 1 };
        self.window = window;
    }

    /// Returns whether the copies are too many for retries, and have gone on for too long to be one wave.
    fn is_repeating(&self) -> bool {
        self.count > MAX_RETRIES && self.last >= self.first + WINDOW
    }
}

/// The latest messages on a link between nodes.
#[derive(Debug, Default)]
struct LinkHistory {
    last: Option<Time>,
    /// The latest distinct fingerprints, newest first.
    recent: [u64; TOKENS_PER_LINK],
}

impl LinkHistory {
    const fn add(&mut self, fingerprint: u64, now: Time) {
        self.last = Some(now);
        let [newest, _] = self.recent;
        if fingerprint != newest {
            self.recent = [fingerprint, newest];
        }
    }
}

/// A request that a service has refused and has not accepted since.
#[derive(Debug)]
struct Retry {
    since: Time,
    /// When the node last received the refusal.
    refused_at: Time,
    /// Whether the node sent the last copy without a pause after a refusal.
    is_prompt: bool,
}

/// Fills the windows of one test.
#[derive(Debug, Default)]
pub(super) struct Meter {
    nodes: usize,
    current: Window,
    /// The time and the test's work at the start of the current window.
    window_start: Time,
    work_at_window_start: u64,
    /// The latest successive windows with heavy traffic, at most [`WINDOWS`].
    heavy: Vec<Window>,
    links: FastMap<Link, LinkHistory>,
    copies: FastMap<Content, Series>,
    /// The number of client requests in the test so far.
    requests: usize,
    /// The number of repeats in all heavy windows so far.
    pub(super) repeats: usize,
    retries: FastMap<Content, Retry>,
    /// The request of each refusal that is in flight, by the refusal's message ID.
    refusals: FastMap<u64, Content>,
    last_sent: Time,
    /// The time of the latest dense or cycling message, or of the latest refusal.
    pub(super) last_sign: Option<Time>,
    /// Whether the last window had cycling messages, heavy refusals or hardly a pause.
    was_looping: bool,
}

impl Meter {
    pub(super) fn new(nodes: usize) -> Self {
        Self { nodes, ..Self::default() }
    }

    pub(super) const fn on_request(&mut self) {
        self.current.requests += 1;
        self.requests += 1;
    }

    pub(super) const fn on_answer(&mut self) {
        self.current.answers += 1;
    }

    /// Counts a message between two nodes. `traffic_time` is `now` minus the duration of all experiments so far.
    pub(super) fn on_message(&mut self, link: Link, fingerprint: u64, now: Time, traffic_time: Time) {
        let copies = with_room(&mut self.copies).entry((link, fingerprint)).or_default();
        let is_known = copies.count > 0;
        copies.add(traffic_time, self.window_start);

        // A few tokens may circulate on purpose, and they stay among the link's recent messages. A message that returns
        // after it has dropped out of those belongs to a larger cycle.
        let history = self.links.entry(link).or_default();
        let is_cycling = is_known && !history.recent.contains(&fingerprint);
        let is_dense = history.last.is_some_and(|last| now.since(last) < DENSE_INTERVAL);
        history.add(fingerprint, now);

        let window = &mut self.current;
        window.messages += 1;
        if is_known {
            window.known += 1;
        }
        if is_cycling {
            window.cycling += 1;
        }
        window.is_dense |= is_dense;
        if copies.count_in_window > MAX_RETRIES {
            window.rapid_links.insert(link);
        }

        // Only a cycling or dense message is a sign of a flood. Other copies, such as heartbeats, count as no repeats.
        if is_cycling || is_dense {
            self.last_sign = Some(now);
            if copies.is_repeating() {
                window.repeats += 1;
                window.gaps += copies.longest_gap;
            }
        }
        self.extend_busy_time(now);
    }

    /// Notes the time of a message between nodes. The gap since the last one counts as busy, unless it is a pause.
    fn extend_busy_time(&mut self, now: Time) {
        let gap = now.since(self.last_sent);
        if gap < MIN_PAUSE {
            self.current.busy += gap;
        }
        self.last_sent = now;
    }

    /// Handles a node's request to a service. If the service has refused the same request before, records whether the
    /// node retried it promptly, that is, without pausing after the refusal.
    pub(super) fn on_call(&mut self, link: Link, fingerprint: u64, now: Time) {
        let Some(retry) = self.retries.get_mut(&(link, fingerprint)) else { return };
        let pause = now.since(retry.refused_at);
        retry.is_prompt = pause < MIN_PAUSE;
        // After a long pause, the request starts a new series of retries.
        if pause > WINDOW {
            retry.since = now;
        }
    }

    /// Counts a service's reply. Returns the refusal, if the reply refuses a request that was retried without a pause.
    pub(super) fn on_served(&mut self, request: &Message, reply: &Message, now: Time) -> Option<RefusedCall> {
        // Only the requests of nodes are measured, although clients can call services too.
        let node = reply.receiver.filter(|node| *node < self.nodes)?;
        let service = request.receiver?;
        let content = (Link { from: node, to: service }, request.header.fingerprint);
        if reply.header.kind_or_empty() != "error" {
            self.retries.remove(&content);
            return None;
        }

        // `on_delivery` needs this entry to tell when the node has learned of the refusal.
        with_room(&mut self.refusals).insert(reply.id, content);
        self.count_refusal(content, request, reply, now)
    }

    /// Counts a refused request in the current window. Returns the refusal if the request was a prompt retry, that is,
    /// if the node sent it without a pause after the previous refusal.
    fn count_refusal(
        &mut self,
        content: Content,
        request: &Message,
        reply: &Message,
        now: Time,
    ) -> Option<RefusedCall> {
        let (Link { from: node, .. }, _) = content;
        let first_attempt = Retry { since: now, refused_at: now, is_prompt: false };
        let retry = with_room(&mut self.retries).entry(content).or_insert(first_attempt);

        // A correct node may poll any number of missing keys, as long as it pauses.
        let is_paced_read = !retry.is_prompt && request.header.kind_or_empty() == "read";
        if is_paced_read {
            return None;
        }
        self.current.add_refusal(node, request, reply);
        self.last_sign = Some(now);

        if retry.is_prompt {
            let outlasts_client_timeout = now.since(retry.since) > TIMEOUT;
            if outlasts_client_timeout {
                self.current.overdue += 1;
            }
            Some(RefusedCall::new(request, reply))
        } else {
            None
        }
    }

    /// Notes when a refusal reaches its node. Ignores any other message.
    pub(super) fn on_delivery(&mut self, message: &Message, now: Time) {
        let Some(request) = self.refusals.remove(&message.id) else { return };
        if let Some(retry) = self.retries.get_mut(&request) {
            retry.refused_at = now;
        }
    }

    /// Discards the current window and begins another.
    pub(super) fn begin_window(&mut self, now: Time, work: u64) {
        self.current = Window::default();
        self.window_start = now;
        self.work_at_window_start = work;
    }

    pub(super) fn is_window_complete(&self, now: Time) -> bool {
        now.since(self.window_start) >= WINDOW
    }

    /// Ends the current window and begins another. A heavy window extends the series of heavy windows, and any other
    /// window ends that series. Also notes whether the window looked like a loop, for [`Self::may_be_looping`].
    pub(super) fn end_window(&mut self, now: Time, work: u64) {
        let mut window = std::mem::take(&mut self.current);
        window.length = now.since(self.window_start);
        window.work = work.saturating_sub(self.work_at_window_start);
        self.begin_window(now, work);

        let has_heavy_refusals = window.refusals.keys().any(|node| window.heavy_refusals(*node).is_some());
        let is_mostly_busy = 2 * window.busy > window.length;
        self.was_looping = has_heavy_refusals || window.is_cycling() || is_mostly_busy;

        if has_heavy_refusals || window.has_heavy_messages() {
            self.repeats += window.repeats as usize;
            self.heavy.push(window);
            if self.heavy.len() > WINDOWS as usize {
                self.heavy.remove(0);
            }
        } else {
            self.heavy.clear();
        }
    }

    /// Returns whether the last window may have had a loop that still runs. Only an event ends a window, so after a
    /// silence the last window can be long past.
    pub(super) fn may_be_looping(&self, now: Time) -> bool {
        let last_activity = self.last_sent.max(self.last_sign.unwrap_or_default());
        self.was_looping && now.since(last_activity) <= WINDOW * WINDOWS
    }

    /// Forgets for how long the traffic has been heavy, and for how long requests have been retried.
    pub(super) fn forget(&mut self) {
        self.heavy.clear();
        self.retries.clear();
    }

    pub(super) fn heavy_windows(&self) -> &[Window] {
        &self.heavy
    }

    /// Returns whether a message is a repeat whose copies have always followed each other within `period`.
    pub(super) fn repeats_within(&self, content: Content, period: Duration) -> bool {
        self.copies.get(&content).is_some_and(|copies| copies.is_repeating() && copies.longest_gap < period)
    }

    /// Returns the fingerprints of the messages that were repeating at some time in the last [`MAX_GAP`] of traffic.
    pub(super) fn recent_repeats(&self) -> BTreeSet<u64> {
        let end = self.copies.values().map(|copies| copies.last).max().unwrap_or_default();
        let recent = self.copies.iter().filter(|(_, copies)| copies.is_repeating() && end.since(copies.last) < MAX_GAP);
        recent.map(|((_, fingerprint), _)| *fingerprint).collect()
    }

    /// Returns the links on which the message with this fingerprint was sent more than once in a series.
    pub(super) fn links_repeating(&self, fingerprint: u64) -> BTreeSet<Link> {
        let repeats = |link: &Link| self.copies.get(&(*link, fingerprint)).is_some_and(|copies| copies.count > 1);
        self.links.keys().copied().filter(repeats).collect()
    }

    /// Returns the lowest work per window, if the traffic has been heavy for this many windows and the clients'
    /// requests do not explain it.
    pub(super) fn unexplained_work(&self, windows: usize) -> Option<u64> {
        let first_steady = self.heavy.len().checked_sub(windows)?;
        let steady = &self.heavy[first_steady..];
        let latest = steady.last()?;

        let has_endless_retries = steady.iter().all(|window| window.overdue > CALLS_PER_REQUEST * window.requests);
        if has_endless_retries || self.has_unexplained_repeats(latest) {
            steady.iter().map(|window| window.work).min()
        } else {
            None
        }
    }

    /// Returns whether there are more repeats than the clients' requests explain, both in this window and in the test.
    fn has_unexplained_repeats(&self, window: &Window) -> bool {
        // A request explains one repeat for each node, or several if the messages are calls.
        let per_request = if window.is_answered() { CALLS_PER_REQUEST * self.nodes } else { self.nodes };
        let is_repeating = window.recurs() && window.repeats as usize > per_request * window.requests;
        // The nodes may still be working off the requests of earlier windows.
        let may_be_backlog = self.repeats <= per_request * self.requests;
        is_repeating && !may_be_backlog
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_without_a_pause_is_no_loop_once_it_has_stopped() {
        let mut meter = Meter::new(2);
        (0..300)
            .for_each(|ms| meter.on_message(Link { from: 0, to: 1 }, ms, Time::from_millis(ms), Time::from_millis(ms)));
        assert!(meter.is_window_complete(Time::from_millis(300)));
        meter.end_window(Time::from_millis(300), 0);
        assert_eq!([300, 10_000].map(|ms| meter.may_be_looping(Time::from_millis(ms))), [true, false]);
    }

    #[test]
    fn copies_repeat_only_if_they_outlast_a_window_without_a_long_gap() {
        let is_repeating = |gap: Duration| {
            let mut series = Series::default();
            (0..=MAX_RETRIES).for_each(|copy| series.add(Time::ZERO + gap * copy, Time::ZERO));
            series.is_repeating()
        };
        assert_eq!([MIN_PAUSE, MAX_GAP, MAX_GAP + MIN_PAUSE].map(is_repeating), [false, true, false]);
    }

    #[test]
    fn a_full_table_starts_again() {
        let mut table: FastMap<_, _> = (1..MAX_TRACKED).map(|key| (key, key)).collect();
        with_room(&mut table).insert(0, 0);
        assert_eq!((table.len(), with_room(&mut table).len()), (MAX_TRACKED, 0));
    }
}
