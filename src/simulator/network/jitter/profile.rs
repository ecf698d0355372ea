//! The distributions of the delays on each kind of machine.
//!
//! They are fitted to Maelstrom's journals, which record when each message was sent and received, from broadcast tests
//! with 25 nodes and a latency of 100 ms. The delays of a program's packets and system calls were not measured. They
//! are chosen so that the races in `tests/programs/racy` appear as they do in real time.

use gossip_gloomers_runtime::time::Duration;

/// A piecewise linear distribution, as pairs of a cumulative count (out of 10,000 samples) and a delay in microseconds.
pub(super) type Quantiles = [(u64, u64)];

/// The cumulative count in the last pair of every [`Quantiles`].
pub(super) const ALL: u64 = 10_000;

/// The time from a program's write to a socket until the receiver has processed the data, excluding the link's latency.
/// This delay exceeds the time that a packet spends in the kernel because it also stands in for computation, which
/// takes no virtual time.
pub(super) const PACKET: &Quantiles = &[(0, 20), (5_000, 200), (9_000, 700), (9_900, 2_000), (ALL, 4_000)];

/// The delay of a program's thread after a system call. Three calls out of four have no delay.
pub(super) const CALL: &Quantiles = &[(0, 0), (7_500, 0), (8_750, 50), (9_700, 300), (9_950, 1_500), (ALL, 4_000)];

/// A pattern of stalls: one in each interval, starting at a random time.
#[derive(Debug)]
pub(super) struct Stalls {
    pub interval: Duration,
    /// The distribution of stall lengths, which must not exceed the interval.
    pub length: &'static Quantiles,
}

/// The delays of the Maelstrom thread that reads a node's output, one line at a time.
#[derive(Debug)]
pub(super) struct Reading {
    /// The time until the thread reads a line that it was waiting for.
    pub after_waiting: &'static Quantiles,
    /// The time between two lines of a burst.
    pub within_burst: &'static Quantiles,
    /// Replaces `within_burst` for a node's first [`COLD_LINES`] lines.
    pub within_cold_burst: &'static Quantiles,
}

/// In the journals of an overloaded machine, about this many of a hub's first lines are read more slowly than the rest,
/// whether the hub needs 3 or 13 seconds to print them.
pub(super) const COLD_LINES: u64 = 500;

/// The delays that depend on the kind of machine.
#[derive(Debug)]
pub(super) struct Profile {
    /// The time from the first node's `init` to another node's. The nodes are started concurrently.
    pub starting: &'static Quantiles,
    /// The time from the last reply to `init` until a node receives its setup request.
    pub setting_up: &'static Quantiles,
    /// The time from the last reply to a setup request until the first operation.
    pub beginning: &'static Quantiles,
    /// The delivery delay if the network thread had to sleep until the message was due.
    pub delivery_after_sleep: &'static Quantiles,
    /// The delivery delay if the network thread was idle and the message was already due.
    pub delivery_when_idle: &'static Quantiles,
    /// The delivery delay if the message was already due when the network thread delivered the previous one.
    pub delivery_when_running: &'static Quantiles,
    /// The delay until a node reads its input or fires its timers.
    pub waking: &'static Quantiles,
    /// The delays of a node's output.
    pub reading: Reading,
    /// The stalls of the whole machine, caused by garbage collection or by another virtual machine on the same host.
    pub machine: Stalls,
    /// The stalls of each individual node.
    pub node: Stalls,
    /// How long a node waits for its disk.
    pub syncing: &'static Quantiles,
}

/// The delivery delay on an idle machine if the message was already due.
const IMMEDIATE_DELIVERY: &Quantiles =
    &[(0, 20), (1_000, 60), (5_000, 100), (7_500, 140), (9_000, 280), (9_500, 540), (ALL, 1_500)];

/// The time between two lines of a burst on an idle machine. It is fitted to the gaps during which Maelstrom's thread
/// kept its core, in two journals of a busy machine.
const NEXT_LINE: &Quantiles = &[(0, 11), (5_000, 40), (9_000, 120), (ALL, 240)];

/// An idle machine, fitted to three journals. The stalls match the groups of messages that were delayed together. The
/// startup delays come from four other runs.
pub(super) const QUIET: Profile = Profile {
    starting: &[
        (0, 0),
        (1_000, 23_000),
        (2_500, 55_000),
        (5_000, 83_000),
        (7_500, 111_000),
        (9_000, 133_000),
        (9_500, 138_000),
        (ALL, 184_000),
    ],
    setting_up: &[
        (0, 8_000),
        (1_000, 22_000),
        (2_500, 31_000),
        (5_000, 41_000),
        (7_500, 56_000),
        (9_000, 70_000),
        (9_500, 76_000),
        (ALL, 108_000),
    ],
    beginning: &[(0, 23_000), (ALL, 87_000)],
    delivery_after_sleep: &[
        (0, 60),
        (1_000, 150),
        (2_500, 250),
        (5_000, 500),
        (7_500, 900),
        (9_000, 1_300),
        (9_700, 2_000),
        (ALL, 3_500),
    ],
    delivery_when_idle: IMMEDIATE_DELIVERY,
    delivery_when_running: IMMEDIATE_DELIVERY,
    waking: &[(0, 100), (1_000, 260), (5_000, 420), (7_500, 600), (9_000, 1_400), (9_500, 2_300), (ALL, 4_000)],
    // The delay of a single line is already part of `waking` and of the delivery delays.
    reading: Reading { after_waiting: &[(0, 0), (ALL, 0)], within_burst: NEXT_LINE, within_cold_burst: NEXT_LINE },
    machine: Stalls { interval: Duration::from_millis(500), length: &[(0, 0), (9_000, 3_000), (ALL, 11_000)] },
    node: Stalls { interval: Duration::from_secs(1), length: &[(0, 0), (ALL, 3_000)] },
    // The median comes from the storage log's benchmark on ext4.
    syncing: &[(0, 80), (5_000, 100), (9_900, 1_000), (ALL, 20_000)],
};

/// A machine with longer stalls and a slower disk than an idle one. These values are estimates without a journal.
pub(super) const BUSY: Profile = Profile {
    machine: Stalls { interval: Duration::from_millis(500), length: &[(0, 0), (9_000, 5_000), (ALL, 30_000)] },
    node: Stalls { interval: Duration::from_secs(1), length: &[(0, 0), (9_900, 3_000), (ALL, 30_000)] },
    syncing: &[(0, 100), (5_000, 1_000), (9_900, 10_000), (ALL, 500_000)],
    ..QUIET
};

/// Two cores that Maelstrom shares with ten busy loops, fitted to three journals. The timestamps in the built-in node's
/// gossip show when a node read a message and when it wrote one. The stalls match the longest delays. The disk was not
/// measured.
pub(super) const OVERLOADED: Profile = Profile {
    starting: &[(0, 0), (1_000, 70_000), (2_500, 166_000), (7_500, 364_000), (9_000, 411_000), (ALL, 520_000)],
    setting_up: &[(0, 25_000), (1_000, 64_000), (5_000, 120_000), (7_500, 174_000), (ALL, 208_000)],
    beginning: &[(0, 239_000), (ALL, 347_000)],
    delivery_after_sleep: &[(0, 40), (5_000, 2_200), (7_500, 4_400), (9_500, 8_900), (9_900, 13_600), (ALL, 19_000)],
    delivery_when_idle: &[
        (0, 30),
        (2_500, 90),
        (5_000, 360),
        (7_500, 3_650),
        (9_500, 8_400),
        (9_900, 16_400),
        (ALL, 32_000),
    ],
    delivery_when_running: &[(0, 10), (5_000, 80), (9_000, 290), (9_500, 860), (9_900, 12_500), (ALL, 36_000)],
    waking: &[(0, 100), (5_000, 240), (9_000, 610), (9_500, 960), (9_900, 4_400), (ALL, 16_000)],
    reading: Reading {
        after_waiting: &[
            (0, 10),
            (5_000, 80),
            (8_000, 400),
            (9_000, 3_700),
            (9_500, 5_000),
            (9_900, 11_000),
            (ALL, 30_000),
        ],
        within_burst: &[(0, 30), (5_000, 100), (9_000, 200), (9_500, 1_700), (9_900, 10_300), (ALL, 19_000)],
        within_cold_burst: &[
            (0, 80),
            (5_000, 170),
            (8_500, 400),
            (9_000, 3_600),
            (9_500, 12_500),
            (9_900, 32_500),
            (ALL, 45_000),
        ],
    },
    machine: Stalls { interval: Duration::from_millis(500), length: &[(0, 0), (9_000, 8_000), (ALL, 45_000)] },
    node: Stalls { interval: Duration::from_secs(1), length: &[(0, 0), (9_900, 5_000), (ALL, 48_000)] },
    syncing: BUSY.syncing,
};
