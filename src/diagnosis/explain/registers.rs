//! Explains non-linearizable registers. Shows the operations that prove the violation with their times and values, and
//! marks the operation that cannot be linearized.

use gossip_gloomers_checker::check::linearizable::{KeyOutcome, LinearizableReport, RegisterViolation, Vanished};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_simulator::network::MessageRecord;
use serde_json::Value as Json;

use crate::evidence::{ClientOp, Evidence, OpTime as _};
use crate::explain::calls::{self, CallKind, CallProblem, KvCall};
use crate::explain::operations::error_of;
use crate::explain::requests::{local_reply, message_step};
use crate::explain::{ExplainedAnomalies, Explanation, ExplanationStep, Hint, StepFact, Topic, sockets};
use crate::words::{counted, duration, not_shown, seconds};

/// This many cas operations are unlikely to all succeed by chance. Clients use five different values, so each
/// cas succeeds about one time in five.
const MIN_CAS_SUCCESSES: usize = 5;

/// Explains the violation for each key.
pub(super) fn explain_anomalies(evidence: &Evidence<'_>, report: &LinearizableReport) -> ExplainedAnomalies {
    let violations = report.keys.iter().filter_map(|key| match &key.outcome {
        KeyOutcome::Violation(violation) => Some((&key.key, violation)),
        KeyOutcome::Linearizable(_) | KeyOutcome::Undecided(_) => None,
    });
    let calls = calls::reconstruct(evidence);
    let findings = calls::find_problems(evidence, &calls);
    let mut cases = ExplainedAnomalies::explain_first(violations, |(key, violation)| {
        Some(explain(evidence, &calls, &findings, key, violation))
    });
    // Vanished keys affect the verdict only with `--strict`.
    cases.explanations.extend(report.vanished.first().and_then(|first| vanished(evidence, first)));
    cases
}

/// Explains a vanished key by showing the last write before the key was first reported missing, and the
/// faults in between.
fn vanished(evidence: &Evidence<'_>, Vanished { key, written, missing }: &Vanished) -> Option<Explanation> {
    let (write, found) = (evidence.operation(*written)?, evidence.operation(*missing.first()?)?);
    let mut steps =
        vec![op_step(evidence, write, ""), op_step(evidence, found, ". The reply said that the key had no value")];
    sockets::add_faults(evidence, &mut steps);
    let title = format!("key {} was missing after a client {}", key.to_json(), describe_op(write));
    Some(Explanation::new(Topic::Vanished, title, steps))
}

/// Returns an operation's argument or result, without the key.
fn value(op: &Op) -> Value {
    op.value.items().and_then(|mut items| items.nth(1)).map_or(Value::Nil, std::borrow::Cow::into_owned)
}

fn is_of_key(op: &Op, key: &Value) -> bool {
    op.value.items().and_then(|mut items| items.next()).is_some_and(|it| *it == *key)
}

/// Returns the value that an operation observes and the value that it stores.
fn effect(operation: ClientOp<'_>) -> [Option<Value>; 2] {
    let ClientOp { invocation: begin, completion: end } = operation;
    let of_pair = |place| value(begin).items()?.nth(place).map(std::borrow::Cow::into_owned);
    match &*begin.f {
        "read" => [end.filter(|end| end.kind == OpKind::Ok).map(value), None],
        "write" => [None, Some(value(begin))],
        _ => [of_pair(0), of_pair(1)],
    }
}

/// Describes an operation, such as `wrote 4`, `read 3` or `replaced 3 with 4`.
fn describe_op(operation: ClientOp<'_>) -> String {
    let ClientOp { invocation: begin, completion: end } = operation;
    let is_done = operation.has_succeeded();
    match &*begin.f {
        "read" if is_done => format!("read {}", value(end.unwrap_or(begin)).to_json()),
        "read" => "tried to read".to_owned(),
        "write" => format!("{} {}", if is_done { "wrote" } else { "tried to write" }, value(begin).to_json()),
        _ => {
            let pair = value(begin);
            let parts: Vec<_> = pair.items().into_iter().flatten().map(|part| part.to_json()).collect();
            format!("{} {}", if is_done { "replaced" } else { "tried to replace" }, parts.join(" with "))
        }
    }
}

/// Returns a step such as `A client of n1 wrote 4 (operation 57, invoked at 1.31 s, took 20 ms).`
fn op_step(evidence: &Evidence<'_>, operation: ClientOp<'_>, suffix: &str) -> ExplanationStep {
    let ClientOp { invocation: begin, completion: end } = operation;
    let (node, action, from) = (evidence.node_of(begin), describe_op(operation), begin.time_us());
    let timing = end.map_or_else(
        || "still open at the end".to_owned(),
        |end| format!("invoked at {}, took {}", seconds(from), duration(end.time_us() - from)),
    );
    let op = end.unwrap_or(begin);
    let sentence = format!("A client of {node} {action} (operation {}, {timing}){suffix}.", op.index);
    ExplanationStep::operation(op, node, sentence)
}

/// Lists every operation that observed or stored a value in a register. Messages are not traced: clients write the same
/// few values repeatedly, so a message cannot be attributed to one write.
pub(super) fn explain_value(evidence: &Evidence<'_>, key: &Value, value: &Value) -> Option<Explanation> {
    let of_key = evidence.operations().filter(|op| is_of_key(op.invocation, key) && !op.has_failed());
    let pairs: Vec<_> = of_key.filter(|pair| effect(*pair).contains(&Some(value.clone()))).collect();
    let uses = |place: usize| pairs.iter().filter(|pair| effect(**pair)[place].as_ref() == Some(value)).count();
    let (found, set) = (uses(0), counted(uses(1), "operation"));
    let title =
        format!("value {} in key {} was stored by {set} and observed by {found}", value.to_json(), key.to_json());
    let steps: Vec<_> = pairs.into_iter().map(|pair| op_step(evidence, pair, "")).collect();
    (!steps.is_empty()).then(|| Explanation::new(Topic::Journey, title, steps))
}

fn explain(
    evidence: &Evidence<'_>,
    calls: &[KvCall<'_>],
    findings: &[CallProblem],
    key: &Value,
    violation: &RegisterViolation,
) -> Explanation {
    let RegisterViolation { op: culprit, values, window_invocations: shown, failed_write: denied, window, .. } =
        violation;
    let ops = evidence.history.ops();
    let node = evidence.node_of(culprit);
    let name = key.to_json();
    let mut steps = Vec::new();
    let mut pairs: Vec<_> = shown.iter().map(|index| ClientOp::at_position(evidence.history, *index)).collect();
    let is = |end: Option<&Op>, op: &Op| end.is_some_and(|end| end.index == op.index);
    let denied = denied.as_ref().and_then(|op| evidence.operation(op.index)).filter(|denied| {
        // If a node rejected a write without contacting any other server, other nodes cannot have observed that write.
        let (own, during) = (evidence.node_of(denied.invocation), denied.span_us());
        let mut sent = evidence.server_messages().chain(evidence.journal.transfers()).filter(|it| &*it.src == own);
        own == node
            || evidence.is_truncated()
            || sent.any(|it| during.contains(&evidence.us(it.sent)) && it.has_arrived())
    });
    pairs.extend(denied);
    pairs.sort_by_key(|op| (is(op.completion, culprit), op.invocation.index));
    let mut what = String::new();
    let (mut stale, mut early, mut is_elsewhere) = (None, None, false);
    for &operation in &pairs {
        let ClientOp { invocation: begin, completion: end } = operation;
        let is_culprit = is(end, culprit);
        let suffix = match denied {
            Some(write) if write.invocation.index == begin.index => {
                ". It failed with a definite error, so it should have had no effect"
            }
            _ if is_culprit && violation.is_window_complete => ". No order of these operations allows this result",
            _ if is_culprit => ". No order of the operations on this key allows this result; only some are shown",
            _ => "",
        };
        steps.push(op_step(evidence, operation, suffix));
        steps.extend(network_fault(
            evidence,
            operation,
            denied.is_some_and(|write| write.invocation.index == begin.index),
        ));
        if is_culprit {
            what = describe_op(operation);
        }
        // The non-linearizable operation comes last, after the operations that it contradicts.
        let local_reply = || local_reply(evidence, operation).filter(|_| operation.has_succeeded());
        if begin.f == "read" {
            stale = local_reply().filter(|_| is_elsewhere).or(stale);
        } else {
            // A node that received the write or took part in it is not a lagging replica.
            let (writer, during) = (evidence.node_of(begin), operation.start_us()..=operation.last_entry().time_us());
            let is_involved =
                |it: &MessageRecord| (&*it.src, &*it.dest) == (node, writer) && during.contains(&evidence.us(it.sent));
            is_elsewhere |= writer != node && !operation.has_failed() && !evidence.server_messages().any(is_involved);
            // A node to which others forward their writes is the primary, so it need not wait for another node.
            let is_passed_on = |it: &MessageRecord| {
                &*it.dest == writer && it.header.msg_id.is_some() && it.kind().is_some_and(|it| it == "write")
            };
            early = local_reply().filter(|_| writer != node && !evidence.server_messages().any(is_passed_on)).or(early);
        }
    }
    let mut findings = calls::problems_during(evidence, calls, findings, &pairs);
    findings.retain(|finding| calls::names_key(&finding.key, &name));
    steps.extend(findings.iter().take(calls::MAX_FINDINGS).map(|finding| finding.step.clone()));
    steps
        .extend(not_shown(findings.len(), calls::MAX_FINDINGS, "suspicious service call").map(ExplanationStep::remark));
    let stale = stale.map(|answer| Hint::StaleReplica { answer });
    let early = early.map(|answer| Hint::UnconfirmedWrite { answer });
    let of_cas = |cas: &ClientOp<'_>| created(evidence, calls, &name, values, *cas).or_else(|| unchecked(evidence));
    let unchecked = pairs.last().filter(|culprit| culprit.name() == "cas").and_then(of_cas);
    let false_error = denied.and_then(|ClientOp { invocation: begin, completion: end }| {
        let (node, error) = (evidence.node_of(begin).to_owned(), error_of(end?)?);
        Some(Hint::FalseDefiniteError { node, f: begin.f.to_string(), error, op: end?.index })
    });
    let split = pairs.iter().rev().find_map(|cas| split(evidence, calls, &name, *cas));
    // With only five values, a failed write of the observed value is often nearby by chance, so its hint comes last.
    let hints = split
        .into_iter()
        .chain(unchecked)
        .chain(stale)
        .chain(early)
        .chain(calls::hints(&findings))
        .chain(false_error)
        .collect();
    let held: Vec<_> = values.iter().map(Value::to_json).collect();
    if !held.is_empty() {
        steps.push(StepFact::PossibleValues { key: name.clone(), values: held }.step());
    }
    let title = format!("on key {name}, a client of {node} {what} at {}", seconds(culprit.time_us()));
    // The checker's diagram is labeled by process. Relabel it by node to match the steps.
    let rows = shown.iter().map(|index| evidence.node_of(&ops[*index])).zip(&window[1..]);
    let listing = rows.filter_map(|(node, row)| {
        let (process, rest) = row.split_once(' ')?;
        Some(format!("{node:<4}{}", rest.replacen("  ", &" ".repeat(process.len() + 1), 1)))
    });
    Explanation { hints, listing: listing.collect(), ..Explanation::new(Topic::NotLinearizable, title, steps) }
}

/// Returns a hint if a node implemented a client's cas as a service read followed by an unconditional write.
fn split(evidence: &Evidence<'_>, calls: &[KvCall<'_>], key: &str, cas: ClientOp<'_>) -> Option<Hint> {
    let [Some(from), Some(to)] = effect(cas).map(|value| value.and_then(|it| it.to_json().parse::<Json>().ok())) else {
        return None;
    };
    let mut own = calls::during(evidence, calls, cas).into_iter().filter(|call| calls::names_key(&call.key, key));
    let read = own.find(|call| call.value.as_ref() == Some(&from))?;
    let write = own.find(|call| call.stored() == Some(&to)).filter(|call| matches!(call.action, CallKind::Write(_)))?;
    let (node, service, op) = (read.node.to_owned(), read.service.to_owned(), cas.completion?.index);
    let hint = Hint::CasAsReadAndWrite { node, service, op, read: read.request.id, write: write.request.id };
    let never_swaps =
        calls.iter().all(|it| it.key != read.key || matches!(it.action, CallKind::Read | CallKind::Write(_)));
    never_swaps.then_some(hint)
}

/// Returns a hint if a cas succeeded although the key's possible `values` show that the key did not exist.
fn created(
    evidence: &Evidence<'_>,
    calls: &[KvCall<'_>],
    key: &str,
    values: &[Value],
    cas: ClientOp<'_>,
) -> Option<Hint> {
    let creates = |call: &&KvCall<'_>| {
        call.stored().is_some()
            && calls::names_key(&call.key, key)
            && call.request.member("create_if_not_exists") == Some(true.into())
    };
    let call = calls::during(evidence, calls, cas).into_iter().find(creates).map(KvCall::to_service_call);
    (values == [Value::Nil]).then_some(Hint::CasCreatedKey { call })
}

/// Returns a hint if no cas ever failed its comparison.
fn unchecked(evidence: &Evidence<'_>) -> Option<Hint> {
    let ends = evidence.operations_named("cas").filter_map(|it| it.completion);
    let is_refused = |end: &&Op| end.kind == OpKind::Fail && error_of(end).is_none_or(|it| it != "key-does-not-exist");
    let (refused, others): (Vec<_>, Vec<_>) = ends.partition(is_refused);
    let accepted = others.iter().filter(|end| end.kind == OpKind::Ok).count();
    (refused.is_empty() && accepted >= MIN_CAS_SUCCESSES).then_some(Hint::CasNeverRefused { accepted })
}

/// Finds a network fault during a client's write: the first request from the node that was duplicated or, if the node
/// rejected the write, the first message to the node that did not arrive.
fn network_fault(evidence: &Evidence<'_>, operation: ClientOp<'_>, is_denied: bool) -> Option<ExplanationStep> {
    let ClientOp { invocation: begin, completion: end } = operation;
    let (node, during) = (evidence.node_of(begin), operation.start_us()..=end?.time_us());
    let mut all = evidence.server_messages().filter(|it| begin.f != "read" && during.contains(&evidence.us(it.sent)));
    let is_match = |it: &&MessageRecord| match it.arrivals().count() {
        0 => is_denied && &*it.dest == node,
        count => count > 1 && &*it.src == node && !it.header.is_reply(),
    };
    Some(message_step(evidence, all.find(is_match)?, ""))
}
