//! `gloomers explain`: explains why a stored run failed, or traces one value, operation or node through the run.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;

use super::check::{HistoryError, file, history};
use super::output::warn;
use super::{BAD_ARGUMENTS, Output, print_tested};
use crate::check::CheckerOptions;
use crate::edn::Value;
use crate::explain::file::FILE_NAME;
use crate::explain::{Evidence, Question, RunInfo};
use crate::history::History;
use crate::json;
use crate::judge::{Layout, check_after_kills};
use crate::locate::Locations;
use crate::network::Journal;
use crate::quote::one_line;
use crate::report::cause;
use crate::report::findings::Findings;
use crate::report::finish::{VALID, print_lines, time_limit};
use crate::report::store::ERROR;
use crate::runner::activity::Activity;
use crate::text_file;
use gossip_gloomers_runtime::time::Duration;

/// The time limit for the checker's search for violations. It matches the default of `--check-timeout`.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// Explain why a stored run failed, or trace one value, operation or node through the run
#[derive(Debug, Args)]
pub(super) struct ExplainArguments {
    /// The run folder [default: store/latest]
    run: Option<PathBuf>,
    /// Trace a value that a client sent, given as JSON: which nodes received it and when, and where it was last seen
    #[arg(long, value_name = "V", conflicts_with_all = ["op", "node"], allow_hyphen_values = true)]
    value: Option<String>,
    /// With --value, the key that the value belongs to
    #[arg(long, value_name = "K", requires = "value", allow_hyphen_values = true)]
    key: Option<String>,
    /// Trace the operation with this index in the history
    #[arg(long, value_name = "INDEX", conflicts_with = "node")]
    op: Option<u64>,
    /// Show the faults, messages and operations of a node
    #[arg(long, value_name = "N")]
    node: Option<String>,
    /// Print the explanations as JSON, including the claim that each step makes
    #[arg(long)]
    json: bool,
}

/// The reason why a stored run cannot be explained.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExplainError {
    #[error("there is no such run. Pass a run folder, or run `gloomers test` first.")]
    NoRun,
    #[error(
        "the message journal {} is missing. Either gloomers could not write it, it was deleted, or another program \
         created this run. `gloomers check` needs only the history.",
        .0.display()
    )]
    NoJournal(PathBuf),
    #[error("{}: {source}", .path.display())]
    UnreadableJournal { path: PathBuf, source: io::Error },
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
    let folder = arguments.run.clone().unwrap_or_else(|| output.store.join("latest"));
    let [current, latest] = ["current", "latest"].map(|link| linked(output.store, link));
    let unfinished = current.filter(|current| arguments.run.is_none() && Some(current) != latest.as_ref());
    let last = unfinished.as_ref().unwrap_or(&folder);
    if let Ok(error) = text_file::read(last.join(ERROR)) {
        output.print(format_args!("{} could not be run: {}", last.display(), error.trim_end()))?;
        return Ok(VALID);
    }
    match explained(arguments, &folder) {
        Ok((tested, mut findings)) => {
            if arguments.json {
                // Put causes last: scripts that predate the cause search expect the first entry to be an anomaly.
                findings.explanations.sort_by_key(|explanation| explanation.topic.is_cause());
                writeln!(output.writer, "{}", serde_json::to_string(&findings.explanations)?)?;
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

/// Returns the name of the program under test and the explanations for the run in `folder`.
fn explained(arguments: &ExplainArguments, folder: &Path) -> Result<(String, Findings), ExplainError> {
    let activity = Activity::begin("reading the run");
    let (setting, journal) = messages(folder)?;
    let history: History = history(&file(folder.to_owned()), setting.workload)?;
    let _activity = activity.then("explaining the run");
    let evidence = Evidence::new(&setting, &history, &journal);
    let tested = setting.tested.clone();
    let Some(question) = question(arguments)? else {
        let (consistency_models, sent) = (setting.models.clone(), evidence.scenario_values());
        let options =
            CheckerOptions { consistency_models, budget: time_limit(CHECK_TIMEOUT), sent, ..CheckerOptions::default() };
        let layout =
            setting.excuses_kills.then_some(Layout { nodes: &setting.nodes, concurrency: setting.concurrency });
        let report = check_after_kills(setting.workload, &history, &options, layout).report;
        let mut findings = Findings::all(&evidence, Some(&*report));
        findings.add_locations(&evidence, &Locations::stored(folder));
        if let Some(cause) = cause::stored(folder) {
            findings.add_cause(cause);
        }
        return Ok((tested, findings));
    };
    let mut answer = question.answer(&evidence).map_err(|error| ExplainError::NotFound(error.to_string()))?;
    Locations::stored(folder).annotate(&evidence, &mut answer);
    Ok((tested, answer.into()))
}

/// Reads the configuration and the message journal of a stored run. `folder` is the run folder or any file in it.
pub(super) fn messages(folder: &Path) -> Result<(RunInfo, Journal), ExplainError> {
    if !folder.exists() {
        return Err(ExplainError::NoRun);
    }
    let path = if folder.is_dir() { folder.join(FILE_NAME) } else { folder.with_file_name(FILE_NAME) };
    if !path.is_file() {
        return Err(ExplainError::NoJournal(path));
    }
    let stored = File::open(&path).and_then(crate::explain::file::read);
    let stored = stored.map_err(|source| ExplainError::UnreadableJournal { path: path.clone(), source })?;
    if let Some(ignored) = stored.ignored {
        warn(format_args!("{}: {ignored}", path.display()));
    }
    Ok((stored.setting, stored.journal))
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
