//! The arguments that several commands share, other than those that describe a test.

use std::path::{Path, PathBuf};

use clap::{Arg, Args};
use gossip_gloomers_simulator::config::options::Group;

use super::config_file::Origin;

/// The help heading for options that control output.
pub(in crate::cli) const OUTPUT: &str = "Output";

/// `--config`, which has been replaced by the options in the file by the time that a command sees its arguments.
#[derive(Debug, Args)]
pub(in crate::cli) struct ConfigFile {
    /// Read options from a TOML file
    ///
    /// Read options from a TOML file whose keys are the long options; relative paths in it start at its folder, and
    /// the command line overrides it
    #[arg(long, value_name = "FILE", help_heading = Group::Subject.heading())]
    config: Vec<PathBuf>,
    /// The place in the file of each option that the file supplied.
    #[arg(skip)]
    pub(in crate::cli) origins: Vec<Origin>,
}

/// `--config` in a command that reads a stored run. The other keys of the file describe a test, even those that have
/// the name of one of the command's options, such as `node`.
#[derive(Debug, Args)]
pub(in crate::cli) struct StoreConfigFile {
    /// Take --store and --quiet from the TOML file of a test
    #[arg(long, value_name = "FILE", help_heading = OUTPUT)]
    config: Vec<PathBuf>,
}

/// The arguments of every command that runs tests or reads their results.
#[derive(Debug, Args)]
pub(in crate::cli) struct CommonArguments {
    /// The folder that holds the runs [default: store]
    #[arg(long, value_name = "DIR", help_heading = OUTPUT)]
    store: Option<PathBuf>,
    /// Do not show progress
    #[arg(long, help_heading = OUTPUT)]
    pub(in crate::cli) quiet: bool,
}

impl CommonArguments {
    /// Returns the folder that `--store` names, in a form that a printed command cannot mistake for an option.
    pub(in crate::cli) fn store(&self) -> Option<PathBuf> {
        let folder = self.store.as_ref()?;
        Some(if folder.to_string_lossy().starts_with('-') { Path::new(".").join(folder) } else { folder.clone() })
    }
}

/// The time limit of the checkers.
#[derive(Debug, Args)]
pub(in crate::cli) struct CheckTimeout {
    /// How long the search for a valid order of operations, or the checker program, may take before the verdict becomes
    /// unknown [default: 60s]
    #[arg(long, value_name = "S", help_heading = Group::Verdict.heading())]
    pub(in crate::cli) check_timeout: Option<String>,
}

/// The form in which `test` and `check` print their results.
#[derive(Debug, Args)]
pub(in crate::cli) struct Printing {
    /// Print only the results, as one line of JSON per test or history
    #[arg(long, help_heading = OUTPUT)]
    pub(super) json: bool,
    /// Print the full results map before the summary (a test always saves it to results.edn)
    #[arg(long, help_heading = OUTPUT)]
    pub(super) verbose: bool,
}

/// The file that a command writes its JSON to.
#[derive(Debug, Clone, Args)]
pub(in crate::cli) struct JsonFile {
    /// Write the results to a file as JSON
    #[arg(long, value_name = "FILE", help_heading = OUTPUT)]
    pub(in crate::cli) json_file: Option<PathBuf>,
}

/// The files that a command writes its results to, in addition to stdout.
#[derive(Debug, Clone, Args)]
#[expect(clippy::doc_markdown, reason = "help text is not Markdown")]
pub(in crate::cli) struct ReportFiles {
    #[command(flatten)]
    pub(in crate::cli) json: JsonFile,
    /// Append a Markdown summary to a file, such as $GITHUB_STEP_SUMMARY
    #[arg(long, value_name = "FILE", help_heading = OUTPUT)]
    pub(in crate::cli) markdown_file: Option<PathBuf>,
    /// Write the results to a file as JUnit XML
    #[arg(long, value_name = "FILE", help_heading = OUTPUT)]
    pub(in crate::cli) junit: Option<PathBuf>,
}

/// Returns a function for clap's `mut_args` that changes one argument of a shared group. Unlike `mut_arg`, it keeps the
/// order of the arguments.
pub(in crate::cli) fn change(id: &'static str, change: fn(Arg) -> Arg) -> impl Fn(Arg) -> Arg {
    move |argument| if argument.get_id() == id { change(argument) } else { argument }
}

/// Replaces the default of 60s in the help of `--check-timeout`, for a command that limits the checker's steps instead.
pub(in crate::cli) fn with_default_in_steps(argument: Arg) -> Arg {
    let help = argument.get_help().map_or_default(ToString::to_string);
    let default = "a fixed number of steps, which gives the same verdict on every machine; 60s for --checker";
    argument.help(help.replace("60s", default))
}
