//! Handles the system calls that change the host's files. Each such change is reported, because it can affect other
//! runs.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use libc::pid_t;
use rustix::fs::{AtFlags, CWD, RenameFlags, linkat};
use rustix::io::Errno;

use super::Tracer;
use super::file_calls::Leak;
use super::path_calls::{Effect, rename_flags};
use super::process::{Decision, Thread, ThreadId};
use super::registers::Call;
use super::resolved::Resolved;
use super::sandbox::{Crossing, exists};

/// The folders in which a write leaves nothing behind that could reach another run. `/dev/shm` is an exception.
const VIRTUAL_FOLDERS: [&str; 3] = ["/dev", "/proc", "/sys"];

impl Tracer {
    /// Returns the host's files that a call changes if it succeeds.
    pub(super) fn leaks_of(&self, effect: Effect, paths: &[Resolved]) -> Vec<Leak> {
        let changed = if effect == Effect::Links { &paths[1..] } else { paths };
        // A file that moves into the run's files has a note of its own.
        let is_taken = |number: usize| effect == Effect::Renames && number == 0 && paths[1].private.is_some();
        let leak = |(number, Resolved { path, private, .. }): (usize, &Resolved)| match (private, effect) {
            (None, _) if is_taken(number) => None,
            (None, Effect::Opens(_) | Effect::Creates) => {
                Some(Leak { path: path.clone(), is_new: Some(!exists(path)) })
            }
            (None, _) => Some(Leak { path: path.clone(), is_new: None }),
            (Some(private), Effect::Opens(_) | Effect::Truncates | Effect::ChangesAttributes) => {
                self.sandbox.linked_host_path(private).map(|path| Leak { path, is_new: None })
            }
            (Some(_), _) => None,
        };
        changed.iter().enumerate().filter_map(leak).filter(|leak| can_reach_other_runs(&leak.path)).collect()
    }

    /// Reports the host's files that a node has changed.
    pub(super) fn report_leaks(&mut self, node: usize, leaks: Vec<Leak>) {
        for Leak { path, is_new } in leaks {
            if let Some(is_new) = is_new {
                self.sandbox.record_host_change(&path, is_new);
            }
            self.nondeterminism.unsealed.leaked(&self.names[node], &path);
        }
    }

    /// Carries out a rename or a hard link between the run's files and the host's. Returns `None` for any other call.
    pub(super) fn cross_call(
        &mut self,
        thread: ThreadId,
        call: &Call,
        effect: Effect,
        paths: &[Resolved],
    ) -> Option<Decision> {
        let [from, to] = paths else { return None };
        let Some(descriptor) = from.unnamed.as_ref().filter(|_| from.private.is_some() != to.private.is_some()) else {
            return self.cross_named(thread, call, effect, [from, to]);
        };
        // The file gets a name in its own folder for the duration of the call.
        let pid = self.processes[self.threads[thread].process].pid;
        let name = format!(".gloomers-link-{pid}");
        let beside = fs::read_link(descriptor).ok()?.with_file_name(&name);
        let beside = Path::new(&format!("/proc/{pid}/root")).join(beside.strip_prefix("/").ok()?);
        linkat(CWD, descriptor, CWD, &beside, AtFlags::SYMLINK_FOLLOW).ok()?;
        let decision = self.cross_named(thread, call, effect, [&from.sibling(&name), to]);
        self.sandbox.forget_link(&beside);
        fs::remove_file(beside).ok();
        decision
    }

    /// Implements [`Tracer::cross_call`] for a file that has a name.
    fn cross_named(
        &mut self,
        thread: ThreadId,
        call: &Call,
        effect: Effect,
        paths: [&Resolved; 2],
    ) -> Option<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [from, to] = paths;
        if !self.sandbox.must_cross(from.place(), to.place()) {
            return None;
        }
        let (crossing, changed) = if effect == Effect::Renames {
            (Crossing::Rename(RenameFlags::from_bits_retain(rename_flags(call))), &paths[..])
        } else {
            (Crossing::Link, &paths[1..])
        };
        let pid = self.processes[process].pid;
        if changed.iter().any(|it| it.private.is_none() && !may_change_name(pid, &it.path)) {
            return Some(Decision::failure(Errno::ACCESS));
        }
        let (name, host) = (&self.names[node], if from.private.is_none() { &from.path } else { &to.path });
        Some(match self.sandbox.cross(crossing, from.place(), to.place()) {
            Ok(is_borrowed) => {
                if is_borrowed {
                    self.nondeterminism.unsealed.borrowed(name, host);
                }
                if crossing == Crossing::Rename(RenameFlags::EXCHANGE) {
                    self.nondeterminism.unsealed.leaked(name, host);
                }
                Decision::Return(0)
            }
            Err(error) => {
                let error = Errno::from_io_error(&error).unwrap_or(Errno::IO);
                if error == Errno::XDEV && self.sandbox.is_stored_apart_from(host) {
                    let what = format!(
                        "could not move or link a file between /tmp and {} (EXDEV), because the test's /tmp is stored \
                         in TMPDIR, which is on another file system",
                        host.display()
                    );
                    self.nondeterminism.refused(name, &what);
                }
                Decision::failure(error)
            }
        })
    }
}

/// Returns whether a change to a file of the host can affect other runs. Python's caches only affect their speed.
pub(super) fn can_reach_other_runs(path: &Path) -> bool {
    let is_virtual = VIRTUAL_FOLDERS.iter().any(|folder| path.starts_with(folder)) && !path.starts_with("/dev/shm");
    !is_virtual && !is_removed(path) && !path.iter().any(|name| name == "__pycache__")
}

/// Returns whether the kernel has marked the path of an open file as removed.
pub(super) fn is_removed(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().ends_with(b" (deleted)")
}

/// Returns whether a process may create or remove a name of the host, given that the tracer may. The two differ only if
/// root has started a program that switched to another user.
fn may_change_name(pid: pid_t, path: &Path) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let ids = |key: &str| -> Vec<u32> {
        let line = status.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_default();
        line.split_whitespace().filter_map(|id| id.parse().ok()).collect()
    };
    // The last ID of each line is the one that applies to files.
    let (Some(user), Some(Ok(folder))) = (ids("Uid:").pop(), path.parent().map(fs::metadata)) else { return true };
    if user == rustix::process::geteuid().as_raw() {
        return true;
    }
    let is_member = ids("Gid:").pop().into_iter().chain(ids("Groups:")).any(|group| group == folder.gid());
    let class = if user == folder.uid() { 6 } else { 3 * u32::from(is_member) };
    let is_protected = folder.mode() & libc::S_ISVTX != 0
        && user != folder.uid()
        && fs::symlink_metadata(path).is_ok_and(|file| file.uid() != user);
    folder.mode() >> class & 0o3 == 0o3 && !is_protected
}
