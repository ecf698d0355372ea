//! Loops that poll. Computing takes no time, so they would never see what they wait for: after some polls that find
//! nothing, each further one sleeps.

use gossip_gloomers_runtime::time::Duration;

/// The first of these sleeps, and the longest: they double.
const SHORTEST: Duration = Duration::from_micros(1);
const LONGEST: Duration = Duration::from_millis(1);

/// The polls in a row in which a thread has found nothing.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Polling {
    polls: u32,
    slept: Duration,
}

impl Polling {
    /// Counts another one; returns how long it sleeps, which it does from poll number `free` on.
    pub(crate) fn on_nothing(&mut self, free: u32) -> Option<Duration> {
        self.polls = self.polls.saturating_add(1);
        (self.polls >= free).then(|| {
            self.slept = (self.slept * 2).clamp(SHORTEST, LONGEST);
            self.slept
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loop_sleeps_twice_as_long_each_time_up_to_a_millisecond() {
        let mut polling = Polling::default();
        let slept: Vec<_> = (0..14).map(|_| polling.on_nothing(3).unwrap_or_default().as_micros()).collect();
        assert_eq!(slept, [0, 0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1000, 1000]);
    }
}
