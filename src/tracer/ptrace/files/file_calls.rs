//! The work that remains to be done when a system call on files returns.

use std::fs::Metadata;
use std::path::PathBuf;

use super::aio_layout::Submission;
use super::disk::{AdmittedWrite, Sync};
use super::sandbox::HostChange;
use super::unsynced_contents::Before;
use super::unsynced_folders::NameChange;
use crate::kernel::space::Allocation;

/// A system call on files that is running in the kernel.
#[derive(Default)]
pub(super) struct FileCall {
    /// The program's own arguments, if the tracer has changed them.
    pub(super) original: Option<[u64; 6]>,
    pub(super) follow_up: Option<FollowUp>,
    /// The changes to metadata that are recorded if the call succeeds.
    pub(super) touches: Vec<(Subject, Touch)>,
}

/// A private file whose metadata a call changes.
pub(super) enum Subject {
    /// The file that has this private path after the call. A file without a name is reached by the link in `/proc`.
    Path(PathBuf, Option<PathBuf>),
    /// The file that had this status before the call.
    Known(Box<Metadata>),
    /// The file whose descriptor the call returns.
    Opened,
}

/// A change to the metadata of a file. Each one sets the change time.
pub(super) enum Touch {
    Create,
    /// A file of the host gets a private name.
    Import,
    /// A folder gains or loses an entry.
    Entries,
    /// The contents change. The second field is the former length.
    Contents(Allocation, u64),
    /// The program sets these times.
    Times {
        access: bool,
        modification: bool,
    },
    /// The file's names or other attributes change.
    Status,
}

/// The action that the tracer takes when a [`FileCall`] returns.
pub(super) enum FollowUp {
    /// Remove the generated file that the call has opened.
    Remove(PathBuf),
    /// Correct the status of a private file, which the call has written to `buffer`. `link` leads to the file
    /// through `/proc`.
    DescribeFile { private: PathBuf, link: Option<PathBuf>, buffer: StatusBuffer },
    /// Correct the `struct statfs` at `buffer`. `kind` is the type of the file system, unless it is the host's.
    DescribeVolume { buffer: u64, kind: Option<u64> },
    /// Report that the node has changed these files of the host.
    ReportLeaks(Vec<Leak>),
    /// Report that the node has changed its copy of this file, which was in the host's `/tmp` before the run.
    ReportInherited(PathBuf),
    /// Record a change that a power failure can undo.
    RecordName(NameChange),
    /// Finish a call that writes or syncs.
    Disk(DiskCall),
}

impl FollowUp {
    /// Returns whether the action is taken even if the call fails.
    pub(super) const fn runs_after_failure(&self) -> bool {
        matches!(self, Self::Remove(_) | Self::Disk(_))
    }
}

/// The address at which a call stores the status of a file, by the structure that is stored.
#[derive(Clone, Copy)]
pub(super) enum StatusBuffer {
    Stat(u64),
    Statx(u64),
}

/// A system call that writes or syncs.
pub(super) struct DiskCall {
    pub(super) work: DiskWork,
    /// Whether the thread is held until the disk of its node stops stalling.
    pub(super) stalls: bool,
}

/// The work that a [`DiskCall`] leaves to the tracer.
pub(super) enum DiskWork {
    /// Record the bytes that the call has written.
    Write(AdmittedWrite),
    /// Record a change to the length or the blocks of a file, if it has been prepared.
    Reshape(Option<Before>),
    /// Let these syncs take effect when the thread returns.
    Sync(Vec<Sync>),
    /// Carry out the requests that `io_submit` has accepted.
    Submit(Submission),
}

/// A file of the host that a call changes.
pub(super) struct Leak {
    pub(super) path: PathBuf,
    /// Whether the call creates the file or opens it, or `None` if it does neither.
    pub(super) change: Option<HostChange>,
}
