//! Checks the offsets returned by `list_committed_offsets` against the clients' commits. Maelstrom ignores these
//! offsets.
//!
//! The protocol does not specify how soon a commit reaches other nodes, or whether a lower offset replaces a higher
//! one. Only two results are therefore wrong: an offset that no client tried to commit, and an offset which shows that
//! a node forgot a commit it had acknowledged. An offset of 0 or less may mean that nothing is committed.

use std::collections::{HashMap, HashSet};

pub use crate::check::anomaly_kind::CommitAnomaly;
use crate::check::quoted;
use crate::edn::{Identity, Value};
use crate::history::{History, Op, OpKind, Process};

/// The field of a successful `assign` that holds the node's reply to `list_committed_offsets`.
pub const LISTED: &str = "committed";
/// The field of a successful `assign` that holds the index of the client's node.
pub const NODE: &str = "node-index";
/// The field of a completed `poll` that holds the offsets its client tried to commit, even if the commit failed.
pub const ATTEMPTED: &str = "commit";

/// A wrong entry in a reply to `list_committed_offsets`.
#[derive(Debug, Clone, PartialEq)]
pub struct WrongOffset {
    /// The key of the log.
    pub key: Value,
    /// The offset that the node listed, if any.
    pub listed: Option<i64>,
    /// The index of the `assign` operation that listed the offsets.
    pub index: u64,
    /// The forgotten offset and the index of the `poll` that committed it; `None` if the listed offset is invented.
    pub forgotten: Option<(i64, u64)>,
}

impl WrongOffset {
    /// Returns the anomaly that this entry shows.
    #[must_use]
    pub const fn anomaly(&self) -> CommitAnomaly {
        if self.forgotten.is_some() { CommitAnomaly::Forgotten } else { CommitAnomaly::Invented }
    }

    pub(super) fn sentence(&self) -> String {
        let listed = self.listed.map_or_else(|| "no offset".to_owned(), |offset| format!("offset {offset}"));
        let why = match self.forgotten {
            Some((offset, index)) => {
                format!("the same node had acknowledged the commit of offset {offset} in operation {index}")
            }
            None => "no client had committed that offset".to_owned(),
        };
        let (key, index) = (quoted(&self.key), self.index);
        format!("list_committed_offsets returned {listed} for key {key} in operation {index}, but {why}")
    }
}

/// An attempt to commit an offset of one log. Times are positions in the history.
struct Commit {
    offset: i64,
    node: Option<i64>,
    begin: usize,
    /// The position of the `poll`'s completion, if the commit was acknowledged.
    acknowledged: Option<usize>,
}

/// The commits in a history, and the events that can explain an unexpected offset.
#[derive(Default)]
struct Commits {
    /// The commits for each log, in completion order.
    by_key: HashMap<Identity, Vec<Commit>>,
    /// The invocation position of the first `poll` that never completed. That poll may have committed any offset.
    first_unfinished: Option<usize>,
    /// The positions at which nodes were killed or restarted. A node without a disk then forgets its commits.
    restarts: Vec<usize>,
}

/// Returns the wrong offsets in history order.
pub(super) fn check(history: &History) -> Vec<WrongOffset> {
    if !history.client_ops().any(|(_, op)| op.extra(LISTED).is_some()) {
        return Vec::new();
    }
    let commits = Commits::of(history);
    let mut wrong = Vec::new();
    for (end, op) in history.client_ops().filter(|(_, op)| op.f == "assign" && op.kind == OpKind::Ok) {
        let (Some(listed), Some(begin)) = (op.extra(LISTED), history.partner(end)) else { continue };
        if commits.first_unfinished.is_some_and(|unfinished| unfinished < end) {
            continue;
        }
        // Inserting in reverse order keeps the first entry of a repeated key.
        let entries = listed.entries().unwrap_or_default().iter().rev();
        let offsets: HashMap<_, _> = entries.map(|(key, offset)| (key.identity(), offset.as_int())).collect();
        for CheckedKey { key, is_requested } in keys_to_check(op, listed) {
            let identity = key.identity();
            let listed = offsets.get(&identity).copied().flatten();
            let of_key = commits.by_key.get(&identity).map_or(&[][..], Vec::as_slice);
            let listing = Listing { commits: of_key, listed, node: node_of(op), begin, end };
            let is_invented = listed.is_some_and(|offset| offset > 0) && listing.sources().next().is_none();
            let forgotten = if is_invented || !is_requested { None } else { listing.forgotten(&commits.restarts) };
            if is_invented || forgotten.is_some() {
                let forgotten = forgotten.map(|(offset, position)| (offset, history.ops()[position].index));
                wrong.push(WrongOffset { key, listed, index: op.index, forgotten });
            }
        }
    }
    wrong
}

struct CheckedKey {
    key: Value,
    /// A node may list keys that its client did not ask for. Their offsets may be stale, but not invented.
    is_requested: bool,
}

/// Returns the keys that an `assign` asked for, followed by the other keys that the node has `listed`.
fn keys_to_check(assign: &Op, listed: &Value) -> Vec<CheckedKey> {
    let requested = assign.value.items().into_iter().flatten();
    let mut keys: Vec<_> = requested.map(|key| CheckedKey { key: key.into_owned(), is_requested: true }).collect();

    let mut seen: HashSet<_> = keys.iter().map(|it| it.key.identity()).collect();
    for (key, _) in listed.entries().unwrap_or_default() {
        let is_new = seen.insert(key.identity());
        if is_new {
            keys.push(CheckedKey { key: key.clone(), is_requested: false });
        }
    }
    keys
}

impl Commits {
    fn of(history: &History) -> Self {
        let mut commits = Self::default();
        let mut nodes: HashMap<Process, i64> = HashMap::new();
        for (position, op) in history.ops().iter().enumerate() {
            match (&*op.f, op.kind, history.partner(position)) {
                ("kill" | "start" | "fail-stop" | "restart", ..) if !op.is_client() => commits.restarts.push(position),
                ("assign", ..) => nodes.extend(node_of(op).map(|node| (op.process, node))),
                ("poll", OpKind::Invoke, None) => drop(commits.first_unfinished.get_or_insert(position)),
                ("poll", OpKind::Ok | OpKind::Fail | OpKind::Info, Some(begin)) => {
                    let (node, acknowledged) =
                        (nodes.get(&op.process).copied(), (op.kind == OpKind::Ok).then_some(position));
                    for (key, offset) in committed_by(op) {
                        commits.by_key.entry(key).or_default().push(Commit { offset, node, begin, acknowledged });
                    }
                }
                _ => {}
            }
        }
        commits
    }
}

/// The entry for one log in a reply to `list_committed_offsets`.
struct Listing<'a> {
    /// All commits for the log.
    commits: &'a [Commit],
    listed: Option<i64>,
    node: Option<i64>,
    begin: usize,
    end: usize,
}

impl Listing<'_> {
    fn offset(&self) -> i64 {
        self.listed.unwrap_or_default().max(0)
    }

    /// Returns the commits that could have produced the listed offset.
    fn sources(&self) -> impl Iterator<Item = &Commit> {
        self.commits.iter().filter(|commit| commit.offset == self.offset() && commit.begin < self.end)
    }

    /// Returns an offset above the listed one whose commit this node acknowledged and no other commit could have
    /// replaced, along with the position of the acknowledgment.
    fn forgotten(&self, restarts: &[usize]) -> Option<(i64, usize)> {
        let is_local = |commit: &Commit| self.node.is_some() && commit.node == self.node;
        let is_before = |commit: &Commit, position| commit.acknowledged.is_some_and(|end| end < position);
        let higher = self.commits.iter().filter(|commit| commit.offset > self.offset());
        let last =
            higher.filter(|commit| is_local(commit) && is_before(commit, self.begin)).max_by_key(|it| it.begin)?;
        // A commit from another node may arrive late and replace the offset, but it cannot explain a missing key.
        let is_older = |source: &Commit| is_before(source, last.begin) && (is_local(source) || self.listed.is_none());
        let next_restart = restarts.get(restarts.partition_point(|restart| *restart < last.begin));
        let has_restarted = next_restart.is_some_and(|restart| *restart < self.end);
        (!has_restarted && self.sources().all(is_older)).then_some((last.offset, last.acknowledged?))
    }
}

fn node_of(assign: &Op) -> Option<i64> {
    assign.extra(NODE)?.as_int()
}

/// Returns the offset that a completed `poll` tried to commit for each log.
fn committed_by(poll: &Op) -> impl Iterator<Item = (Identity, i64)> {
    let attempted = poll.extra(ATTEMPTED).and_then(Value::entries).unwrap_or_default();
    attempted.iter().filter_map(|(key, offset)| Some((key.identity(), offset.as_int()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::run;

    /// Returns the history line for an `assign` of key 9 in which `node` lists `offsets`.
    fn list(process: u64, node: u64, offsets: &str) -> String {
        format!("{process} ok assign [9], :committed {offsets}, :node-index {node}")
    }

    fn commit(process: u64, kind: &str, offset: i64) -> String {
        format!("{process} {kind} poll [[:poll]], :commit {{9 {offset}}}")
    }

    /// Returns the anomalies in `lines`, with processes 0 and 1 connected to node 0 and process 2 to node 1.
    fn found(lines: &[String]) -> Vec<&'static str> {
        let lines = [&[list(0, 0, "{}"), list(1, 0, "{}"), list(2, 1, "{}")], lines].concat();
        check(&run(&lines)).iter().map(|wrong| wrong.anomaly().name()).collect()
    }

    #[test]
    fn a_positive_offset_must_come_from_an_invoked_commit() {
        assert_eq!(found(&[list(0, 0, "{9 5}"), commit(2, "ok", 5)]), ["invented-commit"]);
        assert_eq!(found(&[commit(2, "ok", 7), list(0, 0, "{9 5}")]), ["invented-commit"]);
        for kind in ["ok", "info", "fail", "invoke"] {
            assert_eq!(found(&[commit(2, kind, 5), list(0, 0, "{9 5}")]), [""; 0], "{kind}");
        }
        assert_eq!(found(&[list(0, 0, "{9 0}"), list(0, 0, "{9 -1}")]), [""; 0]);
    }

    #[test]
    fn a_key_that_was_not_requested_may_be_listed_but_not_with_an_invented_offset() {
        let commit = "0 ok poll [[:poll]], :commit {8 5}".to_owned();
        assert_eq!(found(&[commit.clone(), list(0, 0, "{8 6}")]), ["invented-commit"]);
        assert_eq!(found(&[commit, list(0, 0, "{8 5}"), list(0, 0, "{7 0, 8 0}")]), [""; 0]);
    }

    #[test]
    fn a_node_must_remember_the_commits_that_it_acknowledged_unless_a_node_was_killed() {
        for offsets in ["{}", "{9 0}", "{9 3}"] {
            let (first, second, listed) = (commit(0, "ok", 3), commit(0, "ok", 5), list(1, 0, offsets));
            assert_eq!(found(&[first.clone(), second.clone(), listed.clone()]), ["forgotten-commit"], "{offsets}");
            assert_eq!(found(&[first, second, ":nemesis info kill :all".into(), listed]), [""; 0], "{offsets}");
        }
        assert_eq!(found(&[commit(0, "info", 5), list(1, 0, "{}")]), [""; 0]);
    }

    #[test]
    fn another_node_may_lag_and_a_lower_commit_may_replace_a_higher_one() {
        assert_eq!(found(&[commit(0, "ok", 5), list(2, 1, "{}")]), [""; 0]);
        assert_eq!(found(&[commit(0, "ok", 5), commit(1, "ok", 3), list(0, 0, "{9 3}")]), [""; 0]);
        assert_eq!(found(&[commit(2, "ok", 3), commit(0, "ok", 5), list(0, 0, "{9 3}")]), [""; 0]);
        assert_eq!(found(&[commit(1, "info", 3), commit(0, "ok", 5), list(0, 0, "{9 3}")]), [""; 0]);
    }
}
