//! Presents the fault spans of a run as the partitions and outages that explanations cite and reports store.

use gossip_gloomers_checker::history::History;
use gossip_gloomers_simulator::nemesis::{Family, FaultSpan, FaultSpans, HistoryPoint, SpanKind};
use serde::Serialize;

use crate::words::seconds;

/// A network partition, possibly one-way, and its duration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PartitionSpan {
    /// The start time, in microseconds since the start of the history.
    pub from_us: i64,
    /// The time at which the partition healed, if it did.
    pub to_us: Option<i64>,
    /// For each node, the senders whose messages to it were dropped.
    refused: Vec<(String, Vec<String>)>,
}

impl PartitionSpan {
    pub(crate) fn from_span(span: &FaultSpan) -> Self {
        let refused = span.links.iter().map(|links| (links.receiver.clone(), links.senders.clone())).collect();
        Self { from_us: span.start.us(), to_us: span.over().map(HistoryPoint::us), refused }
    }

    /// Returns whether the partition separates no nodes, which can happen in a small cluster.
    pub fn is_empty(&self) -> bool {
        self.refused.iter().all(|(_, senders)| senders.is_empty())
    }

    /// Returns whether the partition drops messages from `src` to `dest`.
    #[must_use]
    pub fn is_between(&self, src: &str, dest: &str) -> bool {
        self.refused.iter().any(|(node, senders)| node == dest && senders.iter().any(|sender| sender == src))
    }

    /// Returns whether the partition was active at this time. Both endpoints are included.
    #[must_use]
    pub fn lasts_at(&self, us: i64) -> bool {
        self.from_us <= us && self.to_us.is_none_or(|to| us <= to)
    }

    /// Returns a name such as `the partition [n0 n3 | n1 n2 n4]`.
    #[must_use]
    pub fn name(&self) -> String {
        if let Some([left, right]) = self.sides() {
            return format!("the partition [{} | {}]", left.join(" "), right.join(" "));
        }

        let affected = self.refused.iter().filter(|(_, senders)| !senders.is_empty());
        let clauses: Vec<_> =
            affected.map(|(node, senders)| format!("{node} cannot receive from {}", senders.join(" "))).collect();
        format!("the partition [{}]", clauses.join("; "))
    }

    /// Returns a description such as `the partition [n0 n3 | n1 n2 n4], which lasted from 0.90 s to 8.20 s`.
    #[must_use]
    pub fn describe(&self) -> String {
        let name = self.name();
        let from = seconds(self.from_us);
        match self.to_us {
            Some(to) => format!("{name}, which lasted from {from} to {}", seconds(to)),
            None => format!("{name}, which lasted from {from} to the end of the history"),
        }
    }

    /// Returns the two sides if the partition splits the cluster cleanly in two. The first node's side comes first.
    fn sides(&self) -> Option<[Vec<&str>; 2]> {
        // In a clean split, the first node refuses exactly the nodes of the second side.
        let (_, refused_by_first) = self.refused.first()?;
        let is_on_first_side = |node: &str| refused_by_first.iter().all(|sender| sender != node);
        let nodes = self.refused.iter().map(|(node, _)| node.as_str());
        let (first_side, second_side): (Vec<_>, Vec<_>) = nodes.partition(|node| is_on_first_side(node));
        if second_side.is_empty() {
            return None;
        }

        for (node, senders) in &self.refused {
            let other_side = if is_on_first_side(node) { &second_side } else { &first_side };
            let refuses_exactly_other_side =
                senders.len() == other_side.len() && senders.iter().all(|sender| other_side.contains(&sender.as_str()));
            if !refuses_exactly_other_side {
                return None;
            }
        }
        Some([first_side, second_side])
    }
}

/// The reason why a node was not running.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum OutageKind {
    /// The node was killed, or exited after a disk error, and lost its memory.
    Killed,
    /// The node was paused.
    Paused,
}

/// An interval during which a node was not running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Outage {
    /// The affected node.
    pub node: String,
    /// Whether the node was killed or paused.
    pub stop: OutageKind,
    /// The start time, in microseconds since the start of the history.
    pub from_us: i64,
    /// The time at which the node was restarted or resumed, if it was.
    pub to_us: Option<i64>,
    /// Whether the node exited by itself after an injected disk error.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_fail_stop: bool,
    /// The changes to the node's files that a power failure undid.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub undone: Vec<String>,
}

impl Outage {
    /// Returns `None` unless the span is the kill or the pause of a host.
    fn from_span(span: &FaultSpan) -> Option<Self> {
        let stop = if span.is_kill {
            OutageKind::Killed
        } else if span.kind.family() == Family::Pause {
            OutageKind::Paused
        } else {
            return None;
        };

        Some(Self {
            node: span.host.clone()?,
            stop,
            from_us: span.start.us(),
            to_us: span.over().map(HistoryPoint::us),
            is_fail_stop: span.kind == SpanKind::FailStop,
            undone: span.undone.clone(),
        })
    }

    /// Creates an outage that has not ended.
    #[must_use]
    pub fn new(node: &str, stop: OutageKind, from_us: i64) -> Self {
        Self { node: node.to_owned(), stop, from_us, to_us: None, is_fail_stop: false, undone: Vec::new() }
    }

    /// Returns a description such as `n2 was killed at 3.10 s and restarted at 5.00 s`.
    #[must_use]
    pub fn describe(&self) -> String {
        format!("{} {} at {} and {}", self.node, self.stop_phrase(), seconds(self.from_us), self.end_phrase())
    }

    /// Returns the description without the start time, for a step that displays that time itself.
    pub(crate) fn describe_from_start(&self) -> String {
        let conjunction = if self.to_us.is_some() { ", then" } else { " and" };
        format!("{} {}{conjunction} {}", self.node, self.stop_phrase(), self.end_phrase())
    }

    const fn stop_phrase(&self) -> &'static str {
        match self.stop {
            OutageKind::Killed if self.is_fail_stop => "exited after a disk error",
            OutageKind::Killed => "was killed",
            OutageKind::Paused => "was paused",
        }
    }

    /// Returns the words that continue the [`Self::stop_phrase`], such as `restarted at 5.00 s`.
    fn end_phrase(&self) -> String {
        // "Exited" has no "was" for the second verb to share.
        let auxiliary = if self.is_fail_stop { "was " } else { "" };
        let verb = match self.stop {
            OutageKind::Killed => "restarted",
            OutageKind::Paused => "resumed",
        };
        match self.to_us {
            Some(to_us) => format!("{auxiliary}{verb} at {}", seconds(to_us)),
            None => format!("{auxiliary}not {verb} before the history ended"),
        }
    }
}

/// The faults that explanations take into account.
#[derive(Debug, Clone, Default)]
pub struct Faults {
    /// The partitions, ordered by start time.
    pub partitions: Vec<PartitionSpan>,
    /// The kills and pauses, ordered by start time.
    pub outages: Vec<Outage>,
    /// The faults of all kinds.
    pub spans: FaultSpans,
}

impl Faults {
    /// Extracts the faults from a history.
    #[must_use]
    pub fn of(history: &History) -> Self {
        let spans = FaultSpans::of(history);
        let cuts = spans.all().iter().filter(|span| span.kind.family() == Family::Partition);
        Self {
            partitions: cuts.map(PartitionSpan::from_span).collect(),
            outages: spans.all().iter().filter_map(Outage::from_span).collect(),
            spans,
        }
    }

    /// Returns the partition that dropped messages from `src` to `dest` at this time.
    #[must_use]
    pub fn partition_at(&self, src: &str, dest: &str, us: i64) -> Option<&PartitionSpan> {
        self.partitions.iter().find(|cut| cut.lasts_at(us) && cut.is_between(src, dest))
    }

    /// Returns a node's outages that overlap an interval.
    pub fn outages_of<'a>(&'a self, node: &'a str, from_us: i64, to_us: i64) -> impl Iterator<Item = &'a Outage> {
        let overlaps = move |outage: &&Outage| outage.from_us <= to_us && outage.to_us.is_none_or(|end| end >= from_us);
        self.outages.iter().filter(move |outage| outage.node == node).filter(overlaps)
    }

    /// Returns whether a node was dead or paused at any time in an interval.
    pub(crate) fn has_outage(&self, node: &str, from_us: i64, to_us: i64) -> bool {
        self.outages_of(node, from_us, to_us).next().is_some()
    }

    /// Returns the kills that kept a node down at any time in an interval, even if they came before it.
    pub(crate) fn kills_overlapping<'a>(
        &'a self,
        node: &'a str,
        from_us: i64,
        to_us: i64,
    ) -> impl Iterator<Item = &'a Outage> {
        self.outages_of(node, from_us, to_us).filter(|outage| outage.stop == OutageKind::Killed)
    }

    /// Returns the first kill of a node within an interval.
    pub fn kill_of<'a>(&'a self, node: &'a str, from_us: i64, to_us: i64) -> Option<&'a Outage> {
        self.kills_overlapping(node, from_us, to_us).find(|kill| kill.from_us >= from_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(ops: &[(i64, &str, &str)]) -> Faults {
        let line = |(index, (ms, f, value)): (usize, &(i64, &str, &str))| {
            format!("{{:index {index}, :time {ms}000000, :type :info, :process :nemesis, :f :{f}, :value {value}}}\n")
        };
        let history: History = ops.iter().enumerate().map(line).collect::<String>().parse().expect("a history");
        Faults::of(&history)
    }

    #[test]
    fn a_partition_has_two_sides_and_lasts_until_it_is_healed() {
        let halves = "[:isolated {\"n0\" #{\"n1\"}, \"n1\" #{\"n0\" \"n2\"}, \"n2\" #{\"n1\"}}]";
        let faults = faults(&[
            (900, "start-partition", ":majority"),
            (900, "start-partition", halves),
            (8_200, "stop-partition", "nil"),
            (8_200, "stop-partition", ":network-healed"),
        ]);
        let [cut] = &faults.partitions[..] else { panic!("{faults:?}") };
        assert_eq!(cut.sides(), Some([vec!["n0", "n2"], vec!["n1"]]));
        assert_eq!((cut.from_us, cut.to_us), (900_000, Some(8_200_000)));
        assert!(
            faults.partition_at("n0", "n1", 1_000_000).is_some()
                && faults.partition_at("n0", "n2", 1_000_000).is_none()
        );
        assert!(faults.partition_at("n0", "n1", 8_300_000).is_none());
    }

    #[test]
    fn a_one_way_partition_has_a_direction_instead_of_sides() {
        let faults = faults(&[(5, "start-one-way", "[:isolated {\"n0\" #{\"n1\"}, \"n1\" #{}}]")]);
        let cut = &faults.partitions[0];
        assert_eq!((cut.sides(), cut.from_us, cut.to_us), (None, 5_000, None));
        assert!(cut.is_between("n1", "n0") && !cut.is_between("n0", "n1"));
    }

    #[test]
    fn a_node_is_down_from_its_kill_to_its_restart() {
        let faults = faults(&[
            (1_000, "kill", ":one"),
            (1_000, "kill", "{\"n1\" :killed}"),
            (2_000, "pause", "{\"n2\" :paused, \"n1\" :not-running}"),
            (3_000, "start", "{\"n0\" :already-running, \"n1\" :started}"),
        ]);
        let killed = Outage { to_us: Some(3_000_000), ..Outage::new("n1", OutageKind::Killed, 1_000_000) };
        let paused = Outage::new("n2", OutageKind::Paused, 2_000_000);
        assert_eq!(faults.outages, [killed, paused]);
        assert_eq!(faults.outages_of("n1", 0, 999_999).count(), 0);
        assert_eq!(faults.outages_of("n1", 3_000_000, 9_000_000).count(), 1);
    }
}
