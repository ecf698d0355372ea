//! Builds the programs that the benchmarks measure.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns cargo's target folder.
fn target() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("")
}

/// Builds a package in a subfolder of [`target`], with the `release` profile that the README teaches. Returns the
/// folder that contains the binaries.
pub(crate) fn build(manifest: &str, folder: &str, arguments: &[&str]) -> PathBuf {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join(manifest);
    let folder = target().join(folder);
    let built = Command::new(std::env::var_os("CARGO").as_deref().unwrap_or(OsStr::new("cargo")))
        .args(["build", "--quiet", "--locked", "--release", "--manifest-path"])
        .arg(&manifest)
        .arg("--target-dir")
        .arg(&folder)
        .args(arguments)
        .status()
        .expect("cargo runs");
    assert!(built.success(), "failed to build {}: {built}", manifest.display());
    folder.join("release")
}

/// Returns the folder that the option `--nodes=FOLDER` names, whose programs are measured instead of ours.
pub(crate) fn given_folder() -> Option<PathBuf> {
    let folder = std::env::args().find_map(|option| option.strip_prefix("--nodes=").map(PathBuf::from))?;
    // Cargo runs a benchmark in the folder of its package, but users name paths from the root of the repository.
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().find(|path| path.join("Cargo.lock").exists());
    Some(root.expect("the repository has a lock file").join(folder))
}

/// Returns the path to one of our nodes, or to `examples/NAME`, which may be a program of `benches/interfaces`.
/// Builds the program, unless a [folder is given](given_folder).
pub(crate) fn node(name: &str) -> PathBuf {
    if let Some(folder) = given_folder() {
        return folder.join(name);
    }
    let mut arguments = if name.starts_with("examples/interface-") {
        vec!["--package", "interfaces"]
    } else {
        vec!["--package", "gossip-gloomers", "--no-default-features", "--features", "nodes"]
    };
    match name.strip_prefix("examples/") {
        Some(example) => arguments.extend(["--example", example]),
        None => arguments.extend(["--bin", name]),
    }
    build("../Cargo.toml", ".", &arguments).join(name)
}
