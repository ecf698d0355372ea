//! x86-64: the places of registers, the cycle counter, and the code by which programs read the clock.

use std::io;

use libc::pid_t;

use super::{Function, Registers};
use crate::ptrace::process::Memory;
use crate::ptrace::system::Request;

pub(in crate::ptrace) use libc as calls;

/// `AUDIT_ARCH_X86_64`: a call of another architecture (32 bits) has other numbers.
pub(in crate::ptrace) const ARCHITECTURE: u32 = 0xc000_003e;
/// The argument of `clone` that is the address for the number of the new thread, in its own memory.
pub(in crate::ptrace) const CLONE_CHILD_TID: usize = 3;

/// How many registers `user_regs_struct` has, and the places of some of them.
pub(super) const REGISTERS: usize = 27;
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

/// The places of what a system call consists of, and of the instruction pointer.
pub(super) const NUMBER: usize = ORIG_RAX;
pub(super) const ARGUMENTS: [usize; 6] = [RDI, RSI, RDX, R10, R8, R9];
pub(super) const RESULT: usize = RAX;
pub(super) const POSITION: usize = RIP;

/// The `ptrace` requests that read and set the general registers alone, a tenth faster than those for any set.
pub(in crate::ptrace) const OWN_REQUESTS: Option<(Request, Request)> =
    Some((libc::PTRACE_GETREGS, libc::PTRACE_SETREGS));

/// Where a program puts the number of the call that it makes, and the length of the instruction that makes it.
pub(super) const WANTED_NUMBER: usize = RAX;
pub(super) const CALL_LENGTH: u64 = 2;

/// Changes the call that the kernel is about to make, once these registers are set.
#[expect(clippy::unnecessary_wraps, reason = "on other processors the kernel has to be told")]
pub(super) fn set_number(_: pid_t, registers: &mut Registers, number: i64) -> io::Result<()> {
    registers[ORIG_RAX] = number.cast_unsigned();
    Ok(())
}

/// What a program executes first: nothing but its own instructions, since the cycle counter faults from its start.
pub(in crate::ptrace) const BEGINNING: [u8; 0] = [];

/// Makes a program that has not executed anything yet begin with [`BEGINNING`], which is at this address.
#[expect(clippy::unnecessary_wraps, reason = "on other processors its registers change")]
pub(in crate::ptrace) fn begin_at(_: pid_t, _: u64) -> io::Result<()> {
    Ok(())
}

/// A function that returns four bytes of `getrandom`.
pub(in crate::ptrace) const RANDOM_NUMBER: &[u8] = &[
    0x50, // push rax
    0x48, 0x89, 0xe7, // mov rdi, rsp
    0xbe, 0x04, 0x00, 0x00, 0x00, // mov esi, 4
    0x31, 0xd2, // xor edx, edx
    0xb8, 0x3e, 0x01, 0x00, 0x00, // mov eax, 318
    0x0f, 0x05, // syscall
    0x58, // pop rax
    0xc3, // ret
];

/// Where `PTRACE_POKEUSER` finds the debug registers, and how many of them hold addresses.
pub(in crate::ptrace) const WATCHES: (usize, usize) = (848, 4);

/// The flag by which the next instruction passes its hardware breakpoint, set whenever a thread stops before one.
const RESUMED: u64 = 0x1_0000;

/// `RDRAND` or `RDSEED`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::ptrace) struct RandomInstruction {
    /// The place of its register, and how many bits it draws.
    register: usize,
    bits: u32,
    length: u64,
}

impl RandomInstruction {
    /// Where code may have one; and where it begins if what looks like its prefix ends the instruction before.
    pub(in crate::ptrace) fn find(code: &[u8]) -> impl Iterator<Item = (usize, Option<usize>)> {
        // These bytes are also the distance of many a call or jump.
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

    /// The one with which these bytes begin.
    pub(in crate::ptrace) fn decode(bytes: [u8; 5]) -> Option<Self> {
        /// The places of the registers, in the order in which instructions number them.
        const PLACES: [usize; 16] = [RAX, RCX, RDX, 5, RSP, 4, RSI, RDI, R8, R9, R10, 6, 3, 2, 1, 0];
        let (bits, rest) = bytes.strip_prefix(&[0x66]).map_or((32, &bytes[..]), |rest| (16, rest));
        let (extension, rest) = if rest[0] >> 4 == 4 { (rest[0], &rest[1..]) } else { (0, rest) };
        let [0x0f, 0xc7, operand @ 0xf0..=0xff, ..] = *rest else { return None };
        Some(Self {
            register: PLACES[usize::from((extension & 1) << 3 | operand & 7)],
            bits: if extension & 8 == 0 { bits } else { 64 },
            length: (bytes.len() - rest.len() + 3) as u64,
        })
    }

    /// What it does to the registers: it succeeds, which the carry flag says.
    pub(super) fn emulate(self, registers: &mut Registers, number: u64) {
        const ARITHMETIC: u64 = 0x8d5;
        let kept = if self.bits == 16 { registers[self.register] & !0xffff } else { 0 };
        registers[self.register] = kept | number >> (64 - self.bits);
        registers[FLAGS] = registers[FLAGS] & !(ARITHMETIC | RESUMED) | 1;
        registers[RIP] += self.length;
    }
}

/// The instruction `int3`, and how far the instruction pointer is behind its address afterwards.
pub(in crate::ptrace) const BREAKPOINT: [u8; 1] = [0xcc];
pub(in crate::ptrace) const AFTER_BREAKPOINT: u64 = 1;
/// The length of the longest instruction that calls a function.
const LONGEST_CALL: u64 = 8;

/// The bit of the flags by which a program is stepped, and the instruction `pushf`, which copies the flags.
const STEPPED: u64 = 0x100;
const PUSH_FLAGS: [u8; 1] = [0x9c];

/// The instruction `popf`. When it has been stepped, the kernel takes the next steps for the program's own wish, and
/// goes on stepping for ever.
const POP_FLAGS: [u8; 1] = [0x9d];

/// Whether the next instruction of a thread can be stepped; one that draws a number must reach its breakpoint.
pub(super) fn can_step(registers: &Registers, memory: &Memory) -> bool {
    let is_plain = |bytes: [u8; 5]| !bytes.starts_with(&POP_FLAGS) && RandomInstruction::decode(bytes).is_none();
    memory.read(registers[RIP]).is_ok_and(is_plain)
}

/// Hides from a program that it was stepped between these two: it would stop again when it restores its flags.
pub(super) fn hide_step(before: &Registers, after: &Registers, memory: &Memory) -> io::Result<()> {
    if after[RSP] == before[RSP].wrapping_sub(8) && memory.read(before[RIP])? == PUSH_FLAGS {
        let flags = memory.read_u64(after[RSP])? & !STEPPED;
        memory.write(after[RSP], &flags.to_ne_bytes())?;
    }
    Ok(())
}

/// Where a function returns to, if the instruction between these two has called one.
pub(super) fn return_address(before: &Registers, after: &Registers, memory: &Memory) -> Option<u64> {
    if after[RSP] != before[RSP].wrapping_sub(8) {
        return None;
    }
    let pushed = memory.read_u64(after[RSP]).ok()?;
    (1..=LONGEST_CALL).contains(&pushed.wrapping_sub(before[RIP])).then_some(pushed)
}

/// An instruction that reads the cycle counter.
#[derive(Debug, Clone, Copy)]
pub(in crate::ptrace) enum CycleCounter {
    /// RDTSC.
    Alone,
    /// RDTSCP, which also reads the number of the processor.
    WithProcessor,
}

impl CycleCounter {
    /// The instruction at an address, if it is one of these.
    pub(in crate::ptrace) fn at(memory: &Memory, address: u64) -> Option<Self> {
        match memory.read::<2>(address).ok()? {
            [0x0f, 0x31] => Some(Self::Alone),
            [0x0f, 0x01] if memory.read::<3>(address).ok()?[2] == 0xf9 => Some(Self::WithProcessor),
            _ => None,
        }
    }

    /// What it does to the registers.
    pub(super) fn emulate(self, registers: &mut Registers, cycles: u64) {
        registers[FLAGS] &= !RESUMED;
        registers[RAX] = cycles & 0xffff_ffff;
        registers[RDX] = cycles >> 32;
        match self {
            Self::Alone => registers[RIP] += 2,
            Self::WithProcessor => {
                registers[RIP] += 3;
                registers[RCX] = 0;
            }
        }
    }
}

/// How [`read_clock`] and [`budgeted`] end: copies the time of the clock in edi from the table at rax to rsi, and makes
/// the system call.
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

/// `clock_gettime` as a function: rdi is the clock, rsi the address for the time. Clocks 0 and 5 show the time of day,
/// 1, 4, 6 and 7 the time since the start; other clocks are a system call. The four words of the table follow.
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

/// The functions of the vDSO.
pub(in crate::ptrace) const FUNCTIONS: [(&str, Function); 6] = [
    ("__vdso_clock_gettime", Function::ReadClock),
    ("__vdso_gettimeofday", Function::System(96)),
    ("__vdso_time", Function::System(201)),
    ("__vdso_clock_getres", Function::System(229)),
    ("__vdso_getcpu", Function::System(309)),
    ("__vdso_getrandom", Function::Missing),
];

impl Function {
    /// The code of a function at this offset, if [`read_clock`] is at the other one.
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

/// Where the second function of [`budgeted`] begins.
pub(in crate::ptrace) const GET_CPU: u64 = 72;

/// `clock_gettime`, in place of [`read_clock`], and `getcpu`, which says 0. Both count down in a page at this address,
/// and the first is a system call when nothing is left. The four words of the table follow the count.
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

/// The names of the system calls of this processor, in the order of their numbers from 0 on.
#[rustfmt::skip]
pub(in crate::ptrace) const CALLS: &str = "\
    read write open close stat fstat lstat poll lseek mmap mprotect munmap brk rt_sigaction rt_sigprocmask \
    rt_sigreturn ioctl pread64 pwrite64 readv writev access pipe select sched_yield mremap msync mincore madvise \
    shmget shmat shmctl dup dup2 pause nanosleep getitimer alarm setitimer getpid sendfile socket connect accept \
    sendto recvfrom sendmsg recvmsg shutdown bind listen getsockname getpeername socketpair setsockopt getsockopt \
    clone fork vfork execve exit wait4 kill uname semget semop semctl shmdt msgget msgsnd msgrcv msgctl fcntl flock \
    fsync fdatasync truncate ftruncate getdents getcwd chdir fchdir rename mkdir rmdir creat link unlink symlink \
    readlink chmod fchmod chown fchown lchown umask gettimeofday getrlimit getrusage sysinfo times ptrace getuid \
    syslog getgid setuid setgid geteuid getegid setpgid getppid getpgrp setsid setreuid setregid getgroups setgroups \
    setresuid getresuid setresgid getresgid getpgid setfsuid setfsgid getsid capget capset rt_sigpending \
    rt_sigtimedwait rt_sigqueueinfo rt_sigsuspend sigaltstack utime mknod uselib personality ustat statfs fstatfs \
    sysfs getpriority setpriority sched_setparam sched_getparam sched_setscheduler sched_getscheduler \
    sched_get_priority_max sched_get_priority_min sched_rr_get_interval mlock munlock mlockall munlockall vhangup \
    modify_ldt pivot_root _sysctl prctl arch_prctl adjtimex setrlimit chroot sync acct settimeofday mount umount2 \
    swapon swapoff reboot sethostname setdomainname iopl ioperm create_module init_module delete_module \
    get_kernel_syms query_module quotactl nfsservctl getpmsg putpmsg afs_syscall tuxcall security gettid readahead \
    setxattr lsetxattr fsetxattr getxattr lgetxattr fgetxattr listxattr llistxattr flistxattr removexattr \
    lremovexattr fremovexattr tkill time futex sched_setaffinity sched_getaffinity set_thread_area io_setup \
    io_destroy io_getevents io_submit io_cancel get_thread_area lookup_dcookie epoll_create epoll_ctl_old \
    epoll_wait_old remap_file_pages getdents64 set_tid_address restart_syscall semtimedop fadvise64 timer_create \
    timer_settime timer_gettime timer_getoverrun timer_delete clock_settime clock_gettime clock_getres \
    clock_nanosleep exit_group epoll_wait epoll_ctl tgkill utimes vserver mbind set_mempolicy get_mempolicy mq_open \
    mq_unlink mq_timedsend mq_timedreceive mq_notify mq_getsetattr kexec_load waitid add_key request_key keyctl \
    ioprio_set ioprio_get inotify_init inotify_add_watch inotify_rm_watch migrate_pages openat mkdirat mknodat \
    fchownat futimesat newfstatat unlinkat renameat linkat symlinkat readlinkat fchmodat faccessat pselect6 ppoll \
    unshare set_robust_list get_robust_list splice tee sync_file_range vmsplice move_pages utimensat epoll_pwait \
    signalfd timerfd_create eventfd fallocate timerfd_settime timerfd_gettime accept4 signalfd4 eventfd2 \
    epoll_create1 dup3 pipe2 inotify_init1 preadv pwritev rt_tgsigqueueinfo perf_event_open recvmmsg fanotify_init \
    fanotify_mark prlimit64 name_to_handle_at open_by_handle_at clock_adjtime syncfs sendmmsg setns getcpu \
    process_vm_readv process_vm_writev kcmp finit_module sched_setattr sched_getattr renameat2 seccomp getrandom \
    memfd_create kexec_file_load bpf execveat userfaultfd membarrier mlock2 copy_file_range preadv2 pwritev2 \
    pkey_mprotect pkey_alloc pkey_free statx io_pgetevents rseq uretprobe";
