//! A node's log: the stderr output of all its processes, both as a file and as timestamped lines in memory.
//!
//! The file has a size limit, and the test continues if the file cannot be written. The report mentions any log that is
//! incomplete for either reason.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;

use gossip_gloomers_checker::words::{counted, singular_or_plural};
use gossip_gloomers_runtime::time::Time;

use super::stderr_capture::StderrCapture;
use crate::cluster::crash_output::Writer;
use crate::cluster::dead_threads::DeadThreads;
use crate::cluster::facts::FactChecker;

/// The maximum size of a log file, in bytes: enough for a node that logs every message of a long test, while 25 runaway
/// nodes write only 1.6 GB.
pub(in crate::cluster) const MAX_LOG_BYTES: u64 = 64 << 20;

pub(in crate::cluster) struct Log {
    pub(super) file: LogFile,
    pub(in crate::cluster) capture: StderrCapture,
    /// The index of the host, under which its facts are checked.
    pub(super) host: usize,
    pub(super) facts: FactChecker,
    pub(super) dead_threads: DeadThreads,
    /// The writers of the next read, each with the offset of its first byte. Real time has none.
    pub(in crate::cluster) next_writers: Vec<(usize, Writer)>,
    /// The writer of the last byte.
    pub(super) last_writer: Option<Writer>,
}

impl Log {
    /// Notes that the host has started a process in real time.
    pub(in crate::cluster) fn restart_as(&mut self, pid: u32) {
        self.capture.restart();
        self.dead_threads.set_pid(self.host, pid);
    }

    /// Consumes the bytes of one read from stderr.
    pub(super) fn write(&mut self, now: Time, bytes: &[u8]) {
        self.file.write(bytes);
        self.facts.read_stderr(self.host, now, bytes);

        // Parse each writer's part separately. The bytes before the first offset continue the previous read.
        let mut start = 0;
        let mut writer = self.last_writer;
        for (offset, next_writer) in std::mem::take(&mut self.next_writers) {
            let end = offset.clamp(start, bytes.len());
            self.parse(now, writer, &bytes[start..end]);
            start = end;
            writer = Some(next_writer);
        }
        self.parse(now, writer, &bytes[start..]);
    }

    /// Searches one writer's bytes for stack traces and dead threads.
    fn parse(&mut self, now: Time, writer: Option<Writer>, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.last_writer = writer;
            self.capture.parse(now, writer, bytes, |piece| self.dead_threads.read(self.host, now, writer, piece));
        }
    }
}

pub(super) struct LogFile {
    state: LogState,
    /// The number of bytes that were not written.
    dropped: u64,
}

enum LogState {
    /// The open file, and its remaining capacity in bytes.
    Open(File, u64),
    Full,
    Broken(io::Error),
    /// No file was requested, so all output is discarded.
    Discard,
}

/// The reason why a log file is incomplete.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Incomplete {
    Full,
    Broken(String),
}

impl LogFile {
    /// Opens the file for appending.
    pub(super) fn open(path: &Path) -> Self {
        let open = || {
            let file = OpenOptions::new().create(true).append(true).open(path)?;
            let length = file.metadata()?.len();
            Ok(LogState::Open(file, MAX_LOG_BYTES.saturating_sub(length)))
        };
        Self { state: open().unwrap_or_else(LogState::Broken), dropped: 0 }
    }

    /// Returns a log file that discards all output.
    pub(super) const fn discard() -> Self {
        Self { state: LogState::Discard, dropped: 0 }
    }

    /// Appends the bytes that fit, and counts the rest as dropped. Nothing is written after an overflow or an error.
    pub(super) fn write(&mut self, bytes: &[u8]) {
        let LogState::Open(file, capacity) = &mut self.state else {
            self.dropped += bytes.len() as u64;
            return;
        };

        let fitting_bytes = bytes.len().min(usize::try_from(*capacity).unwrap_or(usize::MAX));
        let (written, dropped) = bytes.split_at(fitting_bytes);
        if let Err(error) = file.write_all(written) {
            self.state = LogState::Broken(error);
            self.dropped += bytes.len() as u64;
            return;
        }
        *capacity -= fitting_bytes as u64;

        if !dropped.is_empty() {
            writeln!(file, "\n[gloomers] Log truncated at {} MiB; the node wrote more.", MAX_LOG_BYTES >> 20).ok();
            self.state = LogState::Full;
            self.dropped += dropped.len() as u64;
        }
    }

    fn incomplete(&self) -> Option<Incomplete> {
        match &self.state {
            LogState::Open(..) | LogState::Discard => None,
            LogState::Full => Some(Incomplete::Full),
            LogState::Broken(error) => Some(Incomplete::Broken(error.to_string())),
        }
    }
}

/// Returns a remark for each distinct reason why the logs of these nodes are incomplete.
pub(in crate::cluster) fn incomplete_logs<'a>(logs: impl Iterator<Item = (&'a str, &'a Log)>) -> Vec<String> {
    let mut incomplete: BTreeMap<_, (Vec<&str>, u64)> = BTreeMap::new();
    for (name, log) in logs {
        if let Some(reason) = log.file.incomplete() {
            let (nodes, dropped) = incomplete.entry(reason).or_default();
            nodes.push(name);
            *dropped += log.file.dropped;
        }
    }
    incomplete.iter().map(|(reason, (nodes, dropped))| reason.describe(nodes, *dropped)).collect()
}

impl Incomplete {
    /// Formats a remark about the nodes whose logs are incomplete for this reason.
    fn describe(&self, nodes: &[&str], dropped: u64) -> String {
        let logs = singular_or_plural(nodes.len(), "log", "logs");
        let problem = match self {
            Self::Full => {
                let were = singular_or_plural(nodes.len(), "was", "were");
                format!("{were} truncated at {} MiB", MAX_LOG_BYTES >> 20)
            }
            Self::Broken(error) => format!("could not be written ({error})"),
        };

        let bytes = counted(dropped, "byte");
        let were = singular_or_plural(dropped, "was", "were");
        format!("the {logs} of {} {problem}; {bytes} of stderr output {were} dropped", nodes.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_log_is_truncated_at_its_limit_with_a_single_notice() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("n1.log");
        let mut log = LogFile::open(&path);
        let chunk = vec![b'x'; 1 << 20];
        for _ in 0..MAX_LOG_BYTES >> 20 {
            log.write(&chunk);
        }
        assert_eq!((log.incomplete(), log.dropped), (None, 0));
        log.write(b"one too many\n");
        log.write(b"and another\n");
        assert_eq!((log.incomplete(), log.dropped), (Some(Incomplete::Full), 25));
        let text = std::fs::read_to_string(&path).expect("text");
        assert!(text.ends_with("x\n[gloomers] Log truncated at 64 MiB; the node wrote more.\n"));
        assert_eq!(
            Incomplete::Full.describe(&["n1"], 25),
            "the log of n1 was truncated at 64 MiB; 25 bytes of stderr output were dropped"
        );
    }

    #[test]
    fn a_write_error_marks_the_log_as_incomplete() {
        let read_only = File::open("/dev/null").expect("open /dev/null");
        let mut log = LogFile { state: LogState::Open(read_only, MAX_LOG_BYTES), dropped: 0 };
        log.write(b"lost\n");
        log.write(b"too\n");
        assert_matches!(log.incomplete(), Some(Incomplete::Broken(error)) if error.contains("Bad file descriptor"));
        assert_eq!(log.dropped, 9);
        assert_matches!(LogFile::open("/nonexistent/n1.log".as_ref()).incomplete(), Some(Incomplete::Broken(_)));
    }
}
