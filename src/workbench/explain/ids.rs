//! Explains ids that were given more than once: the requests, and whether the node had been started again in between.

use crate::check::unique_ids::UniqueIdsReport;
use crate::edn::Value;
use crate::explain::evidence::Evidence;
use crate::explain::faults::Stop;
use crate::explain::words::{counted, list, seconds, times};
use crate::explain::{Cases, Explanation, Hint, Step};
use crate::history::{Op, OpKind};

/// The maximum number of requests listed.
const MAX_REQUESTS: usize = 4;

/// The greatest number up to which a float holds every integer, 2^53.
const MAX_EXACT: f64 = 9_007_199_254_740_992.0;
/// How many ids above that must be as a float holds them to rule out chance.
const MIN_LARGE: usize = 20;

/// The duplicated ids.
pub(super) fn cases(evidence: &Evidence<'_>, report: &UniqueIdsReport) -> Cases {
    Cases::first(&report.duplicated, |(id, _)| Some(explain(evidence, id)))
}

/// Who gave an id; `None` if nobody did.
pub(super) fn journey(evidence: &Evidence<'_>, id: &Value) -> Option<Explanation> {
    let explanation = explain(evidence, id);
    let anomaly = if explanation.steps.len() > 1 { explanation.anomaly } else { "id" };
    (!explanation.steps.is_empty()).then_some(Explanation { anomaly, ..explanation })
}

fn explain(evidence: &Evidence<'_>, id: &Value) -> Explanation {
    let ended = evidence.history.pairs().filter_map(|(begin, end)| Some((begin, end?)));
    let given: Vec<(&Op, &Op)> = ended.filter(|(_, end)| end.kind == OpKind::Ok && end.value == *id).collect();
    let name = id.to_json();
    let mut nodes: Vec<&str> = given.iter().map(|(begin, _)| evidence.node_of(begin)).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let title = format!("the id {name} was given {} by {}", times(given.len()), list(&nodes));
    let mut steps = Vec::new();
    for (begin, end) in given.iter().take(MAX_REQUESTS) {
        let node = evidence.node_of(begin);
        let exchange = evidence.exchange(begin, Some(end));
        let reply = exchange.replies.last().map(|passage| passage.id);
        let message = reply.map_or(String::new(), |id| format!(", message {id}"));
        let (began, ended) = (seconds(begin.time / 1_000), seconds(end.time / 1_000));
        let sentence =
            format!("{node} gave {name} at {ended} to a request of {began} (operation {}{message}).", end.index);
        steps.push(Step::operation(end, node, sentence).with(reply));
    }
    let mut hints: Vec<Hint> = Vec::new();
    if let ([node], [(_, first), (_, second), ..]) = (&nodes[..], &given[..])
        && let mut outages = evidence.faults().outages_of(node, first.time / 1_000, second.time / 1_000)
        && let Some(death) = outages.find(|outage| outage.stop == Stop::Killed && outage.from_us >= first.time / 1_000)
    {
        steps.insert(1, Step::outage(death));
        let sentence = format!("{}, between the two.", death.in_words());
        hints.push(Hint { pattern: "ids repeat after a restart", sentence });
    }
    hints.extend(rounded(evidence));
    Explanation { value: Some(name), hints, ..Explanation::new("duplicate id", title, steps) }
}

/// That all ids that are too large for a float are as a float is printed. A coarse clock makes such ids, too.
fn rounded(evidence: &Evidence<'_>) -> Option<Hint> {
    let given = evidence.history.client_ops().filter(|(_, op)| op.kind == OpKind::Ok).map(|(_, op)| op.value.to_json());
    let large: Vec<_> = given.filter(|id| id.parse().is_ok_and(|id: f64| id.abs() > MAX_EXACT)).collect();
    let is_rounded =
        |id: &String| id.parse().is_ok_and(|float: f64| float.to_string() == *id || id.contains(['.', 'e']));
    let sentence = format!(
        "all {} above 2^53 have no more digits than a float keeps. If they were made with more, they lost them as \
         floats (in JavaScript, or in Go without a type): send such ids as strings.",
        counted(large.len(), "id")
    );
    let is_so = large.len() >= MIN_LARGE && large.iter().all(is_rounded);
    is_so.then_some(Hint { pattern: "ids that look rounded to floats", sentence })
}
