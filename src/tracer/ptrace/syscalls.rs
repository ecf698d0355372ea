//! Describes every system call once. The seccomp filter, the dispatch, the log and the reference page are derived from
//! this table. A call that is not in the table is trapped, refused and noted.

#[cfg(test)]
mod reference;
mod row;
mod table;

use std::sync::LazyLock;

pub(super) use row::{Argument, CALL_WORK, Support, Syscall, Test, Trap};

/// The rows of this architecture's system calls, indexed by number.
static BY_NUMBER: LazyLock<Vec<Option<&Syscall>>> = LazyLock::new(|| {
    let mut rows = Vec::new();
    for row in table::TABLE.iter().flat_map(|(_, rows)| *rows) {
        let Some(number) = row.signature.number().map(usize::from) else { continue };
        rows.resize(rows.len().max(number + 1), None);
        assert!(rows[number].replace(row).is_none(), "two system calls have the number {number}");
    }
    rows
});

/// Returns the row of the system call with this number.
pub(super) fn find(number: i64) -> Option<&'static Syscall> {
    *BY_NUMBER.get(usize::try_from(number).ok()?)?
}

/// Returns the row for each number from 0 to the highest known one.
pub(super) fn by_number() -> &'static [Option<&'static Syscall>] {
    &BY_NUMBER
}

/// Returns the name of a system call, or a description with its number if it is unknown.
pub(super) fn name(number: i64) -> String {
    find(number).map_or_else(|| format!("system call {number}"), |row| row.signature.name.to_owned())
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::path::{Path, PathBuf};

    use super::*;

    /// Parses definitions of the form `#define __NR_read 0` or `pub const __NR_read: u32 = 0;`.
    fn defined(text: &str) -> BTreeMap<i64, String> {
        let call = |line: &str| {
            let (_, definition) = line.split_once("__NR_")?;
            let (name, number) = definition.split_once([':', ' '])?;
            let number = number.trim_start_matches(" u32 = ").trim_end_matches(';').trim().parse().ok()?;
            Some((number, name.to_owned()))
        };
        text.lines().filter_map(call).collect()
    }

    /// Returns the candidate headers for an architecture: the system's own, and the Rust bindings in `linux-raw-sys`.
    fn headers(arch: &str) -> Vec<PathBuf> {
        let mut headers = vec![PathBuf::from(format!("/usr/include/{arch}-linux-gnu/asm/unistd_64.h"))];
        let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
        let home = home.or_else(|| Some(Path::new(&std::env::var_os("HOME")?).join(".cargo")));
        let folders = |folder: PathBuf| folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
        for source in home.into_iter().flat_map(|home| folders(home.join("registry/src"))).flat_map(folders) {
            if source.file_name().is_some_and(|name| name.to_string_lossy().starts_with("linux-raw-sys-")) {
                headers.push(source.join("src").join(arch).join("general.rs"));
            }
        }
        headers
    }

    fn rows() -> impl Iterator<Item = &'static Syscall> {
        table::TABLE.iter().flat_map(|(_, rows)| *rows)
    }

    #[test]
    fn every_system_call_in_the_newest_headers_has_a_row_with_its_number() {
        for arch in ["x86_64", "aarch64"] {
            let found = headers(arch).into_iter().filter_map(|path| std::fs::read_to_string(path).ok());
            let newest = found.map(|text| defined(&text)).max_by_key(|calls| calls.keys().next_back().copied());
            let Some(newest) = newest.filter(|newest| !newest.is_empty()) else {
                crate::skip::skip("the table of system calls", "kernel-headers");
                continue;
            };
            let number = |row: &Syscall| if arch == "x86_64" { row.signature.x86_64 } else { row.signature.aarch64 };
            let ours: BTreeMap<_, _> = rows().map(|row| (i64::from(number(row)), row.signature.name)).collect();
            let wrong: Vec<_> = newest.iter().filter(|(number, name)| ours.get(number) != Some(&&***name)).collect();
            assert!(wrong.is_empty(), "src/tracer/ptrace/syscalls/table.rs lacks these calls of {arch}: {wrong:?}");
        }
    }

    #[test]
    fn each_call_has_one_row_and_is_trapped_if_its_support_needs_the_tracer() {
        let mut names = BTreeSet::new();
        for Syscall { signature, trap, support, special_cases, is_paced, .. } in rows() {
            let name = signature.name;
            assert!(names.insert(name) && signature.arguments.len() <= 6, "{name}");
            let needs_tracer = match support {
                Support::Handled(_) | Support::Paths(..) | Support::Noted | Support::Refused(_) | Support::Missing => {
                    true
                }
                Support::Untrapped | Support::Harmless | Support::NotedIfItBlocks | Support::Fails(_) => false,
            };
            assert_eq!(needs_tracer, !matches!(trap, Trap::Never), "{name}");
            assert!(needs_tracer || special_cases.is_empty() && !is_paced, "{name}");
        }
    }
}
