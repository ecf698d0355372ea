//! Reads a stored run for the commands that explain or replay it.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use gossip_gloomers_diagnosis::explain::RunInfo;
use gossip_gloomers_diagnosis::explain::file::FILE_NAME;
use gossip_gloomers_simulator::judge::Check;
use gossip_gloomers_simulator::network::Journal;
use gossip_gloomers_simulator::runner::TestConfig;
use serde_json::Value as Json;

use super::options::{Rejection, TestOptions};
use super::output::warn;
use crate::report::stored_test;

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
    let parent = || run.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if run.is_file() { parent() } else { run }
}

/// Reads the configuration and the message journal of a stored run. `folder` is the run folder or any file in it.
pub(super) fn messages(folder: &Path) -> Result<(RunInfo, Journal), RunError> {
    if !folder.exists() {
        return Err(RunError::NoRun);
    }
    let path = folder_of(folder).join(FILE_NAME);
    if !path.is_file() {
        return Err(RunError::NoJournal(path));
    }
    let stored = File::open(&path).and_then(gossip_gloomers_diagnosis::explain::file::read);
    let stored = stored.map_err(|source| RunError::UnreadableJournal { path: path.clone(), source })?;
    if let Some(ignored) = stored.ignored {
        warn(format_args!("{}: {ignored}", path.display()));
    }
    Ok((stored.setting, stored.journal))
}

/// Returns the test that repeats the run in `folder`.
pub(super) fn test(folder: &Path) -> Result<TestConfig, RunError> {
    let arguments = stored_test::arguments(folder).map_err(|error| {
        if error.kind() == io::ErrorKind::NotFound {
            RunError::NotReplayable
        } else {
            RunError::UnusableTest(format!("{}: {error}", stored_test::FILE_NAME))
        }
    })?;
    let config = match TestOptions::parse(arguments.into_iter().map(OsString::from)) {
        Ok(options) if options.config.virtual_time && options.config.has_programs() => options.config,
        Err(Rejection::Errors(errors)) => return Err(RunError::UnusableTest(errors.join("; "))),
        Ok(_) | Err(Rejection::Help(_) | Rejection::NoCommand(_)) => return Err(RunError::NotReplayable),
    };
    config.resolved().map_err(|error| RunError::UnusableTest(error.to_string()))?;
    Ok(config)
}

/// Returns the results of the run in `folder`, or null if they cannot be read.
pub(super) fn results(folder: &Path) -> Json {
    let text = std::fs::read(folder.join("results.json")).ok();
    text.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
}

/// Returns the name and the reason of each check that did not pass, according to a run's [`results`].
pub(super) fn failed_checks(results: &Json) -> Vec<(&str, String)> {
    let checks = results.as_object().into_iter().flatten().filter(|(name, _)| *name != "gloomers");
    let failed = checks.filter(|(_, check)| check.get("valid").is_some_and(|valid| valid != true));
    let strict = results["gloomers"]["strict-findings"].as_array().into_iter().flatten();
    let strict = strict.filter_map(|finding| Some((finding["check"].as_str()?, finding["why"].as_str()?.to_owned())));
    let failed = failed.map(|(name, check)| {
        let why = check["error"].as_str().map_or_else(|| format!("the {name} check did not pass"), str::to_owned);
        (name.as_str(), why)
    });
    let mut all: Vec<_> = failed.chain(strict).collect();
    // The strict findings include warnings, which must not take the place of a check that decided the verdict.
    if let Some(decisive) = results["gloomers"]["signature"]["check"].as_str().and_then(Check::named) {
        // If a strict check decided, the others may count too, but an anomaly in the history must not precede it.
        let may_be_warning = |check: Check| check == Check::Gloomers || check.is_strict() && !decisive.is_strict();
        all.retain(|(name, _)| Check::named(name).is_none_or(|check| check == decisive || !may_be_warning(check)));
    }
    all
}
