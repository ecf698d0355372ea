//! Describes the system calls that take paths: which arguments are paths, and what the call does to them.

use super::registers::{Call, calls};

/// A path among the arguments of a system call.
#[derive(Debug, Clone, Copy)]
pub(super) struct PathArgument {
    pub(super) index: usize,
    /// Whether the previous argument is the file descriptor of the folder to which the path is relative.
    pub(super) has_folder: bool,
    pub(super) link: Link,
}

/// How a call treats a symbolic link at the end of a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Link {
    Followed,
    Kept,
    /// The link is followed unless the argument with this index has `AT_SYMLINK_NOFOLLOW`.
    FollowedUnless(usize),
    /// The link is followed if the argument with this index has `AT_SYMLINK_FOLLOW`.
    FollowedIf(usize),
    /// The path is the target of a new link, so the call does not look it up at all.
    Target,
    /// The call has no path at this index, and concerns the file descriptor before it.
    NoPath,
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
    /// The call creates its second path as a hard link to its first.
    Links,
    Removes,
    /// The call renames its first path to its second.
    Renames,
    /// The call sets the file's length to its second argument.
    Truncates,
    /// The call changes the file's mode, owner, times or extended attributes.
    ChangesAttributes,
    /// The call changes nothing.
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

const fn plain(index: usize, link: Link) -> PathArgument {
    PathArgument { index, has_folder: false, link }
}

const fn relative(index: usize, link: Link) -> PathArgument {
    PathArgument { index, has_folder: true, link }
}

const FIRST: &[PathArgument] = &[plain(0, Link::Followed)];
const FIRST_ITSELF: &[PathArgument] = &[plain(0, Link::Kept)];
const DESCRIPTOR: &[PathArgument] = &[relative(1, Link::NoPath)];
const SECOND: &[PathArgument] = &[plain(1, Link::Followed)];
const BOTH: &[PathArgument] = &[plain(0, Link::Kept), plain(1, Link::Kept)];
const RELATIVE: &[PathArgument] = &[relative(1, Link::Followed)];
const RELATIVE_ITSELF: &[PathArgument] = &[relative(1, Link::Kept)];
const RELATIVE_FLAGS_2: &[PathArgument] = &[relative(1, Link::FollowedUnless(2))];
const RELATIVE_FLAGS_3: &[PathArgument] = &[relative(1, Link::FollowedUnless(3))];
const RELATIVE_FLAGS_4: &[PathArgument] = &[relative(1, Link::FollowedUnless(4))];
const BOTH_RELATIVE: &[PathArgument] = &[relative(1, Link::Kept), relative(3, Link::Kept)];
const LINKED_AND_RELATIVE: &[PathArgument] = &[relative(1, Link::FollowedIf(4)), relative(3, Link::Kept)];
const TARGET_AND_SECOND: &[PathArgument] = &[plain(0, Link::Target), plain(1, Link::Kept)];
const TARGET_AND_RELATIVE: &[PathArgument] = &[plain(0, Link::Target), relative(2, Link::Kept)];

/// The number of `fchmodat2` on all architectures.
const FCHMODAT2: i64 = 452;

/// Returns the paths and the effect of a system call, or `None` if it takes no path.
pub(super) const fn of(call: i64) -> Option<(&'static [PathArgument], Effect)> {
    Some(match call {
        calls::SYS_open => (FIRST, Effect::Opens(OpenFlags::Argument(1))),
        calls::SYS_creat => (FIRST, Effect::Opens(OpenFlags::Implied)),
        libc::SYS_openat => (RELATIVE, Effect::Opens(OpenFlags::Argument(2))),
        libc::SYS_openat2 => (RELATIVE, Effect::Opens(OpenFlags::Pointer(2))),
        calls::SYS_stat => (FIRST, Effect::Describes(1)),
        calls::SYS_lstat => (FIRST_ITSELF, Effect::Describes(1)),
        libc::SYS_newfstatat => (RELATIVE_FLAGS_3, Effect::Describes(2)),
        libc::SYS_statx => (RELATIVE_FLAGS_2, Effect::Describes(4)),
        libc::SYS_statfs => (FIRST, Effect::DescribesVolume),
        calls::SYS_readlink => (FIRST_ITSELF, Effect::ReadsLink),
        libc::SYS_readlinkat => (RELATIVE_ITSELF, Effect::ReadsLink),
        calls::SYS_mkdir | calls::SYS_mknod => (FIRST_ITSELF, Effect::Creates),
        libc::SYS_mkdirat | libc::SYS_mknodat => (RELATIVE_ITSELF, Effect::Creates),
        calls::SYS_link => (BOTH, Effect::Links),
        libc::SYS_linkat => (LINKED_AND_RELATIVE, Effect::Links),
        calls::SYS_symlink => (TARGET_AND_SECOND, Effect::Creates),
        libc::SYS_symlinkat => (TARGET_AND_RELATIVE, Effect::Creates),
        calls::SYS_unlink | calls::SYS_rmdir => (FIRST_ITSELF, Effect::Removes),
        libc::SYS_unlinkat => (RELATIVE_ITSELF, Effect::Removes),
        calls::SYS_rename => (BOTH, Effect::Renames),
        calls::SYS_renameat | libc::SYS_renameat2 => (BOTH_RELATIVE, Effect::Renames),
        libc::SYS_truncate => (FIRST, Effect::Truncates),
        calls::SYS_chmod
        | calls::SYS_chown
        | calls::SYS_utime
        | calls::SYS_utimes
        | libc::SYS_setxattr
        | libc::SYS_removexattr => (FIRST, Effect::ChangesAttributes),
        calls::SYS_lchown | libc::SYS_lsetxattr | libc::SYS_lremovexattr => (FIRST_ITSELF, Effect::ChangesAttributes),
        libc::SYS_fchmodat | calls::SYS_futimesat => (RELATIVE, Effect::ChangesAttributes),
        FCHMODAT2 | libc::SYS_utimensat => (RELATIVE_FLAGS_3, Effect::ChangesAttributes),
        libc::SYS_fchmod | libc::SYS_fchown | libc::SYS_fsetxattr | libc::SYS_fremovexattr => {
            (DESCRIPTOR, Effect::ChangesAttributes)
        }
        libc::SYS_fchownat => (RELATIVE_FLAGS_4, Effect::ChangesAttributes),
        calls::SYS_access | libc::SYS_chdir | libc::SYS_execve | libc::SYS_getxattr | libc::SYS_listxattr => {
            (FIRST, Effect::Other)
        }
        libc::SYS_lgetxattr | libc::SYS_llistxattr => (FIRST_ITSELF, Effect::Other),
        libc::SYS_faccessat => (RELATIVE, Effect::Other),
        libc::SYS_faccessat2 => (RELATIVE_FLAGS_3, Effect::Other),
        libc::SYS_execveat => (RELATIVE_FLAGS_4, Effect::Other),
        libc::SYS_inotify_add_watch => (SECOND, Effect::Other),
        _ => return None,
    })
}

/// Returns the flags of a call that renames.
pub(super) const fn rename_flags(call: &Call) -> u32 {
    if call.number == libc::SYS_renameat2 { call.arguments[4] as u32 } else { 0 }
}
