//! Handles the system calls that take paths. A path may be redirected to the run's private files or to the simulated
//! parts of `/proc`, and a change to a file outside the run is reported.

mod effects;
mod unix_sockets;

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

use rustix::io::Errno;

use super::Tracer;
use super::file_calls::{FileCall, FollowUp};
use super::host_changes::is_removed;
use super::path_calls::{Effect, Link, OpenFlags, PathArgument, rename_flags};
use super::process::{Decision, Thread, ThreadId};
use super::procfs::Replacement;
use super::registers::Call;
use super::resolved::Resolved;
use super::sandbox::{FinalLink, Need, Sandbox, exists};
use effects::writes;

/// The size of the space for each redirected argument in a process's scratch memory, in bytes.
const SLOT_BYTES: usize = 1024;

/// A path as a program has passed it to a system call.
pub(super) struct Given {
    /// The folder in which the lookup starts.
    pub(super) folder: PathBuf,
    /// The path. If it is empty, the call concerns `folder` itself, which is then any file descriptor's file.
    pub(super) path: PathBuf,
}

impl Given {
    /// Returns the absolute path, without `.` and `..`.
    fn normalized(&self) -> PathBuf {
        normalize(&self.folder.join(&self.path))
    }

    /// Returns the file descriptor through which the path reaches a removed file. Such a path is either a link such as
    /// `/proc/self/fd/3`, or stands for `folder_fd`, in which the lookup starts.
    fn fd_of_removed_file(&self, folder_fd: i32) -> Option<i32> {
        match self.path.file_name() {
            Some(name) => name.to_str()?.parse().ok(),
            None => Some(folder_fd),
        }
    }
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
    /// Returns what the kernel does with a symbolic link at the end of `path`. It always follows a link before a final
    /// slash, unless the call changes that name.
    fn final_link(self, path: &Path) -> FinalLink {
        let bytes = path.as_os_str().as_bytes();
        let has_final_slash = bytes.ends_with(b"/") || bytes.ends_with(b"/.");
        let changes_name = matches!(self.need, Some(Need::Name | Need::Move));
        if self.follows || (has_final_slash && !changes_name) { FinalLink::Follow } else { FinalLink::Keep }
    }
}

/// A system call that takes paths.
#[derive(Clone, Copy)]
struct PathCall<'a> {
    thread: ThreadId,
    call: &'a Call,
    arguments: &'a [PathArgument],
    effect: Effect,
    /// The flags with which the call opens a file, or 0 if it opens none.
    open_flags: i32,
}

impl PathCall<'_> {
    fn usage(&self, argument: PathArgument) -> Usage {
        Usage {
            need: self.need(argument),
            follows: self.follows(argument.link),
            describes: matches!(self.effect, Effect::Describes(_) | Effect::DescribesVolume),
        }
    }

    /// Returns the kind of change that the call makes to one of its paths, if any.
    fn need(&self, argument: PathArgument) -> Option<Need> {
        // A link or a rename has two paths: first the source, and last the target.
        let is_source = self.arguments.last().is_some_and(|last| last.index != argument.index);
        match self.effect {
            Effect::Opens(_) if writes(self.open_flags) => Some(Need::File),
            // An exchange moves both files.
            Effect::Renames if is_source || rename_flags(self.call) & libc::RENAME_EXCHANGE != 0 => Some(Need::Move),
            Effect::Links if is_source => Some(Need::File),
            Effect::Truncates | Effect::ChangesAttributes => Some(Need::File),
            Effect::Creates | Effect::Links | Effect::Removes | Effect::Renames => Some(Need::Name),
            Effect::Opens(_) | Effect::Describes(_) | Effect::DescribesVolume | Effect::ReadsLink | Effect::Other => {
                None
            }
        }
    }

    /// Returns whether the call follows a symbolic link at the end of a path.
    fn follows(&self, link: Link) -> bool {
        let has_flag = |index: usize, flag: i32| self.call.arguments[index] as i32 & flag != 0;
        let is_exclusive = self.open_flags & libc::O_CREAT != 0 && self.open_flags & libc::O_EXCL != 0;
        match link {
            Link::Followed => self.open_flags & libc::O_NOFOLLOW == 0 && !is_exclusive,
            Link::Kept | Link::Target | Link::NoPath => false,
            Link::FollowedUnless(index) => !has_flag(index, libc::AT_SYMLINK_NOFOLLOW),
            Link::FollowedIf(index) => has_flag(index, libc::AT_SYMLINK_FOLLOW),
        }
    }
}

/// A pointer argument that has to point to other bytes when the kernel runs the call.
struct ReplacedArgument {
    index: usize,
    bytes: Vec<u8>,
}

/// The paths of a call that have been looked up so far.
struct Lookups {
    paths: Vec<Resolved>,
    replaced: Vec<ReplacedArgument>,
    /// The file that holds the contents of a simulated file. It must be removed when the call returns.
    temporary_file: Option<PathBuf>,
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
        let open_flags = self.open_flags(thread, call, effect)?;
        let path_call = PathCall { thread, call, arguments, effect, open_flags };

        let mut lookups =
            Lookups { paths: Vec::with_capacity(arguments.len()), replaced: Vec::new(), temporary_file: None };
        for &argument in arguments {
            let Some(given) = self.given_path(thread, call, argument)? else { return Ok(Decision::Pass) };
            if argument.link == Link::Target {
                lookups.replaced.extend(self.redirect_link_target(node, argument, &given));
            } else if let Some(decision) = self.look_up_argument(&path_call, argument, &given, &mut lookups)? {
                return Ok(decision);
            }
        }
        let Lookups { paths, replaced, temporary_file } = lookups;

        let touches = self.touches_of(thread, call, effect, open_flags, &paths)?;
        let follow_up = match temporary_file {
            Some(file) => Some(FollowUp::Remove(file)),
            None => match self.prepare_effect(node, call, effect, open_flags, &paths) {
                Ok(follow_up) => follow_up,
                Err(error) => return Ok(Decision::failure(error)),
            },
        };

        // The tracer itself carries out a rename or a link between the run's files and the host's.
        let decision = if let Some(decision) = self.cross_call(thread, call, effect, &paths) {
            self.follow_up(thread, follow_up);
            decision
        } else {
            self.run_file_call(thread, call, &replaced, call.arguments, follow_up)?
        };
        // This comes last, because setting the follow-up would discard the touches.
        self.touch_on_success(thread, touches);
        Ok(decision)
    }

    /// Returns the replacement for the target of a new symbolic link, if that target is absolute and redirected.
    fn redirect_link_target(&self, node: usize, argument: PathArgument, target: &Given) -> Option<ReplacedArgument> {
        let real = self.sandbox.redirected(node, &target.normalized())?;
        if target.path.is_relative() {
            return None;
        }
        Some(ReplacedArgument { index: argument.index, bytes: with_nul(&real) })
    }

    /// Redirects and resolves one path of a call, and adds it to `lookups`. Returns a decision instead if this path
    /// already determines the call's result.
    fn look_up_argument(
        &mut self,
        path_call: &PathCall<'_>,
        argument: PathArgument,
        given: &Given,
        lookups: &mut Lookups,
    ) -> io::Result<Option<Decision>> {
        let PathCall { thread, call, effect, .. } = *path_call;
        let is_empty = given.path.as_os_str().is_empty();
        // The kernel refuses to rename a path that does not end in a name.
        if effect == Effect::Renames && !has_name(&given.path) {
            let error = if is_empty { Errno::NOENT } else { Errno::BUSY };
            return Ok(Some(Decision::failure(error)));
        }

        // An empty path stands for a file that is already open, so it is neither simulated nor redirected.
        let path = given.normalized();
        let replacement = if is_empty { None } else { self.replace_system_path(thread, &path, effect) };
        let redirect = match replacement {
            Some(Replacement::Missing) => return Ok(Some(Decision::failure(Errno::NOENT))),
            Some(Replacement::Link(target)) => return self.return_link(thread, call, argument, &target).map(Some),
            Some(Replacement::Path(real)) => Some(real),
            Some(Replacement::Contents(text)) => Some(self.write_temporary_file(&text, lookups)?),
            None => {
                let redirect = self.redirect(self.threads[thread].node, &given.path, &path);
                if is_empty { None } else { redirect }
            }
        };

        let resolved = self.resolve_argument(path_call, argument, given, path, redirect);
        // If there is an earlier path, this one is the new name of a link or a rename.
        if let Some(source) = lookups.paths.first()
            && let Some(error) = self.relink_error(thread, source, given, &resolved)
        {
            return Ok(Some(Decision::failure(error)));
        }

        if let Some(real) = &resolved.redirect {
            lookups.replaced.push(ReplacedArgument { index: argument.index, bytes: with_nul(real) });
        }
        lookups.paths.push(resolved);
        Ok(None)
    }

    /// Writes the contents of a simulated file to a temporary one, and returns the path by which the program opens it.
    fn write_temporary_file(&mut self, text: &str, lookups: &mut Lookups) -> io::Result<PathBuf> {
        let private = self.sandbox.new_system_path();
        let file = self.sandbox.for_tracer(&private);
        fs::write(&file, text)?;
        lookups.temporary_file = Some(file);
        Ok(self.sandbox.for_program(&private))
    }

    /// Like [`Tracer::resolve_path`], but also records the lookup, and finds the file descriptor of a removed file.
    fn resolve_argument(
        &mut self,
        path_call: &PathCall<'_>,
        argument: PathArgument,
        given: &Given,
        path: PathBuf,
        redirect: Option<PathBuf>,
    ) -> Resolved {
        let PathCall { thread, call, effect, open_flags, .. } = *path_call;
        let Thread { process, node, .. } = self.threads[thread];
        let usage = path_call.usage(argument);
        let creates = open_flags & libc::O_CREAT != 0 || usage.need == Some(Need::Name);
        self.record_lookup(node, given, &path, creates);

        let mut resolved = self.resolve_path(thread, given, path, redirect, usage);
        // A rename concerns names, and never the file behind a descriptor.
        if effect != Effect::Renames && is_removed(&resolved.path) {
            let fd = given.fd_of_removed_file(argument.folder_fd(call));
            resolved.unnamed = fd.map(|fd| self.processes[process].link_to(fd));
        }
        resolved
    }

    /// Returns the error of a call that links a removed file to a new name. The kernel would allow that call while the
    /// tracer keeps a link to undo the removal.
    fn relink_error(&self, thread: ThreadId, source: &Resolved, given: &Given, target: &Resolved) -> Option<Errno> {
        let status = source.unnamed.as_ref()?.metadata().ok()?;
        let is_kept_only_by_tracer = self.corrected_link_count(&status) == Some(0);
        // If the new name exists, the kernel refuses the call anyway.
        if !is_kept_only_by_tracer || self.status_of(target).is_some() {
            return None;
        }

        // Looking up the new name as the program would gives the right error, which is usually `ENOENT`.
        let pid = self.processes[self.threads[thread].process].pid;
        let passed_path = target.redirect.as_ref().unwrap_or(&given.path);
        let mut new_name = OsString::from(format!("/proc/{pid}/root"));
        new_name.push(given.folder.join(passed_path));
        rustix::fs::lstat(new_name).err()
    }

    /// Returns the path to pass to the kernel in place of `given`, or `None` if it is not redirected. `normal` is the
    /// normalized form of `given`.
    ///
    /// The result keeps `..` and a trailing `/` or `/.` where possible, because they change the lookup. For example,
    /// `a/` fails unless `a` is a folder, and `a/../b` follows `a` if it is a symbolic link.
    fn redirect(&self, node: usize, given: &Path, normal: &Path) -> Option<PathBuf> {
        let without_dots = self.sandbox.redirected(node, normal)?;
        let (head, tail) = split_before_dots(given);
        let Some(mut with_dots) = self.sandbox.redirected(node, head) else { return Some(without_dots) };
        with_dots.as_mut_os_string().push(tail);
        // A `..` may lead out of the redirected folder.
        Some(if normalize(&with_dots) == without_dots { with_dots } else { without_dots })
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
        let PathArgument { index, link, .. } = argument;
        let path = match call.arguments[index] {
            address if address == 0 || link == Link::NoPath => PathBuf::new(),
            address => self.processes[self.threads[thread].process].memory.read_path(address)?,
        };
        if link == Link::Target {
            return Ok(Some(Given { folder: "/".into(), path }));
        }
        Ok(self.given_in(thread, argument.folder_fd(call), path))
    }

    /// Completes a path that is relative to the file descriptor `folder`, unless it is absolute.
    fn given_in(&self, thread: ThreadId, folder: i32, path: PathBuf) -> Option<Given> {
        let process = &self.processes[self.threads[thread].process];
        let folder = if path.is_absolute() { "/".into() } else { process.path_of(folder)? };
        Some(Given { folder: self.with_virtual_ids(process.node, folder), path })
    }

    /// Finds the file that a path leads to. If the call changes that file, also prepares the sandbox for the change.
    ///
    /// `path` is the normalized form of `given`. `redirect` is the path that the kernel gets instead of `given`, if
    /// any.
    fn resolve_path(
        &mut self,
        thread: ThreadId,
        given: &Given,
        path: PathBuf,
        redirect: Option<PathBuf>,
        usage: Usage,
    ) -> Resolved {
        let Thread { process, node, .. } = self.threads[thread];
        let must_resolve_links = usage.need.is_some() || usage.describes || self.sandbox.has_exposed();
        if !must_resolve_links {
            let private = self.sandbox.private(node, &path);
            return Resolved { path, private, is_inherited: false, unnamed: None, redirect };
        }

        let pid = self.processes[process].pid;
        let passed_path = redirect.as_ref().unwrap_or(&given.path);
        let target = self.sandbox.resolve(node, pid, &given.folder, passed_path, usage.final_link(&given.path));
        let is_inherited = match (self.sandbox.private_of_resolved(node, &target), usage.need) {
            (Some(private), Some(need)) => self.make_changeable(node, &target, &private, need),
            _ => false,
        };

        // `make_changeable` may have routed the path to the host's `/tmp`, so check again whether it is private.
        let detour = self.detour_for_given(given, &target);
        let private = self.sandbox.private_of_resolved(node, &target);
        Resolved { path: target, private, is_inherited, unnamed: None, redirect: redirect.or(detour) }
    }

    /// Prepares the private file `target` for a change, and warns if that fails. Returns whether it is a regular file
    /// that the run has inherited from the host and had not changed yet.
    fn make_changeable(&mut self, node: usize, target: &Path, private: &Path, need: Need) -> bool {
        // This comes first, because `allow_change` may copy the file into the run.
        let is_inherited = !self.sandbox.is_written(private) && self.sandbox.for_tracer(private).is_file();
        if let Err(error) = self.sandbox.allow_change(private, need) {
            let refusal = format!("could not rename the folder {}: {error}", target.display());
            self.nondeterminism.refused(&self.names[node], &refusal);
        }
        is_inherited
    }

    /// Returns the path with which the kernel arrives at `target`, if `given` does not lead there.
    fn detour_for_given(&self, given: &Given, target: &Path) -> Option<PathBuf> {
        let detour = self.sandbox.detour(&given.folder, target)?;
        match given.path.as_os_str().as_bytes() {
            // The call concerns a file that is already open.
            [] => None,
            // A slash at the end makes the kernel insist on a folder, so it is kept.
            [.., b'/'] => Some(detour.join("")),
            _ => Some(detour),
        }
    }

    /// Completes `readlink` with the given target.
    fn return_link(&self, thread: ThreadId, call: &Call, link: PathArgument, target: &Path) -> io::Result<Decision> {
        let target = target.as_os_str().as_bytes();
        // The buffer and its size follow the path. A longer target is cut off.
        let buffer = call.arguments[link.index + 1];
        let capacity = call.arguments[link.index + 2] as usize;
        let length = target.len().min(capacity);
        self.processes[self.threads[thread].process].memory.write(buffer, &target[..length])?;
        Ok(Decision::Return(length.cast_signed() as i64))
    }

    /// Handles `getcwd`. The kernel would return the real path of a folder that is redirected.
    pub(super) fn getcwd_call(&self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [buffer, capacity, ..] = call.arguments;
        let Some(real) = self.processes[process].path_of(libc::AT_FDCWD) else { return Ok(Decision::Pass) };
        let Some(visible) = self.visible_working_folder(node, &real) else { return Ok(Decision::Pass) };

        let bytes = with_nul(&visible);
        if bytes.len() as u64 > capacity {
            return Ok(Decision::failure(Errno::RANGE));
        }
        self.processes[process].memory.write(buffer, &bytes)?;
        Ok(Decision::Return(bytes.len().cast_signed() as i64))
    }

    /// Returns the path under which a node knows the folder `real`, if that folder is redirected and still exists.
    fn visible_working_folder(&self, node: usize, real: &Path) -> Option<PathBuf> {
        if self.sandbox.has_namespaces() {
            return Sandbox::visible_if_exposed(real).filter(|visible| exists(visible));
        }
        let private = self.sandbox.private(node, real)?;
        if exists(real) { Some(self.sandbox.visible(node, &private)) } else { None }
    }

    /// Lets a call run with `arguments`, in which those listed in `replaced` point to the given bytes instead.
    fn run_file_call(
        &mut self,
        thread: ThreadId,
        call: &Call,
        replaced: &[ReplacedArgument],
        mut arguments: [u64; 6],
        follow_up: Option<FollowUp>,
    ) -> io::Result<Decision> {
        let Thread { process, tid, .. } = self.threads[thread];
        let process = &self.processes[process];
        if replaced.iter().any(|argument| argument.bytes.len() > SLOT_BYTES) {
            return Ok(Decision::failure(Errno::NAMETOOLONG));
        }

        // Each replacement gets a slot in the process's scratch memory.
        let mut original = None;
        if !replaced.is_empty()
            && let Some(scratch) = process.clock_table.scratch()
        {
            for (slot, argument) in (scratch..).step_by(SLOT_BYTES).zip(replaced) {
                process.memory.write(slot, &argument.bytes)?;
                arguments[argument.index] = slot;
            }
            call.replace(tid, call.number, arguments)?;
            original = Some(call.arguments);
        }

        let has_work_at_exit = original.is_some() || follow_up.is_some();
        self.threads[thread].file_call =
            if has_work_at_exit { Some(FileCall { original, follow_up, touches: Vec::new() }) } else { None };
        Ok(Decision::Pass)
    }
}

/// Encodes a path as a C string.
fn with_nul(path: &Path) -> Vec<u8> {
    [path.as_os_str().as_bytes(), &[0]].concat()
}

/// Splits a path before its first `/../`, or else before the dots and slashes at its end.
fn split_before_dots(path: &Path) -> (&Path, &OsStr) {
    let bytes = path.as_os_str().as_bytes();
    let ending_length = bytes.iter().rev().take_while(|byte| b"/.".contains(byte)).count();
    let head_length = memchr::memmem::find(bytes, b"/../").unwrap_or(bytes.len() - ending_length);
    let (head, tail) = bytes.split_at(head_length);
    (Path::new(OsStr::from_bytes(head)), OsStr::from_bytes(tail))
}

/// Returns whether a path ends in a name, and not in `.` or `..`. Final slashes are ignored.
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
