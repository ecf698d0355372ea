//! Makes the loops in which Go's runtime waits for another thread exact and cheap.
//!
//! At the end of each garbage collection, `runtime.bgsweep` loops until all other threads have finished sweeping. The
//! loop makes no system call and reads no clock, so only real time could interrupt it. A permanent breakpoint in the
//! loop makes it a [polling loop](crate::kernel::polling) like any other.
//!
//! The runtime's other loops do read the clock or yield, but they pause the CPU in between. No other thread runs during
//! such a pause, so the tracer removes it.

use std::io;

use crate::ptrace::Tracer;
use crate::ptrace::host::registers::{AFTER_BREAKPOINT, BREAKPOINT, Call, RETURN};
use crate::ptrace::host::system::{self, STEPPED, Until};
use crate::ptrace::records::process::{
    OnTimeout, Parked, Process, ProcessId, Resume, Thread, ThreadId, ThreadState, Waiting,
};

/// The sweeper sleeps from this round of its loop on. If it has nothing to wait for, it usually needs one round.
const FREE_ROUNDS: u32 = 3;

impl Tracer {
    /// Patches two functions of Go's runtime in a newly executed program, if it has them. Failed writes are ignored.
    pub(crate) fn patch_go_runtime(&mut self, process: ProcessId) {
        let Process { points, memory, sweeper, .. } = &mut self.processes[process];
        // Make `runtime.procyield` return at once. It pauses the CPU for other threads, but none runs meanwhile.
        if let Some(address) = points.pause() {
            memory.write(address, &RETURN).ok();
        }

        // The garbage collector's sweeper loops without system calls, so only a breakpoint lets the tracer park it.
        *sweeper = None;
        let Some(address) = points.sweeper() else { return };
        let Ok(original_code) = memory.read(address) else { return };
        let written = memory.write(address, &BREAKPOINT);
        if written.is_ok() {
            *sweeper = Some((address, original_code));
        }
    }

    /// Returns whether a thread that has received `SIGTRAP` has hit the breakpoint.
    pub(crate) fn is_in_sweeper(&self, thread: ThreadId) -> io::Result<bool> {
        let Thread { tid, process, .. } = self.threads[thread];
        let Some((address, _)) = self.processes[process].sweeper else { return Ok(false) };
        Ok(Call::read_outside_call(tid)?.position() == address + AFTER_BREAKPOINT)
    }

    /// Handles the breakpoint in the loop of Go's sweeper. Steps the thread over it, and puts the thread to sleep if it
    /// keeps looping. Returns how to resume the thread, or `None` if its turn has ended.
    pub(crate) fn on_sweeper_round(&mut self, thread: ThreadId) -> io::Result<Option<Resume>> {
        let Thread { tid, process, .. } = self.threads[thread];
        let (address, original_code) = self.processes[process].sweeper.expect("the thread has hit the breakpoint");
        let registers = Call::read_outside_call(tid)?;
        // The trap may have left the thread past the breakpoint, so rewind it to the replaced instruction.
        registers.jump(tid, address)?;

        let status = self.step_over_breakpoint(thread, address, &original_code)?;
        match status {
            Some(STEPPED) => Ok(self.back_off_sweeper(thread, &registers)),
            Some(other_stop) => self.on_stop(thread, other_stop),
            None => Ok(None),
        }
    }

    /// Counts a round of the sweeper as an empty poll. After the free rounds, parks the thread and returns `None`.
    fn back_off_sweeper(&mut self, thread: ThreadId, registers: &Call) -> Option<Resume> {
        let backoff = self.threads[thread].sweeping.on_empty_poll(FREE_ROUNDS);
        let Some(sleep) = backoff else { return Some(Resume::Continue) };

        let node = self.threads[thread].node;
        let due = Some(self.due(node, self.node_time(node) + sleep));
        let parked = Parked { call: *registers, waiting: Waiting::Time, due, on_timeout: OnTimeout::Run, mask: None };
        self.park(thread, parked);
        None
    }

    /// Runs the instruction that the breakpoint at `address` has replaced, and returns the thread's next wait status.
    fn step_over_breakpoint(
        &mut self,
        thread: ThreadId,
        address: u64,
        original_code: &[u8],
    ) -> io::Result<Option<i32>> {
        let Thread { tid, process, .. } = self.threads[thread];
        // The two writes fail only if the process has been killed, which the wait reports.
        self.processes[process].memory.write(address, original_code).ok();
        self.threads[thread].state = ThreadState::Running;
        system::resume(tid, Until::NextInstruction, 0)?;
        let status = self.wait_for(thread)?;
        self.processes[process].memory.write(address, &BREAKPOINT).ok();
        Ok(status)
    }
}
