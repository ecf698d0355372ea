//! Explains non-linearizable registers. Shows the operations that prove the violation with their times and values, and
//! marks the operation that cannot be linearized.

use std::borrow::Cow;

use console::{Alignment, measure_text_width, pad_str};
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
use crate::words::{counted, duration, seconds};

/// This many cas operations are unlikely to all succeed by chance. Clients use five different values, so each
/// cas succeeds about one time in five.
const MIN_CAS_SUCCESSES: usize = 5;

/// Explains the violation for each key, and then the first key that vanished.
pub(super) fn explain_anomalies(evidence: &Evidence<'_>, report: &LinearizableReport) -> ExplainedAnomalies {
    let violations = report.keys.iter().filter_map(|register| match &register.outcome {
        KeyOutcome::Violation(violation) => Some((&register.key, violation)),
        KeyOutcome::Linearizable(_) | KeyOutcome::Undecided(_) => None,
    });
    let calls = calls::reconstruct(evidence);
    let problems = calls::find_problems(evidence, &calls);
    let mut explained = ExplainedAnomalies::explain_first(violations, |(key, violation)| {
        Some(RegisterCase::new(evidence, key, violation).explain(&calls, &problems))
    });

    // A vanished key does not affect Maelstrom's verdict, so it is not counted as decisive.
    if let Some(vanished) = report.vanished.first() {
        explained.explanations.extend(explain_vanished(evidence, vanished));
    }
    explained
}

/// Explains a vanished key by showing the last write before the key was first reported missing, and the
/// faults in between.
fn explain_vanished(evidence: &Evidence<'_>, Vanished { key, written, missing }: &Vanished) -> Option<Explanation> {
    let write = evidence.operation(*written)?;
    let first_miss = evidence.operation(*missing.first()?)?;
    let mut steps =
        vec![op_step(evidence, write, ""), op_step(evidence, first_miss, ". The reply said that the key had no value")];
    sockets::add_faults(evidence, &mut steps);
    let title = format!("key {} was missing after a client {}", key.to_json(), describe_op(write));
    Some(Explanation::new(Topic::Vanished, title, steps))
}

/// Returns an operation's argument or result, without the key.
fn payload(op: &Op) -> Value {
    nth_item(&op.value, 1).unwrap_or(Value::Nil)
}

fn nth_item(list: &Value, index: usize) -> Option<Value> {
    list.items()?.nth(index).map(Cow::into_owned)
}

fn is_of_key(op: &Op, key: &Value) -> bool {
    op.value.items().and_then(|mut items| items.next()).is_some_and(|it| *it == *key)
}

/// The values that an operation observes in a register and stores in it.
struct RegisterEffect {
    observed: Option<Value>,
    stored: Option<Value>,
}

impl RegisterEffect {
    fn new(operation: ClientOp<'_>) -> Self {
        let argument = payload(operation.invocation);
        match operation.name() {
            "read" => Self { observed: operation.success().map(payload), stored: None },
            "write" => Self { observed: None, stored: Some(argument) },
            // The argument of a cas is `[from, to]`.
            _ => Self { observed: nth_item(&argument, 0), stored: nth_item(&argument, 1) },
        }
    }
}

/// Describes an operation, such as `wrote 4`, `read 3` or `replaced 3 with 4`.
fn describe_op(operation: ClientOp<'_>) -> String {
    let argument = payload(operation.invocation);
    match (operation.name(), operation.success()) {
        ("read", Some(completion)) => format!("read {}", payload(completion).to_json()),
        ("read", None) => "tried to read".to_owned(),
        ("write", Some(_)) => format!("wrote {}", argument.to_json()),
        ("write", None) => format!("tried to write {}", argument.to_json()),
        // The only other operation is a cas.
        (_, success) => {
            let verb = if success.is_some() { "replaced" } else { "tried to replace" };
            let from_and_to: Vec<_> = argument.items().into_iter().flatten().map(|value| value.to_json()).collect();
            format!("{verb} {}", from_and_to.join(" with "))
        }
    }
}

/// Returns a step such as `A client of n1 wrote 4 (operation 57, invoked at 1.31 s, took 20 ms).`
fn op_step(evidence: &Evidence<'_>, operation: ClientOp<'_>, suffix: &str) -> ExplanationStep {
    let start_us = operation.start_us();
    let timing = match operation.completion {
        Some(completion) => {
            format!("invoked at {}, took {}", seconds(start_us), duration(completion.time_us() - start_us))
        }
        None => "still open at the end".to_owned(),
    };

    let node = evidence.node_of(operation.invocation);
    let action = describe_op(operation);
    let entry = operation.last_entry();
    let sentence = format!("A client of {node} {action} (operation {}, {timing}){suffix}.", entry.index);
    ExplanationStep::operation(entry, node, sentence)
}

/// Lists every operation that observed or stored a value in a register. Messages are not traced: clients write the same
/// few values repeatedly, so a message cannot be attributed to one write.
pub(super) fn explain_value(evidence: &Evidence<'_>, key: &Value, value: &Value) -> Option<Explanation> {
    let observes = |op: &ClientOp<'_>| RegisterEffect::new(*op).observed.as_ref() == Some(value);
    let stores = |op: &ClientOp<'_>| RegisterEffect::new(*op).stored.as_ref() == Some(value);
    let on_key = evidence.operations().filter(|op| is_of_key(op.invocation, key) && !op.has_failed());
    let uses: Vec<_> = on_key.filter(|op| observes(op) || stores(op)).collect();
    if uses.is_empty() {
        return None;
    }

    let writers = counted(uses.iter().copied().filter(stores).count(), "operation");
    let readers = uses.iter().copied().filter(observes).count();
    let title =
        format!("value {} in key {} was stored by {writers} and observed by {readers}", value.to_json(), key.to_json());
    let steps = uses.into_iter().map(|operation| op_step(evidence, operation, "")).collect();
    Some(Explanation::new(Topic::Journey, title, steps))
}

/// The operations that prove one violation. The *culprit* is the one that cannot be linearized.
struct RegisterCase<'e, 'a> {
    evidence: &'e Evidence<'a>,
    violation: &'e RegisterViolation,
    /// The key as JSON.
    key: String,
    culprit_node: &'a str,
    /// In the order of their invocations, except that the culprit follows the operations that it contradicts.
    operations: Vec<ClientOp<'a>>,
    /// A write that failed definitely, but would explain the culprit if it had taken effect.
    failed_write: Option<ClientOp<'a>>,
}

impl<'e, 'a> RegisterCase<'e, 'a> {
    /// Collects the operations that prove a violation. A failed write that would explain the violation is included
    /// only if the culprit's node may have learned of it.
    fn new(evidence: &'e Evidence<'a>, key: &Value, violation: &'e RegisterViolation) -> Self {
        let culprit_node = evidence.node_of(&violation.op);
        let failed_write = violation
            .failed_write
            .as_ref()
            .and_then(|completion| evidence.operation(completion.index))
            .filter(|write| may_have_reached(evidence, *write, culprit_node));

        let positions = violation.window_invocations.iter();
        let mut operations: Vec<_> = positions.map(|it| ClientOp::at_position(evidence.history, *it)).collect();
        operations.extend(failed_write);
        // The culprit goes last, after the operations that it contradicts.
        operations.sort_by_key(|op| (is_culprit(violation, *op), op.invocation.index));
        Self { evidence, violation, key: key.to_json(), culprit_node, operations, failed_write }
    }

    /// Shows the operations, the suspicious service calls during them, and the values that the key could have held.
    fn explain(&self, calls: &[KvCall<'_>], run_problems: &[CallProblem]) -> Explanation {
        let mut problems = calls::problems_during(self.evidence, calls, run_problems, &self.operations);
        problems.retain(|problem| calls::names_key(&problem.key, &self.key));

        let mut steps = self.operation_steps();
        steps.extend(calls::problem_steps(&problems));
        if !self.violation.values.is_empty() {
            let values = self.violation.values.iter().map(Value::to_json).collect();
            steps.push(StepFact::PossibleValues { key: self.key.clone(), values }.step());
        }

        Explanation {
            hints: self.hints(calls, &problems),
            listing: self.timeline(),
            ..Explanation::new(Topic::NotLinearizable, self.title(), steps)
        }
    }

    fn title(&self) -> String {
        let Self { key, culprit_node, violation, .. } = self;
        let culprit = self.operations.iter().copied().rfind(|op| is_culprit(violation, *op));
        let action = culprit.map_or_default(describe_op);
        format!("on key {key}, a client of {culprit_node} {action} at {}", seconds(violation.op.time_us()))
    }

    fn is_failed_write(&self, operation: ClientOp<'_>) -> bool {
        self.failed_write.is_some_and(|write| write.invocation.index == operation.invocation.index)
    }

    /// Returns a step for each operation, followed by the network fault that it met, if any.
    fn operation_steps(&self) -> Vec<ExplanationStep> {
        let mut steps = Vec::new();
        for &operation in &self.operations {
            steps.push(op_step(self.evidence, operation, self.verdict_suffix(operation)));
            if let Some(message) = self.network_fault(operation) {
                steps.push(message_step(self.evidence, message));
            }
        }
        steps
    }

    /// Returns the text that marks the step of the failed write or of the culprit. Other operations get none.
    fn verdict_suffix(&self, operation: ClientOp<'_>) -> &'static str {
        if self.is_failed_write(operation) {
            ". It failed with a definite error, so it should have had no effect"
        } else if !is_culprit(self.violation, operation) {
            ""
        } else if self.violation.is_window_complete {
            ". No order of these operations allows this result"
        } else {
            ". No order of the operations on this key allows this result; only some are shown"
        }
    }

    /// Finds a network fault during a client's write: the first request from the node that was duplicated or, if the
    /// node rejected the write, the first message to the node that did not arrive.
    fn network_fault(&self, operation: ClientOp<'_>) -> Option<&'a MessageRecord> {
        if operation.name() == "read" || operation.completion.is_none() {
            return None;
        }
        let evidence = self.evidence;
        let node = evidence.node_of(operation.invocation);
        let was_rejected = self.is_failed_write(operation);

        let mut meanwhile = evidence.server_messages().filter(|it| operation.span_us().contains(&evidence.us(it.sent)));
        meanwhile.find(|message| {
            let arrivals = message.arrivals().count();
            let is_duplicated_request = arrivals > 1 && &*message.src == node && !message.header.is_reply();
            let is_lost_input = arrivals == 0 && &*message.dest == node;
            is_duplicated_request || (was_rejected && is_lost_input)
        })
    }

    /// Returns the checker's timeline, labeled by node instead of by process in order to match the steps.
    fn timeline(&self) -> Vec<String> {
        let rows_after_caption = self.violation.window[1..].iter();
        let node_at = |position: &usize| self.evidence.node_of(&self.evidence.history.ops()[*position]);
        let nodes: Vec<_> = self.violation.window_invocations.iter().map(node_at).collect();
        let node_width = nodes.iter().map(|node| measure_text_width(node)).fold(MIN_NODE_WIDTH, usize::max);
        rows_after_caption.zip(nodes).filter_map(|(row, node)| relabel_row(row, node, node_width)).collect()
    }

    /// Returns the hints that apply, in the order in which they are shown.
    fn hints(&self, calls: &[KvCall<'_>], problems: &[CallProblem]) -> Vec<Hint> {
        let mut hints = Vec::new();
        hints.extend(self.operations.iter().rev().find_map(|op| self.cas_as_read_and_write(calls, *op)));
        hints.extend(self.wrongly_accepted_cas(calls));
        hints.extend(self.stale_replica());
        hints.extend(self.unconfirmed_write());
        hints.extend(calls::hints(problems));
        // Clients write only five values, so a matching failed write is often nearby by chance. Its hint comes last.
        hints.extend(self.false_definite_error());
        hints
    }

    /// If the culprit, which is the last operation, is a cas, returns a hint about why it was not refused.
    fn wrongly_accepted_cas(&self, calls: &[KvCall<'_>]) -> Option<Hint> {
        let culprit = *self.operations.last()?;
        if culprit.name() != "cas" {
            return None;
        }
        self.cas_created_key(calls, culprit).or_else(|| cas_never_refused(self.evidence))
    }

    /// Returns a hint if a read was answered locally after a write that bypassed the culprit's node.
    fn stale_replica(&self) -> Option<Hint> {
        let first_bypass = self.operations.iter().position(|op| self.is_write_elsewhere(*op))?;
        let later_reads = self.operations[first_bypass..].iter().filter(|op| op.name() == "read" && op.has_succeeded());
        let answer = later_reads.rev().find_map(|read| local_reply(self.evidence, *read))?;
        Some(Hint::StaleReplica { answer })
    }

    /// Returns whether an operation may have changed the register without the culprit's node taking part.
    fn is_write_elsewhere(&self, operation: ClientOp<'_>) -> bool {
        let evidence = self.evidence;
        let writer = evidence.node_of(operation.invocation);
        if operation.name() == "read" || operation.has_failed() || writer == self.culprit_node {
            return false;
        }

        // The culprit's node took part if it sent the writer anything during the operation.
        let span_us = operation.start_us()..=operation.last_entry().time_us();
        let mut to_writer =
            evidence.server_messages().filter(|it| &*it.src == self.culprit_node && &*it.dest == writer);
        !to_writer.any(|it| span_us.contains(&evidence.us(it.sent)))
    }

    /// Returns a hint if a node other than the culprit's acknowledged a write without waiting for another server.
    fn unconfirmed_write(&self) -> Option<Hint> {
        for &write in self.operations.iter().rev().filter(|op| op.name() != "read" && op.has_succeeded()) {
            let writer = self.evidence.node_of(write.invocation);
            // A primary need not wait for another node.
            if writer != self.culprit_node
                && let Some(answer) = local_reply(self.evidence, write)
                && !is_primary(self.evidence, writer)
            {
                return Some(Hint::UnconfirmedWrite { answer });
            }
        }
        None
    }

    fn false_definite_error(&self) -> Option<Hint> {
        let write = self.failed_write?;
        let completion = write.completion?;
        Some(Hint::FalseDefiniteError {
            node: self.evidence.node_of(write.invocation).to_owned(),
            f: write.name().to_owned(),
            error: error_of(completion)?,
            op: completion.index,
        })
    }

    /// Returns a hint if a node implemented a client's cas as a service read followed by an unconditional write.
    fn cas_as_read_and_write(&self, calls: &[KvCall<'_>], cas: ClientOp<'_>) -> Option<Hint> {
        let (read, write) = self.read_and_write_of(calls, cas)?;
        let is_unconditional = matches!(write.action, CallKind::Write(_));
        // Any cas on this key, successful or not, shows that the program does use the service's cas.
        let is_key_ever_swapped =
            calls.iter().any(|it| it.key == read.key && !matches!(it.action, CallKind::Read | CallKind::Write(_)));
        if !is_unconditional || is_key_ever_swapped {
            return None;
        }

        Some(Hint::CasAsReadAndWrite {
            node: read.node.to_owned(),
            service: read.service.to_owned(),
            op: cas.completion?.index,
            read: read.request.id,
            write: write.request.id,
        })
    }

    /// Finds the service call that read the value which a client's cas expected, and a later one that stored its new
    /// value. Returns `None` for reads and writes, which lack one of these values.
    fn read_and_write_of<'c>(
        &self,
        calls: &'c [KvCall<'c>],
        cas: ClientOp<'_>,
    ) -> Option<(&'c KvCall<'c>, &'c KvCall<'c>)> {
        let RegisterEffect { observed, stored } = RegisterEffect::new(cas);
        let from: Json = observed?.to_json().parse().ok()?;
        let to: Json = stored?.to_json().parse().ok()?;

        // Both searches use one iterator, so the write follows the read.
        let mut key_calls =
            calls::during(self.evidence, calls, cas).into_iter().filter(|call| calls::names_key(&call.key, &self.key));
        let read = key_calls.find(|call| call.value.as_ref() == Some(&from))?;
        let write = key_calls.find(|call| call.stored() == Some(&to))?;
        Some((read, write))
    }

    /// Returns a hint if the key cannot have existed when a cas succeeded.
    fn cas_created_key(&self, calls: &[KvCall<'_>], cas: ClientOp<'_>) -> Option<Hint> {
        if self.violation.values != [Value::Nil] {
            return None;
        }
        let creation = calls::during(self.evidence, calls, cas).into_iter().find(|call| {
            call.stored().is_some()
                && calls::names_key(&call.key, &self.key)
                && call.request.member("create_if_not_exists") == Some(true.into())
        });
        Some(Hint::CasCreatedKey { call: creation.map(KvCall::to_service_call) })
    }
}

fn is_culprit(violation: &RegisterViolation, operation: ClientOp<'_>) -> bool {
    operation.completion.is_some_and(|completion| completion.index == violation.op.index)
}

/// The minimum width of the nodes' names in a timeline, in columns.
const MIN_NODE_WIDTH: usize = 3;

/// Replaces the process in a row of the checker's timeline with `node`, padded to `node_width` columns. A row has the
/// form `PROCESS CALL  BAR`, with at least two spaces before the bar. Returns `None` if the row has no process.
fn relabel_row(row: &str, node: &str, node_width: usize) -> Option<String> {
    const MIN_GAP: &str = "  ";

    let (process, call_and_bar) = row.split_once(' ')?;
    // Process numbers differ in width. The gap takes up the removed number and its space, so the bars stay aligned.
    let gap = " ".repeat(process.len() + 1);
    let realigned = call_and_bar.replacen(MIN_GAP, &gap, 1);
    Some(format!("{} {realigned}", pad_str(node, node_width, Alignment::Left, None)))
}

/// Returns whether `node` may have learned of a write. It cannot have if the write's node contacted no other server.
fn may_have_reached(evidence: &Evidence<'_>, write: ClientOp<'_>, node: &str) -> bool {
    let writer = evidence.node_of(write.invocation);
    // A truncated journal may lack the contact.
    if writer == node || evidence.is_truncated() {
        return true;
    }
    let mut sent = evidence.server_messages().chain(evidence.journal.transfers()).filter(|it| &*it.src == writer);
    sent.any(|it| write.span_us().contains(&evidence.us(it.sent)) && it.has_arrived())
}

/// Returns whether other servers forward their writes to a node.
fn is_primary(evidence: &Evidence<'_>, node: &str) -> bool {
    let mut calls = evidence.server_messages().filter(|it| &*it.dest == node && it.header.msg_id.is_some());
    calls.any(|call| call.kind().as_deref() == Some("write"))
}

/// Returns a hint if no cas ever failed its comparison, and too many succeeded for that to be chance.
fn cas_never_refused(evidence: &Evidence<'_>) -> Option<Hint> {
    // A cas on a missing key fails before it compares anything.
    let is_refusal = |end: &Op| end.kind == OpKind::Fail && error_of(end).as_deref() != Some("key-does-not-exist");
    if evidence.operations_named("cas").filter_map(|cas| cas.completion).any(is_refusal) {
        return None;
    }
    let accepted = evidence.operations_named("cas").filter(|cas| cas.has_succeeded()).count();
    if accepted >= MIN_CAS_SUCCESSES { Some(Hint::CasNeverRefused { accepted }) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_padded_to_the_columns_that_a_terminal_shows() {
        let rows = ["n0", "北京"].map(|node| relabel_row("0 write 1  ├─┤", node, 4).expect("a row with a process"));
        assert_eq!(rows, ["n0   write 1  ├─┤", "北京 write 1  ├─┤"]);
    }
}
