//! Files that are others than their paths say: those below `/proc` that belong to a process or a thread, which programs
//! know by a virtual number, and the names of hosts, which are those of the nodes.

use std::io;

use libc::pid_t;

use super::Tracer;
use super::process::{AtExit, Decision, Thread, ThreadId};
use super::registers::{Call, calls};

/// The longest path in which numbers are replaced.
const LONGEST: usize = 512;

impl Tracer {
    /// A call whose argument at this index is a path: the kernel gets the real one.
    pub(super) fn path_call(&self, thread: ThreadId, call: &Call, index: usize) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let process = &self.processes[process];
        let opens = matches!(call.number, calls::SYS_open | libc::SYS_openat | libc::SYS_openat2);
        let mut bytes = [0; LONGEST];
        let path = process.memory.read_string(call.arguments[index], &mut bytes)?;
        let real = match path {
            Some("/etc/hosts") if opens => Some(self.network.hosts_file()),
            Some("/proc/self") if matches!(call.number, calls::SYS_readlink | libc::SYS_readlinkat) => {
                let mut number = process.virtual_pid.to_string();
                number.truncate(call.arguments[index + 2] as usize);
                process.memory.write(call.arguments[index + 1], number.as_bytes())?;
                return Ok(Decision::Return(number.len().cast_signed() as i64));
            }
            // A listing of a folder has real numbers, and the parent of a node is process 1.
            Some(path) if path.starts_with("/proc/") => renumbered(path, |number| {
                let is_own = self.by_tid.get(&number).is_some_and(|thread| self.threads[*thread].node == node);
                self.real_number(node, number).or((is_own || number == 1).then_some(number))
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

/// A path such as `/proc/1/task/2/stat` with real numbers; `None` if one has none.
fn renumbered(path: &str, real: impl Fn(pid_t) -> Option<pid_t>) -> Option<String> {
    let mut parts: Vec<_> = path.split('/').map(str::to_owned).collect();
    for (at, folder) in [(2, "proc"), (4, "task")] {
        if let Some(number) = parts.get(at).and_then(|part| part.parse().ok()).filter(|_| parts[at - 1] == folder) {
            parts[at] = real(number)?.to_string();
        }
    }
    Some(parts.join("/"))
}
