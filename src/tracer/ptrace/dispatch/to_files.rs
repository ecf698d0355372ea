//! Hands system calls and faults to the [files](Files), with what they need from the rest of the tracer.
//!
//! The public methods on files and disks are here too. `Files` is private, so users reach it only through them.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use smallvec::SmallVec;

use crate::folders::{CAPTURED, TMP, file_name};
use crate::ptrace::Tracer;
use crate::ptrace::files::path_calls::{Effect, Link, PathArgument};
use crate::ptrace::files::{CapturedWrite, Files, Given, GivenArgument, UNIX_FAMILY};
use crate::ptrace::host::registers::Call;
use crate::ptrace::records::caller::Caller;
use crate::ptrace::records::process::{Decision, ProcessState, Thread, ThreadId};
use crate::{Damage, DiskFault};

/// The size of `sockaddr_un`.
const UNIX_ADDRESS_BYTES: usize = 110;

impl Tracer {
    /// Starts recording the unsynced changes in each node's folder. Call this before [`Tracer::prepare`].
    pub fn simulate_power_failures(&mut self) {
        self.files.simulate_power_failures();
    }

    /// Cuts the power of a node that has just been killed. Its shared memory is lost, and so are some of its unsynced
    /// changes. Returns descriptions of those changes. The node is silent on the network until it is started again.
    ///
    /// # Errors
    ///
    /// Fails if the node's files cannot be written.
    pub fn cut_power(&mut self, node: usize) -> io::Result<Vec<String>> {
        let has_half_open_connection = self.network.cut_power(node, self.now);
        self.nodes[node].ipc = None;
        self.files.cut_power(node, has_half_open_connection)
    }

    /// Damages the files of a node that is not running. Returns a phrase that describes the damage, if there was any.
    /// No later power failure undoes the damage, or a change that preceded it.
    ///
    /// # Errors
    ///
    /// Fails if the node's files cannot be changed.
    pub fn damage_files(&mut self, node: usize, damage: &Damage) -> io::Result<Option<String>> {
        self.files.damage(node, damage)
    }

    /// Starts or ends a fault of a node's disk.
    pub fn set_disk_fault(&mut self, node: usize, fault: Option<DiskFault>) {
        let processes = self.nodes[node].processes.iter().map(|process| &self.processes[*process]);
        let pids: Vec<_> = processes.filter(|it| it.state == ProcessState::Alive).map(|it| it.pid).collect();
        self.schedule.add(self.files.set_fault(node, &pids, fault));
    }

    /// Returns whether a node's latest power failure lost a file in `/dev/shm` or left a connection half open.
    #[must_use]
    pub fn has_lost_volatile_state(&self, node: usize) -> bool {
        self.files.disk(node).has_lost_volatile_state
    }

    /// Returns whether a disk fault has made one of a node's system calls fail since the node was last started.
    #[must_use]
    pub fn has_seen_disk_error(&self, node: usize) -> bool {
        self.files.disk(node).has_failed
    }

    /// Returns the number of a node's system calls that disk faults have failed, shortened or blocked, or that
    /// have found no free space.
    #[must_use]
    pub fn disk_fault_count(&self, node: usize) -> u64 {
        self.files.disk(node).fault_count
    }

    /// Passes all writes to the [captured files](Tracer::captured_file) to `sink`. Call this before any node starts.
    ///
    /// # Errors
    ///
    /// Fails if the folder of the files cannot be created.
    pub fn capture(&mut self, sink: impl FnMut(CapturedWrite<'_>) + 'static) -> io::Result<()> {
        self.files.capture(Box::new(sink))
    }

    /// Returns the path under which a node knows its captured file. It is the same in every run.
    #[must_use]
    pub fn captured_file(&self, node: usize) -> PathBuf {
        Path::new(TMP).join(CAPTURED).join(file_name(&self.names[node]))
    }

    /// Lets the files handle a part of a thread's system call.
    pub(crate) fn with_files<T>(&mut self, id: ThreadId, handle: impl FnOnce(&mut Files, &mut Caller<'_>) -> T) -> T {
        let Thread { process, node, .. } = self.threads[id];
        let mut caller = Caller {
            id,
            thread: &mut self.threads[id],
            process: &self.processes[process],
            memory: &self.processes[process].memory,
            node,
            name: &self.names[node],
            signaled: &mut self.nodes[node].signaled,
            processes: &self.processes,
            now: self.now,
            clocks: &self.clocks,
            notes: &mut self.nondeterminism,
        };
        handle(&mut self.files, &mut caller)
    }

    /// Returns the decision for a read that fails because of a disk fault, or `None` if the read can proceed.
    pub(crate) fn apply_read_fault(&mut self, thread: ThreadId, call: &Call) -> io::Result<Option<Decision>> {
        self.with_files(thread, |files, caller| files.apply_read_fault(caller, call.arguments[0]))
    }

    /// Handles a system call that takes the paths `arguments`. The tracer reads them, because a path may lead to the
    /// simulated `/proc`, which describes all other subjects.
    pub(crate) fn path_call(
        &mut self,
        thread: ThreadId,
        call: &Call,
        arguments: &[PathArgument],
        effect: Effect,
    ) -> io::Result<Decision> {
        let mut paths = SmallVec::<GivenArgument, 2>::new();
        for &argument in arguments {
            let Some(given) = self.given_path(thread, call, argument)? else { return Ok(Decision::Pass) };
            let is_looked_up = argument.link != Link::Target && !given.is_empty();
            let simulated =
                if is_looked_up { self.replace_system_path(thread, &given.normalized(), effect) } else { None };
            paths.push(GivenArgument { argument, given, simulated });
        }
        self.with_files(thread, |files, caller| files.path_call(caller, call, arguments, effect, paths))
    }

    /// Handles the path of a Unix socket in `bind` or `connect`.
    pub(super) fn on_socket_path(&mut self, thread: ThreadId, call: &Call) -> io::Result<Option<Decision>> {
        let [_, address, length, ..] = call.arguments;
        if let Some(given) = self.given_socket_path(thread, address, length) {
            self.with_files(thread, |files, caller| files.redirect_socket_path(caller, call, &given))?;
        }
        Ok(None)
    }

    /// Reads a path argument. Returns `None` if the kernel will reject the argument.
    fn given_path(&self, thread: ThreadId, call: &Call, argument: PathArgument) -> io::Result<Option<Given>> {
        let memory = &self.processes[self.threads[thread].process].memory;
        let address = call.arguments[argument.index];
        let has_path = address != 0 && argument.link != Link::NoPath;
        let path = if has_path { memory.read_path(address)? } else { PathBuf::new() };
        // The target of a new symbolic link is not looked up, so its folder does not matter.
        if argument.link == Link::Target {
            return Ok(Some(Given { folder: "/".into(), path }));
        }
        Ok(self.given_in(thread, argument.folder_fd(call), path))
    }

    /// Reads the path in a `sockaddr_un`. Returns `None` if the address is unreadable, abstract or of another family.
    fn given_socket_path(&self, thread: ThreadId, address: u64, length: u64) -> Option<Given> {
        let mut bytes = vec![0; (length as usize).min(UNIX_ADDRESS_BYTES)];
        self.processes[self.threads[thread].process].memory.read_into(address, &mut bytes).ok()?;
        let sun_path = bytes.strip_prefix(&UNIX_FAMILY)?;
        // The path ends at the first NUL, if any. An abstract name starts with one.
        let path = sun_path.split(|byte| *byte == 0).next()?;
        if path.is_empty() {
            return None;
        }
        self.given_in(thread, libc::AT_FDCWD, OsStr::from_bytes(path).into())
    }

    /// Completes a path that is relative to the file descriptor `folder_fd`, unless it is absolute.
    fn given_in(&self, thread: ThreadId, folder_fd: i32, path: PathBuf) -> Option<Given> {
        let process = &self.processes[self.threads[thread].process];
        let folder = if path.is_absolute() { "/".into() } else { process.path_of(folder_fd)? };
        Some(Given { folder: self.with_virtual_ids(process.node, folder), path })
    }
}
