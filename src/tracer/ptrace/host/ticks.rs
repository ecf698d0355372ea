//! Interrupts the tracer's wait for a thread at regular intervals of real time, so that it can check on the thread.
//!
//! The signal must interrupt nothing else, because slow calls on files would fail with `EINTR`. For example, a rename
//! in an overlay may have to copy the whole file. A kernel timer would need two changes of the signal mask for each
//! wait. A helper thread sends the signal instead, and only during a wait.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use libc::pid_t;

use super::system::{self, WaitMode, Waited};

/// The ticks for the thread that has created this value.
pub(crate) struct Ticks {
    shared: Arc<Mutex<Shared>>,
    /// The count when [`Ticks::take`] was last called.
    taken: u64,
    /// The helper thread ends when this channel is closed.
    _alive: Sender<()>,
}

#[derive(Default)]
struct Shared {
    count: u64,
    /// Whether the helper thread may send the signal. It holds the lock while it does so.
    is_waiting: bool,
    /// Whether the signal has been sent during the current wait.
    was_signaled: bool,
}

impl Shared {
    /// Counts a tick, and interrupts the tracer's thread `tid` if it is waiting.
    fn tick(&mut self, pid: pid_t, tid: pid_t) {
        self.count += 1;
        if self.is_waiting {
            let sent = system::signal_thread(pid, tid, signal());
            self.was_signaled |= sent.is_ok();
        }
    }
}

/// Returns the signal of the ticks. Nothing else in this process uses it.
fn signal() -> libc::c_int {
    libc::SIGRTMIN() + 9
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().expect("no thread panics while it holds the lock")
}

impl Ticks {
    /// Starts the ticks for the current thread.
    pub(crate) fn every_ms(interval_ms: u64) -> io::Result<Self> {
        system::interrupt_calls_on(signal())?;
        let pid = rustix::process::getpid().as_raw_pid();
        let tid = rustix::thread::gettid().as_raw_pid();
        // Nothing is ever sent. Dropping the ticks closes the channel, which ends the thread.
        let (alive, closed) = mpsc::channel();
        let ticks = Self { shared: Arc::default(), taken: 0, _alive: alive };

        let shared = Arc::clone(&ticks.shared);
        std::thread::Builder::new().name("ticks".into()).spawn(move || {
            // Every ptrace stop would otherwise wake this thread.
            system::block_sigchld();
            while closed.recv_timeout(Duration::from_millis(interval_ms)) == Err(RecvTimeoutError::Timeout) {
                lock(&shared).tick(pid, tid);
            }
        })?;
        Ok(ticks)
    }

    /// Like [`system::wait`], but a tick interrupts the wait.
    pub(crate) fn wait(&self, tid: pid_t, mode: WaitMode) -> io::Result<Waited> {
        lock(&self.shared).is_waiting = true;
        let waited = system::wait(tid, mode);
        let mut shared = lock(&self.shared);
        shared.is_waiting = false;
        if shared.was_signaled {
            shared.was_signaled = false;
            // A signal that came too late for the wait may still be pending. This call delivers it.
            system::unblock_signal(signal());
        }
        waited
    }

    /// Returns the number of ticks so far.
    pub(crate) fn count(&self) -> u64 {
        lock(&self.shared).count
    }

    /// Returns whether there has been a tick since the previous call.
    pub(crate) fn take(&mut self) -> bool {
        let count = self.count();
        let has_ticked = count != self.taken;
        self.taken = count;
        has_ticked
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use rustix::event::{Timespec, poll};

    use super::*;

    #[test]
    fn ticks_interrupt_a_wait_for_a_child_and_no_other_call() {
        let mut ticks = Ticks::every_ms(1).expect("start the ticks");
        let mut shell = Command::new("/bin/sh").stdin(Stdio::piped()).spawn().expect("start a shell");
        for _ in 0..2 {
            assert_eq!(poll(&mut [], Some(&Timespec { tv_sec: 0, tv_nsec: 10_000_000 })), Ok(0));
            assert!(
                ticks.wait(shell.id().cast_signed(), WaitMode::Block).is_ok_and(|waited| waited == Waited::Nothing)
            );
            assert!(ticks.take());
        }
        shell.wait().expect("the shell exits at the end of its input");
    }

    #[test]
    fn a_tick_at_the_end_of_a_wait_does_not_interrupt_the_next_call() {
        // Ticks without a pause could arrive faster than the thread handles them, and it would never go on.
        let ticks = Ticks::every_ms(1).expect("start the ticks");
        while ticks.count() < 200 {
            assert!(ticks.wait(-1, WaitMode::Poll).is_ok());
            assert_eq!(poll(&mut [], Some(&Timespec { tv_sec: 0, tv_nsec: 0 })), Ok(0));
        }
    }
}
