//! Reports a test or a history that has no verdict.

use std::io::{self, Write};

use gossip_gloomers_checker::check::CheckReport as _;
use gossip_gloomers_checker::edn::Value;
use gossip_gloomers_checker::terminal;
use gossip_gloomers_simulator::judge::{AssertionsReport, Check, FactsReport, Signature};
use gossip_gloomers_simulator::runner::TestConfig;

use super::json_lines;
use super::junit::{self, Suite};
use super::markdown::RunSummary;
use super::options::ReportOptions;
use super::screen::Screen;

/// The number of columns by which the continuation of an error about a file is indented.
pub const WRITE_ERROR_INDENT: usize = 2;

/// Reports a test that has no verdict in the requested formats: JSON, `JUnit` XML and Markdown. `why` is the reason,
/// and `details` are further lines of explanation.
pub fn report_broken(
    config: &TestConfig,
    report: &ReportOptions,
    why: &str,
    signature: Option<&Signature>,
    details: &[String],
    out: &mut dyn Write,
) -> io::Result<()> {
    let suite = Suite::of_run(config, None, None, Some(why), details);
    let markdown = RunSummary { config, assessment: None, broken: Some(why), explained: details };
    let json = error_to_edn(why, signature, None, None, None).to_json();

    let write_errors = [
        json_lines::append(report.json_file.as_deref(), || json.clone()),
        junit::write(&[suite], report.junit.as_deref()),
        markdown.write(report.markdown.as_deref()),
    ];
    for error in write_errors.into_iter().flatten() {
        terminal::print_stderr_line(Screen::Redirected.wrap(&error, WRITE_ERROR_INDENT));
    }

    if report.json {
        writeln!(out, "{json}")?;
    }
    Ok(())
}

/// Returns the JSON document for a history that cannot be checked.
pub fn json_error(why: &str) -> String {
    error_to_edn(why, None, None, None, None).to_json()
}

/// Returns the results map for a test that has no verdict.
pub(super) fn error_to_edn(
    why: &str,
    signature: Option<&Signature>,
    cause: Option<Value>,
    assertions: Option<AssertionsReport>,
    facts: Option<FactsReport>,
) -> Value {
    let mut entries = vec![("valid?", Value::Nil), ("error", Value::str(why))];
    if let Some(assertions) = assertions {
        entries.push((Check::Assertions.name(), assertions.to_edn()));
    }
    if let Some(facts) = facts {
        entries.push((Check::Facts.name(), facts.to_edn()));
    }

    if let Some(signature) = signature {
        let mut extension = Vec::new();
        if let Some(cause) = cause {
            extension.push(("cause", cause));
        }
        extension.push(("signature", signature.to_edn()));
        entries.push(("gloomers", Value::record(extension)));
    }
    Value::record(entries)
}
