//! Starts a program's stack at an address that does not depend on the size of its arguments and environment.
//!
//! The kernel puts those strings at the top of the stack, so one more variable moves every frame of the main thread.
//! Some hash tables and random generators are seeded with the address of a local variable.

use std::io;

use super::process::Process;
use super::registers::Call;

/// The stack starts at a multiple of this many bytes. That is several times the size of a usual environment, and a
/// quarter of the room that the kernel maps below the strings.
const STACK_ALIGNMENT: u64 = 32 << 10;

impl Process {
    /// Moves the stack of a process that has just called `execve`. The stack holds only `argc`, the pointers to the
    /// strings and the auxiliary vector, which all lie below `end`. The strings stay in their place.
    pub(super) fn align_stack(&self, end: u64) -> io::Result<()> {
        let registers = Call::read_outside_call(self.pid)?;
        let start = registers.stack_pointer();
        let aligned = start - start % STACK_ALIGNMENT;
        let mut vectors = vec![0; end.saturating_sub(start) as usize];
        self.memory.read_into(start, &mut vectors)?;
        // A stack with a tiny limit, or with many thousands of arguments, has no room to spare.
        if self.memory.read_u64(aligned - STACK_ALIGNMENT).is_err() {
            return Ok(());
        }
        self.memory.write(aligned, &vectors)?;
        registers.set_stack_pointer(self.pid, aligned)
    }
}
