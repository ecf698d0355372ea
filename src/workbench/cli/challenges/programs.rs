//! A user's own programs for the challenges: found in a folder by their names, or listed in a file.
//!
//! Of several programs for a challenge, the one with the most specific name counts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};

use super::names::{self, names, not_a_challenge};
use crate::quote::one_line;
use crate::report::challenges::Challenge;
use crate::text_file;

/// The maximum number of files that are listed as not used.
const MAX_LISTED: usize = 10;

/// How files are named.
pub(super) const NAMES: &str = "Name a program after a challenge (3d), all of a number (3) or a workload \
                     (broadcast), or list it for --manifest.";

/// The program for a challenge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Program {
    /// Its file, or its name along the `PATH`.
    pub(super) bin: PathBuf,
    pub(super) arguments: Vec<String>,
}

/// The programs by their names.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Programs {
    named: BTreeMap<String, Program>,
    /// The folder that they are in, and its files that are not used, each with the reason if there is one.
    folder: PathBuf,
    unused: Vec<String>,
}

impl Programs {
    /// The programs in a folder, which may have none.
    pub(super) fn in_folder(folder: &Path) -> Result<Self, String> {
        let unreadable = |error| format!("{} cannot be read: {error}", folder.display());
        let entries = folder.read_dir().map_err(unreadable)?;
        let paths: Result<Vec<_>, _> = entries.map(|entry| entry.map(|entry| entry.path())).collect();
        let files = paths.map_err(unreadable)?.into_iter().filter(|path| path.is_file());
        let read = files.filter_map(|path| Some((names::read(path.file_stem()?.to_str()?), path)));
        let mut files: Vec<_> = read.filter(|(_, path)| !file_name(path).starts_with('.')).collect();
        // Of several of a name, the first that can be executed: `broadcast` before `broadcast.d` and `broadcast-old`.
        files.sort_by_cached_key(|(reading, path)| {
            let unknown = reading.as_ref().map_or(0, |reading| reading.unknown);
            (access(path, Access::EXEC_OK).is_err(), unknown, path.clone())
        });
        let mut programs = Self { folder: folder.to_owned(), ..Self::default() };
        for (reading, bin) in files {
            let why = match reading.map(|reading| (programs.named.get(&reading.name), reading.name)) {
                Ok((None, name)) => {
                    programs.named.insert(name, Program { bin, arguments: Vec::new() });
                    continue;
                }
                Ok((Some(other), name)) => format!(" ({name} is {})", file_name(&other.bin)),
                Err(why) => why.map_or_else(String::new, |why| format!(" ({why})")),
            };
            programs.unused.push(file_name(&bin) + &why);
        }
        programs.unused.sort_unstable();
        Ok(programs)
    }

    /// Which files of the folder are not used; `None` if all are.
    pub(super) fn unused(&self) -> Option<String> {
        let (shown, others) = self.unused.split_at(self.unused.len().min(MAX_LISTED));
        let others = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        let line = format!("Not used of {}: {}{others}.", self.folder.display(), shown.join(", "));
        (!shown.is_empty()).then(|| one_line(&line).into_owned())
    }

    /// The programs, or an error that says that this folder has none.
    pub(super) fn some(self, folder: &Path) -> Result<Self, String> {
        if self.named.is_empty() {
            let unused = self.unused().map_or_else(String::new, |unused| format!("\n{unused}"));
            return Err(format!("{} has no program for any challenge.{unused}\n{NAMES}", folder.display()));
        }
        Ok(self)
    }

    /// The programs of a file with a line for each: `NAME = COMMAND LINE`. A word that is the path of a file, beginning
    /// at the folder of this file, stands for that file.
    pub(super) fn listed(file: &Path) -> Result<Self, String> {
        let text = text_file::read(file).map_err(|error| format!("{} cannot be read: {error}", file.display()))?;
        let folder = file.parent().unwrap_or(Path::new(""));
        let mut programs = BTreeMap::new();
        for (index, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let wrong = |why: String| format!("{}, line {}: {why}", file.display(), index + 1);
            let (name, command) =
                line.split_once('=').ok_or_else(|| wrong("there is no \"=\" between a name and a command".into()))?;
            let name = name.trim().trim_matches('"');
            let known = names::read(name).map_err(|_| wrong(not_a_challenge(name)))?.name;
            let mut words = words(command.trim()).map_err(wrong)?.into_iter().map(|word| located(word, folder));
            let bin = words.next().ok_or_else(|| wrong("there is no command".into()))?;
            let program = Program { bin: on_path(bin.into()), arguments: words.collect() };
            if programs.insert(known, program).is_some() {
                return Err(wrong(format!("there are two commands for {name}")));
            }
        }
        if programs.is_empty() {
            return Err(format!("{} lists no program", file.display()));
        }
        Ok(Self { named: programs, ..Self::default() })
    }

    /// The program for a challenge, if there is one.
    pub(super) fn of(&self, challenge: &Challenge) -> Option<&Program> {
        names(challenge).iter().find_map(|name| self.named.get(name))
    }
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// The words of a command line; quotes keep blanks in a word.
fn words(line: &str) -> Result<Vec<String>, String> {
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
    if quote.is_some() { Err("a quote does not end".to_owned()) } else { Ok(words) }
}

/// The absolute path of a file of that name in the folder, or the word itself.
fn located(word: String, folder: &Path) -> String {
    let path = folder.join(&word);
    let file = path.canonicalize().ok().filter(|file| file.is_file());
    file.and_then(|file| file.to_str().map(str::to_owned)).unwrap_or(word)
}

/// The file of a program that is named without its folder.
fn on_path(bin: PathBuf) -> PathBuf {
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
        let folder = tempfile::tempdir().expect("a folder");
        for (name, mode) in files {
            let path = folder.path().join(name);
            std::fs::write(&path, "#!/bin/sh\n").expect("written");
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(*mode)).expect("it is ours");
        }
        folder
    }

    fn challenge(name: &str) -> &'static Challenge {
        ALL.iter().find(|challenge| challenge.name == name).expect("there is one")
    }

    #[test]
    fn a_program_is_found_by_its_most_specific_name() {
        let files = ["3d", "3.py", "maelstrom-broadcast", "counter", "kafka", "kafka.d", "README.md"];
        let folder = folder(&files.map(|name| (name, if name == "kafka.d" { 0o644 } else { 0o755 })));
        let programs = Programs::in_folder(folder.path()).expect("there are some");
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
    fn every_file_is_used_or_said_not_to_be() {
        let files =
            ["broadcast-3d", "broadcast-3d-old", "broadcast-2", "kafka-log-5a", "UniqueIds.py", "go.mod", ".git"];
        let folder = folder(&files.map(|name| (name, 0o755)));
        let programs = Programs::in_folder(folder.path()).expect("there are some");
        let found = |name: &str| programs.of(challenge(name)).map(|program| file_name(&program.bin));
        let expected = [("2", "UniqueIds.py"), ("3d", "broadcast-3d"), ("5a", "kafka-log-5a")];
        for (name, file) in expected {
            assert_eq!(found(name).as_deref(), Some(file), "{name}");
        }
        assert_eq!((found("3a"), found("5b")), (None, None));
        let unused = programs.unused().expect("some are not");
        let expected = ": broadcast-2 (2 is unique-ids), broadcast-3d-old (3d is broadcast-3d), go.mod.";
        assert!(unused.ends_with(expected), "{unused}");
    }

    #[test]
    fn a_folder_without_programs_is_told_which_names_it_could_have() {
        let folder = folder(&[("main.go", 0o644)]);
        let programs = Programs::in_folder(folder.path()).expect("it can be read");
        let why = programs.some(folder.path()).expect_err("there is none");
        assert!(why.contains("main.go") && why.contains("a challenge (3d)"), "{why}");
        assert!(Programs::in_folder("/nonexistent".as_ref()).is_err());
    }

    #[test]
    fn a_list_has_commands_with_arguments_and_files_beside_it() {
        let folder = folder(&[("node.py", 0o644), ("my node", 0o755)]);
        let list = folder.path().join("programs");
        let text = "# mine\n\nbroadcast = sh node.py --fast\n\"3d\" = \"my node\" --name 'a b'\n";
        std::fs::write(&list, text).expect("written");
        let programs = Programs::listed(&list).expect("good");
        let here = folder.path().canonicalize().expect("it exists");
        let path = |name: &str| here.join(name).to_str().expect("text").to_owned();
        let broadcast = programs.of(challenge("3a")).expect("there is one");
        assert!(broadcast.bin.is_absolute() && broadcast.bin.ends_with("sh"), "{broadcast:?}");
        assert_eq!(broadcast.arguments, [path("node.py"), "--fast".to_owned()]);
        let other = programs.of(challenge("3d")).expect("there is one");
        assert_eq!(
            (&other.bin, &*other.arguments),
            (&here.join("my node"), &["--name".to_owned(), "a b".to_owned()][..])
        );
    }

    #[test]
    fn what_is_wrong_with_a_list_is_told_with_its_line() {
        let folder = tempfile::tempdir().expect("a folder");
        let list = folder.path().join("programs");
        for (text, why) in [
            ("echo = a\necho b", "line 2: there is no \"=\""),
            ("broadcst = a", "line 1: \"broadcst\" is not a challenge"),
            ("broadcst = a", "did you mean \"broadcast\"?"),
            ("echo =", "line 1: there is no command"),
            ("echo = \"a", "line 1: a quote does not end"),
            ("echo = a\nmaelstrom-echo = b", "line 2: there are two commands"),
            ("", "lists no program"),
        ] {
            std::fs::write(&list, text).expect("written");
            let message = Programs::listed(&list).expect_err(text);
            assert!(message.contains(why), "{message}");
        }
    }
}
