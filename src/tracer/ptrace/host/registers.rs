//! Reads and modifies the registers of a stopped thread, to rewrite system calls and to emulate instructions.
//!
//! Each architecture has its own submodule, and all of them define the same items.

use std::io;

use libc::pid_t;

use super::memory::{IOVEC_BYTES, IOVEC_LENGTH_OFFSET, MAX_VECTOR, Memory, TraceeBuffer};
use super::system::{self, Registers};

#[cfg(target_arch = "aarch64")]
mod aarch64;
#[cfg(target_arch = "x86_64")]
mod x86_64;
#[cfg(target_arch = "aarch64")]
use aarch64 as arch;
#[cfg(target_arch = "x86_64")]
use x86_64 as arch;

pub(crate) use arch::{
    AFTER_BREAKPOINT, ARCHITECTURE, BREAKPOINT, CLONE_CHILD_TID, CycleCounter, FUNCTIONS, GET_CPU, GETRANDOM_STUB,
    PROLOGUE, RETURN, RandomInstruction, budgeted, calls, read_clock, start_at_prologue,
};

/// The offsets at which an instruction may start, given that only its opcode has been found.
#[derive(Debug)]
pub(crate) struct InstructionStart {
    pub(crate) likely: usize,
    pub(crate) alternative: Option<usize>,
}

/// The index of a system call argument and its new value.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ArgumentChange {
    pub(crate) index: usize,
    pub(crate) value: u64,
}

/// The number that stands for no system call. It makes the kernel skip a call.
pub(crate) const NO_CALL: i64 = -1;
/// The length of the longest instruction that must not be single-stepped, which is `RDRAND` with two prefixes.
const EXAMINED_CODE_BYTES: usize = 5;

/// The registers of a thread that is stopped at the entry or exit of a system call.
#[derive(Clone, Copy)]
pub(crate) struct Call {
    pub(crate) number: i64,
    pub(crate) arguments: [u64; 6],
    registers: Registers,
}

impl Call {
    /// Returns the buffers passed to `read`, `write` or a related call.
    pub(crate) fn buffers(&self, memory: &Memory) -> io::Result<Vec<TraceeBuffer>> {
        let [_, address, length, ..] = self.arguments;
        if matches!(self.number, libc::SYS_read | libc::SYS_pread64 | libc::SYS_write | libc::SYS_pwrite64) {
            return Ok(vec![TraceeBuffer { address, length }]);
        }

        // The other calls take an array of `length` elements of `struct iovec`.
        let read_iovec = |index| {
            let iovec = address + index * IOVEC_BYTES;
            Ok(TraceeBuffer { address: memory.read_u64(iovec)?, length: memory.read_u64(iovec + IOVEC_LENGTH_OFFSET)? })
        };
        (0..length.min(MAX_VECTOR)).map(read_iovec).collect()
    }

    /// Reads the system call at which a thread is stopped.
    pub(crate) fn read(tid: pid_t) -> io::Result<Self> {
        let registers = system::registers(tid)?;
        let arguments = arch::ARGUMENTS.map(|argument| registers[argument]);
        Ok(Self { number: registers[arch::NUMBER].cast_signed(), arguments, registers })
    }

    /// Skips the call and makes it return `result`.
    pub(crate) fn skip(&self, tid: pid_t, result: i64) -> io::Result<()> {
        let mut registers = self.registers;
        registers[arch::RESULT] = result.cast_unsigned();
        arch::set_number(tid, &mut registers, NO_CALL)?;
        system::set_registers(tid, &registers)
    }

    /// Replaces this call with another one. The thread must be stopped at the call's entry.
    pub(crate) fn replace(&self, tid: pid_t, number: i64, arguments: [u64; 6]) -> io::Result<()> {
        let mut registers = self.registers;
        arch::set_number(tid, &mut registers, number)?;
        for (index, argument) in arch::ARGUMENTS.into_iter().zip(arguments) {
            registers[index] = argument;
        }
        system::set_registers(tid, &registers)
    }

    /// Rewinds the thread so that it makes this call again. The thread must be stopped at the entry of the call, or at
    /// the exit of a substitute call.
    pub(crate) fn restart(&self, tid: pid_t) -> io::Result<()> {
        let mut registers = self.registers;
        registers[arch::INSTRUCTION_POINTER] -= arch::SYSTEM_CALL.len() as u64;
        registers[arch::REQUESTED_NUMBER] = self.number.cast_unsigned();
        arch::set_number(tid, &mut registers, NO_CALL)?;
        system::set_registers(tid, &registers)
    }

    /// Returns whether these registers are those that [`Call::restart`] gives a thread for the call `entered`.
    pub(crate) fn is_restart_of(&self, entered: &Self) -> bool {
        self.position().wrapping_add(arch::SYSTEM_CALL.len() as u64) == entered.position()
    }

    /// Changes an argument of the call. [`Call::finish`] restores the original value.
    pub(crate) fn change(&self, tid: pid_t, change: Option<ArgumentChange>) -> io::Result<()> {
        let mut registers = self.registers;
        set_argument(&mut registers, change);
        system::set_registers(tid, &registers)
    }

    /// Returns the call's result. Valid only at the call's exit.
    pub(crate) fn result(&self) -> i64 {
        self.registers[arch::RESULT].cast_signed()
    }

    /// At the call's exit, restores an argument and then sets the result, because the two may share a register.
    pub(crate) fn finish(&self, tid: pid_t, result: i64, former: Option<ArgumentChange>) -> io::Result<()> {
        let mut registers = self.registers;
        set_argument(&mut registers, former);
        registers[arch::RESULT] = result.cast_unsigned();
        system::set_registers(tid, &registers)
    }

    /// At the call's exit, restores all arguments except one that shares its register with the result.
    pub(crate) fn restore(&self, tid: pid_t, arguments: [u64; 6]) -> io::Result<()> {
        let mut registers = self.registers;
        for (index, argument) in arch::ARGUMENTS.into_iter().zip(arguments) {
            if index != arch::RESULT {
                registers[index] = argument;
            }
        }
        system::set_registers(tid, &registers)
    }

    /// Reads the registers of a thread that is stopped outside of a system call.
    pub(crate) fn read_outside_call(tid: pid_t) -> io::Result<Self> {
        Ok(Self { number: NO_CALL, ..Self::read(tid)? })
    }

    /// Sets the instruction pointer.
    pub(crate) fn jump(&self, tid: pid_t, address: u64) -> io::Result<()> {
        let mut registers = self.registers;
        registers[arch::INSTRUCTION_POINTER] = address;
        system::set_registers(tid, &registers)
    }

    /// Returns whether the next instruction can safely be single-stepped, and is not a system call or a breakpoint.
    pub(crate) fn is_at_plain_instruction(&self, memory: &Memory) -> bool {
        memory.read(self.position()).is_ok_and(|code: [u8; EXAMINED_CODE_BYTES]| {
            arch::can_step(code) && !code.starts_with(&arch::SYSTEM_CALL) && !code.starts_with(&BREAKPOINT)
        })
    }

    pub(crate) const fn registers(&self) -> &Registers {
        &self.registers
    }

    /// Returns the instruction pointer.
    pub(crate) fn position(&self) -> u64 {
        self.registers[arch::INSTRUCTION_POINTER]
    }

    pub(crate) const fn stack_pointer(&self) -> u64 {
        self.registers[arch::STACK_POINTER]
    }

    pub(crate) fn set_stack_pointer(&self, tid: pid_t, address: u64) -> io::Result<()> {
        let mut registers = self.registers;
        registers[arch::STACK_POINTER] = address;
        system::set_registers(tid, &registers)
    }

    /// Emulates a random number instruction, with `number` as its result.
    pub(crate) fn emulate_random(&self, tid: pid_t, instruction: RandomInstruction, number: u64) -> io::Result<()> {
        let mut registers = self.registers;
        instruction.emulate(&mut registers, number);
        system::set_registers(tid, &registers)
    }

    /// Emulates a read of the cycle counter, with `cycles` as its result.
    pub(crate) fn count_cycles(&self, tid: pid_t, instruction: CycleCounter, cycles: u64) -> io::Result<()> {
        let mut registers = self.registers;
        instruction.emulate(&mut registers, cycles);
        system::set_registers(tid, &registers)
    }
}

/// Cleans up after a single step from `before` to `after`. If the instruction was a function call, returns its return
/// address.
pub(crate) fn on_step(before: &Call, after: &Call, memory: &Memory) -> io::Result<Option<u64>> {
    arch::hide_step(&before.registers, &after.registers, memory)?;
    Ok(arch::return_address(&before.registers, &after.registers, memory))
}

/// Sets an argument of a system call.
fn set_argument(registers: &mut Registers, change: Option<ArgumentChange>) {
    if let Some(ArgumentChange { index, value }) = change {
        registers[arch::ARGUMENTS[index]] = value;
    }
}

/// The replacement for a vDSO function.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Function {
    /// Jump to [`read_clock`].
    ReadClock,
    /// Make the equivalent system call, which has this number.
    System(u16),
    /// Return `ENOSYS`, so that the C library falls back to the system call.
    Missing,
}
