//! Compares our nodes with other programs: `cargo bench --bench race [-- SUBJECT... ROUNDS --nodes=FOLDER]`.
//!
//! Each of the [`SUBJECTS`] prints one table, and all of them run if none is named. The contenders take turns, so that
//! other load on the machine affects them equally. Every reply is checked. `--nodes=FOLDER` measures the programs in
//! that folder instead of building ours.

mod challenge;
#[path = "../suite/contender.rs"]
mod contender;
mod counted;
mod counter;
mod fixed_rate;
#[allow(dead_code, unreachable_pub, reason = "the file is a module of a library")]
#[path = "../../tests/support/gossip_meta.rs"]
mod gossip_meta;
#[path = "../mix.rs"]
mod mix;
mod pauses;
#[path = "../programs.rs"]
mod programs;
mod same_core;
#[path = "../seq_kv.rs"]
mod seq_kv;

use std::fs;
use std::time::Duration;

use contender::{BATCH, Contender, MESSAGE_IDS, NAMES, Running, batch, check_one, echo};
use mix::Role;
use same_core::Load;

/// The index of our node in [`NAMES`].
const OURS: usize = 0;
const ROUNDS: usize = 30;
const THROUGHPUT_DURATION: Duration = Duration::from_millis(100);
const ROUND_TRIPS: usize = 2_000;
const LONG_RUN_MESSAGES: u64 = 10_000_000;

/// The name of a table, and the function that prints it after the given number of rounds.
type Subject = (&'static str, fn(usize));

const SUBJECTS: [Subject; 6] = [
    ("contenders", compare_contenders),
    ("floor", compare_with_floor),
    ("counter", compare_counters),
    ("latency", fixed_rate::compare_latency),
    ("timers", fixed_rate::compare_timers),
    ("pauses", pauses::compare),
];

/// A contender and its measurements.
struct Racer {
    contender: Contender,
    node: Running,
    /// Throughput in each round, in messages per second.
    rates: Vec<f64>,
    /// The duration of each round trip.
    round_trips: Vec<Duration>,
    /// The time from process start to `init_ok` in each round.
    starts: Vec<Duration>,
}

impl Racer {
    fn new(contender: Contender) -> Self {
        let node = contender.start();
        Self { contender, node, rates: Vec::new(), round_trips: Vec::new(), starts: Vec::new() }
    }

    /// Measures messages per second at full speed.
    #[expect(clippy::cast_precision_loss, reason = "the message count for 100 ms is small")]
    fn measure_throughput(&mut self, batch: &[u8]) {
        let mut batches = 0;
        let mut elapsed = Duration::ZERO;
        let mut replies = Vec::with_capacity(batch.len() * 2);
        while elapsed < THROUGHPUT_DURATION {
            replies.clear();
            elapsed += self.node.exchange(batch, 1, &mut replies);
            batches += 1;
        }
        self.contender.check(&replies);
        self.rates.push((batches * BATCH) as f64 / elapsed.as_secs_f64());
    }

    /// Measures the latency of round trips.
    fn measure_round_trips(&mut self) {
        for number in MESSAGE_IDS.take(ROUND_TRIPS) {
            let (duration, reply) = self.node.round_trip(echo(number).as_bytes());
            check_one(reply, number);
            self.round_trips.push(duration);
        }
    }

    fn measure_start(&mut self) {
        let node = self.contender.start();
        self.starts.push(node.start);
        node.end();
    }
}

fn main() {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let has = |word: &str| arguments.iter().any(|argument| argument == word);
    let default = if has("--test") { 1 } else { ROUNDS };
    let rounds = arguments.iter().find_map(|argument| argument.parse().ok()).unwrap_or(default);

    let runs_all = !SUBJECTS.iter().any(|(name, _)| has(name));
    for (name, compare) in SUBJECTS {
        if runs_all || has(name) {
            compare(rounds);
        }
    }
}

/// Prints the cost of an echo for each contender.
///
/// In each round, a contender handles messages at full speed for 100 ms, handles 2,000 round trips, and is restarted.
/// valgrind counts instructions and allocations, and strace counts system calls; the table shows dashes if these tools
/// are missing. Finally, our node handles ten million messages in one process to measure its peak memory.
#[expect(clippy::print_stdout, reason = "the table is the output of this program")]
fn compare_contenders(rounds: usize) {
    let batch = batch();
    let mut racers: Vec<_> = NAMES.map(Contender::named).into_iter().map(Racer::new).collect();
    for _ in 0..rounds {
        for racer in &mut racers {
            racer.measure_throughput(batch.as_bytes());
            racer.measure_round_trips();
            racer.measure_start();
        }
    }
    let contenders: Vec<_> = racers.iter().map(|racer| &racer.contender).collect();
    let mut same_core = same_core::turns(Load::Echo, &contenders, rounds);

    println!(
        "| node | messages/s | ours / this | ping-pong p50 / p99 µs | same core p50 µs | instructions | allocations | \
         syscalls, full speed | syscalls, round trip | start ms |"
    );
    println!("|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|");
    let our_rates = racers[OURS].rates.clone();
    for (index, racer) in racers.iter_mut().enumerate() {
        let same_core_us = same_core.as_mut().map(|turns| micros(quantile(&mut turns[index], 0.5)));
        println!("{}", contender_row(racer, &our_rates, same_core_us));
    }

    let ours = &racers[OURS].contender;
    let size_kb = fs::metadata(&ours.program).expect("the binary exists").len() / 1000;
    println!(
        "\nours: {size_kb} KB binary, {} KiB of memory after {LONG_RUN_MESSAGES} messages",
        peak_memory(ours, &batch)
    );
}

/// Counts a contender's instructions, allocations and system calls, and formats them with its times as a table row.
fn contender_row(racer: &mut Racer, our_rates: &[f64], same_core_us: Option<f64>) -> String {
    let contender = &racer.contender;
    let name = racer.contender.name;
    // The turns of one round see a similar load, so their ratio is steadier than the ratio of the medians.
    let mut ratios: Vec<_> = our_rates.iter().zip(&racer.rates).map(|(ours, theirs)| ours / theirs).collect();
    let ratio = quantile(&mut ratios, 0.5);
    // This sorts the rates, so it must follow their pairing by round.
    let rate = quantile(&mut racer.rates, 0.5);
    let start = quantile(&mut racer.starts, 0.5);
    let p50 = quantile(&mut racer.round_trips, 0.5);
    let p99 = quantile(&mut racer.round_trips, 0.99);

    format!(
        "| {name} | {rate:.0} | {ratio:.2} | {:.1} / {:.1} | {} | {} | {} | {} | {} | {:.1} |",
        micros(p50),
        micros(p99),
        or_dash(same_core_us, 2),
        or_dash(counted::instructions(contender), 0),
        or_dash(counted::allocations(contender), 1),
        or_dash(counted::syscalls(contender), 3),
        or_dash(counted::syscalls_per_round_trip(contender), 1),
        start.as_secs_f64() * 1000.0,
    )
}

/// Prints the median times of our nodes and of the floor on one core, and their ratios. For a node with timers, the
/// floor also waits for a timer.
#[expect(clippy::print_stdout, reason = "the table is the output of this program")]
fn compare_with_floor(rounds: usize) {
    let floor = &Contender::named("floor");
    let with_timer = &Contender::floor_with_timer();
    // The label, our node, the load, the floor, and the highest acceptable ratio.
    let rows = [
        ("echo", "echo", Load::Echo, floor, 1.10),
        ("unique-ids", "unique-ids", Load::Generate, floor, 1.10),
        ("broadcast of a known value", "broadcast", Load::Broadcast, with_timer, 1.10),
        ("challenge 3d, a follower", "broadcast", Load::Challenge(Role::Follower), with_timer, 1.10),
        ("challenge 3d, the hub", "broadcast", Load::Challenge(Role::Hub), with_timer, 1.10),
        ("pipelined read of 10,000 values", "broadcast", Load::PipelinedReads, floor, 2.0),
    ];

    println!("\n| on one core | compared with | ours µs | floor µs | ratio | target |\n|---|---|--:|--:|--:|--:|");
    for (label, workload, load, floor, target) in rows {
        let Some(mut turns) = same_core::turns(load, &[&Contender::ours(workload), floor], rounds) else {
            return println!("skipped: the comparison with the floor: needs cpu-affinity");
        };
        let [our_turns, floor_turns] = &mut turns[..] else { unreachable!("there are two contenders") };

        // Adjacent turns see the same load, so the median of their ratios is steadier than the ratio of the medians.
        let mut ratios: Vec<_> =
            our_turns.iter().zip(&*floor_turns).map(|(ours, floor)| ours.div_duration_f64(*floor)).collect();
        let name = floor.name;
        let ratio = quantile(&mut ratios, 0.5);
        let ours_us = micros(quantile(our_turns, 0.5));
        let floor_us = micros(quantile(floor_turns, 0.5));
        println!("| {label} | {name} | {ours_us:.2} | {floor_us:.2} | {ratio:.3} | {target:.2} |");
    }
}

/// Prints the median throughput of each counter, and the cost of an add.
#[expect(clippy::print_stdout, reason = "the table is the output of this program")]
fn compare_counters(rounds: usize) {
    let mut racers = counter::contenders().map(Racer::new);
    for _ in 0..rounds {
        for racer in &mut racers {
            racer.rates.push(counter::turn(&mut racer.node));
        }
    }

    println!("\n| counter on seq-kv | adds/s | instructions | allocations |\n|---|--:|--:|--:|");
    for Racer { contender, rates, .. } in &mut racers {
        let [instructions, allocations] = counted::per_add(contender);
        let name = contender.name;
        let rate = quantile(rates, 0.5);
        println!("| {name} | {rate:.0} | {} | {} |", or_dash(instructions, 0), or_dash(allocations, 1));
    }
}

/// Sorts the values, and returns the one below which this fraction of them lies.
fn quantile<T: PartialOrd + Copy>(values: &mut [T], fraction: f64) -> T {
    values.sort_by(|a, b| a.partial_cmp(b).expect("durations and rates are never NaN"));
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the index is small and not negative"
    )]
    let index = (values.len() as f64 * fraction) as usize;
    values[index.min(values.len() - 1)]
}

fn micros(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e6
}

fn or_dash(count: Option<f64>, digits: usize) -> String {
    count.map_or_else(|| "-".to_owned(), |count| format!("{count:.digits$}"))
}

/// Returns the contender's peak memory use during a long run, in KiB.
fn peak_memory(contender: &Contender, batch: &str) -> String {
    let mut node = contender.start();
    let mut replies = Vec::new();
    for _ in 0..LONG_RUN_MESSAGES / BATCH {
        replies.clear();
        node.exchange(batch.as_bytes(), 1, &mut replies);
    }
    contender.check(&replies);
    or_dash(node.peak_memory().map(f64::from), 0)
}
