//! Gives the tests the root of the repository as `env!("REPOSITORY")`. The path has no `..`, because tests compare it
//! with the paths in reports.

use std::path::PathBuf;

fn main() {
    let package = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets the variable"));
    let root = package.ancestors().nth(2).expect("the package is in tests/workbench");
    println!("cargo::rustc-env=REPOSITORY={}", root.display());
    // With an absolute path, cargo also runs this script again after the checkout was moved or copied.
    println!("cargo::rerun-if-changed={}", package.join("build.rs").display());
}
