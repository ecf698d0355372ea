//! Finds the source lines that wrote the reports of violated facts. A replay recognizes each report by its text.

use std::collections::BTreeMap;

use gossip_gloomers_inspector::Stack;
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::cluster::facts::{MAX_LINE_BYTES, fingerprint};
use gossip_gloomers_simulator::cluster::probe::Stop;

use super::sources::Sources;
use crate::explain::{Evidence, Site, SiteEvent};

/// The search for the writes of some reports.
#[derive(Debug, Default)]
pub(super) struct ReportSearch {
    wanted: Vec<Wanted>,
    /// The unfinished line of each host and thread.
    unfinished: BTreeMap<(usize, i32), Vec<u8>>,
}

#[derive(Debug)]
struct Wanted {
    host: usize,
    /// The end of the microsecond in which the line was read. A write may begin some time before that.
    until: Time,
    line_hash: u64,
    event: SiteEvent,
    /// The stack of the latest write of the line so far.
    stack: Stack,
}

impl Wanted {
    fn may_come_from(&self, host: usize, now: Time) -> bool {
        self.host == host && now <= self.until
    }

    /// Returns whether the line that was completed at `stop` may be this report.
    fn matches_line(&self, stop: &Stop<'_>, line_hash: u64) -> bool {
        self.may_come_from(stop.node, stop.now) && self.line_hash == line_hash
    }
}

impl ReportSearch {
    /// Creates the search for the reports of a run's first `count` violations that name no source line themselves.
    pub(super) fn new(evidence: &Evidence<'_>, count: usize) -> Self {
        let hosts = evidence.setting.hosts();
        let mut wanted = Vec::new();
        for violation in evidence.setting.fact_violations.iter().take(count) {
            for (index, report) in violation.distinct_reports().iter().enumerate() {
                if report.location.is_some() {
                    continue;
                }
                let event =
                    SiteEvent::Reported { node: report.host.clone(), fact: violation.kind(), is_first: index == 0 };
                wanted.push(Wanted {
                    host: hosts.iter().position(|name| *name == report.host).expect("only hosts report facts"),
                    until: evidence.latest_report_time(report.time_us),
                    line_hash: report.line,
                    event,
                    stack: Stack::new(),
                });
            }
        }
        Self { wanted, ..Self::default() }
    }

    /// Returns whether a host's writes at this time may belong to a report.
    pub(super) fn wants(&self, host: usize, now: Time) -> bool {
        self.wanted.iter().any(|it| it.may_come_from(host, now))
    }

    /// Appends a write to its thread's unfinished line, and stores the stack if that completes a wanted report. A write
    /// that ends several lines flushes a buffer that other code has filled, so those lines get no stack.
    pub(super) fn on_write(&mut self, stop: &Stop<'_>, bytes: &[u8], mut read_stack: impl FnMut() -> Stack) {
        let line = self.unfinished.entry((stop.node, stop.thread.id)).or_default();
        let ends_one_line = memchr::memchr_iter(b'\n', bytes).count() == 1;
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            append_truncated(line, piece);
            if !piece.ends_with(b"\n") {
                // The thread's next write continues this line.
                return;
            }
            let line_hash = fingerprint(line);
            line.clear();

            // A host may print the same line repeatedly. The last write up to the report's time counts.
            for report in self.wanted.iter_mut().filter(|it| it.matches_line(stop, line_hash)) {
                report.stack = if ends_one_line { read_stack() } else { Stack::new() };
            }
        }
    }

    /// Returns the place and the caller of each report whose write was found.
    pub(super) fn sites(&self, sources: &mut Sources) -> Vec<Site> {
        let site = |Wanted { event, stack, .. }: &Wanted| Site {
            event: event.clone(),
            places: sources.place_and_caller(stack),
        };
        self.wanted.iter().filter(|it| !it.stack.is_empty()).map(site).collect()
    }
}

/// Appends a piece of a line without its newline, and drops the bytes that would take the line past `MAX_LINE_BYTES`.
fn append_truncated(line: &mut Vec<u8>, piece: &[u8]) {
    let text = piece.trim_suffix(b"\n");
    line.extend(text.iter().take(MAX_LINE_BYTES - line.len()));
}
