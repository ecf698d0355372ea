//! The registers of one frame, numbered as DWARF numbers them. Programs are traced only on x86-64 and ARM64.

/// For each DWARF register, its index in the registers that ptrace returns.
#[cfg(target_arch = "x86_64")]
fn ptrace_indices() -> impl Iterator<Item = usize> {
    // The indices of the fields of the kernel's `struct user_regs_struct`.
    const R15: usize = 0;
    const R14: usize = 1;
    const R13: usize = 2;
    const R12: usize = 3;
    const RBP: usize = 4;
    const RBX: usize = 5;
    const R11: usize = 6;
    const R10: usize = 7;
    const R9: usize = 8;
    const R8: usize = 9;
    const RAX: usize = 10;
    const RCX: usize = 11;
    const RDX: usize = 12;
    const RSI: usize = 13;
    const RDI: usize = 14;
    const RSP: usize = 19;

    [RAX, RDX, RCX, RBX, RSI, RDI, RBP, RSP, R8, R9, R10, R11, R12, R13, R14, R15].into_iter()
}
#[cfg(not(target_arch = "x86_64"))]
fn ptrace_indices() -> impl Iterator<Item = usize> {
    // The kernel's `struct user_pt_regs` starts with x0 to x30 and the stack pointer, which is also DWARF's order.
    0..usize::from(COUNT)
}

const IS_X86: bool = cfg!(target_arch = "x86_64");
/// The number of DWARF registers that unwinding uses, including the column for the return address.
pub(crate) const COUNT: u16 = if IS_X86 { 17 } else { 32 };
/// The DWARF number of the stack pointer.
pub(crate) const STACK_POINTER: u16 = if IS_X86 { 7 } else { 31 };
/// The DWARF number of the return address.
pub(crate) const RETURN_ADDRESS: u16 = if IS_X86 { 16 } else { 30 };
/// The index of the program counter in the kernel's `struct user_regs_struct` or `struct user_pt_regs`.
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
        // The byte before the return address is part of the call.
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
