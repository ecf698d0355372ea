//! Shows the progress of a swarm on stderr. It draws a progress bar if the terminal can show one. Otherwise, it prints
//! the first failure of each kind and a periodic status line, so that a CI job that hits its time limit still leaves
//! useful output. A slow test gets a note even with `--quiet`.

#![expect(clippy::disallowed_methods, reason = "progress is shown in real time; the tests read no clock")]

use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Instant;

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::judge::{FailureKind, KnownKinds};
use indicatif::ProgressBar;

use super::slow::SlowSeeds;
use crate::cli::notes;
use crate::cli::supervisor::{progress_delay, unprinted_report};
use crate::swarm::{FailedCase, Swarm, SwarmEvent};

/// The bounds on the interval between status lines. The interval grows with the elapsed time, to keep logs short.
const MIN_LINE_INTERVAL: Duration = Duration::from_secs(5);
const MAX_LINE_INTERVAL: Duration = Duration::from_mins(1);
/// Between those bounds, the interval is the elapsed time divided by this.
const LINE_INTERVAL_DIVISOR: u32 = 10;

/// In real time, a usual test takes up to a minute, so a test must run this many times as long to count as slow.
const REAL_TIME_DELAY_FACTOR: u32 = 12;

/// The interval at which the display looks for slow tests.
const TICK: Duration = Duration::from_millis(100);

/// Shows the progress of one swarm on stderr.
pub(super) struct SwarmProgress {
    display: ProgressMode,
    /// The total number of seeds, or `None` if there is no limit.
    seeds: Option<u64>,
    known: KnownKinds,
    counts: Mutex<SwarmCounts>,
    started_at: Instant,
}

#[derive(Default)]
struct SwarmCounts {
    done: u64,
    failed: u64,
    /// The kinds of failure so far, without the known ones.
    new_kinds: BTreeSet<FailureKind>,
    is_shrinking: bool,
    slow: SlowSeeds,
}

impl SwarmCounts {
    /// Counts the test that this thread has finished, with its failure if it failed.
    fn add_finished(&mut self, failure: Option<&FailedCase>, known: &KnownKinds, now: Duration) {
        self.slow.finish(now);
        self.done += 1;
        if let Some(failure) = failure {
            self.failed += 1;
            let new_findings = failure.findings().into_iter().filter(|it| !it.is_known(known));
            self.new_kinds.extend(new_findings.map(|it| it.kind));
        }
    }
}

enum ProgressMode {
    Hidden,
    Bar(ProgressBar),
    Lines,
}

impl SwarmProgress {
    pub(super) fn new(swarm: &Swarm, quiet: bool) -> Self {
        let seeds = swarm.test_count();
        let display = if quiet {
            ProgressMode::Hidden
        } else if io::stdout().is_terminal()
            && let Some(bar) = create_bar(seeds)
        {
            ProgressMode::Bar(bar)
        } else {
            ProgressMode::Lines
        };

        let delay = if swarm.is_real { progress_delay() * REAL_TIME_DELAY_FACTOR } else { progress_delay() };
        let counts = Mutex::new(SwarmCounts { slow: SlowSeeds::new(delay), ..SwarmCounts::default() });
        Self { display, seeds, known: swarm.known.clone(), counts, started_at: Instant::now() }
    }

    /// Returns the time since the swarm started.
    pub(super) fn elapsed(&self) -> Duration {
        self.started_at.elapsed()
    }

    fn counts(&self) -> MutexGuard<'_, SwarmCounts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether a test has had a kind of failure that is not known.
    pub(super) fn has_new_failures(&self) -> bool {
        !self.counts().new_kinds.is_empty()
    }

    pub(super) fn on_event(&self, event: SwarmEvent<'_>) {
        match event {
            SwarmEvent::Started { seed, command } => self.counts().slow.start(seed, command, self.elapsed()),
            SwarmEvent::Finished(failure) => self.on_finished(failure),
            SwarmEvent::Failed(_) => {}
            SwarmEvent::Shrinking => self.counts().is_shrinking = true,
        }
    }

    /// Counts and shows a test that has finished, with its failure if it failed.
    fn on_finished(&self, failure: Option<&FailedCase>) {
        let mut counts = self.counts();
        let kinds_before = counts.new_kinds.len();
        counts.add_finished(failure, &self.known, self.elapsed());
        let is_first_of_kind = counts.new_kinds.len() > kinds_before;
        // `status` takes the same lock.
        drop(counts);

        let announcement = failure.filter(|_| is_first_of_kind).map_or_default(ToString::to_string);
        // A forced exit prints the failures so far, even while other tests are still running.
        unprinted_report().extend(announcement.bytes());

        match &self.display {
            ProgressMode::Bar(bar) => {
                bar.set_message(self.status());
                bar.inc(1);
            }
            ProgressMode::Lines => notes::print_lines(&announcement),
            ProgressMode::Hidden => {}
        }
    }

    /// Runs `work` and prints periodic status lines until it returns.
    pub(super) fn during<T>(&self, work: impl FnOnce() -> T) -> T {
        thread::scope(|scope| {
            // Nothing is sent. Dropping the sender ends the ticking thread.
            let (sender, receiver) = mpsc::channel::<()>();
            scope.spawn(move || self.tick_until_closed(&receiver));
            let result = work();
            drop(sender);
            if let ProgressMode::Bar(bar) = &self.display {
                bar.finish_and_clear();
            }
            result
        })
    }

    /// Prints the notes on slow tests and the periodic status, until the sender of `channel` is dropped.
    fn tick_until_closed(&self, channel: &mpsc::Receiver<()>) {
        let mut next_status_at = progress_delay();
        while channel.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
            let now = self.elapsed();
            self.note_slow_test(now);
            if now >= next_status_at {
                self.show_status(now);
                let interval = (now / LINE_INTERVAL_DIVISOR).clamp(MIN_LINE_INTERVAL, MAX_LINE_INTERVAL);
                next_status_at = now + interval;
            }
        }
    }

    /// Prints the next note on a slow test, if one is due, even with `--quiet`.
    fn note_slow_test(&self, now: Duration) {
        let Some(note) = self.counts().slow.take_note(now) else { return };
        notes::print_lines(&note);
    }

    fn show_status(&self, now: Duration) {
        match &self.display {
            ProgressMode::Bar(bar) => bar.set_message(self.status()),
            ProgressMode::Lines => notes::print_lines(&format!("{:>4} s  {}\n", now.as_secs(), self.status())),
            ProgressMode::Hidden => {}
        }
    }

    /// Returns the status text, such as `40 of 1000 seeds, 2 failed`.
    fn status(&self) -> String {
        let SwarmCounts { done, failed, is_shrinking, slow, .. } = &*self.counts();
        let mut status = match self.seeds {
            Some(total) => format!("{done} of {total} seeds, {failed} failed"),
            None => format!("{done} seeds, {failed} failed"),
        };
        if *is_shrinking {
            status.push_str(", shrinking failures");
        } else if let Some(slow_test_clause) = slow.clause(self.elapsed()) {
            status.push_str(&slow_test_clause);
        }
        status
    }
}

/// Creates the progress bar. If the number of `seeds` is unknown, only the status and the elapsed time are shown.
fn create_bar(seeds: Option<u64>) -> Option<ProgressBar> {
    let template = if seeds.is_some() { "{bar:30} {msg}, {eta} left" } else { "{msg}, {elapsed}" };
    notes::create_bar(seeds, template)
}
