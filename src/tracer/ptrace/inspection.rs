//! Shows stopped threads to the caller and to its [`Observer`].

use std::cell::RefCell;
use std::io;
use std::rc::Rc;

use libc::c_int;

use super::process::{Process, ProcessId, Resume, Thread, ThreadId};
use super::registers::{AFTER_BREAKPOINT, BREAKPOINT, Call};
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
        let watch = |(address, label)| {
            let former = memory.read(address).ok().filter(|former| *former != BREAKPOINT)?;
            memory.write(address, &BREAKPOINT).ok().map(|()| (address, (former, label)))
        };
        *watched = Rc::new(wanted.into_iter().filter_map(watch).collect());
    }

    /// Waits for a running thread to stop, like [`Tracer::wait_for`], and informs the observer. A stop that exists only
    /// for the observer is not returned, so it counts for nothing.
    pub(super) fn wait_and_observe(&mut self, thread: ThreadId) -> io::Result<Option<c_int>> {
        loop {
            let status = self.wait_for(thread)?;
            let stop = status.filter(|status| self.observer.is_some() && libc::WIFSTOPPED(*status));
            let is_for_observer = match stop.map(|status| (libc::WSTOPSIG(status), status >> 16)) {
                Some((libc::SIGTRAP, libc::PTRACE_EVENT_SECCOMP)) => {
                    self.observe_write(thread);
                    self.observe_log(thread);
                    system::event_message(self.threads[thread].tid).ok() == Some(filter::OBSERVED_ONLY.into())
                }
                Some((libc::SIGTRAP, 0)) => self.observe_instruction(thread).is_some(),
                _ => false,
            };
            if !is_for_observer {
                return Ok(status);
            }
            self.resume(thread, Resume::Continue)?;
        }
    }

    /// Informs the observer if the thread is about to write to the pipe that is its node's stdout, by any descriptor.
    fn observe_write(&self, thread: ThreadId) -> Option<()> {
        let Thread { tid, process, node, .. } = self.threads[thread];
        let call = Call::of(tid).ok().filter(|call| filter::WRITES.contains(&call.number))?;
        let pipe = self.processes[process].descriptor(call.arguments[0] as i32).ok()??;
        rustix::fs::fstat(&pipe).ok().filter(|it| self.nodes[node].outputs.first() == Some(&(it.st_dev, it.st_ino)))?;
        let unread = usize::try_from(rustix::io::ioctl_fionread(&pipe).ok()?).ok()?;
        self.show(thread, |observer, stop| observer.on_write(stop, unread));
        Some(())
    }

    /// Informs the observer if the thread is about to write to its node's stderr or captured file.
    fn observe_log(&self, thread: ThreadId) -> Option<()> {
        let Thread { tid, process, node, .. } = self.threads[thread];
        self.observer.as_ref().filter(|observer| observer.borrow().wants_logs(node, self.now))?;
        let call = Call::of(tid).ok().filter(|call| filter::WRITES.contains(&call.number))?;
        let (descriptor, process) = (call.arguments[0] as i32, &self.processes[process]);
        (self.is_stderr(thread, descriptor) || self.is_captured_descriptor(thread, descriptor)).then_some(())?;
        let mut bytes = Vec::new();
        for (address, length) in self.buffers(thread, &call).ok()? {
            let start = bytes.len();
            let end = length.checked_add(start as u64).filter(|end| *end <= MAX_SHOWN_BYTES)?;
            bytes.resize(end as usize, 0);
            process.memory.read_into(address, &mut bytes[start..]).ok()?;
        }
        self.show(thread, |observer, stop| observer.on_log(stop, &bytes));
        Some(())
    }

    /// If the thread has hit the breakpoint on a watched instruction, restores the instruction and informs the
    /// observer.
    fn observe_instruction(&self, thread: ThreadId) -> Option<()> {
        let Thread { tid, process, .. } = self.threads[thread];
        let (Process { memory, watched, .. }, call) = (&self.processes[process], Call::none(tid).ok()?);
        let address = call.position().wrapping_sub(AFTER_BREAKPOINT);
        let (former, label) = watched.get(&address)?;
        memory.write(address, former).and_then(|()| call.jump(tid, address)).ok()?;
        self.observer.as_ref()?.borrow_mut().on_reach(*label);
        Some(())
    }
}
