//! `gloomers trace`: prints the messages, faults and log lines of a stored run in one order.

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use gossip_gloomers_checker::quote::{quote, shell_word};
use gossip_gloomers_diagnosis::explain::Evidence;
use gossip_gloomers_diagnosis::explain::words::list;
use gossip_gloomers_diagnosis::locate::Locations;
use gossip_gloomers_diagnosis::trace::{self, Filter};
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::config::options::BareNumber;
use gossip_gloomers_simulator::runner::activity::Activity;

use super::notes::warn;
use super::options::{CommonArguments, OptionReader, Rejection, StoreConfigFile};
use super::stored_history::{HistoryError, history, history_file, whole_history};
use super::stored_run::{self, RunError, folder_of};
use super::{Output, reject};
use crate::exit_status::{BAD_ARGUMENTS, VALID};
use crate::report::store::MINIMAL_TEST;

/// Print the messages, faults and logs of a stored run
#[derive(Debug, Args)]
pub(super) struct TraceArguments {
    /// The run folder [default: store/latest]
    ///
    /// The run folder [default: the latest run in --store]
    run: Option<PathBuf>,
    /// Show only the rows of this node (repeatable)
    ///
    /// Show only the rows in which this node, client or service takes part. Repeat the option for several
    #[arg(long, value_name = "N")]
    node: Vec<String>,
    /// Start at this time, such as 1.5s
    ///
    /// Start at this time in the history, such as 1.5s or 200ms. A bare number counts seconds
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// End at this time
    ///
    /// End at this time in the history
    #[arg(long, value_name = "TIME")]
    to: Option<String>,
    #[command(flatten)]
    pub(super) common: CommonArguments,
    #[command(flatten)]
    config: StoreConfigFile,
}

/// The reason why there is no trace to print.
#[derive(Debug, thiserror::Error)]
enum TraceError {
    #[error(transparent)]
    Run(#[from] RunError),
    #[error(transparent)]
    History(#[from] HistoryError),
    #[error("there is no node, client or service named {}. The nodes are {}.", quote(.name), list(.nodes))]
    UnknownHost { name: String, nodes: Vec<String> },
}

/// Prints the rows to stdout, and any notes to stderr. The exit status is 0 even if the run failed.
pub(super) fn trace(arguments: &TraceArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let filter = match read_filter(arguments) {
        Ok(filter) => filter,
        Err(rejection) => return reject(&rejection, output),
    };
    let run = arguments.run.clone().unwrap_or_else(|| output.store.join("latest"));
    let rows = match read_rows(&run, &filter) {
        Ok(rows) => rows,
        Err(problem) => {
            output.print(format_args!("Cannot trace {}: {problem}", run.display()))?;
            return Ok(BAD_ARGUMENTS);
        }
    };

    for row in &rows {
        writeln!(output.writer, "{row}")?;
    }
    output.writer.flush()?;

    if rows.is_empty() {
        warn(format_args!("The trace of {} has no such rows.", run.display()));
    }
    suggest_minimal_test(&run);
    Ok(VALID)
}

/// Tells the user how to trace the minimal test of a run, if the run has one.
fn suggest_minimal_test(run: &Path) {
    let folder = folder_of(run).join(MINIMAL_TEST);
    if folder.is_dir() {
        let command = format!("gloomers trace {}", shell_word(&folder.to_string_lossy()));
        warn(format_args!("This is the full run. For its minimal test, run `{command}`."));
    }
}

/// Validates the options that select rows.
fn read_filter(arguments: &TraceArguments) -> Result<Filter, Rejection> {
    let mut reader = OptionReader::default();
    let from = reader.duration("from", BareNumber::Seconds, arguments.from.as_ref(), |_| None);
    let to = reader.duration("to", BareNumber::Seconds, arguments.to.as_ref(), |to| {
        if from.is_some_and(|from| to < from) { Some("not be earlier than --from") } else { None }
    });
    reader.check()?;

    let to_micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
    Ok(Filter::new(arguments.node.clone(), from.map(to_micros), to.map(to_micros)))
}

/// Reads a run, and returns the rows of its trace that pass the filter.
fn read_rows(run: &Path, filter: &Filter) -> Result<Vec<String>, TraceError> {
    let _activity = Activity::begin("reading the run");
    let folder = folder_of(run);
    let (setting, journal) = stored_run::messages(run, &stored_run::results(folder))?;
    let judged_history = history(&history_file(folder.to_owned()), setting.workload)?;
    // Prefer the history that includes the operations after the end of the test.
    let history = whole_history(folder, &setting)?.unwrap_or(judged_history);

    let evidence = Evidence::new(&setting, &history, &journal);
    if let Some(name) = filter.hosts.iter().find(|name| !trace::has_host(&evidence, name)) {
        return Err(TraceError::UnknownHost { name: name.clone(), nodes: setting.nodes.clone() });
    }
    Ok(trace::whole(&evidence, &Locations::stored(folder).send_places(), filter))
}
