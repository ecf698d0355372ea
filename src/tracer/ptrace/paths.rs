//! Handles the system calls that take paths. A path may be redirected to the run's private files or to the simulated
//! parts of `/proc`, and a change to a file outside the run is reported.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use rustix::io::Errno;

use super::Tracer;
use super::file_calls::{FileCall, FollowUp};
use super::host_changes::{can_reach_other_runs, is_removed};
use super::names::Change;
use super::path_calls::{Effect, Link, OpenFlags, PathArgument, rename_flags};
use super::process::{Decision, Thread, ThreadId};
use super::procfs::Replacement;
use super::registers::Call;
use super::resolved::Resolved;
use super::sandbox::{Need, Sandbox, exists};

/// The size of the space for each redirected argument in a process's scratch memory, in bytes.
const SLOT_BYTES: usize = 1024;
/// The size of `sockaddr_un`, and the offset of its path.
const UNIX_ADDRESS_BYTES: usize = 110;
const UNIX_PATH_OFFSET: usize = 2;

/// A path as a program has passed it to a system call.
pub(super) struct Given {
    /// The folder in which the lookup starts.
    pub(super) folder: PathBuf,
    /// The path. If it is empty, the call concerns `folder` itself, which is then any file descriptor's file.
    pub(super) path: PathBuf,
}

/// How a call uses one of its paths.
#[derive(Clone, Copy)]
struct Usage {
    /// The kind of change that the call makes to this path, if any.
    need: Option<Need>,
    /// Whether the call follows a symbolic link at the end of the path.
    follows: bool,
    /// Whether the tracer corrects the status that the call returns.
    describes: bool,
}

impl Usage {
    /// Returns the usage of an argument, which is the call's last path if `is_last` is set.
    fn of(call: &Call, link: Link, is_last: bool, effect: Effect, flags: i32) -> Self {
        let has = |index: usize, flag: i32| call.arguments[index] as i32 & flag != 0;
        let is_exclusive = flags & libc::O_CREAT != 0 && flags & libc::O_EXCL != 0;
        let follows = match link {
            Link::Followed => flags & libc::O_NOFOLLOW == 0 && !is_exclusive,
            Link::Kept | Link::Target | Link::NoPath => false,
            Link::FollowedUnless(index) => !has(index, libc::AT_SYMLINK_NOFOLLOW),
            Link::FollowedIf(index) => has(index, libc::AT_SYMLINK_FOLLOW),
        };
        let need = match effect {
            Effect::Opens(_) => writes(flags).then_some(Need::File),
            Effect::Renames if !is_last || rename_flags(call) & libc::RENAME_EXCHANGE != 0 => Some(Need::Move),
            Effect::Links if !is_last => Some(Need::File),
            Effect::Truncates | Effect::ChangesAttributes => Some(Need::File),
            Effect::Creates | Effect::Links | Effect::Removes | Effect::Renames => Some(Need::Name),
            Effect::Describes(_) | Effect::DescribesVolume | Effect::ReadsLink | Effect::Other => None,
        };
        Self { need, follows, describes: matches!(effect, Effect::Describes(_) | Effect::DescribesVolume) }
    }
}

/// Returns whether opening a file with these flags may change it.
const fn writes(flags: i32) -> bool {
    flags & (libc::O_ACCMODE | libc::O_CREAT | libc::O_TRUNC) != libc::O_RDONLY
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
        let flags = self.open_flags(thread, call, effect)?;
        let mut paths = Vec::with_capacity(arguments.len());
        let mut replaced = Vec::new();
        let mut replace = |index, real: &Path| replaced.push((index, [real.as_os_str().as_bytes(), &[0]].concat()));
        let mut follow_up = None;
        for (number, &argument) in (1..).zip(arguments) {
            let Some(given) = self.given_path(thread, call, argument)? else { return Ok(Decision::Pass) };
            let path = normalize(&given.folder.join(&given.path));
            if argument.link == Link::Target {
                if let Some(real) = self.sandbox.redirected(node, &path).filter(|_| given.path.is_absolute()) {
                    replace(argument.index, &real);
                }
                continue;
            }
            if effect == Effect::Renames && !has_name(&given.path) {
                return Ok(Decision::failure(if given.path.as_os_str().is_empty() {
                    Errno::NOENT
                } else {
                    Errno::BUSY
                }));
            }
            let is_redirectable = !given.path.as_os_str().is_empty();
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
                None => self.redirect(node, &given.path, &path).filter(|_| is_redirectable),
            };
            let usage = Usage::of(call, argument.link, number == arguments.len(), effect, flags);
            let creates = flags & libc::O_CREAT != 0 || usage.need == Some(Need::Name);
            self.record_lookup(node, &given, &path, creates);
            let mut resolved = self.resolve_path(thread, &given, path, real, usage);
            if effect != Effect::Renames && is_removed(&resolved.path) {
                // The path is either a link such as `/proc/self/fd/3`, or stands for the folder of the lookup.
                let folder =
                    if argument.has_folder { call.arguments[argument.index - 1] as i32 } else { libc::AT_FDCWD };
                let fd = given.path.file_name().map_or(Some(folder), |name| name.to_str()?.parse().ok());
                resolved.unnamed = fd.map(|fd| self.processes[self.threads[thread].process].link_to(fd));
            }
            if let Some(real) = &resolved.redirect {
                replace(argument.index, real);
            }
            if let Some(error) = paths.first().and_then(|source| self.relink_error(thread, source, &given, &resolved)) {
                return Ok(Decision::failure(error));
            }
            paths.push(resolved);
        }
        let touches = self.touches_of(thread, call, (effect, flags), &paths)?;
        if follow_up.is_none() {
            match self.prepare_effect(node, call, effect, flags, &paths) {
                Ok(prepared) => follow_up = prepared,
                Err(error) => return Ok(Decision::failure(error)),
            }
        }
        let decision = if let Some(decision) = self.cross_call(thread, call, effect, &paths) {
            self.follow_up(thread, follow_up);
            decision
        } else {
            self.run_file_call(thread, call, &replaced, call.arguments, follow_up)?
        };
        self.touch_on_success(thread, touches);
        Ok(decision)
    }

    /// Returns the error of a call that links a removed file to a new name. The kernel would allow that call while the
    /// tracer keeps a link to undo the removal.
    fn relink_error(&self, thread: ThreadId, source: &Resolved, given: &Given, target: &Resolved) -> Option<Errno> {
        let status = source.unnamed.as_ref()?.metadata().ok()?;
        if self.corrected_link_count(&status) != Some(0) || self.status_of(target).is_some() {
            return None;
        }
        // The error is `ENOENT`, unless the lookup of the new name fails in another way.
        let mut path = OsString::from(format!("/proc/{}/root", self.processes[self.threads[thread].process].pid));
        path.push(given.folder.join(target.redirect.as_ref().unwrap_or(&given.path)));
        rustix::fs::lstat(path).err()
    }

    /// Returns the path to pass to the kernel in place of `given`, whose normalized form is `normal`, if it has to be
    /// redirected. Dots and a final slash are kept where possible, because they follow links and insist on folders.
    fn redirect(&self, node: usize, given: &Path, normal: &Path) -> Option<PathBuf> {
        let (real, bytes) = (self.sandbox.redirected(node, normal)?, given.as_os_str().as_bytes());
        let ending = bytes.iter().rev().take_while(|byte| b"/.".contains(byte)).count();
        let (head, tail) = bytes.split_at(memchr::memmem::find(bytes, b"/../").unwrap_or(bytes.len() - ending));
        let Some(mut exact) = self.sandbox.redirected(node, OsStr::from_bytes(head).as_ref()) else {
            return Some(real);
        };
        exact.as_mut_os_string().push(OsStr::from_bytes(tail));
        Some(if normalize(&exact) == real { exact } else { real })
    }

    /// Returns the flags with which a call opens a file, or 0 if it opens none.
    fn open_flags(&self, thread: ThreadId, call: &Call, effect: Effect) -> io::Result<i32> {
        let Effect::Opens(flags) = effect else { return Ok(0) };
        let flags = match flags {
            OpenFlags::Argument(index) => call.arguments[index] as i32,
            OpenFlags::Pointer(index) => {
                self.processes[self.threads[thread].process].memory.read_u64(call.arguments[index])? as i32
            }
            OpenFlags::Implied => libc::O_WRONLY | libc::O_CREAT | libc::O_TRUNC,
        };
        // With `O_PATH`, the kernel neither creates nor truncates the file.
        Ok(if flags & libc::O_PATH == 0 { flags } else { flags & libc::O_NOFOLLOW })
    }

    /// Reads a path argument. Returns `None` if the kernel will reject the argument.
    fn given_path(&self, thread: ThreadId, call: &Call, argument: PathArgument) -> io::Result<Option<Given>> {
        let PathArgument { index, has_folder, link } = argument;
        let path = match call.arguments[index] {
            address if address == 0 || link == Link::NoPath => PathBuf::new(),
            address => self.processes[self.threads[thread].process].memory.read_path(address)?,
        };
        if link == Link::Target {
            return Ok(Some(Given { folder: "/".into(), path }));
        }
        Ok(self.given_in(thread, if has_folder { call.arguments[index - 1] as i32 } else { libc::AT_FDCWD }, path))
    }

    /// Completes a path that is relative to the file descriptor `folder`, unless it is absolute.
    fn given_in(&self, thread: ThreadId, folder: i32, path: PathBuf) -> Option<Given> {
        let process = &self.processes[self.threads[thread].process];
        let folder = if path.is_absolute() { "/".into() } else { process.path_of(folder)? };
        Some(Given { folder: self.with_virtual_ids(process.node, folder), path })
    }

    /// Finds the file that a call concerns, and makes sure that the call can change it. `path` is the normalized form
    /// of `given`, and `real` is the path to which that is redirected.
    fn resolve_path(
        &mut self,
        thread: ThreadId,
        given: &Given,
        path: PathBuf,
        real: Option<PathBuf>,
        Usage { need, follows, describes }: Usage,
    ) -> Resolved {
        let Thread { process, node, .. } = self.threads[thread];
        if need.is_none() && !describes && !self.sandbox.has_exposed() {
            return Resolved {
                private: self.sandbox.private(node, &path),
                path,
                is_inherited: false,
                unnamed: None,
                redirect: real,
            };
        }
        let bytes = given.path.as_os_str().as_bytes();
        // The kernel follows a link before a final slash, unless the call changes that name.
        let follows =
            follows || matches!(need, None | Some(Need::File)) && (bytes.ends_with(b"/") || bytes.ends_with(b"/."));
        let caller = (node, self.processes[process].pid);
        let path = self.sandbox.resolve(caller, &given.folder, real.as_ref().unwrap_or(&given.path), follows);
        let mut is_inherited = false;
        if let Some((private, need)) = self.sandbox.private_of_resolved(node, &path).zip(need) {
            is_inherited = !self.sandbox.is_written(&private) && self.sandbox.for_tracer(&private).is_file();
            if let Err(error) = self.sandbox.allow_change(&private, need) {
                let what = format!("could not rename the folder {}: {error}", path.display());
                self.nondeterminism.refused(&self.names[node], &what);
            }
        }
        // A slash at the end makes the kernel insist on a folder.
        let detour = self.sandbox.detour(&given.folder, &path).filter(|_| !bytes.is_empty());
        let detour = detour.map(|detour| if bytes.ends_with(b"/") { detour.join("") } else { detour });
        Resolved {
            private: self.sandbox.private_of_resolved(node, &path),
            path,
            is_inherited,
            unnamed: None,
            redirect: real.or(detour),
        }
    }

    /// Returns what to do when a call with this effect returns, or the error with which the call must fail.
    fn prepare_effect(
        &mut self,
        node: usize,
        call: &Call,
        effect: Effect,
        flags: i32,
        paths: &[Resolved],
    ) -> Result<Option<FollowUp>, Errno> {
        let last = paths.last().expect("the call has a path");
        match effect {
            Effect::Describes(buffer) => {
                return Ok(self.describe_file(call, buffer, last.private.as_deref(), last.unnamed.clone()));
            }
            Effect::DescribesVolume => return Ok(Some(Self::describe_volume(call, last.private.as_deref()))),
            Effect::ReadsLink | Effect::Other => return Ok(None),
            Effect::Opens(_) if !writes(flags) || flags & libc::O_TMPFILE == libc::O_TMPFILE => return Ok(None),
            Effect::Opens(_)
            | Effect::Creates
            | Effect::Links
            | Effect::Removes
            | Effect::Renames
            | Effect::Truncates
            | Effect::ChangesAttributes => {}
        }
        let leaks = self.leaks_of(effect, paths);
        match self.prepare_change(node, call, effect, flags, paths)? {
            None => Ok((!leaks.is_empty()).then_some(FollowUp::ReportLeaks(leaks))),
            // The node's disk needs the follow-up, so the leaks are reported even if the call then fails.
            Some(follow_up) => {
                self.report_leaks(node, leaks);
                Ok(Some(follow_up))
            }
        }
    }

    /// Like [`Tracer::prepare_effect`], for the part of a call that changes the run's own files.
    fn prepare_change(
        &mut self,
        node: usize,
        call: &Call,
        effect: Effect,
        flags: i32,
        paths: &[Resolved],
    ) -> Result<Option<FollowUp>, Errno> {
        let (first, last) = (&paths[0], paths.last().expect("the call has a path"));
        let Some(private) = last.private.clone().filter(|_| effect != Effect::ChangesAttributes) else {
            return Ok(None);
        };
        if last.is_inherited {
            return Ok(can_reach_other_runs(&last.path).then(|| FollowUp::ReportInherited(last.path.clone())));
        }
        let is_new = !exists(&self.sandbox.for_tracer(&private));
        let change = match effect {
            Effect::Renames if self.is_same_file(first, last) => return Ok(None),
            Effect::Opens(_) if is_new && flags & libc::O_CREAT != 0 => Change::Create(private),
            Effect::Opens(_) if !is_new && flags & libc::O_TRUNC != 0 => {
                return self.prepare_truncation(node, &private, 0);
            }
            Effect::Truncates => return self.prepare_truncation(node, &private, call.arguments[1]),
            Effect::Creates | Effect::Links if is_new => Change::Create(private),
            Effect::Removes if !is_new => Change::Remove(private),
            Effect::Renames => {
                let Some(from) = first.private.clone() else { return Ok(None) };
                if rename_flags(call) & libc::RENAME_EXCHANGE == 0 {
                    Change::Rename(from, private)
                } else {
                    Change::Exchange(from, private)
                }
            }
            Effect::Opens(_)
            | Effect::Creates
            | Effect::Links
            | Effect::Removes
            | Effect::ChangesAttributes
            | Effect::Describes(_)
            | Effect::DescribesVolume
            | Effect::ReadsLink
            | Effect::Other => return Ok(None),
        };
        self.prepare_name_change(node, change)
    }

    /// Completes `readlink` with the given target.
    fn return_link(&self, thread: ThreadId, call: &Call, link: PathArgument, target: &Path) -> io::Result<Decision> {
        let target = target.as_os_str().as_bytes();
        let length = target.len().min(call.arguments[link.index + 2] as usize);
        self.processes[self.threads[thread].process].memory.write(call.arguments[link.index + 1], &target[..length])?;
        Ok(Decision::Return(length.cast_signed() as i64))
    }

    /// Handles `getcwd`. The kernel would return the real path of a folder that is redirected.
    pub(super) fn getcwd_call(&self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let real = self.processes[process].path_of(libc::AT_FDCWD);
        let visible = |real: PathBuf| {
            if self.sandbox.has_namespaces() {
                return Sandbox::visible_if_exposed(&real).filter(|visible| exists(visible));
            }
            self.sandbox.private(node, &real).filter(|_| exists(&real)).map(|it| self.sandbox.visible(node, &it))
        };
        let Some(visible) = real.and_then(visible) else { return Ok(Decision::Pass) };
        let bytes = [visible.as_os_str().as_bytes(), &[0]].concat();
        if bytes.len() as u64 > call.arguments[1] {
            return Ok(Decision::failure(Errno::RANGE));
        }
        self.processes[process].memory.write(call.arguments[0], &bytes)?;
        Ok(Decision::Return(bytes.len().cast_signed() as i64))
    }

    /// Handles the path of a Unix socket in `bind` or `connect`.
    pub(super) fn redirect_socket_path(&mut self, thread: ThreadId, call: &Call) -> io::Result<()> {
        let Thread { process, node, .. } = self.threads[thread];
        let [fd, address, length, ..] = call.arguments;
        let mut bytes = vec![0; (length as usize).min(UNIX_ADDRESS_BYTES)];
        let is_read = self.processes[process].memory.read_into(address, &mut bytes).is_ok();
        let family = (libc::AF_UNIX as u16).to_ne_bytes();
        let path = bytes.strip_prefix(&family).and_then(|rest| rest.split(|byte| *byte == 0).next());
        let path = path.filter(|path| is_read && !path.is_empty());
        let Some(given) = path.and_then(|it| self.given_in(thread, libc::AT_FDCWD, OsStr::from_bytes(it).into()))
        else {
            return Ok(());
        };
        let path = normalize(&given.folder.join(&given.path));
        let (real, binds) = (self.sandbox.redirected(node, &path), call.number == libc::SYS_bind);
        let usage = Usage { need: binds.then_some(Need::Name), follows: !binds, describes: false };
        let resolved = [self.resolve_path(thread, &given, path, real, usage)];
        let leaks = if binds { self.leaks_of(Effect::Creates, &resolved) } else { Vec::new() };
        let follow_up = (!leaks.is_empty()).then_some(FollowUp::ReportLeaks(leaks));
        match resolved[0].redirect.as_ref().map(|real| real.as_os_str().as_bytes()) {
            Some(real) => {
                let arguments = [fd, address, (UNIX_PATH_OFFSET + real.len()) as u64, 0, 0, 0];
                self.run_file_call(thread, call, &[(1, [&family, real].concat())], arguments, follow_up)?;
            }
            None => drop(self.follow_up(thread, follow_up)),
        }
        if binds {
            self.touch_on_success(thread, self.touches_of(thread, call, (Effect::Creates, 0), &resolved)?);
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
        self.threads[thread].file_call = (original.is_some() || follow_up.is_some()).then_some(FileCall {
            original,
            follow_up,
            touches: Vec::new(),
        });
        Ok(Decision::Pass)
    }
}

/// Returns whether a path ends in a name. The kernel refuses to rename any other path.
fn has_name(path: &Path) -> bool {
    let last = path.as_os_str().as_bytes().rsplit(|byte| *byte == b'/').find(|name| !name.is_empty());
    !matches!(last, None | Some(b"." | b".."))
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
