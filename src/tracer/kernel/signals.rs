//! Which of the waiting threads of a process a signal wakes.

/// Signals that do nothing unless they are caught.
const HARMLESS: u64 = bit(libc::SIGCHLD) | bit(libc::SIGURG) | bit(libc::SIGWINCH) | bit(libc::SIGCONT);

/// The bit of a signal in a set.
pub(crate) const fn bit(signal: i32) -> u64 {
    1 << (signal - 1)
}

/// The signals of a thread, as sets.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Signals {
    /// Pending for the thread alone, and for whichever thread of its process takes them.
    pub(crate) own: u64,
    pub(crate) shared: u64,
    pub(crate) blocked: u64,
    pub(crate) ignored: u64,
    pub(crate) caught: u64,
}

impl Signals {
    pub(crate) const fn pending(&self) -> u64 {
        self.own | self.shared
    }

    /// Whether a signal ends a wait of the thread, which may be for the `awaited` ones. `taken` are those of the
    /// process that have woken one of its threads.
    pub(crate) const fn wake(&self, awaited: u64, taken: &mut u64) -> bool {
        let heeded = !(self.blocked | self.ignored | HARMLESS & !self.caught) | awaited;
        let shared = self.shared & !*taken & heeded;
        *taken |= shared;
        self.own & heeded | shared != 0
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
            let woken = threads.enumerate().filter(|(_, signals)| signals.wake(0, &mut taken));
            prop_assert!(woken.map(|(thread, _)| thread).eq(masks.iter().position(|mask| mask & shared == 0)));
        }
    }

    #[test]
    fn the_end_of_a_child_wakes_only_a_thread_that_catches_or_awaits_it() {
        let child = bit(libc::SIGCHLD);
        let pending = Signals { own: child, ..Signals::default() };
        assert!(!pending.wake(0, &mut 0));
        assert!(Signals { caught: child, ..pending }.wake(0, &mut 0));
        assert!(Signals { blocked: child, ..pending }.wake(child, &mut 0));
    }
}
