//! What a node has written to stderr since the test began: its first lines with the time of each, and all traces.

use super::output::{Recent, printable};
use crate::cluster::crash_output::{Traces, cause};
use crate::network::Stderr;
use crate::terminal;
use gossip_gloomers_runtime::time::Time;

/// How many bytes of lines are kept of each node: 25 nodes that log every message take 25 MB.
const MAX_KEPT: usize = 1 << 20;
/// What a line takes besides its text.
const OVERHEAD: usize = size_of::<Time>();

pub(in crate::cluster) struct Words {
    node: String,
    /// Whether lines are copied to our own stderr.
    copied: bool,
    kept: Stderr,
    traces: Traces,
}

impl Words {
    pub(super) fn new(node: &str, copied: bool) -> Self {
        Self { node: node.to_owned(), copied, kept: Stderr::default(), traces: Traces::default() }
    }

    /// The lines that follow are of another process.
    pub(in crate::cluster) fn restart(&mut self) {
        self.traces.restart();
    }

    /// The node has written a line.
    pub(super) fn hear(&mut self, now: Time, line: &[u8]) {
        if self.copied {
            terminal::note(format_args!("{} stderr: {}", self.node, String::from_utf8_lossy(line)));
        }
        let line = printable(line);
        self.traces.read(now, &line);
        let Stderr { text, times, left, .. } = &mut self.kept;
        if *left > 0 || text.len() + line.len() + OVERHEAD * times.len() > MAX_KEPT {
            *left += 1;
            return;
        }
        text.push_str(&line);
        text.push('\n');
        times.push(now);
    }

    /// The last lines of its process; of a trace that is longer, those with the cause and the place.
    pub(in crate::cluster) fn tail(&self, recent: &Recent) -> Vec<String> {
        let lines = recent.lines();
        let last = self.traces.last().filter(|last| last.is_last() && cause(&last.lines) != cause(&lines));
        last.map_or(lines, |last| last.lines.clone())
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
    fn the_cause_above_a_long_trace_is_kept_and_the_first_lines_with_their_times() {
        let mut words = Words::new("n1", false);
        let mut recent = Recent::default();
        let mut hear = |words: &mut Words, second: u64, lines: &[&str]| {
            for line in lines {
                recent.keep(line.as_bytes());
                words.hear(Time::from_millis(second * 1_000), line.as_bytes());
            }
            words.tail(&recent)
        };
        assert_eq!(hear(&mut words, 1, &["started"]), ["started"]);
        let crash = ["panic: no such node", "", "goroutine 1 [running]:", "main.main()", "\t/src/main.go:9 +0x1d"];
        assert_eq!(hear(&mut words, 2, &crash)[1..], crash);
        let frame = "\t/usr/lib/go-1.19/src/runtime/proc.go:250 +0x212";
        assert_eq!(hear(&mut words, 2, &vec![frame; MAX_KEPT / frame.len()]), [crash[0], crash[4]]);
        let Stderr { text, times, left, traces } = words.kept();
        assert_eq!((text.lines().count(), times[0], times[1]), (times.len(), Time::from_millis(1_000), traces[0].0));
        assert!(text.starts_with("started\npanic: no such node\n") && text.len() < MAX_KEPT && left > 0);
        words.restart();
        assert_eq!(hear(&mut words, 3, &["again"]).last().map(String::as_str), Some("again"));
    }
}
