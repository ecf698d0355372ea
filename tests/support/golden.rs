//! Compares output with one section of a golden file. `GOLDEN=write` rewrites that section instead.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use rustix::fs::{FlockOperation, flock};

/// Starts a section, and is followed by the section's name on the same line.
const HEADING: &str = "\n#### case ";

/// Asserts that the section `case` of the file holds `actual`.
#[track_caller]
pub fn assert_section(path: &Path, case: &str, actual: &str) {
    assert!(!actual.contains(HEADING), "{case}: the output contains a heading");
    let writes = std::env::var_os("GOLDEN").is_some_and(|mode| mode == "write");
    let file = File::options().read(true).append(writes).create(writes).open(path);
    let mut file = file.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    if writes {
        // Other tests rewrite other sections at the same time.
        flock(&file, FlockOperation::LockExclusive).expect("lock the file");
    }
    let mut text = String::new();
    file.read_to_string(&mut text).expect("the file is text");
    let mut sections: BTreeMap<_, _> = text.split(HEADING).filter_map(|section| section.split_once('\n')).collect();
    if writes {
        sections.insert(case, actual);
        let text: String = sections.into_iter().flat_map(|(case, text)| [HEADING, case, "\n", text]).collect();
        return std::fs::write(path, text).expect("the file is writable");
    }
    let place = format!("{}, case {case}", path.display());
    let expected = *sections.get(case).unwrap_or_else(|| panic!("{place} is missing"));
    for (number, (actual, expected)) in (1..).zip(actual.lines().zip(expected.lines())) {
        assert_eq!(actual, expected, "{place}, line {number}");
    }
    assert_eq!(actual, expected, "{place}");
}
