//! Writes the files of a run, using Maelstrom's layout (protocol §14.1).
//!
//! `store/<workload>/<start>/` holds the files of a run. `store/current` links to the most recently started run, and
//! `store/latest` and `store/<workload>/latest` link to the most recently finished run. Write errors are collected for
//! the report and do not end the test.

mod index;

use std::env;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};

use gossip_gloomers_checker::edn::{self, Value};
use gossip_gloomers_checker::history::{self, Format, History};
use gossip_gloomers_diagnosis::explain;
pub use gossip_gloomers_diagnosis::findings::MINIMAL_TEST;
use gossip_gloomers_simulator::cluster::program::file_name;
use gossip_gloomers_simulator::cluster::shutdown::{self, HistoryState};
use gossip_gloomers_simulator::runner::TestConfig;
use index::IndexRow;
use serde::Serialize;
use thiserror::Error;
use tz::{DateTime, TimeZone};

use super::options::RunPath;
use super::{Run, page};

/// The folder that holds all runs unless `--store` names another, relative to the current directory.
pub const ROOT: &str = "store";

/// The file that holds the history together with the operations of the checks after it.
pub const WHOLE_HISTORY: &str = "whole-history.edn.zst";

/// The file that records why a run could not start.
pub const ERROR: &str = "error.txt";

/// The maximum total number of list elements in an uncompressed history. A larger history would take more than about
/// 100 MB in each of its two formats.
const MAX_UNCOMPRESSED_ELEMENTS: usize = 20_000_000;

/// The extension of compressed files.
pub const COMPRESSED: &str = ".zst";

/// The folder, next to the workload folders, for files that several runs share: the scenarios that reproduce failures.
const SHARED: &str = "causes";

/// The parameters of the 64-bit FNV-1a hash, which names the shared files and is stable across builds.
const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;

/// The maximum shift of the time in a folder's name when several runs start in the same millisecond.
const MAX_DELAY_MS: u32 = 100;

const NANOS_PER_MILLI: u32 = 1_000_000;

/// The folder of one run.
#[derive(Debug)]
pub struct RunFolder {
    root: PathBuf,
    workload: String,
    folder: PathBuf,
    /// Whether the folder is within another run's folder. Links and the index do not refer to such a run.
    is_nested: bool,
    /// Whether the folder could not be created. That is then the only error about the files in it.
    is_folder_missing: bool,
    /// Whether a file that an option has requested, such as `--junit`, could not be written.
    lacks_requested_file: bool,
    write_errors: Vec<String>,
    /// The thread that writes the journal.
    journal: Option<JoinHandle<Result<(), RunFolderError>>>,
    /// The parts of the HTML report that stay the same when it is written again.
    compressed: Option<page::CompressedParts>,
}

/// A file or folder of the store could not be written.
#[derive(Debug, Error)]
#[error("cannot {action} {}: {source}; check the free disk space and the folder's permissions", path.display())]
pub struct RunFolderError {
    action: &'static str,
    path: PathBuf,
    source: io::Error,
}

impl RunFolder {
    /// Creates the folder for a run that starts now, including `node-logs`, and points `current` at it.
    pub fn create(root: &Path, workload: &str) -> Self {
        Self::create_at(root, workload, &now())
    }

    /// Like [`Self::create`], for a run that starts at `start`. A failure is kept for [`Self::write_errors`].
    fn create_at(root: &Path, workload: &str, start: &DateTime) -> Self {
        let runs = root.join(workload);
        let (folder, write_errors) = match create_unique_folder(&runs, start) {
            Ok(folder) => (folder, Vec::new()),
            Err(error) => (runs.join(folder_name(start)), vec![format!("no files were saved: {error}")]),
        };
        let mut store = Self {
            root: root.to_owned(),
            workload: workload.to_owned(),
            folder,
            is_nested: false,
            is_folder_missing: !write_errors.is_empty(),
            lacks_requested_file: false,
            write_errors,
            journal: None,
            compressed: None,
        };
        let logs = store.node_logs();
        store.attempt(|_| fs::create_dir(&logs).map_err(error_for("create", &logs)));
        store.update_link("current", &store.path_from_root());
        store
    }

    /// Creates the folder for a run that belongs to this run, including `node-logs`.
    #[must_use]
    pub fn nested(&self, name: &str) -> Self {
        let mut nested = Self {
            root: self.root.clone(),
            workload: self.workload.clone(),
            folder: self.path(name),
            is_nested: true,
            is_folder_missing: self.is_folder_missing,
            lacks_requested_file: false,
            write_errors: Vec::new(),
            journal: None,
            compressed: None,
        };
        let logs = nested.node_logs();
        nested.attempt(|_| fs::create_dir_all(&logs).map_err(error_for("create", &logs)));
        nested
    }

    /// Returns an error message for each file that could not be written.
    pub fn write_errors(&self) -> &[String] {
        &self.write_errors
    }

    /// Records a write error, unless it is a repetition.
    pub fn record_error(&mut self, why: String) {
        if !self.write_errors.contains(&why) {
            self.write_errors.push(why);
        }
    }

    /// Records that a file which an option has requested could not be written.
    pub fn record_missing_request(&mut self, why: String) {
        self.lacks_requested_file = true;
        self.record_error(why);
    }

    pub const fn lacks_requested_file(&self) -> bool {
        self.lacks_requested_file
    }

    /// Records that the file `name` in the run's folder could not be written.
    fn record_failed_write(&mut self, name: &str, source: io::Error) {
        self.attempt(|store| Err(RunFolderError { action: "write", path: store.path(name), source }));
    }

    /// Calls `act` and records its error. Does nothing if the run's folder could not be created.
    fn attempt(&mut self, act: impl FnOnce(&Self) -> Result<(), RunFolderError>) {
        if self.is_folder_missing {
            return;
        }
        if let Err(error) = act(self) {
            self.record_error(error.to_string());
        }
    }

    /// Returns the path of the run's folder.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the path by which a report refers to this run.
    pub(super) fn run_path(&self, kind: RunPath) -> PathBuf {
        match kind {
            RunPath::Latest => self.root.join("latest"),
            RunPath::Folder => self.folder.clone(),
        }
    }

    /// Returns the path of a file in the run's folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Returns the folder that holds the nodes' stderr logs.
    pub fn node_logs(&self) -> PathBuf {
        self.path("node-logs")
    }

    /// Writes the history, and then marks the run as finished, unless it is nested in another. Returns a note for the
    /// summary if the history had to be compressed.
    pub fn write_history(&mut self, history: &History) -> Option<String> {
        let compression_note = self.write_history_files(history);
        if !self.is_nested {
            self.mark_as_finished();
        }
        compression_note
    }

    /// Writes the history in each format. A very long history is compressed, and the returned note says how to read it.
    fn write_history_files(&mut self, history: &History) -> Option<String> {
        let files = [("history.edn", Format::Edn), ("history.txt", Format::Txt)];
        let element_count = history.listed();
        if element_count <= MAX_UNCOMPRESSED_ELEMENTS {
            for (name, format) in files {
                self.write(name, |file| history::write(history, format, file));
            }
            return None;
        }

        for (name, format) in files {
            self.write(&format!("{name}{COMPRESSED}"), |file| history::write_compressed(history, format, file));
        }
        Some(format!(
            "the history is compressed because its reads contain {element_count} elements. Use zstdcat to view \
             history.edn{COMPRESSED} and history.txt{COMPRESSED}; `gloomers check` reads history.edn{COMPRESSED} \
             directly"
        ))
    }

    /// Points both `latest` links at this run, and tells the shutdown handler whether the history was saved.
    fn mark_as_finished(&mut self) {
        self.update_link("latest", &self.path_from_root());
        self.update_link(&format!("{}/latest", self.workload), &self.run_name());
        let state = if self.write_errors().is_empty() {
            HistoryState::Saved(self.folder.clone())
        } else {
            HistoryState::Absent
        };
        shutdown::set_history(state);
    }

    /// Writes [`WHOLE_HISTORY`].
    pub fn write_whole_history(&mut self, history: &History) {
        self.write(WHOLE_HISTORY, |file| history::write_compressed(history, Format::Edn, file));
    }

    /// Writes `results.edn` and, for scripts, `results.json`.
    pub fn write_results(&mut self, results: &Value) {
        self.write("results.edn", |file| writeln!(file, "{}", edn::pretty(results)));
        self.write("results.json", |file| {
            serde_json::to_writer_pretty(&mut *file, results)?;
            writeln!(file)
        });
    }

    /// Writes `value` as compact JSON to a file in the run's folder.
    pub(super) fn write_json(&mut self, name: &str, value: &impl Serialize) {
        self.write(name, |file| serde_json::to_writer(file, value).map_err(io::Error::from));
    }

    /// Writes or replaces a file in the run's folder atomically.
    pub fn write(&mut self, name: &str, contents: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>) {
        self.attempt(|store| write_atomically(&store.path(name), contents));
    }

    /// Writes a file that several runs can share, at a path that depends only on its name and its text, and returns
    /// that path.
    pub fn share(&mut self, name: &str, text: &str) -> PathBuf {
        self.attempt(|store| share(&store.root, name, text));
        shared_path(&self.root, name, text)
    }

    /// Returns the folder that holds all runs.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Compresses and writes the journal on a background thread, because compression is slow.
    /// [`Self::write_html_report`] joins the thread. An error in `text` is reported as a failed write.
    pub fn write_journal(&mut self, text: io::Result<Vec<u8>>) {
        if self.is_folder_missing {
            return;
        }
        let path = self.path(explain::file::FILE_NAME);
        let write = move || {
            write_atomically(&path, |file| {
                let compressed = explain::file::compress(&text?);
                file.write_all(&compressed)
            })
        };
        match thread::Builder::new().spawn(write) {
            Ok(writer) => self.journal = Some(writer),
            Err(error) => self.record_failed_write(explain::file::FILE_NAME, error),
        }
    }

    /// Returns the existing files that the HTML report links to.
    fn linked_files(&self, hosts: &[String]) -> Vec<String> {
        let mut names = Vec::new();
        for history in ["history.txt", "history.edn"] {
            names.push(history.to_owned());
            names.push(format!("{history}{COMPRESSED}"));
        }
        names.extend(["results.edn", "results.json", explain::file::FILE_NAME].map(str::to_owned));
        names.extend(hosts.iter().map(|host| format!("node-logs/{}.log", file_name(host))));

        names.retain(|name| self.path(name).is_file());
        names
    }

    /// Writes the HTML report once the journal is written, and adds a run that is not nested to the index of all runs.
    pub fn write_html_report(&mut self, run: &Run<'_>) {
        self.write_page(run);
        if !self.is_nested {
            self.add_to_index(&IndexRow::of(run));
        }
    }

    /// Writes `report.html`, and caches its compressed parts for the next version of the page.
    fn write_page(&mut self, run: &Run<'_>) {
        // Compress first, while the journal's thread is still working.
        let compressed = match self.compressed.take() {
            Some(cached) => Ok(cached),
            None => page::CompressedParts::of(run),
        };
        // The page links to the journal only if that was written successfully.
        self.wait_for_journal();

        let files = self.linked_files(&run.config.hosts());
        // Only a run that was shrunk has the page of a minimal test.
        let minimal_page = fs::read_to_string(self.path(MINIMAL_TEST).join("report.html")).ok();
        match compressed {
            Ok(compressed) => {
                self.write("report.html", |file| page::write(run, &compressed, &files, minimal_page.as_deref(), file));
                self.compressed = Some(compressed);
            }
            Err(error) => self.record_failed_write("report.html", error),
        }
    }

    /// Joins the thread that writes the journal, and records its error.
    fn wait_for_journal(&mut self) {
        if let Some(writing) = self.journal.take() {
            self.attempt(|_| writing.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
    }

    /// Stores the row of a test that is about to run, so that the index can name its program if it never finishes.
    pub fn note_start(&mut self, config: &TestConfig, challenge: Option<&str>) {
        self.write_json(index::ROW, &IndexRow::of_unfinished(config, challenge));
    }

    /// Adds a test that did not start to the index of all runs. Write [`ERROR`] first, so that the row links to it.
    pub fn add_error_to_index(&mut self, config: &TestConfig, challenge: Option<&str>) {
        self.add_to_index(&IndexRow::of_error(config, challenge));
    }

    /// Stores the run's row, and then regenerates the index, which reads the rows of all runs.
    fn add_to_index(&mut self, row: &IndexRow) {
        self.write_json(index::ROW, row);
        let index_page = self.root.join("index.html");
        self.attempt(|store| index::update(&store.root, &store.folder).map_err(error_for("write", &index_page)));
    }

    /// Returns the path of the run's folder relative to the store's root.
    fn path_from_root(&self) -> PathBuf {
        Path::new(&self.workload).join(self.run_name())
    }

    /// Returns the name of the run's folder.
    fn run_name(&self) -> PathBuf {
        self.folder.file_name().unwrap_or_default().into()
    }

    /// Atomically points the store's symbolic link `name` at `target`, which is relative to the link's folder.
    fn update_link(&mut self, name: &str, target: &Path) {
        self.attempt(|store| {
            let link = store.root.join(name);
            // `--store` may name a folder that has files of the user's.
            if link.symlink_metadata().is_ok_and(|file| file.is_file()) {
                let source = io::Error::other("it is a file, not a link of gloomers");
                return Err(RunFolderError { action: "replace", path: link, source });
            }

            let temporary = store.folder.join(".link");
            symlink(target, &temporary).map_err(error_for("create", &temporary))?;
            fs::rename(&temporary, &link).map_err(error_for("replace", &link))
        });
    }
}

impl Drop for RunFolder {
    fn drop(&mut self) {
        // The thread is still running if no HTML report was written.
        if let Some(writer) = self.journal.take() {
            writer.join().ok();
        }
    }
}

/// Writes a temporary file, and renames it to `path` or removes it on failure. A partial file could be mistaken for a
/// complete one, and uses space that other files need.
fn write_atomically(
    path: &Path,
    contents: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>,
) -> Result<(), RunFolderError> {
    let temporary = path.with_file_name(format!(".{:016x}", rand::random::<u64>()));
    let write = || {
        let file = shutdown::postponed(|| File::create(&temporary))?;
        let mut writer = BufWriter::new(file);
        contents(&mut writer)?;
        writer.flush()?;
        fs::rename(&temporary, path)
    };

    // A shutdown during the write removes the marked file.
    shutdown::mark(&temporary);
    let written = write();
    shutdown::unmark(&temporary);
    if written.is_err() {
        // The file may never have been created, and the failed write is the error to report.
        fs::remove_file(&temporary).ok();
    }
    written.map_err(error_for("write", path))
}

/// Creates a folder in `runs` that is named after `start`, or after a later millisecond if that name is taken.
fn create_unique_folder(runs: &Path, start: &DateTime) -> Result<PathBuf, RunFolderError> {
    fs::create_dir_all(runs).map_err(error_for("create", runs))?;
    let mut delay_ms = 0;
    loop {
        let folder = runs.join(folder_name(&delayed(start, delay_ms)));
        match fs::create_dir(&folder) {
            Ok(()) => return Ok(folder),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && delay_ms < MAX_DELAY_MS => delay_ms += 1,
            Err(source) => return Err(RunFolderError { action: "create", path: folder, source }),
        }
    }
}

/// Returns the time `delay_ms` after `start` in the same time zone, or `start` if that time is out of range.
fn delayed(start: &DateTime, delay_ms: u32) -> DateTime {
    let time_ns = start.total_nanoseconds() + i128::from(delay_ms * NANOS_PER_MILLI);
    DateTime::from_total_nanoseconds_and_local(time_ns, *start.local_time_type()).unwrap_or(*start)
}

/// Returns a function that adds the action and the path to an I/O error.
fn error_for(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> RunFolderError + use<> {
    let path = path.to_owned();
    move |source| RunFolderError { action, path, source }
}

/// Returns the current local time, or UTC if the time zone is unknown.
fn now() -> DateTime {
    let local = match env::var("TZ") {
        Ok(zone) => TimeZone::from_posix_tz(&zone),
        Err(_) => TimeZone::local(),
    };
    let zone = local.unwrap_or_else(|_| TimeZone::utc());
    DateTime::now(zone.as_ref()).expect("the system time is within the supported range")
}

/// Returns the name of a run's folder: the local start time with its UTC offset, as in `20251122T190605.042+0100`.
fn folder_name(start: &DateTime) -> String {
    let date = format!("{:04}{:02}{:02}", start.year(), start.month(), start.month_day());
    let time = format!("{:02}{:02}{:02}", start.hour(), start.minute(), start.second());
    let ms = start.nanoseconds() / NANOS_PER_MILLI;

    let offset_min = start.local_time_type().ut_offset() / 60;
    let sign = if offset_min < 0 { '-' } else { '+' };
    let offset = format!("{sign}{:02}{:02}", offset_min.abs() / 60, offset_min.abs() % 60);
    format!("{date}T{time}.{ms:03}{offset}")
}

/// Returns the path in the store at `root` that [`share`] writes to.
pub fn shared_path(root: &Path, name: &str, text: &str) -> PathBuf {
    let digest = text.bytes().fold(FNV_OFFSET, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME));
    root.join(SHARED).join(format!("{digest:016x}")).join(name)
}

/// Writes a file to the store at `root`, at a path that depends only on its name and its text.
pub fn share(root: &Path, name: &str, text: &str) -> Result<(), RunFolderError> {
    let path = shared_path(root, name, text);
    let folder = path.parent().expect("the path is in a folder");
    fs::create_dir_all(folder).map_err(error_for("create", folder))?;
    write_atomically(&path, |file| file.write_all(text.as_bytes()))
}

/// Returns whether a folder has a file that is not empty.
pub fn has_nonempty_file(folder: &Path) -> bool {
    let Ok(entries) = folder.read_dir() else { return false };
    entries.flatten().any(|entry| entry.metadata().is_ok_and(|metadata| metadata.len() > 0))
}

#[cfg(test)]
mod tests {
    use tz::LocalTimeType;

    use super::*;

    fn start_at(offset_s: i32) -> DateTime {
        let zone = LocalTimeType::with_ut_offset(offset_s).expect("an offset");
        DateTime::new(2025, 11, 22, 19, 6, 5, 42_000_000, zone).expect("a time")
    }

    fn start() -> DateTime {
        start_at(3600)
    }

    #[test]
    fn a_folder_is_named_after_the_local_start_time() {
        assert_eq!(folder_name(&start()), "20251122T190605.042+0100");
        assert_eq!(folder_name(&start_at(-12_600)), "20251122T190605.042-0330");
        assert_eq!(folder_name(&start_at(0)), "20251122T190605.042+0000");
    }

    #[test]
    fn current_links_to_the_last_started_run_and_latest_to_the_last_finished_run() {
        let root = tempfile::tempdir().expect("a folder");
        let mut first = RunFolder::create_at(root.path(), "echo", &start());
        first.write_history(&History::default());
        let mut second = RunFolder::create_at(root.path(), "g-set", &start());
        let leads_to = |link: &str| root.path().join(link).canonicalize().expect("the link has a target");
        let folder = |store: &RunFolder| store.folder().canonicalize().expect("a folder");
        assert_eq!(leads_to("current"), folder(&second));
        assert_eq!(leads_to("latest"), folder(&first));
        assert_eq!(leads_to("echo/latest"), folder(&first));
        second.write_history(&History::default());
        assert_eq!(leads_to("latest"), folder(&second));
        assert_eq!(leads_to("echo/latest"), folder(&first));
    }

    #[test]
    fn runs_that_start_at_the_same_time_get_different_folders() {
        let root = tempfile::tempdir().expect("a folder");
        let stores = [(); 2].map(|()| RunFolder::create_at(root.path(), "echo", &start()));
        assert_ne!(stores[0].folder(), stores[1].folder());
    }

    #[test]
    fn history_and_results_are_written_as_edn_text_and_json() {
        let root = tempfile::tempdir().expect("a folder");
        let mut store = RunFolder::create(root.path(), "echo");
        let line = "{:index 0, :time 5, :type :invoke, :process 0, :f :echo, :value \"a\"}\n";
        store.write_history(&line.parse().expect("a history"));
        store.write_results(&Value::record([("valid?", true.into())]));
        assert!(store.write_errors().is_empty(), "{:?}", store.write_errors());
        let read = |name| fs::read_to_string(store.path(name)).expect("a file");
        assert_eq!(read("history.edn"), line);
        assert_eq!(read("history.txt"), "0\t:invoke\t:echo\t\"a\"\n");
        assert_eq!(read("results.edn"), "{:valid? true}\n");
        assert_eq!(read("results.json"), "{\n  \"valid\": true\n}\n");
        assert!(store.node_logs().is_dir());
    }

    #[test]
    fn a_folder_that_cannot_be_created_is_reported_once() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let mut store = RunFolder::create(file.path(), "echo");
        store.write_history(&History::default());
        let [why] = store.write_errors() else { panic!("{:?}", store.write_errors()) };
        assert!(why.starts_with("no files were saved: cannot create "), "{why}");
        assert!(why.contains(&file.path().join("echo").display().to_string()), "{why}");
    }

    #[test]
    fn a_file_keeps_its_text_until_its_replacement_is_complete() {
        let root = tempfile::tempdir().expect("a folder");
        let mut store = RunFolder::create(root.path(), "echo");
        store.write("results", |file| file.write_all(b"draft"));
        for _ in 0..2 {
            store.write("results", |_| Err(io::ErrorKind::StorageFull.into()));
        }
        assert_eq!(fs::read_to_string(store.path("results")).expect("a file"), "draft");
        assert_eq!(store.write_errors().len(), 1);
    }

    #[test]
    fn a_partial_file_is_removed_and_reported() {
        let root = tempfile::tempdir().expect("a folder");
        let mut store = RunFolder::create(root.path(), "echo");
        store.write("half", |file| {
            file.write_all(b"half").and_then(|()| file.flush())?;
            Err(io::ErrorKind::StorageFull.into())
        });
        store.write("whole", |file| file.write_all(b"whole"));
        assert!(!store.path("half").exists() && store.path("whole").exists());
        let [why] = store.write_errors() else { panic!("{:?}", store.write_errors()) };
        assert!(why.starts_with(&format!("cannot write {}: ", store.path("half").display())), "{why}");
    }
}
