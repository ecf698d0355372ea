//! The notes that help the user interpret the verdict on a stored history.

use std::collections::BTreeSet;
use std::fmt;

use gossip_gloomers_checker::check::kafka::commits;
use gossip_gloomers_checker::check::linearizable::LinearizableReport;
use gossip_gloomers_checker::check::linearizable::mutex::{self, MutexReport};
use gossip_gloomers_checker::check::txn::{DEFAULT_MODEL, TxnReport};
use gossip_gloomers_checker::check::{Caveat, CheckerOptions, Verdict, quoted};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::{History, Op, OpKind, steps_back};
use gossip_gloomers_checker::quote::{quote, shell_word};

use super::Results;
use super::coverage::{has_only_failed_cas, is_nil_read, successes};
use crate::workload::{Data, WorkloadKind, shape};

/// The extra operation fields that are not reported as unused: a checker reads them, or Maelstrom records them without
/// any effect on the verdict.
const KNOWN_FIELDS: [&str; 11] = [
    "key",
    "final?",
    commits::LISTED,
    commits::NODE,
    commits::ATTEMPTED,
    commits::RECOVERED,
    "exception",
    "node",
    "poll-ms",
    "seek-to-beginning?",
    "unseen",
];

/// The maximum number of unknown fields that a note lists.
const MAX_FIELDS_NAMED: usize = 8;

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

/// Returns the notes that follow from a history and its results, in the order in which they are printed.
pub(super) fn collect(history: &History, options: &CheckerOptions, results: &Results) -> Vec<Note> {
    let data = results.workload_kind.descriptor().data;
    let caveats = results.workload.caveats();
    let passes_without_caveat = caveats.is_empty() && results.workload.extended_verdict() == Some(Verdict::True);
    let mut notes: Vec<_> = caveats.into_iter().map(Note::NotChecked).collect();

    let unused = unused_fields(history, options, results);
    if !unused.is_empty() {
        notes.push(Note::UnusedFields(unused));
    }
    if has_added_invocations(history) {
        notes.push(Note::NoInvocations);
    }
    if data == Data::Versions && passes_without_caveat {
        notes.push(Note::PartialVersionOrder);
    }

    let backward_steps = steps_back(history);
    if backward_steps > 0 {
        notes.push(Note::TimeStepsBack(backward_steps));
    }
    if data == Data::Registers && has_only_failed_cas(history) {
        notes.push(Note::OnlyFailedCas);
    }
    if has_only_empty_partitions(history) {
        notes.push(Note::EmptyPartitions);
    }

    notes.extend(initial_value_note(history, &options.initial_value, results));
    if data == Data::Logs && history.client_ops().all(|(_, op)| op.extra(commits::LISTED).is_none()) {
        notes.push(Note::NoCommittedOffsets);
    }
    notes
}

/// Returns the sorted names of the operation fields that no checker reads.
fn unused_fields(history: &History, options: &CheckerOptions, results: &Results) -> Vec<String> {
    let has_locks = results.workload_as::<MutexReport>().is_some();
    let is_known = |name: &str| {
        let is_lock_field = has_locks && mutex::reads_field(name, &options.consistency_models);
        is_lock_field || KNOWN_FIELDS.contains(&name)
    };

    let mut unused = BTreeSet::new();
    for (_, op) in history.client_ops() {
        for (name, _) in &op.extra {
            if !name.as_keyword().is_some_and(is_known) {
                unused.insert(name.to_string());
            }
        }
        if op.kind == OpKind::Ok && op.error.as_ref().is_some_and(|error| !error.is_nil()) {
            unused.insert(":error on an :ok".to_owned());
        }
    }
    unused.into_iter().collect()
}

/// Returns whether invocations were added to a history of completions. Each is a copy with its completion's index.
fn has_added_invocations(history: &History) -> bool {
    history.pairs().any(|(invocation, completion)| completion.is_some_and(|op| op.index == invocation.index))
}

/// Returns a note that suggests an initial value of the registers if `initial` is nil, and that explains the effect of
/// `initial` otherwise.
fn initial_value_note(history: &History, initial: &Value, results: &Results) -> Option<Note> {
    match results.workload_kind.descriptor().data {
        Data::Registers if initial.is_nil() => {
            let suspected = results.workload_as::<LinearizableReport>()?.suspected_initial_value()?;
            Some(Note::SuspectedInitialValue(suspected))
        }
        Data::Registers => {
            let nil_reads = successes(history).filter(|op| is_nil_read(op)).count();
            if nil_reads > 0 { Some(Note::NilReads(nil_reads)) } else { None }
        }
        Data::Versions if initial.is_nil() => {
            let suspected = results.workload_as::<TxnReport>()?.suspected_initial_value()?;
            let would_be_accepted = shape::with_initial_as_nil(history.clone(), &suspected).is_ok();
            if would_be_accepted { Some(Note::SuspectedInitialValue(suspected)) } else { None }
        }
        Data::Versions => Some(Note::InitialValueAsNil(initial.clone())),
        Data::Nothing | Data::Ids | Data::Set | Data::Counter | Data::Logs | Data::Lists | Data::Opaque => None,
    }
}

/// Returns whether a history has partitions, and none of them cut a link.
fn has_only_empty_partitions(history: &History) -> bool {
    let grudges: Vec<_> = history.ops().iter().filter(|op| !op.is_client()).filter_map(partition_grudge).collect();
    !grudges.is_empty() && grudges.into_iter().all(cuts_no_link)
}

/// Returns the grudge of a nemesis operation that starts a partition, which Jepsen records as `[:isolated GRUDGE]`.
fn partition_grudge(op: &Op) -> Option<&Value> {
    let Value::Vector(parts) = &op.value else { return None };
    let [tag, grudge] = &parts[..] else { return None };
    let is_partition = tag.as_keyword() == Some("isolated") || tag.as_str() == Some("isolated");
    if is_partition { Some(grudge) } else { None }
}

/// Returns whether a grudge, which maps every node to those that it cannot hear, has only empty lists.
fn cuts_no_link(grudge: &Value) -> bool {
    let Some(entries) = grudge.entries() else { return false };
    entries.iter().all(|(_, unheard)| unheard.items().is_some_and(|mut nodes| nodes.next().is_none()))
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
                 cas reported a written key as missing",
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
            Self::OtherVerdictOfRun(verdict, failed_check) => {
                write!(f, "this is not the run's verdict, which was {}", verdict.word())?;
                if let Some(check) = failed_check {
                    write!(f, " (failed check: {})", quote(check))?;
                }
                Ok(())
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
