//! Finds a user's programs for the challenges, either by file name in a folder or from a manifest.
//!
//! If several programs match a challenge, the one with the most specific name wins.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::text_file;
use gossip_gloomers_simulator::workload::topology::Topology;
use rustix::fs::{Access, access};

use super::names::{self, NameError, UnknownChallenge, names};
use crate::report::challenges::Challenge;

/// The maximum number of unused files that are listed by name.
const MAX_LISTED: usize = 10;

/// The hint that explains how to name programs.
pub(super) const NAMING_HINT: &str = "Name each program after a challenge (3d), a challenge number (3) or a workload \
                                (broadcast), or list it in a file for --manifest.";

/// The reason why the programs in a folder or a manifest cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProgramsError {
    #[error("Cannot read {}: {source}", .path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    /// `unused` is empty, or a newline followed by the list of unused files.
    #[error("{} has no program for any challenge.{unused}\n{NAMING_HINT}", .folder.display())]
    NoMatch { folder: PathBuf, unused: String },
    #[error("{}, line {line}: {source}", .path.display())]
    InvalidLine { path: PathBuf, line: usize, source: ManifestError },
    #[error("{} lists no programs", .0.display())]
    EmptyManifest(PathBuf),
}

/// An error in one line of a manifest.
#[derive(Debug, thiserror::Error)]
pub(super) enum ManifestError {
    #[error("expected \"=\" between the name and the command")]
    MissingEquals,
    #[error(transparent)]
    UnknownChallenge(UnknownChallenge),
    #[error("expected a command after \"=\"")]
    MissingCommand,
    #[error("there is no topology {0:?}; use one of {names}", names = Topology::ALL.map(|(name, _)| name).join(", "))]
    UnknownTopology(String),
    #[error("unterminated quote")]
    UnterminatedQuote,
    #[error("duplicate entry for {0}")]
    Duplicate(String),
}

/// The program for a challenge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Program {
    /// The path of the executable, or its bare name if it was not found in `PATH`.
    pub(super) bin: PathBuf,
    pub(super) arguments: Vec<String>,
    /// The value of `--topology` for the program's tests, if the manifest chooses one.
    pub(super) topology: Option<String>,
}

/// A set of programs, keyed by the challenge or workload name that each one matches.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Programs {
    named: BTreeMap<String, Program>,
    /// The folder that was searched. Empty for a manifest.
    folder: PathBuf,
    /// The names of the unused files in the folder, each followed by the reason if it is known.
    unused: Vec<String>,
}

impl Programs {
    /// Finds the programs in a folder. The result may be empty.
    pub(super) fn in_folder(folder: &Path) -> Result<Self, ProgramsError> {
        let unreadable = |source| ProgramsError::Unreadable { path: folder.to_owned(), source };
        let entries = folder.read_dir().map_err(unreadable)?;
        let paths: Result<Vec<_>, _> = entries.map(|entry| entry.map(|entry| entry.path())).collect();
        let files = paths.map_err(unreadable)?.into_iter().filter(|path| path.is_file());
        let read = files.filter_map(|path| Some((names::read(path.file_stem()?.to_str()?), path)));
        let mut files: Vec<_> = read.filter(|(_, path)| !file_name(path).starts_with('.')).collect();
        // When several files match the same name, prefer executables, then names with fewer unknown words: `broadcast`
        // wins over `broadcast.d` and `broadcast-old`.
        files.sort_by_cached_key(|(parsed, path)| {
            let unknown = parsed.as_ref().map_or(0, |parsed| parsed.unknown);
            (access(path, Access::EXEC_OK).is_err(), unknown, path.clone())
        });
        let mut programs = Self { folder: folder.to_owned(), ..Self::default() };
        for (parsed, bin) in files {
            let why = match parsed.map(|parsed| (programs.named.get(&parsed.name), parsed.name)) {
                Ok((None, name)) => {
                    programs.named.insert(name, Program { bin, arguments: Vec::new(), topology: None });
                    continue;
                }
                Ok((Some(other), name)) => format!(" ({name} uses {})", file_name(&other.bin)),
                Err(NameError::Unrecognized) => String::new(),
                Err(error) => format!(" ({error})"),
            };
            programs.unused.push(file_name(&bin) + &why);
        }
        programs.unused.sort_unstable();
        Ok(programs)
    }

    /// Returns a sentence that lists the unused files, or `None` if all files are used.
    pub(super) fn unused(&self) -> Option<String> {
        let (shown, others) = self.unused.split_at(self.unused.len().min(MAX_LISTED));
        let others = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        let line = format!("Unused files in {}: {}{others}.", self.folder.display(), shown.join(", "));
        (!shown.is_empty()).then(|| one_line(&line).into_owned())
    }

    /// Returns `self`, or an error if the folder contains no program for any challenge.
    pub(super) fn non_empty(self) -> Result<Self, ProgramsError> {
        if self.named.is_empty() {
            let unused = self.unused().map_or_else(String::new, |unused| format!("\n{unused}"));
            return Err(ProgramsError::NoMatch { folder: self.folder, unused });
        }
        Ok(self)
    }

    /// Reads a manifest with one `NAME = [--topology T] COMMAND LINE` per line. A word that names a file relative to
    /// the manifest's folder is replaced by the absolute path of that file.
    pub(super) fn from_manifest(file: &Path) -> Result<Self, ProgramsError> {
        let text =
            text_file::read(file).map_err(|source| ProgramsError::Unreadable { path: file.to_owned(), source })?;
        let folder = file.parent().unwrap_or(Path::new(""));
        let mut programs = BTreeMap::new();
        for (index, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let invalid = |source| ProgramsError::InvalidLine { path: file.to_owned(), line: index + 1, source };
            let (name, command) = line.split_once('=').ok_or_else(|| invalid(ManifestError::MissingEquals))?;
            let name = name.trim().trim_matches('"');
            let unknown = |_| invalid(ManifestError::UnknownChallenge(UnknownChallenge(name.to_owned())));
            let known = names::read(name).map_err(unknown)?.name;
            let mut words = words(command.trim()).map_err(invalid)?.into_iter().peekable();
            let topology = words.next_if(|word| word == "--topology").map(|_| words.next().unwrap_or_default());
            if let Some(name) = topology.as_ref().filter(|name| Topology::ALL.iter().all(|(known, _)| known != name)) {
                return Err(invalid(ManifestError::UnknownTopology(name.clone())));
            }
            let mut words = words.map(|word| resolve_relative(word, folder));
            let bin = words.next().ok_or_else(|| invalid(ManifestError::MissingCommand))?;
            let program = Program { bin: find_in_path(bin.into()), arguments: words.collect(), topology };
            if programs.insert(known, program).is_some() {
                return Err(invalid(ManifestError::Duplicate(name.to_owned())));
            }
        }
        if programs.is_empty() {
            return Err(ProgramsError::EmptyManifest(file.to_owned()));
        }
        Ok(Self { named: programs, ..Self::default() })
    }

    /// Returns the program for a challenge, if there is one.
    pub(super) fn of(&self, challenge: &Challenge) -> Option<&Program> {
        names(challenge).iter().find_map(|name| self.named.get(name))
    }
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Splits a command line at whitespace, except inside quotes.
fn words(line: &str) -> Result<Vec<String>, ManifestError> {
    let (mut words, mut word, mut quote) = (Vec::new(), None, None);
    for letter in line.chars() {
        match quote {
            Some(end) if letter == end => quote = None,
            None if letter == '"' || letter == '\'' => {
                quote = Some(letter);
                word.get_or_insert_with(String::new);
            }
            None if letter.is_whitespace() => words.extend(word.take()),
            Some(_) | None => word.get_or_insert_with(String::new).push(letter),
        }
    }
    words.extend(word);
    if quote.is_some() { Err(ManifestError::UnterminatedQuote) } else { Ok(words) }
}

/// Returns the absolute path of `word` if it names a file relative to `folder`, and otherwise `word` itself.
fn resolve_relative(word: String, folder: &Path) -> String {
    let path = folder.join(&word);
    let file = path.canonicalize().ok().filter(|file| file.is_file());
    file.and_then(|file| file.to_str().map(str::to_owned)).unwrap_or(word)
}

/// Looks up a bare program name in `PATH`. Returns `bin` unchanged if it includes a folder or is not found.
fn find_in_path(bin: PathBuf) -> PathBuf {
    if bin.components().count() > 1 {
        return bin;
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut files = std::env::split_paths(&path).map(|folder| folder.join(&bin));
    files.find(|file| file.is_file() && access(file, Access::EXEC_OK).is_ok()).unwrap_or(bin)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::report::challenges::ALL;

    fn folder(files: &[(&str, u32)]) -> tempfile::TempDir {
        let folder = tempfile::tempdir().expect("a temporary folder");
        for (name, mode) in files {
            let path = folder.path().join(name);
            std::fs::write(&path, "#!/bin/sh\n").expect("the write succeeds");
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(*mode)).expect("the test owns the file");
        }
        folder
    }

    fn challenge(name: &str) -> &'static Challenge {
        ALL.iter().find(|challenge| challenge.name == name).expect("the entry exists")
    }

    #[test]
    fn a_program_is_found_by_its_most_specific_name() {
        let files = ["3d", "3.py", "maelstrom-broadcast", "counter", "kafka", "kafka.d", "README.md"];
        let folder = folder(&files.map(|name| (name, if name == "kafka.d" { 0o644 } else { 0o755 })));
        let programs = Programs::in_folder(folder.path()).expect("the folder is readable");
        let found = |name: &str| {
            let program = programs.of(challenge(name))?;
            program.bin.file_name()?.to_str().map(str::to_owned)
        };
        let expected = [
            ("1", None),
            ("3a", Some("3.py")),
            ("3d", Some("3d")),
            ("4", Some("counter")),
            ("4, both ways", None),
            ("5c, far", Some("kafka")),
            ("6a", None),
        ];
        for (name, file) in expected {
            assert_eq!(found(name).as_deref(), file, "{name}");
        }
    }

    #[test]
    fn every_file_is_either_used_or_reported_as_unused() {
        let files =
            ["broadcast-3d", "broadcast-3d-old", "broadcast-2", "kafka-log-5a", "UniqueIds.py", "go.mod", ".git"];
        let folder = folder(&files.map(|name| (name, 0o755)));
        let programs = Programs::in_folder(folder.path()).expect("the folder is readable");
        let found = |name: &str| programs.of(challenge(name)).map(|program| file_name(&program.bin));
        let expected = [("2", "UniqueIds.py"), ("3d", "broadcast-3d"), ("5a", "kafka-log-5a")];
        for (name, file) in expected {
            assert_eq!(found(name).as_deref(), Some(file), "{name}");
        }
        assert_eq!((found("3a"), found("5b")), (None, None));
        let unused = programs.unused().expect("some files are unused");
        let expected = ": broadcast-2 (challenge 2 is unique-ids), broadcast-3d-old (3d uses broadcast-3d), go.mod.";
        assert!(unused.ends_with(expected), "{unused}");
    }

    #[test]
    fn the_error_for_a_folder_without_programs_explains_the_naming_rules() {
        let folder = folder(&[("main.go", 0o644)]);
        let programs = Programs::in_folder(folder.path()).expect("the folder is readable");
        let why = programs.non_empty().expect_err("the folder has no programs").to_string();
        assert!(why.contains("main.go") && why.contains("a challenge (3d)"), "{why}");
        assert!(Programs::in_folder("/nonexistent".as_ref()).is_err());
    }

    #[test]
    fn a_manifest_supports_a_topology_arguments_and_relative_paths() {
        let folder = folder(&[("node.py", 0o644), ("my node", 0o755)]);
        let list = folder.path().join("programs");
        let text = "# mine\n\nbroadcast = --topology line sh node.py --fast\n\"3d\" = \"my node\" --name 'a b'\n";
        std::fs::write(&list, text).expect("the write succeeds");
        let programs = Programs::from_manifest(&list).expect("valid input");
        let here = folder.path().canonicalize().expect("the folder exists");
        let path = |name: &str| here.join(name).to_str().expect("valid text").to_owned();
        let broadcast = programs.of(challenge("3a")).expect("the entry exists");
        assert!(broadcast.bin.is_absolute() && broadcast.bin.ends_with("sh"), "{broadcast:?}");
        assert_eq!(broadcast.arguments, [path("node.py"), "--fast".to_owned()]);
        assert_eq!(broadcast.topology.as_deref(), Some("line"));
        let other = programs.of(challenge("3d")).expect("the entry exists");
        assert_eq!(
            (&other.bin, &*other.arguments),
            (&here.join("my node"), &["--name".to_owned(), "a b".to_owned()][..])
        );
    }

    #[test]
    fn manifest_errors_include_the_line_number() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let list = folder.path().join("programs");
        for (text, why) in [
            ("echo = a\necho b", "line 2: expected \"=\""),
            ("broadcst = a", "line 1: \"broadcst\" is not a challenge"),
            ("broadcst = a", "did you mean \"broadcast\"?"),
            ("echo =", "line 1: expected a command"),
            ("echo = \"a", "line 1: unterminated quote"),
            ("echo = a\nmaelstrom-echo = b", "line 2: duplicate entry"),
            ("", "lists no program"),
        ] {
            std::fs::write(&list, text).expect("the write succeeds");
            let message = Programs::from_manifest(&list).expect_err(text).to_string();
            assert!(message.contains(why), "{message}");
        }
    }
}
