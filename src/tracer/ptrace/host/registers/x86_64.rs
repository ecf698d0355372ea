//! x86-64 support: the register layout, instruction emulation, and the machine code patched into the vDSO.

use std::io;

use libc::pid_t;

use super::{EXAMINED_CODE_BYTES, Function, InstructionStart, Registers};
use crate::ptrace::host::memory::Memory;

pub(crate) use libc as calls;

/// `AUDIT_ARCH_X86_64`. The filter checks it because 32-bit system calls have different numbers.
pub(crate) const ARCHITECTURE: u32 = 0xc000_003e;
/// The index of the `child_tid` argument of `clone`.
pub(crate) const CLONE_CHILD_TID: usize = 3;

/// Register indices in `user_regs_struct`.
const R15: usize = 0;
const R14: usize = 1;
const R13: usize = 2;
const R12: usize = 3;
const RBP: usize = 4;
const RBX: usize = 5;
const R11: usize = 6;
const R10: usize = 7;
const R8: usize = 9;
const R9: usize = 8;
const RAX: usize = 10;
const RCX: usize = 11;
const RDX: usize = 12;
const RSI: usize = 13;
const RDI: usize = 14;
const ORIG_RAX: usize = 15;
const RIP: usize = 16;
const FLAGS: usize = 18;
const RSP: usize = 19;

/// The register indices of the system call number, arguments and result, and of the stack and instruction pointers.
pub(super) const NUMBER: usize = ORIG_RAX;
pub(super) const ARGUMENTS: [usize; 6] = [RDI, RSI, RDX, R10, R8, R9];
pub(super) const RESULT: usize = RAX;
pub(super) const STACK_POINTER: usize = RSP;
pub(super) const INSTRUCTION_POINTER: usize = RIP;

/// The register in which a program passes the system call number.
pub(super) const REQUESTED_NUMBER: usize = RAX;
/// The `syscall` instruction.
pub(super) const SYSTEM_CALL: [u8; 2] = [0x0f, 0x05];

/// Changes the system call that the kernel is about to execute. The caller must write `registers` back.
#[expect(clippy::unnecessary_wraps, reason = "the ARM64 version can fail")]
pub(super) fn set_number(_: pid_t, registers: &mut Registers, number: i64) -> io::Result<()> {
    registers[ORIG_RAX] = number.cast_unsigned();
    Ok(())
}

/// Code that runs before a program's entry point. None is needed, because the cycle counter trap survives `execve`.
pub(crate) const PROLOGUE: [u8; 0] = [];

/// Does nothing, because [`PROLOGUE`] is empty on x86-64.
#[expect(clippy::unnecessary_wraps, reason = "the ARM64 version can fail")]
pub(crate) fn start_at_prologue(_: pid_t, _: u64) -> io::Result<()> {
    Ok(())
}

/// The code of a function that returns four bytes from `getrandom`.
pub(crate) const GETRANDOM_STUB: &[u8] = &[
    0x50, // push rax
    0x48, 0x89, 0xe7, // mov rdi, rsp
    0xbe, 0x04, 0x00, 0x00, 0x00, // mov esi, 4
    0x31, 0xd2, // xor edx, edx
    0xb8, 0x3e, 0x01, 0x00, 0x00, // mov eax, 318
    0x0f, 0x05, // syscall
    0x58, // pop rax
    0xc3, // ret
];

/// The resume flag (RF), which suppresses the hardware breakpoint on the next instruction. It is set whenever a thread
/// stops at such a breakpoint.
const RESUME_FLAG: u64 = 0x1_0000;
/// The flags CF, PF, AF, ZF, SF and OF, and CF alone.
const ARITHMETIC_FLAGS: u64 = 0x8d5;
const CARRY_FLAG: u64 = 1;

/// The opcode of `RDRAND` and `RDSEED`. It is followed by a ModR/M byte.
const RANDOM_OPCODE: [u8; 2] = [0x0f, 0xc7];
/// The lowest ModR/M byte with which that opcode means one of these instructions.
const MIN_RANDOM_MODRM: u8 = 0xf0;
/// The bits of a ModR/M byte that select one of eight registers.
const MODRM_REGISTER_MASK: u8 = 7;
/// The prefix that selects a 16-bit operand.
const OPERAND_SIZE_PREFIX: u8 = 0x66;
/// The range of the REX prefixes. The first one has no effect here.
const REX: u8 = 0x40;
const LAST_REX: u8 = 0x4f;
/// The REX prefixes that select the registers r8 to r15 (B), a 64-bit operand (W), and both.
const REX_B: u8 = 0x41;
const REX_W: u8 = 0x48;
const REX_WB: u8 = REX_W | REX_B;
/// The opcodes of `call` and `jmp` with a 32-bit displacement, and the length of that `jmp`.
const CALL_OPCODE: u8 = 0xe8;
const JUMP_OPCODE: u8 = 0xe9;
const JUMP_LENGTH: i32 = 5;
/// The opcode of `mov eax` with a 32-bit constant.
const MOV_EAX_OPCODE: u8 = 0xb8;
const NOP: u8 = 0x90;
/// The number of bytes by which a push moves the stack pointer.
const STACK_SLOT_BYTES: u64 = 8;

/// Returns the start of the `RDRAND` or `RDSEED` whose opcode is at `opcode_offset`.
fn start_before_opcode(code: &[u8], opcode_offset: usize) -> InstructionStart {
    let prefix_length = match code[..opcode_offset] {
        [.., OPERAND_SIZE_PREFIX, REX_B] => 2,
        [.., OPERAND_SIZE_PREFIX | REX_B | REX_W | REX_WB] => 1,
        _ => return InstructionStart { likely: opcode_offset, alternative: None },
    };
    let likely = opcode_offset - prefix_length;
    // A byte that looks like a prefix may really be the end of the previous instruction.
    InstructionStart { likely, alternative: Some(likely + 1) }
}

/// Returns whether the bytes at `offset` look like the displacement of a call or a jump to a place within `code`.
fn is_displacement(code: &[u8], offset: usize) -> bool {
    let (before, rest) = code.split_at(offset);
    // The opcodes from `0f 80` to `0f 8f` are the conditional jumps.
    if !matches!(before, [.., CALL_OPCODE | JUMP_OPCODE] | [.., 0x0f, 0x80..=0x8f]) {
        return false;
    }
    let Some(displacement) = rest.first_chunk().copied().map(i32::from_le_bytes) else { return false };
    let next_instruction = offset + size_of::<i32>();
    next_instruction.checked_add_signed(displacement as isize).is_some_and(|target| target < code.len())
}

/// `RDRAND` or `RDSEED`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RandomInstruction {
    /// The index of the destination register.
    register: usize,
    bits: u32,
    length: u64,
}

impl RandomInstruction {
    /// Finds the byte sequences in `code` that look like `RDRAND` or `RDSEED`.
    pub(crate) fn find(code: &[u8]) -> impl Iterator<Item = InstructionStart> {
        memchr::memmem::find_iter(code, &RANDOM_OPCODE).filter_map(move |offset| {
            let modrm = *code.get(offset + RANDOM_OPCODE.len())?;
            // The same bytes often occur in the displacement of a call or jump.
            if modrm < MIN_RANDOM_MODRM || is_displacement(code, offset) {
                return None;
            }
            Some(start_before_opcode(code, offset))
        })
    }

    /// Decodes the instruction at the start of `bytes`, if it is `RDRAND` or `RDSEED`.
    pub(crate) fn decode(bytes: [u8; EXAMINED_CODE_BYTES]) -> Option<Self> {
        /// Maps the register numbers in an instruction's encoding to indices in `user_regs_struct`.
        const INDICES: [usize; 16] = [RAX, RCX, RDX, RBX, RSP, RBP, RSI, RDI, R8, R9, R10, R11, R12, R13, R14, R15];

        // Two optional prefixes precede the opcode and the ModR/M byte.
        let (default_bits, rest) = match bytes.as_slice() {
            [OPERAND_SIZE_PREFIX, rest @ ..] => (16, rest),
            rest => (32, rest),
        };
        let (rex, rest) = match rest {
            [rex @ REX..=LAST_REX, rest @ ..] => (*rex, rest),
            _ => (REX, rest),
        };
        let (&modrm, following) = rest.strip_prefix(&RANDOM_OPCODE)?.split_first()?;
        if modrm < MIN_RANDOM_MODRM {
            return None;
        }

        // REX.B selects r8 to r15.
        let first_register = if rex & REX_B == REX_B { 8 } else { 0 };
        Some(Self {
            register: INDICES[first_register + usize::from(modrm & MODRM_REGISTER_MASK)],
            bits: if rex & REX_W == REX_W { 64 } else { default_bits },
            length: (bytes.len() - following.len()) as u64,
        })
    }

    /// Writes `number` to the destination register, and sets the carry flag to indicate success.
    pub(super) fn emulate(self, registers: &mut Registers, number: u64) {
        // Only a 16-bit write keeps the upper part of a register.
        let kept = if self.bits == 16 { registers[self.register] & !u64::from(u16::MAX) } else { 0 };
        registers[self.register] = kept | (number >> (u64::BITS - self.bits));
        registers[FLAGS] &= !(ARITHMETIC_FLAGS | RESUME_FLAG);
        registers[FLAGS] |= CARRY_FLAG;
        registers[RIP] += self.length;
    }
}

/// The `int3` instruction.
pub(crate) const BREAKPOINT: [u8; 1] = [0xcc];
/// How far the instruction pointer is past a breakpoint when the thread stops.
pub(crate) const AFTER_BREAKPOINT: u64 = 1;
/// The `ret` instruction.
pub(crate) const RETURN: [u8; 1] = [0xc3];
/// The maximum length of a call instruction in bytes.
const MAX_CALL_LENGTH: u64 = 8;

/// The trap flag (TF), which enables single-stepping.
const TRAP_FLAG: u64 = 0x100;
/// The `pushf` instruction, which copies the flags to the stack.
const PUSH_FLAGS: [u8; 1] = [0x9c];

/// The `popf` instruction. After stepping over it, the kernel assumes that the program set the trap flag itself and
/// never clears it.
const POP_FLAGS: [u8; 1] = [0x9d];

/// Returns whether the next instruction can safely be single-stepped. `popf` cannot, and a random number instruction
/// must hit its hardware breakpoint instead.
pub(super) fn can_step(code: [u8; EXAMINED_CODE_BYTES]) -> bool {
    !code.starts_with(&POP_FLAGS) && RandomInstruction::decode(code).is_none()
}

/// Clears the trap flag from the flags that a stepped `pushf` saved. Otherwise the program would trap again when it
/// restores them.
pub(super) fn hide_step(before: &Registers, after: &Registers, memory: &Memory) -> io::Result<()> {
    if after[RSP] == before[RSP].wrapping_sub(STACK_SLOT_BYTES) && memory.read(before[RIP])? == PUSH_FLAGS {
        let flags = memory.read_u64(after[RSP])? & !TRAP_FLAG;
        memory.write(after[RSP], &flags.to_ne_bytes())?;
    }
    Ok(())
}

/// Returns the return address if the instruction between `before` and `after` was a function call.
pub(super) fn return_address(before: &Registers, after: &Registers, memory: &Memory) -> Option<u64> {
    if after[RSP] != before[RSP].wrapping_sub(STACK_SLOT_BYTES) {
        return None;
    }
    let pushed = memory.read_u64(after[RSP]).ok()?;
    // A call pushes the address of the instruction that follows it.
    let distance = pushed.wrapping_sub(before[RIP]);
    if (1..=MAX_CALL_LENGTH).contains(&distance) { Some(pushed) } else { None }
}

/// An instruction that reads the cycle counter.
#[derive(Debug, Clone, Copy)]
pub(crate) enum CycleCounter {
    /// `RDTSC`.
    Rdtsc,
    /// `RDTSCP`, which also reads the CPU ID.
    Rdtscp,
}

/// The encodings of these instructions.
const RDTSC: [u8; 2] = [0x0f, 0x31];
const RDTSCP: [u8; 3] = [0x0f, 0x01, 0xf9];

impl CycleCounter {
    /// Decodes the instruction at `address`, if it reads the cycle counter.
    pub(crate) fn at(memory: &Memory, address: u64) -> Option<Self> {
        // The shorter instruction is read first, because it may lie at the end of the mapped memory.
        let start: [u8; RDTSC.len()] = memory.read(address).ok()?;
        if start == RDTSC {
            return Some(Self::Rdtsc);
        }
        if !RDTSCP.starts_with(&start) {
            return None;
        }
        let whole: [u8; RDTSCP.len()] = memory.read(address).ok()?;
        if whole == RDTSCP { Some(Self::Rdtscp) } else { None }
    }

    /// Applies the instruction's effect to `registers`.
    pub(super) fn emulate(self, registers: &mut Registers, cycles: u64) {
        registers[FLAGS] &= !RESUME_FLAG;
        // The result goes to edx:eax.
        registers[RAX] = cycles & u64::from(u32::MAX);
        registers[RDX] = cycles >> u32::BITS;
        match self {
            Self::Rdtsc => registers[RIP] += RDTSC.len() as u64,
            Self::Rdtscp => {
                registers[RIP] += RDTSCP.len() as u64;
                registers[RCX] = 0; // the CPU ID
            }
        }
    }
}

/// The common tail of [`read_clock`] and [`budgeted`]. It copies the time of clock edi from the table at rax to the
/// address in rsi, and is followed by the system call fallback.
const COPY_TIME: &[u8] = &[
    0x85, 0xff, // test edi, edi
    0x74, 0x09, // je copy
    0x83, 0xff, 0x05, // cmp edi, 5
    0x74, 0x04, // je copy
    0x48, 0x83, 0xc0, 0x10, // add rax, 16
    0x48, 0x8b, 0x10, // copy: mov rdx, [rax]
    0x48, 0x89, 0x16, // mov [rsi], rdx
    0x48, 0x8b, 0x50, 0x08, // mov rdx, [rax + 8]
    0x48, 0x89, 0x56, 0x08, // mov [rsi + 8], rdx
    0x31, 0xc0, // xor eax, eax
    0xc3, // ret
    0xb8, 0xe4, 0x00, 0x00, 0x00, // system: mov eax, 228
    0x0f, 0x05, // syscall
    0xc3, // ret
];

/// Returns the code for `clock_gettime`, with the clock ID in rdi and the output pointer in rsi. Clocks 0 and 5 read
/// the wall-clock time, clocks 1, 4, 6 and 7 read the monotonic time, and all others make the system call. The
/// four-word time table must follow the code.
pub(crate) fn read_clock() -> Vec<u8> {
    // The distances below assume this layout, in bytes. Each counts from the end of its instruction.
    //    0  `begin`
    //   22  `COPY_TIME`
    //   52  the label `system` in `COPY_TIME`, which makes the system call
    //   60  padding
    //   72  the time table
    const { assert!(COPY_TIME.len() == 60 - 22, "update the distances here and in `budgeted`") };
    let begin = [
        0x83, 0xff, 0x07, // cmp edi, 7
        0x77, 0x2f, // ja system (from 5 to 52)
        0xb8, 0xf3, 0x00, 0x00, 0x00, // mov eax, 11110011b
        0x0f, 0xa3, 0xf8, // bt eax, edi
        0x73, 0x25, // jnc system (from 15 to 52)
        0x48, 0x8d, 0x05, 0x32, 0x00, 0x00, 0x00, // lea rax, [table] (from 22 to 72)
    ];
    [&begin, COPY_TIME, &[NOP; 12]].concat()
}

/// The vDSO functions and their replacements.
pub(crate) const FUNCTIONS: [(&str, Function); 6] = [
    ("__vdso_clock_gettime", Function::ReadClock),
    ("__vdso_gettimeofday", Function::System(libc::SYS_gettimeofday as u16)),
    ("__vdso_time", Function::System(libc::SYS_time as u16)),
    ("__vdso_clock_getres", Function::System(libc::SYS_clock_getres as u16)),
    ("__vdso_getcpu", Function::System(libc::SYS_getcpu as u16)),
    ("__vdso_getrandom", Function::Missing),
];

impl Function {
    /// Returns the replacement code for a function at `offset`, given the offset of [`read_clock`].
    pub(crate) fn code(self, offset: i32, read_clock: i32) -> Vec<u8> {
        match self {
            // jmp
            Self::ReadClock => [&[JUMP_OPCODE][..], &(read_clock - offset - JUMP_LENGTH).to_le_bytes()].concat(),
            // mov eax, number; syscall; ret
            Self::System(number) => {
                [&[MOV_EAX_OPCODE][..], &u32::from(number).to_le_bytes(), &SYSTEM_CALL, &RETURN].concat()
            }
            // mov eax, -ENOSYS; ret
            Self::Missing => [&[MOV_EAX_OPCODE][..], &(-libc::ENOSYS).to_le_bytes(), &RETURN].concat(),
        }
    }
}

/// The offset of `getcpu` in the code returned by [`budgeted`].
pub(crate) const GET_CPU: u64 = 72;

/// Returns the code that replaces [`read_clock`] once the counter page is mapped, followed by a `getcpu` that always
/// reports CPU 0. Both decrement the budget at `page`, and `clock_gettime` makes the system call when the budget is
/// used up. The four-word time table follows the budget.
pub(crate) fn budgeted(page: u64) -> Vec<u8> {
    let page = page.to_le_bytes();
    // The jump distances assume this layout, in bytes: `COPY_TIME` starts at 33, its label `system` is at 63, and
    // `getcpu` is at 72 (`GET_CPU`). The bit mask selects the same clocks as in `read_clock`.
    let check_clock = [
        0x83, 0xff, 0x07, // cmp edi, 7
        0x77, 0x3a, // ja system
        0xb8, 0xf3, 0x00, 0x00, 0x00, // mov eax, 11110011b
        0x0f, 0xa3, 0xf8, // bt eax, edi
        0x73, 0x30, // jnc system
        0x48, 0xb8, // mov rax, page
    ];
    let spend_budget = [
        0xff, 0x08, // dec dword [rax]
        0x78, 0x22, // js system
        0x48, 0x83, 0xc0, 0x08, // add rax, 8
    ];
    let get_cpu = [
        0x31, 0xc0, // getcpu: xor eax, eax
        0x48, 0x85, 0xff, // test rdi, rdi
        0x74, 0x02, // je node
        0x89, 0x07, // mov [rdi], eax
        0x48, 0x85, 0xf6, // node: test rsi, rsi
        0x74, 0x02, // je count
        0x89, 0x06, // mov [rsi], eax
        0x48, 0xba, // count: mov rdx, page
    ];
    let count_get_cpu = [
        0xff, 0x0a, // dec dword [rdx]
        0xc3, // ret
    ];
    [&check_clock[..], &page, &spend_budget, COPY_TIME, &[NOP], &get_cpu, &page, &count_get_cpu].concat()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn prefixes_select_the_register_and_the_width_of_a_random_instruction() {
        for (bytes, register, bits, length) in [
            ([0x0f, 0xc7, 0xf3, NOP, NOP], RBX, 32, 3),
            ([0x48, 0x0f, 0xc7, 0xf8, NOP], RAX, 64, 4),
            ([0x49, 0x0f, 0xc7, 0xf7, NOP], R15, 64, 4),
            ([0x66, 0x41, 0x0f, 0xc7, 0xf1], R9, 16, 5),
        ] {
            assert_eq!(RandomInstruction::decode(bytes), Some(RandomInstruction { register, bits, length }));
            assert_matches!(RandomInstruction::find(&bytes).next(), Some(InstructionStart { likely: 0, .. }));
        }
        assert_eq!(RandomInstruction::decode([0x0f, 0xc7, 0x08, NOP, NOP]), None, "cmpxchg8b");
    }
}
