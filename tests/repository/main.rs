//! Tests for repository conventions that neither the compiler nor clippy checks.

mod book;
mod ci;
mod modules;
mod public_items;
mod release;
mod syntax;
mod tidy;

/// The root of the repository.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Reads a file, given its path from [`ROOT`].
fn read_file(path: &str) -> String {
    std::fs::read_to_string(std::path::Path::new(ROOT).join(path)).expect(path)
}
