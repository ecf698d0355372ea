//! Shows the progress of a swarm on stderr. On a terminal, it draws a progress bar. Otherwise, it prints the first
//! failure of each kind and a periodic status line, so that a CI job that hits its time limit still leaves useful
//! output. A slow test gets a note even with `--quiet`.

#![expect(clippy::disallowed_methods, reason = "progress is shown in real time; the tests read no clock")]

use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _, Write as _};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Instant;

use gossip_gloomers_checker::terminal;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::judge::{FailureKind, KnownKinds};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::slow::SlowSeeds;
use crate::cli::supervisor::progress_delay;
use crate::swarm::{FailedCase, Swarm, SwarmEvent};

/// The bounds on the interval between status lines. The interval grows with the elapsed time, to keep logs short.
const MIN_LINE_INTERVAL: Duration = Duration::from_secs(5);
const MAX_LINE_INTERVAL: Duration = Duration::from_secs(60);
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
        } else if io::stderr().is_terminal() && io::stdout().is_terminal() {
            ProgressMode::Bar(bar(seeds))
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
            SwarmEvent::Finished(failed) => self.on_outcome(failed),
            SwarmEvent::Shrinking => self.counts().is_shrinking = true,
        }
    }

    /// Counts and shows a test that has finished, with its failure if it failed.
    fn on_outcome(&self, failed: Option<&FailedCase>) {
        let is_first_of_kind = self.count_outcome(failed);
        match (&self.display, failed) {
            (ProgressMode::Bar(bar), _) => {
                bar.set_message(self.state());
                bar.inc(1);
            }
            (ProgressMode::Lines, Some(failed)) if is_first_of_kind => print(&failed.to_string()),
            (ProgressMode::Lines | ProgressMode::Hidden, _) => {}
        }
    }

    /// Counts a finished test. `failed` is its failure, if it has one.
    ///
    /// Returns `true` if the test has a kind of failure that no earlier test had and that `--known` does not list.
    fn count_outcome(&self, failed: Option<&FailedCase>) -> bool {
        let mut counts = self.counts();
        counts.slow.finish(self.elapsed());
        counts.done += 1;

        let Some(failed) = failed else { return false };
        counts.failed += 1;
        let kinds_before = counts.new_kinds.len();
        let new_findings = failed.findings().into_iter().filter(|it| !it.is_known(&self.known));
        counts.new_kinds.extend(new_findings.map(|it| it.kind));
        counts.new_kinds.len() > kinds_before
    }

    /// Runs `work` and prints periodic status lines until it returns.
    pub(super) fn during<T>(&self, work: impl FnOnce() -> T) -> T {
        thread::scope(|scope| {
            // Nothing is sent. Dropping the sender ends the ticking thread.
            let (sender, receiver) = mpsc::channel::<()>();
            scope.spawn(move || {
                let mut next_status_at = progress_delay();
                while receiver.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                    self.tick(&mut next_status_at);
                }
            });
            let result = work();
            drop(sender);
            if let ProgressMode::Bar(bar) = &self.display {
                bar.finish_and_clear();
            }
            result
        })
    }

    /// Prints the note on a slow test and the status, if they are due, and schedules the next status.
    fn tick(&self, next_status_at: &mut Duration) {
        let now = self.elapsed();
        let note = self.counts().slow.next_note(now);
        match (&self.display, note) {
            (ProgressMode::Bar(bar), Some(note)) => bar.suspend(|| print(&note)),
            (ProgressMode::Lines | ProgressMode::Hidden, Some(note)) => print(&note),
            (_, None) => {}
        }

        if now >= *next_status_at {
            *next_status_at = now + (now / LINE_INTERVAL_DIVISOR).clamp(MIN_LINE_INTERVAL, MAX_LINE_INTERVAL);
            match &self.display {
                ProgressMode::Bar(bar) => bar.set_message(self.state()),
                ProgressMode::Lines => print(&format!("{:>4} s  {}\n", now.as_secs(), self.state())),
                ProgressMode::Hidden => {}
            }
        }
    }

    /// Returns the status text, such as `40 of 1000 seeds, 2 failed`.
    fn state(&self) -> String {
        let SwarmCounts { done, failed, is_shrinking, slow, .. } = &*self.counts();
        let of_total = self.seeds.map(|seeds| format!(" of {seeds}")).unwrap_or_default();
        let activity =
            if *is_shrinking { Some(", shrinking failures".to_owned()) } else { slow.clause(self.elapsed()) };
        format!("{done}{of_total} seeds, {failed} failed{}", activity.unwrap_or_default())
    }
}

/// Prints `text` with a single write, so that output from other threads cannot interleave with it.
fn print(text: &str) {
    terminal::Stderr::default().write_all(text.as_bytes()).ok();
}

fn bar(seeds: Option<u64>) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(seeds, ProgressDrawTarget::stderr());
    let template = if seeds.is_some() { "{bar:30} {msg}, {eta} left" } else { "{msg}, {elapsed}" };
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar
}
