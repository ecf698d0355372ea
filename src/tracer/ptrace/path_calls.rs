//! Describes the system calls that take paths: which arguments are paths, and what the call does to them.

use super::registers::calls;

/// A path among the arguments of a system call.
#[derive(Debug, Clone, Copy)]
pub(super) struct PathArgument {
    pub(super) index: usize,
    /// Whether the previous argument is the file descriptor of the folder to which the path is relative.
    pub(super) has_folder: bool,
}

/// The effect of a call on its last path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// The call opens the file, with these flags.
    Opens(OpenFlags),
    /// The call writes a `struct stat` or `struct statx` to the buffer in the argument with this index.
    Describes(usize),
    /// The call describes the file system.
    DescribesVolume,
    ReadsLink,
    Creates,
    Removes,
    /// The call renames its first path to its second.
    Renames,
    /// The call sets the file's length to its second argument.
    Truncates,
    /// The call changes neither names nor contents.
    Other,
}

/// The place of the flags with which a call opens a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OpenFlags {
    Argument(usize),
    /// The argument with this index points to the flags.
    Pointer(usize),
    /// The flags are those of `creat`.
    Implied,
}

const fn plain(index: usize) -> PathArgument {
    PathArgument { index, has_folder: false }
}

const fn relative(index: usize) -> PathArgument {
    PathArgument { index, has_folder: true }
}

const FIRST: &[PathArgument] = &[plain(0)];
const SECOND: &[PathArgument] = &[plain(1)];
const BOTH: &[PathArgument] = &[plain(0), plain(1)];
const RELATIVE: &[PathArgument] = &[relative(1)];
const BOTH_RELATIVE: &[PathArgument] = &[relative(1), relative(3)];
const TARGET_AND_RELATIVE: &[PathArgument] = &[plain(0), relative(2)];

/// The number of `fchmodat2` on all architectures.
const FCHMODAT2: i64 = 452;

/// Returns the paths and the effect of a system call, or `None` if it takes no path.
pub(super) const fn of(call: i64) -> Option<(&'static [PathArgument], Effect)> {
    Some(match call {
        calls::SYS_open => (FIRST, Effect::Opens(OpenFlags::Argument(1))),
        calls::SYS_creat => (FIRST, Effect::Opens(OpenFlags::Implied)),
        libc::SYS_openat => (RELATIVE, Effect::Opens(OpenFlags::Argument(2))),
        libc::SYS_openat2 => (RELATIVE, Effect::Opens(OpenFlags::Pointer(2))),
        calls::SYS_stat | calls::SYS_lstat => (FIRST, Effect::Describes(1)),
        libc::SYS_newfstatat => (RELATIVE, Effect::Describes(2)),
        libc::SYS_statx => (RELATIVE, Effect::Describes(4)),
        libc::SYS_statfs => (FIRST, Effect::DescribesVolume),
        calls::SYS_readlink => (FIRST, Effect::ReadsLink),
        libc::SYS_readlinkat => (RELATIVE, Effect::ReadsLink),
        calls::SYS_mkdir | calls::SYS_mknod => (FIRST, Effect::Creates),
        libc::SYS_mkdirat | libc::SYS_mknodat => (RELATIVE, Effect::Creates),
        calls::SYS_link | calls::SYS_symlink => (BOTH, Effect::Creates),
        libc::SYS_linkat => (BOTH_RELATIVE, Effect::Creates),
        libc::SYS_symlinkat => (TARGET_AND_RELATIVE, Effect::Creates),
        calls::SYS_unlink | calls::SYS_rmdir => (FIRST, Effect::Removes),
        libc::SYS_unlinkat => (RELATIVE, Effect::Removes),
        calls::SYS_rename => (BOTH, Effect::Renames),
        calls::SYS_renameat | libc::SYS_renameat2 => (BOTH_RELATIVE, Effect::Renames),
        libc::SYS_truncate => (FIRST, Effect::Truncates),
        calls::SYS_access
        | calls::SYS_chmod
        | calls::SYS_chown
        | calls::SYS_lchown
        | calls::SYS_utime
        | calls::SYS_utimes
        | libc::SYS_chdir
        | libc::SYS_execve
        | libc::SYS_setxattr
        | libc::SYS_lsetxattr
        | libc::SYS_getxattr
        | libc::SYS_lgetxattr
        | libc::SYS_listxattr
        | libc::SYS_llistxattr
        | libc::SYS_removexattr
        | libc::SYS_lremovexattr => (FIRST, Effect::Other),
        libc::SYS_faccessat
        | libc::SYS_faccessat2
        | libc::SYS_fchmodat
        | FCHMODAT2
        | libc::SYS_fchownat
        | calls::SYS_futimesat
        | libc::SYS_utimensat
        | libc::SYS_execveat => (RELATIVE, Effect::Other),
        libc::SYS_inotify_add_watch => (SECOND, Effect::Other),
        _ => return None,
    })
}
