//! Compares each interface of the runtime with a hand-written loop, on many kinds of input.
//!
//! A cell is the rival's CPU time divided by ours, so above 1 our program is faster. The programs take short turns on
//! one core, and the cell is the median of the ratios within a turn, whose programs see the same load.

mod inputs;
mod turns;

use std::collections::BTreeMap;

use crate::contender::Contender;
use crate::{is_row_selected, median, median_ratio, or_dash, same_core};
use inputs::Input;

/// A column of the table.
#[derive(Clone, Copy, PartialEq)]
enum Interface {
    BuiltIn,
    Readme,
    Requests,
    Serde,
    Async,
    Tagged,
    Value,
}

const COLUMNS: [(Interface, &str); 7] = [
    (Interface::BuiltIn, "built-in"),
    (Interface::Readme, "README"),
    (Interface::Requests, "`requests!`"),
    (Interface::Serde, "callbacks, serde"),
    (Interface::Async, "async"),
    (Interface::Tagged, "async, tag"),
    (Interface::Value, "`Value`"),
];

/// The number of rounds that one lap counts for. With the default rounds, the whole table takes about a minute.
const ROUNDS_PER_LAP: usize = 3;

impl Interface {
    /// Returns our program on this interface for a kind of input, if there is one.
    fn program(self, kind: &str) -> Option<&'static str> {
        match (self, kind) {
            (Self::Requests, "counter") => Some("examples/counter_with_callbacks"),
            (Self::Async, "counter") => Some("examples/counter_on_seq_kv"),
            (Self::BuiltIn, "echo") => Some("echo"),
            (Self::BuiltIn, "broadcast") => Some("broadcast"),
            (Self::BuiltIn, "generate") => Some("unique-ids"),
            (Self::Readme, "echo") => Some("examples/first_node"),
            (Self::BuiltIn | Self::Readme, _) | (_, "counter") => None,
            (Self::Requests, _) => Some("examples/interface-requests"),
            (Self::Serde, _) => Some("examples/interface-serde"),
            (Self::Async, _) => Some("examples/interface-async"),
            (Self::Tagged, _) => Some("examples/interface-tagged"),
            (Self::Value, _) => Some("examples/interface-value"),
        }
    }
}

/// The programs that the table needs, each of which is built once.
struct Programs {
    /// Our programs by name. A program that is missing in the folder of `--nodes` is left out.
    ours: BTreeMap<&'static str, Contender>,
    loops: Contender,
    sonic_rs: Contender,
}

impl Programs {
    fn build(inputs: &[Input]) -> Self {
        let mut ours = BTreeMap::new();
        for input in inputs {
            for name in COLUMNS.iter().filter_map(|(interface, _)| interface.program(input.kind)) {
                ours.entry(name).or_insert_with(|| Contender::ours(name).called(name));
            }
        }
        ours.retain(|_, contender| contender.program.exists());
        Self { ours, loops: Contender::named("loops"), sonic_rs: Contender::named("sonic-rs") }
    }

    /// Returns the loops on sonic-rs for an input. An echo has two, because the faster writer depends on the text.
    fn rivals(&self, input: &Input) -> Vec<Contender> {
        let mut rivals = vec![self.loops.clone().with_argument(input.kind)];
        if input.kind == "echo" {
            rivals.push(self.sonic_rs.clone());
        }
        rivals
    }
}

/// Prints the table. The option `--row=WORD` selects the rows that contain the word.
#[expect(clippy::print_stdout, reason = "the table is the output of this program")]
pub(crate) fn compare(rounds: usize) {
    if !same_core::can_measure_cpu_time() {
        return println!("skipped: the interfaces: needs cpu-affinity and schedstat");
    }
    let mut inputs = inputs::all();
    inputs.retain(|input| is_row_selected(input.label));
    let programs = Programs::build(&inputs);

    let titles = COLUMNS.map(|(_, title)| title).join(" | ");
    println!("\n| input | rival, ns | {titles} |\n|---|--:|{}", "--:|".repeat(COLUMNS.len()));
    for input in &inputs {
        let cells = same_core::pinned(|| measure_row(input, &programs, rounds.div_ceil(ROUNDS_PER_LAP)));
        println!("| {} | {} |", input.label, cells.expect("this system can pin threads").join(" | "));
    }
}

/// Returns the cells of a row: the time of the fastest loop on sonic-rs, and then the ratio for each interface.
fn measure_row(input: &Input, programs: &Programs, laps: usize) -> Vec<String> {
    let rivals = programs.rivals(input);
    let value_rival = programs.loops.clone().with_argument("value").called("the loop on Value");
    let ours = COLUMNS.map(|(interface, _)| programs.ours.get(interface.program(input.kind)?));

    // The times come back in this order: the rivals, our programs, and the rival on `Value` if the row has one.
    let mut contenders: Vec<_> = rivals.iter().chain(ours.into_iter().flatten()).collect();
    if Interface::Value.program(input.kind).is_some() {
        contenders.push(&value_rival);
    }
    let mut times = turns::measure(input, &contenders, laps);
    let value_times = times.last().cloned().expect("every row has a rival");
    let rival_times = times.drain(..rivals.len()).min_by(|a, b| median(a).total_cmp(&median(b)));
    let rival_times = rival_times.expect("every row has a rival");

    let mut cells = vec![format!("{:.0}", median(&rival_times) * 1000.0)];
    let mut our_times = times.iter();
    for ((interface, _), program) in COLUMNS.iter().zip(ours) {
        let mut ratio = None;
        if program.is_some() {
            let theirs = if *interface == Interface::Value { &value_times } else { &rival_times };
            ratio = Some(median_ratio(theirs, our_times.next().expect("each program was measured")));
        }
        cells.push(or_dash(ratio, 2));
    }
    cells
}
