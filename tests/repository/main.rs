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
