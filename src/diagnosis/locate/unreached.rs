//! Lists the branches of a program that no node ran in a test.
//!
//! A replay watches the first execution of every line. In a compiled program, the tracer sets a breakpoint on each line
//! and removes it when it is hit. In Python, a trace function does the same job.

mod branches;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::{env, fs, io};

use gossip_gloomers_inspector::{Frame, Inspector, Stack};
use gossip_gloomers_simulator::cluster::probe::{Observer, Probe};
use gossip_gloomers_simulator::cluster::program::Folders;
use gossip_gloomers_simulator::runner::TestConfig;

use super::replay::{self, Diverged};
use super::sources::Sources;
use crate::explain::{Evidence, Explanation, Topic};
use crate::words::counted;

/// The module that installs the trace function. Python imports a module with this name when it starts.
const PYTHON_HOOK_NAME: &str = "sitecustomize.py";
const PYTHON_HOOK: &str = include_str!("unreached/sitecustomize.py");

/// The reason why the lines that ran are not known.
#[derive(Debug, thiserror::Error)]
pub enum UnreachedError {
    /// The test switches threads.
    #[error("--unreached does not work for a test with --processors, whose thread switches need breakpoints too")]
    ThreadSwitches,
    /// The replay differs from the test.
    #[error(transparent)]
    Diverged(#[from] Diverged),
    /// The program has no lines that can be watched.
    #[error("--unreached needs a program in Python, or a compiled program with debug information")]
    NoLines,
    /// A source file is missing or has changed.
    #[error("the source file {0} cannot be read, or is newer than the program")]
    Source(String),
    /// The temporary files for Python cannot be written or read.
    #[error("cannot use a temporary folder: {0}")]
    Io(#[from] io::Error),
}

/// Replays a test, and returns an explanation that lists the branches that never ran.
///
/// # Errors
/// Fails if the program's lines cannot be watched or read, or if the replay differs from the test.
pub fn explain(config: &TestConfig, evidence: &Evidence<'_>) -> Result<Explanation, UnreachedError> {
    if config.processors > 1 {
        return Err(UnreachedError::ThreadSwitches);
    }

    // A program without compiled lines is replayed again with the hook for Python. The first replay lacks the hook,
    // because any change to the environment can change the course of a run.
    let mut files = lines_of(config, evidence, None)?;
    if files.is_empty() {
        let temporary = Folders::temporary();
        let folder = temporary.of("python");
        fs::create_dir_all(&folder)?;
        fs::write(folder.join(PYTHON_HOOK_NAME), PYTHON_HOOK)?;
        files = lines_of(config, evidence, Some(folder))?;
    }
    if files.is_empty() {
        return Err(UnreachedError::NoLines);
    }

    let mut sources = Sources::new(&config.executables());
    let mut branches = Vec::new();
    for (file, lines) in &files {
        let text = sources.text(file).ok_or_else(|| UnreachedError::Source(file.to_string()))?;
        branches.extend(branches::unreached(text, lines).into_iter().map(|branch| (file, branch)));
    }
    // Functions that were never called come last.
    branches.sort_by_key(|(_, branch)| branch.is_function);

    let title = title(evidence, branches.len());
    let sites = branches.into_iter().map(|(file, branch)| branch.site(file, &mut sources)).collect();
    Ok(Explanation { sites, ..Explanation::new(Topic::Unreached, title, Vec::new()) })
}

fn title(evidence: &Evidence<'_>, unreached_branches: usize) -> String {
    let missed = if evidence.setting.has_ended_early() {
        "had not run on any node when the test ended early"
    } else {
        "never ran on any node"
    };
    match unreached_branches {
        0 => "apart from error handling, every line of the program ran on some node".to_owned(),
        count => format!("apart from error handling, {} of the program {missed}", counted(count, "part")),
    }
}

/// Replays a test, and returns the lines of each of the program's files. `hook` is the folder of the hook for Python.
fn lines_of(
    config: &TestConfig,
    evidence: &Evidence<'_>,
    hook: Option<PathBuf>,
) -> Result<BTreeMap<Rc<str>, Lines>, UnreachedError> {
    let watcher = Rc::new(RefCell::new(Watcher { inspector: Inspector::default(), lines: Vec::new(), hook }));
    replay::repeat(config, evidence, &watcher)?;
    Ok(watcher.borrow().files()?)
}

/// A line that has code.
#[derive(Debug)]
struct Line {
    function: Rc<str>,
    has_run: bool,
}

/// The lines of one file, by their numbers.
type Lines = BTreeMap<u32, Line>;

/// A [`Probe`] that records which lines ran.
#[derive(Debug)]
struct Watcher {
    inspector: Inspector,
    /// The lines of each watched instruction, and whether the instruction ran. The index is the tracer's label.
    lines: Vec<(Stack, bool)>,
    /// The folder that holds the hook for Python, and that receives the files of the replay with the hook's logs.
    hook: Option<PathBuf>,
}

impl Watcher {
    /// Combines the lines of all processes.
    fn files(&self) -> io::Result<BTreeMap<Rc<str>, Lines>> {
        let mut lines = Vec::new();
        for (frames, has_run) in &self.lines {
            lines.extend(frames.iter().map(|frame| (frame.clone(), *has_run)));
        }
        if let Some(hook) = &self.hook {
            lines.extend(logged_lines(hook)?);
        }

        let mut files: BTreeMap<_, Lines> = BTreeMap::new();
        for (Frame { file, line, function }, has_run) in lines {
            let merged = files.entry(file).or_default().entry(line).or_insert(Line { function, has_run });
            merged.has_run |= has_run;
        }
        Ok(files)
    }
}

/// Reads the logs that the hook for Python left in its folder. Returns each line, and whether it ran.
fn logged_lines(hook: &Path) -> io::Result<Vec<(Frame, bool)>> {
    let Ok(entries) = fs::read_dir(hook.join("tmp")) else { return Ok(Vec::new()) };
    let mut lines = Vec::new();
    for entry in entries {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "gloomers-lines") {
            lines.extend(String::from_utf8_lossy(&fs::read(path)?).lines().filter_map(logged_line));
        }
    }
    Ok(lines)
}

/// Parses a record of the hook for Python.
fn logged_line(record: &str) -> Option<(Frame, bool)> {
    let mut fields = record.splitn(4, ' ');
    let has_run = fields.next()? == "ran";
    let line = fields.next()?.parse().ok()?;
    Some((Frame { line, function: fields.next()?.into(), file: fields.next()?.into() }, has_run))
}

impl Observer for Watcher {
    /// Registers the source lines of a new program as not yet run. Returns a breakpoint for each: its address, and its
    /// index in `self.lines` as the label.
    fn on_exec(&mut self, pid: i32) -> Vec<(u64, usize)> {
        // It is normal that some programs have no lines, such as the shell of a wrapper script.
        let lines = self.inspector.own_lines(pid).unwrap_or_default();
        let mut breakpoints = Vec::new();
        for (address, frames) in lines {
            let label = self.lines.len();
            self.lines.push((frames, false));
            breakpoints.push((address, label));
        }
        breakpoints
    }

    fn on_reach(&mut self, label: usize) {
        let (_, has_run) = &mut self.lines[label];
        *has_run = true;
    }
}

impl Probe for Watcher {
    fn kept_files(&self) -> Option<PathBuf> {
        self.hook.clone()
    }

    fn environment(&self) -> Vec<(&'static str, OsString)> {
        let Some(mut folders) = self.hook.clone().map(PathBuf::into_os_string) else { return Vec::new() };
        if let Some(others) = env::var_os("PYTHONPATH") {
            folders.extend([":".as_ref(), others.as_os_str()]);
        }
        vec![("PYTHONPATH", folders)]
    }
}
