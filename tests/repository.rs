//! Tests for repository conventions that neither the compiler nor clippy checks.

mod book;
mod ci;
mod executables;
mod modules;
mod public_items;
mod release;
mod syntax;
mod tidy;
mod tools;
