//! Traps the writes of a process that redirects its stdout to a pipe or a socket, as the commands of a shell pipeline
//! do. The usual filter lets `write` to stdout pass, so such a write could block in real time. A write to
//! a private file must be trapped too, and so must a write after which another thread may run.
//!
//! The calls that close or replace stdin, stdout or stderr are trapped too. Until such a call, the tracer knows these
//! files without examining them, and keeps a duplicate of stdin.

use std::io;
use std::os::fd::OwnedFd;
use std::rc::Rc;

use rustix::fs::{FileType, fstat};

use super::filter::{self, STDERR, STDIN, STDOUT};
use crate::kernel::descriptors::DescriptorKind;
use crate::ptrace::Tracer;
use crate::ptrace::host::registers::{Call, calls};
use crate::ptrace::records::process::{
    AtExit, Decision, KnownOutputs, NodeOutput, Process, ProcessId, Thread, ThreadId,
};

/// Encodes a `struct sock_fprog` that is to be placed at `address`, followed by the instructions to which it points.
fn encode_filter(instructions: &[libc::sock_filter], address: u64) -> Vec<u8> {
    let instructions_address = address + size_of::<libc::sock_fprog>() as u64;
    let mut bytes = [instructions.len() as u64, instructions_address].map(u64::to_ne_bytes).concat();
    for instruction in instructions {
        bytes.extend(instruction.code.to_ne_bytes());
        bytes.extend([instruction.jt, instruction.jf]);
        bytes.extend(instruction.k.to_ne_bytes());
    }
    bytes
}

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
    /// Records which standard streams of a process that has just called `execve` are those of its node.
    pub(crate) fn record_standard_streams(&mut self, process: ProcessId) {
        let node = self.processes[process].node;
        let duplicate = |fd: u32| self.processes[process].descriptor(fd.cast_signed()).ok().flatten();
        let [stdin, stdout, stderr] = [STDIN, STDOUT, STDERR].map(duplicate);
        let known_outputs = KnownOutputs {
            stdout: stdout.as_ref().is_some_and(|file| self.leads_to_output(node, file, NodeOutput::Stdout)),
            stderr: stderr.as_ref().is_some_and(|file| self.leads_to_output(node, file, NodeOutput::Stderr)),
        };
        let node_stdin = stdin.filter(|file| self.kind_of(node, file) == DescriptorKind::Input);

        let process = &mut self.processes[process];
        process.stdin = node_stdin.map(Rc::new);
        process.lacks_stdout = stdout.is_none();
        process.known_outputs = known_outputs;
    }

    fn leads_to_output(&self, node: usize, file: &OwnedFd, output: NodeOutput) -> bool {
        fstat(file).is_ok_and(|status| self.nodes[node].is_output(output, &status))
    }

    /// Prepares for a call that may close or replace a standard stream. Returns a decision if the thread must first
    /// install the filter for stdout.
    pub(crate) fn guard_standard_streams(&mut self, thread: ThreadId, call: &Call) -> io::Result<Option<Decision>> {
        let Thread { process, node, .. } = self.threads[thread];
        self.forget_closed_streams(node, call);

        let has_power_failures = self.files.disk(node).has_cache();
        if !has_power_failures {
            return Ok(None);
        }

        // To simulate power failures, the tracer must see every write to a file. Writes to stdout are not trapped at
        // first, so trap them as soon as a file could get that descriptor. Also trap them before the process creates a
        // thread or a child, because only a single thread may run without the filter.
        let may_become_file = closes(call, STDOUT) || self.processes[process].lacks_stdout;
        let spawns = filter::SPAWNS.contains(&call.number);
        if may_become_file || spawns { self.trap_stdout(thread, call) } else { Ok(None) }
    }

    /// Records that the standard streams that a call may close or replace are no longer known to be the node's.
    fn forget_closed_streams(&mut self, node: usize, call: &Call) {
        for fd in (STDIN..=STDERR).filter(|fd| closes(call, *fd)) {
            // Processes can share their table of file descriptors, so all of them forget the stream.
            for &affected in &self.nodes[node].processes {
                let Process { stdin, known_outputs, .. } = &mut self.processes[affected];
                match fd {
                    STDIN => *stdin = None,
                    STDOUT => known_outputs.stdout = false,
                    _ => known_outputs.stderr = false,
                }
            }
        }
    }

    /// Handles `dup2` or `dup3` onto a standard stream. If needed, the process first installs another filter, which its
    /// children inherit, and then repeats the call.
    pub(super) fn redirect_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let replaces_output = self.nodes[node].base.outputs().iter().any(|fd| closes(call, *fd));
        if !replaces_output {
            return Ok(Decision::Pass);
        }

        // Writes must be trapped if they go to a private file, or could block in real time.
        let [source_fd, ..] = call.arguments;
        let is_private = self.files.is_private(&self.processes[process], source_fd)?;
        let source = self.processes[process].descriptor(source_fd as i32)?;
        let may_block = source.is_some_and(|file| self.may_block_writer(node, &file));
        if !is_private && !may_block {
            return Ok(Decision::Pass);
        }

        let filter_installation = self.trap_stdout(thread, call)?;
        Ok(filter_installation.unwrap_or(Decision::Pass))
    }

    /// Returns whether a file is a pipe or a socket, other than the node's own stdout and stderr.
    fn may_block_writer(&self, node: usize, file: &OwnedFd) -> bool {
        let Ok(status) = fstat(file) else { return false };
        let is_node_output = self.nodes[node].is_any_output(&status);
        !is_node_output && matches!(FileType::from_raw_mode(status.st_mode), FileType::Fifo | FileType::Socket)
    }

    /// Makes a thread install the filter that traps `write` to stdout and stderr, and then repeat `call`. Returns
    /// `None` if the process has that filter already, or no scratch memory to hold it.
    pub(crate) fn trap_stdout(&mut self, thread: ThreadId, call: &Call) -> io::Result<Option<Decision>> {
        let Thread { tid, process, .. } = self.threads[thread];
        let process = &mut self.processes[process];
        if process.traps_stdout {
            return Ok(None);
        }
        let Some(scratch) = process.clock_table.scratch() else { return Ok(None) };
        process.memory.write(scratch, &encode_filter(&filter::for_stdout(), scratch))?;
        process.traps_stdout = true;

        let flags = libc::SECCOMP_FILTER_FLAG_TSYNC | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
        call.replace(tid, libc::SYS_seccomp, [libc::SECCOMP_SET_MODE_FILTER.into(), flags, scratch, 0, 0, 0])?;
        Ok(Some(Decision::PassUntilExit(AtExit::Filtered, None)))
    }
}
