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
use crate::ptrace::system::{HOST_TMP, Namespaces};

/// The kind of change that a call makes, in addition to changing the folder that contains its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::ptrace) enum Need {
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
    fs::set_permissions(point.parent().expect("the folder has a parent"), Permissions::from_mode(0o100))
}

impl Sandbox {
    /// Returns whether any path is exposed.
    pub(in crate::ptrace) fn has_exposed(&self) -> bool {
        !self.exposed.is_empty()
    }

    /// Returns whether an absolute path is exposed.
    pub(super) fn is_exposed(&self, path: &Path) -> bool {
        self.has_exposed() && (path.starts_with(host_tmp()) || path.ancestors().any(|it| self.exposed.contains(it)))
    }

    /// Returns the path to pass to the kernel so that a call that starts in `folder` arrives at the `resolved` path.
    /// Returns `None` if the program's own path is right, because the call neither enters nor leaves the exposed files.
    pub(in crate::ptrace) fn detour(&self, folder: &Path, resolved: &Path) -> Option<PathBuf> {
        match (folder.starts_with(host_tmp()), self.is_exposed(resolved)) {
            (false, true) => Some(host_tmp().join(resolved.strip_prefix(TMP).ok()?)),
            (true, false) => Some(resolved.to_owned()),
            (false, false) | (true, true) => None,
        }
    }

    /// Returns the path under which programs know an exposed file that the kernel names `real`.
    pub(in crate::ptrace) fn visible_if_exposed(real: &Path) -> Option<PathBuf> {
        Some(Path::new(TMP).join(real.strip_prefix(host_tmp()).ok()?).components().collect())
    }

    /// Makes it possible to change a private path. Afterward, the path may be exposed instead.
    ///
    /// # Errors
    ///
    /// Fails if a folder cannot be made movable.
    pub(in crate::ptrace) fn allow_change(&mut self, private: &Path, need: Need) -> io::Result<()> {
        let is_on_host = |first: &OsStr| exists(&Path::new(TMP).join(first));
        if !self.has_namespaces() || !private.iter().next().is_some_and(is_on_host) {
            return Ok(());
        }
        let folders = private.ancestors().skip(1).filter(|folder| !folder.as_os_str().is_empty());
        if let Some(folder) = folders.filter(|folder| self.foreign(folder).is_some()).last() {
            self.expose(folder);
            return Ok(());
        }
        match self.foreign(private) {
            _ if need == Need::Name => {}
            Some(found) if found.is_dir() => self.expose(private),
            Some(found) => {
                let may_write = || rustix::fs::access(Path::new(TMP).join(private), Access::WRITE_OK).is_ok();
                let is_allowed = need == Need::Move || found.uid() == geteuid().as_raw() || may_write();
                if is_allowed && self.copy_up(private).is_err() {
                    self.expose(private);
                }
            }
            None if need == Need::Move && Path::new(TMP).join(private).is_dir() => self.make_movable(private)?,
            None => {}
        }
        Ok(())
    }

    fn expose(&mut self, private: &Path) {
        self.exposed.insert(Path::new(TMP).join(private));
    }

    /// Returns the status of a file that the overlay would have to copy, but cannot.
    fn foreign(&self, private: &Path) -> Option<Metadata> {
        if !self.namespaces.as_ref().is_some_and(Namespaces::is_unprivileged) || self.is_written(private) {
            return None;
        }
        let found = fs::symlink_metadata(self.for_tracer(private)).ok()?;
        (found.uid() != geteuid().as_raw() || found.gid() != getegid().as_raw()).then_some(found)
    }

    /// Replaces a foreign file with a copy that belongs to the user.
    fn copy_up(&mut self, private: &Path) -> io::Result<()> {
        let staged = self.new_system_path();
        let [file, staged] = [private, &staged].map(|path| self.for_tracer(path));
        copy_file(&file, &staged)?;
        fs::rename(staged, file)
    }

    /// Replaces a folder that the host has too with a copy that the overlay can rename.
    fn make_movable(&mut self, private: &Path) -> io::Result<()> {
        let is_folder = fs::symlink_metadata(self.for_tracer(private)).is_ok_and(|found| found.is_dir());
        if !is_folder || Path::new(SYSTEM).starts_with(private) {
            return Ok(());
        }
        if !self.can_empty(private) {
            if self.is_written(private) {
                return Err(io::Error::other(
                    "the test has changed it, and it contains files of another user or group",
                ));
            }
            self.expose(private);
            return Ok(());
        }
        let staged = self.new_system_path();
        match self.move_tree(private, &staged) {
            // The program's own call will fail for the same reason.
            Err(_) if !exists(&self.for_tracer(&staged)) => Ok(()),
            moved => moved.and_then(|()| fs::rename(self.for_tracer(&staged), self.for_tracer(private))),
        }
    }

    /// Returns whether [`Sandbox::move_tree`] can move everything out of a folder.
    fn can_empty(&self, folder: &Path) -> bool {
        let can_move = |entry: io::Result<fs::DirEntry>| {
            let Ok(entry) = entry else { return false };
            let private = folder.join(entry.file_name());
            match self.foreign(&private) {
                _ if self.is_exposed(&Path::new(TMP).join(&private)) => false,
                Some(found) if found.is_file() => rustix::fs::access(entry.path(), Access::READ_OK).is_ok(),
                Some(found) => found.is_symlink(),
                None => entry.file_type().is_ok_and(|kind| !kind.is_dir() || self.can_empty(&private)),
            }
        };
        fs::read_dir(self.for_tracer(folder)).is_ok_and(|mut entries| entries.all(can_move))
    }

    /// Renames a file or folder within the overlay, one entry at a time where that is necessary.
    fn move_tree(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        if self.foreign(from).is_some() {
            self.copy_up(from)?;
        }
        let [source, target] = [from, to].map(|path| self.for_tracer(path));
        let found = fs::symlink_metadata(&source)?;
        // Moving a folder, or anything out of it, needs the permission to write to it.
        let is_read_only = found.is_dir() && found.mode() & 0o200 == 0;
        match fs::rename(&source, &target) {
            Err(error) if is_read_only || error.kind() == io::ErrorKind::CrossesDevices => {}
            renamed => return renamed,
        }
        if is_read_only {
            fs::set_permissions(&source, Permissions::from_mode(found.mode() | 0o200))?;
        }
        fs::create_dir(&target)?;
        for entry in fs::read_dir(&source)?.collect::<io::Result<Vec<_>>>()? {
            self.move_tree(&from.join(entry.file_name()), &to.join(entry.file_name()))?;
        }
        fs::remove_dir(source)?;
        // The caller still has to move the outermost folder, which is the only one directly in `SYSTEM`.
        let needed = if to.parent() == Some(SYSTEM.as_ref()) { 0o200 } else { 0 };
        fs::set_permissions(target, Permissions::from_mode(found.mode() | needed))
    }
}
