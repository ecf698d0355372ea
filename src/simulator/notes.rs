//! Prints the notes that arise while a test runs.

use std::io::Write as _;
use std::sync::OnceLock;

use gossip_gloomers_checker::terminal;

static PRINTER: OnceLock<fn(&str)> = OnceLock::new();

/// Sends all further notes to `printer`, which knows what else is on the terminal. Only the first call has an effect.
pub fn print_with(printer: fn(&str)) {
    PRINTER.set(printer).ok();
}

/// Passes a note to the printer, or else writes it to stderr.
pub(crate) fn print(note: &str) {
    if let Some(printer) = PRINTER.get() {
        printer(note);
    } else {
        terminal::Stderr::default().write_all(format!("{note}\n").as_bytes()).ok();
    }
}
