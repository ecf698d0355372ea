//! Decides which of a process's blocked threads a signal wakes.

/// The highest signal number (`_NSIG` in the kernel).
const LAST_SIGNAL: i32 = 64;
/// The signals that have no effect on a running process unless it has a handler for them.
const IGNORED_BY_DEFAULT: u64 = bit(libc::SIGCHLD) | bit(libc::SIGURG) | bit(libc::SIGWINCH) | bit(libc::SIGCONT);

/// Returns a signal's bit in a signal set, or 0 if a tracee passed an invalid signal number.
pub(crate) const fn bit(signal: i32) -> u64 {
    if matches!(signal, 1..=LAST_SIGNAL) { 1 << (signal - 1) } else { 0 }
}

/// A thread's signal sets.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Signals {
    /// The signals pending for this thread only.
    pub(crate) own: u64,
    /// The signals pending for the process, which any of its threads may accept.
    pub(crate) shared: u64,
    pub(crate) blocked: u64,
    pub(crate) ignored: u64,
    pub(crate) caught: u64,
}

impl Signals {
    pub(crate) const fn pending(&self) -> u64 {
        self.own | self.shared
    }

    /// Returns whether a pending signal interrupts the thread's wait. `awaited` holds the signals that the thread is
    /// explicitly waiting for. `taken` accumulates the process-directed signals that have already woken a thread, so
    /// that each wakes only one.
    pub(crate) const fn claim_interruption(&self, awaited: u64, taken: &mut u64) -> bool {
        let interrupting = self.deliverable() | awaited;
        let for_thread = self.own & interrupting;
        let for_process = self.shared & interrupting & !*taken;
        *taken |= for_process;
        for_thread != 0 || for_process != 0
    }

    /// Returns the signals that the thread neither blocks nor ignores.
    const fn deliverable(&self) -> u64 {
        let ignored = self.ignored | (IGNORED_BY_DEFAULT & !self.caught);
        !(self.blocked | ignored)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_signal_for_a_process_wakes_the_first_thread_that_does_not_block_it(masks: Vec<u64>, signal in 1..=64) {
            let (shared, mut taken) = (bit(signal), 0);
            let threads = masks.iter().map(|&blocked| Signals { shared, blocked, caught: shared, own: 0, ignored: 0 });
            let woken = threads.enumerate().filter(|(_, signals)| signals.claim_interruption(0, &mut taken));
            prop_assert!(woken.map(|(thread, _)| thread).eq(masks.iter().position(|mask| mask & shared == 0)));
        }
    }

    #[test]
    fn sigchld_wakes_only_a_thread_that_catches_or_awaits_it() {
        let child = bit(libc::SIGCHLD);
        let pending = Signals { own: child, ..Signals::default() };
        assert!(!pending.claim_interruption(0, &mut 0));
        assert!(Signals { caught: child, ..pending }.claim_interruption(0, &mut 0));
        assert!(Signals { blocked: child, ..pending }.claim_interruption(child, &mut 0));
    }
}
