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

use super::{Sandbox, exists};
use crate::folders::{self, MEMORY, SYSTEM, TMP};

/// The place of a file.
#[derive(Debug, Clone, Copy)]
pub(in crate::ptrace) enum Place<'a> {
    /// A private path.
    Private(&'a Path),
    /// An absolute path on the host.
    Host(&'a Path),
}

/// A call that gives a file another name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::ptrace) enum Crossing {
    Link,
    Rename(RenameFlags),
}

/// Identifies a file. The time of its creation tells it from a later file with the same inode number.
type Identity = (u64, u64, Option<SystemTime>);

fn identity(found: &Metadata) -> Identity {
    (found.dev(), found.ino(), found.created().ok())
}

/// The host's files that a run has borrowed, changed or linked.
pub(super) struct HostFiles {
    /// The folder for borrowed files, and their number.
    borrowed: (PathBuf, usize),
    /// The files that the run has opened for writing or created, and whether it has created them.
    changed: HashMap<Identity, bool>,
    /// The host's path of each file that also has a private name.
    linked: HashMap<Identity, PathBuf>,
}

impl HostFiles {
    pub(super) fn new(borrowed: PathBuf) -> Self {
        Self { borrowed: (borrowed, 0), changed: HashMap::new(), linked: HashMap::new() }
    }

    /// Returns whether the run has created a file, or a folder and everything in it.
    fn is_created(&self, path: &Path) -> bool {
        let Ok(found) = fs::symlink_metadata(path) else { return false };
        let is_created = |entry: io::Result<fs::DirEntry>| entry.is_ok_and(|entry| self.is_created(&entry.path()));
        self.changed.get(&identity(&found)) == Some(&true)
            && (!found.is_dir() || fs::read_dir(path).is_ok_and(|mut entries| entries.all(is_created)))
    }

    /// Copies a borrowed file or folder that belongs at `origin`. A file that a program may have open for writing gets
    /// a hard link instead, and so does a file that cannot be copied.
    fn copy_tree(&mut self, from: &Path, to: &Path, origin: &Path) -> io::Result<()> {
        let found = fs::symlink_metadata(from)?;
        if found.is_dir() {
            fs::create_dir(to)?;
            for entry in fs::read_dir(from)? {
                let name = entry?.file_name();
                self.copy_tree(&from.join(&name), &to.join(&name), &origin.join(&name))?;
            }
            lchown(to, Some(found.uid()), Some(found.gid())).ok();
            return fs::set_permissions(to, found.permissions());
        }
        if !self.changed.contains_key(&identity(&found)) && copy_file(from, to).is_ok() {
            // Only root may do this, and only root's programs may have switched to that user.
            if rustix::process::geteuid().is_root() {
                lchown(to, Some(found.uid()), Some(found.gid())).ok();
            }
            return Ok(());
        }
        fs::remove_file(to).ok();
        self.linked.insert(identity(&found), origin.to_owned());
        fs::hard_link(from, to)
    }
}

/// Copies a symbolic link, or a regular file with its permissions and its modification time.
pub(super) fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let found = fs::symlink_metadata(from)?;
    if found.is_symlink() {
        return symlink(fs::read_link(from)?, to);
    }
    if !found.is_file() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let (mut original, mut copy) = (File::open(from)?, File::create_new(to)?);
    io::copy(&mut original, &mut copy)?;
    copy.set_modified(found.modified()?)?;
    copy.set_permissions(found.permissions())
}

fn rename(from: &Path, to: &Path, flags: RenameFlags) -> io::Result<()> {
    Ok(renameat_with(CWD, from, CWD, to, flags)?)
}

impl Sandbox {
    /// Records that the run has created a file of the host, or has opened one for writing.
    pub(in crate::ptrace) fn record_host_change(&mut self, path: &Path, is_new: bool) {
        if let Ok(found) = fs::symlink_metadata(path) {
            self.host_files.changed.entry(identity(&found)).or_insert(is_new);
        }
    }

    /// Returns the host's path of a private file that is a hard link to a file of the host.
    pub(in crate::ptrace) fn linked_host_path(&self, private: &Path) -> Option<PathBuf> {
        let linked = Some(&self.host_files.linked).filter(|linked| !linked.is_empty())?;
        linked.get(&identity(&fs::symlink_metadata(self.tree.join(private)).ok()?)).cloned()
    }

    /// Records that a linked file is about to lose its last name on the host.
    pub(in crate::ptrace) fn forget_link(&mut self, path: &Path) {
        if let Ok(found) = fs::symlink_metadata(path) {
            self.host_files.linked.remove(&identity(&found));
        }
    }

    /// Returns whether the tracer has to carry out a call from one place to another, in place of the kernel.
    pub(in crate::ptrace) fn must_cross(&self, from: Place<'_>, to: Place<'_>) -> bool {
        let path = |place| match place {
            Place::Private(private) => self.for_tracer(private),
            Place::Host(path) => path.to_owned(),
        };
        let crosses = match (from, to) {
            (Place::Private(_), Place::Private(_)) => false,
            (Place::Host(from), Place::Host(to)) => self.is_exposed(from) != self.is_exposed(to),
            // The kernel refuses to leave a node's `/dev/shm`, as it does on the host.
            (Place::Private(private), Place::Host(_)) | (Place::Host(_), Place::Private(private)) => {
                !(self.has_namespaces() && private.starts_with(MEMORY) || Path::new(SYSTEM).starts_with(private))
            }
        };
        crosses && exists(&path(from))
    }

    /// Returns whether a file of the host is on the file system of `/tmp`, whereas the run's files are not.
    pub(in crate::ptrace) fn is_stored_apart_from(&self, host: &Path) -> bool {
        let [host, tmp, tree] = [host.parent().unwrap_or(host), TMP.as_ref(), &self.tree].map(device);
        host == tmp && tmp != tree
    }

    /// Carries out a call for which [`Sandbox::must_cross`] holds. Returns whether it has borrowed a file of the user.
    ///
    /// # Errors
    ///
    /// Fails with the error that the program's call should have. Nothing has changed in that case.
    pub(in crate::ptrace) fn cross(&mut self, call: Crossing, from: Place<'_>, to: Place<'_>) -> io::Result<bool> {
        let (private, host, is_inward) = match (from, to, call) {
            (Place::Host(from), Place::Host(to), Crossing::Link) => return fs::hard_link(from, to).map(|()| false),
            (Place::Host(from), Place::Host(to), Crossing::Rename(flags)) => {
                return rename(from, to, flags).map(|()| false);
            }
            (Place::Host(host), Place::Private(private), _) => (self.for_tracer(private), host, true),
            (Place::Private(private), Place::Host(host), _) => (self.for_tracer(private), host, false),
            (Place::Private(_), Place::Private(_), _) => unreachable!("the kernel renames within the run's files"),
        };
        if fs::metadata(host.parent().unwrap_or(host))?.dev() != device(&self.tree).unwrap_or_default() {
            return Err(Errno::XDEV.into());
        }
        // The same file, as the overlay sees it and as the host sees it.
        let name = self.new_system_path();
        let (inner, outer) = (self.for_tracer(&name), self.tree.join(&name));
        match call {
            Crossing::Link if is_inward => {
                fs::hard_link(host, &outer)?;
                self.host_files.linked.insert(identity(&fs::symlink_metadata(host)?), host.to_owned());
                rename(&inner, &private, RenameFlags::NOREPLACE).inspect_err(|_| drop(fs::remove_file(&inner)))?;
            }
            Crossing::Link => {
                fs::hard_link(&private, &inner)?;
                let linked = fs::hard_link(&outer, host);
                fs::remove_file(&inner).and(linked)?;
                self.record_host_change(host, true);
            }
            Crossing::Rename(flags) if is_inward || flags.contains(RenameFlags::EXCHANGE) => {
                let is_borrowed = self.take(host, &outer, || rename(&inner, &private, flags))?;
                if flags.contains(RenameFlags::EXCHANGE) {
                    fs::rename(&outer, host)?;
                    self.record_host_change(host, true);
                }
                return Ok(is_borrowed);
            }
            Crossing::Rename(flags) => {
                fs::rename(&private, &inner)?;
                rename(&outer, host, flags).inspect_err(|_| drop(fs::rename(&inner, &private)))?;
                self.record_host_change(host, true);
            }
        }
        Ok(false)
    }

    /// Moves a file of the host to `staged`, and calls `finish`. If that fails, the file is put back at once. Returns
    /// whether the file was borrowed, which it is unless the run has created it.
    fn take(&mut self, host: &Path, staged: &Path, finish: impl FnOnce() -> io::Result<()>) -> io::Result<bool> {
        let files = &mut self.host_files;
        if files.is_created(host) {
            fs::rename(host, staged)?;
            return finish().inspect_err(|_| drop(fs::rename(staged, host))).map(|()| false);
        }
        let (folder, count) = &mut files.borrowed;
        if *count == 0 {
            DirBuilder::new().mode(0o700).create(&folder)?;
        }
        let [original, origin] = folders::borrowed_file(folder, *count);
        symlink(host, origin)?;
        *count += 1;
        fs::rename(host, &original)?;
        let finished = files.copy_tree(&original, staged, host).and_then(|()| finish());
        finished.inspect_err(|_| drop(fs::rename(&original, host))).map(|()| true)
    }
}

fn device(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|found| found.dev())
}
