//! Shows the progress of a swarm on stderr. On a terminal, it draws a progress bar. Otherwise, it prints each failure
//! as it is found and a periodic status line, so that a CI job that hits its time limit still leaves useful output.

#![expect(clippy::disallowed_methods, reason = "progress is shown in real time; the tests read no clock")]

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Instant;

use gossip_gloomers_checker::terminal;
use gossip_gloomers_runtime::time::Duration;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::cli::supervisor::progress_delay;
use crate::swarm::FailedCase;

/// The bounds on the interval between status lines. The interval grows with the elapsed time, to keep logs short.
const MIN_LINE_INTERVAL: Duration = Duration::from_secs(5);
const MAX_LINE_INTERVAL: Duration = Duration::from_secs(60);

/// Shows the progress of one swarm on stderr.
pub(super) struct SwarmProgress {
    display: ProgressMode,
    /// The total number of seeds, or `None` if there is no limit.
    seeds: Option<u64>,
    done: AtomicU64,
    failed: AtomicU64,
    started_at: Instant,
}

enum ProgressMode {
    Hidden,
    Bar(ProgressBar),
    Lines,
}

impl SwarmProgress {
    pub(super) fn new(seeds: Option<u64>, quiet: bool) -> Self {
        let display = match quiet {
            true => ProgressMode::Hidden,
            false if io::stderr().is_terminal() && io::stdout().is_terminal() => ProgressMode::Bar(bar(seeds)),
            false => ProgressMode::Lines,
        };
        Self { display, seeds, done: AtomicU64::new(0), failed: AtomicU64::new(0), started_at: Instant::now() }
    }

    /// Returns the time since the swarm started.
    pub(super) fn elapsed(&self) -> Duration {
        self.started_at.elapsed()
    }

    pub(super) fn has_failures(&self) -> bool {
        self.failed.load(Ordering::Relaxed) > 0
    }

    /// Records that a test has finished, with its failure if it failed.
    pub(super) fn on_outcome(&self, failed: Option<&FailedCase>) {
        self.done.fetch_add(1, Ordering::Relaxed);
        self.failed.fetch_add(u64::from(failed.is_some()), Ordering::Relaxed);
        match (&self.display, failed) {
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
            if !matches!(self.display, ProgressMode::Hidden) {
                scope.spawn(move || {
                    let mut interval = progress_delay();
                    while is_over.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                        if let ProgressMode::Bar(bar) = &self.display {
                            bar.set_message(self.state());
                        } else {
                            print(&format!("{:>4} s  {}\n", self.elapsed().as_secs(), self.state()));
                        }
                        interval = (self.elapsed() / 10).clamp(MIN_LINE_INTERVAL, MAX_LINE_INTERVAL);
                    }
                });
            }
            let result = work();
            drop(is_working);
            if let ProgressMode::Bar(bar) = &self.display {
                bar.finish_and_clear();
            }
            result
        })
    }

    /// Returns the status text, such as `40 of 1000 seeds, 2 failed`.
    fn state(&self) -> String {
        let (done, failed) = (self.done.load(Ordering::Relaxed), self.failed.load(Ordering::Relaxed));
        let of = self.seeds.map_or_else(String::new, |seeds| format!(" of {seeds}"));
        let shrinks = if failed > 0 && Some(done) == self.seeds { ", shrinking failures" } else { "" };
        format!("{done}{of} seeds, {failed} failed{shrinks}")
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
