//! Redirects paths: translates virtual PIDs and TIDs under `/proc`, and replaces `/etc/hosts` with a file that lists
//! the nodes.

use std::io;

use libc::pid_t;

use super::Tracer;
use super::process::{AtExit, Decision, Thread, ThreadId};
use super::registers::{Call, calls};

/// The size of the buffer for a path, in bytes. Longer paths are not translated.
const MAX_PATH_BYTES: usize = 512;

impl Tracer {
    /// Handles a system call whose argument at `index` is a path, by passing the translated path to the kernel.
    pub(super) fn path_call(&self, thread: ThreadId, call: &Call, index: usize) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let process = &self.processes[process];
        let opens = matches!(call.number, calls::SYS_open | libc::SYS_openat | libc::SYS_openat2);
        let mut bytes = [0; MAX_PATH_BYTES];
        let path = process.memory.read_string(call.arguments[index], &mut bytes)?;
        let real = match path {
            Some("/etc/hosts") if opens => Some(self.network.hosts_file()),
            Some("/proc/self") if matches!(call.number, calls::SYS_readlink | libc::SYS_readlinkat) => {
                let mut pid = process.virtual_pid.to_string();
                pid.truncate(call.arguments[index + 2] as usize);
                process.memory.write(call.arguments[index + 1], pid.as_bytes())?;
                return Ok(Decision::Return(pid.len().cast_signed() as i64));
            }
            // Real IDs are accepted too, because directory listings contain them. PID 1 is the parent of every node.
            Some(path) if path.starts_with("/proc/") => translate_ids(path, |pid| {
                let is_own = self.by_tid.get(&pid).is_some_and(|thread| self.threads[*thread].node == node);
                self.real_id(node, pid).or((is_own || pid == 1).then_some(pid))
            }),
            _ => return Ok(Decision::Pass),
        };
        let Some(real) = real else { return Ok(Decision::Return(-i64::from(libc::ENOENT))) };
        if path == Some(&real) {
            return Ok(Decision::Pass);
        }
        let Some(scratch) = process.clock_table.scratch() else { return Ok(Decision::Pass) };
        process.memory.write(scratch, &[real.as_bytes(), &[0]].concat())?;
        Ok(Decision::PassUntilExit(AtExit::Nothing, Some((index, scratch))))
    }
}

/// Translates the IDs in a path such as `/proc/1/task/2/stat`. Returns `None` if an ID is unknown.
fn translate_ids(path: &str, real: impl Fn(pid_t) -> Option<pid_t>) -> Option<String> {
    let mut parts: Vec<_> = path.split('/').map(str::to_owned).collect();
    for (at, folder) in [(2, "proc"), (4, "task")] {
        if let Some(pid) = parts.get(at).and_then(|part| part.parse().ok()).filter(|_| parts[at - 1] == folder) {
            parts[at] = real(pid)?.to_string();
        }
    }
    Some(parts.join("/"))
}
