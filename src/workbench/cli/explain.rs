//! `gloomers explain`: why a stored run failed, or what became of one value, operation or node.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;

use super::check::{file, history};
use super::{BAD_ARGUMENTS, Output, name_tested};
use crate::check::Options;
use crate::edn::Value;
use crate::explain::file::NAME;
use crate::explain::{Evidence, Question, Setting};
use crate::history::History;
use crate::json;
use crate::judge::{Layout, check_after_kills};
use crate::network::Journal;
use crate::quote::one_line;
use crate::report::cause;
use crate::report::findings::Findings;
use crate::report::finish::{VALID, print_lines, time_limit};
use crate::report::store::ERROR;
use crate::terminal::{self, write_line};
use gossip_gloomers_runtime::time::Duration;

/// How long the search for violations may take.
const SEARCH: Duration = Duration::from_secs(60);

/// Says why a stored run failed, or follows one value, operation or node through it
#[derive(Debug, Args)]
pub(super) struct ExplainArguments {
    /// The folder of the run [default: store/latest]
    run: Option<PathBuf>,
    /// A value that a client sent, as JSON: who had it when, and where its trail ends
    #[arg(long, value_name = "V", conflicts_with_all = ["op", "node"], allow_hyphen_values = true)]
    value: Option<String>,
    /// With --value, the key that it belongs to
    #[arg(long, value_name = "K", requires = "value", allow_hyphen_values = true)]
    key: Option<String>,
    /// An operation, by its index in the history
    #[arg(long, value_name = "INDEX", conflicts_with = "node")]
    op: Option<u64>,
    /// A node: its faults, its messages, its operations
    #[arg(long, value_name = "N")]
    node: Option<String>,
    /// Print the explanations as JSON, with what each step claims
    #[arg(long)]
    json: bool,
}

/// Prints explanations; status 0, also of a run that failed or could not begin.
pub(super) fn explain(arguments: &ExplainArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let folder = arguments.run.clone().unwrap_or_else(|| output.store.join("latest"));
    let [current, latest] = ["current", "latest"].map(|link| linked(output.store, link));
    let unfinished = current.filter(|current| arguments.run.is_none() && Some(current) != latest.as_ref());
    let last = unfinished.as_ref().unwrap_or(&folder);
    if let Ok(error) = fs::read_to_string(last.join(ERROR)) {
        write_line(output.page, format_args!("{} could not be run: {}", last.display(), error.trim_end()))?;
        return Ok(VALID);
    }
    match explained(arguments, &folder) {
        Ok((tested, mut findings)) => {
            if arguments.json {
                // Programs that were written before there were experiments expect an anomaly first.
                findings.explanations.sort_by_key(|explanation| explanation.topic.is_cause());
                writeln!(output.page, "{}", serde_json::to_string(&findings.explanations)?)?;
                return Ok(VALID);
            }
            if let Some(last) = unfinished {
                write_line(
                    output.page,
                    format_args!("The last test, {}, has not finished. Of the one before it:", last.display()),
                )?;
                writeln!(output.page)?;
            }
            name_tested(&one_line(&tested), output.page)?;
            if findings.explanations.is_empty() {
                let run = arguments.run.as_ref().or(latest.as_ref()).unwrap_or(&folder);
                let run = run.display();
                write_line(
                    output.page,
                    format_args!("There is nothing to explain in {run}; results.edn has the outcome of each check."),
                )?;
            }
            let lines = findings.in_full();
            print_lines(output.page, output.screen, lines.get(usize::from(tested.is_empty())..).unwrap_or_default())?;
            Ok(VALID)
        }
        Err(problem) => {
            write_line(output.page, format_args!("{} cannot be explained: {problem}", folder.display()))?;
            Ok(BAD_ARGUMENTS)
        }
    }
}

/// The folder of a run that a link in the store leads to.
fn linked(store: &Path, link: &str) -> Option<PathBuf> {
    let run = store.join(link).canonicalize().ok()?;
    Some(store.join(run.parent()?.file_name()?).join(run.file_name()?))
}

/// Whose nodes were tested, and what is said of them.
fn explained(arguments: &ExplainArguments, folder: &Path) -> Result<(String, Findings), String> {
    let (setting, journal) = messages(folder)?;
    let history: History = history(&file(folder.to_owned()), setting.workload)?;
    let evidence = Evidence::new(&setting, &history, &journal);
    let tested = setting.tested.clone();
    let Some(question) = question(arguments)? else {
        let (consistency_models, sent) = (setting.models.clone(), evidence.scenario_values());
        let options = Options { consistency_models, budget: time_limit(SEARCH), sent, ..Options::default() };
        let layout =
            setting.excuses_kills.then_some(Layout { nodes: &setting.nodes, concurrency: setting.concurrency });
        let report = check_after_kills(setting.workload, &history, &options, layout).report;
        let mut findings = Findings::all(&evidence, Some(&*report));
        if let Some(cause) = cause::stored(folder) {
            findings.add_cause(cause);
        }
        return Ok((tested, findings));
    };
    Ok((tested, question.answer(&evidence).map_err(|error| error.to_string())?.into()))
}

/// The configuration and the messages of a stored run, by its folder or a file in it.
pub(super) fn messages(folder: &Path) -> Result<(Setting, Journal), String> {
    if !folder.exists() {
        return Err("there is no such run: name its folder, or run gloomers test first".to_owned());
    }
    let path = if folder.is_dir() { folder.join(NAME) } else { folder.with_file_name(NAME) };
    if !path.is_file() {
        return Err(format!(
            "the journal of its messages, {}, is missing: gloomers test could not write it, it was removed, or another \
             program made this run; gloomers check needs only the history",
            path.display()
        ));
    }
    let file = File::open(&path).map_err(|why| format!("{}: {why}", path.display()))?;
    let stored = crate::explain::file::read(file).map_err(|why| format!("{}: {why}", path.display()))?;
    if let Some(ignored) = stored.ignored {
        terminal::note(format_args!("{}: {ignored}", path.display()));
    }
    Ok((stored.setting, stored.journal))
}

fn question(arguments: &ExplainArguments) -> Result<Option<Question>, String> {
    let read = |text: &String| {
        let value = json::value(text).or_else(|_| json::value(&Value::str(text.as_str()).to_json()));
        value.map_err(|error| format!("{text} is not a value: {error}"))
    };
    if let Some(value) = &arguments.value {
        let key = arguments.key.as_ref().map(read).transpose()?;
        return Ok(Some(Question::Value { key, value: read(value)? }));
    }
    Ok(arguments.op.map(Question::Operation).or_else(|| arguments.node.clone().map(Question::Node)))
}
