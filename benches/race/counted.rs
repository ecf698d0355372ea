//! Counts system calls, instructions and allocations with strace and valgrind. Each result is the count for a run with
//! messages minus the count for a run without any.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::contender::{BATCH, Contender, MESSAGE_IDS, Running, batch, check_one, echo, wait_for_start_up};

/// The number of round trips over which system calls are averaged.
const ROUND_TRIPS: u64 = 1_000;

/// A tool that runs a program and counts events in it.
struct Tool {
    program: &'static str,
    arguments: &'static [&'static str],
    /// The option to which the path of the report is appended, without a space.
    report_option: &'static str,
    total: Total,
}

/// The place of the total in a report, relative to a label.
enum Total {
    Before(&'static str),
    After(&'static str),
}

impl Total {
    /// Finds the total in a report. The number may have commas between its digits.
    fn parse(&self, report: &str) -> Option<u64> {
        let number = match self {
            Self::Before(label) => {
                let (before, _) = report.split_once(label)?;
                before.split_whitespace().last()?
            }
            Self::After(label) => {
                let (_, after) = report.split_once(label)?;
                after.split_whitespace().next()?
            }
        };
        number.replace(',', "").parse().ok()
    }
}

const SYSCALLS: Tool = Tool {
    program: "strace",
    arguments: &["-f", "-c", "-U", "calls,name"],
    report_option: "-o",
    total: Total::Before(" total"),
};
const INSTRUCTIONS: Tool = Tool {
    program: "valgrind",
    arguments: &["--tool=callgrind"],
    report_option: "--callgrind-out-file=",
    total: Total::After("totals: "),
};
const ALLOCATIONS: Tool = Tool {
    program: "valgrind",
    arguments: &["--tool=memcheck"],
    report_option: "--log-file=",
    total: Total::After("total heap usage: "),
};

impl Tool {
    /// Runs `work` against the contender under this tool and returns the count, or `None` if the tool is not installed.
    fn count(&self, contender: &Contender, work: impl FnOnce(&mut Running)) -> Option<u64> {
        let version = Command::new(self.program).arg("--version").output().ok()?;
        if !version.status.success() {
            return None;
        }

        let report = Path::new(env!("CARGO_TARGET_TMPDIR")).join("report");
        let mut node = contender.start_under(self.command(&report));
        wait_for_start_up();
        work(&mut node);
        node.end();
        self.total.parse(&fs::read_to_string(&report).expect("the tool writes a report"))
    }

    /// Returns the command that makes the tool write to `report`. The caller appends the program.
    fn command(&self, report: &Path) -> Command {
        let mut command = Command::new(self.program);
        command.args(self.arguments).arg(format!("{}{}", self.report_option, report.display()));
        command
    }

    /// Returns the count per message when messages are sent in a batch.
    fn per_batched_message(&self, contender: &Contender) -> Option<f64> {
        let batch = batch();
        self.per_message(contender, BATCH, |node| {
            node.exchange(batch.as_bytes(), &mut Vec::new());
        })
    }

    #[expect(clippy::cast_precision_loss, reason = "the ratio is only displayed")]
    fn per_message(&self, contender: &Contender, messages: u64, work: impl FnOnce(&mut Running)) -> Option<f64> {
        let baseline = self.count(contender, |_| ())?;
        let with_messages = self.count(contender, work)?;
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
