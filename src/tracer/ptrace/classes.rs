//! Classifies every system call by how the tracer handles it. Unlisted calls fail with `ENOSYS`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::registers::CALLS;

/// The reason why a system call is or is not trapped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// The call may block, or creates something that other calls block on.
    Waits,
    /// The call reads or sets a clock or a timer.
    Time,
    /// The call returns random bytes, or may read them from a device.
    Random,
    /// The call takes or returns PIDs or TIDs.
    Pids,
    /// The call opens, describes, lists, resizes or names a file.
    Files,
    /// The call would use the host's files or System V IPC objects. It is trapped only on a system without namespaces.
    Shared,
    /// The call concerns a part of the machine that is simulated, such as the CPUs or the network.
    Machine,
    /// The call may block in the kernel, but is not trapped because it rarely blocks for long.
    Untrapped,
    /// The call writes or syncs. It is trapped, except for `write` to stdout unless power failures are simulated.
    Disk,
    /// The call needs no emulation, or is observed through ptrace events, like the calls that create or end a process.
    Harmless,
    /// The call fails with `ENOSYS`. Programs then do without it or fall back to a call that the tracer supports.
    Missing,
}

/// The system calls in each class, across all architectures.
#[rustfmt::skip]
const CLASSES: [(Class, &str); 11] = [
    (Class::Waits, "\
        futex read readv recvfrom recvmsg accept accept4 epoll_wait epoll_pwait epoll_pwait2 poll ppoll select \
        pselect6 nanosleep clock_nanosleep sched_yield wait4 waitid pause rt_sigsuspend rt_sigtimedwait \
        restart_syscall signalfd signalfd4 connect listen fsync fdatasync recvmmsg"),
    (Class::Time, "\
        clock_gettime gettimeofday time times getrusage sysinfo clock_settime settimeofday adjtimex \
        clock_adjtime alarm setitimer getitimer timer_create timer_settime timer_gettime timer_getoverrun \
        timer_delete timerfd_settime timerfd_gettime"),
    (Class::Random, "\
        getrandom pread64 preadv preadv2"),
    (Class::Pids, "\
        getpid gettid getppid getpgrp getpgid getsid setpgid setsid set_tid_address kill tkill tgkill \
        rt_sigqueueinfo rt_tgsigqueueinfo pidfd_send_signal pidfd_open prlimit64 fcntl getpriority setpriority \
        ioprio_get ioprio_set sched_getparam sched_setparam sched_getscheduler sched_setscheduler \
        sched_rr_get_interval sched_getattr sched_setattr process_vm_readv process_vm_writev get_robust_list \
        move_pages migrate_pages capget capset"),
    (Class::Files, "\
        open openat openat2 stat lstat newfstatat statx access faccessat faccessat2 readlink readlinkat fstat statfs \
        fstatfs getdents64 creat mkdir mkdirat mknod mknodat link linkat symlink symlinkat unlink unlinkat rmdir \
        rename renameat renameat2 truncate ftruncate fallocate"),
    (Class::Shared, "\
        execve execveat getcwd chdir chmod fchmodat fchmodat2 chown lchown fchownat utime utimes futimesat utimensat \
        setxattr lsetxattr getxattr lgetxattr listxattr llistxattr removexattr lremovexattr inotify_add_watch shmget \
        semget msgget"),
    (Class::Machine, "\
        getcpu sched_getaffinity sched_setaffinity ptrace io_uring_setup socket bind getsockname getpeername \
        getsockopt setsockopt sendto sendmsg sendmmsg shutdown uname sethostname"),
    (Class::Untrapped, "\
        sendfile splice tee vmsplice copy_file_range flock sync_file_range msgsnd msgrcv semop semtimedop \
        mq_timedsend mq_timedreceive io_getevents io_pgetevents"),
    (Class::Disk, "\
        write writev pwrite64 pwritev pwritev2 sync syncfs msync"),
    (Class::Missing, "\
        rseq futex_waitv futex_wake futex_wait futex_requeue io_uring_enter io_uring_register perf_event_open \
        kcmp"),
    (Class::Harmless, "\
        close lseek mmap mprotect munmap brk rt_sigaction rt_sigprocmask rt_sigreturn ioctl pipe mremap mincore \
        madvise shmat shmctl dup dup2 socketpair clone fork vfork exit semctl shmdt msgctl getdents fchdir fchmod \
        fchown umask getrlimit getuid syslog getgid setuid setgid geteuid getegid setreuid setregid getgroups \
        setgroups setresuid getresuid setresgid getresgid setfsuid setfsgid rt_sigpending sigaltstack uselib \
        personality ustat sysfs sched_get_priority_max sched_get_priority_min mlock munlock mlockall munlockall \
        vhangup modify_ldt pivot_root _sysctl prctl arch_prctl setrlimit chroot acct mount umount2 swapon swapoff \
        reboot setdomainname iopl ioperm create_module init_module delete_module get_kernel_syms query_module \
        quotactl nfsservctl getpmsg putpmsg afs_syscall tuxcall security readahead fsetxattr fgetxattr flistxattr \
        fremovexattr set_thread_area io_setup io_destroy io_submit io_cancel get_thread_area lookup_dcookie \
        epoll_create epoll_ctl_old epoll_wait_old remap_file_pages fadvise64 clock_getres exit_group epoll_ctl \
        vserver mbind set_mempolicy get_mempolicy mq_open mq_unlink mq_notify mq_getsetattr kexec_load add_key \
        request_key keyctl inotify_init inotify_rm_watch unshare set_robust_list timerfd_create eventfd eventfd2 \
        epoll_create1 dup3 pipe2 inotify_init1 fanotify_init fanotify_mark name_to_handle_at open_by_handle_at setns \
        finit_module seccomp memfd_create kexec_file_load bpf userfaultfd membarrier mlock2 pkey_mprotect pkey_alloc \
        pkey_free open_tree move_mount fsopen fsconfig fsmount fspick clone3 close_range pidfd_getfd process_madvise \
        mount_setattr quotactl_fd landlock_create_ruleset landlock_add_rule landlock_restrict_self memfd_secret \
        process_mrelease set_mempolicy_home_node cachestat map_shadow_stack statmount listmount lsm_get_self_attr \
        lsm_set_self_attr lsm_list_modules mseal setxattrat getxattrat listxattrat removexattrat open_tree_attr \
        file_getattr file_setattr uretprobe"),
];

/// The number of the first call in `UNIFIED_CALLS`. From this number onward, all architectures use the same numbers.
const FIRST_UNIFIED: usize = 424;
#[rustfmt::skip]
const UNIFIED_CALLS: &str = "\
    pidfd_send_signal io_uring_setup io_uring_enter io_uring_register open_tree move_mount fsopen fsconfig fsmount \
    fspick pidfd_open clone3 close_range openat2 pidfd_getfd faccessat2 process_madvise epoll_pwait2 mount_setattr \
    quotactl_fd landlock_create_ruleset landlock_add_rule landlock_restrict_self memfd_secret process_mrelease \
    futex_waitv set_mempolicy_home_node cachestat fchmodat2 map_shadow_stack futex_wake futex_wait futex_requeue \
    statmount listmount lsm_get_self_attr lsm_set_self_attr lsm_list_modules mseal setxattrat getxattrat listxattrat \
    removexattrat open_tree_attr file_getattr file_setattr";

/// The names of this architecture's system calls, keyed by number.
static NAMES: LazyLock<BTreeMap<i64, &str>> = LazyLock::new(|| {
    let newer = (FIRST_UNIFIED..).zip(UNIFIED_CALLS.split(' '));
    let all = (0..).zip(CALLS.split(' ')).chain(newer).filter(|(_, name)| *name != "-");
    all.map(|(number, name)| (i64::try_from(number).expect("system call numbers are small"), name)).collect()
});

/// Returns the name of a system call, or a description with its number if it is unknown.
pub(super) fn name(call: i64) -> String {
    NAMES.get(&call).map_or_else(|| format!("system call {call}"), |name| (*name).to_owned())
}

/// Returns the class of each of this architecture's system calls, keyed by number.
pub(super) fn all() -> BTreeMap<i64, Class> {
    let classes: BTreeMap<_, _> =
        CLASSES.iter().flat_map(|(class, names)| names.split(' ').map(|name| (name, *class))).collect();
    NAMES.iter().filter_map(|(number, name)| Some((*number, *classes.get(name)?))).collect()
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::*;

    /// Parses definitions of the form `#define __NR_read 0` or `pub const __NR_read: u32 = 0;`.
    fn defined(text: &str) -> BTreeMap<i64, String> {
        let call = |line: &str| {
            let (_, definition) = line.split_once("__NR_")?;
            let (name, number) = definition.split_once([':', ' '])?;
            let number = number.trim_start_matches(" u32 = ").trim_end_matches(';').trim().parse().ok()?;
            Some((number, name.to_owned()))
        };
        text.lines().filter_map(call).collect()
    }

    /// Returns the candidate headers for this architecture: the system's own, and the Rust bindings in `linux-raw-sys`.
    fn headers() -> Vec<PathBuf> {
        let arch = std::env::consts::ARCH;
        let mut headers = vec![PathBuf::from(format!("/usr/include/{arch}-linux-gnu/asm/unistd_64.h"))];
        let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
        let home = home.or_else(|| Some(Path::new(&std::env::var_os("HOME")?).join(".cargo")));
        let folders = |folder: PathBuf| folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
        for source in home.into_iter().flat_map(|home| folders(home.join("registry/src"))).flat_map(folders) {
            if source.file_name().is_some_and(|name| name.to_string_lossy().starts_with("linux-raw-sys-")) {
                headers.push(source.join("src").join(arch).join("general.rs"));
            }
        }
        headers
    }

    #[test]
    fn every_system_call_in_the_newest_headers_has_a_class() {
        let found = headers().into_iter().filter_map(|path| std::fs::read_to_string(path).ok());
        let newest = found.map(|text| defined(&text)).max_by_key(|calls| calls.keys().next_back().copied());
        let Some(newest) = newest.filter(|newest| !newest.is_empty()) else {
            crate::skip::skip("the classes of system calls", "kernel-headers");
            return;
        };
        let classes = all();
        let undecided: Vec<_> = newest.iter().filter(|(number, _)| !classes.contains_key(number)).collect();
        assert!(undecided.is_empty(), "src/tracer/ptrace/classes.rs has no class for {undecided:?}");
        let misnamed: Vec<_> = newest.iter().filter(|(number, called)| name(**number) != **called).collect();
        assert!(misnamed.is_empty(), "the headers name these system calls differently: {misnamed:?}");
    }

    #[test]
    fn no_call_has_two_classes() {
        let mut names: Vec<_> = CLASSES.iter().flat_map(|(_, names)| names.split(' ')).collect();
        names.sort_unstable();
        let twice: Vec<_> = names.windows(2).filter(|pair| pair[0] == pair[1]).collect();
        assert!(twice.is_empty(), "{twice:?}");
    }
}
