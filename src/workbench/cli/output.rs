//! Human-readable output: line wrapping, and a report writer that falls back from stdout to stderr.
//!
//! A full disk or a closed pipe must not cost a test its files or its exit status, so the report writer never fails.

use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::terminal::Filter;

use crate::report::screen::{Screen, hanging_indent};

/// The width in columns assumed for a terminal that does not report its size.
const DEFAULT_WIDTH: usize = 80;
/// The minimum width in columns. Wrapping any narrower would not make text easier to read.
const MIN_WIDTH: usize = 40;

/// The number of columns by which the continuation of a wrapped line is indented.
pub(super) const HANGING_INDENT: usize = 4;

/// The buffer size in bytes that triggers a flush. The buffer is also flushed at the end of a line and on request.
const BUFFER_CAPACITY: usize = 8 << 10;

/// Detects the kind of display that stdout is connected to.
pub(super) fn screen() -> Screen {
    screen_of(&io::stdout())
}

/// Detects the kind of display that stderr is connected to.
pub(super) fn stderr_screen() -> Screen {
    screen_of(&io::stderr())
}

fn screen_of(stream: &(impl AsFd + IsTerminal)) -> Screen {
    if !stream.is_terminal() {
        return Screen::Redirected;
    }
    let width = match rustix::termios::tcgetwinsize(stream) {
        Ok(size) if size.ws_col > 0 => usize::from(size.ws_col).max(MIN_WIDTH),
        Ok(_) | Err(_) => DEFAULT_WIDTH,
    };
    Screen::Terminal { colors: std::env::var_os("NO_COLOR").is_none() && !console::is_dumb(), width }
}

/// Wraps a message that may have several lines, and indents all lines after the first.
///
/// Lines that are already indented hold commands or quoted input, and are never wrapped.
pub(super) fn wrap_message(screen: Screen, message: &str) -> String {
    let message = message.trim_end();
    let indented = hanging_indent(message);

    let mut lines = Vec::new();
    for (original_line, indented_line) in message.split('\n').zip(indented.split('\n')) {
        if original_line.starts_with(' ') {
            lines.push(one_line(indented_line).into_owned());
        } else {
            lines.push(screen.wrap(indented_line, HANGING_INDENT));
        }
    }
    lines.join("\n")
}

/// A buffered writer to stdout that falls back to stderr. All output passes through a [`Filter`].
pub struct ReportWriter<O: Write, E: Write> {
    stdout: O,
    stderr: E,
    buffer: Vec<u8>,
    filter: Filter,
    destination: Destination,
}

#[derive(Clone, Copy)]
enum Destination {
    Stdout,
    Stderr,
    /// Output is discarded.
    Nowhere,
}

impl<O: Write, E: Write> ReportWriter<O, E> {
    /// Creates a writer. If the reader of stdout closes the pipe, as `head` does, the remaining output is discarded.
    /// After any other error it goes to stderr.
    pub fn new(stdout: O, stderr: E) -> Self {
        Self { stdout, stderr, buffer: Vec::new(), filter: Filter::default(), destination: Destination::Stdout }
    }

    /// Lets colors and links through if the screen supports them.
    pub fn on(self, screen: Screen) -> Self {
        let has_colors = matches!(screen, Screen::Terminal { colors: true, .. });
        let filter = if has_colors { Filter::keeping_styles() } else { Filter::default() };
        Self { filter, ..self }
    }

    /// Writes `text` to stdout. If that fails, `text` and later output go to stderr, or nowhere for a closed pipe.
    fn write_to_stdout(&mut self, text: &str) {
        match write_and_flush(&mut self.stdout, text) {
            Ok(()) => {}
            // The reader, such as `head`, wants no more output.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => self.destination = Destination::Nowhere,
            Err(error) => {
                self.destination = Destination::Stderr;
                writeln!(self.stderr, "Cannot write to stdout ({error}); continuing on stderr:").ok();
                self.write_to_stderr(text);
            }
        }
    }

    /// Writes `text` to stderr. If that fails, all later output is discarded.
    fn write_to_stderr(&mut self, text: &str) {
        let written = write_and_flush(&mut self.stderr, text);
        if written.is_err() {
            self.destination = Destination::Nowhere;
        }
    }
}

impl<O: Write, E: Write> Write for ReportWriter<O, E> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= BUFFER_CAPACITY || bytes.ends_with(b"\n") {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    /// Writes the buffer, and moves on to the next destination after an error. Never fails.
    fn flush(&mut self) -> io::Result<()> {
        let text = self.filter.apply(&String::from_utf8_lossy(&self.buffer));
        match self.destination {
            Destination::Stdout => self.write_to_stdout(&text),
            Destination::Stderr => self.write_to_stderr(&text),
            Destination::Nowhere => {}
        }
        self.buffer.clear();
        Ok(())
    }
}

fn write_and_flush(stream: &mut impl Write, text: &str) -> io::Result<()> {
    stream.write_all(text.as_bytes())?;
    stream.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A writer with a limited capacity.
    struct Disk {
        capacity: usize,
        written: Vec<u8>,
    }

    impl Disk {
        fn with_capacity(capacity: usize) -> Self {
            Self { capacity, written: Vec::new() }
        }

        fn text(&self) -> &str {
            std::str::from_utf8(&self.written).expect("valid text")
        }
    }

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let count = bytes.len().min(self.capacity - self.written.len());
            self.written.extend_from_slice(&bytes[..count]);
            if count == 0 { Err(io::ErrorKind::StorageFull.into()) } else { Ok(count) }
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn prose_is_wrapped_but_indented_commands_are_not() {
        let screen = Screen::Terminal { colors: false, width: 20 };
        let message = "this sentence does not fit:\n  gloomers test -w echo --rate 5\n";
        assert_eq!(wrap_message(screen, message), "this sentence does\n    not fit:\n  gloomers test -w echo --rate 5");
    }

    #[test]
    fn output_continues_on_stderr_from_the_line_that_stdout_rejected() {
        let mut writer = ReportWriter::new(Disk::with_capacity(10), Disk::with_capacity(1_000));
        for line in ["seed\n", "verdict\n", "results\n"] {
            writer.write_all(line.as_bytes()).expect("the writer never fails");
        }
        assert!(writer.stdout.text().starts_with("seed\n"));
        assert_eq!(
            writer.stderr.text(),
            "Cannot write to stdout (no storage space); continuing on stderr:\nverdict\nresults\n"
        );
    }

    /// A pipe whose reader has exited.
    struct ClosedPipe;

    impl Write for ClosedPipe {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::BrokenPipe.into())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn nothing_is_printed_after_a_closed_pipe() {
        let mut writer = ReportWriter::new(ClosedPipe, Disk::with_capacity(1_000));
        writeln!(writer, "verdict").expect("the writer never fails");
        assert_eq!(writer.stderr.text(), "");
    }

    #[test]
    fn while_stdout_works_nothing_goes_to_stderr() {
        let mut writer = ReportWriter::new(Disk::with_capacity(1_000), Disk::with_capacity(1_000));
        write!(writer, "the beginning and ").expect("the writer never fails");
        assert_eq!(writer.stdout.text(), "", "an incomplete line stays in the buffer");
        writeln!(writer, "a line").expect("the writer never fails");
        assert_eq!((writer.stdout.text(), writer.stderr.text()), ("the beginning and a line\n", ""));
    }

    #[test]
    fn writing_does_not_fail_if_both_are_full() {
        let mut writer = ReportWriter::new(Disk::with_capacity(0), Disk::with_capacity(0));
        writer.write_all(b"verdict\n").and_then(|()| writer.write_all(b"results\n")).expect("the writer never fails");
    }
}
