//! Records what the command is doing, so that another thread can show progress when a phase takes long.
//!
//! A phase needs no cooperation from the code that it runs: it only holds an [`Activity`] for its duration.

#![expect(clippy::disallowed_methods, reason = "progress is shown in real time, and decides nothing")]

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The minimum interval between updates. The interval grows with the elapsed time, to keep logs short.
const MIN_INTERVAL: Duration = Duration::from_secs(5);
/// A longer interval is a tenth of the elapsed time.
const ELAPSED_PER_INTERVAL: u32 = 10;

/// A function that shows a line of progress.
type Display = Box<dyn Fn(&str) + Send>;

struct ActivityEntry {
    id: u64,
    name: String,
    began: Instant,
    /// No update is shown before this instant.
    silent_until: Instant,
    /// Replaces the default display, for a phase that has a progress bar.
    display: Option<Display>,
}

/// The activities that have not ended, outermost first.
static ENTRIES: Mutex<Vec<ActivityEntry>> = Mutex::new(Vec::new());

fn entries() -> MutexGuard<'static, Vec<ActivityEntry>> {
    ENTRIES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A phase of the command, which lasts until this value is dropped. Activities may be nested.
#[derive(Debug)]
#[must_use]
pub struct Activity(u64);

impl Activity {
    /// Begins an activity with a name such as "checking the history".
    pub fn begin(name: impl Into<String>) -> Self {
        Self::add(name.into(), None)
    }

    /// Begins an activity that passes its progress, and that of the activities within it, to `display`.
    pub fn shown_by(name: impl Into<String>, display: impl Fn(&str) + Send + 'static) -> Self {
        Self::add(name.into(), Some(Box::new(display)))
    }

    fn add(name: String, display: Option<Display>) -> Self {
        let mut entries = entries();
        let began = Instant::now();
        let id = entries.last().map_or(0, |last| last.id + 1);
        entries.push(ActivityEntry { id, name, began, silent_until: began, display });
        Self(id)
    }

    /// Ends this activity and begins the next.
    pub fn then(self, name: &str) -> Self {
        drop(self);
        Self::begin(name)
    }

    /// Skips the next update, because the phase has just shown its own progress.
    pub fn postpone(&self) {
        let mut entries = entries();
        let entry = entries.iter_mut().find(|entry| entry.id == self.0).expect("the activity has not ended");
        entry.silent_until = Instant::now() + 2 * MIN_INTERVAL;
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        entries().retain(|entry| entry.id != self.0);
    }
}

/// Shows the current activities if they have lasted for `delay` and an update is due. They cannot end in the meantime,
/// so an update never appears in the output that follows them.
pub fn show_if_due(delay: Duration, default_display: &dyn Fn(&str)) {
    update(&mut entries(), Instant::now(), delay, default_display);
}

/// Shows the names of all `entries` on one line, if the outermost one has lasted for `delay` and an update is due.
fn update(entries: &mut [ActivityEntry], now: Instant, delay: Duration, default_display: &dyn Fn(&str)) {
    let Some(outermost) = entries.first() else { return };
    let elapsed = now - outermost.began;
    if elapsed < delay || now < outermost.silent_until {
        return;
    }

    let names: Vec<_> = entries.iter().map(|entry| entry.name.as_str()).collect();
    let line = format!("{} ({} s so far)", names.join(": "), elapsed.as_secs());
    match &outermost.display {
        Some(display) => display(&line),
        None => default_display(&line),
    }
    entries[0].silent_until = now + MIN_INTERVAL.max(elapsed / ELAPSED_PER_INTERVAL);
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn nested_activities_are_shown_after_the_delay_and_then_every_five_seconds() {
        let began = Instant::now();
        let entry = |name: &str| ActivityEntry { id: 0, name: name.into(), began, silent_until: began, display: None };
        let (mut entries, shown) = ([entry("challenge 5a"), entry("checking")], RefCell::new(Vec::new()));
        for second in 0..10 {
            let (now, delay) = (began + Duration::from_secs(second), Duration::from_secs(2));
            update(&mut entries, now, delay, &|line| shown.borrow_mut().push(line.to_owned()));
        }
        assert_eq!(shown.into_inner(), ["challenge 5a: checking (2 s so far)", "challenge 5a: checking (7 s so far)"]);
    }
}
