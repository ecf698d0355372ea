//! A budget for reading the clock without a system call. A loop that waits for the clock would never end, since
//! computing takes no time here. So once a process has spent its budget at one instant, each further reading is a
//! system call, which takes time.
//!
//! The functions of the vDSO count in a page that the process may write. It maps that itself: the first of its system
//! calls that stops is replaced by `mmap`, and then made.

use std::io;

use super::Tracer;
use super::clocks::PATCHES;
use super::decide::FREE_READS;
use super::process::{AtExit, Process, ProcessId, Thread, ThreadId};
use super::registers::{Call, Function, GET_CPU, budgeted};
use gossip_gloomers_runtime::time::Duration;

/// How often a process may read the clock at one instant, which takes some 50 us. Asking for the number of the
/// processor counts as well, since .NET waits for the clock with both.
const READINGS: i64 = 10_000;
/// When a process has first spent them, so many readings in a row take this long. It may be calibrating, as .NET does,
/// with loops that double their work until it takes over a microsecond, and read the clock only a few times.
const CALIBRATION: u32 = 100;
const CALIBRATION_COST: Duration = Duration::from_micros(2);
const PAGE: u64 = 4096;

/// Where a process finds the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClockTable {
    /// Nowhere: it has no vDSO.
    None,
    /// At this address of the vDSO, whose functions do not count yet.
    Fixed(u64),
    /// The same, and it is about to map a page.
    Mapping(u64),
    /// In its page at this address, after what is left of its budget.
    Counted(u64),
}

impl Tracer {
    /// Makes a process map its page instead of this call, if it has not; returns whether it does.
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

    /// The page is mapped, or the kernel has refused it. Then the thread makes the call that it replaced.
    pub(super) fn on_mapped(&mut self, thread: ThreadId, result: i64) -> io::Result<()> {
        let Thread { tid, process, .. } = self.threads[thread];
        if let Some(call) = self.threads[thread].replaced.take() {
            call.repeat(tid)?;
        }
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
            self.show_time(process)?;
        }
        Ok(())
    }

    /// How long a system call that reads the clock takes, if it takes any time.
    pub(super) fn cost_of_reading(&mut self, thread: ThreadId) -> Option<Duration> {
        let process = self.threads[thread].process;
        if !self.has_read_enough(process) {
            return self.threads[thread].polling.on_nothing(FREE_READS);
        }
        let slow = &mut self.processes[process].slow_readings;
        *slow = slow.saturating_add(1);
        if *slow < CALIBRATION { Some(CALIBRATION_COST) } else { self.threads[thread].polling.on_nothing(0) }
    }

    /// Whether a process has spent its budget at this instant.
    fn has_read_enough(&self, process: ProcessId) -> bool {
        let ClockTable::Counted(page) = self.processes[process].clock_table else { return false };
        self.processes[process].memory.read_u32(page).is_ok_and(|left| left.cast_signed() < 0)
    }
}

impl ClockTable {
    /// The unused half of the page, for an argument that the tracer replaces.
    pub(super) const fn scratch(self) -> Option<u64> {
        if let Self::Counted(page) = self { Some(page + PAGE / 2) } else { None }
    }
}

impl Process {
    /// The address of its table, and the budget that is written before that.
    pub(super) fn place_of_table(&self) -> Option<(u64, Option<i64>)> {
        let calibrates = (1..CALIBRATION).contains(&self.slow_readings);
        match self.clock_table {
            ClockTable::None => None,
            ClockTable::Fixed(table) | ClockTable::Mapping(table) => Some((table, None)),
            ClockTable::Counted(page) => Some((page, Some(if calibrates { 0 } else { READINGS }))),
        }
    }
}
