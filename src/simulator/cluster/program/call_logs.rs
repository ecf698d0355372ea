//! The files of `--log-syscalls`, one for each host.
//!
//! Lines are written as they occur, with times since the start of the run. Once the test has ended, the times are
//! rewritten to count from the start of the history, like all other times that the user sees.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, BufWriter, Write as _};
use std::path::{Path, PathBuf};

use gossip_gloomers_runtime::time::Time;

use super::file_name;
use super::log::MAX_LOG_BYTES;
use crate::network::micros;

/// The logs of all hosts.
pub(in crate::cluster) struct CallLogs(Vec<CallLog>);

struct CallLog {
    host: String,
    path: PathBuf,
    file: io::Result<BufWriter<File>>,
    /// The number of bytes that still fit.
    capacity: u64,
    /// Whether a line did not fit. All later lines are dropped too.
    is_full: bool,
}

/// Formats a time as seconds, with six decimal places, right-aligned in a column.
fn seconds(micros: i64) -> String {
    let sign = if micros < 0 { "-" } else { "" };
    let number = format!("{sign}{}.{:06}", micros.abs() / 1_000_000, micros.abs() % 1_000_000);
    format!("{number:>11}")
}

impl CallLogs {
    /// Creates `folder`, and an empty log in it for each host.
    pub(in crate::cluster) fn create(folder: &Path, hosts: &[String]) -> Self {
        Self(hosts.iter().map(|host| CallLog::create(folder, host)).collect())
    }

    /// Appends a call to a host's log, unless that log is full or a write to it has failed.
    pub(in crate::cluster) fn write(&mut self, host: usize, at: Time, thread: i32, text: &str) {
        let log = &mut self.0[host];
        let Ok(writer) = &mut log.file else { return };
        if log.is_full {
            return;
        }

        let line = format!("{} {thread} {text}\n", seconds(micros(at)));
        let length = line.len() as u64;
        if length > log.capacity {
            log.is_full = true;
            return;
        }
        log.capacity -= length;
        if let Err(error) = writer.write_all(line.as_bytes()) {
            log.file = Err(error);
        }
    }

    /// Makes all times count from `zero`. Returns a remark for each log that is incomplete.
    pub(in crate::cluster) fn finish(&mut self, zero: Time) -> Vec<String> {
        let mut remarks = Vec::new();
        for CallLog { host, path, file, is_full, .. } in self.0.drain(..) {
            let flushed = file.and_then(|mut file| file.flush());
            let shifted = flushed.and_then(|()| shift(&path, micros(zero)));
            let problem = match shifted {
                Err(error) => format!("could not be written ({error})"),
                Ok(()) if is_full => format!("was truncated at {} MiB", MAX_LOG_BYTES >> 20),
                Ok(()) => continue,
            };
            remarks.push(format!("the log of {host}'s system calls {problem}"));
        }
        remarks
    }
}

impl CallLog {
    fn create(folder: &Path, host: &str) -> Self {
        let path = folder.join(format!("{}.log", file_name(host)));
        let file = fs::create_dir_all(folder).and_then(|()| File::create(&path)).map(BufWriter::new);
        Self { host: host.to_owned(), path, file, capacity: MAX_LOG_BYTES, is_full: false }
    }
}

/// Subtracts `zero` microseconds from the time of each line in a log.
fn shift(path: &Path, zero: i64) -> io::Result<()> {
    let shifted = path.with_extension("new");
    let mut writer = BufWriter::new(File::create(&shifted)?);
    for line in BufReader::new(File::open(path)?).lines() {
        let line = line?;
        let (time, rest) = line.trim_start().split_once(' ').ok_or(io::ErrorKind::InvalidData)?;
        // A time has six decimal places, so its digits are its microseconds.
        let time_us: i64 = time.replace('.', "").parse().map_err(io::Error::other)?;
        writeln!(writer, "{} {rest}", seconds(time_us - zero))?;
    }
    writer.flush()?;
    fs::rename(shifted, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_count_from_the_start_of_the_history_and_a_full_log_is_reported() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut logs = CallLogs::create(folder.path(), &["n0".to_owned()]);
        let texts = ["getpid() = 7", "sync() = 0", &"x".repeat(usize::try_from(MAX_LOG_BYTES).expect("fits")), "y"];
        for (millis, text) in [500, 2_000, 3_000, 4_000].into_iter().zip(texts) {
            logs.write(0, Time::from_nanos(millis * 1_000_000), 7, text);
        }
        let remarks = logs.finish(Time::from_nanos(750_000_000));
        assert_eq!(remarks, ["the log of n0's system calls was truncated at 64 MiB"]);
        let text = fs::read_to_string(folder.path().join("n0.log")).expect("the log exists");
        assert_eq!(text, "  -0.250000 7 getpid() = 7\n   1.250000 7 sync() = 0\n");
    }

    #[test]
    fn a_log_that_cannot_be_written_is_reported() {
        let mut logs = CallLogs::create("/dev/null/syscalls".as_ref(), &["n0".to_owned()]);
        logs.write(0, Time::ZERO, 7, "sync() = 0");
        assert!(logs.finish(Time::ZERO)[0].contains("could not be written"));
    }
}
