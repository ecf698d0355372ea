//! Locks of programs: their words are in the memory of processes, and who waits for one is parked.

use std::io;

use super::Tracer;
use super::decide::FREE_POLLS;
use super::process::{Decision, OnTimeout, Process, ProcessId, Resume, Thread, ThreadId, Waiting};
use super::registers::Call;
use super::system;
use crate::kernel::Memory;
use crate::kernel::futexes::{Caller, Outcome, Timeout, Waiter, Word};

/// A process, whose memory has the words of locks.
struct Owned<'a>(ProcessId, &'a Process);

impl Memory for Owned<'_> {
    fn read_u32(&self, address: u64) -> io::Result<u32> {
        self.1.memory.read_u32(address)
    }

    fn read_u64(&self, address: u64) -> io::Result<u64> {
        self.1.memory.read_u64(address)
    }

    fn write_u32(&self, address: u64, value: u32) -> io::Result<()> {
        self.1.memory.write(address, &value.to_ne_bytes())
    }

    fn word(&self, address: u64) -> Word {
        let Process { node, pid, .. } = *self.1;
        let maps = std::fs::read_to_string(format!("/proc/{pid}/maps")).unwrap_or_default();
        let shared = maps.lines().find_map(|line| {
            let mut words = line.split_ascii_whitespace();
            let number = |text: &str| u64::from_str_radix(text, 16).ok();
            let (start, end) = words.next()?.split_once('-')?;
            let start = number(start)?;
            if !(start..number(end)?).contains(&address) || !words.next()?.ends_with('s') {
                return None;
            }
            let place = number(words.next()?)? + (address - start);
            let (major, minor) = words.next()?.split_once(':')?;
            let device = number(major)? << 32 | number(minor)?;
            Some(Word::Shared { node, device, file: words.next()?.parse().ok()?, place })
        });
        shared.unwrap_or(Word::Own(self.0, address))
    }
}

impl Tracer {
    pub(super) fn futex(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, virtual_tid, .. } = self.threads[thread];
        let caller = Caller { process, thread, number: virtual_tid.cast_unsigned() };
        let memory = Owned(process, &self.processes[process]);
        let (waiter, timeout) = match self.futexes.call(caller, call.arguments, &memory)? {
            Outcome::Return(result, woken) => {
                self.let_go_on(woken);
                return Ok(Decision::Return(result));
            }
            Outcome::Wait(waiter, timeout) => (waiter, timeout),
        };
        let due = match timeout {
            Timeout::Never => None,
            Timeout::After(address) => self.relative(thread, address)?,
            Timeout::Until(address, clock) => self.absolute(thread, address, clock)?,
        };
        let timed_out = -i64::from(libc::ETIMEDOUT);
        if due.is_some_and(|due| due <= self.node_time(self.threads[thread].node)) {
            return Ok(self.back_off(thread, FREE_POLLS, Decision::Return(timed_out)));
        }
        self.reset_backoff(thread);
        Ok(Decision::Park(Waiting::Futex(waiter), due, OnTimeout::Return(timed_out), None))
    }

    /// Whether a wait that a signal has interrupted has missed nothing since.
    pub(super) fn is_in_time(&self, waiter: &Waiter, thread: ThreadId) -> bool {
        let process = self.threads[thread].process;
        waiter.is_in_time(&Owned(process, &self.processes[process]))
    }

    /// What a process has mapped at an address.
    pub(super) fn word_at(&self, process: ProcessId, address: u64) -> Word {
        Owned(process, &self.processes[process]).word(address)
    }

    /// The waits of these threads have succeeded.
    fn let_go_on(&mut self, woken: Vec<ThreadId>) {
        for thread in woken {
            self.make_ready(thread, Resume::Return(0));
        }
    }

    /// Wakes the threads of a process whose word the kernel has cleared, as it does when a thread ends.
    pub(super) fn wake_after_exit(&mut self, process: ProcessId) {
        let woken = self.futexes.after_exit(process, &Owned(process, &self.processes[process]));
        self.let_go_on(woken);
    }

    /// A process is about to end: gives up the locks of all its threads.
    pub(super) fn abandon_all_locks(&mut self, process: ProcessId) {
        for thread in self.processes[process].threads.clone() {
            self.abandon_locks(thread);
        }
    }

    /// A thread is about to end: gives up its robust locks.
    pub(super) fn abandon_locks(&mut self, thread: ThreadId) {
        let Thread { tid, process, virtual_tid, .. } = self.threads[thread];
        if let Ok(list @ 1..) = system::robust_list(tid) {
            let memory = Owned(process, &self.processes[process]);
            let woken = self.futexes.abandon(virtual_tid.cast_unsigned(), list, &memory);
            self.let_go_on(woken);
        }
    }
}
