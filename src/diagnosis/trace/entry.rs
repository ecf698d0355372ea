//! Follows the write that a finding cites from node to node.

use std::collections::BTreeSet;

use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::network::MessageRecord;

use super::marks::Citation;
use crate::evidence::Evidence;
use crate::evidence::bodies::TracedItem;

/// Returns the messages on the path of the last acknowledged write among the `citations`, up to the time `end`. Each
/// has a note for its row, which may be empty. The most telling come first.
pub(super) fn path<'a>(
    evidence: &Evidence<'a>,
    citations: &[Citation],
    focus_key: Option<&str>,
    end: Time,
) -> Vec<(&'a MessageRecord, String)> {
    let Some((invocation, item)) = cited_write(evidence, citations, focus_key) else { return Vec::new() };
    let note = format!("has the value {} of key {}", item.value, item.key.as_deref().unwrap_or_default());
    let mut carriers = evidence.carriers(evidence.paths(written), &[item]).swap_remove(0);
    carriers.retain(|it| evidence.us(it.sent) >= invocation.time / 1_000 && it.sent <= end);

    let (mut copies, mut reactions) = (Vec::new(), Vec::new());
    let mut receivers = BTreeSet::new();
    for &carrier in &carriers {
        let Some(arrival) = carrier.arrivals().find(|at| *at <= end) else { continue };
        if !receivers.insert(&carrier.dest) {
            continue;
        }
        copies.push((carrier, note.clone()));
        let is_overtaken = |it: &&MessageRecord| {
            (&it.src, &it.dest, &it.header.kind) == (&carrier.src, &carrier.dest, &carrier.header.kind)
                && it.id < carrier.id
                && it.arrivals().any(|at| arrival < at && at <= end)
        };
        let is_answer = |it: &&MessageRecord| {
            it.src == carrier.dest && it.dest == carrier.src && it.sent >= arrival && it.id > carrier.id
        };
        reactions.extend(evidence.server_messages().filter(is_overtaken).last());
        reactions.extend(evidence.server_messages().find(is_answer));
    }
    for &carrier in &carriers {
        if receivers.insert(&carrier.dest) {
            copies.push((carrier, note.clone()));
        }
    }
    copies.extend(reactions.into_iter().map(|record| (record, String::new())));
    copies
}

/// Returns the last cited write that was acknowledged. The last cited operation shows the anomaly, and is skipped.
fn cited_write<'a>(
    evidence: &Evidence<'a>,
    citations: &[Citation],
    focus_key: Option<&str>,
) -> Option<(&'a Op, TracedItem)> {
    let mut cited = Vec::new();
    for citation in citations {
        if let Citation::Operation(index) = citation
            && let Some((invocation, Some(completion))) = evidence.pair(*index)
        {
            cited.push((invocation, completion));
        }
    }
    cited.sort_by_key(|(_, completion)| completion.index);
    cited.dedup_by_key(|(_, completion)| completion.index);
    cited.pop();
    cited.retain(|(_, completion)| completion.kind == OpKind::Ok);
    cited.into_iter().rev().find_map(|(invocation, _)| {
        let item = written(invocation).into_iter().find(|it| focus_key.is_none() || it.key.as_deref() == focus_key)?;
        Some((invocation, item))
    })
}

/// Returns the values that an operation on registers or lists asks to write.
fn written(op: &Op) -> Vec<TracedItem> {
    let parts = |value: &Value| -> Vec<Value> { value.items().into_iter().flatten().map(|it| (*it).clone()).collect() };
    let mut items = Vec::new();
    match (&*op.f, &parts(&op.value)[..]) {
        ("write", [key, value]) => items.push(TracedItem::keyed(key, value)),
        ("cas", [key, change]) => items.extend(parts(change).last().map(|to| TracedItem::keyed(key, to))),
        ("txn", steps) => {
            for step in steps {
                if let [f, key, value] = &parts(step)[..]
                    && f.as_keyword() != Some("r")
                {
                    items.push(TracedItem::keyed(key, value));
                }
            }
        }
        _ => {}
    }
    items
}
