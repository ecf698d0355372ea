//! Measures `gloomers check` on generated histories: the linearizability search on a register with many clients or many
//! timeouts, the throughput and memory of the list-append checker, the checker for sets with keys, and the checkers
//! for locks, queues and banks.
//!
//! Each history is also generated with ten times the operations. All times are the CPU time of the whole process, which
//! includes reading the file. The benchmark asserts every verdict, and that an invalid history gets a counterexample.
//!
//! `cargo bench --bench checkers -- stale` measures only the cases whose names contain `stale`. The environment
//! variable `GLOOMERS` selects another binary. The histories are kept in `target/tmp`. The benchmark needs Linux.

#![expect(clippy::print_stdout, reason = "the benchmark prints its results")]

mod clients;
#[path = "../commands.rs"]
mod commands;
mod lists;
mod models;
#[expect(dead_code, reason = "this benchmark builds no node")]
#[path = "../programs.rs"]
mod programs;
mod register;
mod sets;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

use commands::FACTOR;
use lists::Lists;
use models::{Bank, Lock, Queue, TIMEOUT_PERCENT};
use register::{Register, STALE};
use sets::Sets;

/// The interval at which a process's peak memory is read. A process takes longer than this to free a long history, so
/// the last reading includes the peak.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The kind of database that a history comes from.
#[derive(Clone, Copy)]
enum Data {
    Register { timeout_percent: usize },
    Lists,
    Sets,
    Lock,
    Queue,
    Bank,
}

/// A history that is generated at two lengths.
struct Case {
    data: Data,
    /// The number of operations in the shorter history.
    operations: u32,
    clients: usize,
    /// Whether the history is invalid because of stale reads.
    is_stale: bool,
}

const CASES: [Case; 13] = [
    Case::register(1_000, 20, 0),
    Case::register(1_000, 10, 10),
    Case::register(5_000, 5, 5),
    Case::register(20_000, 5, 1),
    Case::register(1_000, 20, 0).stale(),
    Case::register(5_000, 5, 5).stale(),
    Case::lists(10_000, 10),
    Case::lists(10_000, 10).stale(),
    Case::sets(5_000, 2),
    Case::sets(5_000, 2).stale(),
    Case::valid(Data::Lock, 10_000, 10),
    Case::valid(Data::Queue, 10_000, 10),
    Case::valid(Data::Bank, 10_000, 10),
];

impl Case {
    const fn valid(data: Data, operations: u32, clients: usize) -> Self {
        Self { data, operations, clients, is_stale: false }
    }

    const fn register(operations: u32, clients: usize, timeout_percent: usize) -> Self {
        Self::valid(Data::Register { timeout_percent }, operations, clients)
    }

    const fn lists(operations: u32, clients: usize) -> Self {
        Self::valid(Data::Lists, operations, clients)
    }

    const fn sets(operations: u32, clients: usize) -> Self {
        Self::valid(Data::Sets, operations, clients)
    }

    const fn stale(self) -> Self {
        Self { is_stale: true, ..self }
    }

    const fn workload(&self) -> &'static str {
        match self.data {
            Data::Register { .. } => "lin-kv",
            Data::Lists => "txn-list-append",
            Data::Sets => "g-set",
            Data::Lock => "mutex",
            Data::Queue => "queue",
            Data::Bank => "bank",
        }
    }

    fn name(&self) -> String {
        let timeouts = match self.data {
            Data::Register { timeout_percent: 0 } | Data::Lists | Data::Sets => String::new(),
            Data::Register { timeout_percent } => format!(", {timeout_percent}% timeouts"),
            Data::Lock | Data::Queue | Data::Bank => format!(", {TIMEOUT_PERCENT}% timeouts"),
        };
        let stale = if self.is_stale { ", stale" } else { "" };
        format!("{}, {} clients{timeouts}{stale}", self.workload(), self.clients)
    }

    /// Returns the text of a history with this many operations.
    fn generate_history(&self, operations: u32) -> String {
        match self.data {
            Data::Register { timeout_percent } => {
                let register = Register::new(timeout_percent);
                let register = if self.is_stale { register.with_stale_read(operations) } else { register };
                clients::history(register, operations, self.clients)
            }
            Data::Lists => clients::history(Lists::new(self.is_stale), operations, self.clients),
            Data::Sets => clients::history(Sets::new(self.is_stale), operations, self.clients),
            Data::Lock => clients::history(Lock::default(), operations, self.clients),
            Data::Queue => clients::history(Queue::new(operations), operations, self.clients),
            Data::Bank => clients::history(Bank::default(), operations, self.clients),
        }
    }

    /// Generates the history with this many operations, and returns the path of its file.
    fn write_history(&self, operations: u32) -> PathBuf {
        let text = self.generate_history(operations);
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("checkers");
        let name = self.name().replace([',', '%'], "").replace(' ', "-");
        let path = folder.join(format!("{name}-{operations}.edn"));
        fs::create_dir_all(&folder).expect("the target folder is writable");
        fs::write(&path, text).expect("the target folder is writable");
        path
    }

    /// Returns the command that checks a history of this case.
    fn check_command(&self, gloomers: &Path, history: &Path) -> Command {
        let mut command = Command::new(gloomers);
        command.args(["check", "-w", self.workload()]).arg(history);
        command
    }

    /// Measures the check of the short and the long history, and returns the row of the table.
    fn measure(&self, gloomers: &Path) -> String {
        let short_history = self.write_history(self.operations);
        let long_history = self.write_history(FACTOR * self.operations);
        if self.is_stale {
            self.assert_counterexample(self.check_command(gloomers, &short_history));
            self.assert_counterexample(self.check_command(gloomers, &long_history));
        }

        let (verdict, exit_status) = if self.is_stale { ("invalid", 1) } else { ("valid", commands::SUCCESS) };
        let checks = [&short_history, &long_history].map(|history| self.check_command(gloomers, history));
        let [short_ms, long_ms] = commands::cpu_ms(checks, exit_status);
        let long_kib = peak_kib(self.check_command(gloomers, &long_history));

        let long_operations = f64::from(FACTOR * self.operations);
        let ratio = long_ms / short_ms;
        let ops_per_s = 1000.0 * long_operations / long_ms;
        let kib_per_op = f64::from(long_kib) / long_operations;
        format!(
            "| {} | {verdict} | {} | {short_ms:.1} | {long_ms:.0} | {ratio:.1} | {ops_per_s:.0} | {kib_per_op:.2} |",
            self.name(),
            self.operations
        )
    }

    /// Asserts that the report on an invalid history shows the stale read.
    fn assert_counterexample(&self, mut check: Command) {
        let report = check.output().expect("gloomers starts").stdout;
        let report = String::from_utf8_lossy(&report);
        let expected = match self.data {
            Data::Register { .. } => format!("read → {STALE}"),
            Data::Lists => "G-single".to_owned(),
            Data::Sets => "lost".to_owned(),
            Data::Lock | Data::Queue | Data::Bank => unreachable!("these histories have no stale variant"),
        };
        assert!(report.contains(&expected), "{check:?} does not show {expected:?}:\n{report}");
    }
}

/// Runs a command and returns its peak resident memory in KiB.
#[expect(clippy::disallowed_methods, reason = "the benchmark waits for another process")]
fn peak_kib(mut command: Command) -> u32 {
    let mut child = command.stdout(Stdio::null()).spawn().expect("gloomers starts");
    let mut peak = 0;
    while child.try_wait().expect("the process is our child").is_none() {
        if let Some(kib) = read_peak_kib(child.id()) {
            peak = kib;
        }
        thread::sleep(POLL_INTERVAL);
    }
    peak
}

/// Returns the peak resident memory of a process so far, or `None` if the process has exited.
fn read_peak_kib(pid: u32) -> Option<u32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let size_and_unit = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    size_and_unit.split_whitespace().next()?.parse().ok()
}

fn main() {
    let gloomers = commands::gloomers();
    println!("| history | verdict | n | n, ms | 10 n, ms | ratio | 10 n, operations/s | 10 n, peak KiB/operation |");
    println!("|---|---|--:|--:|--:|--:|--:|--:|");
    for case in CASES.iter().filter(|case| commands::is_selected(&case.name())) {
        println!("{}", case.measure(&gloomers));
    }
}
