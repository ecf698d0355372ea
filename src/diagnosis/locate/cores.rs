//! Replays a test up to an instant, and writes the processes of one node to core files for a debugger.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use gossip_gloomers_inspector::{Inspector, Language, write_core_file};
use gossip_gloomers_runtime::time::Time;
use gossip_gloomers_simulator::cluster::probe::{Observer, Probe, Stop, StoppedThread, Threads};
use gossip_gloomers_simulator::network::MessageRecord;
use gossip_gloomers_simulator::runner::TestConfig;

use super::recorder::{Moment, StackRecorder};
use super::replay::{self, Diverged};
use super::sends;
use crate::explain::Evidence;

/// An instant at which a replay can stop.
#[derive(Debug, Clone, Copy)]
pub enum Instant<'a> {
    /// After everything that happens before this time, when all threads are blocked.
    Before(Time),
    /// When a thread of a node makes the system call that writes this message.
    Sending(&'a MessageRecord),
}

/// The core file of one process.
#[derive(Debug)]
pub struct CoreFile {
    /// The path of the file.
    pub path: PathBuf,
    /// The program that the process executed.
    pub executable: PathBuf,
    /// The language of the program, or `None` if the program has no debug information or an unknown runtime.
    pub language: Option<Language>,
}

/// The reason why no core file was written.
#[derive(Debug, thiserror::Error)]
pub enum CoreError {
    /// The replay differs from the test.
    #[error(transparent)]
    Diverged(#[from] Diverged),
    /// The message cannot be matched with a system call.
    #[error("the system call that wrote this message is not known; use --at with the time of the message")]
    UnknownWrite,
    /// The test ends before the instant.
    #[error("the test ended before that instant")]
    NotReached,
    /// The node has no process at the instant.
    #[error("the node was not running at that instant")]
    NotRunning,
    /// A file cannot be written.
    #[error("cannot write {}: {source}", .path.display())]
    Io {
        /// The path of the file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// Writes a core file for each process that `node` has at `instant`. The paths start with `prefix`.
///
/// The test is replayed twice. The first replay checks that the whole test repeats itself, and finds out which system
/// call wrote the message. The second replay ends at the instant.
///
/// # Errors
/// Fails if the replay differs from the test or does not reach the instant, or if a file cannot be written.
pub fn write(
    config: &TestConfig,
    evidence: &Evidence<'_>,
    node: usize,
    instant: Instant<'_>,
    prefix: &Path,
) -> Result<Vec<CoreFile>, CoreError> {
    let trigger = find_trigger(config, evidence, instant)?;
    let dumper = Rc::new(RefCell::new(Dumper { node, trigger, prefix: prefix.to_owned(), result: None }));
    // The replay fails by design, because the probe interrupts it.
    replay::run(config, dumper.clone()).ok();
    dumper.borrow_mut().result.take().unwrap_or(Err(CoreError::NotReached))
}

/// Replays the whole test to check that it repeats itself, and returns the trigger that fires at `instant`.
fn find_trigger(config: &TestConfig, evidence: &Evidence<'_>, instant: Instant<'_>) -> Result<CoreTrigger, CoreError> {
    match instant {
        Instant::Before(time) => {
            record_replay(config, evidence, BTreeSet::new())?;
            Ok(CoreTrigger::Before(time))
        }
        Instant::Sending(record) => {
            let moment = sends::send_moment(evidence, record);
            let recorder = record_replay(config, evidence, BTreeSet::from_iter(moment))?;
            match (moment, sends::write_of(evidence, &recorder, record)) {
                (Some(moment), Some(write)) => Ok(CoreTrigger::Write { moment, writes_to_skip: write.ordinal }),
                _ => Err(CoreError::UnknownWrite),
            }
        }
    }
}

/// Replays a test, and records the writes at these `moments`.
fn record_replay(
    config: &TestConfig,
    evidence: &Evidence<'_>,
    moments: BTreeSet<Moment>,
) -> Result<StackRecorder, Diverged> {
    let recorder = Rc::new(RefCell::new(StackRecorder::new(moments, BTreeSet::new())));
    replay::repeat(config, evidence, &recorder)?;
    Ok(recorder.take())
}

#[derive(Debug)]
enum CoreTrigger {
    Before(Time),
    Write { moment: Moment, writes_to_skip: usize },
}

/// A [`Probe`] that writes the core files when its trigger fires.
#[derive(Debug)]
struct Dumper {
    node: usize,
    trigger: CoreTrigger,
    prefix: PathBuf,
    result: Option<Result<Vec<CoreFile>, CoreError>>,
}

impl Dumper {
    /// Writes a core file for each process of the node. `threads_of` lists a node's threads, grouped by process.
    /// `current` is the thread that debuggers should select.
    fn dump(&self, threads_of: Threads<'_>, current: Option<&StoppedThread>) -> Result<Vec<CoreFile>, CoreError> {
        let node_threads = threads_of(self.node);
        if node_threads.is_empty() {
            return Err(CoreError::NotRunning);
        }

        let mut files = Vec::new();
        for (number, (threads, language)) in (1..).zip(processes_to_dump(&node_threads)) {
            let path = self.core_path(number);
            let executable = dump_process(threads, current, &path)?;
            files.push(CoreFile { path, executable, language });
        }
        Ok(files)
    }

    /// Returns `PREFIX.core` for the first process, `PREFIX-2.core` for the second, and so on.
    fn core_path(&self, number: usize) -> PathBuf {
        let suffix = if number == 1 { String::new() } else { format!("-{number}") };
        PathBuf::from(format!("{}{suffix}.core", self.prefix.display()))
    }
}

/// Returns the threads and the language of each process that gets a core file. `node_threads` is grouped by process.
fn processes_to_dump(node_threads: &[StoppedThread]) -> Vec<(&[StoppedThread], Option<Language>)> {
    let mut inspector = Inspector::default();
    let mut processes: Vec<_> = node_threads
        .chunk_by(|one, other| one.pid == other.pid)
        .map(|threads| (threads, inspector.language(threads[0].pid).ok()))
        .collect();
    // Beside a program in a known language, any other process is likely the shell of a wrapper script.
    if processes.iter().any(|(_, language)| language.is_some()) {
        processes.retain(|(_, language)| language.is_some());
    }
    processes
}

/// Writes the process with these threads to `path`, and returns its executable. A failure leaves no partial file.
fn dump_process(threads: &[StoppedThread], current: Option<&StoppedThread>, path: &Path) -> Result<PathBuf, CoreError> {
    let mut registers: Vec<_> = threads.iter().map(|thread| (thread.id, &thread.registers[..])).collect();
    if let Some(current) = current {
        // Debuggers select the first thread.
        registers.sort_by_key(|(id, _)| *id != current.id);
    }

    write_core_file(threads[0].pid, &registers, path).map_err(|source| {
        std::fs::remove_file(path).ok();
        CoreError::Io { path: path.to_owned(), source }
    })
}

impl Observer for Dumper {
    /// Counts down the node's writes at the trigger's moment, and dumps its processes once none is left to skip.
    fn on_write(&mut self, stop: &Stop<'_>, _: usize) {
        let CoreTrigger::Write { moment, writes_to_skip } = &mut self.trigger else { return };
        if moment.time == stop.now && moment.node == stop.node && self.result.is_none() {
            match writes_to_skip.checked_sub(1) {
                Some(left) => *writes_to_skip = left,
                None => self.result = Some(self.dump(stop.threads, Some(&stop.thread))),
            }
        }
    }
}

impl Probe for Dumper {
    fn on_idle(&mut self, next: Time, threads: Threads<'_>) {
        if matches!(self.trigger, CoreTrigger::Before(time) if time <= next) && self.result.is_none() {
            self.result = Some(self.dump(threads, None));
        }
    }

    fn is_done(&self) -> bool {
        self.result.is_some()
    }
}
