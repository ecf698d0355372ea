//! Checks the calls that touch the host's files: they work as on Linux, lose no file, and get a note if they are not
//! private. Each test runs with and without namespaces and, if root runs it, also as an ordinary user.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use test_support::skip::skip;
use test_support::{built, executables, tools};

use super::{Run, program, run_with, shared_folder};

const NOBODY: u32 = 65_534;

/// The user's files, which exist in a folder in `/tmp` and in one outside. The user owns all of them except `theirs`,
/// `open` and the files in `open`, and `grouped` and `grouped.txt` have another group.
const FIXTURE: &str = "mkdir -p data/inner grouped mixed/theirs open/own && chmod 777 . open mixed/theirs \
    && for file in file other grouped.txt data/file data/inner/file data/theirs grouped/file open/file theirs; do \
       printf $file >$file; done && chmod 666 theirs open/file && ln -s file link && chmod 555 data/inner \
    && if [ $0 = 65534 ]; then chown -hR $0:$0 . && chown 0:0 theirs data/theirs mixed/theirs open open/file \
       && chgrp 1 grouped grouped.txt; fi";

/// A system on which to run `files.c`.
struct System {
    /// The programs, in a folder that every user can read.
    programs: tempfile::TempDir,
    user: Option<u32>,
    allows_namespaces: bool,
}

/// The folders that `T` and `O` stand for in a command: one in `/tmp` and one outside.
struct Folders([tempfile::TempDir; 2]);

impl Folders {
    fn expand(&self, text: &str) -> String {
        let [tmp, outside] = self.0.each_ref().map(|folder| folder.path().display());
        let expand = |word: &str| match word.split_at_checked(2) {
            Some(("T/", rest)) => format!("{tmp}/{rest}"),
            Some(("O/", rest)) => format!("{outside}/{rest}"),
            _ => word.to_owned(),
        };
        text.split(' ').map(expand).collect::<Vec<_>>().join(" ")
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.expand(path)).unwrap_or_else(|error| format!("{path}: {error}"))
    }
}

impl Drop for Folders {
    fn drop(&mut self) {
        tools::command("chmod").args(["-R", "u+w"]).args(self.0.iter().map(tempfile::TempDir::path)).status().ok();
    }
}

impl System {
    fn all() -> Vec<Self> {
        let is_root = rustix::process::geteuid().is_root();
        if !is_root {
            skip("files of other users", "root");
        }
        let users = [None].into_iter().chain(is_root.then_some(Some(NOBODY)));
        users.flat_map(|user| [true, false].map(|allows| Self::new(user, allows))).flatten().collect()
    }

    fn new(user: Option<u32>, allows_namespaces: bool) -> Option<Self> {
        let programs = shared_folder()?;
        if fs::metadata(&programs).ok()?.dev() != fs::metadata("/tmp").ok()?.dev() {
            skip("renames out of /tmp", "/tmp-on-the-same-disk");
            return None;
        }
        let mut sources = vec![("gloomers", built::binary("gloomers"))];
        for name in ["files.c", "node_echo.c", "forbidden.c"] {
            sources.push((name, program(name)?.1));
        }
        for (name, source) in sources {
            let target = programs.path().join(name);
            if fs::hard_link(&source, &target).is_err() {
                executables::write(&target, fs::read(source).expect("read the program"));
            }
        }
        tools::command("chmod").arg("777").arg(programs.path()).status().expect("run chmod");
        Some(Self { programs, user, allows_namespaces })
    }

    fn command(&self, name: &str) -> Command {
        let mut command = tools::command(self.programs.path().join(name));
        if let Some(user) = self.user {
            command.uid(user).gid(user);
        }
        command.env_remove("TMPDIR");
        command
    }

    fn folders(&self) -> Folders {
        Folders(["/tmp", "/var/tmp"].map(|parent| {
            let folder = tempfile::tempdir_in(parent).expect("create a temporary folder");
            let user = self.user.map_or_else(|| "same".to_owned(), |user| user.to_string());
            let status = tools::command("sh").args(["-c", FIXTURE, &user]).current_dir(&folder).status();
            assert!(status.expect("run sh").success());
            folder
        }))
    }

    /// Runs the commands, which are separated by commas, in virtual time. `tmpdir` is the value of `TMPDIR`.
    fn run_in(&self, folders: &Folders, commands: &str, tmpdir: &str) -> Run {
        let path = |name| self.programs.path().join(name);
        let mut gloomers = self.command(if self.allows_namespaces { "gloomers" } else { "forbidden.c" });
        if !self.allows_namespaces {
            gloomers.arg(libc::SYS_unshare.to_string()).arg(path("gloomers"));
        }
        gloomers.env("TMPDIR", folders.expand(tmpdir));
        let (echo, commands) = (path("node_echo.c"), folders.expand(commands));
        let arguments: Vec<_> = [&*echo].into_iter().chain(commands.split(", ").map(Path::new)).collect();
        let options = "-w echo --node-count 1 --time-limit 1 --experiments 0";
        run_with(gloomers, self.programs.path(), &path("files.c"), 1, options, &arguments)
    }

    /// Runs the commands in virtual time, and asserts that each has the same result as on Linux.
    fn run(&self, commands: &str) -> (Folders, Run) {
        let (real, work) = (self.folders(), self.folders());
        let mut direct = self.command("files.c");
        direct.arg("-").args(real.expand(commands).split(", ")).current_dir(work.expand("T/open/own"));
        let expected = String::from_utf8(direct.output().expect("run the program").stderr).expect("UTF-8");
        let folders = self.folders();
        let run = self.run_in(&folders, commands, "/tmp");
        assert_eq!((run.status, &run.log), (0, &expected), "{self}: {commands}\n{}", run.stdout);
        (folders, run)
    }
}

impl std::fmt::Display for System {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "user {:?}, namespaces {}", self.user, self.allows_namespaces)
    }
}

/// Returns whether a note that contains `phrase` names `path`.
fn notes(run: &Run, folders: &Folders, phrase: &str, path: &str) -> bool {
    let path = folders.expand(path);
    let names = |line: &str| line.split([' ', ',', '"']).any(|word| word == path);
    run.results.split("\",").any(|note| note.contains(phrase) && names(note))
}

#[test]
fn a_file_that_a_node_moves_into_the_test_is_put_back() {
    for system in System::all() {
        let (folders, run) = system.run(
            "rename T/file a, rename O/file b, append b, read b, read O/file, rename O/data c, read c/inner/file, \
             append new, exchange new O/other, read new, read O/other, rename T/grouped d, list d, list O/, \
             append O/own, rename O/own e, continue, read e, rename-new O/theirs e, read O/theirs",
        );
        let kept = ["T/file", "O/file", "O/data/inner/file", "O/other.kept-1", "T/grouped/file", "O/theirs"];
        let expected = ["file", "file", "data/inner/file", "other", "grouped/file", "theirs"];
        assert_eq!(kept.map(|path| folders.read(path)), expected, "{system}");
        assert!(!Path::new(&folders.expand("O/own")).exists(), "{system}: the node's own file is not put back");
        for path in ["O/file", "O/data", "O/other"] {
            assert!(notes(&run, &folders, "is put back", path), "{system}: {path}\n{}", run.stdout);
        }
    }
}

#[test]
fn every_change_to_a_real_file_is_noted_even_through_a_link() {
    for system in System::all() {
        let (folders, run) = system.run(
            "symlink O/file soft, append soft, symlink O/data folder, append folder/new, remove folder/../link, \
             link O/other hard, rename hard moved, truncate moved, read O/other, chmod O/grouped.txt, \
             fchmod O/data/file, bind O/socket, rename O/grouped/file O/grouped/renamed, append /dev/stdout/x, \
             symlink O/theirs unused, read unused, remove unused, link O/open/file read-only, read read-only",
        );
        let changed = "file data/new link other grouped.txt data/file socket grouped/file grouped/renamed";
        for (names, expected) in [(changed, true), ("theirs open/file", false)] {
            for path in names.split(' ').map(|name| format!("O/{name}")) {
                assert_eq!(notes(&run, &folders, "not private", &path), expected, "{system}: {path}\n{}", run.stdout);
            }
        }
    }
}

#[test]
fn renames_and_links_work_between_all_folders() {
    for system in System::all() {
        let (folders, run) = system.run(
            "append a, rename a O/state, continue, read O/state, read a, append b, link b O/linked, continue, \
             read O/linked, rename-new b O/file, read b, mkdir c, append c/d, rename c O/c, list O/c, \
             rename b O/missing/b, append T/data/file, rename T/data T/old, list T/, list T/old, read T/old/file, \
             read T/old/theirs, read T/old/inner/file, rename T/old O/old, read O/old/inner/file, \
             rename T/mixed T/renamed, list T/renamed, rename T/other O/from-tmp, read O/from-tmp, \
             unnamed /tmp, name O/named, continue, read O/named, unnamed O/, name e, append e, read e, list O/, \
             rename O/data/. f, list O/data, copy O/grouped.txt g, read g, copy g O/g, read O/g",
        );
        assert!(notes(&run, &folders, "not private", "O/state"), "{system}\n{}", run.stdout);
        assert_eq!(folders.read("O/state"), "++", "{system}");
    }
}

#[test]
fn a_file_that_takes_long_to_copy_can_be_renamed_and_linked() {
    let Some(system) = System::new(None, true) else { return };
    let folders = system.folders();
    for name in ["T/file", "T/other"] {
        fs::write(folders.expand(name), vec![1; 64 << 20]).expect("write the file");
    }
    let run = system.run_in(&folders, "rename T/file O/renamed, link T/other O/linked", "/tmp");
    assert_eq!(run.log, "1 rename: ok\n2 link: ok\n");
}

#[test]
fn files_of_other_users_and_groups_in_tmp_can_be_changed() {
    for system in System::all() {
        let (folders, run) = system.run(
            "append T/theirs, read T/theirs, chmod T/grouped.txt, append T/data/theirs, read T/open/new/x, \
             mkdir T/open/new, chdir T/open/new, is-in T/open/new, append x, read T/open/new/x, chmod x, \
             append ../../beside, read T/beside, rename x T/x, rename T/x T/open/own/x, link T/open/own/x O/x, \
             symlink T/open/own T/soft, append T/soft/y, list T/soft, chdir T/grouped, append file, read file, \
             bind socket, connect T/grouped/socket, remove socket, remove file, chdir T/, remove grouped, list T/",
        );
        let is_changed = |path, original| folders.read(path) != original;
        assert_eq!(is_changed("T/theirs", "theirs"), notes(&run, &folders, "not private", "T/theirs"), "{system}");
        let is_leaked = Path::new(&folders.expand("T/open/own/y")).exists();
        assert_eq!(is_leaked, notes(&run, &folders, "not private", "T/open/own/y"), "{system}\n{}", run.stdout);
    }
}

#[test]
fn only_dev_shm_looks_like_memory() {
    for system in System::all() {
        let commands = "append a, append /dev/shm/a, symlink /dev/shm/a b, memory a, memory /tmp/.gloomers/nodes/n0, \
                        memory /dev/shm, memory /dev/shm/a, memory b";
        let run = system.run_in(&system.folders(), commands, "/tmp");
        let found: Vec<_> = run.log.lines().filter_map(|line| line.split_once("memory: ")).map(|it| it.1).collect();
        assert_eq!(found, ["00000 ok", "00000 ok", "11111 ok", "11111 ok", "11111 ok"], "{system}");
    }
}

#[test]
fn a_crash_for_a_file_in_the_users_folder_mentions_the_working_directory() {
    let Some(system) = System::new(None, true) else { return };
    for (commands, expected) in [
        ("need data/file", true),
        ("need /tmp/.gloomers/work/file", true),
        ("need nowhere", false),
        ("read file, append file, need nowhere", false),
    ] {
        let run = system.run_in(&system.folders(), commands, "T/");
        let is_mentioned = run.reports("in its working directory, which starts empty");
        assert_eq!((run.status, is_mentioned), (255, expected), "{commands}\n{}", run.stdout);
    }
}
