//! Describes the starts and the ends of faults as rows of a trace.

use std::collections::BTreeMap;

use gossip_gloomers_simulator::nemesis::{Family, FaultSpan, SpanKind};
use gossip_gloomers_simulator::network::{client_id, client_name};

use super::event::EventKind;
use crate::evidence::Evidence;
use crate::evidence::faults::PartitionSpan;

/// The start or the end of a fault.
#[derive(PartialEq)]
struct FaultChange {
    /// The position in the history of the nemesis's invocation.
    position: usize,
    host: Option<String>,
    text: String,
}

/// Returns the incidents for each position of the history at which an operation of the nemesis was invoked.
pub(super) fn incidents_by_position<'a>(evidence: &Evidence<'a>) -> BTreeMap<usize, Vec<EventKind<'a>>> {
    let mut changes = starts(evidence);
    changes.extend(explicit_ends(evidence));
    changes.extend(unfinished_changes(evidence));

    let mut incidents = BTreeMap::<_, Vec<_>>::new();
    for FaultChange { position, host, text } in changes {
        let incident = EventKind::Incident { hosts: Vec::from_iter(host), text: format!("fault: {text}") };
        incidents.entry(position).or_default().push(incident);
    }
    incidents
}

/// Returns the operations of the nemesis that were still open at the end of the test.
fn unfinished_changes(evidence: &Evidence<'_>) -> Vec<FaultChange> {
    let mut changes = Vec::new();
    for (invoked, name) in evidence.faults().spans.unfinished() {
        let text = format!("`{name}` begins, and the test ends before it completes");
        changes.push(FaultChange { position: invoked.position, host: None, text });
    }
    changes
}

/// Returns the start of each fault, followed by the damage that the fault did.
fn starts(evidence: &Evidence<'_>) -> Vec<FaultChange> {
    let mut starts = Vec::new();
    for span in evidence.faults().spans.all() {
        let change = |text| FaultChange { position: span.start.position, host: span.host.clone(), text };
        if let Some(text) = describe_start(span, evidence.setting.has_power_loss) {
            starts.push(change(text));
        }
        if let Some(damage) = &span.damage {
            starts.push(change(format!("`{}` {damage} on {}", span.kind.name(), span.place())));
        }
    }
    starts
}

fn explicit_ends(evidence: &Evidence<'_>) -> Vec<FaultChange> {
    let mut ends = Vec::new();
    for (span, end) in evidence.faults().spans.ended().filter(|(_, end)| !end.is_implicit) {
        ends.push(FaultChange { position: end.invoked.position, host: span.host.clone(), text: describe_end(span) });
    }
    // One restart ends both a kill and the damage that followed it.
    ends.dedup();
    ends
}

/// Describes the start of a fault. Returns `None` for a fault of the kill family that did not itself kill its host.
fn describe_start(span: &FaultSpan, has_power_loss: bool) -> Option<String> {
    let place = span.place();
    let text = match (span.kind, span.kind.family()) {
        (SpanKind::FailStop, _) => format!("{place} exits after a disk error"),
        (SpanKind::Departure, _) => format!("{place} exits, and leaves the test"),
        (_, Family::Kill) => describe_kill(span, has_power_loss)?,
        (_, Family::Pause) => format!("{place} is paused"),
        (_, Family::Partition) if span.hosts().is_empty() => "a partition that separates no nodes starts".to_owned(),
        (_, Family::Partition) => format!("{} starts", PartitionSpan::from_span(span).name()),
        (kind, _) => match &span.amount {
            Some(amount) => format!("`{}` starts on {place} {amount}", kind.name()),
            None => format!("`{}` starts on {place}", kind.name()),
        },
    };
    Some(text)
}

/// Describes how a fault killed its host, if it did. In a test with power loss, any host but a client loses power.
fn describe_kill(span: &FaultSpan, has_power_loss: bool) -> Option<String> {
    if !span.is_kill {
        return None;
    }

    let host = span.place();
    let loses_power = has_power_loss && !is_client_name(&host);
    Some(if !loses_power {
        format!("{host} is killed")
    } else if span.undone.is_empty() {
        format!("{host} loses power")
    } else {
        format!("{host} loses power, which undoes {}", span.undone.join(", "))
    })
}

/// Returns whether a name is spelled exactly as a client's. Parsing alone would also accept `c01`.
fn is_client_name(name: &str) -> bool {
    client_id(name).is_some_and(|id| client_name(id) == name)
}

fn describe_end(span: &FaultSpan) -> String {
    match (span.kind.family(), &span.host) {
        (Family::Partition, _) => "the partition heals".to_owned(),
        (Family::Kill, Some(host)) => format!("{host} is restarted"),
        (Family::Pause, Some(host)) => format!("{host} is resumed"),
        (_, Some(host)) => format!("`{}` ends on {host}", span.kind.name()),
        (_, None) => format!("`{}` ends", span.kind.name()),
    }
}
