//! Connects the futex model to the tracees: gives the model access to their memory, and parks and wakes their threads.

use std::io;

use crate::kernel::Memory;
use crate::kernel::futexes::{Caller, FutexKey, FutexOutcome, FutexTimeout, Waiter};
use crate::kernel::polling::FREE_POLLS;
use crate::ptrace::Tracer;
use crate::ptrace::host::memory_map::MemoryMap;
use crate::ptrace::host::registers::Call;
use crate::ptrace::host::system;
use crate::ptrace::records::process::{Decision, OnTimeout, Process, ProcessId, Resume, Thread, ThreadId, Waiting};

/// The futex model's view of a process's memory.
struct ProcessMemory<'a> {
    id: ProcessId,
    process: &'a Process,
}

impl Memory for ProcessMemory<'_> {
    fn read_u32(&self, address: u64) -> io::Result<u32> {
        self.process.memory.read_u32(address)
    }

    fn read_u64(&self, address: u64) -> io::Result<u64> {
        self.process.memory.read_u64(address)
    }

    fn write_u32(&self, address: u64, value: u32) -> io::Result<()> {
        self.process.memory.write(address, &value.to_ne_bytes())
    }

    /// Identifies a futex by its place in a file if it lies in a shared mapping, and otherwise by its address.
    fn word(&self, address: u64) -> FutexKey {
        let Process { node, pid, .. } = *self.process;
        // Without readable maps, as after the process has ended, the futex counts as private.
        let map = MemoryMap::read(pid);
        let region = map.regions().find(|region| region.addresses.contains(&address));
        let Some(region) = region.filter(|region| region.is_shared) else {
            return FutexKey::Private(self.id, address);
        };
        FutexKey::Shared { node, device: region.device, file: region.inode, offset: region.offset_in_file(address) }
    }
}

impl Tracer {
    /// Handles `futex`.
    pub(crate) fn futex(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, virtual_tid, .. } = self.threads[thread];
        let caller = Caller { process, thread, tid: virtual_tid.cast_unsigned() };
        let memory = ProcessMemory { id: process, process: &self.processes[process] };
        match self.futexes.call(caller, call.arguments, &memory)? {
            FutexOutcome::Return(result, woken) => {
                for waiter in &woken {
                    self.show_wake(thread, *waiter);
                }
                self.wake_waiters(woken);
                Ok(Decision::Return(result))
            }
            FutexOutcome::Wait(waiter, timeout) => self.wait_on_futex(thread, waiter, timeout),
        }
    }

    /// Parks a thread on a futex. A wait whose deadline has already passed counts as an empty poll.
    fn wait_on_futex(&mut self, thread: ThreadId, waiter: Waiter, timeout: FutexTimeout) -> io::Result<Decision> {
        let due = match timeout {
            FutexTimeout::Never => None,
            FutexTimeout::After(address) => self.read_relative_time(thread, address)?,
            FutexTimeout::Until(address, clock) => self.read_absolute_time(thread, address, clock)?,
        };
        let timed_out = -i64::from(libc::ETIMEDOUT);
        if due.is_some_and(|due| due <= self.node_time(self.threads[thread].node)) {
            return Ok(self.back_off(thread, FREE_POLLS, Decision::Return(timed_out)));
        }
        self.threads[thread].reset_backoff();
        Ok(Decision::Park {
            waiting: Waiting::Futex(waiter),
            due,
            on_timeout: OnTimeout::Return(timed_out),
            mask: None,
        })
    }

    /// Returns whether an interrupted futex wait can restart, because its futex word has not changed.
    pub(crate) fn can_restart(&self, waiter: &Waiter, thread: ThreadId) -> bool {
        let process = self.threads[thread].process;
        waiter.can_restart(&ProcessMemory { id: process, process: &self.processes[process] })
    }

    /// Completes the futex waits of these threads successfully.
    fn wake_waiters(&mut self, woken: Vec<ThreadId>) {
        for thread in woken {
            self.make_ready(thread, Resume::Return(0));
        }
    }

    /// Wakes the waiters whose futex word the kernel cleared when a thread of `process` exited.
    pub(crate) fn wake_after_exit(&mut self, process: ProcessId) {
        let woken = self.futexes.after_exit(process, &ProcessMemory { id: process, process: &self.processes[process] });
        self.wake_waiters(woken);
    }

    /// Releases the robust futexes of all threads in an exiting process.
    pub(crate) fn release_all_robust_futexes(&mut self, process: ProcessId) {
        for thread in self.processes[process].threads.clone() {
            self.release_robust_futexes(thread);
        }
    }

    /// Releases the robust futexes of an exiting thread, and wakes their waiters.
    pub(crate) fn release_robust_futexes(&mut self, thread: ThreadId) {
        const NO_LIST: u64 = 0;
        let Thread { tid, process, virtual_tid, .. } = self.threads[thread];
        // The query fails for a thread that is already gone, which must not stop the exit of its process.
        let list = system::robust_list(tid).unwrap_or(NO_LIST);
        if list == NO_LIST {
            return;
        }

        let memory = ProcessMemory { id: process, process: &self.processes[process] };
        let woken = self.futexes.release_robust(virtual_tid.cast_unsigned(), list, &memory);
        self.wake_waiters(woken);
    }
}
