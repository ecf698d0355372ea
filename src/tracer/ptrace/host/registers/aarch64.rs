//! ARM64 support: the register layout, instruction emulation, and the machine code patched into the vDSO.

use std::io;

use libc::pid_t;

use super::{EXAMINED_CODE_BYTES, Function, InstructionStart, Registers};
use crate::ptrace::host::memory::Memory;
use crate::ptrace::host::system;

/// `AUDIT_ARCH_AARCH64`. The filter checks it because 32-bit system calls have different numbers.
pub(crate) const ARCHITECTURE: u32 = 0xc000_00b7;
/// The index of the `child_tid` argument of `clone`.
pub(crate) const CLONE_CHILD_TID: usize = 4;

/// The legacy system calls that ARM64 lacks. They get negative numbers, so that they never match a real call.
#[expect(non_upper_case_globals, reason = "the names match libc's")]
pub(crate) mod calls {
    use libc::c_long;

    pub(crate) const SYS_alarm: c_long = -1;
    pub(crate) const SYS_epoll_wait: c_long = -2;
    pub(crate) const SYS_getpgrp: c_long = -3;
    pub(crate) const SYS_pause: c_long = -4;
    pub(crate) const SYS_poll: c_long = -5;
    pub(crate) const SYS_select: c_long = -6;
    pub(crate) const SYS_time: c_long = -7;
    pub(crate) const SYS_utime: c_long = -8;
    pub(crate) const SYS_utimes: c_long = -9;
    pub(crate) const SYS_futimesat: c_long = -10;
    pub(crate) const SYS_dup2: c_long = -11;
    pub(crate) const SYS_fork: c_long = -12;
    pub(crate) const SYS_vfork: c_long = -13;
}

/// The register indices of the system call number, arguments and result, and of the stack and instruction pointers.
pub(super) const NUMBER: usize = 8;
pub(super) const ARGUMENTS: [usize; 6] = [0, 1, 2, 3, 4, 5];
pub(super) const RESULT: usize = 0;
pub(super) const STACK_POINTER: usize = 31;
pub(super) const INSTRUCTION_POINTER: usize = 32;
/// The indices in `user_regs_struct` of the scratch register x16, and of x30, which holds the return address.
const SCRATCH_REGISTER: usize = 16;
const LINK_REGISTER: usize = 30;

/// The length of every instruction.
const INSTRUCTION_BYTES: u64 = 4;

/// The register set that holds only the system call number (`NT_ARM_SYSTEM_CALL`). The kernel reads 32 bits of it.
const CALL_NUMBER: usize = 0x404;

/// The register in which a program passes the system call number.
pub(super) const REQUESTED_NUMBER: usize = NUMBER;
/// The instruction `svc #0`.
pub(super) const SYSTEM_CALL: [u8; 4] = 0xd400_0001_u32.to_le_bytes();

/// Changes the system call that the kernel is about to execute. Writing x8 would have no effect at this point.
pub(super) fn set_number(tid: pid_t, _: &mut Registers, number: i64) -> io::Result<()> {
    system::set_registers_of(CALL_NUMBER, tid, &[number.cast_unsigned()])
}

/// Code that runs before a program's entry point and calls `prctl(PR_SET_TSC, PR_TSC_SIGSEGV)`, because every `execve`
/// resets that setting on ARM64. The code then zeroes the registers that it used, and jumps to the entry point, whose
/// address is in the scratch register x16.
pub(crate) const PROLOGUE: [u8; 32] = [
    0x40, 0x03, 0x80, 0xd2, // mov x0, #26
    0x41, 0x00, 0x80, 0xd2, // mov x1, #2
    0xe8, 0x14, 0x80, 0xd2, // mov x8, #167
    0x01, 0x00, 0x00, 0xd4, // svc #0
    0x00, 0x00, 0x80, 0xd2, // mov x0, #0
    0x01, 0x00, 0x80, 0xd2, // mov x1, #0
    0x08, 0x00, 0x80, 0xd2, // mov x8, #0
    0x00, 0x02, 0x5f, 0xd6, // ret x16
];

/// Makes a newly executed program start with the [`PROLOGUE`] at `address`.
pub(crate) fn start_at_prologue(tid: pid_t, address: u64) -> io::Result<()> {
    let mut registers: Registers = system::registers(tid)?;
    registers[SCRATCH_REGISTER] = registers[INSTRUCTION_POINTER];
    registers[INSTRUCTION_POINTER] = address;
    system::set_registers(tid, &registers)
}

/// Empty, because `std::random_device` already gets its numbers from the kernel on ARM64.
pub(crate) const GETRANDOM_STUB: &[u8] = &[];

/// A random number instruction. Few ARM64 CPUs have one, so none is emulated.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RandomInstruction {}

impl RandomInstruction {
    pub(crate) fn find(_: &[u8]) -> impl Iterator<Item = InstructionStart> {
        std::iter::empty()
    }

    pub(crate) fn decode(_: [u8; 4]) -> Option<Self> {
        None
    }

    pub(super) fn emulate(self, _: &mut Registers, _: u64) {
        match self {}
    }
}

/// The `brk #0` instruction.
pub(crate) const BREAKPOINT: [u8; 4] = [0x00, 0x00, 0x20, 0xd4];
/// How far the instruction pointer is past a breakpoint when the thread stops.
pub(crate) const AFTER_BREAKPOINT: u64 = 0;
/// The `ret` instruction.
pub(crate) const RETURN: [u8; 4] = 0xd65f_03c0_u32.to_le_bytes();

/// Returns whether the next instruction can safely be single-stepped, which is always the case on ARM64.
pub(super) fn can_step(_: [u8; EXAMINED_CODE_BYTES]) -> bool {
    true
}

/// Does nothing, because single-stepping is invisible to programs on ARM64.
#[expect(clippy::unnecessary_wraps, reason = "the x86-64 version can fail")]
pub(super) fn hide_step(_: &Registers, _: &Registers, _: &Memory) -> io::Result<()> {
    Ok(())
}

/// Returns the return address in x30 if the instruction between `before` and `after` was a function call.
pub(super) fn return_address(before: &Registers, after: &Registers, _: &Memory) -> Option<u64> {
    let next = before[INSTRUCTION_POINTER].wrapping_add(INSTRUCTION_BYTES);
    let has_linked = after[LINK_REGISTER] == next && before[LINK_REGISTER] != next;
    let has_jumped = after[INSTRUCTION_POINTER] != next;
    if has_linked && has_jumped { Some(next) } else { None }
}

/// An instruction that reads the cycle counter or its frequency into a register. Register 31 is the zero register.
/// Linux 6.12 and later can trap these instructions.
#[derive(Debug, Clone, Copy)]
pub(crate) enum CycleCounter {
    /// `mrs xN, cntvct_el0`, or its variant that waits for earlier instructions.
    Count(usize),
    /// `mrs xN, cntfrq_el0`.
    Frequency(usize),
}

/// The reported counter frequency in hertz, at which one cycle is one nanosecond.
const FREQUENCY: u64 = 1_000_000_000;
/// The encodings of `mrs x0` for `cntvct_el0`, `cntvctss_el0` and `cntfrq_el0`.
const MRS_CNTVCT: u32 = 0xd53b_e040;
const MRS_CNTVCTSS: u32 = 0xd53b_e0c0;
const MRS_CNTFRQ: u32 = 0xd53b_e000;
/// The bits of `mrs` that hold the destination register.
const DESTINATION_MASK: u32 = 31;
/// The destination that discards the value.
const ZERO_REGISTER: usize = 31;

impl CycleCounter {
    /// Decodes the instruction at `address`, if it reads the cycle counter or its frequency.
    pub(crate) fn at(memory: &Memory, address: u64) -> Option<Self> {
        let instruction = memory.read_u32(address).ok()?;
        let register = (instruction & DESTINATION_MASK) as usize;
        match instruction & !DESTINATION_MASK {
            MRS_CNTVCT | MRS_CNTVCTSS => Some(Self::Count(register)),
            MRS_CNTFRQ => Some(Self::Frequency(register)),
            _ => None,
        }
    }

    /// Applies the instruction's effect to `registers`.
    pub(super) fn emulate(self, registers: &mut Registers, cycles: u64) {
        let (register, value) = match self {
            Self::Count(register) => (register, cycles),
            Self::Frequency(register) => (register, FREQUENCY),
        };
        if register != ZERO_REGISTER {
            registers[register] = value;
        }
        registers[INSTRUCTION_POINTER] += INSTRUCTION_BYTES;
    }
}

/// `bti c`, which marks a valid call target for CPUs with branch target identification.
const BEGIN: u32 = 0xd503_245f;
const RET: u32 = u32::from_le_bytes(RETURN);
const NOP: u32 = 0xd503_201f;
const SVC: u32 = u32::from_le_bytes(SYSTEM_CALL);
/// `b`, and the bits that hold its distance.
const BRANCH: u32 = 0x1400_0000;
const BRANCH_DISTANCE_MASK: u32 = 0x03ff_ffff;
/// `mov w8, #0`, and the position of its constant.
const MOV_W8: u32 = 0x5280_0008;
const MOV_CONSTANT_SHIFT: u32 = 5;
/// `mov x0, #-ENOSYS`.
const MOV_X0_ENOSYS: u32 = 0x9280_04a0;

/// The common tail of [`read_clock`] and [`budgeted`]. It copies the time of clock w0 from the table at x3 to the
/// address in x1, and is followed by the system call fallback.
const COPY_TIME: &[u32] = &[
    0x3400_0080, // cbz w0, copy
    0x7100_141f, // cmp w0, #5
    0x5400_0040, // b.eq copy
    0x9100_4063, // add x3, x3, #16
    0xa940_1464, // copy: ldp x4, x5, [x3]
    0xa900_1424, // stp x4, x5, [x1]
    0x5280_0000, // mov w0, #0
    RET,
    0x5280_0e28, // system: mov w8, #113
    0xd400_0001, // svc #0
    RET,
];

/// Returns the code for `clock_gettime`, with the clock ID in w0 and the output pointer in x1. Clocks 0 and 5 read the
/// wall-clock time, clocks 1, 4, 6 and 7 read the monotonic time, and all others make the system call. The four-word
/// time table must follow the code.
pub(crate) fn read_clock() -> Vec<u8> {
    let begin = [
        BEGIN,
        0x7100_1c1f, // cmp w0, #7
        0x5400_01a8, // b.hi system
        0x5280_1e62, // mov w2, #0b11110011
        0x1ac0_2442, // lsr w2, w2, w0
        0x3600_0142, // tbz w2, #0, system
        0x1000_0183, // adr x3, table
    ];
    code(&[&begin, COPY_TIME].concat())
}

/// Unused, because the ARM64 vDSO has no `getcpu`.
pub(crate) const GET_CPU: u64 = 0;

/// Returns the code that replaces [`read_clock`] once the counter page is mapped. It decrements the budget at `page`,
/// and makes the system call when the budget is used up. The four-word time table follows the budget.
pub(crate) fn budgeted(page: u64) -> Vec<u8> {
    let begin = [
        BEGIN,
        0x7100_1c1f, // cmp w0, #7
        0x5400_0248, // b.hi system
        0x5280_1e62, // mov w2, #0b11110011
        0x1ac0_2442, // lsr w2, w2, w0
        0x3600_01e2, // tbz w2, #0, system
        0x5800_0243, // ldr x3, page
        0xb940_0064, // ldr w4, [x3]
        0x7100_0484, // subs w4, w4, #1
        0xb900_0064, // str w4, [x3]
        0x5400_0144, // b.mi system
        0x9100_2063, // add x3, x3, #8
    ];
    let mut budgeted = code(&[&begin, COPY_TIME, &[NOP]].concat());
    // page:
    budgeted.extend(page.to_le_bytes());
    budgeted
}

fn code(instructions: &[u32]) -> Vec<u8> {
    instructions.iter().flat_map(|instruction| instruction.to_le_bytes()).collect()
}

/// The vDSO functions and their replacements.
pub(crate) const FUNCTIONS: [(&str, Function); 4] = [
    ("__kernel_clock_gettime", Function::ReadClock),
    ("__kernel_gettimeofday", Function::System(169)),
    ("__kernel_clock_getres", Function::System(114)),
    ("__kernel_getrandom", Function::Missing),
];

impl Function {
    /// Returns the replacement code for a function at `offset`, given the offset of [`read_clock`].
    pub(crate) fn code(self, offset: i32, read_clock: i32) -> Vec<u8> {
        match self {
            Self::ReadClock => {
                let instructions_ahead = (read_clock - offset) >> INSTRUCTION_BYTES.ilog2();
                // The distance counts from the branch, which is the function's second instruction.
                let distance = (instructions_ahead - 1).cast_unsigned();
                code(&[BEGIN, BRANCH | (distance & BRANCH_DISTANCE_MASK)])
            }
            // mov w8, number; svc #0; ret
            Self::System(number) => code(&[BEGIN, MOV_W8 | (u32::from(number) << MOV_CONSTANT_SHIFT), SVC, RET]),
            // mov x0, -ENOSYS; ret
            Self::Missing => code(&[BEGIN, MOV_X0_ENOSYS, RET]),
        }
    }
}
