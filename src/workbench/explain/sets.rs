//! Explains what is wrong with a growing set: broadcast and g-set.

use crate::check::set_full::{self, SetAnomaly, SetCase, SetReport};
use crate::edn::Value;
use crate::explain::bodies::Item;
use crate::explain::evidence::Evidence;
use crate::explain::journey::Subject;
use crate::explain::words::{duration, list, seconds, times};
use crate::explain::{
    Cases, Claim, Explanation, MAX_EXPLAINED, MessageFrom, Remark, Step, Topic, acknowledged, losses,
};
use crate::history::{Op, OpKind};
use crate::network::Fate;

/// The maximum number of messages that are named where only their number matters.
const MAX_FAILED: usize = 5;

/// What is wrong with a value that is not lost.
type Extended<'r> = Option<(SetAnomaly, &'r SetCase)>;

/// All values with which something is wrong, the lost ones first: only these count for Maelstrom.
fn wrong(report: &SetReport) -> Vec<(&Value, Extended<'_>)> {
    let mut extended: Vec<_> = report.extended.iter().collect();
    extended.sort_by_key(|violation| violation.anomaly != SetAnomaly::Missing);
    let cases = extended.into_iter().flat_map(|all| all.cases.iter().map(|it| (&it.value, Some((all.anomaly, it)))));
    report.lost.iter().map(|value| (value, None)).chain(cases).collect()
}

pub(super) fn cases(evidence: &Evidence<'_>, report: &SetReport) -> Cases {
    let wrong = wrong(report);
    let values: Vec<_> = wrong.iter().take(MAX_EXPLAINED).map(|(value, _)| (*value).clone()).collect();
    let mut subjects = subjects(evidence, &values).into_iter();
    let explain = |(value, how)| Some(Element { evidence, value, subject: &subjects.next()? }.explain(how));
    let zero = losses::only_zero(evidence, &values);
    let mut cases = Cases { decisive: report.lost.len().min(MAX_EXPLAINED), ..Cases::first(wrong, explain) };
    losses::drop_chance(&mut cases.explanations);
    if let Some(only) = cases.explanations.first_mut().filter(|_| zero.is_some()) {
        only.hints = zero.into_iter().collect();
    }
    // Those with a hint come first, unless they are the exception.
    let (lost, others) = cases.explanations.split_at_mut(cases.decisive);
    let is_usual = |some: &&mut [Explanation]| 4 * some.iter().filter(|it| !it.hints.is_empty()).count() >= some.len();
    for some in [lost, others].into_iter().filter(is_usual) {
        some.sort_by_key(|it| it.hints.is_empty());
    }
    cases
}

/// The items that an operation sends.
pub(super) fn items(op: &Op) -> Vec<Item> {
    if matches!(&*op.f, "add" | "broadcast") { vec![Item::of(&op.value)] } else { Vec::new() }
}

/// The journeys of some values.
pub(super) fn subjects<'e>(evidence: &'e Evidence<'_>, values: &[Value]) -> Vec<Subject<'e>> {
    let wanted: Vec<_> = values.iter().map(Item::of).collect();
    let adds = |value: &Value| {
        evidence.history.pairs().filter(|(add, _)| !items(add).is_empty() && add.value == *value).collect()
    };
    let adds: Vec<Vec<_>> = values.iter().map(adds).collect();
    Subject::of(evidence, items, &wanted, &adds)
}

/// What is wrong with a value, if anything is, and how it travelled from its first request to the reads that have it;
/// nothing if nobody added it.
pub(super) fn journey(evidence: &Evidence<'_>, value: &Value) -> Vec<Explanation> {
    let subjects = subjects(evidence, std::slice::from_ref(value));
    let Some(subject) = subjects.first().filter(|subject| !subject.adds.is_empty()) else { return Vec::new() };
    let element = Element { evidence, value, subject };
    let report = set_full::check(evidence.history).map(|report| report.without_invented(&evidence.scenario_values()));
    let wrong = report.iter().flat_map(wrong).find(|(other, _)| *other == value).map(|(_, how)| element.explain(how));
    let mut explanations: Vec<_> = wrong.into_iter().chain([element.travelled()]).collect();
    losses::drop_chance(&mut explanations);
    explanations
}

pub(super) fn has(read: &Op, value: &Value) -> bool {
    match (&read.value, value) {
        (Value::Ints(ints), Value::Int(wanted)) => ints.iter().any(|int| int == *wanted),
        (list, _) => list.items().is_some_and(|mut items| items.any(|item| *item == *value)),
    }
}

/// What a read has instead of a value: its text as a string, or the value that a string is the text of.
fn resembling(read: &Op, value: &Value) -> Option<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_json(), str::to_owned);
    let wanted = text(value);
    read.value.items()?.find(|item| **item != *value && text(item) == wanted).map(|item| item.to_json())
}

/// A value, and all that is known of it.
struct Element<'e, 'a> {
    evidence: &'e Evidence<'a>,
    value: &'e Value,
    subject: &'e Subject<'e>,
}

impl Element<'_, '_> {
    fn name(&self) -> String {
        self.value.to_json()
    }

    fn explain(&self, how: Extended<'_>) -> Explanation {
        match how {
            None => self.missing("lost"),
            Some((SetAnomaly::Missing, _)) => self.missing(SetAnomaly::Missing.name()),
            Some((anomaly, case)) => self.unwanted(anomaly, case),
        }
    }

    fn lacks(&self, read: &Op) -> bool {
        let is_later = self.subject.adds.iter().any(|(add, _)| add.time < read.time);
        is_later && !has(read, self.value)
    }

    /// Why the last reads of some nodes lack it.
    fn missing(&self, anomaly: &'static str) -> Explanation {
        let evidence = self.evidence;
        let name = self.name();
        let mut lacking: Vec<_> = evidence.last_reads().into_iter().filter(|(_, read)| self.lacks(read)).collect();
        let (reads, lack) = if lacking.len() == 1 { ("read", "lacks") } else { ("reads", "lack") };
        let reads = format!("last {reads} of {}", list(lacking.iter().map(|(node, _)| *node)));
        let mut steps = Vec::new();
        let title = match (self.subject.acknowledgement(), self.subject.adds.first()) {
            (Some(end), _) => {
                steps.push(Step::of_op(evidence, end, |node, at| {
                    format!("Value {name} was acknowledged by {node} at {at}")
                }));
                format!("{name} was acknowledged, but the {reads} {lack} it")
            }
            (None, Some((add, _))) => {
                steps.push(acknowledged(evidence.node_of(add), add, &name));
                format!("{name} was read, but the {reads} {lack} it")
            }
            (None, None) => format!("{name} is missing from the {reads}"),
        };
        // The first node that was given it and lacks it comes before those that it should have told.
        let origin = self.subject.acknowledgement().map(|end| evidence.node_of(end));
        let given = |node: &str, read: &Op| {
            self.subject.journey.had(node).map(|(at, _)| evidence.us(at)).filter(|us| *us < read.time / 1_000)
        };
        lacking.sort_by_key(|(node, read)| (Some(*node) != origin, given(node, read).unwrap_or(i64::MAX)));
        let Some((node, read)) = lacking.first().copied() else {
            return Explanation { value: Some(name), ..Explanation::new(Topic::Anomaly(anomaly), title, steps) };
        };
        let until = read.time / 1_000;
        let begun = evidence.pair(read.index).map_or(until, |(begin, _)| begin.time / 1_000);
        let mut hints = Vec::new();
        let has_traffic = evidence.server_messages().next().is_some();
        if let Some(returned) = resembling(read, self.value) {
            steps.push(Remark::WrongJsonType { node: node.to_owned(), returned, value: name.clone() }.step().on(node));
        } else if self.subject.journey.had(node).is_some_and(|(at, _)| evidence.us(at) < begun) {
            let journey = &self.subject.journey;
            hints.extend(
                losses::replaced(evidence, journey, self.value, node)
                    .or_else(|| losses::ignored(evidence, journey, read))
                    .or_else(|| losses::in_batch(evidence, journey, self.value, read)),
            );
            steps.extend(self.subject.journey.why_forgotten(evidence, node, "it", until));
        } else if !self.subject.is_shown && has_traffic {
            steps.extend(self.unseen(node, until));
        } else {
            let why = self.subject.journey.why_without(evidence, node, "it", until);
            hints.extend(losses::in_vain(evidence, node, &self.subject.journey.carriers, &why));
            hints.extend(losses::passed_over(evidence, &self.subject.journey, origin));
            if hints.is_empty() {
                hints.extend(losses::untold(evidence, &self.subject.journey, origin));
            }
            steps.extend(why);
            steps.extend(self.subject.journey.hidden_ways(evidence));
        }
        let which = if read.is_final() { "final read" } else { "last read" };
        let sentence = format!("{node}'s {which} at {} lacks it (operation {}).", seconds(until), read.index);
        steps.push(Step::of(Claim::Lacks, sentence).at(until).on(node).by(read));
        for (node, read) in lacking.iter().skip(1).take(2) {
            let at = seconds(read.time / 1_000);
            let sentence = format!("{node}'s {which} at {at} lacks it, too (operation {}).", read.index);
            steps.push(Step::of(Claim::Lacks, sentence).at(read.time / 1_000).on(node).by(read));
        }
        hints.extend(losses::early_reply(evidence, self.subject));
        Explanation { value: Some(name), hints, ..Explanation::new(Topic::Anomaly(anomaly), title, steps) }
    }

    /// What can be said of messages that do not show values.
    fn unseen(&self, node: &str, until: i64) -> Vec<Step> {
        let evidence = self.evidence;
        if evidence.kept_until().is_some() {
            return vec![Remark::JournalIncomplete.step()];
        }
        let from = self.subject.acknowledgement().map_or(0, |end| end.time / 1_000);
        let to_node = evidence.server_messages().filter(|passage| &*passage.dest == node);
        let later: Vec<_> = to_node.filter(|passage| (from..=until).contains(&evidence.us(passage.sent))).collect();
        let delivered = later.iter().filter(|passage| passage.has_arrived()).count();
        let ended = |fate: Fate| later.iter().filter(move |passage| passage.fates.iter().any(|(_, end)| *end == fate));
        let (refused, lost) = (ended(Fate::Refused).count(), ended(Fate::Lost).count());
        let failed = later.iter().filter(|passage| !passage.has_arrived()).map(|passage| passage.id);
        let failed: Vec<_> = failed.take(MAX_FAILED).collect();
        let deliveries = Remark::Deliveries {
            node: node.to_owned(),
            since_us: from,
            count: later.len(),
            arrived: delivered,
            refused,
            lost,
            failed: failed.clone(),
        };
        vec![Remark::LossNotTraceable.step(), deliveries.step().with(failed)]
    }

    /// A value that a read should not have, or not so often.
    fn unwanted(&self, anomaly: SetAnomaly, case: &SetCase) -> Explanation {
        let evidence = self.evidence;
        let (name, (_, index)) = (self.name(), case.read);
        let read = evidence.history.ops().iter().find(|op| op.index == index);
        let node = read.map_or("?", |read| evidence.node_of(read));
        let title = match anomaly {
            SetAnomaly::Duplicated => format!("a read of {node} returned {name} {}", times(case.times)),
            SetAnomaly::Failed => format!("a read of {node} returned {name}, whose add had failed"),
            SetAnomaly::Invented | SetAnomaly::Missing => {
                format!("a read of {node} returned {name}, which nobody had begun to add")
            }
        };
        let mut steps = Vec::new();
        for (add, end) in self.subject.adds.iter().take(3) {
            let op = end.unwrap_or(add);
            steps.push(acknowledged(evidence.node_of(op), op, &name));
        }
        let brought = self.subject.journey.carriers.iter().filter(|passage| &*passage.dest == node);
        let brought: Vec<_> = brought.filter(|passage| passage.has_arrived()).collect();
        if anomaly == SetAnomaly::Duplicated && !brought.is_empty() {
            let from = brought.iter().map(|it| MessageFrom { node: it.src.to_string(), message: it.id }).collect();
            let step = Remark::Received { node: node.to_owned(), from }.step();
            steps.push(step.on(node).with(brought.iter().map(|passage| passage.id)));
        }
        if let Some(read) = read {
            let at = seconds(read.time / 1_000);
            let sentence = format!("{node}'s read at {at} has it (operation {index}).");
            steps.push(Step::of(Claim::Has, sentence).at(read.time / 1_000).on(node).by(read));
        }
        Explanation { value: Some(name), ..Explanation::new(Topic::Anomaly(anomaly.name()), title, steps) }
    }

    /// How the value reached every node, and which read was the last to lack it.
    fn travelled(&self) -> Explanation {
        let evidence = self.evidence;
        let mut explanation = self.subject.travelled(evidence, &self.name());
        let Some(known) = self.subject.acknowledgement().map(|end| end.time) else {
            explanation.steps.push(Remark::NeverAcknowledged.step());
            return explanation;
        };
        let reads = evidence.history.pairs().filter_map(|(begin, end)| Some((begin, end?)));
        let reads = reads.filter(|(begin, end)| end.f == "read" && end.kind == OpKind::Ok && begin.time > known);
        let last = reads.filter(|(_, end)| !has(end, self.value)).last();
        explanation.steps.push(match last {
            Some((begin, end)) => {
                let (node, us) = (evidence.node_of(end), begin.time / 1_000);
                let sentence = format!(
                    "The last read that lacks it began at {} on {node}, {} after it was acknowledged (operation {}).",
                    seconds(us),
                    duration(us - known / 1_000),
                    end.index
                );
                Step::of(Claim::Lacks, sentence).at(end.time / 1_000).on(node).by(end)
            }
            None => Remark::InEveryRead.step(),
        });
        explanation
    }
}
