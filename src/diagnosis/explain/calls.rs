//! Reconstructs the nodes' calls to key-value services, and searches them for stale reads, lost updates, initialization
//! races and decreasing counters.

use std::collections::{BTreeMap, HashMap, HashSet};

use gossip_gloomers_checker::json;
use gossip_gloomers_runtime::wire::ErrorCode;
use gossip_gloomers_simulator::network::MessageRecord;
use gossip_gloomers_simulator::workload::Data;
use serde_json::Value as Json;

use crate::evidence::bodies::TracedItem;
use crate::evidence::{ClientOp, Evidence, RecordExt as _, is_service};
use crate::excerpt::{Focus, excerpt};
use crate::explain::{BadWrite, ExplanationStep, Hint, MessageAt, ServiceCall, StepFact};
use crate::words::not_shown;

/// The maximum number of problems in an explanation.
const MAX_PROBLEMS: usize = 3;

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

    /// Returns whether the call is a cas from a value to itself. That says nothing about the newest value of an
    /// existing key, because seq-kv may have applied it to an older state.
    pub(super) fn is_no_op_cas(&self) -> bool {
        matches!(&self.action, CallKind::Swap { from, to } if from == to)
    }

    /// Returns the request in the form that hints and remarks use.
    pub(super) fn to_service_call(&self) -> ServiceCall {
        ServiceCall {
            node: self.node.to_owned(),
            service: self.service.to_owned(),
            key: self.key.to_string(),
            message: self.request.id,
        }
    }

    /// Returns the last client request that the node had received when it made the call.
    fn last_client_request<'e>(&self, evidence: &Evidence<'e>) -> Option<&'e MessageRecord> {
        evidence
            .messages_before(self.request)
            .iter()
            .filter(|it| &*it.dest == self.node && evidence.is_client(&it.src))
            .rfind(|request| request.has_arrived_by(self.request.sent))
    }

    /// Pairs the call's request or reply with the time at which the service handled the call.
    const fn cite(&self, record: &MessageRecord) -> MessageAt {
        MessageAt { message: record.id, time_us: self.at_us }
    }

    /// Returns the value that the call tried to store for a workload key. The node may use one service key per workload
    /// key, or a single service key that holds a map of all workload keys.
    fn attempted_value(&self, workload_key: &str) -> Option<&Json> {
        let value = match &self.action {
            CallKind::Write(value) | CallKind::Swap { to: value, .. } | CallKind::Refused(value) => value,
            CallKind::Read => return None,
        };
        if let Some(map_entry) = value.get(workload_key) {
            return Some(map_entry);
        }
        if names_key(&self.key, workload_key) { Some(value) } else { None }
    }

    /// Returns whether the call tried to store an item under its key, alone or in a list. An item without a key never
    /// matches.
    pub(super) fn tries_to_store(&self, item: &TracedItem) -> bool {
        let Some(key) = &item.key else { return false };
        let Some(attempted) = self.attempted_value(key) else { return false };
        // A call holds only valid JSON, so an item that does not parse equals nothing in it.
        let Ok(value) = json::tree(&item.value) else { return false };
        *attempted == value || attempted.as_array().is_some_and(|list| list.contains(&value))
    }

    /// Returns whether the call succeeded in storing this item, alone or in a list.
    pub(super) fn stores(&self, item: &TracedItem) -> bool {
        self.stored().is_some() && self.tries_to_store(item)
    }
}

/// One version of a key: its value and the call that wrote it.
#[derive(Clone, Copy)]
struct KvVersion<'a> {
    value: &'a Json,
    write: &'a KvCall<'a>,
}

/// The versions and the reads of one key.
#[derive(Default)]
struct KeyHistory<'a> {
    /// The versions in the order in which they were written.
    versions: Vec<KvVersion<'a>>,
    /// For each value, the index of the last version with that value.
    last_index: HashMap<&'a Json, usize>,
    /// The latest read by each node.
    last_reads: HashMap<&'a str, &'a KvCall<'a>>,
}

impl<'a> KeyHistory<'a> {
    /// Returns the version that a call would add to this history, if any.
    fn version_from(&self, call: &'a KvCall<'a>) -> Option<KvVersion<'a>> {
        if call.is_no_op_cas() && !self.versions.is_empty() {
            return None;
        }
        call.stored().map(|value| KvVersion { value, write: call })
    }

    fn push(&mut self, version: KvVersion<'a>) {
        self.last_index.insert(version.value, self.versions.len());
        self.versions.push(version);
    }

    /// Returns the version that last replaced `value`, or `None` if the value is current or was never written.
    fn successor_of(&self, value: &Json) -> Option<&KvVersion<'a>> {
        let index = self.last_index.get(value)?;
        self.versions.get(index + 1)
    }
}

/// A problem in the calls to a service that may explain a wrong result.
#[derive(Debug, Clone)]
pub(super) struct CallProblem {
    kind: CallProblemKind,
    pub(super) key: Json,
    pub(super) step: ExplanationStep,
    /// The faulty call, starting with the read that it was based on if it lost an update.
    culprit: CallSpan,
    /// The write that the faulty call missed or overwrote.
    victim: CallSpan,
}

/// The interval in which a service handled one call of a node, or two related ones.
#[derive(Debug, Clone)]
struct CallSpan {
    node: String,
    first_us: i64,
    last_us: i64,
}

impl CallSpan {
    fn new(call: &KvCall<'_>) -> Self {
        Self { node: call.node.to_owned(), first_us: call.at_us, last_us: call.at_us }
    }

    fn is_within(&self, evidence: &Evidence<'_>, op: ClientOp<'_>) -> bool {
        let span_us = op.span_us();
        self.node == evidence.node_of(op.invocation)
            && span_us.contains(&self.first_us)
            && span_us.contains(&self.last_us)
    }
}

/// The kinds of problem in a service call, in the order of their hints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CallProblemKind {
    /// A write overwrote a value that its node had not read.
    LostUpdate,
    /// A cas succeeded although its expected value had already been replaced.
    StaleSwap,
    /// A node overwrote another node's value during startup.
    InitRace,
    /// A write lowered a number, although the workload only increments.
    Decrease,
    /// A read returned an overwritten value, or reported an existing key as missing.
    StaleRead { is_missing: bool },
}

impl CallProblemKind {
    /// Returns the hint for `count` problems of this kind.
    const fn hint(self, count: usize) -> Hint {
        match self {
            Self::LostUpdate => Hint::LostUpdates { count },
            Self::StaleSwap => Hint::StaleSwaps { count },
            Self::InitRace => Hint::InitRaces { count },
            Self::Decrease => Hint::FallingCounter { count },
            Self::StaleRead { is_missing: false } => Hint::StaleReads { count },
            Self::StaleRead { is_missing: true } => Hint::StaleMissingKeys { count },
        }
    }
}

impl CallProblem {
    pub(super) const fn is_stale(&self) -> bool {
        matches!(self.kind, CallProblemKind::StaleRead { .. })
    }

    /// Returns whether one of the problem's calls, including any read that it was based on, happened during one of
    /// `ops`.
    fn is_part_of(&self, evidence: &Evidence<'_>, ops: &[ClientOp<'_>]) -> bool {
        // Where clients overwrite values by design, being overwritten is normal, so only the overwriting call counts.
        let victim_counts = !matches!(evidence.workload_data(), Data::Registers | Data::Versions);
        let is_within_ops = |span: &CallSpan| ops.iter().any(|op| span.is_within(evidence, *op));
        is_within_ops(&self.culprit) || (victim_counts && is_within_ops(&self.victim))
    }

    fn new(kind: CallProblemKind, culprit: &KvCall<'_>, victim: &KvCall<'_>, fact: StepFact, messages: &[u64]) -> Self {
        let step = fact.step().at(culprit.at_us).on(culprit.node).with_messages(messages.iter().copied());
        Self { kind, key: culprit.key.clone(), step, culprit: CallSpan::new(culprit), victim: CallSpan::new(victim) }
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

/// Parses a request and its reply. Returns `None` if either is malformed, the request never arrived, or the reply is
/// an unexpected error.
fn parse_call<'a>(evidence: &Evidence<'_>, request: &'a MessageRecord, reply: &'a MessageRecord) -> Option<KvCall<'a>> {
    let request_body = json::tree(&request.body).ok()?;
    let reply_body = json::tree(&reply.body).ok()?;
    let arrival = request.arrivals().next()?;

    let error_code = &reply_body["code"];
    let argument = |name: &str| request_body.get(name).cloned().unwrap_or_default();
    let action = match (request.header.kind_or_empty(), reply.header.kind_or_empty()) {
        ("read", "read_ok") => CallKind::Read,
        ("read", "error") if *error_code == ErrorCode::KEY_DOES_NOT_EXIST.0 => CallKind::Read,
        ("cas", "error") if *error_code == ErrorCode::PRECONDITION_FAILED.0 => CallKind::Refused(argument("to")),
        ("write", "write_ok") => CallKind::Write(argument("value")),
        ("cas", "cas_ok") => CallKind::Swap { from: argument("from"), to: argument("to") },
        _ => return None,
    };

    Some(KvCall {
        node: &request.src,
        service: &request.dest,
        key: argument("key"),
        action,
        at_us: evidence.us(arrival),
        value: reply_body.get("value").cloned(),
        request,
        reply,
    })
}

/// Returns all calls in the order in which the services handled them.
pub(super) fn reconstruct<'a>(evidence: &Evidence<'a>) -> Vec<KvCall<'a>> {
    // A request is identified by its node, its service and its `msg_id`.
    let mut open_requests: HashMap<(&str, &str, _), &MessageRecord> = HashMap::new();
    let mut calls = Vec::new();
    for record in evidence.journal.records().iter().filter(|record| record.involves_service()) {
        if is_service(&record.dest) {
            let Some(msg_id) = &record.header.msg_id else { continue };
            open_requests.insert((&record.src, &record.dest, msg_id), record);
        } else {
            let Some(msg_id) = &record.header.in_reply_to else { continue };
            let request = open_requests.remove(&(&*record.dest, &*record.src, msg_id));
            calls.extend(request.and_then(|request| parse_call(evidence, request, record)));
        }
    }

    calls.sort_by_key(|call| (call.at_us, call.reply.id));
    calls
}

/// Returns the calls that an operation's node made during the operation. Some may belong to concurrent operations.
/// `calls` must be in time order.
pub(super) fn during<'c, 'a>(
    evidence: &Evidence<'_>,
    calls: &'c [KvCall<'a>],
    op: ClientOp<'_>,
) -> Vec<&'c KvCall<'a>> {
    let start = calls.partition_point(|call| call.at_us < op.start_us());
    calls[start..]
        .iter()
        .take_while(|call| call.at_us <= op.end_us())
        .filter(|call| call.node == evidence.node_of(op.invocation))
        .collect()
}

/// Returns the stale reads and faulty writes in chronological order.
pub(super) fn find_problems(evidence: &Evidence<'_>, calls: &[KvCall<'_>]) -> Vec<CallProblem> {
    let must_grow = evidence.workload_data() == Data::Counter && evidence.has_only_increments();
    let mut histories: HashMap<_, KeyHistory<'_>> = HashMap::new();
    let mut problems = Vec::new();

    for call in calls {
        let history = histories.entry((call.service, call.key.to_string())).or_default();
        if call.action == CallKind::Read {
            problems.extend(stale_read(call, history));
            history.last_reads.insert(call.node, call);
        } else if let Some(new) = history.version_from(call) {
            if let Some(&old) = history.versions.last() {
                let last_read = history.last_reads.get(call.node).copied();
                problems.extend(KeyOverwrite { old, new, must_grow }.find_problem(evidence, last_read));
            }
            history.push(new);
        }
    }
    problems
}

/// Returns the problems related to these operations. A stale read counts only if the node relied on it, that is, if the
/// read was the node's last call for that key during the operation.
pub(super) fn problems_during(
    evidence: &Evidence<'_>,
    calls: &[KvCall<'_>],
    problems: &[CallProblem],
    ops: &[ClientOp<'_>],
) -> Vec<CallProblem> {
    let mut relied_on = HashSet::new();
    for op in ops {
        let last_reply_by_key: HashMap<_, _> =
            during(evidence, calls, *op).into_iter().map(|call| (&call.key, call.reply.id)).collect();
        relied_on.extend(last_reply_by_key.into_values());
    }

    let is_related = |problem: &&CallProblem| {
        if problem.is_stale() {
            problem.step.messages.iter().any(|id| relied_on.contains(id))
        } else {
            problem.is_part_of(evidence, ops)
        }
    };
    problems.iter().filter(is_related).cloned().collect()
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
    let acknowledgment = op.success()?;
    let last_attempt = during(evidence, calls, op).into_iter().rfind(|call| call.tries_to_store(item))?;
    // A truncated journal may lack the call that stored the value.
    if evidence.is_truncated() || calls.iter().any(|call| call.stores(item)) {
        return None;
    }

    Some(Hint::ValueNeverStored {
        node: last_attempt.node.to_owned(),
        key: item.key.clone()?,
        value: item.value.clone(),
        cas: evidence.when(last_attempt.request),
        op: acknowledgment.index,
    })
}

/// Returns a problem if the key already had a newer version than the one that a read returned.
fn stale_read(read: &KvCall<'_>, history: &KeyHistory<'_>) -> Option<CallProblem> {
    let newer = match &read.value {
        Some(value) => history.successor_of(value)?,
        // The read found the key missing, so any version is newer.
        None => history.versions.first()?,
    };

    let fact = StepFact::StaleRead {
        node: read.node.to_owned(),
        service: read.service.to_owned(),
        key: read.key.to_string(),
        value: read.value.as_ref().map(|value| contrasted(value, newer.value)),
        reply: read.cite(read.reply),
        writer: newer.write.node.to_owned(),
        age_us: read.at_us - newer.write.at_us,
    };
    let kind = CallProblemKind::StaleRead { is_missing: read.value.is_none() };
    Some(CallProblem::new(kind, read, newer.write, fact, &[read.request.id, read.reply.id]))
}

/// Two successive versions of a key.
struct KeyOverwrite<'a> {
    old: KvVersion<'a>,
    new: KvVersion<'a>,
    /// Whether the workload is a counter that clients only increment.
    must_grow: bool,
}

impl KeyOverwrite<'_> {
    /// Returns the problem with the new version, if it has one. `last_read` is its writer's latest read of the key.
    fn find_problem(&self, evidence: &Evidence<'_>, last_read: Option<&KvCall<'_>>) -> Option<CallProblem> {
        let known_read = last_read.filter(|read| self.writer_knows(evidence, read));
        let specific_problem = if let CallKind::Swap { from, .. } = &self.new.write.action {
            self.stale_swap(from)
        } else if let Some(read) = known_read {
            self.lost_update(read)
        } else {
            self.init_race(evidence)
        };
        specific_problem.or_else(|| self.decrease(evidence, known_read))
    }

    /// Returns a problem if a cas succeeded although it `expected` a value other than the one that it replaced.
    fn stale_swap(&self, expected: &Json) -> Option<CallProblem> {
        if expected == self.old.value {
            return None;
        }
        Some(self.problem(BadWrite::StaleSwap { from: contrasted(expected, self.old.value) }))
    }

    /// Returns whether the result of a read reached the writer before its write, and no kill erased it.
    fn writer_knows(&self, evidence: &Evidence<'_>, read: &KvCall<'_>) -> bool {
        let KvCall { node, request, .. } = self.new.write;
        read.reply.has_arrived_by(request.sent)
            && evidence.faults().kills_overlapping(node, read.at_us, evidence.us(request.sent)).next().is_none()
    }

    fn has_same_writer(&self) -> bool {
        self.old.write.node == self.new.write.node
    }

    /// Returns whether the write replaces an element of a list without extending it, or lowers a growing counter.
    fn undoes_old_write(&self) -> bool {
        if let (Json::Array(new), Json::Array(old)) = (self.new.value, self.old.value) {
            let has_grown = new.len() > old.len();
            // A prefix of the old list may lack elements, but replaces none.
            let replaces_element = !old.starts_with(new);
            return replaces_element && !has_grown;
        }
        // A value that is not an integer counts as lower than any integer.
        self.must_grow && self.new.value.as_i64() < self.old.value.as_i64()
    }

    /// Returns whether the writer knew the old value, because its `read` returned it or because it had written it.
    fn knew_old_value(&self, read: &KvCall<'_>) -> bool {
        if read.value.as_ref() == Some(self.old.value) {
            return true;
        }
        // A node knows about its own writes, unless two of its handlers both read before either one writes.
        let have_handlers_raced = read.at_us <= self.old.write.at_us && self.undoes_old_write();
        self.has_same_writer() && !have_handlers_raced
    }

    /// Returns a problem if the write replaced a value other than the one that its node had `read`.
    fn lost_update(&self, read: &KvCall<'_>) -> Option<CallProblem> {
        if self.knew_old_value(read) {
            return None;
        }

        let value = read.value.as_ref().map(|value| contrasted(value, self.old.value));
        let mut problem = self.problem(BadWrite::LostUpdate { value, reply: read.cite(read.reply) });
        // The faulty update began with the read.
        problem.culprit.first_us = read.at_us;
        Some(problem)
    }

    /// Returns a problem if the write changed another node's value while `init` was its node's latest client request.
    fn init_race(&self, evidence: &Evidence<'_>) -> Option<CallProblem> {
        if self.has_same_writer() || self.old.value == self.new.value {
            return None;
        }

        let last_request = self.new.write.last_client_request(evidence)?;
        if last_request.kind().as_deref() != Some("init") {
            return None;
        }
        Some(self.problem(BadWrite::InitRace { init: last_request.id }))
    }

    /// Returns a problem if the write lowered a number that must grow.
    fn decrease(&self, evidence: &Evidence<'_>, known_read: Option<&KvCall<'_>>) -> Option<CallProblem> {
        let Self { old, new, must_grow } = self;
        let (Some(old_number), Some(new_number)) = (old.value.as_i64(), new.value.as_i64()) else { return None };
        if !must_grow || new_number >= old_number {
            return None;
        }

        // A restart explains why a node forgot its own write, unless the node has read the key since.
        let restart = if self.has_same_writer() && known_read.is_none() {
            evidence.faults().kill_of(new.write.node, old.write.at_us, new.write.at_us).cloned()
        } else {
            None
        };
        Some(self.problem(BadWrite::Fall { restart }))
    }

    /// Creates a problem whose step cites the message that proves the fault, if there is one, and then both writes.
    fn problem(&self, fault: BadWrite) -> CallProblem {
        let Self { old, new, .. } = self;
        let (kind, mut messages) = match &fault {
            BadWrite::LostUpdate { reply, .. } => (CallProblemKind::LostUpdate, vec![reply.message]),
            BadWrite::InitRace { init } => (CallProblemKind::InitRace, vec![*init]),
            BadWrite::StaleSwap { .. } => (CallProblemKind::StaleSwap, Vec::new()),
            BadWrite::Fall { .. } => (CallProblemKind::Decrease, Vec::new()),
        };
        messages.extend([old.write.request.id, new.write.request.id]);

        let fact = StepFact::Overwrite {
            node: new.write.node.to_owned(),
            service: new.write.service.to_owned(),
            key: new.write.key.to_string(),
            value: contrasted(new.value, old.value),
            write: new.write.cite(new.write.request),
            old_value: contrasted(old.value, new.value),
            old_writer: old.write.node.to_owned(),
            old_write: old.write.cite(old.write.request),
            fault,
        };
        CallProblem::new(kind, new.write, old.write, fact, &messages)
    }
}

/// Returns the steps of the first problems, and a step that counts any others.
pub(super) fn problem_steps(problems: &[CallProblem]) -> Vec<ExplanationStep> {
    let mut steps: Vec<_> = problems.iter().take(MAX_PROBLEMS).map(|problem| problem.step.clone()).collect();
    steps.extend(not_shown(problems.len(), MAX_PROBLEMS, "suspicious service call").map(ExplanationStep::remark));
    steps
}

/// Returns one hint for each kind of problem, in the order of [`CallProblemKind`].
pub(super) fn hints(problems: &[CallProblem]) -> Vec<Hint> {
    let mut counts: BTreeMap<CallProblemKind, usize> = BTreeMap::new();
    for problem in problems {
        *counts.entry(problem.kind).or_default() += 1;
    }
    // A write counts as a decrease only if it has no more specific problem. If any write has one, the count of
    // decreases may be too low, so it is omitted.
    let has_specific_write_problem = problems.iter().any(|it| !it.is_stale() && it.kind != CallProblemKind::Decrease);
    if has_specific_write_problem {
        counts.remove(&CallProblemKind::Decrease);
    }

    counts.into_iter().map(|(kind, count)| kind.hint(count)).collect()
}
