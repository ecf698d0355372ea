//! Judges a stored history for `gloomers check`.
//!
//! The verdict differs from Maelstrom's in three ways:
//!
//! - If the checker had nothing to check, the verdict is unknown.
//! - A read that contradicts the requested property makes the history invalid, even if Maelstrom does not check that
//!   property.
//! - The user can turn off the rule that every kind of operation must succeed at least once.
//!
//! The history of a test with client programs is judged by the rules of that test instead.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use gossip_gloomers_checker::check::kafka::commits;
use gossip_gloomers_checker::check::linearizable::LinearizableReport;
use gossip_gloomers_checker::check::linearizable::mutex::{self, MutexReport};
use gossip_gloomers_checker::check::net::Counts;
use gossip_gloomers_checker::check::queue::QueueReport;
use gossip_gloomers_checker::check::txn::{Anomaly, DEFAULT_MODEL, TxnReport};
use gossip_gloomers_checker::check::{Caveat, CheckError, CheckerOptions, ModelGap, Verdict, keyed, quoted};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{History, Op, OpKind, steps_back};
use gossip_gloomers_checker::quote::{one_line, quote, shell_word};

use super::check_outcome::violation;
use super::{Assessment, Check, CheckOutcome, Results, Standard, Subject, finality, result_checks, results};
use crate::workload::{Data, WorkloadKind, predicates, shape};

/// The extra operation fields that are not reported as unused: a checker reads them, or Maelstrom records them without
/// any effect on the verdict.
const KNOWN_FIELDS: [&str; 10] = [
    "key",
    "final?",
    commits::LISTED,
    commits::NODE,
    commits::ATTEMPTED,
    "exception",
    "node",
    "poll-ms",
    "seek-to-beginning?",
    "unseen",
];

/// The maximum number of unknown fields that a note lists.
const MAX_FIELDS_NAMED: usize = 8;

/// The rules for judging a stored history, in addition to the checkers' [`CheckerOptions`].
#[derive(Debug, Clone, Default)]
pub struct StoredRules {
    /// Whether the strict checks affect the verdict.
    pub is_strict: bool,
    /// Whether Maelstrom's statistics rule is turned off.
    pub ignores_stats: bool,
    /// A program that checks the history too.
    pub checker: Option<PathBuf>,
    /// Whether client programs produced the history in a test of gloomers.
    pub has_client_programs: bool,
    /// The findings that the history's run recorded and that count again.
    pub run_findings: Vec<RunFinding>,
}

/// A finding of a strict check that needs more than a history, as a run recorded it.
#[derive(Debug, Clone)]
pub struct RunFinding {
    /// The name of the check, or `None` for a crash.
    pub check: Option<String>,
    /// The verdict of the check.
    pub verdict: Verdict,
    /// The reason why the check did not pass.
    pub why: String,
}

impl RunFinding {
    fn outcome(&self) -> CheckOutcome {
        let sentence = match &self.check {
            Some(check) => format!("as recorded by the run's {} check: {}", quote(check), one_line(&self.why)),
            None => one_line(&self.why).into_owned(),
        };
        CheckOutcome {
            result: self.verdict.into(),
            ..CheckOutcome::of(Check::Run, &[violation("recorded", sentence)], &[])
        }
    }
}

/// The judgement of a stored history.
#[derive(Debug)]
pub struct StoredJudgement {
    /// The checks and the verdict.
    pub assessment: Assessment,
    /// Notes that help the user interpret the verdict.
    pub notes: Vec<Note>,
}

/// A fact about a stored history or about the options that does not change the verdict.
#[derive(Debug, Clone, PartialEq)]
pub enum Note {
    /// A part of the requested property was not checked.
    NotChecked(Caveat),
    /// The workload does not use this option.
    UnusedOption(&'static str, WorkloadKind),
    /// No checker reads these fields.
    UnusedFields(Vec<String>),
    /// This many operations have an earlier time than their predecessor.
    TimeStepsBack(usize),
    /// Some times are not integers.
    UnreadTimes,
    /// The history has only completions.
    NoInvocations,
    /// Register transactions passed, but the checker cannot infer all of their dependencies.
    PartialVersionOrder,
    /// The history fails the statistics rule for this reason, but the rule was not applied.
    StatsNotCounted(String),
    /// A register returned this value before any write to it.
    SuspectedInitialValue(Value),
    /// This many reads of registers returned nil, although the registers have an initial value.
    NilReads(usize),
    /// The only operations that observed a register are failed `cas` operations.
    OnlyFailedCas,
    /// Transactions are shown with nil in place of this initial value.
    InitialValueAsNil(Value),
    /// The history has partitions, and none of them cut a link.
    EmptyPartitions,
    /// The kafka history does not record committed offsets.
    NoCommittedOffsets,
    /// The history's run had a checker program, which is not run again.
    CheckerNotRepeated,
    /// The history's run checked assertions, which a history does not contain.
    AssertionsNotRepeated,
    /// The history's run checked facts, which a history does not contain.
    FactsNotRepeated,
    /// The history's run had strict checks that need more than a history.
    RunChecksNotRepeated,
    /// The history's run missed a required availability that its files do not record.
    UnknownAvailability,
    /// The history's run passed under consistency models that its files do not record.
    UnknownModels,
    /// The history's run had this option, which was not applied again.
    OptionNotRepeated(String),
    /// The history's run has no verdict, for this reason.
    NoVerdictOfRun(String),
    /// The history's run had this other verdict. Holds the name of the check that failed, if the run records it.
    OtherVerdictOfRun(Verdict, Option<String>),
}

/// The reason why a history provides no evidence for its workload's property.
#[derive(Debug, Clone, PartialEq)]
enum CoverageGap {
    NoSuccess,
    NoRead,
    /// Every read returned nil, which Knossos accepts in every state of a register.
    OnlyNilReads,
    /// The dependency graph has no edges.
    NoDependency,
    /// None of the requested consistency models is checked.
    NoModel,
    /// A counter has no final read. Holds the counter's key if there are several counters.
    NoFinalRead(Option<Value>),
}

/// Judges a stored history; `counts` are the message counts of its run, if they are known.
pub fn judge_stored(
    workload: WorkloadKind,
    history: &History,
    options: &CheckerOptions,
    counts: Option<&Counts>,
    rules: &StoredRules,
) -> StoredJudgement {
    let mut results =
        Results::with_report(workload, results::report(workload, history, options), history, options, counts);
    results.added.extend(results::checker_report(rules.checker.as_deref(), history, &options.budget));
    let mut notes = notes(workload.descriptor().data, history, options, &results);
    // A checker program gets every field.
    notes.retain(|note| rules.checker.is_none() || !matches!(note, Note::UnusedFields(_)));
    let mut checks = result_checks::of_results(&results, Standard::of(rules.is_strict));
    count_requested_violations(&mut checks, &results);
    if options.is_partial {
        checks.extend(rules.run_findings.iter().map(RunFinding::outcome));
        let standard = Standard::of(rules.is_strict);
        // The user has asked for this checker, although the history is unfinished.
        let requested: Vec<_> = checks.extract_if(.., |it| it.check == Check::Checker).collect();
        finality::keep_final(&mut checks, standard);
        checks.extend(requested);
        return StoredJudgement { assessment: Assessment::new(results, checks, standard, None), notes };
    }
    let data = workload.descriptor().data;
    let mut ignores_stats = rules.ignores_stats;
    if !rules.has_client_programs {
        // If the history could not be decided, skip the statistics rule too: exit status 1 would suggest that a
        // violation was found.
        ignores_stats |= require_coverage(&mut checks, data, history, options, &results, rules.is_strict);
        ignores_stats |= results.workload_as::<QueueReport>().is_some_and(QueueReport::may_have_lost);
    } else if checks.iter().all(|it| it.verdict() != Verdict::False || it.check == Check::Stats && ignores_stats) {
        checks.extend(coverage(data, history, options, &results));
    }
    if ignores_stats {
        let stats = checks.extract_if(.., |outcome| outcome.check == Check::Stats);
        notes.extend(stats.filter(|it| it.verdict() == Verdict::False).map(|it| Note::StatsNotCounted(it.why)));
    }
    checks.extend(rules.run_findings.iter().map(RunFinding::outcome));
    StoredJudgement { assessment: Assessment::new(results, checks, Standard::of(rules.is_strict), None), notes }
}

/// Adds an undecided check if no check refutes the history and the checker had nothing to check. Returns whether it
/// did.
fn require_coverage(
    checks: &mut Vec<CheckOutcome>,
    data: Data,
    history: &History,
    options: &CheckerOptions,
    results: &Results,
    is_strict: bool,
) -> bool {
    let is_vacuous =
        |it: &CheckOutcome| it.check == Check::Workload && it.anomaly_names() == [Anomaly::EmptyGraph.name()];
    let was_vacuous = checks.iter().any(is_vacuous);
    checks.retain(|check| !is_vacuous(check));
    for outcome in &*checks {
        let checks_reads = matches!(outcome.check.row().subject, Subject::History | Subject::Requested);
        if checks_reads && outcome.verdict() == Verdict::False && Standard::of(is_strict).counts(outcome) {
            return false;
        }
    }
    let has_checked_guarantees = results.workload_as::<TxnReport>().is_some_and(|it| it.has_checked_guarantees);
    let gap = match coverage_gap(data, history, options, results) {
        Some(gap) => gap,
        None if was_vacuous && !has_checked_guarantees => CoverageGap::NoDependency,
        None => return false,
    };
    checks.push(undecided(&gap));
    true
}

/// Returns an undecided check if the operations that a client program chose gave the checker nothing to check.
pub(super) fn coverage(
    data: Data,
    history: &History,
    options: &CheckerOptions,
    results: &Results,
) -> Option<CheckOutcome> {
    // A stored history of a set need not mark its final reads, but the runner marks those of a client program.
    let lacks_final_read = data == Data::Set && !successes(history).any(|op| op.f == "read" && op.is_final());
    match coverage_gap(data, history, options, results) {
        Some(gap) => Some(undecided(&gap)),
        None if lacks_final_read => Some(undecided(&CoverageGap::NoFinalRead(None))),
        None => None,
    }
}

fn undecided(gap: &CoverageGap) -> CheckOutcome {
    CheckOutcome::undecided(Check::Coverage, gap.name(), gap.to_string())
}

/// Returns an undecided check if none of the requested consistency models is checked.
pub(super) fn model_coverage(options: &CheckerOptions, results: &Results) -> Option<CheckOutcome> {
    let (caveats, models) = (results.workload.caveats(), &options.consistency_models);
    let is_unchecked = |name: &String| {
        caveats.iter().any(|it| matches!(it, Caveat::Model(model, ModelGap::Everything(_)) if model == name))
    };
    if !models.is_empty() && models.iter().all(is_unchecked) { Some(undecided(&CoverageGap::NoModel)) } else { None }
}

impl StoredJudgement {
    /// Returns whether the history passes every check except Maelstrom's statistics rule.
    pub fn fails_only_stats(&self) -> bool {
        self.assessment.not_passed().map(|outcome| outcome.check).eq([Check::Stats])
    }

    /// Returns the reason why the history's values are ambiguous, if that kept the checker from a verdict.
    pub fn ambiguity(&self) -> Option<&CheckError> {
        self.assessment.results.check_error().filter(|error| matches!(error, CheckError::Ambiguous(_)))
    }

    /// Returns the full results map. `name` identifies the history.
    pub fn to_edn(&self, name: &str) -> Value {
        let Assessment { results, strict_findings, verdict, .. } = &self.assessment;
        let findings = |outcomes: &mut dyn Iterator<Item = &CheckOutcome>| {
            Value::Vector(outcomes.map(CheckOutcome::to_edn).collect())
        };
        let judged = Value::record([
            ("history", Value::str(name)),
            ("maelstrom-valid?", results.verdict().to_value()),
            ("findings", findings(&mut self.assessment.not_passed())),
            ("warnings", findings(&mut strict_findings.iter())),
            ("remarks", Value::lines(self.notes.iter().map(ToString::to_string).collect())),
        ]);
        Value::record(results.entries().chain([(Check::Gloomers.name(), judged), ("valid?", verdict.to_value())]))
    }
}

/// Moves the violations of the requested property from the workload's strict check to a check that always affects the
/// verdict.
fn count_requested_violations(checks: &mut Vec<CheckOutcome>, results: &Results) {
    let requested = results.workload.requested_violations();
    if requested.is_empty() {
        return;
    }
    let mut others = results.workload.extended_violations();
    others.retain(|other| !requested.contains(other));
    checks.retain(|outcome| outcome.check != Check::Gloomers);
    checks.extend([CheckOutcome::of(Check::Reads, &requested, &[]), CheckOutcome::of(Check::Gloomers, &others, &[])]);
}

/// Returns whether a history has partitions, and none of them cut a link. Jepsen records each partition as
/// `[:isolated GRUDGE]`, where the grudge maps every node to those that it cannot hear.
fn has_only_empty_partitions(history: &History) -> bool {
    let mut has_partition = false;
    for op in history.ops().iter().filter(|op| !op.is_client()) {
        let Value::Vector(parts) = &op.value else { continue };
        let [tag, grudge] = &parts[..] else { continue };
        if tag.as_keyword() != Some("isolated") && tag.as_str() != Some("isolated") {
            continue;
        }
        let is_empty = |(_, unheard): &(Value, Value)| unheard.items().is_some_and(|mut all| all.next().is_none());
        if !grudge.entries().is_some_and(|entries| entries.iter().all(is_empty)) {
            return false;
        }
        has_partition = true;
    }
    has_partition
}

/// Returns whether a register history has a failed `cas` and at least one success, and all successes are writes.
fn has_only_failed_cas(history: &History) -> bool {
    let has_failed_cas = history.client_ops().any(|(_, op)| op.f == "cas" && op.kind == OpKind::Fail);
    has_failed_cas && successes(history).next().is_some() && successes(history).all(|op| op.f == "write")
}

fn successes(history: &History) -> impl Iterator<Item = &Op> {
    history.client_ops().map(|(_, op)| op).filter(|op| op.kind == OpKind::Ok)
}

/// Returns whether `op` is a register read that returned nil.
fn is_nil_read(op: &Op) -> bool {
    op.f == "read" && predicates::item(&op.value, 1).is_some_and(|value| value.is_nil())
}

fn coverage_gap(data: Data, history: &History, options: &CheckerOptions, results: &Results) -> Option<CoverageGap> {
    if successes(history).next().is_none() {
        return Some(CoverageGap::NoSuccess);
    }
    if data == Data::Registers && has_only_failed_cas(history) {
        return None;
    }
    let observes = |op: &Op| match data {
        Data::Nothing | Data::Ids | Data::Opaque => true,
        Data::Set | Data::Counter => op.f == "read",
        Data::Registers => op.f != "write",
        Data::Logs | Data::Lists | Data::Versions => op
            .value
            .items()
            .is_some_and(|mut steps| steps.any(|step| matches!(predicates::verb(&step), Some("r" | "poll")))),
    };
    if !successes(history).any(observes) {
        return Some(CoverageGap::NoRead);
    }
    match data {
        Data::Registers => {
            successes(history).filter(|op| observes(op)).all(is_nil_read).then_some(CoverageGap::OnlyNilReads)
        }
        Data::Counter => {
            let lacks_final = |history: &History| !successes(history).any(|op| op.f == "read" && op.is_final());
            match keyed::by_field(history) {
                Some(keys) => keys.into_iter().find(|(_, of)| lacks_final(of)).map(|(key, _)| Some(key)),
                None => lacks_final(history).then_some(None),
            }
            .map(CoverageGap::NoFinalRead)
        }
        Data::Lists | Data::Versions => model_coverage(options, results).map(|_| CoverageGap::NoModel),
        Data::Nothing | Data::Ids | Data::Set | Data::Logs | Data::Opaque => None,
    }
}

fn notes(data: Data, history: &History, options: &CheckerOptions, results: &Results) -> Vec<Note> {
    let mut notes: Vec<_> = results.workload.caveats().into_iter().map(Note::NotChecked).collect();
    let ops = || history.client_ops().map(|(_, op)| op);

    let has_locks = results.workload_as::<MutexReport>().is_some();
    let is_known =
        |name: &str| KNOWN_FIELDS.contains(&name) || has_locks && mutex::reads_field(name, &options.consistency_models);
    let mut fields = BTreeSet::new();
    for op in ops() {
        let unknown = op.extra.iter().filter(|(name, _)| !name.as_keyword().is_some_and(is_known));
        fields.extend(unknown.map(|(name, _)| name.to_string()));
        fields.extend(
            op.error.as_ref().filter(|it| op.kind == OpKind::Ok && !it.is_nil()).map(|_| ":error on an :ok".to_owned()),
        );
    }
    notes.extend((!fields.is_empty()).then(|| Note::UnusedFields(fields.into_iter().collect())));

    // An invocation that was added to a history of completions is a copy of its completion.
    let has_copies = history.pairs().any(|(begun, ended)| ended.is_some_and(|ended| ended.index == begun.index));
    notes.extend(has_copies.then_some(Note::NoInvocations));
    let has_passed = results.workload.extended_verdict() == Some(Verdict::True);
    if data == Data::Versions && has_passed && results.workload.caveats().is_empty() {
        notes.push(Note::PartialVersionOrder);
    }

    let steps_back = steps_back(history);
    notes.extend((steps_back > 0).then_some(Note::TimeStepsBack(steps_back)));

    notes.extend((data == Data::Registers && has_only_failed_cas(history)).then_some(Note::OnlyFailedCas));

    if has_only_empty_partitions(history) {
        notes.push(Note::EmptyPartitions);
    }

    let initial = &options.initial_value;
    match data {
        Data::Registers if initial.is_nil() => {
            let report = results.workload_as::<LinearizableReport>();
            notes.extend(report.and_then(LinearizableReport::suspected_initial_value).map(Note::SuspectedInitialValue));
        }
        Data::Registers => {
            let count = successes(history).filter(|op| is_nil_read(op)).count();
            notes.extend((count > 0).then_some(Note::NilReads(count)));
        }
        Data::Versions if initial.is_nil() => {
            let suspected = results.workload_as::<TxnReport>().and_then(TxnReport::suspected_initial_value);
            let is_accepted = |value: &Value| shape::with_initial_as_nil(history.clone(), value).is_ok();
            notes.extend(suspected.filter(is_accepted).map(Note::SuspectedInitialValue));
        }
        Data::Versions => notes.push(Note::InitialValueAsNil(initial.clone())),
        Data::Logs if ops().all(|op| op.extra(commits::LISTED).is_none()) => notes.push(Note::NoCommittedOffsets),
        Data::Nothing | Data::Ids | Data::Set | Data::Counter | Data::Logs | Data::Lists | Data::Opaque => {}
    }
    notes
}

impl CoverageGap {
    const fn name(&self) -> &'static str {
        match self {
            Self::NoSuccess => super::check_outcome::NO_SUCCESS,
            Self::NoRead => "no-read",
            Self::OnlyNilReads => "only-nil-reads",
            Self::NoDependency => Anomaly::EmptyGraph.name(),
            Self::NoModel => "model-not-checked",
            Self::NoFinalRead(_) => "no-final-read",
        }
    }
}

impl fmt::Display for CoverageGap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = match self {
            Self::NoSuccess => "no operation succeeded",
            Self::NoRead => "no successful operation read anything",
            Self::OnlyNilReads => "every successful read returned nil, which is legal in any state of a register",
            Self::NoDependency => "no operation depends on another",
            Self::NoModel => "none of the requested consistency models has a checker",
            Self::NoFinalRead(key) => {
                let of = key.as_ref().map(|key| format!(" of key {}", quoted(key))).unwrap_or_default();
                return write!(
                    f,
                    "no successful read{of} is marked :final? true, so lost adds cannot be detected (an unmarked read \
                     may be stale)"
                );
            }
        };
        write!(f, "nothing was checked, because {reason}")
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotChecked(caveat) => caveat.fmt(f),
            Self::UnusedOption(option, workload) => {
                write!(f, "{option} has no effect on the {} workload", workload.name())
            }
            Self::UnusedFields(fields) => {
                let more = if fields.len() > MAX_FIELDS_NAMED { ", …" } else { "" };
                let named: Vec<_> = fields.iter().take(MAX_FIELDS_NAMED).map(|field| quote(field)).collect();
                write!(f, "the checkers ignore these operation fields: {}{more}", named.join(", "))
            }
            Self::TimeStepsBack(count) => write!(
                f,
                ":time goes backward at {count} of the operations; they were checked in file order, not in time order"
            ),
            Self::UnreadTimes => {
                f.write_str("times that are not integers were ignored; the operations were checked in file order")
            }
            Self::NoInvocations => f.write_str(
                "the history has no invocations, so the real-time order of its transactions could not be checked",
            ),
            Self::PartialVersionOrder => f.write_str(
                "a history shows only a part of the order of writes to registers, so this check can miss an anomaly",
            ),
            Self::StatsNotCounted(why) => write!(f, "Maelstrom's statistics rule was not applied: {why}"),
            Self::SuspectedInitialValue(value) => {
                let option = shell_word(&value.to_string()).into_owned();
                let value = quoted(value);
                write!(f, "if the registers start with the value {value}, pass --initial-value {}", quote(&option))
            }
            Self::NilReads(count) => write!(
                f,
                "{count} of the reads returned nil instead of the initial value; as in Knossos, a read of nil is legal \
                 in any state"
            ),
            Self::OnlyFailedCas => f.write_str(
                "no read or cas succeeded. As in Knossos, a cas may fail in any state, so the only check was whether a \
                 cas reported a written key as missing, which is a failure only with --strict",
            ),
            Self::InitialValueAsNil(value) => {
                write!(f, "the results show each read of the initial value {} as a read of nil", quoted(value))
            }
            Self::CheckerNotRepeated => {
                f.write_str("the run's checker program was not run again; name it with --checker to run it")
            }
            Self::FactsNotRepeated => f.write_str("the run's facts were not checked again"),
            Self::AssertionsNotRepeated => f.write_str("the run's assertions were not checked again"),
            Self::RunChecksNotRepeated => f.write_str(
                "the strict checks that need more than the history, such as those of convergence, progress and the \
                 nodes' output, were not repeated",
            ),
            Self::OptionNotRepeated(option) => {
                write!(f, "the run was judged with {}, which this check did not apply", quote(option))
            }
            Self::NoVerdictOfRun(why) => {
                write!(f, "only the history was checked. The run itself ended without a verdict: {}", quote(why))
            }
            Self::UnknownModels => write!(
                f,
                "the run does not record its consistency models, so {DEFAULT_MODEL} was checked; pass \
                 --consistency-models to check others"
            ),
            Self::UnknownAvailability => f.write_str(
                "the run missed its required availability but does not record the requirement; pass --availability \
                 to check it again",
            ),
            Self::OtherVerdictOfRun(verdict, check) => {
                let check = check.as_ref().map(|check| format!(" (failed check: {})", quote(check)));
                write!(f, "this is not the run's verdict, which was {}{}", verdict.word(), check.unwrap_or_default())
            }
            Self::EmptyPartitions => f.write_str(
                "the history's partitions cut no link, so repeat the test to see whether the nodes survive a partition",
            ),
            Self::NoCommittedOffsets => f.write_str(
                "the history records no reply to list_committed_offsets, so committed offsets were not checked",
            ),
        }
    }
}
