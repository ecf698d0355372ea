//! Simulates the scheduling delays of a real machine: late network threads, late process wake-ups, and stalls.
//!
//! The distributions are fitted to Maelstrom's journals, which record when each message was sent and received, from
//! three runs of challenge 3d (25 nodes, 100 ms latency) on an idle machine. The journals show three effects: a network
//! thread delivers its message late, especially after sleeping; a node wakes up late; and occasionally the whole
//! machine stalls for a few milliseconds. The startup delays of nodes and clients come from four other runs.
//!
//! The delays of a program's packets and system calls were not measured. They are chosen so that the races in
//! `tests/programs/racy` appear as they do in real time. All delays come from dedicated random streams of the seed.

use chacha20::ChaCha8Rng;
use gossip_gloomers_runtime::time::{Duration, Time};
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
}

impl Jitter {
    /// All jitter levels.
    pub const ALL: [Self; 3] = [Self::None, Self::Quiet, Self::Busy];

    /// Returns the name used on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Quiet => "quiet",
            Self::Busy => "busy",
        }
    }

    const fn profile(self) -> Option<&'static Profile> {
        match self {
            Self::None => None,
            Self::Quiet => Some(&QUIET),
            Self::Busy => Some(&BUSY),
        }
    }
}

/// A piecewise linear distribution, as pairs of a cumulative count (out of 10,000 samples) and a delay in microseconds.
type Quantiles = [(u64, u64)];

/// The cumulative count in the last pair of every [`Quantiles`].
const ALL: u64 = 10_000;

/// The delivery delay if the network thread had to sleep until the message was due.
const DELIVERY_AFTER_SLEEP: &Quantiles =
    &[(0, 60), (1_000, 150), (2_500, 250), (5_000, 500), (7_500, 900), (9_000, 1_300), (9_700, 2_000), (ALL, 3_500)];

/// The delivery delay if the message was already due.
const IMMEDIATE_DELIVERY: &Quantiles =
    &[(0, 20), (1_000, 60), (5_000, 100), (7_500, 140), (9_000, 280), (9_500, 540), (ALL, 1_500)];

/// The delay until a node reads its input or fires its timers.
const WAKING: &Quantiles =
    &[(0, 100), (1_000, 260), (5_000, 420), (7_500, 600), (9_000, 1_400), (9_500, 2_300), (ALL, 4_000)];

/// The time from the first node's `init` to another node's. The nodes are started concurrently.
const STARTING: &Quantiles = &[
    (0, 0),
    (1_000, 23_000),
    (2_500, 55_000),
    (5_000, 83_000),
    (7_500, 111_000),
    (9_000, 133_000),
    (9_500, 138_000),
    (ALL, 184_000),
];

/// The time from the last reply to `init` until a node receives its setup request.
const SETTING_UP: &Quantiles = &[
    (0, 8_000),
    (1_000, 22_000),
    (2_500, 31_000),
    (5_000, 41_000),
    (7_500, 56_000),
    (9_000, 70_000),
    (9_500, 76_000),
    (ALL, 108_000),
];

/// The time from the last reply to a setup request until the first operation.
const BEGINNING: &Quantiles = &[(0, 23_000), (ALL, 87_000)];

/// The time from a program's write to a socket until the receiver has processed the data, excluding the link's latency.
/// This delay exceeds the time that a packet spends in the kernel because it also stands in for computation, which
/// takes no virtual time.
const PACKET: &Quantiles = &[(0, 20), (5_000, 200), (9_000, 700), (9_900, 2_000), (ALL, 4_000)];

/// The delay of a program's thread after a system call. Three calls out of four have no delay.
const CALL: &Quantiles = &[(0, 0), (7_500, 0), (8_750, 50), (9_700, 300), (9_950, 1_500), (ALL, 4_000)];

/// A pattern of stalls: one in each interval, starting at a random time.
#[derive(Debug)]
struct Stalls {
    interval: Duration,
    /// The distribution of stall lengths, which must not exceed the interval.
    length: &'static Quantiles,
}

impl Stalls {
    /// Postpones an event that is due at `at` to the end of any stall in progress. `owner` selects the machine or a
    /// node.
    fn end(&self, seed: u64, owner: u64, at: Time) -> Time {
        let interval = u64::try_from(self.interval.as_nanos()).expect("an interval is at most a second");
        let present = at.as_nanos() / interval;
        (present.saturating_sub(1)..=present).fold(at, |at, number| {
            let mut rng = stream(seed, STALL_STREAMS | owner << 40 | number);
            let start = Time::from_nanos(number * interval) + Duration::from_nanos(rng.random_range(0..interval));
            let end = start + sample(self.length, &mut rng);
            if start <= at { at.max(end) } else { at }
        })
    }
}

/// The delays that depend on the kind of machine.
#[derive(Debug)]
struct Profile {
    /// The stalls of the whole machine, caused by garbage collection or by another virtual machine on the same host.
    machine: Stalls,
    /// The stalls of each individual node.
    node: Stalls,
    /// How long a node waits for its disk.
    syncing: &'static Quantiles,
}

/// An idle machine, fitted to the groups of messages in the journals that were delayed together.
const QUIET: Profile = Profile {
    machine: Stalls { interval: Duration::from_millis(500), length: &[(0, 0), (9_000, 3_000), (ALL, 11_000)] },
    node: Stalls { interval: Duration::from_secs(1), length: &[(0, 0), (ALL, 3_000)] },
    // The median comes from the storage log's benchmark on ext4.
    syncing: &[(0, 80), (5_000, 100), (9_900, 1_000), (ALL, 20_000)],
};

/// A loaded machine, for which there is no journal. The values are chosen so that the built-in nodes' messages miss
/// their gossip round about as often as on a real loaded machine. That happens in about half of the runs of challenge
/// 3d, if followers send early by a margin of twice the mean deviation of the latency plus 3 ms.
const BUSY: Profile = Profile {
    machine: Stalls { interval: Duration::from_millis(500), length: &[(0, 0), (9_000, 5_000), (ALL, 30_000)] },
    node: Stalls { interval: Duration::from_secs(1), length: &[(0, 0), (9_900, 3_000), (ALL, 30_000)] },
    syncing: &[(0, 100), (5_000, 1_000), (9_900, 10_000), (ALL, 500_000)],
};

/// The first random stream ID for stalls. Each stall has its own stream.
const STALL_STREAMS: u64 = 1 << 63;
/// The first random stream ID for [`ProgramDelays`].
const PROGRAM_STREAMS: u64 = 1 << 62;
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
}

impl std::fmt::Debug for ProgramDelays {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProgramDelays").finish_non_exhaustive()
    }
}

/// A generator of scheduling delays. The default adds no delays.
#[derive(Debug, Default)]
pub struct Delays(Option<DelayGenerator>);

#[derive(Debug)]
struct DelayGenerator {
    profile: &'static Profile,
    seed: u64,
    rng: ChaCha8Rng,
}

impl DelayGenerator {
    fn stalled(&self, at: Time) -> Time {
        self.profile.machine.end(self.seed, MACHINE, at)
    }
}

impl Delays {
    /// Creates a generator that uses one random stream of the seed. Each caller must pass a distinct `stream_id`.
    pub fn new(jitter: Jitter, seed: u64, stream_id: u64) -> Self {
        Self(jitter.profile().map(|profile| DelayGenerator { profile, seed, rng: stream(seed, stream_id) }))
    }

    /// Returns a random delay for the start of a node.
    pub fn starting(&mut self) -> Duration {
        self.0.as_mut().map_or(Duration::ZERO, |source| sample(STARTING, &mut source.rng))
    }

    /// Returns a random delay for a node's setup request.
    pub fn setting_up(&mut self) -> Duration {
        self.0.as_mut().map_or(Duration::ZERO, |source| sample(SETTING_UP, &mut source.rng))
    }

    /// Returns a random delay between the setup and the first operation.
    pub fn beginning(&mut self) -> Duration {
        self.0.as_mut().map_or(Duration::ZERO, |source| sample(BEGINNING, &mut source.rng))
    }

    /// Returns the actual delivery time of a message that is due at `due`. `slept` is whether the thread had to sleep.
    pub fn delivery(&mut self, due: Time, slept: bool) -> Time {
        let Self(Some(source)) = self else { return due };
        let late = sample(if slept { DELIVERY_AFTER_SLEEP } else { IMMEDIATE_DELIVERY }, &mut source.rng);
        source.stalled(due + late)
    }

    /// Returns a random delay for a node's next wake-up.
    pub fn waking(&mut self) -> Duration {
        self.0.as_mut().map_or(Duration::ZERO, |source| sample(WAKING, &mut source.rng))
    }

    /// Returns a random duration for syncing a node's writes to disk.
    pub fn syncing(&mut self) -> Duration {
        self.0.as_mut().map_or(Duration::ZERO, |source| sample(source.profile.syncing, &mut source.rng))
    }

    /// Returns independent generators for the delays of a program's I/O, or `None` if there is no jitter.
    pub fn for_programs(&self) -> Option<ProgramDelays> {
        let source = self.0.as_ref()?;
        let sum = |number: u64, parts: Vec<&'static Quantiles>| -> Box<dyn FnMut() -> Duration> {
            let mut rng = stream(source.seed, PROGRAM_STREAMS | number);
            Box::new(move || parts.iter().map(|part| sample(part, &mut rng)).sum())
        };
        Some(ProgramDelays {
            packet: sum(0, vec![PACKET]),
            // A thread that blocked on the disk also wakes up late.
            sync: sum(1, vec![source.profile.syncing, WAKING]),
            call: sum(2, vec![CALL]),
        })
    }

    /// Postpones an event that is due on a node at `at` until any stall of the node or the machine has ended.
    pub fn node(&self, node: usize, at: Time) -> Time {
        self.stalls()(node, at)
    }

    /// Returns [`Delays::node`] as a closure. Its results do not depend on which other delays have been generated.
    pub fn stalls(&self) -> impl Fn(usize, Time) -> Time + use<> {
        let source = self.0.as_ref().map(|source| (source.profile, source.seed));
        move |node, at| {
            let Some((profile, seed)) = source else { return at };
            profile.machine.end(seed, MACHINE, profile.node.end(seed, node as u64 + 1, at))
        }
    }
}

/// Returns an independent random stream of the seed. Each caller must pass a distinct `stream_id`.
pub fn stream(seed: u64, stream_id: u64) -> ChaCha8Rng {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    rng.set_stream(stream_id);
    rng
}

fn sample(quantiles: &Quantiles, rng: &mut ChaCha8Rng) -> Duration {
    let share = rng.random_range(0..ALL);
    let above = quantiles.partition_point(|(end, _)| *end <= share);
    let [(from, low), (to, high)] = [quantiles[above - 1], quantiles[above]];
    Duration::from_nanos(1_000 * low + 1_000 * (high - low) * (share - from) / (to - from))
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
        for seed in 1..=2 {
            let journal = journal(Jitter::Quiet, seed);
            let mut asked = BTreeMap::new();
            for record in journal.records().iter().filter(|record| record.sent > Time::from_millis(1_000)) {
                let Some(arrived) = record.arrivals().next() else { continue };
                if record.src.starts_with('c') {
                    asked.insert(record.src.clone(), arrived);
                } else if let Some(asked) = asked.remove(&record.dest) {
                    replied.push(ms(record.sent.since(asked)));
                } else if record.dest.starts_with('n') {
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
            let end = |ms| profile.machine.end(7, MACHINE, Time::from_millis(ms)).since(Time::from_millis(ms));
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
        assert_eq!((delays.delivery(time, true), delays.node(3, time)), (time, time));
        assert_eq!(delays.waking(), Duration::ZERO);
        assert!(delays.for_programs().is_none());
    }

    proptest! {
        #[test]
        fn stalls_preserve_the_order_of_events(
            seed: u64, at in 0..100_000_000_000_u64, later in 0..40_000_000_u64,
        ) {
            for profile in [&QUIET, &BUSY] {
                for (owner, stalls) in [(MACHINE, &profile.machine), (3, &profile.node)] {
                    let end = |at| stalls.end(seed, owner, Time::from_nanos(at));
                    prop_assert!(Time::from_nanos(at) <= end(at) && end(at) <= end(at + later));
                }
            }
        }
    }
}
