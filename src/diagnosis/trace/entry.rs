//! Follows the write that a finding cites from node to node.

use std::collections::BTreeSet;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind, TxnStep, txn_steps};
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::MessageRecord;

use super::marks::{Citation, TraceSubject};
use crate::evidence::bodies::TracedItem;
use crate::evidence::{ClientOp, Evidence, OpTime as _};

/// The messages on the path of a write. In each list, the most telling come first.
#[derive(Debug, Default)]
pub(super) struct WritePath<'a> {
    /// The first message that carried the write to each node, or else the first that failed to.
    pub(super) copies: Vec<&'a MessageRecord>,
    /// The note for the rows of those copies.
    pub(super) note: String,
    /// The older messages that a copy overtook, and the last answers before the write was acknowledged.
    pub(super) context: Vec<&'a MessageRecord>,
}

impl<'a> WritePath<'a> {
    /// Follows the last acknowledged write that a finding cites, up to the time `end`.
    pub(super) fn for_subject(evidence: &Evidence<'a>, subject: &TraceSubject, end: Time) -> Option<Self> {
        let ([invocation, completion], item) = cited_write(evidence, &subject.citations, subject.key.as_deref())?;
        let note = format!("mentions value {} of key {}", item.value, item.key.as_deref().unwrap_or_default());
        let [invoked, acknowledged] = [invocation, completion].map(|op| evidence.time(op.time_us()));
        let mut carriers = evidence.carriers(evidence.value_paths(written), &[item]).swap_remove(0);
        carriers.retain(|it| (invoked..=end).contains(&it.sent));
        let arrival = |record: &MessageRecord| record.arrivals().find(|at| *at <= end);
        // A later operation can mention the value too.
        carriers.sort_by_key(|it| (it.sent > acknowledged, arrival(it).is_none(), arrival(it)));
        let mut receivers = BTreeSet::new();
        carriers.retain(|it| receivers.insert(&it.dest));

        let (mut overtaken, mut answers) = (Vec::new(), Vec::new());
        for copy in carriers.iter().rev() {
            let is_overtaken = |it: &&MessageRecord| {
                (&it.src, &it.dest, &it.header.kind) == (&copy.src, &copy.dest, &copy.header.kind)
                    && it.id < copy.id
                    && arrival(copy).is_some_and(|first| it.arrivals().any(|at| first < at && at <= end))
            };
            let is_answer = |it: &&MessageRecord| {
                (&it.src, &it.dest) == (&copy.dest, &copy.src)
                    && arrival(it).is_some_and(|at| (copy.sent..=acknowledged).contains(&at))
            };
            overtaken.extend(evidence.server_messages().filter(is_overtaken).last());
            answers.extend(evidence.server_messages().filter(is_answer).last());
        }
        Some(Self { copies: carriers, note, context: [overtaken, answers].concat() })
    }
}

/// Returns the last cited write that was acknowledged. The last cited operation shows the anomaly, and is skipped.
fn cited_write<'a>(
    evidence: &Evidence<'a>,
    citations: &[Citation],
    focus_key: Option<&str>,
) -> Option<([&'a Op; 2], TracedItem)> {
    let mut cited = Vec::new();
    for citation in citations {
        if let Citation::Operation(index) = citation
            && let Some(ClientOp { invocation, completion: Some(completion) }) = evidence.operation(*index)
        {
            cited.push((invocation, completion));
        }
    }
    cited.sort_by_key(|(_, completion)| completion.index);
    cited.dedup_by_key(|(_, completion)| completion.index);
    cited.pop();
    cited.retain(|(_, completion)| completion.kind == OpKind::Ok);
    cited.into_iter().rev().find_map(|(invocation, completion)| {
        let item = written(invocation).into_iter().find(|it| focus_key.is_none() || it.key.as_deref() == focus_key)?;
        Some(([invocation, completion], item))
    })
}

/// Returns the values that an operation on registers or lists asks to write.
fn written(op: &Op) -> Vec<TracedItem> {
    let parts = |value: &Value| -> Vec<Value> { value.items().into_iter().flatten().map(|it| (*it).clone()).collect() };
    let mut items = Vec::new();
    match (&*op.f, &parts(&op.value)[..]) {
        ("write", [key, value]) => items.push(TracedItem::keyed(key, value)),
        ("cas", [key, change]) => items.extend(parts(change).last().map(|to| TracedItem::keyed(key, to))),
        ("txn", _) => {
            for write in txn_steps(&op.value).filter(TxnStep::is_write) {
                items.push(TracedItem::keyed(write.key, write.value));
            }
        }
        _ => {}
    }
    items
}
