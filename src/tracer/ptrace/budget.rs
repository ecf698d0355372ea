//! Limits how often a process can read the clock without a system call. Computation takes no virtual time, so a loop
//! that waits for the clock to advance would never end. Once a process has used up its budget at one instant, each
//! further read becomes a system call, which takes virtual time.
//!
//! The patched vDSO functions count the reads in a writable page, called the *counter page*. The tracer makes the
//! process map that page by replacing the process's first trapped system call with `mmap` and then restarting the
//! original call.

use std::io;

use super::Tracer;
use super::process::{AtExit, Process, ProcessId, Thread, ThreadId};
use super::registers::{Call, Function, GET_CPU, budgeted};
use super::vdso::{ClockTable, PAGE, PATCHES};
use crate::kernel::polling::FREE_READS;
use gossip_gloomers_runtime::time::Duration;

/// The number of clock reads that a process may make at one instant. That many reads take about 50 µs of real time.
/// Calls to `getcpu` count too, because .NET alternates them with clock reads while it waits for the clock to advance.
const READ_BUDGET: i64 = 10_000;
/// The number of reads that cost `CALIBRATION_COST` each when a process first exceeds its budget. The process may be
/// calibrating, as .NET does, with loops that read the clock only a few times and double their work until the work
/// takes more than a microsecond.
const CALIBRATION: u32 = 100;
const CALIBRATION_COST: Duration = Duration::from_micros(2);

impl Tracer {
    /// Replaces `call` with an `mmap` of the counter page if the process has none yet. Returns whether the call was
    /// replaced.
    pub(super) fn map_page(&mut self, thread: ThreadId, call: &Call) -> io::Result<bool> {
        let Thread { tid, process, .. } = self.threads[thread];
        let ClockTable::Fixed(table) = self.processes[process].clock_table else { return Ok(false) };
        self.processes[process].clock_table = ClockTable::Mapping(table);
        let access = (libc::PROT_READ | libc::PROT_WRITE).cast_unsigned().into();
        let kind = (libc::MAP_PRIVATE | libc::MAP_ANONYMOUS).cast_unsigned().into();
        call.replace(tid, libc::SYS_mmap, [0, PAGE, access, kind, u64::MAX, 0])?;
        self.threads[thread].at_exit = Some((AtExit::Mapped, None));
        self.threads[thread].replaced = Some(*call);
        Ok(true)
    }

    /// Handles the result of the injected `mmap`, and restarts the call that it replaced.
    pub(super) fn on_mapped(&mut self, thread: ThreadId, result: i64) -> io::Result<()> {
        let Thread { tid, process, .. } = self.threads[thread];
        self.threads[thread].replaced.take().expect("`map_page` saved the original call").restart(tid)?;
        let state = &mut self.processes[process];
        if let (ClockTable::Mapping(table), Ok(page), Some(patches)) =
            (state.clock_table, u64::try_from(result), &*PATCHES)
        {
            let start = table - patches.table;
            let code = patches.read_clock;
            state.memory.write(start + code, &budgeted(page))?;
            if let Some(at) = patches.get_cpu {
                let offset = |at| i32::try_from(at).map_err(io::Error::other);
                let jump = Function::ReadClock.code(offset(at)?, offset(code + GET_CPU)?);
                state.memory.write(start + at, &jump)?;
            }
            state.clock_table = ClockTable::Counted(page);
            state.table = [u64::MAX; 4];
            self.update_time_table(process)?;
        }
        Ok(())
    }

    /// Returns the virtual time that a clock system call takes, or `None` if it takes no time.
    pub(super) fn clock_read_cost(&mut self, thread: ThreadId) -> Option<Duration> {
        let process = self.threads[thread].process;
        if !self.is_over_budget(process) {
            return self.threads[thread].polling.on_empty_poll(FREE_READS);
        }
        let slow = &mut self.processes[process].reads_over_budget;
        *slow = slow.saturating_add(1);
        if *slow < CALIBRATION { Some(CALIBRATION_COST) } else { self.threads[thread].polling.on_empty_poll(0) }
    }

    /// Returns whether a process has used up its budget at this instant.
    fn is_over_budget(&self, process: ProcessId) -> bool {
        let ClockTable::Counted(page) = self.processes[process].clock_table else { return false };
        self.processes[process].memory.read_u32(page).is_ok_and(|left| left.cast_signed() < 0)
    }
}

impl Process {
    /// Returns the address of the process's time table. If reads are counted, also returns the budget to write in front
    /// of the table.
    pub(super) fn table_location(&self) -> Option<(u64, Option<i64>)> {
        let calibrates = (1..CALIBRATION).contains(&self.reads_over_budget);
        match self.clock_table {
            ClockTable::None => None,
            ClockTable::Fixed(table) | ClockTable::Mapping(table) => Some((table, None)),
            ClockTable::Counted(page) => Some((page, Some(if calibrates { 0 } else { READ_BUDGET }))),
        }
    }
}
