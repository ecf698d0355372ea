//! Builds the programs that the benchmarks measure.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns cargo's target folder.
fn target() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("")
}

/// Builds a package with the given profile and arguments in a subfolder of [`target`]. Returns the folder that contains
/// the binaries.
pub(crate) fn build(manifest: &str, folder: &str, profile: &str, arguments: &[&str]) -> PathBuf {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join(manifest);
    let folder = target().join(folder);
    let built = Command::new(std::env::var_os("CARGO").as_deref().unwrap_or(OsStr::new("cargo")))
        .args(["build", "--quiet", "--locked", "--profile", profile, "--manifest-path"])
        .arg(&manifest)
        .arg("--target-dir")
        .arg(&folder)
        .args(arguments)
        .status()
        .expect("cargo runs");
    assert!(built.success(), "failed to build {}: {built}", manifest.display());
    folder.join(profile)
}

/// Builds one of our nodes, or `examples/NAME`, with the profile used for releases. Returns the path to its binary.
pub(crate) fn node(name: &str) -> PathBuf {
    let (kind, target) = name.strip_prefix("examples/").map_or(("--bin", name), |example| ("--example", example));
    let arguments = ["--package", "gossip-gloomers", "--no-default-features", "--features", "nodes", kind, target];
    build("../Cargo.toml", "nodes", "dist", &arguments).join(name)
}
