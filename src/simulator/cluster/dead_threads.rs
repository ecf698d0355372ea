//! Watches the programs' stderr for the end of a thread that the strict rules count as a crash.
//!
//! A node's child processes share its stderr. A dead thread is forgotten if the node outlives the thread's process.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::rc::Rc;

use gossip_gloomers_runtime::time::Time;

use super::crash_output::{DeadThread, DeadThreadParser, Piece, TraceOrigin, Writer};

/// The dead threads of the watched hosts. The hosts' logs feed it, and the test reads it through a clone.
#[derive(Debug, Clone, Default)]
pub struct DeadThreads(Rc<RefCell<WatchedHosts>>);

#[derive(Debug, Default)]
struct WatchedHosts {
    parsers: BTreeMap<usize, DeadThreadParser>,
    /// The ID of each host's first process, in real time.
    pids: BTreeMap<usize, u32>,
}

impl DeadThreads {
    /// Watches a host from now on, and forgets its earlier output.
    pub(crate) fn watch(&self, host: usize) {
        self.0.borrow_mut().parsers.insert(host, DeadThreadParser::default());
    }

    /// Stops watching a host. Returns its first dead thread, if it has one.
    pub(crate) fn take(&self, host: usize) -> Option<DeadThread> {
        self.0.borrow_mut().parsers.remove(&host)?.found.into_iter().next()
    }

    /// Returns when the first thread of a watched host died, if one has.
    pub(crate) fn died_at(&self, host: usize) -> Option<Time> {
        Some(self.0.borrow().parsers.get(&host)?.found.first()?.at)
    }

    /// Parses a piece of a host's stderr, if the host is watched.
    pub(super) fn read(&self, host: usize, now: Time, writer: Option<Writer>, piece: &Piece<'_>) {
        if let Some(parser) = self.0.borrow_mut().parsers.get_mut(&host) {
            parser.read(now, writer, piece);
        }
    }

    /// Notes the process with which a host has started in real time.
    pub(super) fn set_pid(&self, host: usize, pid: u32) {
        self.0.borrow_mut().pids.insert(host, pid);
    }

    /// Forgets the dead threads of a running host whose process `has_exited`.
    pub(super) fn forget(&self, host: usize, has_exited: impl Fn(&TraceOrigin) -> bool) {
        if let Some(parser) = self.0.borrow_mut().parsers.get_mut(&host) {
            parser.found.retain(|dead| !has_exited(&dead.origin));
        }
    }

    /// Forgets the exceptions of the Python scripts that a running host no longer runs in real time.
    pub(crate) fn forget_exited_scripts(&self, host: usize) {
        let Some(pid) = self.0.borrow().pids.get(&host).copied() else { return };
        self.forget(host, |origin| matches!(origin, TraceOrigin::Script(script) if runs(pid, script) == Some(false)));
    }
}

/// Returns whether a process or one of its descendants has a script's name among its arguments. Returns `None` if the
/// system does not tell.
fn runs(pid: u32, script: &Path) -> Option<bool> {
    let command_line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let names_script = |argument: &str| Path::new(argument).file_name() == script.file_name();
    if String::from_utf8_lossy(&command_line).split('\0').any(names_script) {
        return Some(true);
    }

    let children = child_processes(pid)?;
    Some(children.into_iter().any(|child| runs(child, script) == Some(true)))
}

/// Returns the IDs of a process's children, or `None` if the system does not list them.
fn child_processes(pid: u32) -> Option<Vec<u32>> {
    // Linux lists the children of each thread separately.
    let threads = fs::read_dir(format!("/proc/{pid}/task")).ok()?.flatten();
    let lists: Vec<_> = threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok()).collect();
    if lists.is_empty() {
        return None;
    }
    Some(lists.iter().flat_map(|list| list.split_whitespace()).filter_map(|child| child.parse().ok()).collect())
}
