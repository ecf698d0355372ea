//! Simulates the scheduling delays of a real machine: late network threads, late process wake-ups, and stalls.
//!
//! `profile.rs` has the distributions for each kind of machine. All delays come from dedicated random streams of the
//! seed.

mod profile;

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::time::{Duration, Time};
use profile::{ALL, BUSY, CALL, COLD_LINES, OVERLOADED, PACKET, Profile, QUIET, Quantiles, Stalls};
use rand::{RngExt as _, SeedableRng as _};

/// The kind of machine that a test in virtual time simulates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Jitter {
    /// An ideal machine with no scheduling delays.
    #[default]
    None,
    /// An otherwise idle machine: delays are about 1 ms, and occasionally 10 ms.
    Quiet,
    /// A machine shared with other work: a node or the whole machine may stall for up to 30 ms.
    Busy,
    /// A machine with several times more work than cores: delays are several milliseconds, nodes start up to half a
    /// second apart, and their output is read late and in pieces.
    Overloaded,
}

impl Jitter {
    /// All jitter levels.
    pub const ALL: [Self; 4] = [Self::None, Self::Quiet, Self::Busy, Self::Overloaded];

    /// Returns the name used on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Quiet => "quiet",
            Self::Busy => "busy",
            Self::Overloaded => "overloaded",
        }
    }

    const fn profile(self) -> Option<&'static Profile> {
        match self {
            Self::None => None,
            Self::Quiet => Some(&QUIET),
            Self::Busy => Some(&BUSY),
            Self::Overloaded => Some(&OVERLOADED),
        }
    }
}

/// The number of stalls that [`RecentStalls`] keeps for each owner: enough for the present and for a few timeouts.
const RECENT_STALLS: u64 = 8;

/// The stalls of one seed that were drawn last, each with its number. Drawing a stall creates a random stream, which is
/// too slow to do for every event.
#[derive(Debug, Default)]
struct RecentStalls(RefCell<Vec<Option<NumberedStall>>>);

#[derive(Debug, Clone)]
struct NumberedStall {
    number: u64,
    period: Range<Time>,
}

impl RecentStalls {
    /// Returns the stall of `owner` with this number, and calls `draw` only if that stall is not cached.
    fn get(&self, owner: u64, number: u64, draw: impl FnOnce() -> Range<Time>) -> Range<Time> {
        // Each owner has `RECENT_STALLS` consecutive slots, which its stalls use in rotation.
        let index = usize::try_from(owner * RECENT_STALLS + number % RECENT_STALLS).expect("a test has few nodes");
        let mut stalls = self.0.borrow_mut();
        if stalls.len() <= index {
            stalls.resize(index + 1, None);
        }
        if let Some(cached) = &stalls[index]
            && cached.number == number
        {
            return cached.period.clone();
        }

        let period = draw();
        stalls[index] = Some(NumberedStall { number, period: period.clone() });
        period
    }
}

impl Stalls {
    /// Postpones an event that is due at `at` to the end of any stall in progress. `owner` selects the machine or a
    /// node.
    fn end(&self, seed: u64, owner: u64, mut at: Time, recent: &RecentStalls) -> Time {
        let current_interval = at.as_nanos() / self.interval_ns();
        // The stall of the previous interval may reach into the current one.
        for number in current_interval.saturating_sub(1)..=current_interval {
            let stall = recent.get(owner, number, || self.draw(seed, owner, number));
            if stall.contains(&at) {
                at = stall.end;
            }
        }
        at
    }

    /// Draws the stall that `owner` has in the interval with this number.
    fn draw(&self, seed: u64, owner: u64, number: u64) -> Range<Time> {
        let mut rng = stream(seed, STALL_STREAMS | (owner << STALL_NUMBER_BITS) | number);
        let offset = Duration::from_nanos(rng.random_range(0..self.interval_ns()));
        let start = Time::from_nanos(number * self.interval_ns()) + offset;
        start..start + sample(self.length, &mut rng)
    }

    fn interval_ns(&self) -> u64 {
        u64::try_from(self.interval.as_nanos()).expect("an interval is at most a second")
    }
}

/// The first random stream ID for stalls. Each stall has its own stream.
const STALL_STREAMS: u64 = 1 << 63;
/// The low bits of a stall's stream ID, which hold its number. The bits above them hold its owner.
const STALL_NUMBER_BITS: u32 = 40;
/// The first random stream ID for [`ProgramDelays`].
const PROGRAM_STREAMS: u64 = 1 << 62;
const PACKET_STREAM: u64 = PROGRAM_STREAMS;
const SYNC_STREAM: u64 = PROGRAM_STREAMS + 1;
const CALL_STREAM: u64 = PROGRAM_STREAMS + 2;
/// The owner ID for stalls of the whole machine. A node's owner ID is its index plus one.
const MACHINE: u64 = 0;

/// Generators for the delays of a program's I/O.
pub struct ProgramDelays {
    /// Generates the delay of a packet, excluding the latency of its link.
    pub packet: Box<dyn FnMut() -> Duration>,
    /// Generates the duration of an `fsync`.
    pub sync: Box<dyn FnMut() -> Duration>,
    /// Generates the delay of a thread after a system call.
    pub call: Box<dyn FnMut() -> Duration>,
    /// Whether the system calls of a logger are exempt from that delay.
    pub has_instant_logs: bool,
}

impl std::fmt::Debug for ProgramDelays {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProgramDelays").finish_non_exhaustive()
    }
}

/// The state of a network thread before it delivers a message.
#[derive(Debug, Clone, Copy)]
pub enum ThreadState {
    /// The thread sleeps until the message is due.
    Sleeping,
    /// The thread waits for a message.
    Idle,
    /// The thread has just delivered the previous message.
    Running,
}

/// The progress of the thread that reads one node's output.
#[derive(Debug, Default)]
pub struct OutputReader {
    /// The number of lines that the node has written.
    lines: u64,
    /// When the latest of these lines is read.
    busy_until: Time,
}

/// A generator of scheduling delays. The default adds no delays.
#[derive(Debug, Default)]
pub struct Delays(Option<DelayGenerator>);

#[derive(Debug)]
struct DelayGenerator {
    profile: &'static Profile,
    seed: u64,
    rng: ChaCha8Rng,
    recent: Rc<RecentStalls>,
    has_instant_logs: bool,
}

impl DelayGenerator {
    /// Returns a generator with its own random stream, which adds up one sample from each distribution in `parts`.
    fn sum_of_delays(&self, stream_id: u64, parts: Vec<&'static Quantiles>) -> Box<dyn FnMut() -> Duration> {
        let mut rng = stream(self.seed, stream_id);
        Box::new(move || parts.iter().map(|part| sample(part, &mut rng)).sum())
    }

    /// Postpones an event by a random delay, and then until any stall of the machine has ended.
    fn postpone(&mut self, at: Time, delays: &Quantiles) -> Time {
        self.profile.machine.end(self.seed, MACHINE, at + sample(delays, &mut self.rng), &self.recent)
    }
}

impl Delays {
    /// Creates a generator that uses one random stream of the seed. Each caller must pass a distinct `stream_id`.
    pub fn new(jitter: Jitter, seed: u64, stream_id: u64) -> Self {
        Self(jitter.profile().map(|profile| DelayGenerator {
            profile,
            seed,
            rng: stream(seed, stream_id),
            recent: Rc::default(),
            has_instant_logs: false,
        }))
    }

    /// Sets [`ProgramDelays::has_instant_logs`].
    pub(crate) fn with_instant_logs(self, has_instant_logs: bool) -> Self {
        Self(self.0.map(|source| DelayGenerator { has_instant_logs, ..source }))
    }

    /// Returns a random delay for the start of a node.
    pub fn starting(&mut self) -> Duration {
        self.0.as_mut().map_or(Duration::ZERO, |source| sample(source.profile.starting, &mut source.rng))
    }

    /// Returns a random delay for a node's setup request.
    pub fn setting_up(&mut self) -> Duration {
        self.0.as_mut().map_or(Duration::ZERO, |source| sample(source.profile.setting_up, &mut source.rng))
    }

    /// Returns a random delay between the setup and the first operation.
    pub fn beginning(&mut self) -> Duration {
        self.0.as_mut().map_or(Duration::ZERO, |source| sample(source.profile.beginning, &mut source.rng))
    }

    /// Returns the actual delivery time of a message that is due at `due`.
    pub fn delivery(&mut self, due: Time, thread: ThreadState) -> Time {
        let Self(Some(source)) = self else { return due };
        let delays = match thread {
            ThreadState::Sleeping => source.profile.delivery_after_sleep,
            ThreadState::Idle => source.profile.delivery_when_idle,
            ThreadState::Running => source.profile.delivery_when_running,
        };
        source.postpone(due, delays)
    }

    /// Returns the time at which `reader` reads a line that its node wrote at `written`. Counts the line and marks the
    /// reader as busy until that time, so lines are read in order.
    ///
    /// With jitter, each line of a burst gets its own time, so that other messages can arrive between two of them.
    pub fn schedule_read(&mut self, reader: &mut OutputReader, written: Time) -> Time {
        let is_idle = reader.lines == 0 || reader.busy_until < written;
        reader.lines += 1;
        reader.busy_until = reader.busy_until.max(written);
        if let Self(Some(source)) = self {
            let reading = &source.profile.reading;
            let delays = if is_idle {
                reading.after_waiting
            } else if reader.lines <= COLD_LINES {
                reading.within_cold_burst
            } else {
                reading.within_burst
            };
            reader.busy_until = source.postpone(reader.busy_until, delays);
        }
        reader.busy_until
    }

    /// Returns a random delay for a node's next wake-up.
    pub fn waking(&mut self) -> Duration {
        self.0.as_mut().map_or(Duration::ZERO, |source| sample(source.profile.waking, &mut source.rng))
    }

    /// Returns a random duration for syncing a node's writes to disk.
    pub fn syncing(&mut self) -> Duration {
        self.0.as_mut().map_or(Duration::ZERO, |source| sample(source.profile.syncing, &mut source.rng))
    }

    /// Returns independent generators for the delays of a program's I/O, or `None` if there is no jitter.
    pub fn for_programs(&self) -> Option<ProgramDelays> {
        let source = self.0.as_ref()?;
        Some(ProgramDelays {
            packet: source.sum_of_delays(PACKET_STREAM, vec![PACKET]),
            // A thread that blocked on the disk also wakes up late.
            sync: source.sum_of_delays(SYNC_STREAM, vec![source.profile.syncing, source.profile.waking]),
            call: source.sum_of_delays(CALL_STREAM, vec![CALL]),
            has_instant_logs: source.has_instant_logs,
        })
    }

    /// Postpones an event that is due on a node at `at` until any stall of the node or the machine has ended.
    pub fn node(&self, node: usize, at: Time) -> Time {
        self.stalls()(node, at)
    }

    /// Returns a function that takes a node and an event's due time, and postpones that time until any stall of the
    /// node or the machine has ended. Without jitter, the time is returned unchanged.
    ///
    /// The results do not depend on which other delays have been drawn.
    pub fn stalls(&self) -> impl Fn(usize, Time) -> Time + use<> {
        let source = self.0.as_ref().map(|source| (source.profile, source.seed, Rc::clone(&source.recent)));
        move |node, at| {
            let Some((profile, seed, recent)) = &source else { return at };
            // Stalls are drawn per owner ID. The nodes' IDs follow that of the machine.
            let owner = MACHINE + 1 + node as u64;
            let after_node_stall = profile.node.end(*seed, owner, at, recent);
            profile.machine.end(*seed, MACHINE, after_node_stall, recent)
        }
    }
}

/// Returns an independent random stream of the seed. Each caller must pass a distinct `stream_id`.
pub fn stream(seed: u64, stream_id: u64) -> ChaCha8Rng {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    rng.set_stream(stream_id);
    rng
}

/// Draws a random rank, and interpolates its delay between the two quantiles around it.
fn sample(quantiles: &Quantiles, rng: &mut ChaCha8Rng) -> Duration {
    const NS_PER_US: u64 = 1_000;
    let rank = rng.random_range(0..ALL);
    let above = quantiles.partition_point(|(quantile_rank, _)| *quantile_rank <= rank);
    let (low_rank, low_us) = quantiles[above - 1];
    let (high_rank, high_us) = quantiles[above];
    let extra_ns = NS_PER_US * (high_us - low_us) * (rank - low_rank) / (high_rank - low_rank);
    Duration::from_nanos(NS_PER_US * low_us + extra_ns)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::cluster::builtin::engines;
    use crate::network::{Journal, Latency, Shape};
    use crate::runner::{TestConfig, Unwatched, run};
    use crate::workload::WorkloadKind;

    /// Percentiles of the delivery time between servers in the three Maelstrom journals, in ms above 99 ms. The first
    /// second of each run is excluded because the virtual machine was still warming up.
    const DELIVERED: [(usize, f64); 8] =
        [(5, 0.14), (25, 0.32), (50, 0.66), (75, 1.03), (90, 1.59), (95, 2.26), (98, 3.25), (99, 4.04)];
    /// Percentiles of the time that nodes took to reply to clients in the same journals, in ms.
    const REPLIED: [(usize, f64); 3] = [(5, 0.23), (25, 0.33), (50, 0.42)];

    fn journal(jitter: Jitter, seed: u64) -> Journal {
        let config = TestConfig {
            workload: WorkloadKind::Broadcast,
            nodes: TestConfig::numbered_nodes(25),
            concurrency: 25,
            time_limit: Duration::from_secs(20),
            rate: 100.0,
            latency: Latency { shape: Shape::Constant, mean_ms: 100 },
            virtual_time: true,
            jitter,
            seed,
            ..TestConfig::default()
        };
        let mut nodes =
            engines(*config.workload.node().expect("a built-in node"), config.nodes.len(), seed, &[], false)
                .expect("no arguments");
        run(&config, &mut nodes, &mut Unwatched).expect("the test runs").journal
    }

    fn ms(time: Duration) -> f64 {
        time.as_secs_f64() * 1e3
    }

    fn at(share: usize, sorted: &[f64]) -> f64 {
        sorted[sorted.len() * share / 100]
    }

    #[test]
    fn quiet_jitter_matches_the_journals_of_real_runs() {
        let (mut delivered, mut replied) = (Vec::new(), Vec::new());
        for seed in 1..=10 {
            let journal = journal(Jitter::Quiet, seed);
            let (mut asked, mut last_sent) = (BTreeMap::new(), BTreeMap::new());
            for record in journal.records().iter().filter(|record| record.sent > Time::from_millis(1_000)) {
                // Maelstrom's journals have the time at which a line was read, and ours the time at which it was
                // written. The two agree only for the first line of a burst.
                let is_first = last_sent.insert(record.src.clone(), record.sent) != Some(record.sent);
                let Some(arrived) = record.arrivals().next() else { continue };
                if record.src.starts_with('c') {
                    asked.insert(record.src.clone(), arrived);
                } else if let Some(asked) = asked.remove(&record.dest) {
                    replied.push(ms(record.sent.since(asked)));
                } else if record.dest.starts_with('n') && is_first {
                    delivered.push(ms(arrived.since(record.sent)) - 99.0);
                }
            }
        }
        // Our nodes send more messages at once than the nodes in the journals did, and these messages queue behind each
        // other. Allow deliveries to take up to 50% longer.
        for (found, expected, more) in [(&mut delivered, &DELIVERED[..], 0.5), (&mut replied, &REPLIED[..], 0.0)] {
            found.sort_unstable_by(f64::total_cmp);
            for &(share, expected) in expected {
                let found = at(share, found);
                let range = expected * 0.75 - 0.1..expected * (1.0 + more) + 0.15;
                assert!(range.contains(&found), "percentile {share}: {found} ms instead of {expected}");
            }
        }
    }

    #[test]
    fn stalls_are_independent_of_query_order_and_longer_on_a_busy_machine() {
        let longest = |profile: &Profile| {
            let end = |ms| {
                profile
                    .machine
                    .end(7, MACHINE, Time::from_millis(ms), &RecentStalls::default())
                    .since(Time::from_millis(ms))
            };
            let forward: Vec<_> = (0..60_000).map(end).collect();
            let backward: Vec<_> = (0..60_000).rev().map(end).collect();
            assert!(forward.iter().eq(backward.iter().rev()));
            forward.into_iter().max().expect("the range is not empty")
        };
        let (quiet, busy) = (longest(&QUIET), longest(&BUSY));
        assert!(quiet <= Duration::from_millis(11) && quiet > Duration::from_millis(5), "{quiet:?}");
        assert!(busy <= Duration::from_millis(30) && busy > Duration::from_millis(15), "{busy:?}");
    }

    #[test]
    fn an_infinite_timeout_does_not_overflow() {
        let never = Time::from_nanos(u64::MAX);
        (0..20).for_each(|seed| assert_eq!(Delays::new(Jitter::Quiet, seed, 5).node(0, never), never));
    }

    #[test]
    fn a_machine_without_jitter_is_never_late() {
        let mut delays = Delays::new(Jitter::None, 1, 4);
        let time = Time::from_millis(1_234);
        assert_eq!((delays.delivery(time, ThreadState::Sleeping), delays.node(3, time)), (time, time));
        assert_eq!(delays.waking(), Duration::ZERO);
        assert!(delays.for_programs().is_none());
    }

    proptest! {
        #[test]
        fn stalls_preserve_the_order_of_events(
            seed: u64, at in 0..100_000_000_000_u64, later in 0..40_000_000_u64,
        ) {
            for profile in [&QUIET, &BUSY, &OVERLOADED] {
                for (owner, stalls) in [(MACHINE, &profile.machine), (3, &profile.node)] {
                    let end = |at| stalls.end(seed, owner, Time::from_nanos(at), &RecentStalls::default());
                    prop_assert!(Time::from_nanos(at) <= end(at) && end(at) <= end(at + later));
                }
            }
        }
    }
}
