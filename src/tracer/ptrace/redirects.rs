//! Traps the writes of a process that redirects its stdout to a pipe or a socket, as the commands of a shell pipeline
//! do. The usual filter lets `write` to stdout pass, so such a write could block in real time. A write to
//! a private file must be trapped too, and so must a write after which another thread may run.
//!
//! The calls that close or replace stdin, stdout or stderr are trapped too. Until such a call, the tracer knows these
//! files without examining them, and keeps a duplicate of stdin.

use std::io;
use std::rc::Rc;

use rustix::fs::{FileType, fstat};

use super::process::{AtExit, Decision, ProcessId, Thread, ThreadId};
use super::registers::{Call, calls};
use super::{Tracer, filter};
use crate::kernel::descriptors::DescriptorKind;

/// Returns whether a call may close or replace the file descriptor `fd`.
fn closes(call: &Call, fd: u32) -> bool {
    let [first, second, ..] = call.arguments.map(|argument| argument as u32);
    match call.number {
        libc::SYS_close => first == fd,
        libc::SYS_close_range => (first..=second).contains(&fd),
        calls::SYS_dup2 | libc::SYS_dup3 => second == fd,
        _ => false,
    }
}

impl Tracer {
    /// Examines the standard streams of a process that has just called `execve`.
    pub(super) fn find_standard_streams(&mut self, process: ProcessId) {
        let state = &self.processes[process];
        let [stdin, stdout, stderr] = [0, 1, 2].map(|fd| state.descriptor(fd).ok().flatten());
        let has_outputs = [(0, &stdout), (1, &stderr)].map(|(output, file)| {
            let file = file.as_ref().and_then(|file| fstat(file).ok());
            file.is_some_and(|file| self.nodes[state.node].outputs.get(output) == Some(&(file.st_dev, file.st_ino)))
        });
        self.processes[process].stdin =
            stdin.filter(|file| self.kind_of(state.node, file) == DescriptorKind::Input).map(Rc::new);
        self.processes[process].lacks_stdout = stdout.is_none();
        self.processes[process].has_outputs = has_outputs;
    }

    /// Prepares for a call that may close or replace a standard stream. Returns a decision if the thread must first
    /// install the filter for stdout. With power failures, only a lone thread with its original stdout goes without it.
    pub(super) fn guard_standard_streams(&mut self, thread: ThreadId, call: &Call) -> io::Result<Option<Decision>> {
        let Thread { process, node, .. } = self.threads[thread];
        for fd in (0..=2).filter(|fd| closes(call, *fd)) {
            // Processes can share their table of file descriptors.
            for process in &self.nodes[node].processes {
                match fd {
                    0 => self.processes[*process].stdin = None,
                    _ => self.processes[*process].has_outputs[fd as usize - 1] = false,
                }
            }
        }
        let needs_filter = self.nodes[node].disk.cache.is_some()
            && (closes(call, 1) || self.processes[process].lacks_stdout || filter::SPAWNS.contains(&call.number));
        if needs_filter { self.trap_stdout(thread, call) } else { Ok(None) }
    }

    /// Handles `dup2` or `dup3` onto a standard stream. If needed, the process first installs another filter, which its
    /// children inherit, and then repeats the call.
    pub(super) fn redirect_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        if !self.nodes[node].base.outputs().iter().any(|fd| closes(call, *fd)) {
            return Ok(Decision::Pass);
        }
        let is_private = self.open_file(thread, call.arguments[0])?.is_some_and(|open| open.private.is_some());
        let file = self.processes[process].descriptor(call.arguments[0] as i32)?.and_then(|file| fstat(file).ok());
        let may_block = file.is_some_and(|file| {
            matches!(FileType::from_raw_mode(file.st_mode), FileType::Fifo | FileType::Socket)
                && !self.nodes[node].outputs.contains(&(file.st_dev, file.st_ino))
        });
        let replaced = if may_block || is_private { self.trap_stdout(thread, call)? } else { None };
        Ok(replaced.unwrap_or(Decision::Pass))
    }

    /// Makes a thread install the filter that traps `write` to stdout and stderr, and then repeat `call`. Returns
    /// `None` if the process has that filter already.
    pub(super) fn trap_stdout(&mut self, thread: ThreadId, call: &Call) -> io::Result<Option<Decision>> {
        let Thread { tid, process, .. } = self.threads[thread];
        let process = &mut self.processes[process];
        let (Some(program), false) = (process.clock_table.scratch(), process.traps_stdout) else { return Ok(None) };
        // A `sock_fprog` holds the number of instructions and their address.
        let instructions = filter::for_stdout();
        let mut bytes = [instructions.len() as u64, program + 16].map(u64::to_ne_bytes).concat();
        for libc::sock_filter { code, jt, jf, k } in instructions {
            bytes.extend([&code.to_ne_bytes()[..], &[jt, jf], &k.to_ne_bytes()].concat());
        }
        process.memory.write(program, &bytes)?;
        process.traps_stdout = true;
        let flags = libc::SECCOMP_FILTER_FLAG_TSYNC | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
        call.replace(tid, libc::SYS_seccomp, [libc::SECCOMP_SET_MODE_FILTER.into(), flags, program, 0, 0, 0])?;
        Ok(Some(Decision::PassUntilExit(AtExit::Filtered, None)))
    }
}
