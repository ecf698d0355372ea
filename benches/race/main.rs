//! Compares our nodes with other programs: `cargo bench --bench race [-- SUBJECT... ROUNDS OPTION...]`.
//!
//! Each of the [`SUBJECTS`] prints one table, and all of them run if none is named. The contenders take turns, so that
//! other load on the machine affects them equally. Every reply is checked. `--nodes=FOLDER` measures the programs in
//! that folder instead of building ours, and `--row=WORD` selects rows of `interfaces` and `pauses`.

#[allow(dead_code, unreachable_pub, reason = "the file is a module of a library")]
#[path = "../../tests/support/bare_node.rs"]
mod bare_node;
mod challenge;
mod contender;
mod counted;
mod fixed_rate;
#[allow(dead_code, unreachable_pub, reason = "the file is a module of a library")]
#[path = "../../tests/support/gossip_meta.rs"]
mod gossip_meta;
mod healing;
mod interfaces;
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

const SUBJECTS: [Subject; 7] = [
    ("interfaces", interfaces::compare),
    ("contenders", compare_contenders),
    ("floor", compare_with_floor),
    ("latency", fixed_rate::compare_latency),
    ("timers", fixed_rate::compare_timers),
    ("pauses", pauses::compare),
    ("healing", healing::print_table),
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
            elapsed += self.node.exchange(batch, &mut replies);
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
        self.starts.push(node.time_to_init_ok);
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
    let same_core_turns = same_core::turns(Load::Echo, &contenders, rounds);

    print_contenders(&racers, same_core_turns.as_deref());
    print_footprint(&racers[OURS].contender, &batch);
}

/// Prints the table of the contenders. `same_core_turns` has the times of each racer, in the order of `racers`.
#[expect(clippy::print_stdout, reason = "the table is the output of this program")]
fn print_contenders(racers: &[Racer], same_core_turns: Option<&[Vec<Duration>]>) {
    println!(
        "| node | messages/s | ours / this | ping-pong p50 / p99 µs | same core p50 µs | instructions | allocations | \
         syscalls, full speed | syscalls, round trip | start ms |"
    );
    println!("|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|");
    for (index, racer) in racers.iter().enumerate() {
        let same_core_us = same_core_turns.map(|turns| micros(median(&turns[index])));
        println!("{}", contender_row(racer, &racers[OURS].rates, same_core_us));
    }
}

/// Measures and prints the size of our binary and its peak memory.
#[expect(clippy::print_stdout, reason = "the table is the output of this program")]
fn print_footprint(ours: &Contender, batch: &str) {
    let size_kb = fs::metadata(&ours.program).expect("the binary exists").len() / 1000;
    let memory_kib = or_dash(peak_memory(ours, batch).map(f64::from), 0);
    println!("\nours: {size_kb} KB binary, {memory_kib} KiB of memory after {LONG_RUN_MESSAGES} messages");
}

/// Counts a contender's instructions, allocations and system calls, and formats them with its times as a table row.
fn contender_row(racer: &Racer, our_rates: &[f64], same_core_us: Option<f64>) -> String {
    let Racer { contender, rates, round_trips, starts, .. } = racer;
    let cells = [
        contender.name.to_owned(),
        format!("{:.0}", median(rates)),
        format!("{:.2}", median_ratio(our_rates, rates)),
        format!("{:.1} / {:.1}", micros(median(round_trips)), micros(quantile(round_trips, 0.99))),
        or_dash(same_core_us, 2),
        or_dash(counted::instructions(contender), 0),
        or_dash(counted::allocations(contender), 1),
        or_dash(counted::syscalls(contender), 3),
        or_dash(counted::syscalls_per_round_trip(contender), 1),
        format!("{:.1}", median(starts).as_secs_f64() * 1000.0),
    ];
    format!("| {} |", cells.join(" | "))
}

/// Prints the median times of our nodes and of the floor on one core, and their ratios. For a node with timers, the
/// floor also waits for a timer.
#[expect(clippy::print_stdout, reason = "the table is the output of this program")]
fn compare_with_floor(rounds: usize) {
    let plain = &Contender::named("floor");
    let with_timer = &Contender::floor_with_timer();
    // The label, our node, the load, the floor, and the highest acceptable ratio.
    let rows = [
        ("echo", "echo", Load::Echo, plain, 1.10),
        ("unique-ids", "unique-ids", Load::Generate, plain, 1.10),
        ("broadcast of a known value", "broadcast", Load::Broadcast, with_timer, 1.10),
        ("challenge 3d, a follower", "broadcast", Load::Challenge(Role::Follower), with_timer, 1.10),
        ("challenge 3d, the hub", "broadcast", Load::Challenge(Role::Hub), with_timer, 1.10),
        ("pipelined read of 10,000 values", "broadcast", Load::PipelinedReads, plain, 2.0),
    ];

    println!("\n| on one core | compared with | ours µs | floor µs | ratio | target |\n|---|---|--:|--:|--:|--:|");
    for (label, workload, load, floor, target) in rows {
        let Some(turns) = same_core::turns(load, &[&Contender::ours(workload), floor], rounds) else {
            return println!("skipped: the comparison with the floor: needs cpu-affinity");
        };
        let [our_turns, floor_turns] = &turns[..] else { unreachable!("there are two contenders") };
        println!("| {label} | {} | {} | {target:.2} |", floor.name, comparison_cells(our_turns, floor_turns));
    }
}

/// Returns the table cells for our median time, the floor's median time, and their ratio.
fn comparison_cells(our_turns: &[Duration], floor_turns: &[Duration]) -> String {
    // Adjacent turns see the same load, so the median of their ratios is steadier than the ratio of the medians.
    let ratios: Vec<_> = our_turns.iter().zip(floor_turns).map(|(ours, floor)| ours.div_duration_f64(*floor)).collect();
    format!("{:.2} | {:.2} | {:.3}", micros(median(our_turns)), micros(median(floor_turns)), median(&ratios))
}

/// Returns whether the option `--row=WORD` selects a row. Without that option, every row is selected.
fn is_row_selected(label: &str) -> bool {
    let word = std::env::args().find_map(|option| option.strip_prefix("--row=").map(str::to_owned));
    word.is_none_or(|word| label.contains(&word))
}

/// Returns the median ratio between two contenders' results in the same turn or round. Both see a similar load, so this
/// ratio is steadier than the ratio of the medians.
fn median_ratio(dividends: &[f64], divisors: &[f64]) -> f64 {
    let ratios: Vec<_> = dividends.iter().zip(divisors).map(|(dividend, divisor)| dividend / divisor).collect();
    median(&ratios)
}

fn median<T: PartialOrd + Copy>(values: &[T]) -> T {
    quantile(values, 0.5)
}

/// Returns the value below which this fraction of the values lies. There must be at least one value.
fn quantile<T: PartialOrd + Copy>(values: &[T], fraction: f64) -> T {
    let mut sorted = values.to_vec();
    sorted.sort_by(|a, b| a.partial_cmp(b).expect("durations and rates are never NaN"));
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the index is small and not negative"
    )]
    let index = (sorted.len() as f64 * fraction) as usize;
    sorted[index.min(sorted.len() - 1)]
}

fn micros(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e6
}

fn or_dash(count: Option<f64>, digits: usize) -> String {
    count.map_or_else(|| "-".to_owned(), |count| format!("{count:.digits$}"))
}

/// Returns the contender's peak memory use during a long run in KiB, or `None` if this system does not report it.
fn peak_memory(contender: &Contender, batch: &str) -> Option<u32> {
    let mut node = contender.start();
    let mut replies = Vec::new();
    for _ in 0..LONG_RUN_MESSAGES / BATCH {
        replies.clear();
        node.exchange(batch.as_bytes(), &mut replies);
    }
    contender.check(&replies);
    node.peak_memory()
}
