//! Shows stopped threads to the caller and to its [`Observer`].

use std::cell::RefCell;
use std::io;
use std::rc::Rc;

use libc::c_int;

use super::memory::TraceeBuffer;
use super::process::{NodeOutput, Process, ProcessId, Resume, Thread, ThreadId};
use super::registers::{AFTER_BREAKPOINT, BREAKPOINT, Call};
use super::system::{NO_EVENT, ptrace_event};
use super::{Tracer, filter, system};
use crate::observer::{Observer, Stop, StoppedThread};

/// The maximum length of a write to a log that the observer is shown, in bytes. It is the capacity of the pipe.
const MAX_SHOWN_BYTES: u64 = 1 << 20;

impl Tracer {
    /// Sets the observer. Call this before any command is [prepared](Tracer::prepare).
    pub fn observe(&mut self, observer: Rc<RefCell<dyn Observer>>) {
        self.observer = Some(observer);
    }

    /// Returns the threads of a node, grouped by process. Threads that are blocked in an untrapped call are left out.
    #[must_use]
    pub fn stopped_threads(&self, node: usize) -> Vec<StoppedThread> {
        self.threads_of(node).into_iter().filter_map(|thread| self.stopped(thread)).collect()
    }

    /// Returns the thread that aborted the run by computing without ever blocking, and its node.
    #[must_use]
    pub fn busy_thread(&self) -> Option<(usize, StoppedThread)> {
        self.busy.and_then(|thread| Some((self.threads[thread].node, self.stopped(thread)?)))
    }

    fn stopped(&self, thread: ThreadId) -> Option<StoppedThread> {
        let Thread { tid, virtual_tid: id, process, .. } = self.threads[thread];
        Some(StoppedThread { pid: self.processes[process].pid, id, registers: system::registers(tid).ok()?.to_vec() })
    }

    /// Shows a stopped thread to the observer, if there is one.
    pub(super) fn show(&self, thread: ThreadId, notify: impl FnOnce(&mut dyn Observer, &Stop<'_>)) {
        let Some(observer) = &self.observer else { return };
        let Some(stopped) = self.stopped(thread) else { return };
        let threads = |node| self.stopped_threads(node);
        let stop = Stop { node: self.threads[thread].node, now: self.now, thread: stopped, threads: &threads };
        notify(&mut *observer.borrow_mut(), &stop);
    }

    /// Tells the observer that a stopped thread has started or woken another thread.
    pub(super) fn show_wake(&self, thread: ThreadId, woken: ThreadId) {
        self.show(thread, |observer, stop| observer.on_wake(stop, self.threads[woken].virtual_tid));
    }

    /// Sets a breakpoint on each instruction that the observer wants to watch in a newly executed program.
    pub(super) fn watch_instructions(&mut self, process: ProcessId) {
        let Some(observer) = &self.observer else { return };
        let Process { pid, memory, watched, .. } = &mut self.processes[process];
        let wanted = observer.borrow_mut().on_exec(*pid);
        assert!(wanted.is_empty() || self.switches.cpus == 1, "thread switches need the breakpoints for themselves");

        let mut breakpoints = Vec::new();
        for (address, label) in wanted {
            let Ok(original_code) = memory.read(address) else { continue };
            // Skip an address that has a breakpoint already, because its original code cannot be read here.
            if original_code == BREAKPOINT {
                continue;
            }
            if memory.write(address, &BREAKPOINT).is_ok() {
                breakpoints.push((address, (original_code, label)));
            }
        }
        *watched = Rc::new(breakpoints.into_iter().collect());
    }

    /// Waits for a running thread to stop, like [`Tracer::wait_for`], and informs the observer. If the thread has
    /// stopped only for the observer, resumes it and waits again, so that observing does not change the run.
    pub(super) fn wait_and_observe(&mut self, thread: ThreadId) -> io::Result<Option<c_int>> {
        loop {
            let Some(status) = self.wait_for(thread)? else { return Ok(None) };
            if self.observer.is_none() || !libc::WIFSTOPPED(status) {
                return Ok(Some(status));
            }

            let is_only_for_observer = match (libc::WSTOPSIG(status), ptrace_event(status)) {
                (libc::SIGTRAP, libc::PTRACE_EVENT_SECCOMP) => {
                    self.observe_write(thread);
                    self.observe_log(thread);
                    system::event_message(self.threads[thread].tid).ok() == Some(filter::OBSERVED_ONLY.into())
                }
                (libc::SIGTRAP, NO_EVENT) => self.observe_instruction(thread),
                _ => false,
            };
            if !is_only_for_observer {
                return Ok(Some(status));
            }
            self.resume(thread, Resume::Continue)?;
        }
    }

    /// Informs the observer if the thread is about to write to the pipe that is its node's stdout, by any descriptor.
    fn observe_write(&self, thread: ThreadId) {
        let Thread { tid, process, node, .. } = self.threads[thread];
        let Some(call) = pending_write(tid) else { return };
        let fd = call.arguments[0] as i32;
        let Ok(Some(file)) = self.processes[process].descriptor(fd) else { return };
        let Ok(status) = rustix::fs::fstat(&file) else { return };

        let is_stdout = self.nodes[node].is_output(NodeOutput::Stdout, &status);
        if is_stdout && let Ok(unread) = rustix::io::ioctl_fionread(&file) {
            self.show(thread, |observer, stop| observer.on_write(stop, unread as usize));
        }
    }

    /// Informs the observer if the thread is about to write to its node's stderr or captured file.
    fn observe_log(&self, thread: ThreadId) {
        let Thread { tid, node, .. } = self.threads[thread];
        let wants_logs = self.observer.as_ref().is_some_and(|observer| observer.borrow().wants_logs(node, self.now));
        if !wants_logs {
            return;
        }

        let Some(call) = pending_write(tid) else { return };
        let fd = call.arguments[0] as i32;
        let is_log = self.is_stderr(thread, fd) || self.is_captured_descriptor(thread, fd);
        if is_log && let Some(bytes) = self.read_logged_bytes(thread, &call) {
            self.show(thread, |observer, stop| observer.on_log(stop, &bytes));
        }
    }

    /// Returns the bytes that a call is about to write, unless they are unreadable or exceed [`MAX_SHOWN_BYTES`].
    fn read_logged_bytes(&self, thread: ThreadId, call: &Call) -> Option<Vec<u8>> {
        let memory = &self.processes[self.threads[thread].process].memory;
        let mut bytes = Vec::new();
        for TraceeBuffer { address, length } in self.buffers(thread, call).ok()? {
            let start = bytes.len();
            let end = length.saturating_add(start as u64);
            if end > MAX_SHOWN_BYTES {
                return None;
            }
            bytes.resize(end as usize, 0);
            memory.read_into(address, &mut bytes[start..]).ok()?;
        }
        Some(bytes)
    }

    /// If the thread has hit the breakpoint on a watched instruction, restores the instruction, rewinds the thread to
    /// it and informs the observer. Returns whether it has done so.
    fn observe_instruction(&self, thread: ThreadId) -> bool {
        let Some(observer) = &self.observer else { return false };
        let Thread { tid, process, .. } = self.threads[thread];
        let Process { memory, watched, .. } = &self.processes[process];
        let Ok(registers) = Call::read_outside_call(tid) else { return false };
        let address = registers.position().wrapping_sub(AFTER_BREAKPOINT);
        let Some((original_code, label)) = watched.get(&address) else { return false };

        let rewound = memory.write(address, original_code).and_then(|()| registers.jump(tid, address));
        if rewound.is_err() {
            return false;
        }
        observer.borrow_mut().on_reach(*label);
        true
    }
}

/// Returns the call at whose entry a thread is stopped, if it is a write.
fn pending_write(tid: libc::pid_t) -> Option<Call> {
    Call::read(tid).ok().filter(|call| filter::WRITES.contains(&call.number))
}
