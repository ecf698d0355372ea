//! Finds the binaries and the examples of the root package, after cargo has brought them up to date.
//!
//! Cargo builds a package's binaries only for that package's own tests, and its examples only if no target is selected.
//! Without this module, `cargo test --workspace --test workbench` would test whatever an earlier command left behind.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// The folder of the profile with which this test program was built, such as `target/debug`.
static PROFILE_FOLDER: LazyLock<PathBuf> = LazyLock::new(|| {
    let program = std::env::current_exe().expect("locate the test program");
    // Depending on its layout, cargo keeps a test program in `deps` or below `build`.
    let artifacts = program.ancestors().find(|folder| folder.ends_with("deps") || folder.ends_with("build"));
    artifacts.and_then(Path::parent).expect("the test program is in cargo's target folder").to_owned()
});

/// Returns cargo's target folder.
pub fn target_folder() -> &'static Path {
    PROFILE_FOLDER.parent().expect("a profile's folder is in the target folder")
}

/// Returns the folder that contains `gloomers` and the nodes.
pub fn folder() -> &'static Path {
    static BUILD: LazyLock<Result<(), String>> = LazyLock::new(build);
    if let Err(errors) = &*BUILD {
        panic!("cargo cannot build the programs under test:\n{errors}");
    }
    &PROFILE_FOLDER
}

/// Returns the path of `gloomers` or of a node.
pub fn binary(name: &str) -> PathBuf {
    folder().join(name)
}

/// Returns the path of an example.
pub fn example(name: &str) -> PathBuf {
    folder().join("examples").join(name)
}

/// Builds the programs with the profile and the target of this test program, and with the default features. After a
/// plain `cargo test`, there is nothing left to compile.
fn build() -> Result<(), String> {
    let folder_name = PROFILE_FOLDER.file_name().expect("the folder has a name");
    let profile = if folder_name == "debug" { "test".as_ref() } else { folder_name };
    let package = std::env::current_dir().expect("cargo runs a test in the folder of its package");
    let root = package.ancestors().find(|folder| folder.join("Cargo.lock").exists());
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(root.expect("the test runs in the repository"));
    cargo.args(["build", "--quiet", "--locked", "--bins", "--examples", "--profile"]).arg(profile);

    // With `--target`, cargo builds in a subfolder that is named after the target.
    let mut folder = target_folder();
    let name = folder.file_name().unwrap_or_default().to_string_lossy();
    if name.starts_with(&format!("{}-", std::env::consts::ARCH)) {
        cargo.args(["--target", &name]);
        folder = folder.parent().expect("a subfolder has a parent");
    }
    cargo.arg("--target-dir").arg(folder);

    let output = cargo.output().map_err(|error| error.to_string())?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy_owned(output.stderr));
    }
    Ok(())
}
