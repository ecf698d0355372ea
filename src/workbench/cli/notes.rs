//! The one way in which notes reach stderr while a command runs.
//!
//! A note must not be written past a line that is still open. It therefore hides the progress bar for a moment. While a
//! table is growing, notes are held back, so that they can follow the table.

use std::fmt::Display;
use std::io::Write as _;
use std::sync::{Mutex, MutexGuard, PoisonError};

use gossip_gloomers_checker::terminal;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle, WeakProgressBar};

use super::output::{HANGING_INDENT, stderr_screen};

/// The maximum rate at which a bar is redrawn.
const DRAWS_PER_SECOND: u8 = 10;

/// The bar that was created last. A command shows one bar at a time.
static BAR: Mutex<Option<WeakProgressBar>> = Mutex::new(None);

/// The notes that [`hold_during`] has collected so far, or `None` while notes are printed at once.
static HELD_NOTES: Mutex<Option<Vec<String>>> = Mutex::new(None);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Creates a progress bar on stderr, which stays below all notes and is cleared when it is dropped. Returns `None`
/// if stderr is not a terminal, or if `TERM` is `dumb` or unset. The caller then prints lines instead.
pub(super) fn create_bar(length: Option<u64>, template: &str) -> Option<ProgressBar> {
    let target = ProgressDrawTarget::stderr_with_hz(DRAWS_PER_SECOND);
    if target.is_hidden() {
        return None;
    }

    let style = ProgressStyle::with_template(template).expect("a valid template");
    let bar = ProgressBar::with_draw_target(length, target).with_style(style).with_finish(ProgressFinish::AndClear);
    *lock(&BAR) = Some(bar.downgrade());
    Some(bar)
}

/// Prints a note in prose, wrapped, unless notes are being [held](hold_during).
pub(super) fn warn(text: impl Display) {
    let text = text.to_string();
    if let Some(held) = &mut *lock(&HELD_NOTES) {
        held.push(text);
        return;
    }
    print_prose(&text);
}

/// Prints prose at once, wrapped.
pub(super) fn print_prose(text: &str) {
    print_lines(&(stderr_screen().wrap(text, HANGING_INDENT) + "\n"));
}

/// Prints whole lines at once, as they are. A single write keeps the output of other threads from interleaving with
/// them. An error is ignored, because there is nowhere left to report it.
pub(super) fn print_lines(text: &str) {
    let write = || terminal::Stderr::default().write_all(text.as_bytes()).ok();
    let bar = lock(&BAR).as_ref().and_then(WeakProgressBar::upgrade);
    match bar {
        Some(bar) => bar.suspend(write),
        None => write(),
    };
}

/// Runs `work`, and returns its result together with the notes that any thread would have printed meanwhile.
pub(super) fn hold_during<T>(work: impl FnOnce() -> T) -> (T, Vec<String>) {
    *lock(&HELD_NOTES) = Some(Vec::new());
    let result = work();
    let notes = lock(&HELD_NOTES).take().unwrap_or_default();
    (result, notes)
}
