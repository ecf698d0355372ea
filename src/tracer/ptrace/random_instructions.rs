//! `RDRAND` and `RDSEED`: instructions of x86-64 that return random numbers without a system call, and that many
//! processors cannot hide from programs.
//!
//! The code of a program is searched for their bytes. These may also be parts of other instructions, so they are not
//! replaced: the processor is told to stop there (a hardware breakpoint), which it does only where an instruction
//! begins. The tracer then carries it out, with a number from the seed. There are four such breakpoints. A program that
//! reaches one of them and has more places, or runs on a system without any, is not exact, and the result says so.

use std::fs::File;
use std::io;

use rand::Rng as _;

use super::Tracer;
use super::elf::Code;
use super::process::{ProcessId, Thread, ThreadId};
use super::registers::{Call, RandomInstruction, WATCHES};
use super::system;

/// Longer code is not searched: it is that of a runtime such as Node.js, whose OpenSSL has these instructions and does
/// not use them.
const LONGEST_CODE: u64 = 16 << 20;

/// Where a program may have them.
#[derive(Debug, Clone, Default)]
pub(super) struct Places {
    /// The likeliest first.
    addresses: Vec<u64>,
    /// Whether some of the instructions cannot be watched.
    are_too_many: bool,
}

impl Places {
    /// Those of a file, from the instruction with which its program begins.
    fn of(file: &File) -> Self {
        let Code { from_entry, bytes } = Code::read(file, LONGEST_CODE).unwrap_or_default();
        let (likely, others): (Vec<_>, Vec<_>) = RandomInstruction::find(&bytes).unzip();
        let are_too_many = likely.len() > WATCHES.1;
        let all = likely.into_iter().chain(others.into_iter().flatten());
        Self { addresses: all.map(|at| from_entry.wrapping_add(at as u64)).collect(), are_too_many }
    }
}

impl Tracer {
    /// Finds them in a program that has just been executed and begins here; returns whether it may have any.
    pub(super) fn find_random_instructions(&mut self, process: ProcessId, entry: u64) -> bool {
        let path = format!("/proc/{}/exe", self.processes[process].pid);
        let found = self.random_instructions.of(&path, Places::of).unwrap_or_default();
        let addresses = found.addresses.iter().map(|offset| entry.wrapping_add(*offset)).collect();
        self.processes[process].random_instructions = Places { addresses, ..*found };
        for thread in self.processes[process].threads.clone() {
            self.watch_random_instructions(thread);
        }
        !found.addresses.is_empty()
    }

    /// Makes a thread that has just begun stop at them.
    pub(super) fn watch_random_instructions(&mut self, thread: ThreadId) {
        let Thread { tid, process, .. } = self.threads[thread];
        let addresses = &self.processes[process].random_instructions.addresses;
        self.deviations.draws_unseen |= !addresses.is_empty() && system::stop_at(tid, addresses).is_err();
    }

    /// Carries out the instruction at which a thread has stopped, if it is one of these; returns whether it is.
    pub(super) fn draw_for_instruction(&mut self, thread: ThreadId) -> io::Result<bool> {
        let Thread { tid, process, node, .. } = self.threads[thread];
        let process = &self.processes[process];
        if process.random_instructions.addresses.is_empty() {
            return Ok(false);
        }
        let call = Call::none(tid)?;
        let bytes = process.memory.read(call.position()).ok();
        let Some(instruction) = bytes.and_then(RandomInstruction::decode) else { return Ok(false) };
        self.deviations.draws_unseen |= process.random_instructions.are_too_many;
        call.draw(tid, instruction, self.nodes[node].rng.next_u64())?;
        Ok(true)
    }
}
