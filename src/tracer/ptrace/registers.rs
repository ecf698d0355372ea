//! The registers of a stopped thread: its system call, and an instruction that reads the cycle counter.
//!
//! What differs between processors is in one file for each, with the same items.

use std::io;

use libc::pid_t;

use super::process::{ArgumentChange, Memory};
use super::system;

#[cfg(target_arch = "aarch64")]
mod aarch64;
#[cfg(target_arch = "x86_64")]
mod x86_64;
#[cfg(target_arch = "aarch64")]
use aarch64 as processor;
#[cfg(target_arch = "x86_64")]
use x86_64 as processor;

pub(super) use processor::{
    AFTER_BREAKPOINT, ARCHITECTURE, BEGINNING, BREAKPOINT, CALLS, CLONE_CHILD_TID, CycleCounter, FUNCTIONS, GET_CPU,
    OWN_REQUESTS, RANDOM_NUMBER, RandomInstruction, WATCHES, begin_at, budgeted, calls, read_clock,
};

/// The general registers, in the order of the kernel.
pub(super) type Registers = [u64; processor::REGISTERS];
pub(super) const NO_REGISTERS: Registers = [0; processor::REGISTERS];

/// In place of the number of a call: the kernel makes none.
const NO_CALL: i64 = -1;

/// A system call at which a thread is stopped before or after it runs.
#[derive(Clone, Copy)]
pub(super) struct Call {
    /// Its number.
    pub(super) number: i64,
    /// Its arguments.
    pub(super) arguments: [u64; 6],
    registers: Registers,
}

impl Call {
    /// The call at which a thread is stopped.
    pub(super) fn of(tid: pid_t) -> io::Result<Self> {
        let registers = system::registers(tid)?;
        let arguments = processor::ARGUMENTS.map(|argument| registers[argument]);
        Ok(Self { number: registers[processor::NUMBER].cast_signed(), arguments, registers })
    }

    /// Skips the call, which returns this.
    pub(super) fn skip(&self, tid: pid_t, result: i64) -> io::Result<()> {
        let mut registers = self.registers;
        registers[processor::RESULT] = result.cast_unsigned();
        processor::set_number(tid, &mut registers, NO_CALL)?;
        system::set_registers(tid, &registers)
    }

    /// Makes another call in place of this one, at whose entry the thread is stopped.
    pub(super) fn replace(&self, tid: pid_t, number: i64, arguments: [u64; 6]) -> io::Result<()> {
        let mut registers = self.registers;
        processor::set_number(tid, &mut registers, number)?;
        for (place, argument) in processor::ARGUMENTS.into_iter().zip(arguments) {
            registers[place] = argument;
        }
        system::set_registers(tid, &registers)
    }

    /// At the end of another call: makes this one.
    pub(super) fn repeat(&self, tid: pid_t) -> io::Result<()> {
        let mut registers = self.registers;
        registers[processor::POSITION] -= processor::CALL_LENGTH;
        registers[processor::WANTED_NUMBER] = self.number.cast_unsigned();
        processor::set_number(tid, &mut registers, NO_CALL)?;
        system::set_registers(tid, &registers)
    }

    /// Changes an argument of the call, which [`Call::finish`] restores.
    pub(super) fn change(&self, tid: pid_t, change: ArgumentChange) -> io::Result<()> {
        let mut registers = self.registers;
        set(&mut registers, change);
        system::set_registers(tid, &registers)
    }

    /// At the end of this call: its result.
    pub(super) fn result(&self) -> i64 {
        self.registers[processor::RESULT].cast_signed()
    }

    /// At the end of this call: restores an argument and sets the result, which may be in the same register.
    pub(super) fn finish(&self, tid: pid_t, result: i64, former: ArgumentChange) -> io::Result<()> {
        let mut registers = self.registers;
        set(&mut registers, former);
        registers[processor::RESULT] = result.cast_unsigned();
        system::set_registers(tid, &registers)
    }

    /// What a thread would return to that has stopped elsewhere than at a call.
    pub(super) fn none(tid: pid_t) -> io::Result<Self> {
        Ok(Self { number: NO_CALL, ..Self::of(tid)? })
    }

    /// Lets a thread go on from this address.
    pub(super) fn jump(&self, tid: pid_t, address: u64) -> io::Result<()> {
        let mut registers = self.registers;
        registers[processor::POSITION] = address;
        system::set_registers(tid, &registers)
    }

    /// Whether the next instruction can be stepped.
    pub(super) fn can_step(&self, memory: &Memory) -> bool {
        processor::can_step(&self.registers, memory)
    }

    /// The instruction pointer.
    pub(super) fn position(&self) -> u64 {
        self.registers[processor::POSITION]
    }

    /// Emulates an instruction that returns a random number, with this one.
    pub(super) fn draw(&self, tid: pid_t, instruction: RandomInstruction, number: u64) -> io::Result<()> {
        let mut registers = self.registers;
        instruction.emulate(&mut registers, number);
        system::set_registers(tid, &registers)
    }

    /// Emulates an instruction that reads the cycle counter, with this count.
    pub(super) fn count_cycles(&self, tid: pid_t, instruction: CycleCounter, cycles: u64) -> io::Result<()> {
        let mut registers = self.registers;
        instruction.emulate(&mut registers, cycles);
        system::set_registers(tid, &registers)
    }
}

/// A thread was stepped from the first of these states to the second; returns where the function returns to that this
/// instruction has called, if it has.
pub(super) fn on_step(before: &Call, after: &Call, memory: &Memory) -> io::Result<Option<u64>> {
    processor::hide_step(&before.registers, &after.registers, memory)?;
    Ok(processor::return_address(&before.registers, &after.registers, memory))
}

/// Sets an argument of a system call.
fn set(registers: &mut Registers, change: ArgumentChange) {
    if let Some((index, value)) = change
        && let Some(argument) = processor::ARGUMENTS.get(index)
    {
        registers[*argument] = value;
    }
}

/// The replacement of a function of the vDSO.
#[derive(Debug, Clone, Copy)]
pub(super) enum Function {
    /// [`read_clock`].
    ReadClock,
    /// The system call of this number, which does the same.
    System(u16),
    /// None: the C library then makes the system call by itself.
    Missing,
}
