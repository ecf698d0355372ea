//! Limits how often a process can read the clock without a system call. Computation takes no virtual time, so a loop
//! that waits for the clock to advance would never end. Once a process has used up its budget at one instant, each
//! further read becomes a system call, which can take virtual time.
//!
//! The patched vDSO functions count the reads in a writable page, called the *counter page*. The tracer makes the
//! process map that page by replacing the process's first trapped system call with `mmap` and then restarting the
//! original call.

use std::io;

use crate::kernel::polling::{FREE_POLLS, FREE_READS};
use crate::ptrace::Tracer;
use crate::ptrace::executables::vdso::{ClockTable, PAGE, PATCHES};
use crate::ptrace::host::memory::Memory;
use crate::ptrace::host::registers::{Call, Function, GET_CPU, budgeted};
use crate::ptrace::records::process::{AtExit, Process, ProcessId, Thread, ThreadId};
use gossip_gloomers_runtime::time::Duration;

/// The number of clock reads that a process may make at one instant. That many reads take about 50 µs of real time.
/// Calls to `getcpu` count too, because .NET alternates them with clock reads while it waits for the clock to advance.
const READ_BUDGET: i64 = 10_000;
/// The number of reads that cost `CALIBRATION_COST` each when a process first exceeds its budget. The process may be
/// calibrating, as .NET does, with loops that read the clock only a few times and double their work until the work
/// takes more than a microsecond.
const CALIBRATION: u32 = 100;
const CALIBRATION_COST: Duration = Duration::from_micros(2);

/// Returns the arguments with which `mmap` creates one private, writable page.
fn counter_page_arguments() -> [u64; 6] {
    let any_address = 0;
    let access = (libc::PROT_READ | libc::PROT_WRITE).cast_unsigned().into();
    let kind = (libc::MAP_PRIVATE | libc::MAP_ANONYMOUS).cast_unsigned().into();
    let no_file = u64::MAX;
    [any_address, PAGE, access, kind, no_file, 0]
}

/// Patches the vDSO whose time table is at `table_address`, so that it counts clock reads in `page`.
fn install_read_counter(memory: &Memory, table_address: u64, page: u64) -> io::Result<()> {
    let patches = PATCHES.as_ref().expect("only a patched vDSO has a time table");
    let vdso_start = table_address - patches.table;
    memory.write(vdso_start + patches.read_clock, &budgeted(page))?;
    if let Some(get_cpu) = patches.get_cpu {
        // `getcpu` uses the budget too, so it jumps to its own entry in the new code.
        let old_entry = i32::try_from(get_cpu).map_err(io::Error::other)?;
        let new_entry = i32::try_from(patches.read_clock + GET_CPU).map_err(io::Error::other)?;
        let jump = Function::ReadClock.code(old_entry, new_entry);
        memory.write(vdso_start + get_cpu, &jump)?;
    }
    Ok(())
}

impl Tracer {
    /// Replaces `call` with an `mmap` of the counter page if the process has none yet. Returns whether the call was
    /// replaced.
    pub(crate) fn map_counter_page(&mut self, thread: ThreadId, call: &Call) -> io::Result<bool> {
        let Thread { tid, process, .. } = self.threads[thread];
        // In any other state, the process has no vDSO, or one of its threads has made this `mmap` already.
        let ClockTable::Fixed(table) = self.processes[process].clock_table else { return Ok(false) };
        self.processes[process].clock_table = ClockTable::Mapping(table);
        call.replace(tid, libc::SYS_mmap, counter_page_arguments())?;

        // When the `mmap` returns, `on_mapped` restarts the original call.
        self.threads[thread].at_exit = Some((AtExit::Mapped, None));
        self.threads[thread].replaced = Some(*call);
        Ok(true)
    }

    /// Restarts the call that the injected `mmap` replaced. If the `mmap` has succeeded, patches the vDSO to count
    /// clock reads in the new page.
    pub(crate) fn on_mapped(&mut self, thread: ThreadId, result: i64) -> io::Result<()> {
        let Thread { tid, process, .. } = self.threads[thread];
        let original = self.threads[thread].replaced.take().expect("`map_counter_page` saved the original call");
        original.restart(tid)?;

        let ClockTable::Mapping(table_address) = self.processes[process].clock_table else { return Ok(()) };
        let Ok(page) = u64::try_from(result) else {
            // The `mmap` has failed, so the process keeps reading the clock without a budget.
            return Ok(());
        };
        install_read_counter(&self.processes[process].memory, table_address, page)?;
        self.move_time_table(process, ClockTable::Counted(page))
    }

    /// Counts a clock system call. Returns the virtual time that it takes, or `None` if it takes no time.
    ///
    /// The call counts as an empty poll, and beyond the process's budget of clock reads, fewer of those are free. The
    /// first reads beyond the budget have a small fixed cost instead, because the program may be calibrating a loop.
    pub(super) fn charge_clock_read(&mut self, thread: ThreadId) -> Option<Duration> {
        let Thread { process, node, .. } = self.threads[thread];
        let mut free_reads = FREE_READS;
        if self.is_over_budget(process) {
            let excess_reads = &mut self.processes[process].reads_over_budget;
            *excess_reads = excess_reads.saturating_add(1);
            if *excess_reads < CALIBRATION {
                return Some(CALIBRATION_COST);
            }
            free_reads = FREE_POLLS;
        }

        let sleep = self.threads[thread].polling.on_empty_poll(free_reads)?;
        // A loop that keeps logging reads the clock for its log lines, and is not waiting for it.
        let has_logged = self.take_has_logged(node);
        if has_logged {
            self.threads[thread].polling.renew_free_polls();
            return None;
        }
        Some(sleep)
    }

    /// Returns whether a process has used up its budget at this instant.
    fn is_over_budget(&self, process: ProcessId) -> bool {
        let ClockTable::Counted(page) = self.processes[process].clock_table else { return false };
        self.processes[process].memory.read_u32(page).is_ok_and(|left| left.cast_signed() < 0)
    }
}

impl Process {
    /// Writes the time table that the process's vDSO reads. If reads are counted, also renews their budget.
    pub(super) fn write_time_table(&self) -> io::Result<()> {
        let table = self.table.map(u64::to_ne_bytes);
        match self.clock_table {
            ClockTable::None => Ok(()),
            ClockTable::Fixed(address) | ClockTable::Mapping(address) => {
                self.memory.write(address, table.as_flattened())
            }
            ClockTable::Counted(page) => {
                // The budget lies directly before the table, so one write updates both.
                let words = [self.fresh_budget().to_ne_bytes(), table[0], table[1], table[2], table[3]];
                self.memory.write(page, words.as_flattened())
            }
        }
    }

    /// Returns the number of free clock reads at a new instant. While the process may be calibrating, none is free.
    fn fresh_budget(&self) -> i64 {
        let is_calibrating = (1..CALIBRATION).contains(&self.reads_over_budget);
        if is_calibrating { 0 } else { READ_BUDGET }
    }
}
