//! Checks that the commands in the documentation print the output that their page shows.
//!
//! Each command in a `console` block runs in a temporary folder that contains the page's example programs. Commands
//! that should not be run here, such as installation steps, belong in `sh` blocks.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;

use test_support::prose::collapse_whitespace;
use test_support::run::Folder;

const ROOT: &str = env!("REPOSITORY");

/// The pages to check, each with the folder of the programs that it runs and quotes.
const PAGES: [(&str, &str); 14] = [
    ("README.md", "."),
    ("docs/getting-started.md", "examples/first_node"),
    ("docs/challenges.md", "examples/challenges"),
    ("docs/teaching.md", "examples/challenges"),
    ("docs/debugging.md", "examples/challenges"),
    ("docs/scenarios.md", "examples/challenges"),
    ("docs/verdicts.md", "."),
    ("docs/judging.md", "."),
    ("docs/nodes.md", "."),
    ("docs/swarm.md", "examples/challenges"),
    ("docs/faults.md", "examples/challenges"),
    ("docs/regression-tests.md", "examples/challenges"),
    ("docs/facts.md", "examples/challenges"),
    ("docs/inspecting.md", "examples/challenges"),
];

/// Marks omitted output in a page.
const ELLIPSIS: &str = "[...]";

/// Part of the note that a test prints if its partitions had no effect. Such a test would be a misleading example.
const INEFFECTIVE_PARTITIONS: &str = "partition fault had no effect";

/// Returns the page's code blocks in the given language.
fn blocks<'a>(page: &'a str, language: &str) -> Vec<&'a str> {
    let fence = format!("\n```{language}\n");
    page.split(&*fence).skip(1).filter_map(|rest| rest.split("\n```").next()).collect()
}

/// Splits a `console` block into commands, each paired with the output shown after it.
fn commands(block: &str) -> Vec<(&str, &str)> {
    let command = |text| {
        let mut ends = str::match_indices(text, '\n').map(|(at, _)| at);
        let end = ends.find(|at| !text[..*at].ends_with('\\')).unwrap_or(text.len());
        text.split_at(end)
    };
    let block = block.strip_prefix("$ ").expect("a console block starts with a command");
    block.split("\n$ ").map(command).collect()
}

/// Describes the first part of `shown` that is missing from `printed`, if any. Differences in whitespace are ignored.
fn difference(printed: &str, shown: &str) -> Option<String> {
    let printed = collapse_whitespace(printed);
    let mut rest = &*printed;
    for part in shown.split(ELLIPSIS).map(collapse_whitespace) {
        match rest.split_once(&*part) {
            Some((_, after)) => rest = after,
            None => return Some(format!("missing from the output: {part}\nactual output: {printed}")),
        }
    }
    None
}

/// Lists the entries of a folder.
fn files(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder).expect("list the folder").map(|file| file.expect("read the entry").path()).collect()
}

/// The languages of the code blocks to check, each with its file extension.
const LANGUAGES: [(&str, &str); 5] =
    [("python", "py"), ("go", "go"), ("typescript", "ts"), ("java", "java"), ("rust", "rs")];

/// Recreates the path from the repository's root to `programs` inside `tree`, and returns the innermost folder. All
/// other entries along the way are symlinked, so that relative paths work but runs are stored outside the repository.
fn mirror(programs: &Path, tree: &Path) -> PathBuf {
    let (mut source, mut copy) = (PathBuf::from(ROOT), tree.to_owned());
    let mut names = programs.strip_prefix(ROOT).expect("the programs are in the repository").iter();
    loop {
        let next = names.next();
        for file in files(&source) {
            let name = file.file_name().expect("the path has a file name");
            if Some(name) != next && name != "store" {
                symlink(&file, copy.join(name)).expect("create a symlink");
            }
        }
        let Some(next) = next else { return copy };
        source.push(next);
        copy.push(next);
        fs::create_dir(&copy).expect("create a folder");
    }
}

/// Runs a block's commands in order, and describes the first mismatch with the page.
fn run(block: &str, programs: &Path) -> Option<String> {
    let tree = Folder::new();
    let here = mirror(programs, tree.path());
    commands(block).into_iter().find_map(|(command, shown)| {
        let printed = Folder::existing(&here).shell(command).text;
        // The programs are symlinks here. In their real folder, source files are printed with relative paths.
        let folder = format!("{}/", programs.components().as_path().display());
        let printed = printed.replace(&folder, "");
        let ineffective = printed.contains(INEFFECTIVE_PARTITIONS).then(|| INEFFECTIVE_PARTITIONS.to_owned());
        let mismatch = difference(&printed, shown).or(ineffective)?;
        Some(format!("$ {command}\n{mismatch}\n"))
    })
}

#[test]
fn commands_print_what_the_readme_shows() {
    assert_commands_print_what_is_shown(&PAGES[..1]);
}

#[test]
#[ignore = "slow; run by .ci/thorough"]
fn commands_print_what_their_page_shows() {
    assert_commands_print_what_is_shown(&PAGES[1..]);
}

fn assert_commands_print_what_is_shown(pages: &[(&str, &str)]) {
    if super::program("../../examples/challenges/ids.py").is_none() {
        return;
    }
    let pages = pages
        .iter()
        .map(|&(name, folder)| (name, folder, fs::read_to_string(Path::new(ROOT).join(name)).expect("read the page")));
    let pages: Vec<_> = pages.collect();
    let mut all = Vec::new();
    for (name, folder, page) in &pages {
        let blocks = blocks(page, "console");
        assert!(!blocks.is_empty(), "{name} has no commands");
        all.extend(blocks.into_iter().map(|block| (*name, Path::new(ROOT).join(folder), block)));
    }
    // A test in virtual time keeps one core busy, so more threads than cores would only slow the tests down.
    let (pending, failures) = (Mutex::new(all), Mutex::new(String::new()));
    let next = || pending.lock().expect("no worker panicked").pop();
    let work = || {
        while let Some((name, programs, block)) = next() {
            if let Some(failure) = run(block, &programs) {
                writeln!(failures.lock().expect("no worker panicked"), "{name}: {failure}").expect("write to a String");
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let failures = failures.into_inner().expect("no worker panicked");
    assert!(failures.is_empty(), "{failures}");
}

#[test]
fn code_blocks_are_quoted_from_example_programs() {
    // The README is skipped because tests/repository/tidy.rs checks its only code block.
    for (name, folder) in &PAGES[1..] {
        let page = fs::read_to_string(Path::new(ROOT).join(name)).expect("read the page");
        let files = [*folder, "examples"].into_iter().flat_map(|folder| files(&Path::new(ROOT).join(folder)));
        let files: Vec<_> = files.collect();
        for (language, extension) in LANGUAGES {
            let of_language = files.iter().filter(|file| file.extension().is_some_and(|other| other == extension));
            let sources =
                of_language.map(|file| collapse_whitespace(&fs::read_to_string(file).expect("read the program")));
            let sources: Vec<_> = sources.collect();
            for block in blocks(&page, language) {
                assert!(
                    sources.iter().any(|source| source.contains(&collapse_whitespace(block))),
                    "{name} shows code that is not in any example:\n{block}"
                );
            }
        }
    }
}
