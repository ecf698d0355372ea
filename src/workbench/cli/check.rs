//! `gloomers check`: checks stored histories, of `gloomers`, Maelstrom or other programs.

use std::fs;
use std::io::{self, BufRead};
use std::path::{Path, PathBuf};

use clap::Args;

use super::explain::messages;
use super::{BAD_ARGUMENTS, Output, name_tested, reject};
use crate::check::net::{Counts, Traffic};
use crate::check::{self, Verdict};
use crate::cli::options::{JudgementArguments, Rejection, judgement, workload_named, workloads};
use crate::edn::{self, Value};
use crate::explain::Evidence;
use crate::history::{History, decoded, open};
use crate::judge::{Note, StoredJudgement, StoredRules, judge_stored};
use crate::quote::{one_line, quote};
use crate::report::findings::Findings;
use crate::report::finish::{ReportOptions, print_json_error, print_report, status_of, time_limit};
use crate::report::screen::Screen;
use crate::report::summary::{Facts, closing, summary, warning_lines};
use crate::terminal::write_line;
use crate::workload::{Data, WorkloadKind, shape};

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

/// The name of stdin among the histories.
const STDIN: &str = "-";

const STATUS: &str = "Exit status: 0 if every history is valid, 1 if one is not, 2 if that cannot be decided or \
    nothing was judged, 254 for bad arguments and for a file that is not a history of the workload.";

/// Checks stored histories, of gloomers or Maelstrom; also called analyze
#[derive(Debug, Args)]
#[command(after_help = workloads(STATUS))]
pub(super) struct CheckArguments {
    /// A history in EDN, JSON or as history.txt, packed or not; the folder it is in; or - for stdin
    #[arg(required = true)]
    history: Vec<PathBuf>,
    /// What was tested
    #[arg(short, long, value_name = "NAME")]
    workload: String,
    /// The value of every register before its first write, in EDN or JSON [default: nil]
    #[arg(long, value_name = "V")]
    initial_value: Option<String>,
    /// Turn off Maelstrom's rule that every kind of operation must succeed at least once
    #[arg(long)]
    no_stats: bool,
    #[command(flatten)]
    judgement: JudgementArguments,
}

/// The validated arguments, which apply to every history.
struct Request {
    workload: WorkloadKind,
    /// The options of the checkers, without the budget and the values that belong to one history.
    options: check::Options,
    rules: StoredRules,
    report: ReportOptions,
    /// A note for each option that the workload does not use.
    unused: Vec<Note>,
}

/// Checks the histories and prints their reports; returns the exit status of the worst.
pub(super) fn check(arguments: &CheckArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let request = match Request::new(arguments) {
        Ok(request) => request,
        Err(errors) => return reject(&Rejection::Errors(errors), output),
    };
    let has_overview = arguments.history.len() > 1 && !request.report.json;
    let (mut verdicts, mut overview) = (Vec::new(), String::new());
    for path in &arguments.history {
        let name = quote(&path.display().to_string());
        if has_overview {
            writeln!(output.page, "==> {name} <==")?;
        }
        let verdict = request.check(path, output)?;
        if has_overview {
            writeln!(output.page)?;
            overview.extend([name.as_str(), "\t", verdict.map_or("not checked", Verdict::word), "\n"]);
        }
        verdicts.push(verdict);
    }
    write!(output.page, "{overview}")?;
    let worst = verdicts.into_iter().try_fold(Verdict::True, |worst, verdict| Some(worst.merge(verdict?)));
    Ok(worst.map_or(BAD_ARGUMENTS, status_of))
}

impl Request {
    /// Validates the arguments, or lists all errors.
    fn new(arguments: &CheckArguments) -> Result<Self, Vec<String>> {
        let (judgement, workload) = (judgement(&arguments.judgement), workload_named(&arguments.workload));
        let initial = arguments.initial_value.as_deref().map_or(Ok(Value::Nil), initial_value);
        let is_stdin_repeated = arguments.history.iter().filter(|path| *path == Path::new(STDIN)).count() > 1;
        let repeated =
            is_stdin_repeated.then(|| format!("\"{STDIN}\" is given twice, but stdin can be read only once"));
        match (judgement, workload, initial, repeated) {
            (Ok((availability, consistency_models, report)), Ok(workload), Ok(initial_value), None) => {
                let options = check::Options { availability, consistency_models, initial_value, ..Default::default() };
                let rules = StoredRules { is_strict: arguments.judgement.strict, ignores_stats: arguments.no_stats };
                Ok(Self { workload, unused: unused_options(arguments, workload, &options), options, rules, report })
            }
            (judgement, workload, initial, repeated) => {
                let others = workload.err().into_iter().chain(initial.err()).chain(repeated);
                Err(judgement.err().into_iter().flatten().chain(others).collect())
            }
        }
    }

    /// Checks one history and prints its report; returns its verdict, or `None` if it cannot be checked.
    fn check(&self, path: &Path, output: &mut Output<'_>) -> io::Result<Option<Verdict>> {
        let file = (path != Path::new(STDIN)).then(|| file(path.to_owned()));
        let name = file.as_deref().unwrap_or(path).display().to_string();
        let history = match self.read(file.as_deref()) {
            Ok(history) => history,
            Err(problem) => {
                let problem = format!("{} cannot be checked: {problem}", quote(&name));
                if self.report.json {
                    print_json_error(&problem, output.page)?;
                } else {
                    write_line(output.page, problem)?;
                }
                return Ok(None);
            }
        };
        let counts = file.as_ref().and_then(|file| counts(&file.with_file_name("results.edn")));
        // A history of Maelstrom has no messages beside it, and no scenario.
        let messages = file.as_ref().and_then(|file| messages(file).ok());
        let evidence = messages.as_ref().map(|(setting, journal)| Evidence::new(setting, &history, journal));
        let sent = evidence.as_ref().map_or_else(Vec::new, Evidence::scenario_values);
        let options = check::Options { budget: time_limit(self.report.check_timeout), sent, ..self.options.clone() };
        let mut judged = judge_stored(self.workload, &history, &options, counts.as_ref(), self.rules);
        judged.notes.extend_from_slice(&self.unused);

        let (assessment, edn) = (&judged.assessment, judged.to_edn(&name));
        if self.report.json {
            writeln!(output.page, "{}", edn.to_json())?;
            return Ok(Some(assessment.verdict));
        }
        if let Some((setting, _)) = &messages {
            name_tested(&one_line(&setting.tested), output.page)?;
        }
        let report = &*assessment.results.workload;
        let explained = match evidence.zip(file.as_deref()) {
            _ if assessment.verdict == Verdict::True => Vec::new(),
            Some((evidence, file)) => {
                let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
                let counts_extended = self.rules.is_strict || !report.requested_violations().is_empty();
                Findings::of(&evidence, Some(report), counts_extended).briefly(folder)
            }
            None => Findings::of_history(report).in_full(),
        };
        let facts = Facts { notes: judged.notes.iter().map(ToString::to_string).collect(), ..Facts::default() };
        let (summary, closing) = (summary(assessment, &facts, output.screen), self.closing(&judged, output.screen));
        print_report(output.page, output.screen, self.report.verbose.then_some(&edn), &explained, &summary, &closing)?;
        Ok(Some(assessment.verdict))
    }

    /// Reads the history in a file, or from stdin.
    fn read(&self, file: Option<&Path>) -> Result<History, String> {
        let history = parsed(file.map_or_else(|| decoded(io::stdin()), open), self.workload)?;
        let initial = &self.options.initial_value;
        if self.workload.descriptor().data != Data::Versions || initial.is_nil() {
            return Ok(history);
        }
        shape::with_initial_as_nil(history, initial).map_err(|error| error.to_string())
    }

    /// The end of a report. A failure of the statistics rule alone gets a line of its own, so that nobody takes it for
    /// a violation of consistency.
    fn closing(&self, judged: &StoredJudgement, screen: Screen) -> String {
        if !judged.fails_only_stats() {
            return closing(&judged.assessment, None, screen);
        }
        let is_of_registers = self.workload.descriptor().data == Data::Registers;
        let passes = if is_of_registers { "is linearizable" } else { "passes the check of its workload" };
        format!(
            "{}The history {passes}, but fails Maelstrom's statistics rule that every kind of operation succeeds at \
             least once; --no-stats turns that rule off.",
            warning_lines(&judged.assessment, screen)
        )
    }
}

/// Parses `--initial-value`. A bare word is a string, since a shell removes the quotes around it.
fn initial_value(text: &str) -> Result<Value, String> {
    match edn::read(text) {
        Ok(Value::Symbol(word)) => Ok(Value::Str(word)),
        Ok(value) => Ok(value),
        Err(error) => Err(format!("Failed to validate \"--initial-value {}\": {error}", quote(text))),
    }
}

/// A note for each option that was given and that the workload does not use.
fn unused_options(arguments: &CheckArguments, workload: WorkloadKind, options: &check::Options) -> Vec<Note> {
    let (data, given) = (workload.descriptor().data, &arguments.judgement);
    let unused = [
        ("--initial-value", arguments.initial_value.is_some() && !matches!(data, Data::Registers | Data::Versions)),
        (
            "--check-timeout",
            given.check_timeout.is_some() && !matches!(data, Data::Registers | Data::Lists | Data::Versions),
        ),
        ("--strict", given.strict && matches!(data, Data::Nothing | Data::Ids)),
    ];
    let unused =
        unused.into_iter().filter(|(_, is_unused)| *is_unused).map(|(name, _)| Note::UnusedOption(name, workload));
    let models = given.consistency_models.first().and_then(|_| workload.unused_models(&options.consistency_models));
    models.map(Note::NotChecked).into_iter().chain(unused).collect()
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
    parsed(open(file), workload)
}

fn parsed(text: io::Result<Box<dyn BufRead>>, workload: WorkloadKind) -> Result<History, String> {
    let history = History::read(text.map_err(|error| error.to_string())?).map_err(|error| error.to_string())?;
    shape::prepared(workload, history).map_err(|foreign| foreign.to_string())
}
