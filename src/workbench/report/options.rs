//! The options that select a run's reports.

use std::path::PathBuf;
use std::time::Duration;

/// Options that control how results are reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportOptions {
    /// Whether to print the results as JSON and nothing else.
    pub json: bool,
    /// Whether to print the full results map before the summary.
    pub verbose: bool,
    /// The file to append the results to, as one line of JSON.
    pub json_file: Option<PathBuf>,
    /// The file to write a `JUnit` XML report to.
    pub junit: Option<PathBuf>,
    /// The file to append a Markdown summary to.
    pub markdown: Option<PathBuf>,
    /// The time limit for the checkers' searches.
    pub check_timeout: Duration,
    /// The path by which suggested commands refer to the run.
    pub run_path: RunPath,
    /// The folder that `--store` names, which the printed command repeats.
    pub store: Option<PathBuf>,
    /// Whether the seed was drawn at random because the user gave none.
    pub is_seed_random: bool,
    /// The value of `--challenge`, if the test is a challenge.
    pub challenge: Option<String>,
    /// The note that the limits of that challenge do not apply to the test.
    pub limits_note: Option<String>,
    /// The line that suggests a swarm after a pass.
    pub swarm_advice: Option<String>,
}

/// The path by which a report refers to its run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RunPath {
    /// The `latest` link.
    #[default]
    Latest,
    /// The run's own folder, for when later runs will move the `latest` link.
    Folder,
}

impl Default for ReportOptions {
    fn default() -> Self {
        Self {
            json: false,
            verbose: false,
            json_file: None,
            junit: None,
            markdown: None,
            check_timeout: Duration::from_mins(1),
            run_path: RunPath::Latest,
            store: None,
            is_seed_random: false,
            challenge: None,
            limits_note: None,
            swarm_advice: None,
        }
    }
}
