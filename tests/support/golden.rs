//! Compares output with a golden file, or with one section of it. `GOLDEN=write` rewrites the expected text instead.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

/// Starts a section, and is followed by the section's name on the same line.
const HEADING: &str = "\n#### case ";

/// Returns whether this run rewrites the golden files instead of comparing them.
pub fn is_writing() -> bool {
    std::env::var_os("GOLDEN").is_some_and(|mode| mode == "write")
}

/// Asserts that the whole file holds `actual`.
#[track_caller]
pub fn assert_file(path: &Path, actual: &str) {
    if is_writing() {
        std::fs::write(path, actual).expect("the file is writable");
        return;
    }
    assert_same_text(actual, &read(path), &path.display().to_string());
}

/// Asserts that the section `case` of the file holds `actual`.
#[track_caller]
pub fn assert_section(path: &Path, case: &str, actual: &str) {
    assert!(!actual.contains(HEADING), "{case}: the output contains a heading");
    if is_writing() {
        write_section(path, case, actual);
        return;
    }

    let text = read(path);
    let place = format!("{}, case {case}", path.display());
    let Some(expected) = sections(&text).remove(case) else { panic!("{place} is missing") };
    assert_same_text(actual, expected, &place);
}

/// Adds or replaces one section. Creates the file if necessary.
fn write_section(path: &Path, case: &str, contents: &str) {
    // Other tests rewrite other sections at the same time. The lock lasts until `file` is dropped.
    let file = File::options().append(true).create(true).open(path).expect("the file is writable");
    file.lock().expect("lock the file");

    let old_text = read(path);
    let mut sections = sections(&old_text);
    sections.insert(case, contents);
    let new_text: String = sections.into_iter().flat_map(|(name, text)| [HEADING, name, "\n", text]).collect();
    std::fs::write(path, new_text).expect("the file is writable");
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the contents of each section by its name.
fn sections(text: &str) -> BTreeMap<&str, &str> {
    text.split(HEADING).filter_map(|section| section.split_once('\n')).collect()
}

/// Asserts that two texts are equal. A failure shows the first line that differs.
#[track_caller]
fn assert_same_text(actual: &str, expected: &str, place: &str) {
    const ADVICE: &str = "rerun with GOLDEN=write to accept the change";
    for (number, (actual_line, expected_line)) in (1..).zip(actual.lines().zip(expected.lines())) {
        assert_eq!(actual_line, expected_line, "{place}, line {number}; {ADVICE}");
    }
    assert_eq!(actual, expected, "{place}; {ADVICE}");
}
