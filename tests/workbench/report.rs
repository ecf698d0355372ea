//! Tests the HTML report and the run index in a real Chromium. The tests are skipped if Chromium is not installed.
//! `.ci/browsers` tests the report in Firefox and Safari's engine.

mod browser;
mod controls;
mod index;
mod journey;
mod large;
mod opening;
mod page;
mod paper;
mod runs;
mod search;
mod stderr;
mod steps;
mod svg;

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::Value as Json;
use test_support::run::{Folder, Outcome};
use test_support::tools;

/// A temporary folder whose `store` subfolder holds one or more runs in virtual time.
struct Store {
    folder: Folder,
}

impl Store {
    fn with_run(options: &str) -> Self {
        let store = Self { folder: Folder::new() };
        store.test(options);
        store
    }

    /// Runs a test and adds its results to the store.
    fn test(&self, options: &str) {
        let outcome = Outcome::of(&mut self.command(options));
        assert!(self.folder.path().join("store/latest").exists(), "{}", outcome.stdout);
    }

    fn command(&self, options: &str) -> Command {
        let mut command = self.folder.command();
        command.args(["test", "--virtual-time", "--quiet", "--experiments", "0"]).args(tools::words(options));
        command.stdout(Stdio::piped());
        command
    }

    fn latest(&self) -> PathBuf {
        self.folder.path().join("store/latest").canonicalize().expect("a run")
    }

    fn results(&self) -> Json {
        let text = std::fs::read_to_string(self.latest().join("results.json")).expect("results");
        serde_json::from_str(&text).expect("JSON")
    }
}

/// Prints a line directly to stderr, so that the test harness shows it even if the test passes.
fn print_uncaptured(text: &str) {
    writeln!(std::io::stderr(), "{text}").ok();
}
