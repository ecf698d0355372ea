//! The registers of one frame, numbered as DWARF numbers them. Programs are traced only on x86-64 and ARM64.

/// For each DWARF register, its index in the registers that ptrace returns.
#[cfg(target_arch = "x86_64")]
fn ptrace_indices() -> impl Iterator<Item = usize> {
    [10, 12, 11, 5, 13, 14, 4, 19, 9, 8, 7, 6, 3, 2, 1, 0].into_iter()
}
#[cfg(not(target_arch = "x86_64"))]
fn ptrace_indices() -> impl Iterator<Item = usize> {
    0..32
}

const IS_X86: bool = cfg!(target_arch = "x86_64");
/// The number of DWARF registers that unwinding uses, including the column for the return address.
pub(crate) const COUNT: u16 = if IS_X86 { 17 } else { 32 };
/// The DWARF number of the stack pointer.
pub(crate) const STACK_POINTER: u16 = if IS_X86 { 7 } else { 31 };
/// The DWARF number of the return address.
pub(crate) const RETURN_ADDRESS: u16 = if IS_X86 { 16 } else { 30 };
/// The index of the program counter in the registers that ptrace returns.
const PTRACE_PROGRAM_COUNTER: usize = if IS_X86 { 16 } else { 32 };

/// The known registers of a frame.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Registers {
    /// An address within the instruction that the frame is executing. In a caller, that is the call.
    pub(crate) instruction: u64,
    values: [Option<u64>; COUNT as usize],
}

impl Registers {
    pub(crate) fn from_ptrace(raw: &[u64]) -> Self {
        let mut values = [None; COUNT as usize];
        for (value, index) in values.iter_mut().zip(ptrace_indices()) {
            *value = Some(raw[index]);
        }
        Self { instruction: raw[PTRACE_PROGRAM_COUNTER], values }
    }

    /// Returns the registers of a caller, of which only the return address and the stack pointer are known.
    pub(crate) fn of_caller(return_address: u64, stack_pointer: u64) -> Self {
        let mut registers = Self { instruction: return_address.wrapping_sub(1), values: [None; COUNT as usize] };
        registers.set(STACK_POINTER, Some(stack_pointer));
        registers
    }

    pub(crate) fn get(&self, number: u16) -> Option<u64> {
        *self.values.get(usize::from(number))?
    }

    pub(crate) fn set(&mut self, number: u16, value: Option<u64>) {
        self.values[usize::from(number)] = value;
    }

    pub(crate) fn stack_pointer(&self) -> u64 {
        self.get(STACK_POINTER).expect("every frame has a stack pointer")
    }
}
