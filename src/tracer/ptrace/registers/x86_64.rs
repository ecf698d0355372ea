//! x86-64 support: the register layout, instruction emulation, and the machine code patched into the vDSO.

use std::io;

use libc::pid_t;

use super::{Function, Registers};
use crate::ptrace::memory::Memory;

pub(in crate::ptrace) use libc as calls;

/// `AUDIT_ARCH_X86_64`. The filter checks it because 32-bit system calls have different numbers.
pub(in crate::ptrace) const ARCHITECTURE: u32 = 0xc000_003e;
/// The index of the `child_tid` argument of `clone`.
pub(in crate::ptrace) const CLONE_CHILD_TID: usize = 3;

/// Register indices in `user_regs_struct`.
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
pub(in crate::ptrace) const PROLOGUE: [u8; 0] = [];

/// Does nothing, because [`PROLOGUE`] is empty on x86-64.
#[expect(clippy::unnecessary_wraps, reason = "the ARM64 version can fail")]
pub(in crate::ptrace) fn start_at_prologue(_: pid_t, _: u64) -> io::Result<()> {
    Ok(())
}

/// The code of a function that returns four bytes from `getrandom`.
pub(in crate::ptrace) const GETRANDOM_STUB: &[u8] = &[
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

/// `RDRAND` or `RDSEED`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::ptrace) struct RandomInstruction {
    /// The index of the destination register.
    register: usize,
    bits: u32,
    length: u64,
}

impl RandomInstruction {
    /// Returns the offsets in `code` at which such an instruction may start. If a match has a prefix byte, the second
    /// offset is the alternative start in case that byte belongs to the previous instruction.
    pub(in crate::ptrace) fn find(code: &[u8]) -> impl Iterator<Item = (usize, Option<usize>)> {
        // The same bytes often occur in the displacement of a call or jump.
        let leads_into_code = |at: usize| {
            let distance = code[at..].first_chunk().map(|bytes| i32::from_le_bytes(*bytes) as isize);
            distance.and_then(|distance| (at + 4).checked_add_signed(distance)).is_some_and(|to| to < code.len())
        };
        memchr::memmem::find_iter(code, &[0x0f, 0xc7]).filter_map(move |at| match code[..at] {
            _ if code.get(at + 2).is_none_or(|operand| *operand < 0xf0) => None,
            [.., 0xe8 | 0xe9] | [.., 0x0f, 0x80..=0x8f] if leads_into_code(at) => None,
            [.., 0x66, 0x41] => Some((at - 2, Some(at - 1))),
            [.., 0x41 | 0x48 | 0x49 | 0x66] => Some((at - 1, Some(at))),
            _ => Some((at, None)),
        })
    }

    /// Decodes the instruction at the start of `bytes`, if it is `RDRAND` or `RDSEED`.
    pub(in crate::ptrace) fn decode(bytes: [u8; 5]) -> Option<Self> {
        /// Maps the register numbers in an instruction's encoding to indices in `user_regs_struct`.
        const INDICES: [usize; 16] = [RAX, RCX, RDX, 5, RSP, 4, RSI, RDI, R8, R9, R10, 6, 3, 2, 1, 0];
        let (bits, rest) = bytes.strip_prefix(&[0x66]).map_or((32, &bytes[..]), |rest| (16, rest));
        let (extension, rest) = if rest[0] >> 4 == 4 { (rest[0], &rest[1..]) } else { (0, rest) };
        let [0x0f, 0xc7, operand @ 0xf0..=0xff, ..] = *rest else { return None };
        Some(Self {
            register: INDICES[usize::from((extension & 1) << 3 | operand & 7)],
            bits: if extension & 8 == 0 { bits } else { 64 },
            length: (bytes.len() - rest.len() + 3) as u64,
        })
    }

    /// Writes `number` to the destination register, and sets the carry flag to indicate success.
    pub(super) fn emulate(self, registers: &mut Registers, number: u64) {
        const ARITHMETIC: u64 = 0x8d5;
        let kept = if self.bits == 16 { registers[self.register] & !0xffff } else { 0 };
        registers[self.register] = kept | number >> (64 - self.bits);
        registers[FLAGS] = registers[FLAGS] & !(ARITHMETIC | RESUME_FLAG) | 1;
        registers[RIP] += self.length;
    }
}

/// The `int3` instruction.
pub(in crate::ptrace) const BREAKPOINT: [u8; 1] = [0xcc];
/// How far the instruction pointer is past a breakpoint when the thread stops.
pub(in crate::ptrace) const AFTER_BREAKPOINT: u64 = 1;
/// The `ret` instruction.
pub(in crate::ptrace) const RETURN: [u8; 1] = [0xc3];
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
pub(super) fn can_step(code: [u8; 5]) -> bool {
    !code.starts_with(&POP_FLAGS) && RandomInstruction::decode(code).is_none()
}

/// Clears the trap flag from the flags that a stepped `pushf` saved. Otherwise the program would trap again when it
/// restores them.
pub(super) fn hide_step(before: &Registers, after: &Registers, memory: &Memory) -> io::Result<()> {
    if after[RSP] == before[RSP].wrapping_sub(8) && memory.read(before[RIP])? == PUSH_FLAGS {
        let flags = memory.read_u64(after[RSP])? & !TRAP_FLAG;
        memory.write(after[RSP], &flags.to_ne_bytes())?;
    }
    Ok(())
}

/// Returns the return address if the instruction between `before` and `after` was a function call.
pub(super) fn return_address(before: &Registers, after: &Registers, memory: &Memory) -> Option<u64> {
    if after[RSP] != before[RSP].wrapping_sub(8) {
        return None;
    }
    let pushed = memory.read_u64(after[RSP]).ok()?;
    (1..=MAX_CALL_LENGTH).contains(&pushed.wrapping_sub(before[RIP])).then_some(pushed)
}

/// An instruction that reads the cycle counter.
#[derive(Debug, Clone, Copy)]
pub(in crate::ptrace) enum CycleCounter {
    /// `RDTSC`.
    Rdtsc,
    /// `RDTSCP`, which also reads the CPU ID.
    Rdtscp,
}

impl CycleCounter {
    /// Decodes the instruction at `address`, if it reads the cycle counter.
    pub(in crate::ptrace) fn at(memory: &Memory, address: u64) -> Option<Self> {
        match memory.read::<2>(address).ok()? {
            [0x0f, 0x31] => Some(Self::Rdtsc),
            [0x0f, 0x01] if memory.read::<3>(address).ok()?[2] == 0xf9 => Some(Self::Rdtscp),
            _ => None,
        }
    }

    /// Applies the instruction's effect to `registers`.
    pub(super) fn emulate(self, registers: &mut Registers, cycles: u64) {
        registers[FLAGS] &= !RESUME_FLAG;
        registers[RAX] = cycles & 0xffff_ffff;
        registers[RDX] = cycles >> 32;
        match self {
            Self::Rdtsc => registers[RIP] += 2,
            Self::Rdtscp => {
                registers[RIP] += 3;
                registers[RCX] = 0;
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
pub(in crate::ptrace) fn read_clock() -> Vec<u8> {
    let begin = [
        0x83, 0xff, 0x07, // cmp edi, 7
        0x77, 0x2f, // ja system
        0xb8, 0xf3, 0x00, 0x00, 0x00, // mov eax, 11110011b
        0x0f, 0xa3, 0xf8, // bt eax, edi
        0x73, 0x25, // jnc system
        0x48, 0x8d, 0x05, 0x32, 0x00, 0x00, 0x00, // lea rax, [table]
    ];
    [&begin, COPY_TIME, &[0x90; 12]].concat()
}

/// The vDSO functions and their replacements.
pub(in crate::ptrace) const FUNCTIONS: [(&str, Function); 6] = [
    ("__vdso_clock_gettime", Function::ReadClock),
    ("__vdso_gettimeofday", Function::System(96)),
    ("__vdso_time", Function::System(201)),
    ("__vdso_clock_getres", Function::System(229)),
    ("__vdso_getcpu", Function::System(309)),
    ("__vdso_getrandom", Function::Missing),
];

impl Function {
    /// Returns the replacement code for a function at offset `at`, given the offset of [`read_clock`].
    pub(in crate::ptrace) fn code(self, at: i32, read_clock: i32) -> Vec<u8> {
        match self {
            // jmp
            Self::ReadClock => [&[0xe9][..], &(read_clock - at - 5).to_le_bytes()].concat(),
            // mov eax, number; syscall; ret
            Self::System(number) => [&[0xb8][..], &u32::from(number).to_le_bytes(), &[0x0f, 0x05, 0xc3]].concat(),
            // mov eax, -ENOSYS; ret
            Self::Missing => [&[0xb8][..], &(-libc::ENOSYS).to_le_bytes(), &[0xc3]].concat(),
        }
    }
}

/// The offset of `getcpu` in the code returned by [`budgeted`].
pub(in crate::ptrace) const GET_CPU: u64 = 72;

/// Returns the code that replaces [`read_clock`] once the counter page is mapped, followed by a `getcpu` that always
/// reports CPU 0. Both decrement the budget at `page`, and `clock_gettime` makes the system call when the budget is
/// used up. The four-word time table follows the budget.
pub(in crate::ptrace) fn budgeted(page: u64) -> Vec<u8> {
    let page = page.to_le_bytes();
    let parts: [&[u8]; 7] = [
        &[
            0x83, 0xff, 0x07, // cmp edi, 7
            0x77, 0x3a, // ja system
            0xb8, 0xf3, 0x00, 0x00, 0x00, // mov eax, 11110011b
            0x0f, 0xa3, 0xf8, // bt eax, edi
            0x73, 0x30, // jnc system
            0x48, 0xb8, // mov rax, page
        ],
        &page,
        &[
            0xff, 0x08, // dec dword [rax]
            0x78, 0x22, // js system
            0x48, 0x83, 0xc0, 0x08, // add rax, 8
        ],
        COPY_TIME,
        &[
            0x90, // nop
            0x31, 0xc0, // getcpu: xor eax, eax
            0x48, 0x85, 0xff, // test rdi, rdi
            0x74, 0x02, // je node
            0x89, 0x07, // mov [rdi], eax
            0x48, 0x85, 0xf6, // node: test rsi, rsi
            0x74, 0x02, // je count
            0x89, 0x06, // mov [rsi], eax
            0x48, 0xba, // count: mov rdx, page
        ],
        &page,
        &[
            0xff, 0x0a, // dec dword [rdx]
            0xc3, // ret
        ],
    ];
    parts.concat()
}
