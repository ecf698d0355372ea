//! Reports a test or a history that has no verdict.

use gossip_gloomers_checker::check::CheckReport as _;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::terminal;
use gossip_gloomers_diagnosis::diagnose::FinishedTest;
use gossip_gloomers_simulator::judge::{AssertionsReport, Check, FactsReport, Signature};
use gossip_gloomers_simulator::runner::TestConfig;

use super::json_lines;
use super::junit::{self, Suite};
use super::markdown::RunSummary;
use super::options::ReportOptions;
use super::screen::Screen;

/// The number of columns by which the continuation of an error about a file is indented.
pub const WRITE_ERROR_INDENT: usize = 2;

/// A test that ended without a history to judge.
pub struct AbortedTest<'a> {
    pub config: &'a TestConfig,
    pub reason: &'a str,
    /// The signature of the failure, if it has one.
    pub signature: Option<&'a Signature>,
    /// Further lines of explanation.
    pub details: &'a [String],
}

impl AbortedTest<'_> {
    /// Writes the requested JSON, `JUnit` and Markdown files, and prints any write errors to stderr.
    pub fn write_files(&self, options: &ReportOptions) {
        let Self { config, reason, details, .. } = *self;
        let suite = Suite::of_broken_run(config, reason, details);
        let markdown = RunSummary { config, assessment: None, broken: Some(reason), explained: details };

        let write_errors = [
            json_lines::append(options.json_file.as_deref(), || self.to_json()),
            junit::write(&[suite], options.junit.as_deref()),
            markdown.write(options.markdown.as_deref()),
        ];
        for error in write_errors.into_iter().flatten() {
            terminal::print_stderr_line(Screen::Redirected.wrap(&error, WRITE_ERROR_INDENT));
        }
    }

    /// Formats the results map as JSON.
    pub fn to_json(&self) -> String {
        let mut entries = error_entries(self.reason);
        if let Some(signature) = self.signature {
            entries.push(("gloomers", Value::record(vec![("signature", signature.to_edn())])));
        }
        Value::record(entries).to_json()
    }
}

/// Returns the JSON document for a history that cannot be checked.
pub fn json_error(why: &str) -> String {
    Value::record(error_entries(why)).to_json()
}

/// Returns the results map for a test that has no verdict because of the described `crashes`.
pub(super) fn crash_to_edn(
    test: &FinishedTest<'_>,
    crashes: &str,
    signature: &Signature,
    cause: Option<Value>,
) -> Value {
    let mut entries = error_entries(crashes);
    if let Some(assertions) = AssertionsReport::of(&test.outcome, test.config) {
        entries.push((Check::Assertions.name(), assertions.to_edn()));
    }
    if let Some(facts) = FactsReport::of(&test.outcome) {
        entries.push((Check::Facts.name(), facts.to_edn()));
    }

    let mut extension = Vec::new();
    if let Some(cause) = cause {
        extension.push(("cause", cause));
    }
    extension.push(("signature", signature.to_edn()));
    entries.push(("gloomers", Value::record(extension)));
    Value::record(entries)
}

/// Returns the entries with which every results map without a verdict starts.
fn error_entries(why: &str) -> Vec<(&'static str, Value)> {
    vec![("valid?", Value::Nil), ("error", Value::str(why))]
}
