//! The calls that nodes make to key-value services, and what can be seen in them: answers from the past, updates that
//! overwrote what their node had not read, initial writes that came late, and counts that fell.

use std::collections::HashMap;

use serde_json::Value as Json;

use crate::explain::bodies::Item;
use crate::explain::evidence::{Evidence, Pair, span};
use crate::explain::{Hint, MessageAt, Remark, ServiceCall, Step, Stop, WriteFault};
use crate::history::OpKind;
use crate::network::MessageRecord;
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
pub(super) enum Action {
    Read,
    Write(Json),
    Swap {
        from: Json,
        to: Json,
    },
    /// A cas to this value that found another one than it expected.
    Refused(Json),
}

/// A call that the service understood.
#[derive(Debug)]
pub(super) struct Call<'a> {
    pub(super) node: &'a str,
    pub(super) service: &'a str,
    pub(super) key: Json,
    pub(super) action: Action,
    pub(super) request: &'a MessageRecord,
    pub(super) reply: &'a MessageRecord,
    /// When the service handled it.
    pub(super) at_us: i64,
    /// What a read returned; nothing if there was no such key.
    pub(super) value: Option<Json>,
}

impl Call<'_> {
    /// The value that it stored.
    pub(super) const fn stored(&self) -> Option<&Json> {
        if let Action::Write(value) | Action::Swap { to: value, .. } = &self.action { Some(value) } else { None }
    }

    /// Its request, as facts name it.
    pub(super) fn named(&self) -> ServiceCall {
        let (node, service) = (self.node.to_owned(), self.service.to_owned());
        ServiceCall { node, service, key: self.key.to_string(), message: self.request.id }
    }

    /// Its request or its reply, with the time at which the service handled it.
    const fn handled(&self, passage: &MessageRecord) -> MessageAt {
        MessageAt { message: passage.id, time_us: self.at_us }
    }

    /// What it was to store for a key of the workload: in a key for that one, or in a map of all.
    fn of_key(&self, key: &str) -> Option<&Json> {
        let new = if let Action::Refused(new) = &self.action { new } else { self.stored()? };
        new.get(key).or_else(|| is_for(&self.key, key).then_some(new))
    }

    /// Whether that is this value, or a list with it.
    pub(super) fn has(&self, Item { key, value }: &Item) -> bool {
        let (Some(new), Ok(value)) = (key.as_ref().and_then(|key| self.of_key(key)), value.parse()) else {
            return false;
        };
        *new == value || new.as_array().is_some_and(|list| list.contains(&value))
    }
}

/// A value of a key, and the call that wrote it.
type State<'a> = (&'a Json, &'a Call<'a>);

/// Something about a service that explains a wrong result.
#[derive(Debug, Clone)]
pub(super) struct Finding {
    kind: FindingKind,
    pub(super) key: Json,
    pub(super) step: Step,
    /// The nodes whose calls it is about, each with the times of its first and last one.
    calls: Vec<(String, [i64; 2])>,
}

/// What is wrong with a call of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FindingKind {
    /// A write overwrote a value that its node had not read.
    LostUpdate,
    /// A write of a node that was starting overwrote what another node had written.
    InitRace,
    /// A read returned a value that had been replaced, or that a key is missing which had been written.
    StaleRead { is_missing: bool },
    /// A cas succeeded from a value that had been replaced.
    StaleSwap,
    /// A write made a number smaller, in a workload that only adds.
    Fall,
}

impl Finding {
    pub(super) const fn is_stale(&self) -> bool {
        matches!(self.kind, FindingKind::StaleRead { .. })
    }

    /// Whether a node made one of its calls, and the read before it, while it carried out one of these operations.
    fn is_part_of(&self, evidence: &Evidence<'_>, ops: &[Pair<'_>]) -> bool {
        // Where clients overwrite values, to be overwritten is nothing strange.
        let overwrites = matches!(evidence.setting.workload.descriptor().data, Data::Registers | Data::Versions);
        let has = |op: &Pair<'_>, (node, times): &(String, [i64; 2])| {
            node == evidence.node_of(op.0) && times.iter().all(|us| span(*op).contains(us))
        };
        self.calls.iter().take(if overwrites { 1 } else { 2 }).any(|call| ops.iter().any(|op| has(op, call)))
    }

    fn new(kind: FindingKind, call: &Call<'_>, other: &Call<'_>, fact: Remark, messages: &[&MessageRecord]) -> Self {
        let calls = [call, other].map(|call| (call.node.to_owned(), [call.at_us; 2])).to_vec();
        let step = fact.step().at(call.at_us).on(call.node).with(messages.iter().map(|it| it.id));
        Self { kind, key: call.key.clone(), step, calls }
    }
}

/// Whether the name of a key of a service has a key of the workload as a word, as `log-9` has 9.
pub(super) fn is_for(name: &Json, key: &str) -> bool {
    name.to_string().split(|letter: char| !letter.is_ascii_digit()).any(|number| number == key)
}

fn short(value: &Json) -> String {
    cut(&value.to_string(), MAX_VALUE)
}

fn read<'a>(evidence: &Evidence<'_>, request: &'a MessageRecord, reply: &'a MessageRecord) -> Option<Call<'a>> {
    let [body, answer] = [request, reply].map(|passage| serde_json::from_str::<Json>(&passage.body).ok());
    let (body, answer) = (body?, answer?);
    let member = |name: &str| body.get(name).cloned().unwrap_or_default();
    let action = match (body.get("type")?.as_str()?, answer.get("type")?.as_str()?) {
        ("read", "read_ok") => Action::Read,
        ("read", "error") if answer["code"] == NO_SUCH_KEY => Action::Read,
        ("cas", "error") if answer["code"] == PRECONDITION_FAILED => Action::Refused(member("to")),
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
pub(super) fn all<'a>(evidence: &Evidence<'a>) -> Vec<Call<'a>> {
    let mut open: HashMap<(&str, &str, String), &MessageRecord> = HashMap::new();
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

/// The calls of a node while it carried out an operation, for that one or for others.
pub(super) fn during<'c, 'a>(evidence: &Evidence<'_>, calls: &'c [Call<'a>], op: Pair<'_>) -> Vec<&'c Call<'a>> {
    let later = calls[calls.partition_point(|call| call.at_us < *span(op).start())..].iter();
    later.take_while(|call| span(op).contains(&call.at_us)).filter(|call| call.node == evidence.node_of(op.0)).collect()
}

/// Lost updates and stale answers, in the order in which they happened.
pub(super) fn findings(evidence: &Evidence<'_>, calls: &[Call<'_>]) -> Vec<Finding> {
    let mut states: HashMap<(&str, String), Vec<State<'_>>> = HashMap::new();
    let mut last_read: HashMap<(&str, &str, String), &Call<'_>> = HashMap::new();
    let only_adds = evidence.setting.workload.descriptor().data == Data::Counter
        && evidence.history.pairs().all(|(add, _)| add.value.as_int().is_none_or(|by| by >= 0));
    let mut findings = Vec::new();
    for call in calls {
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
            Action::Refused(_) => continue,
            Action::Write(value) | Action::Swap { to: value, .. } => value,
        };
        let last = past.last().map(|last| (last, last_read.get(&own).copied()));
        findings.extend(last.and_then(|(last, read)| overwritten(evidence, (value, call), *last, read, only_adds)));
        past.push((value, call));
    }
    findings
}

/// The findings that have to do with these operations. An answer from the past does only if the node relied on it: it
/// was its last call for that key.
pub(super) fn about(evidence: &Evidence<'_>, calls: &[Call<'_>], all: &[Finding], ops: &[Pair<'_>]) -> Vec<Finding> {
    let each: Vec<_> = ops.iter().map(|op| during(evidence, calls, *op)).collect();
    let calls = each.iter().enumerate().flat_map(|(op, own)| own.iter().map(move |call| (op, call)));
    let relied: HashMap<_, _> = calls.map(|(op, call)| ((op, &call.key), call.reply.id)).collect();
    let is_relied_on = |finding: &Finding| relied.values().any(|id| finding.step.messages.contains(id));
    let is_own = |it: &&Finding| if it.is_stale() { is_relied_on(it) } else { it.is_part_of(evidence, ops) };
    all.iter().filter(is_own).cloned().collect()
}

/// For each key that a node has read, the last answer: its number, and the value.
pub(super) fn last_answers<'c>(calls: &'c [Call<'_>], node: &str) -> HashMap<&'c Json, (u64, Option<&'c Json>)> {
    let reads = calls.iter().filter(|call| call.node == node && call.action == Action::Read);
    let reads = reads.filter(|read| read.reply.has_arrived());
    reads.map(|read| (&read.key, (read.reply.id, read.value.as_ref()))).collect()
}

/// A value that was acknowledged, although the cas that was to store it had failed, and no other call ever did.
pub(super) fn never_stored(evidence: &Evidence<'_>, calls: &[Call<'_>], op: Pair<'_>, item: &Item) -> Option<Hint> {
    let refused = during(evidence, calls, op).into_iter().rfind(|call| call.has(item))?;
    let is_lost = evidence.kept_until().is_none() && !calls.iter().any(|it| it.stored().is_some() && it.has(item));
    let op = op.1.filter(|end| is_lost && end.kind == OpKind::Ok)?.index;
    let (node, cas) = (refused.node.to_owned(), evidence.when(refused.request));
    Some(Hint::ValueNeverStored { node, key: item.key.clone()?, value: item.value.clone(), cas, op })
}

fn stale(call: &Call<'_>, past: &[State<'_>]) -> Option<Finding> {
    let Call { node, service, key, at_us, request, reply, value, .. } = call;
    let next = value.as_ref().map_or(Some(0), |value| Some(past.iter().rposition(|(old, _)| *old == value)? + 1))?;
    let (_, writer) = past.get(next)?;
    let fact = Remark::StaleRead {
        node: (*node).to_owned(),
        service: (*service).to_owned(),
        key: key.to_string(),
        value: value.as_ref().map(short),
        reply: call.handled(reply),
        writer: writer.node.to_owned(),
        age_us: at_us - writer.at_us,
    };
    Some(Finding::new(FindingKind::StaleRead { is_missing: value.is_none() }, call, writer, fact, &[request, reply]))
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
    let finding = |kind, fault: WriteFault, proof: Option<&MessageRecord>| {
        let fact = Remark::Overwrite {
            node: (*node).to_owned(),
            service: (*service).to_owned(),
            key: key.to_string(),
            value: short(value),
            write: call.handled(request),
            old_value: short(old),
            old_writer: writer.node.to_owned(),
            old_write: writer.handled(writer.request),
            fault,
        };
        let messages: Vec<_> = proof.into_iter().chain([writer.request, request]).collect();
        Some(Finding::new(kind, call, writer, fact, &messages))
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
            return finding(FindingKind::StaleSwap, WriteFault::StaleSwap { from: short(from) }, None);
        }
        (Action::Write(_), Some(read))
            if (writer.node != *node || is_undone(read)) && read.value.as_ref() != Some(old) =>
        {
            let fault =
                WriteFault::LostUpdate { value: read.value.as_ref().map(short), reply: read.handled(read.reply) };
            let mut finding = finding(FindingKind::LostUpdate, fault, Some(read.reply))?;
            finding.calls[0].1[0] = read.at_us;
            return Some(finding);
        }
        (Action::Write(_), None) if writer.node != *node && old != value => {
            if let Some(init) = init().filter(|last| last.kind().as_deref() == Some("init")) {
                return finding(FindingKind::InitRace, WriteFault::InitRace { init: init.id }, Some(init));
            }
        }
        _ => {}
    }
    if !only_adds || value.as_i64()? >= old.as_i64()? {
        return None;
    }
    let unread = !read.as_ref().is_some_and(is_known) && writer.node == *node;
    let restart = evidence.faults().kill_of(node, writer.at_us, *at_us).filter(|_| unread);
    finding(FindingKind::Fall, WriteFault::Fall { restart: restart.cloned() }, None)
}

/// A hint for each kind of finding.
pub(super) fn hints(findings: &[Finding]) -> Vec<Hint> {
    let of = |kind: FindingKind, hint: fn(usize) -> Hint| {
        let count = findings.iter().filter(|finding| finding.kind == kind).count();
        (count > 0).then(|| hint(count))
    };
    let hints = [
        of(FindingKind::LostUpdate, |count| Hint::LostUpdates { count }),
        of(FindingKind::StaleSwap, |count| Hint::StaleSwaps { count }),
        of(FindingKind::InitRace, |count| Hint::InitRaces { count }),
        of(FindingKind::Fall, |count| Hint::FallingCounter { count }),
        of(FindingKind::StaleRead { is_missing: false }, |count| Hint::StaleReads { count }),
        of(FindingKind::StaleRead { is_missing: true }, |count| Hint::StaleMissingKeys { count }),
    ];
    hints.into_iter().flatten().collect()
}
