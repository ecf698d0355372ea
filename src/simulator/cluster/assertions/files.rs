//! Reads the files to which programs write their assertions in real time.
//!
//! Several SDKs truncate the file when they open it, and then write at their own offset, so two processes would destroy
//! each other's lines. A pipe cannot take the file's place, because the Go SDK gives up if truncation fails. Instead,
//! the file is renamed as soon as it appears. Its writer keeps it open, and the next process creates a new one.

use std::collections::VecDeque;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::PathBuf;

use gossip_gloomers_runtime::time::{Duration, Time};

use super::{Assertions, Collector, ViolationCounter};
use crate::cluster::facts::FactChecker;
use crate::cluster::folders::Folders;
use gossip_gloomers_tracer::folders::file_name;

/// How often the files are read. It is the resolution with which reports print times.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The maximum number of a host's files that one poll reads. Further files take turns, so that a host that starts many
/// processes does not slow down the test.
const FILES_PER_POLL: usize = 8;
/// The number of bytes that are read at once.
const CHUNK_BYTES: usize = 64 << 10;

/// The assertion files of all hosts.
pub(in crate::cluster) struct OutputFiles {
    folder: Folders,
    hosts: Vec<HostFiles>,
    /// The number of files that have been renamed.
    renamed: usize,
    next_poll: Time,
    collector: Collector,
}

struct HostFiles {
    /// The path that the host's processes open.
    path: PathBuf,
    /// The file to read next comes first.
    files: VecDeque<RenamedFile>,
}

/// A file that a process may still be writing to.
struct RenamedFile {
    /// The file's new name.
    number: usize,
    /// The number of bytes that have been read.
    offset: u64,
}

impl OutputFiles {
    /// Creates a temporary folder for the files of these hosts.
    pub(in crate::cluster) fn create(hosts: &[String], facts: &FactChecker) -> io::Result<Self> {
        let folder = Folders::temporary();
        fs::create_dir(folder.root())?;
        if rustix::process::geteuid().is_root() {
            // A program that root has started may switch to another user, who must still be able to create its file.
            fs::set_permissions(folder.root(), Permissions::from_mode(0o733))?;
        }

        let path = |host: &String| folder.root().join(format!("{}.jsonl", file_name(host)));
        let files = hosts.iter().map(|host| HostFiles { path: path(host), files: VecDeque::new() }).collect();
        Ok(Self {
            folder,
            hosts: files,
            renamed: 0,
            next_poll: Time::ZERO,
            collector: Collector::new(hosts.to_vec()).with_facts(facts),
        })
    }

    /// Returns the path to which a host's processes write.
    pub(in crate::cluster) fn path(&self, host: usize) -> PathBuf {
        self.hosts[host].path.clone()
    }

    /// Reads the files if a poll is due. Returns the time of the next poll.
    pub(in crate::cluster) fn poll(&mut self, now: Time) -> Time {
        if self.next_poll <= now {
            for host in 0..self.hosts.len() {
                self.read(host, FILES_PER_POLL, now);
            }
            self.next_poll = now + POLL_INTERVAL;
        }
        self.next_poll
    }

    /// Reads and removes all files of a host whose processes have ended.
    pub(in crate::cluster) fn end(&mut self, host: usize, now: Time) {
        self.read(host, usize::MAX, now);
        for RenamedFile { number, .. } in std::mem::take(&mut self.hosts[host].files) {
            fs::remove_file(self.renamed_path(number)).ok();
        }
        self.collector.end(host);
    }

    /// Returns the violations that have been read so far.
    pub(in crate::cluster) fn violations(&self, zero: Time) -> Vec<super::Violation> {
        self.collector.violations(zero)
    }

    pub(in crate::cluster) fn violation_counter(&self) -> ViolationCounter {
        self.collector.violation_counter()
    }

    /// Returns the assertions. `zero` is the start of the history.
    pub(in crate::cluster) fn take(&mut self, zero: Time) -> Assertions {
        self.collector.take(zero)
    }

    fn renamed_path(&self, number: usize) -> PathBuf {
        self.folder.root().join(number.to_string())
    }

    /// Reads the new bytes in up to `max_files` of a host's files. Successive calls visit the files round-robin.
    fn read(&mut self, host: usize, max_files: usize, now: Time) {
        // If a process has created a new file, move it aside so that the next process cannot truncate it. The writer
        // keeps the file open, and is not affected.
        if fs::rename(&self.hosts[host].path, self.renamed_path(self.renamed)).is_ok() {
            self.hosts[host].files.push_back(RenamedFile { number: self.renamed, offset: 0 });
            self.renamed += 1;
        }

        for _ in 0..max_files.min(self.hosts[host].files.len()) {
            let mut file = self.hosts[host].files.pop_front().expect("the loop is bounded by the length");
            self.read_file(host, &mut file, now);
            self.hosts[host].files.push_back(file);
        }
    }

    /// Reads the bytes that a file has gained, and advances its offset. The next call retries an error.
    fn read_file(&mut self, host: usize, file: &mut RenamedFile, now: Time) {
        let path = self.renamed_path(file.number);
        let Ok(metadata) = fs::symlink_metadata(&path) else { return };
        if !metadata.is_file() || metadata.len() <= file.offset {
            return;
        }
        let Ok(reader) = File::open(path) else { return };

        let mut chunk = vec![0; CHUNK_BYTES];
        while file.offset < metadata.len()
            && let Ok(count @ 1..) = reader.read_at(&mut chunk, file.offset)
        {
            self.collector.feed(host, file.number, now, &chunk[..count]);
            file.offset += count as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;
    use crate::cluster::assertions::testing::violated;

    #[test]
    fn processes_that_truncate_the_file_lose_nothing_even_if_one_poll_cannot_read_them_all() {
        let hosts = ["n0".to_owned()];
        let mut files = OutputFiles::create(&hosts, &FactChecker::new(&hosts, 1)).expect("create the folder");
        let (mut now, count) = (Time::ZERO, 2 * FILES_PER_POLL);
        let open = |_| {
            let file = File::create(files.path(0)).expect("create the file");
            now = files.poll(now);
            file
        };
        let mut processes: Vec<_> = (0..count).map(open).collect();
        for (number, file) in processes.iter_mut().enumerate() {
            // The padding makes the line span two chunks.
            let padding = " ".repeat(CHUNK_BYTES - 10);
            writeln!(file, "{padding}{}", violated(&number.to_string())).expect("write a line");
        }
        files.poll(now);
        assert_eq!(files.collector.assertions.violations.len(), FILES_PER_POLL);
        fs::write(files.path(0), violated("written just before the kill")).expect("write a line");
        files.end(0, now);
        assert_eq!(files.take(Time::ZERO).violations.len(), count + 1);
        assert_eq!(fs::read_dir(files.folder.root()).expect("list the folder").count(), 0);
    }
}
