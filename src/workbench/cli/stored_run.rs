//! Reads a stored run for the commands that explain or replay it.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use gossip_gloomers_checker::history::open;
use gossip_gloomers_diagnosis::explain::RunInfo;
use gossip_gloomers_diagnosis::explain::file::FILE_NAME;
use gossip_gloomers_diagnosis::findings::CheckFailure;
use gossip_gloomers_diagnosis::locate;
use gossip_gloomers_simulator::judge::Check;
use gossip_gloomers_simulator::network::Journal;
use gossip_gloomers_simulator::runner::TestConfig;
use serde_json::Value as Json;

use super::notes::warn;
use super::options::{Rejection, TestOptions};
use super::stored_history::parse_history;
use crate::report::store::{ERROR, WHOLE_HISTORY};
use crate::report::{cause, stored_test};

/// The files of a run that the commands read beside its history.
const RUN_FILES: [&str; 7] =
    ["results.json", FILE_NAME, WHOLE_HISTORY, ERROR, stored_test::FILE_NAME, locate::FILE_NAME, cause::EXPLANATION];

/// The words for a file that [`is_record`].
pub(super) const RECORD: &str = "a history or the record of a run";

/// The reason why a stored run cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum RunError {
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
    #[error(
        "it cannot be replayed. That needs a run of a program (--bin) in virtual time (--virtual-time), which this \
         version of gloomers has stored."
    )]
    NotReplayable,
    #[error("its test cannot be replayed: {0}")]
    UnusableTest(String),
}

/// Returns the folder of a run, given that folder or any file in it.
pub(super) fn folder_of(run: &Path) -> &Path {
    if !run.is_file() {
        return run;
    }
    run.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Returns whether `file` is a history, or one of the [`RUN_FILES`] in the folder of a run.
pub(super) fn is_record(file: &Path) -> bool {
    let is_in_run = file.with_file_name(FILE_NAME).exists() || file.with_file_name("results.edn").exists();
    if is_in_run && RUN_FILES.iter().any(|name| file.ends_with(name)) {
        return true;
    }
    // No report is written in EDN, so this also protects a history that is malformed.
    if file.extension().is_some_and(|extension| extension == "edn") {
        return true;
    }
    let Ok(text) = open(file) else { return false };
    parse_history(text).is_ok_and(|history| !history.ops().is_empty())
}

/// Reads the configuration and the message journal of a stored run. `run` is the run folder or any file in it. Warns if
/// a part of the journal had to be ignored. If its [`results`] say that the run was cut short, so does the header.
pub(super) fn messages(run: &Path, results: &Json) -> Result<(RunInfo, Journal), RunError> {
    if !run.exists() {
        return Err(RunError::NoRun);
    }
    let path = folder_of(run).join(FILE_NAME);
    if !path.is_file() {
        return Err(RunError::NoJournal(path));
    }

    let stored = File::open(&path).and_then(gossip_gloomers_diagnosis::explain::file::read);
    let stored = stored.map_err(|source| RunError::UnreadableJournal { path: path.clone(), source })?;
    if let Some(ignored) = stored.ignored {
        warn(format_args!("{}: {ignored}", path.display()));
    }
    let mut header = stored.setting;
    header.is_cut_short |= is_cut_short(results);
    Ok((header, stored.journal))
}

/// Returns the test that repeats the run in `folder`.
pub(super) fn test(folder: &Path) -> Result<TestConfig, RunError> {
    let config = stored_config(folder)?;
    let is_replayable = config.virtual_time && config.has_programs();
    if !is_replayable {
        return Err(RunError::NotReplayable);
    }
    // The programs may have been moved or deleted since the run.
    config.resolved().map_err(|error| RunError::UnusableTest(error.to_string()))?;
    Ok(config)
}

/// Reads and parses the arguments that the run in `folder` has stored.
fn stored_config(folder: &Path) -> Result<TestConfig, RunError> {
    let arguments = stored_test::arguments(folder).map_err(|error| {
        if error.kind() == io::ErrorKind::NotFound {
            RunError::NotReplayable
        } else {
            RunError::UnusableTest(format!("{}: {error}", stored_test::FILE_NAME))
        }
    })?;

    match TestOptions::parse(arguments.into_iter().map(OsString::from)) {
        Ok(options) => Ok(options.config),
        Err(Rejection::Errors(errors)) => Err(RunError::UnusableTest(errors.join("; "))),
        Err(Rejection::Help(_) | Rejection::NoCommand(_)) => Err(RunError::NotReplayable),
    }
}

/// Returns the results of the run in `folder`, or null if they cannot be read.
pub(super) fn results(folder: &Path) -> Json {
    let text = std::fs::read(folder.join("results.json")).ok();
    text.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
}

/// Returns whether a run's history is only the start of a test. Its `header` and its [`results`] may each be missing.
pub(super) fn is_partial(header: Option<&RunInfo>, results: &Json) -> bool {
    let is_settled = !results["gloomers"]["settled-at"].is_null();
    header.is_some_and(RunInfo::has_ended_early) || is_settled || is_cut_short(results)
}

fn is_cut_short(results: &Json) -> bool {
    !results["gloomers"]["cut-short"].is_null()
}

/// Returns the name and the reason of each check that did not pass, according to a run's [`results`].
pub(super) fn failed_checks(results: &Json) -> Vec<CheckFailure<'_>> {
    let mut failed = failed_sections(results);
    for finding in strict_findings(results) {
        if let Some(name) = finding["check"].as_str()
            && let Some(reason) = finding["why"].as_str()
        {
            failed.push(CheckFailure { name, reason: reason.to_owned() });
        }
    }

    // The stored strict findings mix failures with warnings. If the results say which check decided the verdict, drop
    // the possible warnings, so that none of them is presented as the reason for the failure.
    if let Some(decisive) = deciding_check(results).and_then(Check::named) {
        failed.retain(|failure| !may_be_warning(failure.name, decisive));
    }
    failed
}

/// Returns the sections of a run's [`results`] that are not valid. The `gloomers` section is skipped, because
/// [`strict_findings`] lists its failures one by one.
fn failed_sections(results: &Json) -> Vec<CheckFailure<'_>> {
    let has_ended_early = is_partial(None, results);
    let mut failed = Vec::new();
    for (name, result) in results.as_object().into_iter().flatten() {
        let has_failed = result.get("valid").is_some_and(|valid| valid != true);
        let was_skipped = has_ended_early && result["valid"] != false;
        if has_failed && !was_skipped && name != "gloomers" {
            let reason = match result["error"].as_str() {
                Some(error) => error.to_owned(),
                None => format!("the {name} check did not pass"),
            };
            failed.push(CheckFailure { name, reason });
        }
    }
    failed
}

/// Returns whether a finding of the check `name` may be a mere warning in a run that failed because of `decisive`.
fn may_be_warning(name: &str, decisive: Check) -> bool {
    match Check::named(name) {
        None => false,
        Some(check) if check == decisive => false,
        // An anomaly in the history must not precede the decisive check, even in a strict run.
        Some(Check::Gloomers) => true,
        // If one strict check decided, the other strict checks count too.
        Some(check) => check.is_strict() && !decisive.is_strict(),
    }
}

/// Returns the findings of the strict checks in a run's [`results`].
pub(super) fn strict_findings(results: &Json) -> &[Json] {
    results["gloomers"]["strict-findings"].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the name of the check that made a run fail, according to its [`results`].
pub(super) fn deciding_check(results: &Json) -> Option<&str> {
    results["gloomers"]["signature"]["check"].as_str()
}
