//! Counts system calls, instructions and allocations with strace and valgrind. Each result is the count for a run with
//! messages minus the count for a run with fewer or none.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::contender::{BATCH, Contender, MESSAGE_IDS, Running, batch, check_one, echo, wait_for_start_up};
use crate::counter;

/// The number of round trips over which system calls are averaged.
const ROUND_TRIPS: u64 = 1_000;

/// A tool that runs a program and counts events in it.
struct Tool {
    program: &'static str,
    /// The arguments that precede the report path.
    arguments: &'static [&'static str],
    /// The text next to the total in the report.
    label: &'static str,
}

const SYSCALLS: Tool = Tool { program: "strace", arguments: &["-f", "-c", "-U", "calls,name", "-o"], label: " total" };
const INSTRUCTIONS: Tool =
    Tool { program: "valgrind", arguments: &["--tool=callgrind", "--callgrind-out-file="], label: "totals: " };
const ALLOCATIONS: Tool =
    Tool { program: "valgrind", arguments: &["--tool=memcheck", "--log-file="], label: "total heap usage: " };

impl Tool {
    /// Runs `work` against the contender under this tool and returns the count, or `None` if the tool is not installed.
    fn count(&self, contender: &Contender, work: impl FnOnce(&mut Running)) -> Option<u64> {
        Command::new(self.program).arg("--version").output().ok().filter(|output| output.status.success())?;
        let report = Path::new(env!("CARGO_TARGET_TMPDIR")).join("report");
        let (last, arguments) = self.arguments.split_last()?;
        let mut command = Command::new(self.program);
        command.args(arguments);
        if last.ends_with('=') {
            command.arg(format!("{last}{}", report.display()));
        } else {
            command.arg(last).arg(&report);
        }
        let mut node = contender.start_under(command);
        wait_for_start_up();
        work(&mut node);
        node.end();
        let report = fs::read_to_string(&report).expect("the tool writes a report");
        let (before, after) = report.split_once(self.label)?;
        let sum =
            if self.label.ends_with(' ') { after.split_whitespace().next() } else { before.split_whitespace().last() };
        sum?.replace(',', "").parse().ok()
    }

    /// Returns the count per message when messages are sent in a batch.
    fn per_batched_message(&self, contender: &Contender) -> Option<f64> {
        let batch = batch();
        self.per_message(contender, BATCH, |node| {
            node.exchange(batch.as_bytes(), 1, &mut Vec::new());
        })
    }

    #[expect(clippy::cast_precision_loss, reason = "the ratio is only displayed")]
    fn per_message(&self, contender: &Contender, messages: u64, work: impl FnOnce(&mut Running)) -> Option<f64> {
        let (baseline, with_messages) = (self.count(contender, |_| ())?, self.count(contender, work)?);
        Some(with_messages.saturating_sub(baseline) as f64 / messages as f64)
    }
}

/// Returns the number of instructions per message.
pub(crate) fn instructions(contender: &Contender) -> Option<f64> {
    INSTRUCTIONS.per_batched_message(contender)
}

/// Returns the number of allocations per message.
pub(crate) fn allocations(contender: &Contender) -> Option<f64> {
    ALLOCATIONS.per_batched_message(contender)
}

/// Returns the numbers of instructions and of allocations per add of a counter.
pub(crate) fn per_add(contender: &Contender) -> [Option<f64>; 2] {
    [INSTRUCTIONS, ALLOCATIONS].map(|tool| {
        let count = |turns| tool.count(contender, |node| (0..turns).for_each(|_| _ = counter::turn(node)));
        let second_turn = u32::try_from(count(2)?.saturating_sub(count(1)?)).expect("a turn is short");
        Some(f64::from(second_turn) / f64::from(counter::ADDS))
    })
}

/// Returns the number of system calls per message at full speed.
pub(crate) fn syscalls(contender: &Contender) -> Option<f64> {
    SYSCALLS.per_batched_message(contender)
}

/// Returns the number of system calls per round trip.
pub(crate) fn syscalls_per_round_trip(contender: &Contender) -> Option<f64> {
    let message = echo(MESSAGE_IDS.start);
    SYSCALLS.per_message(contender, ROUND_TRIPS, |node| {
        for _ in 0..ROUND_TRIPS {
            check_one(node.request(message.as_bytes()), MESSAGE_IDS.start);
        }
    })
}
