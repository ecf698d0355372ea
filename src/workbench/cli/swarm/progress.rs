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
        let (seeds, known) = (swarm.test_count(), swarm.known.clone());
        // In real time, a usual test takes up to a minute.
        let delay = progress_delay() * if swarm.is_real { 12 } else { 1 };
        let display = match quiet {
            true => ProgressMode::Hidden,
            false if io::stderr().is_terminal() && io::stdout().is_terminal() => ProgressMode::Bar(bar(seeds)),
            false => ProgressMode::Lines,
        };
        let counts = Mutex::new(SwarmCounts { slow: SlowSeeds::new(delay), ..SwarmCounts::default() });
        Self { display, seeds, known, counts, started_at: Instant::now() }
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

    /// Records that a test has finished, with its failure if it failed.
    fn on_outcome(&self, failed: Option<&FailedCase>) {
        let findings = failed.into_iter().flat_map(FailedCase::findings);
        let mut counts = self.counts();
        counts.slow.finish(self.elapsed());
        counts.done += 1;
        counts.failed += u64::from(failed.is_some());
        let kinds_before = counts.new_kinds.len();
        counts.new_kinds.extend(findings.filter(|it| !it.is_known(&self.known)).map(|it| it.kind));
        let first_of_kind = failed.filter(|_| counts.new_kinds.len() > kinds_before);
        drop(counts);
        match (&self.display, first_of_kind) {
            (ProgressMode::Bar(bar), _) => {
                bar.set_message(self.state());
                bar.inc(1);
            }
            (ProgressMode::Lines, Some(failed)) => print(&failed.to_string()),
            (ProgressMode::Lines | ProgressMode::Hidden, _) => {}
        }
    }

    /// Runs `work` and prints periodic status lines until it returns.
    pub(super) fn during<T>(&self, work: impl FnOnce() -> T) -> T {
        thread::scope(|scope| {
            let (is_working, is_over) = mpsc::channel::<()>();
            scope.spawn(move || {
                let mut next_line = progress_delay();
                while is_over.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                    self.tick(&mut next_line);
                }
            });
            let result = work();
            drop(is_working);
            if let ProgressMode::Bar(bar) = &self.display {
                bar.finish_and_clear();
            }
            result
        })
    }

    /// Prints the note on a slow test and the status, if they are due.
    fn tick(&self, next_line: &mut Duration) {
        let now = self.elapsed();
        let note = self.counts().slow.next_note(now);
        match (&self.display, note) {
            (ProgressMode::Bar(bar), Some(note)) => bar.suspend(|| print(&note)),
            (ProgressMode::Lines | ProgressMode::Hidden, Some(note)) => print(&note),
            (_, None) => {}
        }
        if now >= *next_line {
            *next_line = now + (now / 10).clamp(MIN_LINE_INTERVAL, MAX_LINE_INTERVAL);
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
        let of = self.seeds.map_or_else(String::new, |seeds| format!(" of {seeds}"));
        let activity =
            if *is_shrinking { Some(", shrinking failures".to_owned()) } else { slow.clause(self.elapsed()) };
        format!("{done}{of} seeds, {failed} failed{}", activity.unwrap_or_default())
    }
}

/// Prints `text` with a single write, so that output from other threads cannot interleave with it.
fn print(text: &str) {
    terminal::Stderr::default().write_all(text.as_bytes()).ok();
}

fn bar(seeds: Option<u64>) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(seeds, ProgressDrawTarget::stderr());
    let template = if seeds.is_some() { "{bar:30} {msg}, {eta} left" } else { "{msg}, {elapsed}" };
    ProgressStyle::with_template(template).map(|style| bar.set_style(style)).ok();
    bar
}
