//! Reconstructs the nodes' calls to key-value services, and searches them for stale reads, lost updates, initialization
//! races and decreasing counters.

use std::collections::{HashMap, HashSet};

use gossip_gloomers_checker::history::OpKind;
use gossip_gloomers_simulator::network::MessageRecord;
use gossip_gloomers_simulator::workload::Data;
use serde_json::Value as Json;

use crate::evidence::bodies::TracedItem;
use crate::evidence::{ClientOp, Evidence, RecordExt as _, is_service};
use crate::excerpt::{Focus, excerpt};
use crate::explain::{BadWrite, ExplanationStep, Hint, MessageAt, OutageKind, ServiceCall, StepFact};

/// The error code for a missing key (protocol §2.3).
const NO_SUCH_KEY: u64 = 20;

/// The error code for a compare-and-set that found a different value.
const PRECONDITION_FAILED: u64 = 22;

/// The maximum number of findings in an explanation.
pub(super) const MAX_FINDINGS: usize = 3;

/// The maximum number of characters quoted from a value, which may be an entire database.
const MAX_VALUE_CHARS: usize = 60;

/// The operation that a node requested from a service.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum CallKind {
    Read,
    Write(Json),
    Swap {
        from: Json,
        to: Json,
    },
    /// A cas that failed its comparison, with the value that it tried to store.
    Refused(Json),
}

/// A well-formed request to a service, with its reply.
#[derive(Debug)]
pub(super) struct KvCall<'a> {
    pub(super) node: &'a str,
    pub(super) service: &'a str,
    pub(super) key: Json,
    pub(super) action: CallKind,
    pub(super) request: &'a MessageRecord,
    pub(super) reply: &'a MessageRecord,
    /// The time at which the service handled the request.
    pub(super) at_us: i64,
    /// The result of a read, or `None` if the key did not exist.
    pub(super) value: Option<Json>,
}

impl KvCall<'_> {
    /// Returns the value that the call stored, if any.
    pub(super) const fn stored(&self) -> Option<&Json> {
        if let CallKind::Write(value) | CallKind::Swap { to: value, .. } = &self.action { Some(value) } else { None }
    }

    /// Returns the request in the form that hints and remarks use.
    pub(super) fn to_service_call(&self) -> ServiceCall {
        let (node, service) = (self.node.to_owned(), self.service.to_owned());
        ServiceCall { node, service, key: self.key.to_string(), message: self.request.id }
    }

    /// Pairs the call's request or reply with the time at which the service handled the call.
    const fn handled(&self, record: &MessageRecord) -> MessageAt {
        MessageAt { message: record.id, time_us: self.at_us }
    }

    /// Returns the value that the call tried to store for a workload key. The node may use one service key per workload
    /// key, or a single service key that holds a map of all workload keys.
    fn of_key(&self, key: &str) -> Option<&Json> {
        let new = if let CallKind::Refused(new) = &self.action { new } else { self.stored()? };
        new.get(key).or_else(|| names_key(&self.key, key).then_some(new))
    }

    /// Returns whether the call tried to store this item, alone or in a list.
    pub(super) fn tries_to_store(&self, TracedItem { key, value }: &TracedItem) -> bool {
        let (Some(new), Ok(value)) = (key.as_ref().and_then(|key| self.of_key(key)), value.parse()) else {
            return false;
        };
        *new == value || new.as_array().is_some_and(|list| list.contains(&value))
    }
}

/// One version of a key: its value and the call that wrote it.
type KeyVersion<'a> = (&'a Json, &'a KvCall<'a>);

/// The versions of one key.
#[derive(Default)]
struct KeyHistory<'a> {
    /// The versions in the order in which they were written.
    versions: Vec<KeyVersion<'a>>,
    /// For each value, the index of the last version with that value.
    last_index: HashMap<&'a Json, usize>,
}

/// A problem in the calls to a service that may explain a wrong result.
#[derive(Debug, Clone)]
pub(super) struct CallProblem {
    kind: FindingKind,
    pub(super) key: Json,
    pub(super) step: ExplanationStep,
    /// The nodes involved, each with the times of its first and last relevant call.
    calls: Vec<(String, [i64; 2])>,
}

/// The kinds of problem in a service call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FindingKind {
    /// A write overwrote a value that its node had not read.
    LostUpdate,
    /// A node overwrote another node's value during startup.
    InitRace,
    /// A read returned an overwritten value, or reported an existing key as missing.
    StaleRead { is_missing: bool },
    /// A cas succeeded although its expected value had already been replaced.
    StaleSwap,
    /// A write lowered a number, although the workload only increments.
    Decrease,
}

impl CallProblem {
    pub(super) const fn is_stale(&self) -> bool {
        matches!(self.kind, FindingKind::StaleRead { .. })
    }

    /// Returns whether one of the finding's calls, including any read that it was based on, happened during one of
    /// `ops`.
    fn is_part_of(&self, evidence: &Evidence<'_>, ops: &[ClientOp<'_>]) -> bool {
        // Where clients overwrite values by design, being overwritten is normal, so only the overwriting call counts.
        let overwrites = matches!(evidence.workload_data(), Data::Registers | Data::Versions);
        let has = |op: &ClientOp<'_>, (node, times): &(String, [i64; 2])| {
            node == evidence.node_of(op.invocation) && times.iter().all(|us| op.span_us().contains(us))
        };
        self.calls.iter().take(if overwrites { 1 } else { 2 }).any(|call| ops.iter().any(|op| has(op, call)))
    }

    fn new(
        kind: FindingKind,
        call: &KvCall<'_>,
        other: &KvCall<'_>,
        fact: StepFact,
        messages: &[&MessageRecord],
    ) -> Self {
        let calls = [call, other].map(|call| (call.node.to_owned(), [call.at_us; 2])).to_vec();
        let step = fact.step().at(call.at_us).on(call.node).with(messages.iter().map(|it| it.id));
        Self { kind, key: call.key.clone(), step, calls }
    }
}

/// Returns whether a service key's name contains a numeric workload key, as `log-9` contains 9.
pub(super) fn names_key(name: &Json, key: &str) -> bool {
    name.to_string().split(|letter: char| !letter.is_ascii_digit()).any(|number| number == key)
}

/// Quotes a value so that its difference from `other` is visible.
fn contrasted(value: &Json, other: &Json) -> String {
    excerpt(&value.to_string(), MAX_VALUE_CHARS, &[Focus::Difference(other.clone())])
}

fn read<'a>(evidence: &Evidence<'_>, request: &'a MessageRecord, reply: &'a MessageRecord) -> Option<KvCall<'a>> {
    let [body, response] = [request, reply].map(|record| serde_json::from_str::<Json>(&record.body).ok());
    let (body, response) = (body?, response?);
    let member = |name: &str| body.get(name).cloned().unwrap_or_default();
    let action = match (request.header.kind_or_empty(), reply.header.kind_or_empty()) {
        ("read", "read_ok") => CallKind::Read,
        ("read", "error") if response["code"] == NO_SUCH_KEY => CallKind::Read,
        ("cas", "error") if response["code"] == PRECONDITION_FAILED => CallKind::Refused(member("to")),
        ("write", "write_ok") => CallKind::Write(member("value")),
        ("cas", "cas_ok") => CallKind::Swap { from: member("from"), to: member("to") },
        _ => return None,
    };
    Some(KvCall {
        node: &request.src,
        service: &request.dest,
        key: member("key"),
        action,
        at_us: request.arrivals().next().map(|at| evidence.us(at))?,
        value: response.get("value").cloned(),
        request,
        reply,
    })
}

/// Returns all calls in the order in which the services handled them.
pub(super) fn reconstruct<'a>(evidence: &Evidence<'a>) -> Vec<KvCall<'a>> {
    let mut open: HashMap<(&str, &str, _), &MessageRecord> = HashMap::new();
    let mut calls = Vec::new();
    let records = evidence.journal.records().iter();
    for record in records.filter(|record| record.involves_service()) {
        if is_service(&record.dest) {
            if let Some(id) = &record.header.msg_id {
                open.insert((&record.src, &record.dest, id), record);
            }
        } else if let Some(id) = &record.header.in_reply_to
            && let Some(request) = open.remove(&(&*record.dest, &*record.src, id))
        {
            calls.extend(read(evidence, request, record));
        }
    }
    calls.sort_by_key(|call| (call.at_us, call.reply.id));
    calls
}

/// Returns the calls that an operation's node made during the operation. Some may belong to concurrent operations.
pub(super) fn during<'c, 'a>(
    evidence: &Evidence<'_>,
    calls: &'c [KvCall<'a>],
    op: ClientOp<'_>,
) -> Vec<&'c KvCall<'a>> {
    let later = calls[calls.partition_point(|call| call.at_us < op.start_us())..].iter();
    later
        .take_while(|call| op.span_us().contains(&call.at_us))
        .filter(|call| call.node == evidence.node_of(op.invocation))
        .collect()
}

/// Returns the stale reads and faulty writes in chronological order.
pub(super) fn find_problems(evidence: &Evidence<'_>, calls: &[KvCall<'_>]) -> Vec<CallProblem> {
    let mut states: HashMap<(&str, String), KeyHistory<'_>> = HashMap::new();
    let mut last_read: HashMap<(&str, &str, String), &KvCall<'_>> = HashMap::new();
    let only_adds = evidence.workload_data() == Data::Counter && evidence.has_only_increments();
    let mut findings = Vec::new();
    for call in calls {
        let key = call.key.to_string();
        let past = states.entry((call.service, key.clone())).or_default();
        let own = (call.node, call.service, key);
        let value = match &call.action {
            CallKind::Read => {
                findings.extend(stale_read(call, past));
                last_read.insert(own, call);
                continue;
            }
            // seq-kv may order a cas that changes nothing at an earlier point in time. The first one creates the key.
            CallKind::Swap { from, to } if from == to && !past.versions.is_empty() => continue,
            CallKind::Refused(_) => continue,
            CallKind::Write(value) | CallKind::Swap { to: value, .. } => value,
        };
        let last = past.versions.last().map(|last| (last, last_read.get(&own).copied()));
        findings.extend(last.and_then(|(last, read)| overwritten(evidence, (value, call), *last, read, only_adds)));
        past.last_index.insert(value, past.versions.len());
        past.versions.push((value, call));
    }
    findings
}

/// Returns the findings related to these operations. A stale read counts only if the node relied on it, that is, if the
/// read was the node's last call for that key during the operation.
pub(super) fn problems_during(
    evidence: &Evidence<'_>,
    calls: &[KvCall<'_>],
    all: &[CallProblem],
    ops: &[ClientOp<'_>],
) -> Vec<CallProblem> {
    let each: Vec<_> = ops.iter().map(|op| during(evidence, calls, *op)).collect();
    let calls = each.iter().enumerate().flat_map(|(op, own)| own.iter().map(move |call| (op, call)));
    let relied: HashMap<_, _> = calls.map(|(op, call)| ((op, &call.key), call.reply.id)).collect();
    let relied: HashSet<u64> = relied.into_values().collect();
    let is_relied_on = |finding: &CallProblem| finding.step.messages.iter().any(|id| relied.contains(id));
    let is_own = |it: &&CallProblem| if it.is_stale() { is_relied_on(it) } else { it.is_part_of(evidence, ops) };
    all.iter().filter(is_own).cloned().collect()
}

/// A service's reply to a read.
pub(super) struct ServiceReadReply<'c> {
    pub(super) message_id: u64,
    /// `None` if the key did not exist.
    pub(super) value: Option<&'c Json>,
}

/// Returns, for each key, the last reply to a read that the node received.
pub(super) fn last_read_replies<'c>(calls: &'c [KvCall<'_>], node: &str) -> HashMap<&'c Json, ServiceReadReply<'c>> {
    let reads = calls.iter().filter(|call| call.node == node && call.action == CallKind::Read);
    let reads = reads.filter(|read| read.reply.has_arrived());
    reads.map(|read| (&read.key, ServiceReadReply { message_id: read.reply.id, value: read.value.as_ref() })).collect()
}

/// Returns a hint if a value was acknowledged although its cas failed and no other call stored it.
pub(super) fn never_stored(
    evidence: &Evidence<'_>,
    calls: &[KvCall<'_>],
    op: ClientOp<'_>,
    item: &TracedItem,
) -> Option<Hint> {
    let refused = during(evidence, calls, op).into_iter().rfind(|call| call.tries_to_store(item))?;
    let is_lost = !evidence.is_truncated() && !calls.iter().any(|it| it.stored().is_some() && it.tries_to_store(item));
    let op = op.completion.filter(|end| is_lost && end.kind == OpKind::Ok)?.index;
    let (node, cas) = (refused.node.to_owned(), evidence.when(refused.request));
    Some(Hint::ValueNeverStored { node, key: item.key.clone()?, value: item.value.clone(), cas, op })
}

fn stale_read(call: &KvCall<'_>, past: &KeyHistory<'_>) -> Option<CallProblem> {
    let KvCall { node, service, key, at_us, request, reply, value, .. } = call;
    let next = value.as_ref().map_or(Some(0), |value| Some(past.last_index.get(value)? + 1))?;
    let (newer, writer) = past.versions.get(next)?;
    let fact = StepFact::StaleRead {
        node: (*node).to_owned(),
        service: (*service).to_owned(),
        key: key.to_string(),
        value: value.as_ref().map(|value| contrasted(value, newer)),
        reply: call.handled(reply),
        writer: writer.node.to_owned(),
        age_us: at_us - writer.at_us,
    };
    Some(CallProblem::new(
        FindingKind::StaleRead { is_missing: value.is_none() },
        call,
        writer,
        fact,
        &[request, reply],
    ))
}

/// Returns the problem with a write, if it has one. `read` is the node's most recent read of the key.
fn overwritten(
    evidence: &Evidence<'_>,
    (value, call): KeyVersion<'_>,
    (old, writer): KeyVersion<'_>,
    read: Option<&KvCall<'_>>,
    only_adds: bool,
) -> Option<CallProblem> {
    let KvCall { node, service, key, at_us, request, action, .. } = call;
    let finding = |kind, fault: BadWrite, proof: Option<&MessageRecord>| {
        let fact = StepFact::Overwrite {
            node: (*node).to_owned(),
            service: (*service).to_owned(),
            key: key.to_string(),
            value: contrasted(value, old),
            write: call.handled(request),
            old_value: contrasted(old, value),
            old_writer: writer.node.to_owned(),
            old_write: writer.handled(writer.request),
            fault,
        };
        let messages: Vec<_> = proof.into_iter().chain([writer.request, request]).collect();
        Some(CallProblem::new(kind, call, writer, fact, &messages))
    };
    // The client requests sent to the node before the write, newest first.
    let before = evidence.messages_before(request).iter().rev();
    let asked = before.filter(|it| &*it.dest == *node && evidence.is_client(&it.src));
    let init = || asked.clone().find(|it| it.arrivals().any(|at| at <= request.sent));
    let is_known = |read: &&KvCall<'_>| {
        let mut outages = evidence.faults().outages_of(node, read.at_us, evidence.us(request.sent));
        read.reply.arrivals().any(|at| at <= request.sent) && outages.all(|outage| outage.stop != OutageKind::Killed)
    };
    // A node knows about its own writes, unless two of its handlers both read before either one writes.
    let is_undone = |read: &KvCall<'_>| {
        let shrinks = match (value, old) {
            (Json::Array(new), Json::Array(old)) => new.len() <= old.len() && !old.starts_with(new),
            _ => only_adds && value.as_i64() < old.as_i64(),
        };
        shrinks && read.at_us <= writer.at_us
    };
    match (action, read.filter(is_known)) {
        (CallKind::Swap { from, .. }, _) if from != old => {
            return finding(FindingKind::StaleSwap, BadWrite::StaleSwap { from: contrasted(from, old) }, None);
        }
        (CallKind::Write(_), Some(read))
            if (writer.node != *node || is_undone(read)) && read.value.as_ref() != Some(old) =>
        {
            let fault = BadWrite::LostUpdate {
                value: read.value.as_ref().map(|value| contrasted(value, old)),
                reply: read.handled(read.reply),
            };
            let mut finding = finding(FindingKind::LostUpdate, fault, Some(read.reply))?;
            finding.calls[0].1[0] = read.at_us;
            return Some(finding);
        }
        (CallKind::Write(_), None) if writer.node != *node && old != value => {
            if let Some(init) = init().filter(|last| last.kind().as_deref() == Some("init")) {
                return finding(FindingKind::InitRace, BadWrite::InitRace { init: init.id }, Some(init));
            }
        }
        _ => {}
    }
    if !only_adds || value.as_i64()? >= old.as_i64()? {
        return None;
    }
    let unread = !read.as_ref().is_some_and(is_known) && writer.node == *node;
    let restart = evidence.faults().kill_of(node, writer.at_us, *at_us).filter(|_| unread);
    finding(FindingKind::Decrease, BadWrite::Fall { restart: restart.cloned() }, None)
}

/// Returns one hint for each kind of finding.
pub(super) fn hints(findings: &[CallProblem]) -> Vec<Hint> {
    let of = |kind: FindingKind, hint: fn(usize) -> Hint| {
        let count = findings.iter().filter(|finding| finding.kind == kind).count();
        (count > 0).then(|| hint(count))
    };
    // The other kinds of faulty write may lower a number too, which would make the count of such writes too low.
    let are_all_decreases = findings.iter().all(|it| it.is_stale() || it.kind == FindingKind::Decrease);
    let hints = [
        of(FindingKind::LostUpdate, |count| Hint::LostUpdates { count }),
        of(FindingKind::StaleSwap, |count| Hint::StaleSwaps { count }),
        of(FindingKind::InitRace, |count| Hint::InitRaces { count }),
        of(FindingKind::Decrease, |count| Hint::FallingCounter { count }).filter(|_| are_all_decreases),
        of(FindingKind::StaleRead { is_missing: false }, |count| Hint::StaleReads { count }),
        of(FindingKind::StaleRead { is_missing: true }, |count| Hint::StaleMissingKeys { count }),
    ];
    hints.into_iter().flatten().collect()
}
