//! Backoff for polling loops. Computation takes no virtual time, so a loop that polls would stop the clock forever.
//! After a number of empty polls, each further poll therefore sleeps.

use gossip_gloomers_runtime::time::Duration;

/// The number of consecutive empty polls after which each poll takes virtual time.
pub(crate) const FREE_POLLS: u32 = 16;
/// The equivalent of [`FREE_POLLS`] for yields and clock reads, which are also common outside of polling loops.
pub(crate) const FREE_READS: u32 = 100;
/// The sleep starts at `MIN_SLEEP` and doubles up to `MAX_SLEEP`.
const MIN_SLEEP: Duration = Duration::from_micros(1);
const MAX_SLEEP: Duration = Duration::from_millis(1);

/// Tracks a thread's consecutive empty polls.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Polling {
    polls: u32,
    slept: Duration,
    is_backing_off: bool,
}

impl Polling {
    /// Records an empty poll. Once the count of consecutive empty polls reaches `free`, returns how long the thread
    /// must sleep.
    pub(crate) fn on_empty_poll(&mut self, free: u32) -> Option<Duration> {
        self.polls = self.polls.saturating_add(1);
        self.is_backing_off = self.polls >= free;
        if !self.is_backing_off {
            return None;
        }
        self.slept = (self.slept * 2).clamp(MIN_SLEEP, MAX_SLEEP);
        Some(self.slept)
    }

    /// Grants the free polls again, but keeps the length of the sleep that follows them.
    pub(crate) const fn renew_free_polls(&mut self) {
        self.polls = 0;
        self.is_backing_off = false;
    }

    /// Returns whether the thread has had to sleep after its latest poll.
    pub(crate) const fn is_backing_off(self) -> bool {
        self.is_backing_off
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_doubles_up_to_a_millisecond() {
        let mut polling = Polling::default();
        let slept: Vec<_> = (0..14).map(|_| polling.on_empty_poll(3).unwrap_or_default().as_micros()).collect();
        assert_eq!(slept, [0, 0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1000, 1000]);
    }

    #[test]
    fn a_thread_whose_free_polls_were_renewed_is_not_backing_off_until_it_has_used_them() {
        let mut polling = Polling::default();
        while polling.on_empty_poll(FREE_READS).is_none() {}
        assert!(polling.is_backing_off());

        polling.renew_free_polls();
        assert!(!polling.is_backing_off());
        while polling.on_empty_poll(FREE_READS).is_none() {
            assert!(!polling.is_backing_off());
        }
        assert!(polling.is_backing_off());
    }
}
