//! `RDRAND` and `RDSEED`: instructions of x86-64 that return random numbers without a system call, and that many
//! processors cannot hide from programs.
//!
//! The code of a program is searched for their bytes. These may also be parts of other instructions, so they are not
//! replaced: the processor is told to stop there (a hardware breakpoint), which it does only where an instruction
//! begins. The tracer then carries it out, with a number from the seed. There are four such breakpoints; a program with
//! more places, or on a system without any, is not exact, and the result says so.

use std::io;

use rand::Rng as _;

use super::Tracer;
use super::elf::Code;
use super::process::{ProcessId, Thread, ThreadId};
use super::registers::{Call, RandomInstruction};
use super::system;

/// Longer code is not searched: it is that of a runtime such as Node.js, whose OpenSSL has these instructions and does
/// not use them.
pub(super) const LONGEST_CODE: u64 = 16 << 20;

impl Tracer {
    /// Finds them in a program that has just been executed and begins here.
    pub(super) fn find_random_instructions(&mut self, process: ProcessId, entry: u64) {
        let path = format!("/proc/{}/exe", self.processes[process].pid);
        let found = self.random_instructions.of(&path, |file| {
            let Code { from_entry, bytes } = Code::read(file, LONGEST_CODE).unwrap_or_default();
            RandomInstruction::find(&bytes).map(|at| from_entry.wrapping_add(at as u64)).collect()
        });
        let addresses = found.iter().flat_map(|found| found.iter()).map(|offset| entry.wrapping_add(*offset));
        self.processes[process].random_instructions = addresses.collect();
        for thread in self.processes[process].threads.clone() {
            self.watch_random_instructions(thread);
        }
    }

    /// Makes a thread that has just begun stop at them.
    pub(super) fn watch_random_instructions(&mut self, thread: ThreadId) {
        let Thread { tid, process, .. } = self.threads[thread];
        let addresses = &self.processes[process].random_instructions;
        if !addresses.is_empty() && system::stop_at(tid, addresses).is_err() {
            self.deviations.draws_unseen = true;
        }
    }

    /// Carries out the instruction at which a thread has stopped, if it is one of these; returns whether it is.
    pub(super) fn draw_for_instruction(&mut self, thread: ThreadId) -> io::Result<bool> {
        let Thread { tid, process, node, .. } = self.threads[thread];
        let process = &self.processes[process];
        if process.random_instructions.is_empty() {
            return Ok(false);
        }
        let call = Call::none(tid)?;
        let bytes = process.memory.read(call.position()).ok();
        let Some(instruction) = bytes.and_then(RandomInstruction::decode) else { return Ok(false) };
        call.draw(tid, instruction, self.nodes[node].rng.next_u64())?;
        Ok(true)
    }
}
