//! One history argument of `gloomers check`, and the files of a run that stand beside it.

use std::path::{Path, PathBuf};

use gossip_gloomers_checker::check::net::{Counts, Traffic};
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::history::History;
use gossip_gloomers_diagnosis::explain::{Evidence, RunInfo};
use gossip_gloomers_simulator::network::Journal;
use gossip_gloomers_simulator::runner::activity::Activity;
use gossip_gloomers_simulator::workload::WorkloadKind;
use serde_json::Value as Json;

use super::recorded::{RecordedRun, logged_workload, read_edn};
use crate::cli::notes::warn;
use crate::cli::stored_history::{HISTORY_FILES, history_file};
use crate::cli::stored_run::{self, RunError, folder_of};

/// The history argument that stands for stdin.
const STDIN: &str = "-";

/// The place from which a history is read.
pub(super) struct HistorySource {
    /// The name by which reports refer to the history.
    pub(super) name: String,
    /// The history file, or `None` for stdin.
    pub(super) file: Option<PathBuf>,
    /// Whether the argument names a run's folder, rather than a history file.
    pub(super) is_folder: bool,
    /// The journal beside the file, with its header. A Maelstrom run has none.
    messages: Result<(RunInfo, Journal), RunError>,
    /// The content of `results.json` beside the file, or null.
    results: Json,
}

impl HistorySource {
    /// Finds the history that an argument names, and reads the journal beside it.
    pub(super) fn open(argument: &Path) -> Self {
        if argument == Path::new(STDIN) {
            return Self {
                name: STDIN.to_owned(),
                file: None,
                is_folder: false,
                messages: Err(RunError::NoRun),
                results: Json::Null,
            };
        }
        let file = history_file(argument.to_owned());
        let _activity = Activity::begin("reading the messages");
        let results = stored_run::results(folder_of(&file));
        let messages = stored_run::messages(&file, &results);
        Self { name: file.display().to_string(), file: Some(file), is_folder: argument.is_dir(), messages, results }
    }

    pub(super) fn folder(&self) -> Option<&Path> {
        self.file.as_deref().map(folder_of)
    }

    /// Returns the header of the journal.
    pub(super) fn run_info(&self) -> Option<&RunInfo> {
        self.messages.as_ref().ok().map(|(info, _)| info)
    }

    /// Returns the workload of the run in the history's folder.
    pub(super) fn workload(&self) -> Option<WorkloadKind> {
        match self.run_info() {
            Some(info) => Some(info.workload),
            None => workload_of_folder(self.folder()?).or_else(|| logged_workload(self.folder()?)),
        }
    }

    /// Returns whether this is the history that a run of `workload` wrote, judging by the file's name and its folder.
    pub(super) fn is_from_run_of(&self, workload: WorkloadKind) -> bool {
        let Some(file) = &self.file else { return false };
        let has_usual_name = HISTORY_FILES.iter().any(|name| file.ends_with(name));
        has_usual_name && self.workload() == Some(workload)
    }

    /// Reads the requirements and the verdict of the run in the history's folder.
    pub(super) fn read_run(&self) -> Option<RecordedRun> {
        let crashes = match &self.messages {
            Ok((_, journal)) => journal.crashes(),
            Err(_) => &[],
        };
        Some(RecordedRun::read(self.folder()?, &self.results, self.run_info(), crashes))
    }

    /// Reads the message counts from the results in the history's folder, because a history does not contain them.
    pub(super) fn read_counts(&self) -> Option<Counts> {
        let results_file = self.file.as_ref()?.with_file_name("results.edn");
        let results = read_edn(&results_file)?;
        let net = results.get("net")?;
        Some(Counts { all: traffic(net, "all")?, clients: traffic(net, "clients")?, servers: traffic(net, "servers")? })
    }

    /// Combines the history with the journal. Warns if there is a journal that cannot be read.
    pub(super) fn evidence<'a>(&'a self, history: &'a History) -> Option<Evidence<'a>> {
        if let Err(error @ RunError::UnreadableJournal { .. }) = &self.messages {
            warn(format_args!("Checking the history without its messages. {error}"));
        }
        let (info, journal) = self.messages.as_ref().ok()?;
        Some(Evidence::new(info, history, journal))
    }
}

/// Returns an error if several of the `paths` stand for stdin.
pub(super) fn stdin_problem(paths: &[PathBuf]) -> Option<String> {
    let stdin_count = paths.iter().filter(|path| *path == Path::new(STDIN)).count();
    if stdin_count <= 1 {
        return None;
    }
    Some(format!("\"{STDIN}\" is given more than once, but stdin can be read only once"))
}

/// Returns the workload of a run without a journal, which Maelstrom and every release store in `WORKLOAD/START-TIME`.
fn workload_of_folder(folder: &Path) -> Option<WorkloadKind> {
    let folder = folder.canonicalize().ok()?;
    let run_name = folder.file_name()?.to_str()?;
    let is_start_time = run_name.split_once('T').is_some_and(|(date, _time)| date.parse::<u32>().is_ok());
    if !is_start_time {
        return None;
    }
    let workload_name = folder.parent()?.file_name()?.to_str()?;
    WorkloadKind::named(workload_name).ok()
}

/// Returns the message counts of one `group` in the `net` section of a run's results.
fn traffic(net: &Value, group: &str) -> Option<Traffic> {
    let counts = net.get(group)?;
    let count = |key: &str| {
        let number = counts.get(key)?.as_int()?;
        usize::try_from(number).ok()
    };
    Some(Traffic { send: count("send-count")?, recv: count("recv-count")?, msg: count("msg-count")? })
}
