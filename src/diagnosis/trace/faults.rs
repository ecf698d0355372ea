//! Describes the nemesis operations of a history as rows of a trace.

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::Op;
use gossip_gloomers_simulator::nemesis::{DAMAGED, Family, Fault, FaultTransition, UNDONE};
use gossip_gloomers_simulator::network::{client_id, client_name};

use super::event::EventKind;
use crate::explain::Evidence;

/// Reads the nemesis entries of a history in order.
pub(super) struct FaultReader<'a, 'b> {
    evidence: &'b Evidence<'a>,
    /// The names of the operations whose completions are still to come.
    pending: Vec<&'a str>,
    /// The faults that have begun and not ended.
    active: Vec<Fault>,
    paused: Vec<&'a str>,
}

impl<'a, 'b> FaultReader<'a, 'b> {
    pub(super) const fn new(evidence: &'b Evidence<'a>) -> Self {
        Self { evidence, pending: Vec::new(), active: Vec::new(), paused: Vec::new() }
    }

    /// Describes the entry at a position of the history. An operation takes effect at its invocation, but only its
    /// completion says what it did. Completions, and operations that changed nothing, give no rows.
    pub(super) fn describe(&mut self, position: usize) -> Vec<EventKind<'a>> {
        let ops = self.evidence.history.ops();
        let name = &*ops[position].f;
        if let Some(index) = self.pending.iter().position(|pending| *pending == name) {
            self.pending.remove(index);
            return Vec::new();
        }
        self.pending.push(name);
        let Some(done) = ops[position + 1..].iter().find(|op| !op.is_client() && op.f == name) else {
            return vec![incident(&[], format_args!("`{name}` begins, and never completes"))];
        };
        match FaultTransition::of(name).filter(|turn| !matches!(turn.fault().family(), Family::Kill | Family::Pause)) {
            Some(FaultTransition::Begins(fault)) => self.begin(fault, done),
            Some(FaultTransition::Ends(fault)) => self.end(fault).into_iter().collect(),
            None => {
                let changes = outcomes(done).filter_map(|(node, outcome)| self.stop_or_start(node, outcome, done));
                changes.chain(damage(done)).collect()
            }
        }
    }

    fn begin(&mut self, fault: Fault, done: &'a Op) -> Vec<EventKind<'a>> {
        self.active.push(fault);
        if fault.cuts() {
            let partition = self.evidence.faults().partitions.iter().rfind(|cut| cut.from_us == done.time / 1_000);
            let name = partition.filter(|cut| !cut.is_empty()).map(crate::explain::PartitionSpan::name);
            let name = name.as_deref().unwrap_or("a partition that separates no nodes");
            return vec![incident(&[], format_args!("{name} starts"))];
        }
        if fault.family().is_of_links() {
            return vec![incident(&[], format_args!("`{}` starts on {}", fault.name(), links(&done.value)))];
        }
        let affected = outcomes(done).filter(|(_, outcome)| outcome.as_keyword() != Some("not-running"));
        let describe = |(node, outcome): (&str, &Value)| {
            let details = if outcome.as_keyword().is_some() { String::new() } else { format!(" {outcome}") };
            incident(&[node], format_args!("`{}` starts on {node}{details}", fault.name()))
        };
        affected.map(describe).collect()
    }

    fn end(&mut self, fault: Fault) -> Option<EventKind<'a>> {
        let before = self.active.len();
        self.active.retain(|active| *active != fault && !(active.cuts() && fault.cuts()));
        let text = if fault.cuts() { "the partition heals".to_owned() } else { format!("`{}` ends", fault.name()) };
        (self.active.len() < before).then(|| incident(&[], text))
    }

    fn stop_or_start(&mut self, node: &'a str, outcome: &Value, done: &Op) -> Option<EventKind<'a>> {
        let was_paused = self.paused.contains(&node);
        let is_client = client_id(node).is_some_and(|id| client_name(id) == node);
        let what = match outcome.as_keyword()? {
            "killed" if self.evidence.setting.has_power_loss && !is_client => {
                format!("loses power{}", undone(done, node))
            }
            "killed" => "is killed".to_owned(),
            "exited" => "exits after a disk error".to_owned(),
            "left" => "exits, and leaves the test".to_owned(),
            "started" => "is restarted".to_owned(),
            "paused" => "is paused".to_owned(),
            "resumed" if was_paused => "is resumed".to_owned(),
            _ => return None,
        };
        self.paused.retain(|paused| *paused != node);
        self.paused.extend((outcome.as_keyword() == Some("paused")).then_some(node));
        Some(incident(&[node], format_args!("{node} {what}")))
    }
}

fn incident<'a>(hosts: &[&str], text: impl std::fmt::Display) -> EventKind<'a> {
    EventKind::Incident { hosts: hosts.iter().map(ToString::to_string).collect(), text: format!("fault: {text}") }
}

/// Describes the outcome of an operation that holds links or makes them lag, as in `n0 > n1, n2 > n1 {:late-ms 200}`.
fn links(outcome: &Value) -> String {
    let mut parts = outcome.items().into_iter().flatten().skip(1);
    let (links, lag) = (parts.next(), parts.next().map(|lag| format!(" {lag}")).unwrap_or_default());
    let into_node = |(node, senders): &(Value, Value)| {
        let senders: Vec<_> = senders.items()?.filter_map(|sender| sender.as_str().map(str::to_owned)).collect();
        (!senders.is_empty()).then_some(format!("{} > {}", senders.join(" "), node.as_str()?))
    };
    let each: Vec<_> = links.iter().filter_map(|links| links.entries()).flatten().filter_map(into_node).collect();
    if each.is_empty() { "no link".to_owned() } else { format!("{}{lag}", each.join(", ")) }
}

/// Returns what an operation did to each node.
fn outcomes(done: &Op) -> impl Iterator<Item = (&str, &Value)> {
    done.value.entries().unwrap_or_default().iter().filter_map(|(node, outcome)| Some((node.as_str()?, outcome)))
}

/// Describes the damage that an operation did to files.
fn damage<'a>(done: &Op) -> impl Iterator<Item = EventKind<'a>> {
    done.extra(DAMAGED).and_then(Value::entries).unwrap_or_default().iter().filter_map(|(node, phrase)| {
        let (node, phrase) = (node.as_str()?, phrase.as_str()?);
        Some(incident(&[node], format_args!("`{}` {phrase} on {node}", done.f)))
    })
}

/// Returns a clause that lists the changes that a power failure undid on a node, if there are any.
fn undone(kill: &Op, node: &str) -> String {
    let lists = kill.extra(UNDONE).and_then(Value::entries).unwrap_or_default().iter();
    let changes = lists.filter(|(name, _)| name.as_str() == Some(node)).filter_map(|(_, list)| list.items()).flatten();
    let changes: Vec<_> = changes.filter_map(|change| change.as_str().map(str::to_owned)).collect();
    if changes.is_empty() { String::new() } else { format!(", which undoes {}", changes.join(", ")) }
}
