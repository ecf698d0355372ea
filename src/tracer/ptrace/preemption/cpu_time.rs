//! Measures the real CPU time of a node. The result depends on the machine, so it must never influence a run,
//! except to abort one that would hang.

use gossip_gloomers_runtime::time::Duration;
use libc::pid_t;

use crate::ptrace::Tracer;
use crate::ptrace::host::proc_text::read_proc_text;
use crate::ptrace::host::system::user_time;
use crate::ptrace::records::process::ProcessState;

/// The latest measurement of a node's user time.
#[derive(Default)]
pub(crate) struct Sample {
    /// The number of [ticks](crate::ptrace::host::ticks) before the measurement.
    tick: u64,
    time: Duration,
}

impl Tracer {
    /// Returns the total user time of a node's running processes. The system time is left out, because most of it is
    /// the cost of being traced.
    ///
    /// After the node's startup, the time is measured once per tick, so it may lack the last 20 ms of real time.
    pub fn user_time(&mut self, node: usize) -> Duration {
        let tick = self.ticks.count();
        if self.nodes[node].is_starting || self.nodes[node].user_time.tick != tick {
            self.nodes[node].user_time = Sample { tick, time: self.measure_user_time(node) };
        }
        self.nodes[node].user_time.time
    }

    /// Returns the user and system time of a node's processes, and of the children that they have waited for.
    ///
    /// Zombies count too. Otherwise the total would jump by a child's whole life when its parent reaps it.
    pub(super) fn total_cpu_time(&self, node: usize) -> Duration {
        let pids = self.nodes[node].processes.iter().map(|process| self.processes[*process].pid);
        pids.filter_map(cpu_time_with_children).sum()
    }

    /// Asks the kernel for the total user time of a node's running processes.
    fn measure_user_time(&self, node: usize) -> Duration {
        let processes = self.nodes[node].processes.iter().map(|process| &self.processes[*process]);
        let running = processes.filter(|process| process.state == ProcessState::Alive);
        running.filter_map(|process| user_time(process.pid)).sum()
    }
}

/// Returns the CPU time of a process and of the children that it has waited for, or `None` if it has been reaped.
fn cpu_time_with_children(pid: pid_t) -> Option<Duration> {
    /// The position of `utime` after the command. `stime`, `cutime` and `cstime` follow.
    const FIRST_FIELD: usize = 11;
    const FIELD_COUNT: usize = 4;
    /// The unit of those fields, which is the same on all supported processors.
    const MS_PER_UNIT: u64 = 10;

    // The file has the form `ID (COMMAND) STATE ...`, and the command may contain any character.
    let stat = read_proc_text(format!("/proc/{pid}/stat")).ok()?;
    let (_, fields) = stat.rsplit_once(") ")?;
    let times = fields.split(' ').skip(FIRST_FIELD).take(FIELD_COUNT);
    let units: u64 = times.filter_map(|field| field.parse::<u64>().ok()).sum();
    Some(Duration::from_millis(units * MS_PER_UNIT))
}
