//! Loads the runs recorded under the real Maelstrom. `tests/recordings/README.md` describes their files.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;

/// A recorded run, stored in its own folder.
pub struct Run {
    folder: PathBuf,
    command: String,
}

impl Run {
    /// Returns the name of the run's folder.
    pub fn name(&self) -> String {
        self.folder.file_name().expect("a folder has a name").to_string_lossy().into_owned()
    }

    /// Returns whether Maelstrom judged the run invalid, which the folder name records.
    pub fn is_invalid(&self) -> bool {
        self.name().ends_with("-invalid")
    }

    /// Returns the value of option `name` in the recorded command line.
    pub fn option(&self, name: &str) -> Option<&str> {
        let mut words = self.command.split_whitespace();
        words.find(|word| *word == name)?;
        words.next()
    }

    pub fn workload(&self) -> &str {
        self.option("-w").expect("every recorded command names its workload")
    }

    /// Returns the decompressed contents of `{name}.gz`.
    pub fn file(&self, name: &str) -> String {
        let path = self.folder.join(format!("{name}.gz"));
        let file = File::open(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let mut text = String::new();
        let read = GzDecoder::new(file).read_to_string(&mut text);
        read.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        text
    }

    /// Returns the sorted IDs of the nodes that have a transcript.
    pub fn nodes(&self) -> Vec<String> {
        let names = self.folder.read_dir().expect("a folder").map(|file| file.expect("readable").file_name());
        let names = names.map(|name| name.to_string_lossy().into_owned());
        let mut nodes: Vec<_> = names.filter_map(|name| Some(name.strip_suffix(".in.jsonl.gz")?.to_owned())).collect();
        nodes.sort();
        nodes
    }
}

/// Returns all recorded runs, sorted by name.
pub fn runs() -> Vec<Run> {
    let entries = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("recordings").read_dir().expect("a folder");
    let mut folders: Vec<_> = entries.map(|entry| entry.expect("readable").path()).collect();
    folders.retain(|path| path.is_dir());
    folders.sort();
    let read =
        |folder: &Path| std::fs::read_to_string(folder.join("command.txt")).expect("every run has a command.txt");
    folders.into_iter().map(|folder| Run { command: read(&folder), folder }).collect()
}
