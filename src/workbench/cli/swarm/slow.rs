//! Notices the tests of a swarm that take much longer than the others.

use std::thread::{self, ThreadId};

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_runtime::time::Duration;

/// A test is slow once it has run for this many times the delay of progress displays, which makes 10 s by default.
const MIN_DELAYS: u32 = 5;
/// A slow test has also run for this many times the mean of the finished tests, because some programs are always slow.
const MIN_MEANS: u32 = 10;
/// The maximum number of notes about slow tests. The status line still names later ones.
const MAX_NOTES: usize = 10;

/// The running tests. All times count from the start of the swarm.
#[derive(Default)]
pub(super) struct SlowSeeds {
    /// The tests in the order of their start.
    running: Vec<RunningSeed>,
    delay: Duration,
    finished: u32,
    /// The total time of the finished tests.
    spent: Duration,
    notes: usize,
}

struct RunningSeed {
    worker: ThreadId,
    seed: u64,
    command: Option<String>,
    since: Duration,
    is_noted: bool,
}

impl RunningSeed {
    /// Says that this test is slow, compared with the `mean` running time of the finished tests.
    fn note(&self, now: Duration, mean: Option<Duration>) -> String {
        let comparison = match mean {
            Some(mean) => format!(", and the average test took {:.1} s", mean.as_secs_f64()),
            None => String::new(),
        };
        let seconds = now.saturating_sub(self.since).as_secs();
        let predicate = format!("is still running after {seconds} s{comparison}");
        match &self.command {
            Some(command) => format!("Seed {} {predicate}. To run it alone:\n    {}\n", self.seed, one_line(command)),
            None => format!("The corpus test with seed {} {predicate}.\n", self.seed),
        }
    }
}

impl SlowSeeds {
    pub(super) fn new(delay: Duration) -> Self {
        Self { delay, ..Self::default() }
    }

    /// Records that this thread starts a test. A test of the corpus has no command.
    pub(super) fn start(&mut self, seed: u64, command: Option<String>, now: Duration) {
        self.running.push(RunningSeed { worker: thread::current().id(), seed, command, since: now, is_noted: false });
    }

    /// Records that this thread has finished its test.
    pub(super) fn finish(&mut self, now: Duration) {
        for test in self.running.extract_if(.., |test| test.worker == thread::current().id()) {
            self.spent += now.saturating_sub(test.since);
            self.finished = self.finished.saturating_add(1);
        }
    }

    /// Returns the mean running time of the finished tests, if there are any.
    const fn mean_duration(&self) -> Option<Duration> {
        self.spent.checked_div(self.finished)
    }

    /// Returns the running time from which a test is slow.
    fn threshold(&self) -> Duration {
        let mean = self.mean_duration().unwrap_or_default();
        (mean * MIN_MEANS).max(self.delay * MIN_DELAYS)
    }

    /// Returns a clause for the status line about the slowest test, if it is slow.
    pub(super) fn clause(&self, now: Duration) -> Option<String> {
        let test = self.running.first().filter(|test| now >= test.since + self.threshold())?;
        Some(format!(", seed {} has run for {} s", test.seed, now.saturating_sub(test.since).as_secs()))
    }

    /// Returns a note about a slow test that has not had one yet, and marks that test as noted.
    pub(super) fn take_note(&mut self, now: Duration) -> Option<String> {
        if self.notes >= MAX_NOTES {
            return None;
        }
        let threshold = self.threshold();
        let mean = self.mean_duration();
        let test = self.running.iter_mut().find(|test| !test.is_noted && now >= test.since + threshold)?;
        test.is_noted = true;
        self.notes += 1;
        Some(test.note(now, mean))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_test_is_named_once_when_it_exceeds_both_the_minimum_and_ten_average_tests() {
        for (usual, slow) in [(0, 2 * MIN_DELAYS), (3, 3 * MIN_MEANS)] {
            let (mut seeds, due) = (SlowSeeds::new(2 * SECOND), (usual + slow) * SECOND);
            seeds.start(1, None, Duration::ZERO);
            seeds.finish(usual * SECOND);
            seeds.start(2, Some("gloomers test".into()), usual * SECOND);
            assert_eq!(seeds.take_note(due.saturating_sub(SECOND)), None);
            let note = seeds.take_note(due).expect("the test is slow");
            assert!(note.starts_with("Seed 2 ") && note.ends_with("\n    gloomers test\n"), "{note}");
            assert_eq!(
                (seeds.take_note(due), seeds.clause(due)),
                (None, Some(format!(", seed 2 has run for {slow} s")))
            );
        }
    }

    #[test]
    fn the_number_of_notes_is_limited() {
        let mut seeds = SlowSeeds::new(Duration::ZERO);
        (0..99).for_each(|seed| seeds.start(seed, None, Duration::ZERO));
        assert_eq!(std::iter::from_fn(|| seeds.take_note(SECOND)).count(), MAX_NOTES);
    }
}
