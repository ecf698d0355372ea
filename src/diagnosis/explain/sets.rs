//! Explains anomalies in the grow-only set workloads, broadcast and g-set.

use gossip_gloomers_checker::check::AnomalyKind;
use gossip_gloomers_checker::check::set_full::{self, SetAnomaly, SetCase, SetReport};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::Op;
use gossip_gloomers_simulator::judge::AnomalyRow;
use gossip_gloomers_simulator::network::Fate;

use crate::evidence::bodies::TracedItem;
use crate::evidence::times::ns_to_us;
use crate::evidence::{ClientOp, Evidence, LastRead, OpTime as _};
use crate::excerpt::{Focus, excerpt};
use crate::explain::journey::TracedValue;
use crate::explain::operations::{added_items, read_includes};
use crate::explain::{
    Claim, ExplainedAnomalies, Explanation, ExplanationStep, MAX_EXPLAINED, MessageFrom, StepFact, Topic, losses,
    outcome_step,
};
use crate::words::{duration, list, seconds, singular_or_plural, times, unquoted};

/// The maximum number of undelivered messages listed when a value cannot be traced.
const MAX_FAILED: usize = 5;

/// The maximum number of characters quoted from the result of a read.
const MAX_READ: usize = 100;

/// An anomaly that only the extended checks report, or `None` for a lost value.
type StrictAnomaly<'r> = Option<(SetAnomaly, &'r SetCase)>;

/// Returns every value that has an anomaly. Lost values come first, because only they affect Maelstrom's verdict.
fn wrong(report: &SetReport) -> Vec<(&Value, StrictAnomaly<'_>)> {
    let mut extended: Vec<_> = report.extended.iter().collect();
    extended.sort_by_key(|violation| {
        let is_warning = !AnomalyRow::of(AnomalyKind::Set(violation.anomaly)).misses_challenge();
        (is_warning, violation.anomaly != SetAnomaly::Missing)
    });
    let cases = extended.into_iter().flat_map(|all| all.cases.iter().map(|it| (&it.value, Some((all.anomaly, it)))));
    report.lost.iter().map(|value| (value, None)).chain(cases).collect()
}

pub(super) fn explain_anomalies(evidence: &Evidence<'_>, report: &SetReport) -> ExplainedAnomalies {
    let wrong = wrong(report);
    let values: Vec<_> = wrong.iter().take(MAX_EXPLAINED).map(|(value, _)| (*value).clone()).collect();
    let mut subjects = trace_elements(evidence, &values).into_iter();
    let explain = |(value, how)| Some(SetElement { evidence, value, subject: &subjects.next()? }.explain(how));
    let mut cases = ExplainedAnomalies {
        decisive: report.lost.len().min(MAX_EXPLAINED),
        ..ExplainedAnomalies::explain_first(wrong, explain)
    };
    // Show explanations with hints first, unless they make up less than a quarter of their group and are thus atypical.
    let (lost, others) = cases.explanations.split_at_mut(cases.decisive);
    let is_usual = |some: &&mut [Explanation]| 4 * some.iter().filter(|it| !it.hints.is_empty()).count() >= some.len();
    for some in [lost, others].into_iter().filter(is_usual) {
        some.sort_by_key(|it| it.hints.is_empty());
    }
    cases
}

/// Traces each of the values through the cluster.
pub(super) fn trace_elements<'e>(evidence: &'e Evidence<'_>, values: &[Value]) -> Vec<TracedValue<'e>> {
    let wanted: Vec<_> = values.iter().map(TracedItem::unkeyed).collect();
    let adds = |value: &Value| {
        evidence
            .operations()
            .filter(|it| it.invocation.value == *value && !added_items(it.invocation).is_empty())
            .collect()
    };
    let adds: Vec<Vec<_>> = values.iter().map(adds).collect();
    TracedValue::trace_all(evidence, added_items, &wanted, &adds)
}

/// Explains a value's anomaly, if it has one, and its path from the first request to the reads. Returns an empty list
/// if no client added the value.
pub(super) fn explain_value(evidence: &Evidence<'_>, value: &Value) -> Vec<Explanation> {
    let subjects = trace_elements(evidence, std::slice::from_ref(value));
    let Some(subject) = subjects.first().filter(|subject| !subject.adds.is_empty()) else { return Vec::new() };
    let element = SetElement { evidence, value, subject };
    let report = set_full::check(evidence.history).map(|report| report.without_invented(&evidence.scenario_values()));
    let wrong = report.iter().flat_map(wrong).find(|(other, _)| *other == value).map(|(_, how)| element.explain(how));
    wrong.into_iter().chain([element.explain_path()]).collect()
}

/// Returns an element of the read that differs from `value` only in its JSON type, such as `"4"` instead of `4`.
fn with_other_json_type(read: &Op, value: &Value) -> Option<String> {
    let wanted = unquoted(value);
    read.value.items()?.find(|item| **item != *value && unquoted(item) == wanted).map(|item| item.to_json())
}

/// A set element and the evidence about it.
struct SetElement<'e, 'a> {
    evidence: &'e Evidence<'a>,
    value: &'e Value,
    subject: &'e TracedValue<'e>,
}

impl SetElement<'_, '_> {
    fn name(&self) -> String {
        self.value.to_json()
    }

    fn explain(&self, how: StrictAnomaly<'_>) -> Explanation {
        match how {
            None => self.missing("lost"),
            Some((SetAnomaly::Missing, _)) => self.missing(SetAnomaly::Missing.name()),
            Some((anomaly, case)) => self.explain_unexpected(anomaly, case),
        }
    }

    fn lacks(&self, read: &Op) -> bool {
        let is_later = self.subject.adds.iter().any(|it| it.invocation.time < read.time);
        is_later && !read_includes(read, self.value)
    }

    /// Explains why the value is missing from the last reads of some nodes.
    fn missing(&self, anomaly: &'static str) -> Explanation {
        let evidence = self.evidence;
        let name = self.name();
        let mut lacking: Vec<_> = evidence.last_reads().into_iter().filter(|last| self.lacks(last.read)).collect();
        let reads = singular_or_plural(lacking.len(), "read", "reads");
        let nodes = list(lacking.iter().map(|last| last.node));
        let reads =
            if lacking.is_empty() { "read that started last".to_owned() } else { format!("last {reads} on {nodes}") };
        let mut steps = Vec::new();
        let title = match (self.subject.acknowledgment(), self.subject.adds.first()) {
            (Some(end), _) => {
                steps.push(ExplanationStep::from_op(evidence, end, |node| format!("{node} acknowledged value {name}")));
                format!("value {name} was acknowledged but is missing from the {reads}")
            }
            (None, Some(ClientOp { invocation: add, .. })) => {
                steps.push(outcome_step(evidence.node_of(add), add, &name));
                format!("value {name} was seen by a read but is missing from the {reads}")
            }
            (None, None) => format!("value {name} is missing from the {reads}"),
        };
        // Start with the earliest node that received the value and lost it, because other nodes may have relied on that
        // node.
        let origin = self.subject.acknowledgment().map(|end| evidence.node_of(end));
        let given = |node: &str, read: &Op| {
            self.subject
                .journey
                .first_receipt(node)
                .map(|receipt| evidence.us(receipt.time))
                .filter(|us| *us < read.time_us())
        };
        lacking.sort_by_key(|LastRead { node, read }| (Some(*node) != origin, given(node, read).unwrap_or(i64::MAX)));
        let Some(LastRead { node, read }) = lacking.first().copied() else {
            return Explanation { value: Some(name), ..Explanation::new(Topic::Anomaly(anomaly), title, steps) };
        };
        let until = read.time_us();
        let begun = evidence.operation(read.index).map_or(until, ClientOp::start_us);
        let mut hints = Vec::new();
        let has_traffic = evidence.has_server_messages();
        if let Some(returned) = with_other_json_type(read, self.value) {
            steps
                .push(StepFact::WrongJsonType { node: node.to_owned(), returned, value: name.clone() }.step().on(node));
        } else if self.subject.journey.first_receipt(node).is_some_and(|receipt| evidence.us(receipt.time) < begun) {
            let journey = &self.subject.journey;
            hints.extend(
                losses::replaced(evidence, journey, self.value, node)
                    .or_else(|| losses::in_batch(evidence, journey, self.value, read))
                    .or_else(|| losses::never_returned(evidence, journey, self.value, read)),
            );
            steps.extend(self.subject.journey.explain_forgotten(evidence, node, "the value", until));
        } else if !self.subject.is_traceable && has_traffic {
            steps.extend(self.summarize_traffic(node, until));
        } else {
            let why = self.subject.journey.explain_missing(evidence, node, "the value", until);
            hints.extend(losses::failed_delivery_hint(evidence, node, &self.subject.journey.carriers, &why));
            hints.extend(losses::not_forwarded(evidence, &self.subject.journey, origin));
            steps.extend(why);
            steps.extend(self.subject.journey.unknown_source(evidence));
        }
        let which = |read: &Op| if read.is_final() { "final read" } else { "last read" };
        let sentence = format!("{node}'s {} does not include the value (operation {}).", which(read), read.index);
        steps.push(ExplanationStep::new(Claim::Lacks, sentence).at(until).on(node).by(read));
        for LastRead { node, read } in lacking.iter().skip(1).take(2) {
            let sentence = format!("{node}'s {} does not include it either (operation {}).", which(read), read.index);
            steps.push(ExplanationStep::new(Claim::Lacks, sentence).at(read.time_us()).on(node).by(read));
        }
        hints.extend(losses::early_reply(evidence, self.subject));
        if evidence.setting.has_ended_early() {
            hints.retain(|hint| !hint.needs_whole_run());
        }
        Explanation { value: Some(name), hints, ..Explanation::new(Topic::Anomaly(anomaly), title, steps) }
    }

    /// Summarizes the traffic to a node, for programs whose messages contain no recognizable values.
    fn summarize_traffic(&self, node: &str, until: i64) -> Vec<ExplanationStep> {
        let evidence = self.evidence;
        if evidence.is_truncated() {
            return vec![StepFact::JournalIncomplete.step()];
        }
        let from = self.subject.acknowledgment().map_or(0, Op::time_us);
        let to_node = evidence.server_messages().filter(|record| &*record.dest == node);
        let later: Vec<_> = to_node.filter(|record| (from..=until).contains(&evidence.us(record.sent))).collect();
        let delivered = later.iter().filter(|record| record.has_arrived()).count();
        let ended = |fate: Fate| later.iter().filter(move |record| record.fates.iter().any(|(_, end)| *end == fate));
        let (refused, lost) = (ended(Fate::Partitioned).count(), ended(Fate::Lost).count());
        let failed = later.iter().filter(|record| !record.has_arrived()).map(|record| record.id);
        let failed: Vec<_> = failed.take(MAX_FAILED).collect();
        let deliveries = StepFact::Deliveries {
            node: node.to_owned(),
            since_us: from,
            count: later.len(),
            arrived: delivered,
            refused,
            lost,
            failed: failed.clone(),
        };
        vec![StepFact::LossNotTraceable.step(), deliveries.step().with(failed)]
    }

    /// Explains a value that a read should not contain, or should contain only once.
    fn explain_unexpected(&self, anomaly: SetAnomaly, case: &SetCase) -> Explanation {
        let evidence = self.evidence;
        let name = self.name();
        let index = case.read_index;
        let read = evidence.history_entry(index);
        let node = read.map_or("?", |read| evidence.node_of(read));
        let title = match anomaly {
            SetAnomaly::Duplicated => format!("value {name} appears {} in a read on {node}", times(case.times)),
            SetAnomaly::Failed => format!("a read on {node} returned {name}, although adding it had failed"),
            SetAnomaly::Invented | SetAnomaly::Missing => {
                format!("a read on {node} returned {name}, which no client had tried to add")
            }
        };
        let mut steps = Vec::new();
        for add in self.subject.adds.iter().take(3) {
            let op = add.last_entry();
            steps.push(outcome_step(evidence.node_of(op), op, &name));
        }
        let delivered = self.subject.journey.carriers.iter().filter(|record| &*record.dest == node);
        let until = read.map_or(i64::MAX, Op::time_us);
        let delivered: Vec<_> = delivered.filter(|it| it.arrivals().any(|at| evidence.us(at) <= until)).collect();
        if anomaly == SetAnomaly::Duplicated && !delivered.is_empty() {
            let from = delivered.iter().map(|it| MessageFrom { node: it.src.to_string(), message: it.id }).collect();
            let step = StepFact::Received { node: node.to_owned(), from }.step();
            steps.push(step.on(node).with(delivered.iter().map(|record| record.id)));
        }
        if let Some(read) = read {
            let sentence = format!(
                "{node}'s read returned {} (operation {index}).",
                excerpt(&read.value.to_json(), MAX_READ, &[Focus::item(None, Some(self.value))])
            );
            steps.push(ExplanationStep::new(Claim::Has, sentence).at(read.time_us()).on(node).by(read));
        }
        Explanation { value: Some(name), ..Explanation::new(Topic::Anomaly(anomaly.name()), title, steps) }
    }

    /// Explains how the value reached each node, and which read was the last to miss it.
    fn explain_path(&self) -> Explanation {
        let evidence = self.evidence;
        let mut explanation = self.subject.explain_path(evidence, &self.name());
        let Some(known) = self.subject.acknowledgment().map(|end| end.time) else {
            explanation.steps.push(StepFact::NeverAcknowledged.step());
            return explanation;
        };
        let reads = evidence.operations().filter_map(|op| Some((op.invocation, op.success()?)));
        let reads = reads.filter(|(begin, end)| end.f == "read" && begin.time > known);
        let last = reads.filter(|(_, end)| !read_includes(end, self.value)).last();
        explanation.steps.push(match last {
            Some((begin, end)) => {
                let (node, us) = (evidence.node_of(end), begin.time_us());
                let sentence = format!(
                    "The last read without the value completed on {node} (operation {}). It started at {}, {} after \
                     the acknowledgment.",
                    end.index,
                    seconds(us),
                    duration(us - ns_to_us(known))
                );
                ExplanationStep::new(Claim::Lacks, sentence).at(end.time_us()).on(node).by(end)
            }
            None => StepFact::InEveryRead.step(),
        });
        explanation
    }
}
