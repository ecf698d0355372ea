//! Emulates `RDRAND` and `RDSEED`, the x86-64 instructions that return random numbers without a system call. Many CPUs
//! cannot hide them from programs.
//!
//! The tracer searches a program's code for their encodings. A match may be part of another instruction, so it cannot
//! be patched. The tracer sets a hardware breakpoint instead, which triggers only at the start of an instruction, and
//! then emulates the instruction with a number derived from the seed.
//!
//! There are only four hardware breakpoints. The run is reported as nondeterministic if a program with more than four
//! matches hits a breakpoint, or if the system has no hardware breakpoints.

use std::io;

use rand::Rng as _;

use crate::ptrace::Tracer;
use crate::ptrace::executables::breakpoints::RandomSites;
use crate::ptrace::host::registers::{Call, RandomInstruction};
use crate::ptrace::host::system;
use crate::ptrace::records::process::{ProcessId, Thread, ThreadId};

impl Tracer {
    /// Sets breakpoints on the random number instructions of a newly executed program whose entry point is loaded at
    /// `entry`. Returns whether there are any candidates.
    pub(crate) fn trap_random_instructions(&mut self, process: ProcessId, entry: u64) -> bool {
        let path = format!("/proc/{}/exe", self.processes[process].pid);
        let found = self.random_instructions.get_or_compute(&path, RandomSites::search).unwrap_or_default();
        self.processes[process].random_instructions = found.loaded_at(entry);
        for thread in self.processes[process].threads.clone() {
            self.watch_random_instructions(thread);
        }
        !found.addresses.is_empty()
    }

    /// Sets a new thread's hardware breakpoints on its program's random number instructions.
    pub(crate) fn watch_random_instructions(&mut self, thread: ThreadId) {
        let Thread { tid, process, .. } = self.threads[thread];
        let addresses = &self.processes[process].random_instructions.addresses;
        if !addresses.is_empty() && system::set_hardware_breakpoints(tid, addresses).is_err() {
            self.nondeterminism.has_hardware_randomness = true;
        }
    }

    /// Emulates the instruction at which a thread has stopped if it is `RDRAND` or `RDSEED`. Returns whether it was.
    pub(crate) fn emulate_random_instruction(&mut self, thread: ThreadId) -> io::Result<bool> {
        let Thread { tid, process, node, .. } = self.threads[thread];
        let process = &self.processes[process];
        if process.random_instructions.addresses.is_empty() {
            return Ok(false);
        }

        let registers = Call::read_outside_call(tid)?;
        let bytes = process.memory.read(registers.position()).ok();
        let Some(instruction) = bytes.and_then(RandomInstruction::decode) else { return Ok(false) };
        // The program does use these instructions. If some have no breakpoint, warn that they return real randomness.
        self.nondeterminism.has_hardware_randomness |= process.random_instructions.are_too_many;
        registers.emulate_random(tid, instruction, self.nodes[node].rng.next_u64())?;
        Ok(true)
    }
}
