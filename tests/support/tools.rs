//! Starts other programs in an environment that is the same for every user, and finds out which ones are installed.

use std::collections::BTreeMap;
use std::env;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{LazyLock, Mutex, PoisonError};

use crate::built;
use crate::skip::skip;

/// The environment that turns off the progress of long phases, and lets an interrupted command finish its report.
const PATIENT: [(&str, &str); 2] = [("GLOOMERS_PROGRESS_DELAY", "1e6"), ("GLOOMERS_GRACE_PERIOD", "1e6")];

/// The variables that a user may have set, and that change what the programs print.
const REMOVED: [&str; 6] =
    ["COLUMNS", "JOB_COMPLETION_INDEX", "PYTHONUNBUFFERED", "RUST_BACKTRACE", "RUST_LOG", "SLURM_ARRAY_TASK_ID"];

/// Returns the folder in `target` where tests may keep files from one run to the next.
pub fn cache() -> PathBuf {
    let folder = built::target_folder().join("tmp");
    std::fs::create_dir_all(&folder).expect("create the cache");
    folder
}

/// The interpreter that `python3` starts, without the start-up hooks of the machine's packages, and without a version
/// manager's shim, which forks dozens of times.
pub static PYTHON: LazyLock<Option<PathBuf>> = LazyLock::new(|| {
    let output = Command::new("python3").args(["-c", include_str!("plain_python.py")]).arg(cache()).output().ok()?;
    let path = PathBuf::from(String::from_utf8(output.stdout).ok()?.trim_end());
    path.is_file().then_some(path)
});

/// The variables that [`command`] sets. A variable without a value is removed.
static ENVIRONMENT: LazyLock<Vec<(&str, Option<OsString>)>> = LazyLock::new(|| {
    let mut variables = vec![
        ("PATH", Some(search_path())),
        ("LD_LIBRARY_PATH", library_path()),
        // Python would otherwise write to the source tree, and its first run would differ from its second.
        ("PYTHONDONTWRITEBYTECODE", Some("1".into())),
    ];
    variables.extend(REMOVED.map(|name| (name, None)));
    variables.extend(PATIENT.map(|(name, value)| (name, Some(value.into()))));
    // Go and Chromium refuse to work without these folders, which are in the home folder by default.
    if env::var_os("HOME").is_none_or(|home| tempfile::tempfile_in(home).is_err()) {
        let substitute = cache().join("home");
        variables.extend(["XDG_CACHE_HOME", "XDG_CONFIG_HOME"].map(|name| (name, Some(substitute.clone().into()))));
    }
    variables
});

fn folders(variable: &str) -> Vec<PathBuf> {
    env::var_os(variable).iter().flat_map(env::split_paths).collect()
}

/// Returns `PATH` with the folder of [`PYTHON`] first. `/usr/sbin` comes last, because Debian installs some servers
/// there, but does not put it in the `PATH` of an ordinary user.
fn search_path() -> OsString {
    let mut path = Vec::from_iter(PYTHON.as_deref().and_then(Path::parent).map(Path::to_owned));
    path.extend(folders("PATH"));
    path.push("/usr/sbin".into());
    env::join_paths(path).expect("no folder contains the separator")
}

/// Returns `LD_LIBRARY_PATH` without the folders that Cargo adds, in which every program would look for every library.
fn library_path() -> Option<OsString> {
    let target = built::target_folder();
    let is_of_toolchain = |folder: &Path| folder.join("rustlib").exists() || folder.iter().any(|it| it == "rustlib");
    let mut path = folders("LD_LIBRARY_PATH");
    path.retain(|folder| !folder.starts_with(target) && !is_of_toolchain(folder));
    env::join_paths(path).ok().filter(|path| !path.is_empty())
}

/// Returns a command that runs `program` without arguments.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, value) in &*ENVIRONMENT {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    command
}

/// Splits a command line into arguments as a shell does. Quote every path in the line, because it may have spaces.
#[track_caller]
pub fn words(line: &str) -> Vec<String> {
    shlex::split(line).expect("the quotes are balanced")
}

/// Returns the `PATH` of a [`command`], preceded by `folder`.
pub fn path_with(folder: &Path) -> OsString {
    let mut path = folder.as_os_str().to_owned();
    path.push(":");
    path.push(search_path());
    path
}

/// Returns what a shell command prints, or `None` if it fails. Each command is run only once.
pub fn probe(line: &str) -> Option<String> {
    static ANSWERS: Mutex<BTreeMap<String, Option<String>>> = Mutex::new(BTreeMap::new());
    let ask = || {
        let output = command("/bin/sh").args(["-c", line]).output().ok().filter(|output| output.status.success())?;
        Some(String::from_utf8_lossy_owned(output.stdout))
    };
    ANSWERS.lock().unwrap_or_else(PoisonError::into_inner).entry(line.to_owned()).or_insert_with(ask).clone()
}

/// Returns the version of a tool, or `None` if the tool is missing or is only a stub that fails.
pub fn version(tool: &str) -> Option<String> {
    probe(&format!("'{tool}' --version || '{tool}' version"))
}

/// Returns whether a tool is installed. If it is not, reports that the test of `subject` is skipped.
#[track_caller]
pub fn has(subject: &str, tool: &str) -> bool {
    let is_installed = version(tool).is_some();
    if !is_installed {
        skip(subject, tool.rsplit('/').next().unwrap_or(tool));
    }
    is_installed
}

/// Like [`has`], for a Python module.
#[track_caller]
pub fn has_module(subject: &str, module: &str) -> bool {
    let is_installed = probe(&format!("python3 -c 'import {module}'")).is_some();
    if !is_installed {
        skip(subject, &format!("python3-{module}"));
    }
    is_installed
}
