//! Finds and reads the history files of a stored run.

use std::io::{self, BufRead};
use std::path::{Path, PathBuf};

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_checker::history::{self, History, open};
use gossip_gloomers_diagnosis::explain::RunInfo;
use gossip_gloomers_simulator::workload::{WorkloadKind, shape};

use crate::report::store::WHOLE_HISTORY;

/// The history file names to look for in a folder, in order of preference. `history.txt` has no timestamps, and
/// `jepsen.log` is all that a Jepsen test leaves if it does not finish.
pub(super) const HISTORY_FILES: [&str; 8] = [
    "history.edn",
    "history.edn.zst",
    "history.edn.gz",
    "history.json",
    "history.jsonl",
    "history.txt",
    "history.txt.zst",
    "jepsen.log",
];

/// The reason why a history cannot be loaded or checked.
#[derive(Debug, thiserror::Error)]
pub(super) enum HistoryError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The input is not a well-formed history.
    #[error("{0}")]
    Malformed(String),
    /// The operations do not match the workload or its options.
    #[error("{0}")]
    Mismatch(String),
    /// The checker cannot interpret the operations in only one way.
    #[error("{0}")]
    Ambiguous(String),
    #[error("it is not in a run folder that records its workload, so name the workload with -w")]
    NoWorkload,
    #[error("--order time needs an integer :time in every invocation and completion, and no end before its start")]
    NoTimes,
    #[error(
        "it is {} in file order, but {} in the order of its times. Pass --order time if all times come from one \
         clock, or else --order file",
        .0.word(),
        .1.word()
    )]
    TwoOrders(Verdict, Verdict),
}

/// Returns the history file in `path` if it is a folder, and otherwise `path` itself.
pub(super) fn history_file(path: PathBuf) -> PathBuf {
    if !path.is_dir() {
        return path;
    }
    let mut files = HISTORY_FILES.iter().map(|name| path.join(name));
    files.find(|file| file.exists()).unwrap_or_else(|| path.join(HISTORY_FILES[0]))
}

/// Reads a history and checks that its operations belong to the workload.
pub(super) fn history(file: &Path, workload: WorkloadKind) -> Result<History, HistoryError> {
    let text = open(file)?;
    let history = parse_history(text)?;
    // A minimal test may need no operation at all.
    if history.client_ops().next().is_none() { Ok(history) } else { prepare_for_checker(history, workload) }
}

/// Reads the history of the run in `folder` together with the operations after it, if the run has kept them.
pub(super) fn whole_history(folder: &Path, setting: &RunInfo) -> Result<Option<History>, HistoryError> {
    let file = folder.join(WHOLE_HISTORY);
    if file.exists() { history(&file, setting.workload).map(Some) } else { Ok(None) }
}

/// Parses a history without regard to its workload.
pub(super) fn parse_history(text: Box<dyn BufRead>) -> Result<History, HistoryError> {
    history::read(text).map_err(|error| HistoryError::Malformed(error.to_string()))
}

/// Checks that the operations belong to the workload, and brings them into the form that its checker reads.
pub(super) fn prepare_for_checker(history: History, workload: WorkloadKind) -> Result<History, HistoryError> {
    shape::prepared(workload, history).map_err(|error| HistoryError::Mismatch(error.to_string()))
}
