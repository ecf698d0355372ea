//! Derives the faults of a run from its history. No other module decodes the outcomes of nemesis operations.
//!
//! An operation of the nemesis has two entries. It takes effect at its invocation, but only its completion says what it
//! did. A span lasts from the invocation that starts a fault to the completion of the operation that ends it, so a
//! killed node is down until it has replied to `init`. Messages that are lost or late at random, or through a step for
//! a single message, are not in the history and have no span.

use std::fmt;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{History, Op};
use gossip_gloomers_runtime::time::Duration;

use super::{DAMAGED, FAIL_STOP, Family, Fault, FaultTransition, LEAVE, RESTART, UNDONE};

/// An entry of a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryPoint {
    pub position: usize,
    /// The time since the start of the history.
    pub at: Duration,
}

impl HistoryPoint {
    /// Returns the time in microseconds.
    pub fn us(self) -> i64 {
        i64::try_from(self.at.as_micros()).expect("the time fits even in nanoseconds")
    }
}

/// The cause of a span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpanKind {
    Injected(Fault),
    /// A node exited after an injected disk error.
    FailStop,
    /// A node left the test, as `--allow-exit` permits. It never returns.
    Departure,
}

impl SpanKind {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Injected(fault) => fault.name(),
            Self::FailStop => FAIL_STOP,
            Self::Departure => LEAVE,
        }
    }

    /// Returns the family. A node that has exited is down like a killed one.
    pub const fn family(self) -> Family {
        if let Self::Injected(fault) = self { fault.family() } else { Family::Kill }
    }
}

/// The end of a span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpanEnd {
    pub invoked: HistoryPoint,
    pub completed: HistoryPoint,
    /// Whether the end was a side effect, as when a partition replaces another, or a kill ends a pause.
    pub is_implicit: bool,
}

/// The time for which a fault affected one host, or a set of links.
#[derive(Debug, Clone, PartialEq)]
pub struct FaultSpan {
    pub kind: SpanKind,
    /// The value of the invocation, such as `majority`.
    pub target: String,
    pub start: HistoryPoint,
    /// `None` if the fault lasted to the end of the history.
    pub end: Option<SpanEnd>,
    /// The node or the client program; `None` for a fault of links.
    pub host: Option<String>,
    /// For a fault of links, each receiver with the senders whose messages to it are affected.
    pub links: Vec<(String, Vec<String>)>,
    /// The size of the fault as the history has it, such as `{:late-ms 200}`.
    pub amount: Option<Value>,
    /// Whether the host's process was killed or fail-stopped. Files can also be damaged on a node that is already down.
    pub is_kill: bool,
    /// The changes to the host's files that a power failure undid.
    pub undone: Vec<String>,
    /// The description of the damage to the host's files.
    pub damage: Option<String>,
}

impl FaultSpan {
    /// Returns the host, or the hosts at either end of an affected link.
    pub fn hosts(&self) -> Vec<&str> {
        let links = self.links.iter().filter(|(_, senders)| !senders.is_empty());
        let ends = links.flat_map(|(receiver, senders)| senders.iter().chain([receiver]));
        let mut hosts: Vec<_> = self.host.iter().chain(ends).map(String::as_str).collect();
        hosts.sort_unstable();
        hosts.dedup();
        hosts
    }

    /// Returns the entry with which the fault was over.
    pub fn over(&self) -> Option<HistoryPoint> {
        self.end.map(|end| end.completed)
    }

    /// Returns whether the fault was active at any time from `from` to `to`, both included.
    pub fn overlaps(&self, from: Duration, to: Duration) -> bool {
        self.start.at <= to && self.over().is_none_or(|over| from <= over.at)
    }

    /// Returns how far the fault set the host's wall clock back, in microseconds.
    pub fn back_us(&self) -> Option<i64> {
        self.amount.as_ref()?.entries()?.iter().find(|(key, _)| key.as_keyword() == Some("back-us"))?.1.as_int()
    }

    /// Names the host, or the links as in `n0 > n1, n1 n2 > n0`.
    pub fn place(&self) -> String {
        let links = self.links.iter().filter(|(_, senders)| !senders.is_empty());
        let links = links.map(|(receiver, senders)| format!("{} > {receiver}", senders.join(" ")));
        let places: Vec<_> = self.host.iter().cloned().chain(links).collect();
        if places.is_empty() { "no link".to_owned() } else { places.join(", ") }
    }
}

/// Describes the span as in `the kill of n1 from 1.00 s to 3.00 s`, or `the partition from 2.00 s on`.
impl fmt::Display for FaultSpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = match self.kind {
            SpanKind::Injected(Fault::Partition | Fault::Kill | Fault::Pause) => self.kind.name().to_owned(),
            SpanKind::Injected(fault) => format!("{} fault", fault.name()),
            SpanKind::FailStop | SpanKind::Departure => "exit".to_owned(),
        };
        let host = self.host.as_ref().map(|host| format!(" of {host}")).unwrap_or_default();
        let end = self.over().map_or_else(|| "on".to_owned(), |over| format!("to {:.2} s", over.at.as_secs_f64()));
        write!(f, "the {noun}{host} from {:.2} s {end}", self.start.at.as_secs_f64())
    }
}

/// The faults of a history, which may still be growing.
#[derive(Debug, Clone, Default)]
pub struct FaultSpans {
    spans: Vec<FaultSpan>,
    /// The indices of the spans that have not ended.
    active: Vec<usize>,
    /// The indices of the other spans, in the order in which they ended.
    ended: Vec<usize>,
    /// The invocations whose completions are still to come.
    pending: Vec<(HistoryPoint, Op)>,
    /// The number of entries that have been read.
    length: usize,
}

impl FaultSpans {
    pub fn of(history: &History) -> Self {
        let mut spans = Self::default();
        for op in history.ops() {
            spans.push(op);
        }
        spans
    }

    /// Returns all spans, ordered by their start.
    pub fn all(&self) -> &[FaultSpan] {
        &self.spans
    }

    /// Returns each injected fault, with its spans.
    pub fn injections(&self) -> impl Iterator<Item = (Fault, &[FaultSpan])> {
        let operations = self.spans.chunk_by(|a, b| a.start == b.start);
        operations
            .filter_map(|spans| if let SpanKind::Injected(fault) = spans[0].kind { Some((fault, spans)) } else { None })
    }

    /// Returns the spans that have not ended, ordered by their start.
    pub fn active(&self) -> impl Iterator<Item = &FaultSpan> {
        self.active.iter().map(|index| &self.spans[*index])
    }

    /// Returns the spans that have ended, ordered by their end.
    pub fn ended(&self) -> impl Iterator<Item = (&FaultSpan, SpanEnd)> {
        self.ended.iter().map(|index| &self.spans[*index]).filter_map(|span| Some((span, span.end?)))
    }

    /// Returns the names of the operations that have not completed, such as a restart whose node never replied.
    pub fn unfinished(&self) -> impl Iterator<Item = (HistoryPoint, &str)> {
        self.pending.iter().map(|(invoked, op)| (*invoked, &*op.f))
    }

    /// Reads the next entry of the history.
    pub fn push(&mut self, op: &Op) {
        let point = HistoryPoint { position: self.length, at: Duration::from_nanos(op.time.max(0).unsigned_abs()) };
        self.length += 1;
        if op.is_client() {
            return;
        }
        if let Some(index) = self.pending.iter().position(|(_, invocation)| invocation.f == op.f) {
            let (invoked, invocation) = self.pending.remove(index);
            self.complete(op, &invocation.value, invoked, point);
        } else if op.value.entries().is_some() || links(&op.value).is_some() {
            // A history that was written by hand may have only the outcome.
            self.complete(op, &Value::Nil, point, point);
        } else {
            self.pending.push((point, op.clone()));
        }
    }

    fn complete(&mut self, op: &Op, target: &Value, invoked: HistoryPoint, completed: HistoryPoint) {
        let end = SpanEnd { invoked, completed, is_implicit: false };
        let kind = match (FaultTransition::of(&op.f), &*op.f) {
            (Some(FaultTransition::Ends(fault)), _) => return self.end(fault.family(), op, end),
            (None, RESTART) => return self.end(Family::Kill, op, end),
            (Some(FaultTransition::Begins(fault)), _) => SpanKind::Injected(fault),
            (None, FAIL_STOP) => SpanKind::FailStop,
            (None, LEAVE) => SpanKind::Departure,
            (None, _) => return,
        };
        let blank = FaultSpan {
            kind,
            target: target.as_keyword().map_or_else(|| target.to_string(), str::to_owned),
            start: invoked,
            end: None,
            host: None,
            links: Vec::new(),
            amount: None,
            is_kill: false,
            undone: Vec::new(),
            damage: None,
        };
        if let Some(links) = links(&op.value) {
            let amount = op.value.items().and_then(|mut parts| parts.nth(2)).map(|amount| Value::clone(&amount));
            return self.begin(FaultSpan { links, amount, ..blank }, completed);
        }
        for (host, outcome) in by_host(&op.value) {
            let detail = |key| by_host(op.extra(key)?).find(|(name, _)| *name == host).map(|(_, detail)| detail);
            let span = FaultSpan {
                host: Some(host.to_owned()),
                amount: outcome.entries().map(|_| outcome.clone()),
                is_kill: matches!(outcome.as_keyword(), Some("killed" | "exited")),
                undone: detail(UNDONE).map(strings).unwrap_or_default(),
                damage: detail(DAMAGED).and_then(Value::as_str).map(str::to_owned),
                ..blank.clone()
            };
            if is_change(outcome) || span.damage.is_some() {
                self.begin(span, completed);
            }
        }
    }

    fn begin(&mut self, span: FaultSpan, completed: HistoryPoint) {
        let family = span.kind.family();
        if family == Family::Pause && self.active().any(|it| it.kind.family() == family && it.host == span.host) {
            return;
        }
        let end = SpanEnd { invoked: span.start, completed, is_implicit: true };
        self.close(span.host.as_deref(), end, |kind| family.replaces(kind.family()));
        self.active.push(self.spans.len());
        self.spans.push(span);
    }

    fn end(&mut self, family: Family, op: &Op, end: SpanEnd) {
        let is_ended = |kind: SpanKind| kind.family() == family && kind != SpanKind::Departure;
        self.close(None, end, is_ended);
        for (host, _) in by_host(&op.value).filter(|(_, outcome)| is_change(outcome)) {
            self.close(Some(host), end, is_ended);
            if family == Family::Kill {
                // A node restarts on a working disk.
                self.close(Some(host), SpanEnd { is_implicit: true, ..end }, |it| {
                    matches!(it.family(), Family::Disk(_))
                });
            }
        }
    }

    fn close(&mut self, host: Option<&str>, end: SpanEnd, is_ended: impl Fn(SpanKind) -> bool) {
        self.active.retain(|index| {
            let span = &mut self.spans[*index];
            if span.host.as_deref() == host && is_ended(span.kind) {
                span.end = Some(end);
                self.ended.push(*index);
            }
            span.end.is_none()
        });
    }
}

/// Returns whether an operation with this outcome for a host did anything to that host.
fn is_change(outcome: &Value) -> bool {
    !matches!(outcome.as_keyword(), Some("not-running" | "already-running" | "unaffected"))
}

/// Returns the entries of a map whose keys are the names of hosts.
fn by_host(value: &Value) -> impl Iterator<Item = (&str, &Value)> {
    value.entries().unwrap_or_default().iter().filter_map(|(host, value)| Some((host.as_str()?, value)))
}

/// Decodes an outcome such as `[:isolated {"n0" #{"n1"}}]`.
fn links(outcome: &Value) -> Option<Vec<(String, Vec<String>)>> {
    let links = outcome.items()?.nth(1).filter(|links| links.entries().is_some())?;
    Some(by_host(&links).map(|(receiver, senders)| (receiver.to_owned(), strings(senders))).collect())
}

fn strings(list: &Value) -> Vec<String> {
    list.items().into_iter().flatten().filter_map(|item| item.as_str().map(str::to_owned)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads operations, each given as the second of the invocation, the name and the outcome. Each takes 0.5 s.
    fn spans(operations: &[(u64, &str, &str)]) -> FaultSpans {
        let entries = operations.iter().flat_map(|&(at, f, outcome)| [(at * 10, f, "nil"), (at * 10 + 5, f, outcome)]);
        let line = |(index, (at, f, value))| {
            format!("{{:index {index}, :time {at}00000000, :type :info, :process :nemesis, :f :{f}, :value {value}}}\n")
        };
        FaultSpans::of(&entries.enumerate().map(line).collect::<Vec<_>>().concat().parse().expect("a history"))
    }

    fn described(spans: &FaultSpans) -> Vec<String> {
        spans.all().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn each_host_has_its_own_span_and_a_kill_or_a_restart_ends_other_faults() {
        let spans = spans(&[
            (1, "pause", r#"{"n0" :paused, "n2" :not-running}"#),
            (2, "start-disk-full", r#"{"n1" :failing}"#),
            (3, "kill", r#"{"n0" :killed, "n1" :killed}"#),
            (4, "start", r#"{"n1" :started}"#),
        ]);
        let expected = [
            "the pause of n0 from 1.00 s to 3.50 s",
            "the disk-full fault of n1 from 2.00 s to 4.50 s",
            "the kill of n0 from 3.00 s on",
            "the kill of n1 from 3.00 s to 4.50 s",
        ];
        assert_eq!(described(&spans), expected);
        assert_eq!(spans.injections().count(), 3);
    }

    #[test]
    fn a_fault_of_links_replaces_only_its_own_family() {
        let spans = spans(&[
            (1, "start-partition", r#"[:isolated {"n0" #{"n1"}, "n1" #{"n0"}}]"#),
            (2, "start-hold", r#"[:held {"n0" #{"n2"}, "n1" #{}}]"#),
            (3, "start-one-way", r#"[:isolated {"n0" #{"n1"}}]"#),
            (4, "stop-partition", ":network-healed"),
        ]);
        let expected = [
            "the partition from 1.00 s to 3.50 s",
            "the hold fault from 2.00 s on",
            "the one-way fault from 3.00 s to 4.50 s",
        ];
        assert_eq!(described(&spans), expected);
        let (hold, at) = (&spans.all()[1], Duration::from_secs);
        assert_eq!(hold.hosts(), ["n0", "n2"]);
        assert!(hold.overlaps(at(0), at(2)) && !hold.overlaps(at(0), at(1)));
    }
}
