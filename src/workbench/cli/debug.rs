//! `gloomers debug`: replays a stored run up to an instant, and saves one node there as a core file for a debugger.

use std::io;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use gossip_gloomers_checker::quote::{one_line, quote, shell_word};
use gossip_gloomers_diagnosis::explain::Evidence;
use gossip_gloomers_diagnosis::explain::words::seconds;
use gossip_gloomers_diagnosis::locate::cores::{self, CoreError, CoreFile, Instant};
use gossip_gloomers_inspector::Language;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::program::file_name;
use gossip_gloomers_simulator::config::options::BareNumber;
use gossip_gloomers_simulator::network::MessageRecord;
use gossip_gloomers_simulator::runner::activity::Activity;

use super::check::{HistoryError, file, history, whole_history};
use super::options::{CommonArguments, OptionReader, StoreConfigFile};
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

/// Writes the core files, and prints the command that opens each.
pub(super) fn debug(arguments: &DebugArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let mut reader = OptionReader::default();
    let at = reader.duration(("at", BareNumber::Refused), arguments.at.as_ref(), |_| None);
    if let Err(rejection) = reader.check() {
        return reject(&rejection, output);
    }
    let run = arguments.run.clone().unwrap_or_else(|| output.store.join("latest"));
    match save(arguments, at, &run) {
        Ok((summary, files)) => {
            output.print(summary)?;
            files.iter().try_for_each(|file| writeln!(output.writer, "{}", one_line(&command(file))))?;
            Ok(VALID)
        }
        Err(problem) => {
            output.print(format_args!("Cannot debug {}: {problem}", run.display()))?;
            let is_broken = matches!(problem, DebugError::Core(CoreError::Diverged(_) | CoreError::Io { .. }));
            Ok(if is_broken { BROKEN } else { BAD_ARGUMENTS })
        }
    }
}

/// Replays the run. Returns a sentence that says where the replay stopped, and the core files.
fn save(arguments: &DebugArguments, at: Option<Duration>, run: &Path) -> Result<(String, Vec<CoreFile>), DebugError> {
    let activity = Activity::begin("reading the run");
    let ((setting, journal), folder) = (stored_run::messages(run)?, folder_of(run));
    let (history, config) = (history(&file(folder.to_owned()), setting.workload)?, stored_run::test(folder)?);
    let history = whole_history(folder, &setting)?.unwrap_or(history);
    let evidence = Evidence::new(&setting, &history, &journal);
    let StopPoint { instant, node, description, name } =
        target(arguments, at, &evidence).map_err(DebugError::NotFound)?;
    let only_node = (setting.nodes.len() == 1).then(|| &*setting.nodes[0]);
    let node = arguments.node.as_deref().or(node).or(only_node);
    let node = node.ok_or_else(|| DebugError::NotFound("the run has several nodes; choose one with --node".into()))?;
    let unknown = || DebugError::NotFound(format!("there is no node named {}", quote(node)));
    let index = evidence.host_index(node).ok_or_else(unknown)?;

    let _activity = activity.then("replaying the test");
    // The next test moves the link `latest`, which would break the printed command.
    let folder = folder.read_link().map_or_else(|_| folder.to_owned(), |target| folder.with_file_name(target));
    let files =
        cores::write(&config, &evidence, (index, instant), &folder.join(format!("{}-{name}", file_name(node))))?;
    Ok((format!("The replay stopped {description}. To inspect {node} at that instant, run:"), files))
}

fn target<'a>(
    arguments: &DebugArguments,
    at: Option<Duration>,
    evidence: &Evidence<'a>,
) -> Result<StopPoint<'a>, String> {
    if let Some(id) = arguments.message {
        let record = evidence.journal.records().iter().find(|record| record.id == id);
        return of_message(evidence, record.ok_or_else(|| format!("the journal has no message {id}"))?);
    }
    if let Some(op) = arguments.op {
        let (node, during) =
            evidence.extent_of(op).ok_or_else(|| format!("there is no client operation with index {op}"))?;
        let without_reply = || StopPoint {
            instant: Instant::Before(evidence.time(*during.end())),
            node: Some(node),
            description: format!("at {}, when the operation was still without a reply", seconds(*during.end())),
            name: format!("op-{op}"),
        };
        return evidence.reply_of(op).map_or_else(|| Ok(without_reply()), |reply| of_message(evidence, reply));
    }
    let at = at.expect("the parser requires an instant");
    let us = i64::try_from(at.as_micros()).unwrap_or(i64::MAX);
    // Include what happens within that microsecond, because reports round times down.
    let instant = Instant::Before(evidence.time(us) + Duration::from_micros(1));
    Ok(StopPoint { instant, node: None, description: format!("at {}", seconds(us)), name: format!("{us}us") })
}

fn of_message<'a>(evidence: &Evidence<'_>, record: &'a MessageRecord) -> Result<StopPoint<'a>, String> {
    let (MessageRecord { id, src, dest, .. }, name) = (record, format!("message-{}", record.id));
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
fn command(CoreFile { path, executable, language }: &CoreFile) -> String {
    let [core, program] = [path, executable].map(|path| shell_word(&path.to_string_lossy()).into_owned());
    match language {
        Some(Language::Go) => format!("dlv core {program} {core}"),
        Some(Language::Python) => format!("py-spy dump --locals --core {core}"),
        Some(Language::Native) | None => format!("gdb {program} {core}"),
    }
}
