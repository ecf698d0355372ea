//! The lowest layer of the workbench: histories, their file formats, and the checkers that judge them.
//!
//! This crate knows nothing about how a test runs. Outside of tests, a module depends only on modules that are declared
//! above it.

#![forbid(unsafe_code)]
#![allow(
    unreachable_pub,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    clippy::must_use_candidate,
    clippy::return_self_not_must_use,
    rustdoc::private_intra_doc_links,
    reason = "`pub` marks the items that the workbench's modules and crates share, not an API for users"
)]

pub mod edn;
pub mod format;
pub mod json;
pub mod quote;
pub mod terminal;
pub mod text_file;
pub mod words;

pub mod history;

pub mod check;
