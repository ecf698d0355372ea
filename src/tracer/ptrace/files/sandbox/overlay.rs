//! Works around the limits of the overlay on `/tmp`, so that every change that works on the host works in a run.
//!
//! The overlay copies a file of the host, and the folders above it, when a program first changes that file. It cannot
//! rename a folder of the host (`EXDEV`). In a user namespace, it also cannot copy a *foreign* file, which has another
//! owner or group than the user's own (`EOVERFLOW`). The tracer does the copying where it can. Otherwise it *exposes*
//! the path: from then on, all calls at or below that path go to the host's `/tmp`.
//!
//! Two limits remain. A process that has a folder of the host open, or works in it, sees an empty folder after a node
//! has renamed it. An ordinary user's node cannot rename such a folder if it has already changed the folder, and the
//! folder has a foreign subfolder.

use std::ffi::OsStr;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::Access;
use rustix::process::{getegid, geteuid};

use super::crossings::copy_file;
use super::{Sandbox, exists};
use crate::folders::{SYSTEM, TMP};
use crate::ptrace::host::system::{HOST_TMP, Namespaces};

/// The kind of change that a call makes, in addition to changing the folder that contains its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// The call only creates or removes the name.
    Name,
    /// The call changes the file's contents or attributes.
    File,
    /// The call moves the file.
    Move,
}

/// Returns the path at which an ordinary user's programs can reach the host's `/tmp`.
pub(super) fn host_tmp() -> &'static Path {
    OsStr::from_bytes(HOST_TMP.to_bytes()).as_ref()
}

/// Creates the folder for [`host_tmp`]. Its parent cannot be listed, so that a program that clears `/tmp` does not
/// find the host's files there.
pub(super) fn create_mount_point(tree: &Path) -> io::Result<()> {
    let point = tree.join(host_tmp().strip_prefix(TMP).expect("the folder is in the overlay"));
    fs::create_dir_all(&point)?;
    fs::set_permissions(point.parent().expect("the folder has a parent"), Permissions::from_mode(libc::S_IXUSR))
}

impl Sandbox {
    /// Returns whether any path is exposed.
    pub(crate) fn has_exposed(&self) -> bool {
        !self.exposed.is_empty()
    }

    /// Returns whether an absolute path is exposed.
    pub(super) fn is_exposed(&self, path: &Path) -> bool {
        self.has_exposed() && (path.starts_with(host_tmp()) || path.ancestors().any(|it| self.exposed.contains(it)))
    }

    /// Returns the path to pass to the kernel so that a call that starts in `folder` arrives at the `resolved` path.
    /// Returns `None` if the program's own path is right, because the call neither enters nor leaves the exposed files.
    pub(crate) fn detour(&self, folder: &Path, resolved: &Path) -> Option<PathBuf> {
        let starts_exposed = folder.starts_with(host_tmp());
        let ends_exposed = self.is_exposed(resolved);
        if starts_exposed == ends_exposed {
            return None;
        }

        if ends_exposed {
            let below_tmp = resolved.strip_prefix(TMP).ok()?;
            Some(host_tmp().join(below_tmp))
        } else {
            // The absolute path leads out of the mount of the host's `/tmp`.
            Some(resolved.to_owned())
        }
    }

    /// Returns the path under which programs know an exposed file that the kernel names `real`.
    pub(crate) fn visible_if_exposed(real: &Path) -> Option<PathBuf> {
        Some(Path::new(TMP).join(real.strip_prefix(host_tmp()).ok()?).components().collect())
    }

    /// Works around the overlay's limits before a call changes a private path.
    ///
    /// The overlay cannot rename a folder of the host, or copy a foreign file (one with another owner or group). The
    /// tracer makes the copy itself if it can. Otherwise it exposes the path, so that all later calls on it go to the
    /// host's `/tmp`.
    ///
    /// # Errors
    ///
    /// Fails if a folder cannot be made movable.
    pub(crate) fn allow_change(&mut self, private: &Path, need: Need) -> io::Result<()> {
        // Only a path that the overlay shares with the host's `/tmp` can be hard to change.
        if !self.is_shared_with_host(private) {
            return Ok(());
        }

        // The overlay would have to copy the folders above the path, so the outermost foreign one is exposed.
        if let Some(folder) = self.outermost_foreign_folder(private) {
            self.expose(folder);
            return Ok(());
        }

        match (need, self.foreign_status(private)) {
            (Need::File | Need::Move, Some(status)) => self.allow_foreign_change(private, &status, need),
            (Need::Move, None) if Path::new(TMP).join(private).is_dir() => self.make_movable(private)?,
            (Need::Name, _) | (_, None) => {}
        }
        Ok(())
    }

    /// Returns whether the run has an overlay, and the first component of a path exists in the host's `/tmp` too.
    fn is_shared_with_host(&self, private: &Path) -> bool {
        let Some(top_entry) = private.iter().next() else { return false };
        self.has_namespaces() && exists(&Path::new(TMP).join(top_entry))
    }

    /// Returns the outermost of the folders above a path that have another owner or group.
    fn outermost_foreign_folder<'a>(&self, private: &'a Path) -> Option<&'a Path> {
        let folders = private.ancestors().skip(1).filter(|folder| !folder.as_os_str().is_empty());
        folders.filter(|folder| self.foreign_status(folder).is_some()).last()
    }

    /// Prepares a change to a file of another owner or group, which the overlay cannot copy from the host.
    ///
    /// The tracer makes the copy instead, if the user may change the file. A folder, or a file that cannot be copied,
    /// is exposed: all later calls on it go to the host's `/tmp`.
    fn allow_foreign_change(&mut self, private: &Path, status: &Metadata, need: Need) {
        if status.is_dir() {
            self.expose(private);
            return;
        }

        // Moving a file needs no permission on the file itself.
        let is_allowed = need == Need::Move
            || status.uid() == geteuid().as_raw()
            || rustix::fs::access(Path::new(TMP).join(private), Access::WRITE_OK).is_ok();
        if !is_allowed {
            return;
        }
        let copied = self.copy_up(private);
        if copied.is_err() {
            self.expose(private);
        }
    }

    fn expose(&mut self, private: &Path) {
        self.exposed.insert(Path::new(TMP).join(private));
    }

    /// Returns the status of a file if it is foreign, which means that it has another owner or group than the user. In
    /// a user namespace, the overlay cannot copy such a file from the host.
    ///
    /// Returns `None` for any other file, if the run already has its own copy, or if there is no user namespace.
    fn foreign_status(&self, private: &Path) -> Option<Metadata> {
        if !self.namespaces.as_ref().is_some_and(Namespaces::is_unprivileged) || self.is_written(private) {
            return None;
        }
        let status = fs::symlink_metadata(self.for_tracer(private)).ok()?;
        let belongs_to_user = status.uid() == geteuid().as_raw() && status.gid() == getegid().as_raw();
        if belongs_to_user { None } else { Some(status) }
    }

    /// Replaces a foreign file with a copy that belongs to the user.
    fn copy_up(&mut self, private: &Path) -> io::Result<()> {
        let staged = self.new_system_path();
        let [file, staged] = [private, &staged].map(|path| self.for_tracer(path));
        copy_file(&file, &staged)?;
        fs::rename(staged, file)
    }

    /// Replaces a folder that the host has too with a copy that the overlay can rename. A folder that cannot be
    /// emptied is exposed instead, unless that would hide changes of the run.
    fn make_movable(&mut self, private: &Path) -> io::Result<()> {
        // The path may be a link, or the run may have removed or replaced the folder.
        let is_folder = fs::symlink_metadata(self.for_tracer(private)).is_ok_and(|status| status.is_dir());
        if !is_folder {
            return Ok(());
        }
        // The copy is made in the tracer's folder, which cannot be moved into itself.
        let contains_tracer_files = Path::new(SYSTEM).starts_with(private);
        if contains_tracer_files {
            return Ok(());
        }

        if self.can_empty(private) {
            self.recreate_in_overlay(private)
        } else if self.is_written(private) {
            Err(io::Error::other("the test has changed it, and it contains files of another user or group"))
        } else {
            self.expose(private);
            Ok(())
        }
    }

    /// Moves a folder's contents away and back, which leaves a folder that exists only in the overlay.
    fn recreate_in_overlay(&mut self, private: &Path) -> io::Result<()> {
        let staged = self.new_system_path();
        match self.move_tree(private, &staged) {
            Ok(()) => fs::rename(self.for_tracer(&staged), self.for_tracer(private)),
            // Nothing has moved, and the program's own call will fail for the same reason.
            Err(_) if !exists(&self.for_tracer(&staged)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns whether [`Sandbox::move_tree`] can move everything out of a folder.
    fn can_empty(&self, folder: &Path) -> bool {
        let Ok(mut entries) = fs::read_dir(self.for_tracer(folder)) else { return false };
        entries.all(|entry| entry.is_ok_and(|entry| self.can_move_out(folder, &entry)))
    }

    /// Returns whether [`Sandbox::move_tree`] can move one entry out of a folder.
    fn can_move_out(&self, folder: &Path, entry: &fs::DirEntry) -> bool {
        let private = folder.join(entry.file_name());
        let foreign_status = self.foreign_status(&private);
        // An exposed entry lives in the host's `/tmp`, where a move within the overlay would leave it behind.
        if self.is_exposed(&Path::new(TMP).join(&private)) {
            return false;
        }
        match foreign_status {
            // A foreign entry has to be copied, which works only for a readable file or a link.
            Some(status) if status.is_file() => rustix::fs::access(entry.path(), Access::READ_OK).is_ok(),
            Some(status) => status.is_symlink(),
            None => match entry.file_type() {
                Ok(kind) if kind.is_dir() => self.can_empty(&private),
                Ok(_) => true,
                Err(_) => false,
            },
        }
    }

    /// Renames a file or folder within the overlay, one entry at a time where that is necessary.
    fn move_tree(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        if self.foreign_status(from).is_some() {
            self.copy_up(from)?;
        }
        let [source, target] = [from, to].map(|path| self.for_tracer(path));
        let status = fs::symlink_metadata(&source)?;
        // Moving a folder, or anything out of it, needs the permission to write to it.
        let is_read_only = status.is_dir() && status.mode() & libc::S_IWUSR == 0;
        match fs::rename(&source, &target) {
            Err(_) if is_read_only => {
                fs::set_permissions(&source, Permissions::from_mode(status.mode() | libc::S_IWUSR))?;
                self.move_entries(from, to, status.mode())
            }
            // The overlay cannot rename a folder that the host has too.
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => self.move_entries(from, to, status.mode()),
            result => result,
        }
    }

    /// Moves the entries of the folder `from` to the new folder `to`, which gets `mode`, and removes `from`.
    fn move_entries(&mut self, from: &Path, to: &Path, mode: u32) -> io::Result<()> {
        let [source, target] = [from, to].map(|path| self.for_tracer(path));
        fs::create_dir(&target)?;
        for entry in fs::read_dir(&source)?.collect::<io::Result<Vec<_>>>()? {
            self.move_tree(&from.join(entry.file_name()), &to.join(entry.file_name()))?;
        }
        fs::remove_dir(source)?;

        // The outermost folder stays writable, because `recreate_in_overlay` still has to move it back.
        let is_outermost = to.parent() == Some(SYSTEM.as_ref());
        let mode = if is_outermost { mode | libc::S_IWUSR } else { mode };
        fs::set_permissions(target, Permissions::from_mode(mode))
    }
}
