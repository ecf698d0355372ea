//! `gloomers check`: checks a stored history, of `gloomers` or Maelstrom, as `gloomers test` does after a run.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;

use super::explain::messages;
use super::{BAD_ARGUMENTS, Output, name_tested, reject};
use crate::check::net::{Counts, Traffic};
use crate::check::{self, Verdict};
use crate::cli::options::{JudgementArguments, Rejection, judgement, workload_named, workloads};
use crate::edn;
use crate::explain::Evidence;
use crate::history::{History, open};
use crate::judge::judge_history;
use crate::report::findings::Findings;
use crate::report::finish::{print_json_error, print_report, status_of, time_limit};
use crate::report::summary::{Facts, closing, summary};
use crate::workload::{WorkloadKind, shape};

/// The names of histories in a folder, the best first: `history.txt` has no times.
const HISTORIES: [&str; 7] = [
    "history.edn",
    "history.edn.zst",
    "history.edn.gz",
    "history.json",
    "history.jsonl",
    "history.txt",
    "history.txt.zst",
];

const STATUS: &str = "Exit status: 0 if the history is valid, 1 if it is not, 2 if that cannot be decided, 254 for bad \
    arguments and for a file that is not a history of the workload.";

/// Checks a stored history, of gloomers or Maelstrom; also called analyze
#[derive(Debug, Args)]
#[command(after_help = workloads(STATUS))]
pub(super) struct CheckArguments {
    /// A history in EDN, JSON or as history.txt, packed or not, or the folder it is in
    history: PathBuf,
    /// What was tested
    #[arg(short, long, value_name = "NAME")]
    workload: String,
    #[command(flatten)]
    judgement: JudgementArguments,
}

/// Checks a history and prints the report; returns an exit status as a test does.
pub(super) fn check(arguments: &CheckArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let (judgement, workload) = (judgement(&arguments.judgement), workload_named(&arguments.workload));
    let ((availability, consistency_models, report), workload) = match (judgement, workload) {
        (Ok(judgement), Ok(workload)) => (judgement, workload),
        (judgement, workload) => {
            let errors = judgement.err().into_iter().flatten().chain(workload.err()).collect();
            return reject(&Rejection::Errors(errors), output);
        }
    };
    let file = file(arguments.history.clone());
    let history = match history(&file, workload) {
        Ok(history) => history,
        Err(problem) => {
            let problem = format!("{} cannot be checked: {problem}", file.display());
            if report.json {
                print_json_error(&problem, output.page)?;
            } else {
                writeln!(output.page, "{problem}")?;
            }
            return Ok(BAD_ARGUMENTS);
        }
    };
    let counts = counts(&file.with_file_name("results.edn"));
    // A history of Maelstrom has no messages beside it, and no scenario.
    let messages = messages(&file).ok();
    let sent = messages
        .as_ref()
        .map_or_else(Vec::new, |(setting, journal)| Evidence::new(setting, &history, journal).scenario_values());
    let rules = check::Options { availability, consistency_models, budget: time_limit(report.check_timeout), sent };
    let is_strict = arguments.judgement.strict;
    let assessment = judge_history(workload, &history, &rules, counts.as_ref(), is_strict);
    let (results, verdict, edn) = (&assessment.results, assessment.verdict, assessment.to_edn());
    let status = status_of(verdict);
    if report.json {
        writeln!(output.page, "{}", edn.to_json())?;
        return Ok(status);
    }
    if let Some((setting, _)) = &messages {
        name_tested(&setting.tested, output.page)?;
    }
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new(".")).to_owned();
    let explained = match &messages {
        _ if verdict == Verdict::True => Vec::new(),
        Some((setting, journal)) => {
            let evidence = Evidence::new(setting, &history, journal);
            Findings::of(&evidence, Some(&*results.workload), is_strict).briefly(&folder)
        }
        None => Findings::of_history(&*results.workload).in_full(),
    };
    let summary = summary(&assessment, &Facts { folder, ..Facts::default() }, output.screen);
    let printed = report.verbose.then_some(&edn);
    print_report(
        output.page,
        output.screen,
        printed,
        &explained,
        &summary,
        &closing(&assessment, None, output.screen),
    )?;
    Ok(status)
}

/// The message counts of the results beside a history, which does not contain them.
fn counts(results: &Path) -> Option<Counts> {
    let results = edn::read(&fs::read_to_string(results).ok()?).ok()?;
    let net = results.get("net")?;
    let traffic = |group: &str| {
        let count = |key: &str| usize::try_from(net.get(group)?.get(key)?.as_int()?).ok();
        Some(Traffic { send: count("send-count")?, recv: count("recv-count")?, msg: count("msg-count")? })
    };
    Some(Counts { all: traffic("all")?, clients: traffic("clients")?, servers: traffic("servers")? })
}

/// The file of the history, where `path` may be its folder.
pub(super) fn file(path: PathBuf) -> PathBuf {
    if !path.is_dir() {
        return path;
    }
    let mut files = HISTORIES.iter().map(|name| path.join(name));
    files.find(|file| file.exists()).unwrap_or_else(|| path.join(HISTORIES[0]))
}

/// Reads a history, whose operations must be those of the workload.
pub(super) fn history(file: &Path, workload: WorkloadKind) -> Result<History, String> {
    let text = open(file).map_err(|error| error.to_string())?;
    let history = History::read(text).map_err(|error| error.to_string())?;
    shape::prepared(workload, history).map_err(|foreign| foreign.to_string())
}
