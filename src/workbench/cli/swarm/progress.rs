//! Progress of a swarm on stderr: a bar on a terminal, else each failure when it is found, and a line now and then, so
//! that a job that is ended by its time limit has shown something.

#![expect(clippy::disallowed_methods, reason = "progress is shown in real time; the tests read no clock")]

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Instant;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::swarm::FailedCase;
use crate::terminal;
use gossip_gloomers_runtime::time::Duration;

/// The least and the greatest time between two lines, of which a long swarm needs fewer.
const LINE_STEP: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(60));

/// Shows the progress of one swarm on stderr.
pub(super) struct Progress {
    display: Display,
    /// The number of seeds, if they have an end.
    seeds: Option<u64>,
    done: AtomicU64,
    failed: AtomicU64,
    begun: Instant,
}

enum Display {
    Nothing,
    Bar(ProgressBar),
    Lines,
}

impl Progress {
    pub(super) fn new(seeds: Option<u64>, quiet: bool) -> Self {
        let display = match quiet {
            true => Display::Nothing,
            false if io::stderr().is_terminal() && io::stdout().is_terminal() => Display::Bar(bar(seeds)),
            false => Display::Lines,
        };
        Self { display, seeds, done: AtomicU64::new(0), failed: AtomicU64::new(0), begun: Instant::now() }
    }

    /// How long the swarm has run.
    pub(super) fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Whether any seed has failed.
    pub(super) fn some_fail(&self) -> bool {
        self.failed.load(Ordering::Relaxed) > 0
    }

    /// The test of a seed is over.
    pub(super) fn on_outcome(&self, failed: Option<&FailedCase>) {
        self.done.fetch_add(1, Ordering::Relaxed);
        self.failed.fetch_add(u64::from(failed.is_some()), Ordering::Relaxed);
        match (&self.display, failed) {
            (Display::Bar(bar), _) => {
                bar.set_message(self.state());
                bar.inc(1);
            }
            (Display::Lines, Some(failed)) => print(&failed.to_string()),
            (Display::Lines | Display::Nothing, _) => {}
        }
    }

    /// Does the work, and shows now and then that it goes on.
    pub(super) fn during<T>(&self, work: impl FnOnce() -> T) -> T {
        thread::scope(|scope| {
            let (is_working, is_over) = mpsc::channel::<()>();
            if let Display::Lines = self.display {
                scope.spawn(move || {
                    let step = || (self.elapsed() / 10).clamp(LINE_STEP.0, LINE_STEP.1);
                    while is_over.recv_timeout(step()) == Err(RecvTimeoutError::Timeout) {
                        print(&format!("{:>4} s  {}\n", self.elapsed().as_secs(), self.state()));
                    }
                });
            }
            let result = work();
            drop(is_working);
            if let Display::Bar(bar) = &self.display {
                bar.finish_and_clear();
            }
            result
        })
    }

    /// How far it is.
    fn state(&self) -> String {
        let (done, failed) = (self.done.load(Ordering::Relaxed), self.failed.load(Ordering::Relaxed));
        let of = self.seeds.map_or_else(String::new, |seeds| format!(" of {seeds}"));
        let shrinks = if failed > 0 && Some(done) == self.seeds { ", shrinking failures" } else { "" };
        format!("{done}{of} seeds, {failed} failed{shrinks}")
    }
}

/// Writes at once, and in one piece although others write as well.
fn print(text: &str) {
    terminal::Stderr::default().write_all(text.as_bytes()).ok();
}

fn bar(seeds: Option<u64>) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(seeds, ProgressDrawTarget::stderr());
    let template = if seeds.is_some() { "{bar:30} {msg}, {eta} left" } else { "{msg}, {elapsed}" };
    ProgressStyle::with_template(template).map(|style| bar.set_style(style)).ok();
    bar
}
