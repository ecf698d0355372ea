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

/// The links to one receiver that a fault affects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IncomingLinks {
    pub receiver: String,
    pub senders: Vec<String>,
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
    pub links: Vec<IncomingLinks>,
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
    /// Creates a span that affects no host and no link yet. `target` is the value of the invocation.
    fn new(kind: SpanKind, target: &Value, start: HistoryPoint) -> Self {
        let target = match target.as_keyword() {
            Some(keyword) => keyword.to_owned(),
            None => target.to_string(),
        };
        Self {
            kind,
            target,
            start,
            end: None,
            host: None,
            links: Vec::new(),
            amount: None,
            is_kill: false,
            undone: Vec::new(),
            damage: None,
        }
    }

    /// Returns each receiver that has any affected senders, with those senders.
    fn affected_links(&self) -> impl Iterator<Item = &IncomingLinks> {
        self.links.iter().filter(|links| !links.senders.is_empty())
    }

    /// Returns the host, or the hosts at either end of an affected link.
    pub fn hosts(&self) -> Vec<&str> {
        let mut hosts = Vec::new();
        if let Some(host) = &self.host {
            hosts.push(host.as_str());
        }
        for IncomingLinks { receiver, senders } in self.affected_links() {
            hosts.extend(senders.iter().map(String::as_str));
            hosts.push(receiver);
        }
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
        let fields = self.amount.as_ref()?.entries()?;
        let (_, back_us) = fields.iter().find(|(key, _)| key.as_keyword() == Some("back-us"))?;
        back_us.as_int()
    }

    /// Names the host, or the links as in `n0 > n1, n1 n2 > n0`.
    pub fn place(&self) -> String {
        let mut places = Vec::new();
        if let Some(host) = &self.host {
            places.push(host.clone());
        }
        for IncomingLinks { receiver, senders } in self.affected_links() {
            places.push(format!("{} > {receiver}", senders.join(" ")));
        }
        if places.is_empty() { "no link".to_owned() } else { places.join(", ") }
    }
}

/// Describes the span as in `the kill of n1 from 1.00 s to 3.00 s`, or `the partition from 2.00 s on`.
impl fmt::Display for FaultSpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            SpanKind::Injected(Fault::Partition | Fault::Kill | Fault::Pause) => write!(f, "the {}", self.kind.name())?,
            SpanKind::Injected(fault) => write!(f, "the {} fault", fault.name())?,
            SpanKind::FailStop | SpanKind::Departure => f.write_str("the exit")?,
        }
        if let Some(host) = &self.host {
            write!(f, " of {host}")?;
        }

        let start = self.start.at.as_secs_f64();
        match self.over() {
            Some(end) => write!(f, " from {start:.2} s to {:.2} s", end.at.as_secs_f64()),
            None => write!(f, " from {start:.2} s on"),
        }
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
        // The spans of one operation have the same start and the same kind.
        let operations = self.spans.chunk_by(|a, b| a.start == b.start);
        operations.filter_map(|spans| match spans[0].kind {
            SpanKind::Injected(fault) => Some((fault, spans)),
            SpanKind::FailStop | SpanKind::Departure => None,
        })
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

        // Both entries of a nemesis operation have the same name, so the second one is the completion.
        if let Some(index) = self.pending.iter().position(|(_, invocation)| invocation.f == op.f) {
            let (invoked, invocation) = self.pending.remove(index);
            self.complete(op, &invocation.value, invoked, point);
        } else if is_outcome(&op.value) {
            // A history that was written by hand may have only the outcome.
            self.complete(op, &Value::Nil, point, point);
        } else {
            self.pending.push((point, op.clone()));
        }
    }

    /// Starts or ends the spans that the completion `op` describes. `target` is the value of its invocation.
    fn complete(&mut self, op: &Op, target: &Value, invoked: HistoryPoint, completed: HistoryPoint) {
        let end = SpanEnd { invoked, completed, is_implicit: false };
        let new_span = |kind| FaultSpan::new(kind, target, invoked);
        match FaultTransition::of(&op.f) {
            Some(FaultTransition::Begins(fault)) => {
                self.begin_spans(op, new_span(SpanKind::Injected(fault)), completed);
            }
            Some(FaultTransition::Ends(fault)) => self.end(fault.family(), op, end),
            None => match &*op.f {
                FAIL_STOP => self.begin_spans(op, new_span(SpanKind::FailStop), completed),
                LEAVE => self.begin_spans(op, new_span(SpanKind::Departure), completed),
                RESTART => self.end(Family::Kill, op, end),
                _ => {}
            },
        }
    }

    /// Starts one span for the links in the completion `op`, or one for each host that the operation affected.
    /// `template` has the fields that all these spans share.
    fn begin_spans(&mut self, op: &Op, template: FaultSpan, completed: HistoryPoint) {
        if let Some(links) = links(&op.value) {
            self.begin(FaultSpan { links, amount: link_amount(&op.value), ..template }, completed);
            return;
        }

        for (host, outcome) in by_host(&op.value) {
            let damage = host_detail(op, DAMAGED, host).and_then(Value::as_str);
            // Files can also be damaged on a node that is already down.
            if !is_change(outcome) && damage.is_none() {
                continue;
            }
            // An outcome is either a keyword such as `:killed`, or an amount such as `{:late-ms 200}`.
            let is_amount = outcome.entries().is_some();
            let span = FaultSpan {
                host: Some(host.to_owned()),
                amount: if is_amount { Some(outcome.clone()) } else { None },
                is_kill: matches!(outcome.as_keyword(), Some("killed" | "exited")),
                undone: host_detail(op, UNDONE, host).map_or_default(strings),
                damage: damage.map(str::to_owned),
                ..template.clone()
            };
            self.begin(span, completed);
        }
    }

    /// Starts a span, and ends the spans that it replaces. A second pause of a paused host changes nothing.
    fn begin(&mut self, span: FaultSpan, completed: HistoryPoint) {
        let family = span.kind.family();
        if family == Family::Pause && self.active().any(|it| it.kind.family() == family && it.host == span.host) {
            return;
        }

        let implicit_end = SpanEnd { invoked: span.start, completed, is_implicit: true };
        self.close(span.host.as_deref(), implicit_end, |kind| family.replaces(kind.family()));
        self.active.push(self.spans.len());
        self.spans.push(span);
    }

    /// Ends the spans of a family on all links, and on the hosts that the completion `op` reports as changed.
    fn end(&mut self, family: Family, op: &Op, end: SpanEnd) {
        // A node that has left the test never returns.
        let is_ended = |kind: SpanKind| kind.family() == family && kind != SpanKind::Departure;
        self.close(None, end, is_ended);

        for (host, _) in by_host(&op.value).filter(|(_, outcome)| is_change(outcome)) {
            self.close(Some(host), end, is_ended);
            if family == Family::Kill {
                // A node restarts on a working disk.
                let implicit_end = SpanEnd { is_implicit: true, ..end };
                self.close(Some(host), implicit_end, |kind| matches!(kind.family(), Family::Disk(_)));
            }
        }
    }

    /// Ends the active spans on `host` for whose kind `is_ended` returns true, and moves them from `self.active` to
    /// `self.ended`. A `host` of `None` selects the spans of link faults, such as partitions.
    fn close(&mut self, host: Option<&str>, end: SpanEnd, is_ended: impl Fn(SpanKind) -> bool) {
        for &index in &self.active {
            let span = &mut self.spans[index];
            if span.host.as_deref() == host && is_ended(span.kind) {
                span.end = Some(end);
                self.ended.push(index);
            }
        }
        self.active.retain(|&index| self.spans[index].end.is_none());
    }
}

/// Returns whether a value lists the affected hosts or links, as only that of a completion does.
fn is_outcome(value: &Value) -> bool {
    value.entries().is_some() || links(value).is_some()
}

/// Returns whether an operation with this outcome for a host did anything to that host.
fn is_change(outcome: &Value) -> bool {
    !matches!(outcome.as_keyword(), Some("not-running" | "already-running" | "unaffected"))
}

/// Returns the entries of a map whose keys are the names of hosts.
fn by_host(value: &Value) -> impl Iterator<Item = (&str, &Value)> {
    value.entries().unwrap_or_default().iter().filter_map(|(host, value)| Some((host.as_str()?, value)))
}

/// Returns a host's entry in the map that an operation has under the extra key `key`.
fn host_detail<'a>(op: &'a Op, key: &str, host: &str) -> Option<&'a Value> {
    let (_, detail) = by_host(op.extra(key)?).find(|(name, _)| *name == host)?;
    Some(detail)
}

/// Decodes the senders of each receiver from an outcome such as `[:isolated {"n0" #{"n1"}}]`.
fn links(outcome: &Value) -> Option<Vec<IncomingLinks>> {
    let links = outcome.items()?.nth(1).filter(|links| links.entries().is_some())?;
    let decoded = by_host(&links)
        .map(|(receiver, senders)| IncomingLinks { receiver: receiver.to_owned(), senders: strings(senders) });
    Some(decoded.collect())
}

/// Returns the amount from an outcome of the form `[name links amount]`.
fn link_amount(outcome: &Value) -> Option<Value> {
    let amount = outcome.items()?.nth(2)?;
    Some(Value::clone(&amount))
}

fn strings(list: &Value) -> Vec<String> {
    list.items().into_iter().flatten().filter_map(|item| item.as_str().map(str::to_owned)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads operations, each given as the second of the invocation, the name and the outcome. Each takes 0.5 s.
    fn spans(operations: &[(u64, &str, &str)]) -> FaultSpans {
        let mut lines = Vec::new();
        for &(second, name, outcome) in operations {
            let invoked = Duration::from_secs(second);
            for (time, value) in [(invoked, "nil"), (invoked + Duration::from_millis(500), outcome)] {
                let index = lines.len();
                let ns = time.as_nanos();
                lines.push(format!(
                    "{{:index {index}, :time {ns}, :type :info, :process :nemesis, :f :{name}, :value {value}}}\n"
                ));
            }
        }
        FaultSpans::of(&lines.concat().parse().expect("a history"))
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
