//! Captures a node's stderr in memory: the first lines with their timestamps, and the stack traces.

use gossip_gloomers_checker::terminal;
use gossip_gloomers_runtime::time::Time;

use super::recent_lines::RecentLines;
use crate::cluster::crash_output::{Piece, TraceParser, Untangler, Writer, cause, package_location, printable};
use crate::network::Stderr;

/// The maximum number of bytes kept per node, so that even 25 nodes that log every message use only 25 MiB.
const MAX_KEPT: usize = 1 << 20;
/// The memory that a line uses in addition to its text, in bytes.
const OVERHEAD: usize = size_of::<Time>() + size_of::<u32>();

pub(in crate::cluster) struct StderrCapture {
    node: String,
    /// Whether lines are copied to our own stderr.
    copied: bool,
    kept: Stderr,
    untangler: Untangler,
    traces: TraceParser,
    /// The last instant at which the node printed to stdout.
    last_print: Time,
    /// The number of lines that the node printed to stdout at `last_print`.
    lines_at_last_print: u32,
}

impl StderrCapture {
    pub(super) fn new(node: &str, copied: bool) -> Self {
        Self {
            node: node.to_owned(),
            copied,
            kept: Stderr::default(),
            untangler: Untangler::default(),
            traces: TraceParser::default(),
            last_print: Time::ZERO,
            lines_at_last_print: 0,
        }
    }

    /// Counts the lines that the node printed to stdout. Later lines of stderr follow them in a trace.
    #[cfg_attr(
        not(all(target_os = "linux", any(target_arch = "aarch64", target_arch = "x86_64"))),
        allow(dead_code, reason = "only traced programs do several things at one instant")
    )]
    pub(in crate::cluster) fn count_stdout(&mut self, now: Time, bytes: &[u8]) {
        let lines = u32::try_from(memchr::memchr_iter(b'\n', bytes).count()).unwrap_or(u32::MAX);
        self.lines_at_last_print = self.printed_at(now).saturating_add(lines);
        self.last_print = now;
    }

    /// Returns the number of lines that the node has printed to stdout at this instant.
    fn printed_at(&self, now: Time) -> u32 {
        if self.last_print == now { self.lines_at_last_print } else { 0 }
    }

    /// Notes that the node has restarted, so that the following lines come from a new process.
    pub(in crate::cluster) fn restart(&mut self) {
        self.untangler = Untangler::default();
        self.traces.restart();
    }

    /// Searches a writer's next bytes for stack traces, and passes on each line or traceback that they complete.
    pub(super) fn parse(&mut self, now: Time, writer: Option<Writer>, bytes: &[u8], on_piece: impl Fn(&Piece<'_>)) {
        self.untangler.feed(now, writer, bytes, &mut |piece| {
            self.traces.read_piece(now, &piece);
            on_piece(&piece);
        });
    }

    /// Parses the last writer's unfinished line at the end of the stream.
    pub(super) fn finish(&mut self, now: Time, writer: Option<Writer>) {
        if self.untangler.is_in_line(writer) {
            self.parse(now, writer, b"\n", |_| {});
        }
    }

    /// Records a line that the node wrote. From the first line that exceeds [`MAX_KEPT`], lines are only counted.
    pub(super) fn record_line(&mut self, now: Time, line: &[u8]) {
        if self.copied {
            terminal::print_stderr_line(format_args!("{} stderr: {}", self.node, String::from_utf8_lossy(line)));
        }

        let line = printable(line);
        let stdout_lines = self.printed_at(now);
        let Stderr { text, times, printed_before, left: omitted_lines, .. } = &mut self.kept;
        let used_bytes = text.len() + OVERHEAD * times.len();
        if *omitted_lines > 0 || used_bytes + line.len() > MAX_KEPT {
            *omitted_lines += 1;
            return;
        }

        text.push_str(&line);
        text.push('\n');
        times.push(now);
        printed_before.push(stdout_lines);
    }

    /// Returns the last lines of the current process. If the final stack trace is too long for them to show the cause,
    /// returns the trace's cause and location instead.
    pub(in crate::cluster) fn tail(&self, recent: &RecentLines) -> Vec<String> {
        let lines = recent.lines();
        // The parser has not seen a traceback that is still held back, so its last trace would be an older one.
        if self.untangler.awaits_error() {
            return lines;
        }
        let Some(trace) = self.traces.last().filter(|trace| trace.explains_exit()) else { return lines };

        let summary = trace.lines_with_function();
        let shows_cause = cause(&lines) == cause(&trace.lines);
        let shows_package = package_location(&lines) == package_location(&summary);
        if shows_cause && shows_package { lines } else { summary }
    }

    pub(in crate::cluster) fn kept(&self) -> Stderr {
        let traces = self.traces.found().into_iter().map(|trace| (trace.at, trace.lines));
        Stderr { traces: traces.collect(), ..self.kept.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_lines_and_the_cause_of_a_long_trace_are_kept() {
        let mut capture = StderrCapture::new("n1", false);
        let mut recent = RecentLines::default();
        let mut record_line = |capture: &mut StderrCapture, second: u64, lines: &[&str]| {
            for line in lines {
                recent.keep(line.as_bytes());
                let now = Time::from_millis(second * 1_000);
                capture.record_line(now, line.as_bytes());
                capture.parse(now, None, format!("{line}\n").as_bytes(), |_| {});
            }
            capture.tail(&recent)
        };
        assert_eq!(record_line(&mut capture, 1, &["started"]), ["started"]);
        let crash = ["panic: no such node", "", "goroutine 1 [running]:", "main.main()", "\t/src/main.go:9 +0x1d"];
        assert_eq!(record_line(&mut capture, 2, &crash)[1..], crash);
        let frame = "\t/usr/lib/go-1.19/src/runtime/proc.go:250 +0x212";
        assert_eq!(record_line(&mut capture, 2, &vec![frame; MAX_KEPT / frame.len()]), [crash[0], crash[3], crash[4]]);
        let Stderr { text, times, left, traces, .. } = capture.kept();
        assert_eq!((text.lines().count(), times[0], times[1]), (times.len(), Time::from_millis(1_000), traces[0].0));
        assert!(text.starts_with("started\npanic: no such node\n") && text.len() < MAX_KEPT && left > 0);
        capture.restart();
        assert_eq!(record_line(&mut capture, 3, &["again"]).last().map(String::as_str), Some("again"));
    }
}
