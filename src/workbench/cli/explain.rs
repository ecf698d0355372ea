//! `gloomers explain`: explains why a stored run failed, or traces one value, operation or node through the run.

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use gossip_gloomers_checker::check::CheckerOptions;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::History;
use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::{json, text_file};
use gossip_gloomers_diagnosis::explain::{Evidence, Explanation, Question};
use gossip_gloomers_diagnosis::findings::Findings;
use gossip_gloomers_diagnosis::locate::Locations;
use gossip_gloomers_diagnosis::locate::unreached::{self, UnreachedError};
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::judge::{AddedFindings, Layout, check_with_trials};
use gossip_gloomers_simulator::runner::activity::Activity;
use serde::Serialize;

use super::check::{HistoryError, file, history, whole_history};
use super::options::{CommonArguments, JsonFile, OUTPUT, StoreConfigFile};
use super::output::warn;
use super::stored_run::{self, RunError, folder_of};
use super::{Output, print_tested};
use crate::exit_status::{BAD_ARGUMENTS, BROKEN, VALID};
use crate::report::print::print_lines;
use crate::report::store::{ERROR, MINIMAL_TEST};
use crate::report::{cause, json_lines};
use crate::time_limit::time_limit;

/// The time limit for the checker's search for violations. It matches the default of `--check-timeout`.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// Explain a stored run, or trace a value, operation or node
#[derive(Debug, Args)]
pub(super) struct ExplainArguments {
    /// The run folder [default: store/latest]
    ///
    /// The run folder [default: the latest run in --store]
    run: Option<PathBuf>,
    /// Trace a value that a client sent
    ///
    /// Trace a value that a client sent, given as JSON: which nodes received it and when, and where it was last seen
    #[arg(long, value_name = "V", conflicts_with_all = ["op", "node"], allow_hyphen_values = true)]
    value: Option<String>,
    /// The key of that value
    ///
    /// With --value, the key that the value belongs to
    #[arg(long, value_name = "K", requires = "value", allow_hyphen_values = true)]
    key: Option<String>,
    /// Trace an operation of the history
    ///
    /// Trace the operation with this index in the history
    #[arg(long, value_name = "INDEX", conflicts_with = "node")]
    op: Option<u64>,
    /// Show what happened to a node
    ///
    /// Show the faults, messages and operations of a node
    #[arg(long, value_name = "N")]
    node: Option<String>,
    /// Find the source lines of the full test
    ///
    /// Run the program again to find the source lines of the full test, or behind the answer to --value or --op
    #[arg(long)]
    replay: bool,
    /// List the branches of the program that never ran
    ///
    /// Run the program again, and list the branches of its code that never ran
    #[arg(long, conflicts_with_all = ["value", "op", "node"])]
    unreached: bool,
    #[command(flatten)]
    pub(super) common: CommonArguments,
    #[command(flatten)]
    config: StoreConfigFile,
    /// Print the explanations as JSON, including the claim that each step makes
    #[arg(long, help_heading = OUTPUT)]
    json: bool,
    #[command(flatten)]
    file: JsonFile,
}

/// The reason why a stored run cannot be explained.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExplainError {
    #[error(transparent)]
    Run(#[from] RunError),
    #[error(transparent)]
    Unreached(#[from] UnreachedError),
    #[error(transparent)]
    History(#[from] HistoryError),
    #[error("{text} is not a valid value: {source}")]
    InvalidValue { text: String, source: serde_json::Error },
    /// The run does not contain the requested value, operation or node.
    #[error("{0}")]
    NotFound(String),
}

/// Prints the explanations. The exit status is 0 even if the explained run failed or could not start.
pub(super) fn explain(arguments: &ExplainArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let json_file = arguments.file.json_file.as_deref();
    json_lines::clear(json_file);
    let folder = arguments.run.clone().unwrap_or_else(|| output.store.join("latest"));
    let [current, latest] = ["current", "latest"].map(|link| linked(output.store, link));
    let unfinished = current.filter(|current| arguments.run.is_none() && Some(current) != latest.as_ref());
    let last = unfinished.as_ref().unwrap_or(&folder);
    if let Ok(error) = text_file::read(last.join(ERROR)) {
        output.print(format_args!("{} could not be run: {}", last.display(), error.trim_end()))?;
        return Ok(VALID);
    }
    match explained(arguments, &folder) {
        Ok((tested, findings)) => {
            let json = to_json(&findings)?;
            if let Some(why) = json_lines::append(json_file, || json.clone()) {
                warn(why);
                return Ok(BROKEN);
            }
            if arguments.json {
                writeln!(output.writer, "{json}")?;
                return Ok(VALID);
            }
            if let Some(last) = unfinished {
                let last = last.display();
                output.print(format_args!("The latest test, {last}, did not finish. Explaining the previous test:"))?;
                writeln!(output.writer)?;
            }
            print_tested(&one_line(&tested), output.writer)?;
            if findings.explanations.is_empty() {
                let run = arguments.run.as_ref().or(latest.as_ref()).unwrap_or(&folder);
                let run = run.display();
                output.print(format_args!(
                    "There is nothing to explain in {run}. See results.edn for the result of each check."
                ))?;
            }
            let lines = findings.full_report();
            print_lines(output.writer, output.screen, lines.get(usize::from(tested.is_empty())..).unwrap_or_default())?;
            Ok(VALID)
        }
        Err(problem) => {
            output.print(format_args!("Cannot explain {}: {problem}", folder.display()))?;
            Ok(BAD_ARGUMENTS)
        }
    }
}

/// Resolves a symbolic link in the store, such as `latest`, to its run folder.
fn linked(store: &Path, link: &str) -> Option<PathBuf> {
    let run = store.join(link).canonicalize().ok()?;
    Some(store.join(run.parent()?.file_name()?).join(run.file_name()?))
}

/// Formats the explanations as a JSON array. Those of the minimal test are part of the cause, because their message IDs
/// refer to another run.
fn to_json(findings: &Findings) -> serde_json::Result<String> {
    #[derive(Serialize)]
    struct Entry<'a> {
        #[serde(flatten)]
        explanation: &'a Explanation,
        #[serde(skip_serializing_if = "<[_]>::is_empty")]
        minimal_test: &'a [Explanation],
    }
    let minimal = |it: &Explanation| if it.topic.is_cause() { findings.of_minimal_test.as_slice() } else { &[] };
    let mut entries: Vec<_> =
        findings.explanations.iter().map(|it| Entry { explanation: it, minimal_test: minimal(it) }).collect();
    // Put causes last: scripts that predate the cause search expect the first entry to be an anomaly.
    entries.sort_by_key(|entry| entry.explanation.topic.is_cause());
    serde_json::to_string(&entries)
}

/// Returns the name of the program under test and the explanations for `run`, a run's folder or a file in it.
fn explained(arguments: &ExplainArguments, run: &Path) -> Result<(String, Findings), ExplainError> {
    let activity = Activity::begin("reading the run");
    let ((setting, journal), folder) = (stored_run::messages(run)?, folder_of(run));
    let history = history(&file(run.to_owned()), setting.workload)?;
    let whole_history = whole_history(folder, &setting)?;
    let activity = activity.then("explaining the run");
    let evidence = Evidence::new(&setting, whole_history.as_ref().unwrap_or(&history), &journal);
    let tested = setting.tested.clone();
    if arguments.unreached {
        return Ok((tested, vec![unreached::explain(&stored_run::test(folder)?, &evidence)?].into()));
    }
    let question = question(arguments)?;
    let mut findings = match &question {
        Some(question) => question.answer(&evidence).map_err(|error| ExplainError::NotFound(error.to_string()))?.into(),
        None => all_findings(&evidence, &history, folder),
    };
    let locations = if arguments.replay {
        Locations::find(&stored_run::test(folder)?, &evidence, &findings.explanations, &[], false)
    } else {
        Locations::stored(folder)
    };
    if question.is_some() {
        locations.annotate(&evidence, &mut findings.explanations);
        return Ok((tested, findings));
    }
    findings.add_locations(&evidence, &locations);
    // The minimal test shows its own progress.
    drop(activity);
    if let Some(cause) = cause::stored(folder) {
        let minimal = folder.join(MINIMAL_TEST);
        let minimal = minimal.is_dir().then(|| explained(arguments, &minimal)).and_then(|explained| {
            explained.inspect_err(|problem| warn(format_args!("Cannot explain {}: {problem}", minimal.display()))).ok()
        });
        findings.add_cause(cause, minimal.as_ref().map(|(_, findings)| findings));
    }
    Ok((tested, findings))
}

/// Checks the history again, and explains all anomalies of the run in `folder`. A checker program is not run again.
fn all_findings(evidence: &Evidence<'_>, history: &History, folder: &Path) -> Findings {
    let setting = evidence.setting;
    let (consistency_models, sent) = (setting.models.clone(), evidence.scenario_values());
    let is_partial = setting.settled_at_ns.is_some();
    let options = CheckerOptions {
        consistency_models,
        is_partial,
        has_one_node: setting.nodes.len() == 1,
        budget: time_limit(CHECK_TIMEOUT),
        sent,
        ..CheckerOptions::default()
    };
    let layout = setting.excuses_kills.then_some(Layout { nodes: &setting.nodes, concurrency: setting.concurrency });
    let may_have_trials = setting.history_end_us.is_some() && !setting.workload.descriptor().data.has_final_state();
    let with_trials = if may_have_trials { Some(evidence.history) } else { None };
    let report = check_with_trials(setting.workload, history, with_trials, &options, layout).report;
    let results = stored_run::results(folder);
    let mut findings = Findings::all(evidence, Some(&*report), AddedFindings::stored(&results));
    findings.add_failed_checks(evidence, stored_run::failed_checks(&results));
    findings
}

fn question(arguments: &ExplainArguments) -> Result<Option<Question>, ExplainError> {
    let read = |text: &String| {
        let value = json::value(text).or_else(|_| json::value(&Value::str(text.as_str()).to_json()));
        value.map_err(|source| ExplainError::InvalidValue { text: text.clone(), source })
    };
    if let Some(value) = &arguments.value {
        let key = arguments.key.as_ref().map(read).transpose()?;
        return Ok(Some(Question::Value { key, value: read(value)? }));
    }
    Ok(arguments.op.map(Question::Operation).or_else(|| arguments.node.clone().map(Question::Node)))
}
