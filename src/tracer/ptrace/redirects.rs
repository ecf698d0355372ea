//! Traps the writes of a process that redirects its stdout to a pipe or a socket, as the commands of a shell pipeline
//! do. The usual filter lets `write` to stdout pass, so such a write could block in real time. A write to
//! a private file must be trapped too, and so must a write after which another thread may run.

use std::io;

use rustix::fs::{FileType, fstat};

use super::process::{AtExit, Decision, Thread, ThreadId};
use super::registers::Call;
use super::{Tracer, filter};

impl Tracer {
    /// Handles `dup2` or `dup3` onto stdout or stderr. If needed, the process first installs another filter, which its
    /// children inherit, and then repeats the call.
    pub(super) fn redirect_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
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
        Ok(Some(Decision::PassUntilExit(AtExit::Repeat, None)))
    }
}
