//! Carries out the renames and hard links that lead from the run's files to the host's, or the other way.
//!
//! The kernel refuses such a call with `EXDEV` if the run has an overlay, so the tracer works on the folder that holds
//! the overlay's files. The overlay does not notice that, so each file passes through a name that is used only once.
//!
//! The run's files are removed in the end. A file of the user that a node moves there is therefore only *borrowed*: the
//! node gets a copy, and [`return_borrowed`](crate::folders::return_borrowed) puts the original back.

use std::collections::HashMap;
use std::fs::{self, DirBuilder, File, Metadata};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;

use super::{OWNER_ONLY, Sandbox, exists};
use crate::folders::{self, BorrowedFile, MEMORY, SYSTEM, TMP};

/// The place of a file.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Place<'a> {
    /// A private path.
    Private(&'a Path),
    /// An absolute path on the host.
    Host(&'a Path),
}

/// A call that gives a file another name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Crossing {
    Link,
    Rename(RenameFlags),
}

/// A change that a run has made to a file of the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HostChange {
    Created,
    OpenedForWriting,
}

/// A name that is used only once, through which a file passes between the run and the host.
struct StagedName {
    /// The path as the overlay sees it.
    in_overlay: PathBuf,
    /// The path of the same file as the host sees it.
    on_host: PathBuf,
}

impl StagedName {
    /// Moves the file `host` through this name to `target` in the overlay. If that fails, the file is put back.
    fn rename_in(&self, host: &Path, target: &Path, flags: RenameFlags) -> io::Result<()> {
        fs::rename(host, &self.on_host)?;
        let renamed = rename(&self.in_overlay, target, flags);
        if renamed.is_err() {
            // The program must get the first error, even if this rename fails too.
            fs::rename(&self.on_host, host).ok();
        }
        renamed
    }
}

/// Identifies a file. The time of its creation tells it from a later file with the same inode number.
type Identity = (u64, u64, Option<SystemTime>);

fn identity(status: &Metadata) -> Identity {
    (status.dev(), status.ino(), status.created().ok())
}

/// The host's files that a run has borrowed, changed or linked.
pub(super) struct HostFiles {
    borrowed_folder: PathBuf,
    borrowed_count: usize,
    /// The run's first change to each file.
    changed: HashMap<Identity, HostChange>,
    /// The host's path of each file that also has a private name.
    linked: HashMap<Identity, PathBuf>,
}

impl HostFiles {
    pub(super) fn new(borrowed_folder: PathBuf) -> Self {
        Self { borrowed_folder, borrowed_count: 0, changed: HashMap::new(), linked: HashMap::new() }
    }

    /// Returns whether the run has created a file, or a folder and everything in it.
    fn is_created(&self, path: &Path) -> bool {
        let Ok(status) = fs::symlink_metadata(path) else { return false };
        if self.changed.get(&identity(&status)) != Some(&HostChange::Created) {
            return false;
        }
        if !status.is_dir() {
            return true;
        }
        let Ok(mut entries) = fs::read_dir(path) else { return false };
        entries.all(|entry| entry.is_ok_and(|entry| self.is_created(&entry.path())))
    }

    /// Moves a file of the user to the borrowed files, and returns its new path.
    fn borrow_file(&mut self, host: &Path) -> io::Result<PathBuf> {
        if self.borrowed_count == 0 {
            DirBuilder::new().mode(OWNER_ONLY).create(&self.borrowed_folder)?;
        }
        // The link comes first, so that no borrowed file is ever without its origin.
        let BorrowedFile { path, origin_link } = folders::borrowed_file(&self.borrowed_folder, self.borrowed_count);
        symlink(host, origin_link)?;
        self.borrowed_count += 1;
        fs::rename(host, &path)?;
        Ok(path)
    }

    /// Copies a borrowed file or folder that belongs at `origin`.
    fn copy_tree(&mut self, from: &Path, to: &Path, origin: &Path) -> io::Result<()> {
        let status = fs::symlink_metadata(from)?;
        if !status.is_dir() {
            return self.copy_or_link(from, to, origin, &status);
        }

        fs::create_dir(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            self.copy_tree(&from.join(&name), &to.join(&name), &origin.join(&name))?;
        }
        // An ordinary user may not be allowed to keep the owner, so a failure is ignored.
        lchown(to, Some(status.uid()), Some(status.gid())).ok();
        fs::set_permissions(to, status.permissions())
    }

    /// Copies a borrowed file that belongs at `origin`. A file that a program may have open for writing gets a hard
    /// link instead, and so does a file that cannot be copied.
    fn copy_or_link(&mut self, from: &Path, to: &Path, origin: &Path, status: &Metadata) -> io::Result<()> {
        let may_be_open = self.changed.contains_key(&identity(status));
        if !may_be_open {
            let copied = copy_with_owner(from, to, status);
            if copied.is_ok() {
                return Ok(());
            }
        }

        // Fall back to a hard link. A failed copy may have left a file in its place.
        fs::remove_file(to).ok();
        self.linked.insert(identity(status), origin.to_owned());
        fs::hard_link(from, to)
    }
}

/// Copies a file. Root also tries to keep the owner in `status`, because a program may have switched to that user.
fn copy_with_owner(from: &Path, to: &Path, status: &Metadata) -> io::Result<()> {
    copy_file(from, to)?;
    if rustix::process::geteuid().is_root() {
        lchown(to, Some(status.uid()), Some(status.gid())).ok();
    }
    Ok(())
}

/// Copies a symbolic link, or a regular file with its permissions and its modification time.
pub(super) fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let status = fs::symlink_metadata(from)?;
    if status.is_symlink() {
        return symlink(fs::read_link(from)?, to);
    }
    if !status.is_file() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let mut original = File::open(from)?;
    let mut copy = File::create_new(to)?;
    io::copy(&mut original, &mut copy)?;
    copy.set_modified(status.modified()?)?;
    copy.set_permissions(status.permissions())
}

fn rename(from: &Path, to: &Path, flags: RenameFlags) -> io::Result<()> {
    Ok(renameat_with(CWD, from, CWD, to, flags)?)
}

impl Sandbox {
    /// Records that the run has created a file of the host, or has opened one for writing.
    pub(crate) fn record_host_change(&mut self, path: &Path, change: HostChange) {
        if let Ok(status) = fs::symlink_metadata(path) {
            self.host_files.changed.entry(identity(&status)).or_insert(change);
        }
    }

    /// Returns the host's path of a private file that is a hard link to a file of the host.
    pub(crate) fn linked_host_path(&self, private: &Path) -> Option<PathBuf> {
        if self.host_files.linked.is_empty() {
            return None;
        }
        let status = fs::symlink_metadata(self.tree.join(private)).ok()?;
        self.host_files.linked.get(&identity(&status)).cloned()
    }

    /// Records that a linked file is about to lose its last name on the host.
    pub(crate) fn forget_link(&mut self, path: &Path) {
        if let Ok(status) = fs::symlink_metadata(path) {
            self.host_files.linked.remove(&identity(&status));
        }
    }

    /// Returns whether the tracer has to carry out a call from one place to another, in place of the kernel.
    pub(crate) fn must_cross(&self, from: Place<'_>, to: Place<'_>) -> bool {
        if !self.is_crossing(from, to) {
            return false;
        }

        // The kernel reports a missing file itself.
        match from {
            Place::Private(private) => exists(&self.for_tracer(private)),
            Place::Host(path) => exists(path),
        }
    }

    /// Returns whether the sandbox separates two places between which a program may move files.
    fn is_crossing(&self, from: Place<'_>, to: Place<'_>) -> bool {
        match (from, to) {
            (Place::Private(_), Place::Private(_)) => false,
            // Programs reach an exposed path through a separate mount of the host's `/tmp`.
            (Place::Host(from), Place::Host(to)) => self.is_exposed(from) != self.is_exposed(to),
            (Place::Private(private), Place::Host(_)) | (Place::Host(_), Place::Private(private)) => {
                // The kernel refuses to leave a node's `/dev/shm`, as it does on the host.
                if self.has_namespaces() && private.starts_with(MEMORY) {
                    return false;
                }
                // A file crosses by way of the tracer's folder, so that folder and those above it cannot cross.
                let contains_tracer_files = Path::new(SYSTEM).starts_with(private);
                !contains_tracer_files
            }
        }
    }

    /// Returns whether a file of the host is on the file system of `/tmp`, whereas the run's files are not.
    pub(crate) fn is_stored_apart_from(&self, host: &Path) -> bool {
        let host_device = device(host.parent().unwrap_or(host));
        let tmp_device = device(TMP.as_ref());
        let run_device = device(&self.tree);
        host_device == tmp_device && tmp_device != run_device
    }

    /// Carries out a call for which [`Sandbox::must_cross`] holds. Returns whether it has borrowed a file of the user.
    ///
    /// # Errors
    ///
    /// Fails with the error that the program's call should have. Nothing has changed in that case.
    pub(crate) fn cross(&mut self, call: Crossing, from: Place<'_>, to: Place<'_>) -> io::Result<bool> {
        use Crossing::{Link, Rename};
        use Place::{Host, Private};

        let mut has_borrowed = false;
        match (call, from, to) {
            // Only a rename that moves a file of the host into the run can borrow it.
            (Rename(flags), Host(host), Private(private)) => has_borrowed = self.move_in(host, private, flags)?,
            (Rename(flags), Private(private), Host(host)) if flags.contains(RenameFlags::EXCHANGE) => {
                has_borrowed = self.move_in(host, private, flags)?;
            }

            (Rename(flags), Private(private), Host(host)) => self.move_out(private, host, flags)?,
            (Rename(flags), Host(from), Host(to)) => rename(from, to, flags)?,
            (Link, Host(host), Private(private)) => self.link_in(host, private)?,
            (Link, Private(private), Host(host)) => self.link_out(private, host)?,
            (Link, Host(from), Host(to)) => fs::hard_link(from, to)?,
            (_, Private(_), Private(_)) => unreachable!("the kernel renames within the run's files"),
        }
        Ok(has_borrowed)
    }

    /// Returns a new name for a file on its way to or from `host`. Fails if `host` is on another file system.
    fn stage(&mut self, host: &Path) -> io::Result<StagedName> {
        let host_device = fs::metadata(host.parent().unwrap_or(host))?.dev();
        if host_device != device(&self.tree).unwrap_or_default() {
            return Err(Errno::XDEV.into());
        }
        let name = self.new_system_path();
        Ok(StagedName { in_overlay: self.for_tracer(&name), on_host: self.tree.join(&name) })
    }

    /// Gives a file of the host a private name too.
    fn link_in(&mut self, host: &Path, private: &Path) -> io::Result<()> {
        let staged = self.stage(host)?;
        fs::hard_link(host, &staged.on_host)?;
        let status = fs::symlink_metadata(host)?;
        // A later change through the private name has to be reported as a change to the host's file.
        self.host_files.linked.insert(identity(&status), host.to_owned());

        let renamed = rename(&staged.in_overlay, &self.for_tracer(private), RenameFlags::NOREPLACE);
        if renamed.is_err() {
            // The program must get the error of the rename, even if the cleanup fails too.
            fs::remove_file(&staged.in_overlay).ok();
        }
        renamed
    }

    /// Gives a private file a name on the host too.
    fn link_out(&mut self, private: &Path, host: &Path) -> io::Result<()> {
        let staged = self.stage(host)?;
        fs::hard_link(self.for_tracer(private), &staged.in_overlay)?;
        let linked = fs::hard_link(&staged.on_host, host);
        // The staged name is removed even if the link has failed.
        fs::remove_file(&staged.in_overlay)?;
        linked?;
        self.record_host_change(host, HostChange::Created);
        Ok(())
    }

    /// Moves a file of the host to a private path, or exchanges the two. Returns whether the file was borrowed.
    fn move_in(&mut self, host: &Path, private: &Path, flags: RenameFlags) -> io::Result<bool> {
        let staged = self.stage(host)?;
        let target = self.for_tracer(private);
        // The run's files are deleted when it ends, so a file of the user must stay outside them.
        let is_borrowed = !self.host_files.is_created(host);
        if is_borrowed {
            self.borrow_in(host, &staged, &target, flags)?;
        } else {
            staged.rename_in(host, &target, flags)?;
        }

        if flags.contains(RenameFlags::EXCHANGE) {
            // The staged name now holds the file that was private.
            fs::rename(&staged.on_host, host)?;
            self.record_host_change(host, HostChange::Created);
        }
        Ok(is_borrowed)
    }

    /// Moves a private file to the host. If that fails, the file is put back.
    fn move_out(&mut self, private: &Path, host: &Path, flags: RenameFlags) -> io::Result<()> {
        let staged = self.stage(host)?;
        let source = self.for_tracer(private);
        fs::rename(&source, &staged.in_overlay)?;
        if let Err(error) = rename(&staged.on_host, host, flags) {
            // The program must get the first error, even if this rename fails too.
            fs::rename(&staged.in_overlay, &source).ok();
            return Err(error);
        }
        self.record_host_change(host, HostChange::Created);
        Ok(())
    }

    /// Sets the user's file `host` aside until the run ends, and renames a copy of it to `target` in the overlay. If
    /// that fails, the file is put back.
    fn borrow_in(&mut self, host: &Path, staged: &StagedName, target: &Path, flags: RenameFlags) -> io::Result<()> {
        let original = self.host_files.borrow_file(host)?;
        let copied = self.host_files.copy_tree(&original, &staged.on_host, host);
        let renamed = copied.and_then(|()| rename(&staged.in_overlay, target, flags));
        if renamed.is_err() {
            // If this fails too, the file stays borrowed, and is put back when the run ends.
            fs::rename(&original, host).ok();
        }
        renamed
    }
}

fn device(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|status| status.dev())
}
