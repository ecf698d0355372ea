//! The terms in which the table of system calls describes a call's paths, and what the call does to them.

use std::path::PathBuf;

use crate::ptrace::host::registers::Call;

/// A path among the arguments of a system call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PathArgument {
    pub(crate) index: usize,
    /// Whether the previous argument is the file descriptor of the folder to which the path is relative.
    pub(super) has_folder: bool,
    pub(crate) link: Link,
}

impl PathArgument {
    /// Returns the file descriptor of the folder to which the path is relative, or `AT_FDCWD`.
    pub(crate) const fn folder_fd(self, call: &Call) -> i32 {
        if self.has_folder { call.arguments[self.index - 1] as i32 } else { libc::AT_FDCWD }
    }
}

/// How a call treats a symbolic link at the end of a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Link {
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
pub(crate) enum Effect {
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
pub(crate) enum OpenFlags {
    Argument(usize),
    /// The argument with this index points to the flags.
    Pointer(usize),
    /// The flags are those of `creat`.
    Implied,
}

/// The substitute for a path.
pub(crate) enum Replacement {
    /// The file does not exist.
    Missing,
    Path(PathBuf),
    /// The file is opened with these contents.
    Contents(String),
    /// The file is a symbolic link with this target.
    Link(PathBuf),
}

const fn plain(index: usize, link: Link) -> PathArgument {
    PathArgument { index, has_folder: false, link }
}

const fn relative(index: usize, link: Link) -> PathArgument {
    PathArgument { index, has_folder: true, link }
}

pub(crate) const FIRST: &[PathArgument] = &[plain(0, Link::Followed)];
pub(crate) const FIRST_ITSELF: &[PathArgument] = &[plain(0, Link::Kept)];
pub(crate) const DESCRIPTOR: &[PathArgument] = &[relative(1, Link::NoPath)];
pub(crate) const SECOND: &[PathArgument] = &[plain(1, Link::Followed)];
pub(crate) const BOTH: &[PathArgument] = &[plain(0, Link::Kept), plain(1, Link::Kept)];
pub(crate) const RELATIVE: &[PathArgument] = &[relative(1, Link::Followed)];
pub(crate) const RELATIVE_ITSELF: &[PathArgument] = &[relative(1, Link::Kept)];
pub(crate) const RELATIVE_FLAGS_2: &[PathArgument] = &[relative(1, Link::FollowedUnless(2))];
pub(crate) const RELATIVE_FLAGS_3: &[PathArgument] = &[relative(1, Link::FollowedUnless(3))];
pub(crate) const RELATIVE_FLAGS_4: &[PathArgument] = &[relative(1, Link::FollowedUnless(4))];
pub(crate) const BOTH_RELATIVE: &[PathArgument] = &[relative(1, Link::Kept), relative(3, Link::Kept)];
pub(crate) const LINKED_AND_RELATIVE: &[PathArgument] = &[relative(1, Link::FollowedIf(4)), relative(3, Link::Kept)];
pub(crate) const TARGET_AND_SECOND: &[PathArgument] = &[plain(0, Link::Target), plain(1, Link::Kept)];
pub(crate) const TARGET_AND_RELATIVE: &[PathArgument] = &[plain(0, Link::Target), relative(2, Link::Kept)];

/// Returns the flags of a call that renames.
pub(super) const fn rename_flags(call: &Call) -> u32 {
    let [_, _, _, _, flags, _] = call.arguments;
    if call.number == libc::SYS_renameat2 { flags as u32 } else { 0 }
}
