//! What a signal tells its receiver (`siginfo_t`): who sent it, with which value, or which timer has expired.
//!
//! The tracer sends all signals, and the kernel lets nobody claim that a signal comes from `kill` or from the kernel.
//! So such a signal is sent with a code that no other has, and what the program reads is corrected: at the delivery to
//! a handler, and when `sigwaitinfo` or a `signalfd` has returned it.

use libc::{c_int, pid_t};

use super::Tracer;
use super::process::{ProcessId, ThreadId};
use super::system;

/// The size of a `siginfo_t`, and of the record that is read from a `signalfd`.
pub(super) const SIZE: usize = 128;
/// Added to a code that only the kernel may use.
const DISGUISE: i32 = -1_000_000;
/// `SI_KERNEL`.
const BY_KERNEL: i32 = 0x80;

/// Where the fields are.
#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    code: usize,
    /// The number of the sender, or of the child that has ended; in a `siginfo_t` also of the timer.
    sender: usize,
    timer: usize,
    overrun: usize,
    /// The processor time of a child, as a user and as the system.
    times: usize,
}

impl Layout {
    /// Whether it is that of a record, of which a call may return several.
    pub(super) fn is_record(self) -> bool {
        self.sender == RECORD.sender
    }
}

/// `siginfo_t`.
pub(super) const SIGINFO: Layout = Layout { code: 8, sender: 16, timer: 16, overrun: 20, times: 32 };
/// `signalfd_siginfo`.
pub(super) const RECORD: Layout = Layout { code: 8, sender: 12, timer: 24, overrun: 32, times: 56 };
/// Where `siginfo_t` has the user who sent a signal, and its value.
const USER: usize = 20;
const VALUE: usize = 24;

/// A `siginfo_t`.
#[derive(Debug, Clone, Copy)]
pub(super) struct SignalInfo(pub(super) [u8; SIZE]);

impl SignalInfo {
    /// Of a signal that a process with this virtual number sends, by `kill` or `tgkill`.
    pub(super) fn by_process(code: i32, sender: pid_t) -> Self {
        let user = rustix::process::getuid().as_raw();
        Self([0; SIZE]).with(SIGINFO.code, code).with(SIGINFO.sender, sender).with(USER, user.cast_signed())
    }

    /// Of a signal that the kernel sends, such as that of `alarm`.
    pub(super) fn by_kernel() -> Self {
        Self([0; SIZE]).with(SIGINFO.code, BY_KERNEL)
    }

    /// Of a timer of `timer_create`.
    pub(super) fn by_timer(number: i32, value: u64) -> Self {
        let mut info = Self([0; SIZE]).with(SIGINFO.code, libc::SI_TIMER).with(SIGINFO.timer, number);
        info.0[VALUE..VALUE + 8].copy_from_slice(&value.to_ne_bytes());
        info
    }

    fn with(mut self, at: usize, value: i32) -> Self {
        write(&mut self.0, at, value);
        self
    }

    /// Whether only the kernel may send it to another process.
    pub(super) fn is_reserved(&self) -> bool {
        let code = read(&self.0, SIGINFO.code);
        code >= 0 || code == libc::SI_TKILL
    }

    /// The form in which the kernel accepts it from the tracer.
    pub(super) fn to_send(self, signal: c_int) -> Self {
        let code = read(&self.0, SIGINFO.code);
        self.with(0, signal).with(SIGINFO.code, if self.is_reserved() { code + DISGUISE } else { code })
    }
}

impl Tracer {
    /// Corrects what a process is told about a signal that it takes.
    pub(super) fn correct(&mut self, process: ProcessId, told: &mut [u8; SIZE], at: Layout) {
        match read(told, at.code) {
            disguised if disguised < DISGUISE / 2 => write(told, at.code, disguised - DISGUISE),
            libc::SI_TIMER => {
                let overrun = self.accept_timer(process, read(told, at.timer));
                write(told, at.overrun, overrun);
            }
            1.. if read(told, 0) == libc::SIGCHLD => {
                if let Some(child) = self.processes.iter().rev().find(|child| child.pid == read(told, at.sender)) {
                    write(told, at.sender, child.virtual_pid);
                }
                told[at.times..at.times + 16].fill(0);
            }
            _ => {}
        }
    }

    /// Corrects what a handler is told about the signal at whose delivery a thread is stopped.
    pub(super) fn correct_delivery(&mut self, thread: ThreadId) -> std::io::Result<()> {
        let tid = self.threads[thread].tid;
        let mut told = system::signal_info(tid)?;
        let before = told;
        self.correct(self.threads[thread].process, &mut told, SIGINFO);
        if told == before { Ok(()) } else { system::set_signal_info(tid, &told) }
    }

    /// Corrects what a call has written about signals: this many bytes at an address.
    pub(super) fn correct_in_memory(
        &mut self,
        process: ProcessId,
        address: u64,
        length: usize,
        at: Layout,
    ) -> std::io::Result<()> {
        for start in (0..length / SIZE).map(|index| address + (index * SIZE) as u64) {
            let mut told = self.processes[process].memory.read(start)?;
            self.correct(process, &mut told, at);
            self.processes[process].memory.write(start, &told)?;
        }
        Ok(())
    }
}

fn read(bytes: &[u8; SIZE], at: usize) -> i32 {
    i32::from_ne_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn write(bytes: &mut [u8; SIZE], at: usize, value: i32) {
    bytes[at..at + 4].copy_from_slice(&value.to_ne_bytes());
}
