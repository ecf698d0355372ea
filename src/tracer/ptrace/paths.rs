//! Handles the system calls that take paths. A path may be redirected to the run's private files or to the simulated
//! parts of `/proc`, and a change to a file outside the run is reported.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use rustix::io::Errno;

use super::Tracer;
use super::file_calls::{FileCall, FollowUp};
use super::names::Change;
use super::path_calls::{Effect, OpenFlags, PathArgument};
use super::process::{Decision, Thread, ThreadId};
use super::procfs::Replacement;
use super::registers::{Call, calls};
use super::sandbox::exists;

/// The size of the space for each redirected argument in a process's scratch memory, in bytes.
const SLOT_BYTES: usize = 1024;
/// The size of `sockaddr_un`, and the offset of its path.
const UNIX_ADDRESS_BYTES: usize = 110;
const UNIX_PATH_OFFSET: usize = 2;
/// The folders in which a write leaves nothing behind that could reach another run. `/dev/shm` is an exception.
const VIRTUAL_FOLDERS: [&str; 3] = ["/dev", "/proc", "/sys"];

/// A path that a program has passed to a system call.
struct Resolved {
    /// The absolute path.
    path: PathBuf,
    /// The private path, if the file is not the host's.
    private: Option<PathBuf>,
}

impl Tracer {
    /// Handles a system call that takes the paths `arguments`.
    pub(super) fn path_call(
        &mut self,
        thread: ThreadId,
        call: &Call,
        arguments: &[PathArgument],
        effect: Effect,
    ) -> io::Result<Decision> {
        let node = self.threads[thread].node;
        let mut paths = Vec::with_capacity(arguments.len());
        let mut replaced = Vec::new();
        let mut follow_up = None;
        for &argument in arguments {
            let Some((path, is_redirectable)) = self.absolute_path(thread, call, argument)? else {
                return Ok(Decision::Pass);
            };
            let replacement = if is_redirectable { self.replace_system_path(thread, &path, effect) } else { None };
            let real = match replacement {
                Some(Replacement::Missing) => return Ok(Decision::failure(Errno::NOENT)),
                Some(Replacement::Link(target)) => return self.return_link(thread, call, argument, &target),
                Some(Replacement::Path(real)) => Some(real),
                Some(Replacement::Contents(text)) => {
                    let private = self.sandbox.new_system_path();
                    fs::write(self.sandbox.for_tracer(&private), text)?;
                    follow_up = Some(FollowUp::Remove(self.sandbox.for_tracer(&private)));
                    Some(self.sandbox.for_program(&private))
                }
                None => self.sandbox.redirected(node, &path).filter(|_| is_redirectable),
            };
            replaced.extend(real.map(|real| (argument.index, [real.as_os_str().as_bytes(), &[0]].concat())));
            paths.push(Resolved { private: self.sandbox.private(node, &path), path });
        }
        if follow_up.is_none() {
            match self.prepare_effect(thread, call, effect, &paths)? {
                Ok(prepared) => follow_up = prepared,
                Err(error) => return Ok(Decision::failure(error)),
            }
        }
        self.run_file_call(thread, call, &replaced, call.arguments, follow_up)
    }

    /// Returns the absolute form of a path argument, and whether the argument can be replaced by it. An empty path,
    /// which stands for its file descriptor, cannot. Returns `None` if the kernel will reject the argument.
    fn absolute_path(
        &self,
        thread: ThreadId,
        call: &Call,
        PathArgument { index, has_folder }: PathArgument,
    ) -> io::Result<Option<(PathBuf, bool)>> {
        let process = &self.processes[self.threads[thread].process];
        let given = if call.arguments[index] == 0 {
            PathBuf::new()
        } else {
            process.memory.read_path(call.arguments[index])?
        };
        if given.is_absolute() {
            return Ok(Some((normalize(&given), true)));
        }
        // The relative target of a symbolic link is not relative to the working directory.
        if index == 0 && matches!(call.number, calls::SYS_symlink | libc::SYS_symlinkat) {
            return Ok(Some((given, false)));
        }
        let folder = if has_folder { call.arguments[index - 1] as i32 } else { libc::AT_FDCWD };
        let Some(folder) = process.path_of(folder) else { return Ok(None) };
        let folder = self.with_virtual_ids(process.node, folder);
        Ok(Some((normalize(&folder.join(&given)), !given.as_os_str().is_empty())))
    }

    /// Returns what to do when a call with this effect returns, or the error with which the call must fail.
    fn prepare_effect(
        &mut self,
        thread: ThreadId,
        call: &Call,
        effect: Effect,
        paths: &[Resolved],
    ) -> io::Result<Result<Option<FollowUp>, Errno>> {
        let Thread { process, node, .. } = self.threads[thread];
        let (first, last) = (&paths[0], paths.last().expect("the call has a path"));
        let flags = match effect {
            Effect::Describes(buffer) => return Ok(Ok(self.describe_file(call, buffer, last.private.as_deref()))),
            Effect::DescribesVolume => return Ok(Ok(Some(FollowUp::DescribeVolume(call.arguments[1])))),
            Effect::ReadsLink | Effect::Other => return Ok(Ok(None)),
            Effect::Opens(OpenFlags::Argument(index)) => call.arguments[index] as i32,
            Effect::Opens(OpenFlags::Pointer(index)) => {
                self.processes[process].memory.read_u64(call.arguments[index])? as i32
            }
            Effect::Opens(OpenFlags::Implied) => libc::O_WRONLY | libc::O_CREAT | libc::O_TRUNC,
            Effect::Creates | Effect::Removes | Effect::Renames | Effect::Truncates => libc::O_WRONLY,
        };
        let is_unnamed = flags & libc::O_TMPFILE == libc::O_TMPFILE;
        if flags & (libc::O_ACCMODE | libc::O_CREAT | libc::O_TRUNC) == libc::O_RDONLY || is_unnamed {
            return Ok(Ok(None));
        }
        let Some(private) = last.private.clone() else {
            return Ok(Ok(can_reach_other_runs(&last.path).then(|| FollowUp::ReportLeak(last.path.clone()))));
        };
        if !self.sandbox.is_written(&private) && self.sandbox.for_tracer(&private).is_file() {
            return Ok(Ok(can_reach_other_runs(&last.path).then(|| FollowUp::ReportInherited(last.path.clone()))));
        }
        let is_new = !exists(&self.sandbox.for_tracer(&private));
        let change = match effect {
            Effect::Opens(_) if is_new && flags & libc::O_CREAT != 0 => Change::Create(private),
            Effect::Opens(_) if !is_new && flags & libc::O_TRUNC != 0 => {
                return Ok(self.prepare_truncation(node, &private, 0));
            }
            Effect::Truncates => return Ok(self.prepare_truncation(node, &private, call.arguments[1])),
            Effect::Creates if is_new => Change::Create(private),
            Effect::Removes if !is_new => Change::Remove(private),
            Effect::Renames => {
                let Some(from) = first.private.clone() else { return Ok(Ok(None)) };
                let flags = if call.number == libc::SYS_renameat2 { call.arguments[4] as u32 } else { 0 };
                if flags & libc::RENAME_EXCHANGE == 0 {
                    Change::Rename(from, private)
                } else {
                    Change::Exchange(from, private)
                }
            }
            Effect::Opens(_)
            | Effect::Creates
            | Effect::Removes
            | Effect::Describes(_)
            | Effect::DescribesVolume
            | Effect::ReadsLink
            | Effect::Other => return Ok(Ok(None)),
        };
        Ok(self.prepare_name_change(node, change))
    }

    /// Completes `readlink` with the given target.
    fn return_link(&self, thread: ThreadId, call: &Call, link: PathArgument, target: &Path) -> io::Result<Decision> {
        let target = target.as_os_str().as_bytes();
        let length = target.len().min(call.arguments[link.index + 2] as usize);
        self.processes[self.threads[thread].process].memory.write(call.arguments[link.index + 1], &target[..length])?;
        Ok(Decision::Return(length.cast_signed() as i64))
    }

    /// Handles `getcwd` on a system without namespaces, where the kernel would return the real path.
    pub(super) fn getcwd_call(&self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let real = self.processes[process].path_of(libc::AT_FDCWD).filter(|real| exists(real));
        let Some(private) = real.and_then(|real| self.sandbox.private(node, &real)) else { return Ok(Decision::Pass) };
        let bytes = [self.sandbox.visible(node, &private).as_os_str().as_bytes(), &[0]].concat();
        if bytes.len() as u64 > call.arguments[1] {
            return Ok(Decision::failure(Errno::RANGE));
        }
        self.processes[process].memory.write(call.arguments[0], &bytes)?;
        Ok(Decision::Return(bytes.len().cast_signed() as i64))
    }

    /// Redirects the path of a Unix socket in `bind` or `connect`, on a system without namespaces.
    pub(super) fn redirect_socket_path(&mut self, thread: ThreadId, call: &Call) -> io::Result<()> {
        let Thread { process, node, .. } = self.threads[thread];
        let [fd, address, length, ..] = call.arguments;
        let mut bytes = vec![0; (length as usize).min(UNIX_ADDRESS_BYTES)];
        self.processes[process].memory.read_into(address, &mut bytes)?;
        let family = (libc::AF_UNIX as u16).to_ne_bytes();
        let path =
            bytes.strip_prefix(&family).and_then(|rest| rest.split(|byte| *byte == 0).next()).unwrap_or_default();
        if let Some(real) = self.sandbox.redirected(node, &normalize(OsStr::from_bytes(path).as_ref())) {
            let real = real.as_os_str().as_bytes();
            let arguments = [fd, address, (UNIX_PATH_OFFSET + real.len()) as u64, 0, 0, 0];
            self.run_file_call(thread, call, &[(1, [&family, real].concat())], arguments, None)?;
        }
        Ok(())
    }

    /// Lets a call run with `arguments`, in which those listed in `replaced` point to the given bytes instead.
    fn run_file_call(
        &mut self,
        thread: ThreadId,
        call: &Call,
        replaced: &[(usize, Vec<u8>)],
        mut arguments: [u64; 6],
        follow_up: Option<FollowUp>,
    ) -> io::Result<Decision> {
        let Thread { process, tid, .. } = self.threads[thread];
        let process = &self.processes[process];
        if replaced.iter().any(|(_, bytes)| bytes.len() > SLOT_BYTES) {
            return Ok(Decision::failure(Errno::NAMETOOLONG));
        }
        let scratch = process.clock_table.scratch().filter(|_| !replaced.is_empty());
        if let Some(scratch) = scratch {
            for (slot, (index, bytes)) in (scratch..).step_by(SLOT_BYTES).zip(replaced) {
                process.memory.write(slot, bytes)?;
                arguments[*index] = slot;
            }
            call.replace(tid, call.number, arguments)?;
        }
        let original = scratch.map(|_| call.arguments);
        self.threads[thread].file_call =
            (original.is_some() || follow_up.is_some()).then_some(FileCall { original, follow_up });
        Ok(Decision::Pass)
    }
}

/// Returns whether a change to a file of the host can affect other runs. Python's caches only affect their speed.
fn can_reach_other_runs(path: &Path) -> bool {
    let is_virtual = VIRTUAL_FOLDERS.iter().any(|folder| path.starts_with(folder)) && !path.starts_with("/dev/shm");
    path.is_absolute() && !is_virtual && !path.iter().any(|name| name == "__pycache__")
}

/// Removes `.` and `..` from a path, without regard to symbolic links.
fn normalize(path: &Path) -> PathBuf {
    let mut normal = PathBuf::with_capacity(path.as_os_str().len());
    for component in path.components() {
        match component {
            Component::ParentDir => drop(normal.pop()),
            Component::CurDir => {}
            Component::Prefix(_) | Component::RootDir | Component::Normal(_) => normal.push(component),
        }
    }
    normal
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_normalized_path_has_no_dots_and_stays_below_the_root() {
        for (path, expected) in [("/tmp/./a//b/../c/", "/tmp/a/c"), ("/tmp/../../etc", "/etc"), ("/", "/")] {
            assert_eq!(normalize(path.as_ref()).as_os_str(), expected);
        }
    }
}
