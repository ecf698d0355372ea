//! Delays of a real machine: late threads of the network, late processes, and stalls.
//!
//! Fitted to Maelstrom's journals of three runs of challenge 3d (25 nodes, 100 ms) on a quiet machine, which hold the
//! times at which each message was sent and received. A thread delivers its message late, more so after a sleep; a node
//! wakes up late; and at times the whole machine stalls for some milliseconds. How nodes and clients start is from four
//! other runs. The delays of a program's packets and system calls are not from journals: they are chosen so that the
//! races of `tests/programs/racy` show as they do in real time. All of it is drawn from streams of the seed that
//! nothing else uses.

use chacha20::ChaCha8Rng;
use rand::{RngExt as _, SeedableRng as _};

use gossip_gloomers_runtime::time::{Duration, Time};

/// The machine that a test in virtual time simulates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Jitter {
    /// Nothing is ever late.
    #[default]
    None,
    /// Idle otherwise: delays of about a millisecond, at times of ten.
    Quiet,
    /// Shared with other work: a node, or the whole machine, may stall for up to 30 ms.
    Busy,
}

impl Jitter {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::None, Self::Quiet, Self::Busy];

    /// Its name on the command line.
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

/// A distribution as pairs of a cumulative count, of 10,000 draws, and a bound in microseconds; linear in between.
type Quantiles = [(u64, u64)];

/// The cumulative count of the last pair of [`Quantiles`].
const ALL: u64 = 10_000;

/// The delay of a delivery after a sleep.
const WOKEN: &Quantiles =
    &[(0, 60), (1_000, 150), (2_500, 250), (5_000, 500), (7_500, 900), (9_000, 1_300), (9_700, 2_000), (ALL, 3_500)];

/// The delay of a delivery that was due already.
const AT_ONCE: &Quantiles =
    &[(0, 20), (1_000, 60), (5_000, 100), (7_500, 140), (9_000, 280), (9_500, 540), (ALL, 1_500)];

/// The delay until a node reads its input or fires its timers.
const WAKING: &Quantiles =
    &[(0, 100), (1_000, 260), (5_000, 420), (7_500, 600), (9_000, 1_400), (9_500, 2_300), (ALL, 4_000)];

/// When a node gets its `init`, after the first that does: they are started side by side.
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

/// When a node gets its first request after that, from the last reply to `init` on.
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

/// The time from the last reply of the set-up to the first operation.
const BEGINNING: &Quantiles = &[(0, 23_000), (ALL, 87_000)];

/// The time from a program's write to a socket until the receiver has the data and has done its work on it, beside the
/// latency of a link. Computing takes no virtual time, so this is longer than a packet's time in the kernel.
const PACKET: &Quantiles = &[(0, 20), (5_000, 200), (9_000, 700), (9_900, 2_000), (ALL, 4_000)];

/// The time that a thread of a program loses after a system call: none after three calls of four.
const CALL: &Quantiles = &[(0, 0), (7_500, 0), (8_750, 50), (9_700, 300), (9_950, 1_500), (ALL, 4_000)];

/// Stalls: one in each interval, at a random time.
#[derive(Debug)]
struct Stalls {
    interval: Duration,
    /// Never longer than the interval.
    length: &'static Quantiles,
}

impl Stalls {
    /// When something that is due at `at` happens, given the stalls of `whose` stream of the seed.
    fn end(&self, seed: u64, whose: u64, at: Time) -> Time {
        let interval = u64::try_from(self.interval.as_nanos()).unwrap_or(u64::MAX);
        let present = at.as_nanos() / interval;
        (present.saturating_sub(1)..=present).fold(at, |at, number| {
            let mut rng = stream(seed, STALLS | whose << 40 | number);
            let start = Time::from_nanos(number * interval) + Duration::from_nanos(rng.random_range(0..interval));
            let end = start + draw(self.length, &mut rng);
            if start <= at { at.max(end) } else { at }
        })
    }
}

/// The stalls of one kind of machine.
#[derive(Debug)]
struct Profile {
    /// Of the whole machine: garbage collection, or another virtual machine on the same host.
    machine: Stalls,
    /// Of each node.
    node: Stalls,
    /// How long a node waits for its disk.
    syncing: &'static Quantiles,
}

/// Fitted to messages in the journals that are late together.
const QUIET: Profile = Profile {
    machine: Stalls { interval: Duration::from_millis(500), length: &[(0, 0), (9_000, 3_000), (ALL, 11_000)] },
    node: Stalls { interval: Duration::from_secs(1), length: &[(0, 0), (ALL, 3_000)] },
    // The median is that of the log's benchmark, on ext4.
    syncing: &[(0, 80), (5_000, 100), (9_900, 1_000), (ALL, 20_000)],
};

/// Chosen so that messages miss their gossip round about as often as on a loaded machine, of which there is no journal:
/// in every second run of challenge 3d, where followers allow for twice the mean deviation plus 3 ms.
const BUSY: Profile = Profile {
    machine: Stalls { interval: Duration::from_millis(500), length: &[(0, 0), (9_000, 5_000), (ALL, 30_000)] },
    node: Stalls { interval: Duration::from_secs(1), length: &[(0, 0), (9_900, 3_000), (ALL, 30_000)] },
    syncing: &[(0, 100), (5_000, 1_000), (9_900, 10_000), (ALL, 500_000)],
};

/// The first of the seed's streams for stalls; each stall has a stream of its own.
const STALLS: u64 = 1 << 63;
/// The first of the seed's streams for [`ProgramDelays`].
const PROGRAMS: u64 = 1 << 62;
/// The owner number of the whole machine's stalls; a node's is its index plus one.
const MACHINE: u64 = 0;

/// Draws the delays of a program's I/O.
pub struct ProgramDelays {
    /// Draws the time of a packet, beside the latency of its link.
    pub packet: Box<dyn FnMut() -> Duration>,
    /// Draws the time of an `fsync`.
    pub sync: Box<dyn FnMut() -> Duration>,
    /// Draws the time that a thread loses after a system call.
    pub call: Box<dyn FnMut() -> Duration>,
}

impl std::fmt::Debug for ProgramDelays {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProgramDelays").finish_non_exhaustive()
    }
}

/// A source of delays; by default, none.
#[derive(Debug, Default)]
pub struct Delays(Option<Source>);

#[derive(Debug)]
struct Source {
    profile: &'static Profile,
    seed: u64,
    rng: ChaCha8Rng,
}

impl Source {
    fn stalled(&self, at: Time) -> Time {
        self.profile.machine.end(self.seed, MACHINE, at)
    }
}

impl Delays {
    /// Delays drawn from one stream of the seed; each user of a seed needs its own `number`.
    pub fn new(jitter: Jitter, seed: u64, number: u64) -> Self {
        Self(jitter.profile().map(|profile| Source { profile, seed, rng: stream(seed, number) }))
    }

    /// How much later than others a node starts.
    pub fn starting(&mut self) -> Duration {
        self.0.as_mut().map_or(Duration::ZERO, |source| draw(STARTING, &mut source.rng))
    }

    /// How long a client needs to set up its node.
    pub fn setting_up(&mut self) -> Duration {
        self.0.as_mut().map_or(Duration::ZERO, |source| draw(SETTING_UP, &mut source.rng))
    }

    /// How long clients need to begin.
    pub fn beginning(&mut self) -> Duration {
        self.0.as_mut().map_or(Duration::ZERO, |source| draw(BEGINNING, &mut source.rng))
    }

    /// When a message that is due at `due` is delivered; `slept` if the thread has slept for it.
    pub fn delivery(&mut self, due: Time, slept: bool) -> Time {
        let Self(Some(source)) = self else { return due };
        let late = draw(if slept { WOKEN } else { AT_ONCE }, &mut source.rng);
        source.stalled(due + late)
    }

    /// The delay of a node's next wake-up.
    pub fn waking(&mut self) -> Duration {
        self.0.as_mut().map_or(Duration::ZERO, |source| draw(WAKING, &mut source.rng))
    }

    /// How long a node waits until what it stores is on its disk.
    pub fn syncing(&mut self) -> Duration {
        self.0.as_mut().map_or(Duration::ZERO, |source| draw(source.profile.syncing, &mut source.rng))
    }

    /// Independent sources of the delays of a program's I/O; `None` without jitter.
    pub fn of_programs(&self) -> Option<ProgramDelays> {
        let source = self.0.as_ref()?;
        let sum = |number: u64, parts: Vec<&'static Quantiles>| -> Box<dyn FnMut() -> Duration> {
            let mut rng = stream(source.seed, PROGRAMS | number);
            Box::new(move || parts.iter().map(|part| draw(part, &mut rng)).sum())
        };
        Some(ProgramDelays {
            packet: sum(0, vec![PACKET]),
            // A thread that has slept for the disk wakes up late.
            sync: sum(1, vec![source.profile.syncing, WAKING]),
            call: sum(2, vec![CALL]),
        })
    }

    /// When a node does what it would do at some time.
    pub fn node(&self, node: usize, at: Time) -> Time {
        self.stalls()(node, at)
    }

    /// The same as a function, which does not depend on what is drawn otherwise.
    pub fn stalls(&self) -> impl Fn(usize, Time) -> Time + use<> {
        let source = self.0.as_ref().map(|source| (source.profile, source.seed));
        move |node, at| {
            let Some((profile, seed)) = source else { return at };
            profile.machine.end(seed, MACHINE, profile.node.end(seed, node as u64 + 1, at))
        }
    }
}

/// A stream of random numbers of the seed; each user needs its own `number`.
pub(crate) fn stream(seed: u64, number: u64) -> ChaCha8Rng {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    rng.set_stream(number);
    rng
}

fn draw(quantiles: &Quantiles, rng: &mut ChaCha8Rng) -> Duration {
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

    /// How many of a hundred messages between servers took at most this many ms more than 99, in the three journals,
    /// without their first second, in which a virtual machine warms up.
    const DELIVERED: [(usize, f64); 8] =
        [(5, 0.14), (25, 0.32), (50, 0.66), (75, 1.03), (90, 1.59), (95, 2.26), (98, 3.25), (99, 4.04)];
    /// How soon nodes answered clients there.
    const ANSWERED: [(usize, f64); 3] = [(5, 0.23), (25, 0.33), (50, 0.42)];

    fn journal(jitter: Jitter, seed: u64) -> Journal {
        let config = TestConfig {
            workload: WorkloadKind::Broadcast,
            nodes: TestConfig::numbered(25),
            concurrency: 25,
            time_limit: Duration::from_secs(20),
            rate: 100.0,
            latency: Latency { shape: Shape::Constant, mean_ms: 100 },
            virtual_time: true,
            jitter,
            seed,
            ..TestConfig::default()
        };
        let mut nodes = engines(*config.workload.node(), config.nodes.len(), seed, &[], false).expect("no arguments");
        run(&config, &mut nodes, &mut Unwatched).expect("it runs").journal
    }

    fn ms(time: Duration) -> f64 {
        time.as_secs_f64() * 1e3
    }

    fn at(share: usize, sorted: &[f64]) -> f64 {
        sorted[sorted.len() * share / 100]
    }

    #[test]
    fn a_quiet_machine_delivers_and_answers_as_in_the_journals_of_real_runs() {
        let (mut delivered, mut answered) = (Vec::new(), Vec::new());
        for seed in 1..=2 {
            let journal = journal(Jitter::Quiet, seed);
            let mut asked = BTreeMap::new();
            for passage in journal.passages().iter().filter(|passage| passage.sent > Time::from_millis(1_000)) {
                let Some(arrived) = passage.arrivals().next() else { continue };
                if passage.src.starts_with('c') {
                    asked.insert(passage.src.clone(), arrived);
                } else if let Some(asked) = asked.remove(&passage.dest) {
                    answered.push(ms(passage.sent.since(asked)));
                } else if passage.dest.starts_with('n') {
                    delivered.push(ms(arrived.since(passage.sent)) - 99.0);
                }
            }
        }
        // The nodes of the journals sent fewer messages at once, which wait for each other: half of the time more is
        // right.
        for (found, expected, more) in [(&mut delivered, &DELIVERED[..], 0.5), (&mut answered, &ANSWERED[..], 0.0)] {
            found.sort_unstable_by(f64::total_cmp);
            for &(share, expected) in expected {
                let found = at(share, found);
                let range = expected * 0.75 - 0.1..expected * (1.0 + more) + 0.15;
                assert!(range.contains(&found), "{share} of 100: {found} ms instead of {expected}");
            }
        }
    }

    #[test]
    fn stalls_do_not_depend_on_the_order_of_questions_and_a_busy_machine_has_longer_ones() {
        let longest = |profile: &Profile| {
            let end = |ms| profile.machine.end(7, MACHINE, Time::from_millis(ms)).since(Time::from_millis(ms));
            let forth: Vec<_> = (0..60_000).map(end).collect();
            let back: Vec<_> = (0..60_000).rev().map(end).collect();
            assert!(forth.iter().eq(back.iter().rev()));
            forth.into_iter().max().expect("there are some")
        };
        let (quiet, busy) = (longest(&QUIET), longest(&BUSY));
        assert!(quiet <= Duration::from_millis(11) && quiet > Duration::from_millis(5), "{quiet:?}");
        assert!(busy <= Duration::from_millis(30) && busy > Duration::from_millis(15), "{busy:?}");
    }

    #[test]
    fn a_time_out_that_never_ends_stays_at_the_end_of_time() {
        let never = Time::from_nanos(u64::MAX);
        (0..20).for_each(|seed| assert_eq!(Delays::new(Jitter::Quiet, seed, 5).node(0, never), never));
    }

    #[test]
    fn a_machine_without_jitter_is_never_late() {
        let mut delays = Delays::new(Jitter::None, 1, 4);
        let time = Time::from_millis(1_234);
        assert_eq!((delays.delivery(time, true), delays.node(3, time)), (time, time));
        assert_eq!(delays.waking(), Duration::ZERO);
        assert!(delays.of_programs().is_none());
    }

    proptest! {
        #[test]
        fn what_is_due_later_does_not_happen_earlier(
            seed: u64, at in 0..100_000_000_000_u64, later in 0..40_000_000_u64,
        ) {
            for profile in [&QUIET, &BUSY] {
                for (whose, stalls) in [(MACHINE, &profile.machine), (3, &profile.node)] {
                    let end = |at| stalls.end(seed, whose, Time::from_nanos(at));
                    prop_assert!(Time::from_nanos(at) <= end(at) && end(at) <= end(at + later));
                }
            }
        }
    }
}
