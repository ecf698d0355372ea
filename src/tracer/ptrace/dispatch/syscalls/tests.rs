//! Checks the table of system calls against the kernel's headers and against itself.

mod reference;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::*;

/// Parses definitions of the form `pub const __NR_read: u32 = 0;`.
fn defined(text: &str) -> BTreeMap<i64, String> {
    let call = |line: &str| {
        let (name, number) = line.strip_prefix("pub const __NR_")?.split_once(": u32 = ")?;
        Some((number.trim_end_matches(';').parse().ok()?, name.to_owned()))
    };
    text.lines().filter_map(call).collect()
}

/// Returns the bindings of the kernel's headers in the locked version of `linux-raw-sys`. The machine's own headers
/// may be older or newer.
fn bindings(arch: &str) -> Option<String> {
    let locked = include_str!("../../../../../Cargo.lock").split_once("name = \"linux-raw-sys\"\n");
    let version = locked.and_then(|(_, rest)| rest.split('"').nth(1)).expect("rustix depends on the crate");
    let cargo_home = match std::env::var_os("CARGO_HOME") {
        Some(folder) => PathBuf::from(folder),
        None => Path::new(&std::env::var_os("HOME")?).join(".cargo"),
    };

    let file = format!("linux-raw-sys-{version}/src/{arch}/general.rs");
    let mut registries = cargo_home.join("registry/src").read_dir().ok()?.flatten();
    registries.find_map(|registry| std::fs::read_to_string(registry.path().join(&file)).ok())
}

fn rows() -> impl Iterator<Item = &'static Syscall> {
    table::TABLE.iter().flat_map(|(_, rows)| *rows)
}

#[test]
fn every_system_call_in_the_kernels_headers_has_a_row_with_its_number() {
    for arch in ["x86_64", "aarch64"] {
        let Some(calls) = bindings(arch).as_deref().map(defined) else {
            return test_support::skip::skip("the table of system calls", "linux-raw-sys");
        };
        assert!(calls.len() > 300, "only {} calls of {arch} were recognized", calls.len());
        let number = |row: &Syscall| if arch == "x86_64" { row.signature.x86_64 } else { row.signature.aarch64 };
        let ours: BTreeMap<_, _> = rows().map(|row| (i64::from(number(row)), row.signature.name)).collect();
        let wrong: Vec<_> = calls.iter().filter(|(number, name)| ours.get(number) != Some(&&***name)).collect();
        assert!(
            wrong.is_empty(),
            "src/tracer/ptrace/dispatch/syscalls/table.rs lacks these calls of {arch}: {wrong:?}"
        );
    }
}

#[test]
fn each_call_has_one_row_and_is_trapped_if_its_support_needs_the_tracer() {
    let mut names = BTreeSet::new();
    for Syscall { signature, trap, support, special_cases, is_paced, .. } in rows() {
        let name = signature.name;
        assert!(names.insert(name) && signature.arguments.len() <= 6, "{name}");
        let needs_tracer = match support {
            Support::Handled(_)
            | Support::Files(_)
            | Support::Paths(..)
            | Support::Noted
            | Support::Refused(_)
            | Support::Missing => true,
            Support::Untrapped | Support::Harmless | Support::NotedIfItBlocks | Support::Fails(_) => false,
        };
        assert_eq!(needs_tracer, !matches!(trap, Trap::Never), "{name}");
        assert!(needs_tracer || special_cases.is_empty() && !is_paced, "{name}");
    }
}
