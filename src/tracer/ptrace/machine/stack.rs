//! Starts a program's stack at an address that does not depend on the size of its arguments and environment.
//!
//! The kernel puts those strings at the top of the stack, so one more variable moves every frame of the main thread.
//! Some hash tables and random generators are seeded with the address of a local variable.

use std::io;

use crate::ptrace::host::registers::Call;
use crate::ptrace::records::process::Process;

/// The stack starts at a multiple of this many bytes. That is several times the size of a usual environment, and a
/// quarter of the room that the kernel maps below the strings.
const STACK_ALIGNMENT: u64 = 32 << 10;

impl Process {
    /// Moves the stack pointer of a process that has just called `execve` down to a multiple of `STACK_ALIGNMENT`.
    ///
    /// The data between the stack pointer and `end` moves with it: `argc`, `argv`, `envp` and the auxiliary vector. The
    /// strings that they point to stay in place.
    pub(crate) fn align_stack(&self, end: u64) -> io::Result<()> {
        let registers = Call::read_outside_call(self.pid)?;
        let start = registers.stack_pointer();
        let aligned = start - start % STACK_ALIGNMENT;
        let mut vectors = vec![0; end.saturating_sub(start) as usize];
        self.memory.read_into(start, &mut vectors)?;
        // Leave the stack alone if too little memory is mapped below the new position. That happens with a tiny stack
        // limit, or with many thousands of arguments.
        if self.memory.read_u64(aligned - STACK_ALIGNMENT).is_err() {
            return Ok(());
        }
        self.memory.write(aligned, &vectors)?;
        registers.set_stack_pointer(self.pid, aligned)
    }
}
