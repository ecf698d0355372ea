//! `gloomers debug`: replays a stored run up to an instant, and saves one node there as a core file for a debugger.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use gossip_gloomers_checker::quote::{one_line, quote, shell_word};
use gossip_gloomers_diagnosis::explain::Evidence;
use gossip_gloomers_diagnosis::explain::words::seconds;
use gossip_gloomers_diagnosis::locate::cores::{self, CoreError, CoreFile, Instant};
use gossip_gloomers_inspector::Language;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::program::file_name;
use gossip_gloomers_simulator::network::MessageRecord;
use gossip_gloomers_simulator::runner::activity::Activity;

use super::options::{CommonArguments, OptionReader, StoreConfigFile};
use super::stored_history::{HistoryError, history, history_file, whole_history};
use super::stored_run::{self, RunError, folder_of};
use super::{Output, reject};
use crate::exit_status::{BAD_ARGUMENTS, BROKEN, VALID};

/// Replay a stored run, and save a node for its debugger
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("instant").required(true)))]
pub(super) struct DebugArguments {
    /// The run folder [default: store/latest]
    ///
    /// The run folder [default: the latest run in --store]
    run: Option<PathBuf>,
    /// Stop at this time, such as 1.5s
    ///
    /// Stop at this time in the history, which needs a unit, as in 1.5s
    #[arg(long, value_name = "TIME", group = "instant")]
    at: Option<String>,
    /// Stop at this message
    ///
    /// Stop when a node sends the message with this ID, or just before it receives it from a client or a service
    #[arg(long, value_name = "ID", group = "instant")]
    message: Option<u64>,
    /// Stop at the reply to this operation
    ///
    /// Stop when a node replies to the operation with this index, or when the operation ends without a reply
    #[arg(long, value_name = "INDEX", group = "instant")]
    op: Option<u64>,
    /// The node to save
    ///
    /// The node or client program to save [default: the node of the message or operation]
    #[arg(long, value_name = "N")]
    node: Option<String>,
    #[command(flatten)]
    pub(super) common: CommonArguments,
    #[command(flatten)]
    config: StoreConfigFile,
}

/// The reason why no node can be saved.
#[derive(Debug, thiserror::Error)]
enum DebugError {
    #[error(transparent)]
    Run(#[from] RunError),
    #[error(transparent)]
    History(#[from] HistoryError),
    #[error(transparent)]
    Core(#[from] CoreError),
    /// The arguments do not describe an instant and a node of the run.
    #[error("{0}")]
    NotFound(String),
}

impl DebugError {
    const fn exit_status(&self) -> u8 {
        let is_broken = matches!(self, Self::Core(CoreError::Diverged(_) | CoreError::Io { .. }));
        if is_broken { BROKEN } else { BAD_ARGUMENTS }
    }
}

/// The instant at which the replay stops.
struct StopPoint<'a> {
    instant: Instant<'a>,
    /// The node that the instant concerns, if there is one.
    node: Option<&'a str>,
    /// A description that follows "stopped".
    description: String,
    /// A short name for the core file.
    name: String,
}

/// The core files of a node.
struct SavedNode {
    /// A sentence that says where the replay stopped.
    summary: String,
    files: Vec<CoreFile>,
}

/// Writes the core files, and prints the command that opens each.
pub(super) fn debug(arguments: &DebugArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let mut reader = OptionReader::default();
    let at = reader.duration_with_unit("at", arguments.at.as_ref());
    if let Err(rejection) = reader.check() {
        return reject(&rejection, output);
    }

    let run = arguments.run.clone().unwrap_or_else(|| output.store.join("latest"));
    match save_node(arguments, at, &run) {
        Ok(SavedNode { summary, files }) => {
            output.print(summary)?;
            for file in &files {
                writeln!(output.writer, "{}", one_line(&debugger_command(file)))?;
            }
            Ok(VALID)
        }
        Err(problem) => {
            output.print(format_args!("Cannot debug {}: {problem}", run.display()))?;
            Ok(problem.exit_status())
        }
    }
}

/// Replays the run up to the requested instant, and writes the node's core files. `at` is the parsed value of `--at`.
fn save_node(arguments: &DebugArguments, at: Option<Duration>, run: &Path) -> Result<SavedNode, DebugError> {
    let activity = Activity::begin("reading the run");
    let folder = folder_of(run);
    let (setting, journal) = stored_run::messages(run, &stored_run::results(folder))?;
    let judged_history = history(&history_file(folder.to_owned()), setting.workload)?;
    let config = stored_run::test(folder)?;
    // Prefer the history that includes the operations after the end of the test.
    let history = whole_history(folder, &setting)?.unwrap_or(judged_history);

    let evidence = Evidence::new(&setting, &history, &journal);
    let stop = stop_point(arguments, at, &evidence).map_err(DebugError::NotFound)?;
    let node = node_to_save(arguments, &stop, &setting.nodes)?;
    let Some(host_index) = evidence.host_index(node) else {
        return Err(DebugError::NotFound(format!("there is no node named {}", quote(node))));
    };

    let _activity = activity.then("replaying the test");
    let core_folder = private_folder()?;
    let prefix = core_folder.join(format!("{}-{}", file_name(node), stop.name));
    let written = cores::write(&config, &evidence, host_index, stop.instant, &prefix);
    if written.is_err() {
        std::fs::remove_dir_all(&core_folder).ok();
    }
    let files = written?;

    let summary = format!("The replay stopped {}. To inspect {node} at that instant, run:", stop.description);
    Ok(SavedNode { summary, files })
}

/// Returns the node that `--node` names, or else the node that `stop` concerns, or else the only one of the `nodes`.
fn node_to_save<'a>(
    arguments: &'a DebugArguments,
    stop: &StopPoint<'a>,
    nodes: &'a [String],
) -> Result<&'a str, DebugError> {
    if let Some(node) = arguments.node.as_deref().or(stop.node) {
        return Ok(node);
    }
    match nodes {
        [node] => Ok(node),
        _ => Err(DebugError::NotFound("the run has several nodes; choose one with --node".into())),
    }
}

/// Creates a folder for core files that only its owner can read. A core file holds the node's environment, which may
/// have secrets, so it does not belong in the run's folder, which users share.
fn private_folder() -> Result<PathBuf, CoreError> {
    let path = std::env::temp_dir().join(format!("gloomers-core-{:016x}", rand::random::<u64>()));
    match DirBuilder::new().mode(0o700).create(&path) {
        Ok(()) => Ok(path),
        Err(source) => Err(CoreError::Io { path, source }),
    }
}

/// Finds the instant that `--message`, `--op` or `--at` names. `at` is the parsed value of `--at`.
fn stop_point<'a>(
    arguments: &DebugArguments,
    at: Option<Duration>,
    evidence: &Evidence<'a>,
) -> Result<StopPoint<'a>, String> {
    if let Some(id) = arguments.message {
        let Some(record) = evidence.journal.records().iter().find(|record| record.id == id) else {
            return Err(format!("the journal has no message {id}"));
        };
        return stop_at_message(evidence, record);
    }
    if let Some(index) = arguments.op {
        return stop_at_operation(evidence, index);
    }
    Ok(stop_at_time(evidence, at.expect("the parser requires one of --message, --op and --at")))
}

/// Stops at a time in the history.
fn stop_at_time<'a>(evidence: &Evidence<'a>, at: Duration) -> StopPoint<'a> {
    let at_us = i64::try_from(at.as_micros()).unwrap_or(i64::MAX);
    // Include what happens within that microsecond, because reports round times down.
    let instant = Instant::Before(evidence.time(at_us) + Duration::from_micros(1));
    StopPoint { instant, node: None, description: format!("at {}", seconds(at_us)), name: format!("{at_us}us") }
}

/// Stops at the reply to an operation, or at the operation's end if it has no reply.
fn stop_at_operation<'a>(evidence: &Evidence<'a>, index: u64) -> Result<StopPoint<'a>, String> {
    let Some((node, during)) = evidence.extent_of(index) else {
        return Err(format!("there is no client operation with index {index}"));
    };
    if let Some(reply) = evidence.reply_of(index) {
        return stop_at_message(evidence, reply);
    }

    let end_us = *during.end();
    Ok(StopPoint {
        instant: Instant::Before(evidence.time(end_us)),
        node: Some(node),
        description: format!("at {}, when the operation was still without a reply", seconds(end_us)),
        name: format!("op-{index}"),
    })
}

/// Stops while a node sends the message. If the sender is not a node, stops just before the message arrives.
fn stop_at_message<'a>(evidence: &Evidence<'_>, record: &'a MessageRecord) -> Result<StopPoint<'a>, String> {
    let MessageRecord { id, src, dest, .. } = record;
    let name = format!("message-{id}");
    if evidence.node_index(src).is_some() {
        let description = format!("at {}, as {src} was sending message {id}", seconds(evidence.us(record.sent)));
        return Ok(StopPoint { instant: Instant::Sending(record), node: Some(src), description, name });
    }

    let arrival =
        record.arrivals().next().ok_or_else(|| format!("message {id} from {src} did not reach {dest} in this run"))?;
    let description = format!("at {}, just before {dest} received message {id}", seconds(evidence.us(arrival)));
    Ok(StopPoint { instant: Instant::Before(arrival), node: Some(dest), description, name })
}

/// Returns the shell command that opens a core file in the usual debugger for its language.
fn debugger_command(CoreFile { path, executable, language }: &CoreFile) -> String {
    let [core, program] = [path, executable].map(|path| shell_word(&path.to_string_lossy()).into_owned());
    match language {
        Some(Language::Go) => format!("dlv core {program} {core}"),
        Some(Language::Python) => format!("py-spy dump --locals --core {core}"),
        Some(Language::Native) | None => format!("gdb {program} {core}"),
    }
}
