//! The calls that nodes make to key-value services, and what can be seen in them: answers from the past, updates that
//! overwrote what their node had not read, initial writes that came late, and counts that fell.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use serde_json::Value as Json;

use crate::explain::evidence::Evidence;
use crate::explain::words::{counted, duration, seconds};
use crate::explain::{Hint, Step, Stop};
use crate::history::Op;
use crate::network::Passage;
use crate::quote::cut;
use crate::services::Services;
use crate::workload::Data;

/// The error of a service that has no such key (protocol §2.3).
const NO_SUCH_KEY: u64 = 20;

/// That of a compare-and-set that found another value.
const PRECONDITION_FAILED: u64 = 22;

/// The maximum number of findings in an explanation.
pub(super) const MAX_FINDINGS: usize = 3;

/// The maximum length of a value in a sentence: it may be a whole database.
const MAX_VALUE: usize = 60;

/// What a node asked of a service.
#[derive(Debug, Clone, PartialEq)]
enum Action {
    Read,
    Write(Json),
    Swap { from: Json, to: Json },
}

/// A call that the service answered without an error.
#[derive(Debug)]
struct Call<'a> {
    node: &'a str,
    service: &'a str,
    key: Json,
    action: Action,
    request: &'a Passage,
    reply: &'a Passage,
    /// When the service handled it.
    at_us: i64,
    /// What a read returned; nothing if there was no such key.
    value: Option<Json>,
}

/// A value of a key, and the call that wrote it.
type State<'a> = (&'a Json, &'a Call<'a>);

/// Something about a service that explains a wrong result.
#[derive(Debug, Clone)]
pub(super) struct Finding {
    pub(super) kind: FindingKind,
    pub(super) key: Json,
    pub(super) step: Step,
    /// The nodes whose calls it is about, and when the service handled them.
    calls: Vec<(String, i64)>,
}

/// What is wrong with a call of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FindingKind {
    /// A write overwrote a value that its node had not read.
    LostUpdate,
    /// A write of a node that was starting overwrote what another node had written.
    InitRace,
    /// A read returned a value that had been replaced.
    StaleRead,
    /// A cas succeeded from a value that had been replaced.
    StaleSwap,
    /// A write made a number smaller, in a workload that only adds.
    Fall,
}

impl Finding {
    /// Whether it is about this key, a number or its text, within a window of time.
    pub(super) fn is_about(&self, key: &str, window: RangeInclusive<i64>) -> bool {
        self.key.to_string().trim_matches('"') == key.trim_matches('"')
            && self.step.time_us.is_some_and(|us| window.contains(&us))
    }

    /// Whether one of the calls was made by a node while it carried out one of these operations.
    pub(super) fn is_part_of(&self, evidence: &Evidence<'_>, ops: &[(&Op, Option<&Op>)]) -> bool {
        let has = |begin: &Op, end: Option<&Op>| {
            let window = begin.time / 1_000..=end.map_or(i64::MAX, |end| end.time / 1_000);
            self.calls.iter().any(|(node, us)| *node == evidence.node_of(begin) && window.contains(us))
        };
        ops.iter().any(|(begin, end)| has(begin, *end))
    }

    fn new(kind: FindingKind, call: &Call<'_>, other: &Call<'_>, sentence: String, messages: &[&Passage]) -> Self {
        let calls = [call, other].map(|call| (call.node.to_owned(), call.at_us)).to_vec();
        let step = Step::remark(sentence).at(call.at_us).on(call.node).with(messages.iter().map(|it| it.id));
        Self { kind, key: call.key.clone(), step, calls }
    }
}

fn short(value: &Json) -> String {
    cut(&value.to_string(), MAX_VALUE)
}

fn read<'a>(evidence: &Evidence<'_>, request: &'a Passage, reply: &'a Passage) -> Option<Call<'a>> {
    let [body, answer] = [request, reply].map(|passage| serde_json::from_str::<Json>(&passage.body).ok());
    let (body, answer) = (body?, answer?);
    let member = |name: &str| body.get(name).cloned().unwrap_or_default();
    let action = match (body.get("type")?.as_str()?, answer.get("type")?.as_str()?) {
        ("read", "read_ok") => Action::Read,
        ("read", "error") if answer.get("code").and_then(Json::as_u64) == Some(NO_SUCH_KEY) => Action::Read,
        ("write", "write_ok") => Action::Write(member("value")),
        ("cas", "cas_ok") => Action::Swap { from: member("from"), to: member("to") },
        _ => return None,
    };
    Some(Call {
        node: &request.src,
        service: &request.dest,
        key: member("key"),
        action,
        at_us: request.arrivals().next().map(|at| evidence.us(at))?,
        value: answer.get("value").cloned(),
        request,
        reply,
    })
}

/// The calls in the order in which the services handled them.
fn calls<'a>(evidence: &Evidence<'a>) -> Vec<Call<'a>> {
    let mut open: HashMap<(&str, &str, String), &Passage> = HashMap::new();
    let mut calls = Vec::new();
    let is_service = |name: &str| Services::NAMES.contains(&name);
    let passages = evidence.journal.passages().iter();
    for passage in passages.filter(|passage| is_service(&passage.src) || is_service(&passage.dest)) {
        let Ok(body) = serde_json::from_str::<Json>(&passage.body) else { continue };
        let number = |name: &str| body.get(name).map(ToString::to_string);
        if is_service(&passage.dest) {
            if let Some(id) = number("msg_id") {
                open.insert((&passage.src, &passage.dest, id), passage);
            }
        } else if let Some(id) = number("in_reply_to")
            && let Some(request) = open.remove(&(&*passage.dest, &*passage.src, id))
        {
            calls.extend(read(evidence, request, passage));
        }
    }
    calls.sort_by_key(|call| (call.at_us, call.reply.id));
    calls
}

/// Lost updates and stale answers, in the order in which they happened.
pub(super) fn findings(evidence: &Evidence<'_>) -> Vec<Finding> {
    let calls = calls(evidence);
    let mut states: HashMap<(&str, String), Vec<State<'_>>> = HashMap::new();
    let mut last_read: HashMap<(&str, &str, String), &Call<'_>> = HashMap::new();
    let only_adds = evidence.setting.workload.descriptor().data == Data::Counter
        && evidence.history.pairs().all(|(add, _)| add.value.as_int().is_none_or(|by| by >= 0));
    let mut findings = Vec::new();
    for call in &calls {
        let key = call.key.to_string();
        let past = states.entry((call.service, key.clone())).or_default();
        let own = (call.node, call.service, key);
        let value = match &call.action {
            Action::Read => {
                findings.extend(stale(call, past));
                last_read.insert(own, call);
                continue;
            }
            // It changed nothing, so seq-kv may have done it in the past.
            Action::Swap { from, to } if from == to => continue,
            Action::Write(value) | Action::Swap { to: value, .. } => value,
        };
        let last = past.last().map(|last| (last, last_read.get(&own).copied()));
        findings.extend(last.and_then(|(last, read)| overwritten(evidence, (value, call), *last, read, only_adds)));
        past.push((value, call));
    }
    findings
}

/// For each key that a node had read by some time, the last answer: its number, and the value.
pub(super) fn last_answers(evidence: &Evidence<'_>, node: &str, until: i64) -> HashMap<Json, (u64, Option<Json>)> {
    let is_known = |call: &Call<'_>| call.reply.arrivals().any(|at| evidence.us(at) <= until);
    let reads = calls(evidence).into_iter().filter(|it| it.node == node && it.action == Action::Read && is_known(it));
    reads.map(|read| (read.key, (read.reply.id, read.value))).collect()
}

/// Operations that a node acknowledged although its last compare-and-set for them had failed, so that nothing was
/// changed.
pub(super) fn unchanged<'a>(
    evidence: &Evidence<'a>,
    acknowledged: impl Iterator<Item = (&'a Op, &'a Op)>,
) -> Vec<(&'a Op, &'a Passage)> {
    let is_service = |name: &str| Services::NAMES.contains(&name);
    let answers = evidence.journal.passages().iter().filter(|passage| is_service(&passage.src));
    let answers: Vec<_> = answers.filter_map(|passage| Some((passage, passage.kind()?))).collect();
    let last = |(begin, end): (&'a Op, &'a Op)| {
        let (node, window) = (evidence.node_of(begin), begin.time / 1_000..=end.time / 1_000);
        let first = answers.partition_point(|(passage, _)| evidence.us(passage.sent) < *window.start());
        let own = answers[first..].iter().take_while(|(passage, _)| evidence.us(passage.sent) <= *window.end());
        let changes = own.filter(|(passage, kind)| &*passage.dest == node && kind != "read_ok");
        let (answer, _) = changes.last().filter(|(_, kind)| kind == "error")?;
        let body: Json = serde_json::from_str(&answer.body).ok()?;
        (body.get("code").and_then(Json::as_u64) == Some(PRECONDITION_FAILED)).then_some((end, *answer))
    };
    acknowledged.filter_map(last).collect()
}

fn stale(call: &Call<'_>, past: &[State<'_>]) -> Option<Finding> {
    let Call { node, service, key, at_us, request, reply, value, .. } = call;
    let next = value.as_ref().map_or(Some(0), |value| Some(past.iter().rposition(|(old, _)| *old == value)? + 1))?;
    let (_, writer) = past.get(next)?;
    let (at, age) = (seconds(*at_us), duration(at_us - writer.at_us));
    let value = value.as_ref().map_or("nothing".to_owned(), short);
    let sentence = format!(
        "{service} answered {node}'s read of {key} at {at} with {value} (message {}), which {} had replaced {age} \
         before.",
        reply.id, writer.node
    );
    Some(Finding::new(FindingKind::StaleRead, call, writer, sentence, &[request, reply]))
}

/// What is wrong with a write, if anything is; `read` is the last one of its node.
fn overwritten(
    evidence: &Evidence<'_>,
    (value, call): State<'_>,
    (old, writer): State<'_>,
    read: Option<&Call<'_>>,
    only_adds: bool,
) -> Option<Finding> {
    let Call { node, service, key, at_us, request, action, .. } = call;
    let finding = |kind, why: String, proof: Option<&Passage>| {
        let [value, old, at, before] = [short(value), short(old), seconds(*at_us), seconds(writer.at_us)];
        let sentence = format!(
            "{node} wrote {value} to {key} of {service} at {at} (message {}) over {old}, which {} had written at \
             {before} (message {}): {why}.",
            request.id, writer.node, writer.request.id
        );
        let messages: Vec<_> = proof.into_iter().chain([writer.request, request]).collect();
        Some(Finding::new(kind, call, writer, sentence, &messages))
    };
    // What clients had asked the node by then, the latest first.
    let passages = evidence.journal.passages();
    let before = passages[..passages.partition_point(|passage| passage.id < request.id)].iter().rev();
    let asked = before.filter(|it| &*it.dest == *node && evidence.is_client(&it.src));
    let init = || asked.clone().find(|it| it.arrivals().any(|at| at <= request.sent));
    let is_known = |read: &&Call<'_>| {
        let mut outages = evidence.faults().outages_of(node, read.at_us, evidence.us(request.sent));
        read.reply.arrivals().any(|at| at <= request.sent) && outages.all(|outage| outage.stop != Stop::Killed)
    };
    // A node knows what it has written itself, unless two of its requests read before either writes.
    let is_undone = |read: &Call<'_>| {
        let shrinks = match (value, old) {
            (Json::Array(new), Json::Array(old)) => new.len() <= old.len() && !old.starts_with(new),
            _ => only_adds && value.as_i64() < old.as_i64(),
        };
        shrinks && read.at_us <= writer.at_us
    };
    match (action, read.filter(is_known)) {
        (Action::Swap { from, .. }, _) if from != old => {
            return finding(FindingKind::StaleSwap, format!("its cas from {} succeeded", short(from)), None);
        }
        (Action::Write(_), Some(read))
            if (writer.node != *node || is_undone(read)) && read.value.as_ref() != Some(old) =>
        {
            let seen = read.value.as_ref().map_or("nothing".to_owned(), short);
            let why = format!("{node} had read {seen} at {} (message {})", seconds(read.at_us), read.reply.id);
            return finding(FindingKind::LostUpdate, why, Some(read.reply));
        }
        (Action::Write(_), None) if writer.node != *node && old != value => {
            if let Some(init) = init().filter(|last| last.kind().as_deref() == Some("init")) {
                let why = format!("{node} had been asked nothing since init (message {})", init.id);
                return finding(FindingKind::InitRace, why, Some(init));
            }
        }
        _ => {}
    }
    let falls = only_adds && value.as_i64()? < old.as_i64()?;
    falls.then(|| finding(FindingKind::Fall, "the number fell".to_owned(), None))?
}

/// A hint for each kind of finding.
pub(super) fn hints(findings: &[Finding]) -> Vec<Hint> {
    let of = |kind: FindingKind, pattern, what: &str, advice: &str| {
        let count = findings.iter().filter(|finding| finding.kind == kind).count();
        (count > 0).then(|| Hint { pattern, sentence: format!("{} {advice}", counted(count, what)) })
    };
    let lost = "overwrote what was written after the read: use cas, and try again when it fails.";
    let init = "overwrote another node's value: create the key with a cas from the initial value and \
                create_if_not_exists, and answer init when that is done.";
    let stale = "of a service came from the past, as seq-kv and lww-kv may answer: seq-kv answers with what is \
                 current after a write that changes something.";
    let hints = [
        of(FindingKind::LostUpdate, "read-modify-write race", "write", lost),
        of(FindingKind::StaleSwap, "cas on an old state", "call", "of cas succeeded from a value that was replaced."),
        of(FindingKind::InitRace, "init race", "initial write", init),
        of(FindingKind::Fall, "a register that falls", "write", "made a number smaller, though no add is negative."),
        of(FindingKind::StaleRead, "stale answer of a service", "answer", stale),
    ];
    hints.into_iter().flatten().collect()
}
