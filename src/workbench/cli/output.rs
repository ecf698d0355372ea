//! The writer of the report for people: stdout, or stderr once stdout fails.
//!
//! A full disk or a closed pipe must not lose the verdict of a test, so writing here never fails.

use std::io::{self, IsTerminal as _, Write};

use crate::report::screen::Screen;
use crate::terminal::Filter;

/// The width of a terminal that does not say how wide it is.
const USUAL_WIDTH: usize = 80;
/// In a narrower one, text is no easier to read for being broken.
const LEAST_WIDTH: usize = 40;

/// The buffer is flushed at this size, at the end of a line, and on demand.
const BUFFER: usize = 8 << 10;

/// What stdout appears on.
pub(super) fn screen() -> Screen {
    let stdout = io::stdout();
    if !stdout.is_terminal() {
        return Screen::File;
    }
    let width = rustix::termios::tcgetwinsize(&stdout).map_or(0, |size| usize::from(size.ws_col));
    let width = if width == 0 { USUAL_WIDTH } else { width.max(LEAST_WIDTH) };
    Screen::Terminal { colors: std::env::var_os("NO_COLOR").is_none(), width }
}

/// A buffered writer to stdout that falls back to stderr. Everything passes a [`Filter`].
pub struct ReportWriter<O: Write, E: Write> {
    stdout: O,
    stderr: E,
    buffer: Vec<u8>,
    filter: Filter,
    target: Target,
    /// Whether the rest is needed although nobody reads stdout any more.
    outlives_reader: bool,
}

#[derive(Clone, Copy)]
enum Target {
    Stdout,
    Stderr,
    /// Both have failed.
    Nowhere,
}

impl<O: Write, E: Write> ReportWriter<O, E> {
    /// A writer with an empty buffer. `outlives_reader` tells whether the rest goes to stderr when the reader of a pipe
    /// ends, as `head` does; other errors always lead there.
    pub fn new(stdout: O, stderr: E, outlives_reader: bool) -> Self {
        Self { stdout, stderr, buffer: Vec::new(), filter: Filter::default(), target: Target::Stdout, outlives_reader }
    }

    /// Lets colors and links through if the screen shows them.
    pub fn on(self, screen: Screen) -> Self {
        Self { filter: Filter::new(matches!(screen, Screen::Terminal { colors: true, .. })), ..self }
    }
}

impl<O: Write, E: Write> Write for ReportWriter<O, E> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= BUFFER || bytes.ends_with(b"\n") {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let text = self.filter.apply(&String::from_utf8_lossy(&self.buffer));
        if let Target::Stdout = self.target
            && let Err(error) = self.stdout.write_all(text.as_bytes()).and_then(|()| self.stdout.flush())
        {
            if error.kind() == io::ErrorKind::BrokenPipe && !self.outlives_reader {
                self.target = Target::Nowhere;
            } else {
                self.target = Target::Stderr;
                writeln!(self.stderr, "stdout cannot be written ({error}); the rest is here:").ok();
            }
        }
        if let Target::Stderr = self.target
            && self.stderr.write_all(text.as_bytes()).and_then(|()| self.stderr.flush()).is_err()
        {
            self.target = Target::Nowhere;
        }
        self.buffer.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A writer with a limited capacity.
    struct Disk {
        capacity: usize,
        taken: Vec<u8>,
    }

    impl Disk {
        fn of(capacity: usize) -> Self {
            Self { capacity, taken: Vec::new() }
        }

        fn text(&self) -> &str {
            std::str::from_utf8(&self.taken).expect("text")
        }
    }

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let count = bytes.len().min(self.capacity - self.taken.len());
            self.taken.extend_from_slice(&bytes[..count]);
            if count == 0 { Err(io::ErrorKind::StorageFull.into()) } else { Ok(count) }
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn once_stdout_fails_the_rest_goes_to_stderr_from_the_line_that_failed() {
        let mut writer = ReportWriter::new(Disk::of(10), Disk::of(1_000), false);
        for line in ["seed\n", "verdict\n", "results\n"] {
            writer.write_all(line.as_bytes()).expect("it never fails");
        }
        assert!(writer.stdout.text().starts_with("seed\n"));
        assert_eq!(
            writer.stderr.text(),
            "stdout cannot be written (no storage space); the rest is here:\nverdict\nresults\n"
        );
    }

    /// A pipe that nobody reads any more.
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
    fn once_the_reader_has_ended_the_rest_goes_to_stderr_only_if_it_is_needed() {
        for (outlives_reader, expected) in
            [(false, ""), (true, "stdout cannot be written (broken pipe); the rest is here:\nverdict\n")]
        {
            let mut writer = ReportWriter::new(ClosedPipe, Disk::of(1_000), outlives_reader);
            writeln!(writer, "verdict").expect("it never fails");
            assert_eq!(writer.stderr.text(), expected);
        }
    }

    #[test]
    fn while_stdout_works_nothing_goes_to_stderr() {
        let mut writer = ReportWriter::new(Disk::of(1_000), Disk::of(1_000), false);
        write!(writer, "the beginning and ").expect("it never fails");
        assert_eq!(writer.stdout.text(), "", "a line is written whole");
        writeln!(writer, "a line").expect("it never fails");
        assert_eq!((writer.stdout.text(), writer.stderr.text()), ("the beginning and a line\n", ""));
    }

    #[test]
    fn writing_does_not_fail_if_both_are_full() {
        let mut writer = ReportWriter::new(Disk::of(0), Disk::of(0), false);
        writer.write_all(b"verdict\n").and_then(|()| writer.write_all(b"results\n")).expect("it never fails");
    }
}
