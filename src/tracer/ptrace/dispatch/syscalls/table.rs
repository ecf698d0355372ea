//! The table of system calls. Each row gives a call's name, its numbers on x86-64 and ARM64, its arguments, and how the
//! tracer treats it. `GOLDEN=write cargo test --workspace` updates `docs/system-calls.md` after a change.

use super::row::Argument::{
    Address, Clock, Domain, FcntlOp, Fd, Folder, FutexOp, Hex, Int, Long, MapFlags, Mode, NewFds, OpenFlags, Path,
    Protection, Received, ReceivedParts, Sent, SentParts, Signal, SocketType, Text, Texts, Time, TimeOut,
};
use super::row::{NONE, Syscall, Test, Trap, call};
use crate::ptrace::Tracer;
use crate::ptrace::blocking::pids;
use crate::ptrace::dispatch::handlers::UNUSUAL_CLONE_FLAGS;
use crate::ptrace::files::path_calls::Effect::{
    ChangesAttributes, Creates, Describes, DescribesVolume, Links, Opens, Other, ReadsLink, Removes, Renames, Truncates,
};
use crate::ptrace::files::path_calls::{
    BOTH, BOTH_RELATIVE, DESCRIPTOR, FIRST, FIRST_ITSELF, LINKED_AND_RELATIVE, OpenFlags as Flags, RELATIVE,
    RELATIVE_FLAGS_2, RELATIVE_FLAGS_3, RELATIVE_FLAGS_4, RELATIVE_ITSELF, SECOND, TARGET_AND_RELATIVE,
    TARGET_AND_SECOND,
};
use crate::ptrace::files::{CLONE_REQUESTS, Files};
use crate::ptrace::host::system::PR_SET_TSC;
use crate::ptrace::machine::interfaces::INTERFACE_REQUESTS;

const HOST_FILES: &str = "It works on the real file system, without regard to the test's private files or its disks.";
const HOST_STATE: &str = "It reads or changes the real machine, which all nodes and tests share.";
const REMAPS: &str = "A power failure finds the changes to a mapped file wherever it is mapped.";
const AIO_EVENTS: &str = "It waits in real time, with a note, only after a request that was left to the kernel.";
const PROTECTS: &str = "It is trapped if it allows writing, which may change a mapped file.";
const MOUNTS: &str = "The tracer does not follow changes to the mounts, so files may escape the simulated disk.";
const SPAWNS: &str = "The tracer follows it through ptrace events. With `--power-loss`, it is trapped.";
const CLOSES: &str = "The simulated network notices a closed socket. Closing stdin, stdout or stderr is trapped.";
const REDIRECTS: &str = "It is trapped if it replaces stdin, stdout or stderr.";
const ATTRIBUTES: &str = "The change is durable at once, and disk faults do not apply to it.";
const UNPRIVILEGED: &str = "It fails with `EPERM`, as it does for an ordinary user.";
const IPC: &str = "Each node has its own objects. Without namespaces they are shared, and the result has a note.";
const QUEUES: &str = "POSIX message queues wait in real time, and all nodes share them on a system without namespaces.";
const EVENTS: &str = "The tracer follows it through ptrace events.";
const NAMESPACES: &str = "The tracer does not follow a process into other namespaces.";
const OBSOLETE: &str = "It fails with `ENOSYS`, as it does on current kernels.";

/// Interpreters open a file for each module that they load, so this work includes the loading.
const OPEN_WORK: u32 = 700;

const ONTO_STREAM: Trap = Trap::If(&[&[Test::Is(1, &[0, 1, 2])]]);
const STANDARD_STREAM: Trap = Trap::If(&[&[Test::Is(0, &[0, 1, 2])]]);
const UNLESS_OUTPUT: Trap = Trap::If(&[&[Test::IsNotOutput(0)]]);
const FCNTL_WITH_PID: Trap = Trap::If(&[&[Test::Is(1, &pids::COMMANDS)]]);
const SIMULATED_IOCTL: Trap = Trap::If(&[
    &[Test::Is(1, &[libc::FIONREAD as u32, libc::TIOCOUTQ as u32])],
    &[Test::Is(1, &CLONE_REQUESTS)],
    &[const { Test::Within(1, *INTERFACE_REQUESTS.start(), *INTERFACE_REQUESTS.end()) }],
]);
const CPU_CLOCK: Trap = Trap::If(&[&[Test::HasAny(0, i32::MIN)]]);
const WITH_TIMEOUT: Trap = Trap::If(&[&[Test::IsNotNull(3)]]);
const UNUSUAL_CLONE: Trap = Trap::If(&[&[Test::HasAny(0, UNUSUAL_CLONE_FLAGS)]]);
const UNUSUAL_PRCTL: Trap = Trap::If(&[
    &[Test::Is(0, &[PR_SET_TSC as u32]), Test::Is(1, &[PR_TSC_ENABLE])],
    &[Test::Is(0, &[libc::PR_SET_SECCOMP as u32, libc::PR_SET_CHILD_SUBREAPER as u32])],
]);
const PR_TSC_ENABLE: u32 = 1;
const RANDOMIZES_ADDRESSES: Trap = Trap::If(&[&[Test::Lacks(0, libc::ADDR_NO_RANDOMIZE)]]);
const SHARED_AND_WRITABLE: Trap = Trap::If(&[&[Test::HasAny(3, libc::MAP_SHARED), Test::HasAny(2, libc::PROT_WRITE)]]);
const ALLOWS_WRITING: Trap = Trap::If(&[&[Test::HasAny(2, libc::PROT_WRITE)]]);
const REMOVES_PAGES: Trap = Trap::If(&[&[Test::Is(2, &[libc::MADV_REMOVE as u32])]]);

/// All system calls, under the headings of the reference page.
#[rustfmt::skip]
pub(super) static TABLE: &[(&str, &[Syscall])] = &[
    ("Opening and naming files", &[
        call("open", 2, NONE, &[Path, OpenFlags, Mode]).on_paths(FIRST, Opens(Flags::Argument(1))).paced()
            .work(OPEN_WORK),
        call("openat", 257, 56, &[Folder, Path, OpenFlags, Mode]).on_paths(RELATIVE, Opens(Flags::Argument(2))).paced()
            .work(OPEN_WORK),
        call("openat2", 437, 437, &[Folder, Path, Hex, Long]).on_paths(RELATIVE, Opens(Flags::Pointer(2))),
        call("creat", 85, NONE, &[Path, Mode]).on_paths(FIRST, Opens(Flags::Implied)),
        call("mkdir", 83, NONE, &[Path, Mode]).on_paths(FIRST_ITSELF, Creates),
        call("mkdirat", 258, 34, &[Folder, Path, Mode]).on_paths(RELATIVE_ITSELF, Creates),
        call("mknod", 133, NONE, &[Path, Mode, Hex]).on_paths(FIRST_ITSELF, Creates),
        call("mknodat", 259, 33, &[Folder, Path, Mode, Hex]).on_paths(RELATIVE_ITSELF, Creates),
        call("link", 86, NONE, &[Path, Path]).on_paths(BOTH, Links),
        call("linkat", 265, 37, &[Folder, Path, Folder, Path, Hex]).on_paths(LINKED_AND_RELATIVE, Links),
        call("symlink", 88, NONE, &[Path, Path]).on_paths(TARGET_AND_SECOND, Creates),
        call("symlinkat", 266, 36, &[Path, Folder, Path]).on_paths(TARGET_AND_RELATIVE, Creates),
        call("unlink", 87, NONE, &[Path]).on_paths(FIRST_ITSELF, Removes),
        call("unlinkat", 263, 35, &[Folder, Path, Hex]).on_paths(RELATIVE_ITSELF, Removes),
        call("rmdir", 84, NONE, &[Path]).on_paths(FIRST_ITSELF, Removes),
        call("rename", 82, NONE, &[Path, Path]).on_paths(BOTH, Renames),
        call("renameat", 264, 38, &[Folder, Path, Folder, Path]).on_paths(BOTH_RELATIVE, Renames),
        call("renameat2", 316, 276, &[Folder, Path, Folder, Path, Hex]).on_paths(BOTH_RELATIVE, Renames),
        call("chdir", 80, 49, &[Path]).on_paths(FIRST, Other),
        call("getcwd", 79, 17, &[Received, Long]).on_files(Files::getcwd_call),
        call("fchdir", 81, 50, &[Fd]).harmless(),
        call("umask", 95, 166, &[Mode]).harmless(),
        call("name_to_handle_at", 303, 264, &[Folder, Path, Hex, Hex, Hex]).noted(HOST_FILES),
        call("open_by_handle_at", 304, 265, &[Fd, Hex, OpenFlags]).noted(HOST_FILES),
    ]),
    ("File descriptors", &[
        call("close", 3, 57, &[Fd]).handled(Tracer::on_close).trap(STANDARD_STREAM).remark(CLOSES),
        call("close_range", 436, 436, &[Fd, Fd, Hex]).handled(Tracer::on_close).trap(STANDARD_STREAM).remark(CLOSES),
        call("dup", 32, 23, &[Fd]).harmless(),
        call("dup2", 33, NONE, &[Fd, Fd]).handled(Tracer::redirect_call).trap(ONTO_STREAM).remark(REDIRECTS),
        call("dup3", 292, 24, &[Fd, Fd, Hex]).handled(Tracer::redirect_call).trap(ONTO_STREAM).remark(REDIRECTS),
        call("fcntl", 72, 25, &[Fd, FcntlOp, Hex]).handled(Tracer::fcntl_call).trap(FCNTL_WITH_PID)
            .remark("Commands with a process ID are trapped. A wait for a lock is noted if it blocks."),
        call("ioctl", 16, 29, &[Fd, Hex, Hex]).handled(Tracer::on_ioctl).trap(SIMULATED_IOCTL)
            .remark("Requests about queued data and interfaces, and those that clone a file, are simulated."),
        call("flock", 73, 32, &[Fd, Int]).noted_if_it_blocks(),
        call("lseek", 8, 62, &[Fd, Long, Int]).harmless(),
        call("pipe", 22, NONE, &[NewFds]).harmless(),
        call("pipe2", 293, 59, &[NewFds, Hex]).harmless(),
        call("eventfd", 284, NONE, &[Int]).harmless(),
        call("eventfd2", 290, 19, &[Int, Hex]).harmless(),
        call("memfd_create", 319, 279, &[Text, Hex]).harmless(),
        call("memfd_secret", 447, 447, &[Hex]).harmless(),
    ]),
    ("Reading, writing and syncing", &[
        call("read", 0, 63, &[Fd, Received, Long]).handled(Tracer::read_call)
            .after(&[Tracer::apply_read_fault, Tracer::netlink_call]).paced(),
        call("readv", 19, 65, &[Fd, ReceivedParts, Int]).handled(Tracer::read_call).after(&[Tracer::apply_read_fault])
            .paced(),
        call("pread64", 17, 67, &[Fd, Received, Long, Long]).handled(Tracer::read_at_call)
            .after(&[Tracer::apply_read_fault]).paced(),
        call("preadv", 295, 69, &[Fd, ReceivedParts, Int, Long]).handled(Tracer::read_at_call)
            .after(&[Tracer::apply_read_fault]),
        call("preadv2", 327, 286, &[Fd, ReceivedParts, Int, Long, Long, Hex]).handled(Tracer::read_at_call)
            .after(&[Tracer::apply_read_fault]),
        call("write", 1, 64, &[Fd, Sent, Long]).handled(Tracer::send_call).after(&[Tracer::netlink_call]).paced()
            .trap(UNLESS_OUTPUT).remark("Writes to stdout and stderr are trapped only if the test needs to see them."),
        call("writev", 20, 66, &[Fd, SentParts, Int]).handled(Tracer::send_call).paced(),
        call("pwrite64", 18, 68, &[Fd, Sent, Long, Long]).on_files(Files::write_call).paced(),
        call("pwritev", 296, 70, &[Fd, SentParts, Int, Long]).on_files(Files::write_call),
        call("pwritev2", 328, 287, &[Fd, SentParts, Int, Long, Long, Hex]).on_files(Files::write_call),
        call("truncate", 76, 45, &[Path, Long]).on_paths(FIRST, Truncates),
        call("ftruncate", 77, 46, &[Fd, Long]).on_files(Files::resize_call),
        call("fallocate", 285, 47, &[Fd, Hex, Long, Long]).on_files(Files::resize_call),
        call("fsync", 74, 82, &[Fd]).on_files(Files::sync_call),
        call("fdatasync", 75, 83, &[Fd]).on_files(Files::sync_call),
        call("sync", 162, 81, &[]).on_files(Files::sync_call),
        call("syncfs", 306, 267, &[Fd]).on_files(Files::sync_call),
        call("msync", 26, 227, &[Hex, Long, Hex]).on_files(Files::sync_call),
        call("sync_file_range", 277, 84, &[Fd, Long, Long, Hex]).on_files(Files::write_back_call)
            .remark("Disk faults apply. It makes nothing durable, as on Linux."),
        call("sendfile", 40, 71, &[Fd, Fd, Hex, Long]).on_files(Files::transfer_call)
            .remark("Disk faults and power failures apply. A wait for a full pipe or Unix socket is noted."),
        call("splice", 275, 76, &[Fd, Hex, Fd, Hex, Long, Hex]).on_files(Files::transfer_call)
            .remark("Disk faults and power failures apply. A wait is noted unless the target is a file."),
        call("copy_file_range", 326, 285, &[Fd, Hex, Fd, Hex, Long, Hex]).on_files(Files::transfer_call),
        call("tee", 276, 77, &[Fd, Fd, Long, Hex]).noted_if_it_blocks(),
        call("vmsplice", 278, 75, &[Fd, Hex, Long, Hex]).noted_if_it_blocks(),
        call("readahead", 187, 213, &[Fd, Long, Long]).harmless(),
        call("fadvise64", 221, 223, &[Fd, Long, Long, Int]).harmless(),
        call("io_setup", 206, 0, &[Int, Hex]).harmless(),
        call("io_destroy", 207, 1, &[Hex]).harmless(),
        call("io_cancel", 210, 3, &[Hex, Hex, Hex]).harmless(),
        call("io_submit", 209, 2, &[Hex, Long, Hex]).on_files(Files::submit_call)
            .remark("The tracer carries out reads, writes and syncs of the test's files. The kernel gets the rest."),
        call("io_getevents", 208, 4, &[Hex, Long, Long, Hex, Time]).on_files(Files::events_call).remark(AIO_EVENTS),
        call("io_pgetevents", 333, 292, &[Hex, Long, Long, Hex, Time, Hex]).on_files(Files::events_call)
            .remark(AIO_EVENTS),
        call("io_uring_setup", 425, 425, &[Int, Hex])
            .refused(Tracer::on_io_uring_setup, "It fails with `ENOSYS`. If the node then fails, the error says so."),
        call("io_uring_enter", 426, 426, &[Fd, Int, Int, Hex, Hex, Long]).missing(),
        call("io_uring_register", 427, 427, &[Fd, Int, Hex, Int]).missing(),
    ]),
    ("Describing files", &[
        call("stat", 4, NONE, &[Path, Hex]).on_paths(FIRST, Describes(1)),
        call("lstat", 6, NONE, &[Path, Hex]).on_paths(FIRST_ITSELF, Describes(1)),
        call("newfstatat", 262, 79, &[Folder, Path, Hex, Hex]).on_paths(RELATIVE_FLAGS_3, Describes(2)),
        call("statx", 332, 291, &[Folder, Path, Hex, Hex, Hex]).on_paths(RELATIVE_FLAGS_2, Describes(4)),
        call("statfs", 137, 43, &[Path, Hex]).on_paths(FIRST, DescribesVolume),
        call("access", 21, NONE, &[Path, Int]).on_paths(FIRST, Other),
        call("faccessat", 269, 48, &[Folder, Path, Int]).on_paths(RELATIVE, Other),
        call("faccessat2", 439, 439, &[Folder, Path, Int, Hex]).on_paths(RELATIVE_FLAGS_3, Other),
        call("readlink", 89, NONE, &[Path, Received, Long]).on_paths(FIRST_ITSELF, ReadsLink),
        call("readlinkat", 267, 78, &[Folder, Path, Received, Long]).on_paths(RELATIVE_ITSELF, ReadsLink),
        call("fstat", 5, 80, &[Fd, Hex]).on_files(Files::descriptor_status_call),
        call("fstatfs", 138, 44, &[Fd, Hex]).on_files(Files::descriptor_status_call),
        call("getdents64", 217, 61, &[Fd, Hex, Long]).handled(Tracer::on_list),
        call("getdents", 78, NONE, &[Fd, Hex, Long])
            .noted("Unlike `getdents64`, it lists the host's processes in `/proc`."),
        call("chmod", 90, NONE, &[Path, Mode]).on_paths(FIRST, ChangesAttributes),
        call("fchmodat", 268, 53, &[Folder, Path, Mode]).on_paths(RELATIVE, ChangesAttributes),
        call("fchmodat2", 452, 452, &[Folder, Path, Mode, Hex]).on_paths(RELATIVE_FLAGS_3, ChangesAttributes),
        call("chown", 92, NONE, &[Path, Int, Int]).on_paths(FIRST, ChangesAttributes),
        call("lchown", 94, NONE, &[Path, Int, Int]).on_paths(FIRST_ITSELF, ChangesAttributes),
        call("fchownat", 260, 54, &[Folder, Path, Int, Int, Hex]).on_paths(RELATIVE_FLAGS_4, ChangesAttributes),
        call("utime", 132, NONE, &[Path, Hex]).on_paths(FIRST, ChangesAttributes),
        call("utimes", 235, NONE, &[Path, Hex]).on_paths(FIRST, ChangesAttributes),
        call("futimesat", 261, NONE, &[Folder, Path, Hex]).on_paths(RELATIVE, ChangesAttributes),
        call("utimensat", 280, 88, &[Folder, Path, Hex, Hex]).on_paths(RELATIVE_FLAGS_3, ChangesAttributes),
        call("setxattr", 188, 5, &[Path, Text, Sent, Long, Hex]).on_paths(FIRST, ChangesAttributes),
        call("lsetxattr", 189, 6, &[Path, Text, Sent, Long, Hex]).on_paths(FIRST_ITSELF, ChangesAttributes),
        call("removexattr", 197, 14, &[Path, Text]).on_paths(FIRST, ChangesAttributes),
        call("lremovexattr", 198, 15, &[Path, Text]).on_paths(FIRST_ITSELF, ChangesAttributes),
        call("fchmod", 91, 52, &[Fd, Mode]).on_paths(DESCRIPTOR, ChangesAttributes).remark(ATTRIBUTES),
        call("fchown", 93, 55, &[Fd, Int, Int]).on_paths(DESCRIPTOR, ChangesAttributes).remark(ATTRIBUTES),
        call("fsetxattr", 190, 7, &[Fd, Text, Sent, Long, Hex]).on_paths(DESCRIPTOR, ChangesAttributes)
            .remark(ATTRIBUTES),
        call("fremovexattr", 199, 16, &[Fd, Text]).on_paths(DESCRIPTOR, ChangesAttributes).remark(ATTRIBUTES),
        call("getxattr", 191, 8, &[Path, Text, Received, Long]).on_paths(FIRST, Other),
        call("lgetxattr", 192, 9, &[Path, Text, Received, Long]).on_paths(FIRST_ITSELF, Other),
        call("listxattr", 194, 11, &[Path, Received, Long]).on_paths(FIRST, Other),
        call("llistxattr", 195, 12, &[Path, Received, Long]).on_paths(FIRST_ITSELF, Other),
        call("fgetxattr", 193, 10, &[Fd, Text, Received, Long]).harmless(),
        call("flistxattr", 196, 13, &[Fd, Received, Long]).harmless(),
        call("setxattrat", 463, 463, &[Folder, Path, Hex, Text, Hex, Long]).noted(HOST_FILES),
        call("getxattrat", 464, 464, &[Folder, Path, Hex, Text, Hex, Long]).noted(HOST_FILES),
        call("listxattrat", 465, 465, &[Folder, Path, Hex, Received, Long]).noted(HOST_FILES),
        call("removexattrat", 466, 466, &[Folder, Path, Hex, Text]).noted(HOST_FILES),
        call("file_getattr", 468, 468, &[Folder, Path, Hex, Long, Hex]).noted(HOST_FILES),
        call("file_setattr", 469, 469, &[Folder, Path, Hex, Long, Hex]).noted(HOST_FILES),
        call("inotify_init", 253, NONE, &[]).harmless(),
        call("inotify_init1", 294, 26, &[Hex]).harmless(),
        call("inotify_rm_watch", 255, 28, &[Fd, Int]).harmless(),
        call("inotify_add_watch", 254, 27, &[Fd, Path, Hex]).on_paths(SECOND, Other),
        call("fanotify_init", 300, 262, &[Hex, Hex]).noted(HOST_FILES),
        call("fanotify_mark", 301, 263, &[Fd, Hex, Hex, Folder, Path]).noted(HOST_FILES),
        call("cachestat", 451, 451, &[Fd, Hex, Hex, Hex]).noted(HOST_STATE),
        call("ustat", 136, NONE, &[Hex, Hex]).noted(HOST_STATE),
    ]),
    ("Mounts", &[
        call("mount", 165, 40, &[Text, Path, Text, Hex, Hex]).noted(MOUNTS),
        call("umount2", 166, 39, &[Path, Hex]).noted(MOUNTS),
        call("pivot_root", 155, 41, &[Path, Path]).noted(MOUNTS),
        call("chroot", 161, 51, &[Path]).noted(MOUNTS),
        call("open_tree", 428, 428, &[Folder, Path, Hex]).noted(MOUNTS),
        call("open_tree_attr", 467, 467, &[Folder, Path, Hex, Hex, Long]).noted(MOUNTS),
        call("move_mount", 429, 429, &[Folder, Path, Folder, Path, Hex]).noted(MOUNTS),
        call("fsopen", 430, 430, &[Text, Hex]).noted(MOUNTS),
        call("fsconfig", 431, 431, &[Fd, Int, Text, Hex, Int]).noted(MOUNTS),
        call("fsmount", 432, 432, &[Fd, Hex, Hex]).noted(MOUNTS),
        call("fspick", 433, 433, &[Folder, Path, Hex]).noted(MOUNTS),
        call("mount_setattr", 442, 442, &[Folder, Path, Hex, Hex, Long]).noted(MOUNTS),
        call("statmount", 457, 457, &[Hex, Hex, Long, Hex]).harmless(),
        call("listmount", 458, 458, &[Hex, Hex, Long, Hex]).harmless(),
        call("sysfs", 139, NONE, &[Int, Hex, Hex]).harmless(),
        call("quotactl", 179, 60, &[Hex, Path, Int, Hex]).noted(HOST_STATE),
        call("quotactl_fd", 443, 443, &[Fd, Hex, Int, Hex]).noted(HOST_STATE),
    ]),
    ("Waiting", &[
        call("futex", 202, 98, &[Hex, FutexOp, Int, Hex, Hex, Hex]).handled(Tracer::futex).paced(),
        call("set_robust_list", 273, 99, &[Hex, Long])
            .untrapped("The tracer releases the listed locks when the thread exits."),
        call("futex_waitv", 449, 449, &[Hex, Int, Hex, Time, Clock]).missing(),
        call("futex_wake", 454, 454, &[Hex, Hex, Int, Hex]).missing(),
        call("futex_wait", 455, 455, &[Hex, Hex, Hex, Hex, Time, Clock]).missing(),
        call("futex_requeue", 456, 456, &[Hex, Hex, Int, Int]).missing(),
        call("poll", 7, NONE, &[Hex, Long, Int]).handled(Tracer::poll_call).paced(),
        call("ppoll", 271, 73, &[Hex, Long, Time, Hex, Long]).handled(Tracer::poll_call).paced(),
        call("select", 23, NONE, &[Int, Hex, Hex, Hex, Hex]).handled(Tracer::select_call).paced(),
        call("pselect6", 270, 72, &[Int, Hex, Hex, Hex, Time, Hex]).handled(Tracer::select_call).paced(),
        call("epoll_wait", 232, NONE, &[Fd, Hex, Int, Int]).handled(Tracer::epoll_call).paced(),
        call("epoll_pwait", 281, 22, &[Fd, Hex, Int, Int, Hex, Long]).handled(Tracer::epoll_call).paced(),
        call("epoll_pwait2", 441, 441, &[Fd, Hex, Int, Time, Hex, Long]).handled(Tracer::epoll_call).paced(),
        call("epoll_create", 213, NONE, &[Int]).harmless(),
        call("epoll_create1", 291, 20, &[Hex]).harmless(),
        call("epoll_ctl", 233, 21, &[Fd, Int, Fd, Hex]).harmless(),
        call("nanosleep", 35, 101, &[Time, Hex]).handled(Tracer::sleep_call).paced(),
        call("clock_nanosleep", 230, 115, &[Clock, Hex, Time, Hex]).handled(Tracer::sleep_call).paced(),
        call("sched_yield", 24, 124, &[]).handled(Tracer::on_yield).paced(),
        call("restart_syscall", 219, 128, &[]).handled(Tracer::on_restart),
    ]),
    ("Clocks, timers and randomness", &[
        call("clock_gettime", 228, 113, &[Clock, TimeOut]).handled(Tracer::clock_call)
            .after(&[Tracer::refuse_unknown_clock]),
        call("gettimeofday", 96, 169, &[Hex, Hex]).handled(Tracer::clock_call),
        call("time", 201, NONE, &[Hex]).handled(Tracer::clock_call),
        call("times", 100, 153, &[Hex]).handled(Tracer::clock_call),
        call("getrusage", 98, 165, &[Int, Hex]).handled(Tracer::clock_call),
        call("sysinfo", 99, 179, &[Hex]).handled(Tracer::clock_call),
        call("clock_getres", 229, 114, &[Clock, TimeOut]).handled(Tracer::on_clock_resolution).trap(CPU_CLOCK)
            .after(&[Tracer::refuse_unknown_clock])
            .remark("It is trapped if the clock belongs to a process or a thread."),
        call("adjtimex", 159, 171, &[Hex]).handled(Tracer::adjust_call),
        call("clock_adjtime", 305, 266, &[Clock, Hex]).handled(Tracer::adjust_call),
        call("clock_settime", 227, 112, &[Clock, Time]).fails(libc::EPERM, UNPRIVILEGED),
        call("settimeofday", 164, 170, &[Hex, Hex]).fails(libc::EPERM, UNPRIVILEGED),
        call("alarm", 37, NONE, &[Int]).handled(Tracer::alarm_call),
        call("setitimer", 38, 103, &[Int, Hex, Hex]).handled(Tracer::alarm_call),
        call("getitimer", 36, 102, &[Int, Hex]).handled(Tracer::alarm_call),
        call("timer_create", 222, 107, &[Clock, Hex, Hex]).handled(Tracer::timer_call),
        call("timer_settime", 223, 110, &[Int, Hex, Hex, Hex]).handled(Tracer::timer_call),
        call("timer_gettime", 224, 108, &[Int, Hex]).handled(Tracer::timer_call),
        call("timer_getoverrun", 225, 109, &[Int]).handled(Tracer::timer_call),
        call("timer_delete", 226, 111, &[Int]).handled(Tracer::timer_call),
        call("timerfd_create", 283, 85, &[Clock, Hex]).harmless(),
        call("timerfd_settime", 286, 86, &[Fd, Hex, Hex, Hex]).handled(Tracer::timerfd_call),
        call("timerfd_gettime", 287, 87, &[Fd, Hex]).handled(Tracer::timerfd_call),
        call("getrandom", 318, 278, &[Received, Long, Hex]).handled(Tracer::on_getrandom),
    ]),
    ("Signals", &[
        call("kill", 62, 129, &[Int, Signal]).handled(Tracer::kill_call),
        call("tkill", 200, 130, &[Int, Signal]).handled(Tracer::kill_call),
        call("tgkill", 234, 131, &[Int, Int, Signal]).handled(Tracer::kill_call),
        call("rt_sigqueueinfo", 129, 138, &[Int, Signal, Hex]).handled(Tracer::kill_call),
        call("rt_tgsigqueueinfo", 297, 240, &[Int, Int, Signal, Hex]).handled(Tracer::kill_call),
        call("pidfd_send_signal", 424, 424, &[Fd, Signal, Hex, Hex]).handled(Tracer::kill_call),
        call("pause", 34, NONE, &[]).handled(Tracer::await_signal),
        call("rt_sigsuspend", 130, 133, &[Hex, Long]).handled(Tracer::await_signal),
        call("rt_sigtimedwait", 128, 137, &[Hex, Hex, Time, Long]).handled(Tracer::await_signal_in_set),
        call("signalfd", 282, NONE, &[Fd, Hex, Long]).handled(Tracer::on_signalfd),
        call("signalfd4", 289, 74, &[Fd, Hex, Long, Hex]).handled(Tracer::on_signalfd),
        call("rt_sigaction", 13, 134, &[Signal, Hex, Hex, Long]).harmless(),
        call("rt_sigprocmask", 14, 135, &[Int, Hex, Hex, Long]).harmless(),
        call("rt_sigpending", 127, 136, &[Hex, Long]).harmless(),
        call("rt_sigreturn", 15, 139, &[]).harmless(),
        call("sigaltstack", 131, 132, &[Hex, Hex]).harmless(),
    ]),
    ("Sockets", &[
        call("socket", 41, 198, &[Domain, SocketType, Int]).handled(Tracer::socket_call).after(&[Tracer::netlink_call]),
        call("socketpair", 53, 199, &[Domain, SocketType, Int, NewFds]).harmless(),
        call("bind", 49, 200, &[Fd, Address, Int]).handled(Tracer::socket_call).after(&[Tracer::on_socket_path]),
        call("connect", 42, 203, &[Fd, Address, Int]).handled(Tracer::socket_call).after(&[Tracer::on_socket_path]),
        call("listen", 50, 201, &[Fd, Int]).handled(Tracer::socket_call),
        call("shutdown", 48, 210, &[Fd, Int]).handled(Tracer::socket_call),
        call("getsockname", 51, 204, &[Fd, Hex, Hex]).handled(Tracer::socket_call),
        call("getpeername", 52, 205, &[Fd, Hex, Hex]).handled(Tracer::socket_call),
        call("getsockopt", 55, 209, &[Fd, Int, Int, Hex, Hex]).handled(Tracer::socket_call),
        call("setsockopt", 54, 208, &[Fd, Int, Int, Sent, Int]).handled(Tracer::socket_call),
        call("accept", 43, 202, &[Fd, Hex, Hex]).handled(Tracer::read_call),
        call("accept4", 288, 242, &[Fd, Hex, Hex, Hex]).handled(Tracer::read_call),
        call("recvfrom", 45, 207, &[Fd, Received, Long, Hex, Hex, Hex]).handled(Tracer::read_call)
            .after(&[Tracer::netlink_call]).paced(),
        call("recvmsg", 47, 212, &[Fd, Hex, Hex]).handled(Tracer::read_call).after(&[Tracer::netlink_call]).paced(),
        call("recvmmsg", 299, 243, &[Fd, Hex, Int, Hex, Time]).handled(Tracer::read_call).paced(),
        call("sendto", 44, 206, &[Fd, Sent, Long, Hex, Address, Int]).handled(Tracer::send_call)
            .after(&[Tracer::netlink_call]),
        call("sendmsg", 46, 211, &[Fd, Hex, Hex]).handled(Tracer::send_call).after(&[Tracer::netlink_call]),
        call("sendmmsg", 307, 269, &[Fd, Hex, Int, Hex]).handled(Tracer::send_call),
    ]),
    ("System V IPC and message queues", &[
        call("shmget", 29, 194, &[Hex, Long, Hex]).handled(Tracer::on_ipc_get).trap(Trap::SharedHost).remark(IPC),
        call("semget", 64, 190, &[Hex, Int, Hex]).handled(Tracer::on_ipc_get).trap(Trap::SharedHost).remark(IPC),
        call("msgget", 68, 186, &[Hex, Hex]).handled(Tracer::on_ipc_get).trap(Trap::SharedHost).remark(IPC),
        call("shmat", 30, 196, &[Int, Hex, Hex]).untrapped(IPC),
        call("shmctl", 31, 195, &[Int, Int, Hex]).untrapped(IPC),
        call("semctl", 66, 191, &[Int, Int, Int, Hex]).untrapped(IPC),
        call("msgctl", 71, 187, &[Int, Int, Hex]).untrapped(IPC),
        call("shmdt", 67, 197, &[Hex]).harmless(),
        call("semop", 65, 193, &[Int, Hex, Long]).noted_if_it_blocks(),
        call("msgsnd", 69, 189, &[Int, Hex, Long, Hex]).noted_if_it_blocks(),
        call("msgrcv", 70, 188, &[Int, Hex, Long, Long, Hex]).noted_if_it_blocks(),
        call("semtimedop", 220, 192, &[Int, Hex, Long, Time])
            .noted("A timeout runs in real time. A call without a timeout is noted only if it blocks.")
            .trap(WITH_TIMEOUT),
        call("mq_open", 240, 180, &[Text, OpenFlags, Mode, Hex]).noted(QUEUES),
        call("mq_unlink", 241, 181, &[Text]).noted(QUEUES),
        call("mq_timedsend", 242, 182, &[Fd, Sent, Long, Int, Time]).noted(QUEUES),
        call("mq_timedreceive", 243, 183, &[Fd, Received, Long, Hex, Time]).noted(QUEUES),
        call("mq_notify", 244, 184, &[Fd, Hex]).noted(QUEUES),
        call("mq_getsetattr", 245, 185, &[Fd, Hex, Hex]).noted(QUEUES),
    ]),
    ("Processes and threads", &[
        call("clone", 56, 220, &[Hex, Hex, Hex, Hex, Hex]).handled(Tracer::on_clone).trap(UNUSUAL_CLONE)
            .remark("It is noted if it creates a namespace or an untraced process."),
        call("clone3", 435, 435, &[Hex, Long]).untrapped(SPAWNS),
        call("fork", 57, NONE, &[]).untrapped(SPAWNS),
        call("vfork", 58, NONE, &[]).untrapped(SPAWNS),
        call("exit", 60, 93, &[Int]).untrapped(EVENTS),
        call("exit_group", 231, 94, &[Int]).untrapped(EVENTS),
        call("execve", 59, 221, &[Path, Texts, Hex]).on_paths(FIRST, Other),
        call("execveat", 322, 281, &[Folder, Path, Texts, Hex, Hex]).on_paths(RELATIVE_FLAGS_4, Other),
        call("wait4", 61, 260, &[Int, Hex, Hex, Hex]).handled(Tracer::on_wait).paced(),
        call("waitid", 247, 95, &[Int, Int, Hex, Hex, Hex]).handled(Tracer::on_wait).paced(),
        call("getpid", 39, 172, &[]).handled(Tracer::on_own_id),
        call("gettid", 186, 178, &[]).handled(Tracer::on_own_id),
        call("getppid", 110, 173, &[]).handled(Tracer::on_own_id),
        call("set_tid_address", 218, 96, &[Hex]).handled(Tracer::on_set_tid_address),
        call("getpgrp", 111, NONE, &[]).handled(Tracer::group_call),
        call("getpgid", 121, 155, &[Int]).handled(Tracer::group_call),
        call("getsid", 124, 156, &[Int]).handled(Tracer::group_call),
        call("setpgid", 109, 154, &[Int, Int]).handled(Tracer::group_call),
        call("setsid", 112, 157, &[]).handled(Tracer::group_call),
        call("pidfd_open", 434, 434, &[Int, Hex]).handled(Tracer::on_call_with_id),
        call("prlimit64", 302, 261, &[Int, Int, Hex, Hex]).handled(Tracer::on_call_with_id),
        call("get_robust_list", 274, 100, &[Int, Hex, Hex]).handled(Tracer::on_call_with_id),
        call("process_vm_readv", 310, 270, &[Int, Hex, Long, Hex, Long, Hex]).handled(Tracer::on_call_with_id),
        call("process_vm_writev", 311, 271, &[Int, Hex, Long, Hex, Long, Hex]).handled(Tracer::on_call_with_id),
        call("getrlimit", 97, 163, &[Int, Hex]).harmless(),
        call("setrlimit", 160, 164, &[Int, Hex]).harmless(),
        call("arch_prctl", 158, NONE, &[Hex, Hex]).harmless(),
        call("set_thread_area", 205, NONE, &[Hex]).harmless(),
        call("get_thread_area", 211, NONE, &[Hex]).harmless(),
        call("modify_ldt", 154, NONE, &[Int, Hex, Long]).harmless(),
        call("uretprobe", 335, NONE, &[]).harmless(),
        call("prctl", 157, 167, &[Int, Hex, Hex, Hex, Hex])
            .noted("It is noted only if it enables the real cycle counter, installs a filter or adopts orphans.")
            .trap(UNUSUAL_PRCTL),
        call("personality", 135, 92, &[Hex])
            .noted("It is noted only if it turns address randomization on, which the seed does not control.")
            .trap(RANDOMIZES_ADDRESSES),
        call("seccomp", 317, 277, &[Int, Hex, Hex])
            .noted("A program's own filter can refuse calls before the tracer sees them."),
        call("unshare", 272, 97, &[Hex]).noted(NAMESPACES),
        call("setns", 308, 268, &[Fd, Hex]).noted(NAMESPACES),
        call("pidfd_getfd", 438, 438, &[Fd, Int, Hex]).noted("The tracer does not follow the copied file descriptor."),
        call("ptrace", 101, 117, &[Int, Int, Hex, Hex])
            .refused(Tracer::on_ptrace, "It fails with `EPERM`, and the result has a note."),
        call("kcmp", 312, 272, &[Int, Int, Int, Hex, Hex]).missing(),
    ]),
    ("Scheduling", &[
        call("getcpu", 309, 168, &[Hex, Hex, Hex]).handled(Tracer::on_getcpu),
        call("sched_getaffinity", 204, 123, &[Int, Long, Hex]).handled(Tracer::on_get_affinity),
        call("sched_setaffinity", 203, 122, &[Int, Long, Hex]).handled(Tracer::on_set_affinity)
            .remark("It has no effect."),
        call("getpriority", 140, 141, &[Int, Int]).handled(Tracer::on_call_with_id),
        call("setpriority", 141, 140, &[Int, Int, Int]).handled(Tracer::on_call_with_id),
        call("ioprio_get", 252, 31, &[Int, Int]).handled(Tracer::on_call_with_id),
        call("ioprio_set", 251, 30, &[Int, Int, Int]).handled(Tracer::on_call_with_id),
        call("sched_getparam", 143, 121, &[Int, Hex]).handled(Tracer::on_call_with_id),
        call("sched_setparam", 142, 118, &[Int, Hex]).handled(Tracer::on_call_with_id),
        call("sched_getscheduler", 145, 120, &[Int]).handled(Tracer::on_call_with_id),
        call("sched_setscheduler", 144, 119, &[Int, Int, Hex]).handled(Tracer::on_call_with_id),
        call("sched_rr_get_interval", 148, 127, &[Int, TimeOut]).handled(Tracer::on_call_with_id),
        call("sched_getattr", 315, 275, &[Int, Hex, Int, Hex]).handled(Tracer::on_call_with_id),
        call("sched_setattr", 314, 274, &[Int, Hex, Hex]).handled(Tracer::on_call_with_id),
        call("sched_get_priority_max", 146, 125, &[Int]).harmless(),
        call("sched_get_priority_min", 147, 126, &[Int]).harmless(),
        call("membarrier", 324, 283, &[Int, Hex, Int]).harmless(),
        call("rseq", 334, 293, &[Hex, Int, Hex, Hex])
            .fails(libc::ENOSYS, "It fails with `ENOSYS`, and the C library does without it."),
    ]),
    ("Memory", &[
        call("mmap", 9, 222, &[Hex, Long, Protection, MapFlags, Fd, Long]).on_files(Files::map_call)
            .trap(SHARED_AND_WRITABLE).remark("It is trapped if the mapping is shared and writable."),
        call("mprotect", 10, 226, &[Hex, Long, Protection]).on_files(Files::protect_call).trap(ALLOWS_WRITING)
            .remark(PROTECTS),
        call("pkey_mprotect", 329, 288, &[Hex, Long, Protection, Int]).on_files(Files::protect_call)
            .trap(ALLOWS_WRITING).remark(PROTECTS),
        call("mremap", 25, 216, &[Hex, Long, Long, Hex, Hex]).untrapped(REMAPS),
        call("munmap", 11, 215, &[Hex, Long]).harmless(),
        call("brk", 12, 214, &[Hex]).harmless(),
        call("madvise", 28, 233, &[Hex, Long, Int])
            .noted("It is noted only with `MADV_REMOVE`, which changes a file behind the simulated disk.")
            .trap(REMOVES_PAGES),
        call("remap_file_pages", 216, 234, &[Hex, Long, Protection, Long, Hex]).untrapped(REMAPS),
        call("userfaultfd", 323, 282, &[Hex]).noted("A thread that waits for a page waits in real time."),
        call("move_pages", 279, 239, &[Int, Long, Hex, Hex, Hex, Hex]).handled(Tracer::on_call_with_id),
        call("migrate_pages", 256, 238, &[Int, Long, Hex, Hex]).handled(Tracer::on_call_with_id),
        call("mincore", 27, 232, &[Hex, Long, Hex]).harmless(),
        call("mlock", 149, 228, &[Hex, Long]).harmless(),
        call("mlock2", 325, 284, &[Hex, Long, Hex]).harmless(),
        call("munlock", 150, 229, &[Hex, Long]).harmless(),
        call("mlockall", 151, 230, &[Hex]).harmless(),
        call("munlockall", 152, 231, &[]).harmless(),
        call("mseal", 462, 462, &[Hex, Long, Hex]).harmless(),
        call("map_shadow_stack", 453, 453, &[Hex, Long, Hex]).harmless(),
        call("pkey_alloc", 330, 289, &[Hex, Hex]).harmless(),
        call("pkey_free", 331, 290, &[Int]).harmless(),
        call("mbind", 237, 235, &[Hex, Long, Int, Hex, Long, Hex]).harmless(),
        call("set_mempolicy", 238, 237, &[Int, Hex, Long]).harmless(),
        call("get_mempolicy", 239, 236, &[Hex, Hex, Long, Hex, Hex]).harmless(),
        call("set_mempolicy_home_node", 450, 450, &[Hex, Long, Long, Hex]).harmless(),
        call("process_madvise", 440, 440, &[Fd, Hex, Long, Int, Hex]).harmless(),
        call("process_mrelease", 448, 448, &[Fd, Hex]).harmless(),
    ]),
    ("Users and privileges", &[
        call("getuid", 102, 174, &[]).harmless(),
        call("geteuid", 107, 175, &[]).harmless(),
        call("getgid", 104, 176, &[]).harmless(),
        call("getegid", 108, 177, &[]).harmless(),
        call("getresuid", 118, 148, &[Hex, Hex, Hex]).harmless(),
        call("getresgid", 120, 150, &[Hex, Hex, Hex]).harmless(),
        call("getgroups", 115, 158, &[Int, Hex]).harmless(),
        call("setuid", 105, 146, &[Int]).harmless(),
        call("setgid", 106, 144, &[Int]).harmless(),
        call("setreuid", 113, 145, &[Int, Int]).harmless(),
        call("setregid", 114, 143, &[Int, Int]).harmless(),
        call("setresuid", 117, 147, &[Int, Int, Int]).harmless(),
        call("setresgid", 119, 149, &[Int, Int, Int]).harmless(),
        call("setfsuid", 122, 151, &[Int]).harmless(),
        call("setfsgid", 123, 152, &[Int]).harmless(),
        call("setgroups", 116, 159, &[Int, Hex]).harmless(),
        call("capget", 125, 90, &[Hex, Hex]).handled(Tracer::capability_call),
        call("capset", 126, 91, &[Hex, Hex]).handled(Tracer::capability_call),
        call("landlock_create_ruleset", 444, 444, &[Hex, Long, Hex]).harmless(),
        call("landlock_add_rule", 445, 445, &[Fd, Int, Hex, Hex]).harmless(),
        call("landlock_restrict_self", 446, 446, &[Fd, Hex]).harmless(),
        call("lsm_get_self_attr", 459, 459, &[Int, Hex, Hex, Hex]).harmless(),
        call("lsm_set_self_attr", 460, 460, &[Int, Hex, Long, Hex]).harmless(),
        call("lsm_list_modules", 461, 461, &[Hex, Hex, Hex]).harmless(),
        call("add_key", 248, 217, &[Text, Text, Hex, Long, Int]).noted(HOST_STATE),
        call("request_key", 249, 218, &[Text, Text, Text, Int]).noted(HOST_STATE),
        call("keyctl", 250, 219, &[Int, Hex, Hex, Hex, Hex]).noted(HOST_STATE),
    ]),
    ("The machine", &[
        call("uname", 63, 160, &[Hex]).handled(Tracer::on_uname),
        call("sethostname", 170, 161, &[Sent, Long]).fails(libc::EPERM, UNPRIVILEGED),
        call("perf_event_open", 298, 241, &[Hex, Int, Int, Fd, Hex]).missing(),
        call("setdomainname", 171, 162, &[Sent, Long]).noted(HOST_STATE),
        call("syslog", 103, 116, &[Int, Hex, Int]).noted(HOST_STATE),
        call("acct", 163, 89, &[Path]).noted(HOST_STATE),
        call("swapon", 167, 224, &[Path, Hex]).noted(HOST_STATE),
        call("swapoff", 168, 225, &[Path]).noted(HOST_STATE),
        call("reboot", 169, 142, &[Hex, Hex, Hex, Hex]).noted(HOST_STATE),
        call("kexec_load", 246, 104, &[Hex, Long, Hex, Hex]).noted(HOST_STATE),
        call("kexec_file_load", 320, 294, &[Fd, Fd, Long, Text, Hex]).noted(HOST_STATE),
        call("init_module", 175, 105, &[Hex, Long, Text]).noted(HOST_STATE),
        call("finit_module", 313, 273, &[Fd, Text, Hex]).noted(HOST_STATE),
        call("delete_module", 176, 106, &[Text, Hex]).noted(HOST_STATE),
        call("bpf", 321, 280, &[Int, Hex, Int]).noted(HOST_STATE),
        call("iopl", 172, NONE, &[Int]).noted(HOST_STATE),
        call("ioperm", 173, NONE, &[Long, Long, Int]).noted(HOST_STATE),
        call("vhangup", 153, 58, &[]).noted(HOST_STATE),
        call("uselib", 134, NONE, &[Path]).noted(HOST_FILES),
        call("_sysctl", 156, NONE, &[Hex]).fails(libc::ENOSYS, OBSOLETE),
        call("afs_syscall", 183, NONE, &[]).fails(libc::ENOSYS, OBSOLETE),
        call("create_module", 174, NONE, &[]).fails(libc::ENOSYS, OBSOLETE),
        call("epoll_ctl_old", 214, NONE, &[]).fails(libc::ENOSYS, OBSOLETE),
        call("epoll_wait_old", 215, NONE, &[]).fails(libc::ENOSYS, OBSOLETE),
        call("get_kernel_syms", 177, NONE, &[]).fails(libc::ENOSYS, OBSOLETE),
        call("getpmsg", 181, NONE, &[]).fails(libc::ENOSYS, OBSOLETE),
        call("lookup_dcookie", 212, 18, &[]).fails(libc::ENOSYS, OBSOLETE),
        call("nfsservctl", 180, 42, &[]).fails(libc::ENOSYS, OBSOLETE),
        call("putpmsg", 182, NONE, &[]).fails(libc::ENOSYS, OBSOLETE),
        call("query_module", 178, NONE, &[]).fails(libc::ENOSYS, OBSOLETE),
        call("security", 185, NONE, &[]).fails(libc::ENOSYS, OBSOLETE),
        call("tuxcall", 184, NONE, &[]).fails(libc::ENOSYS, OBSOLETE),
        call("vserver", 236, NONE, &[]).fails(libc::ENOSYS, OBSOLETE),
    ]),
];
