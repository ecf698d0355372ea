//! Refuses a command line that would write a report or a plan over an input.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgMatches, Command};
use gossip_gloomers_checker::quote::one_line;

use super::config_file::{is_path, placeholder};
use super::error::Rejection;
use super::groups::{JsonFile, ReportFiles};

/// The options that name a file to write.
const OUTPUTS: [&str; 4] = ["json-file", "junit", "markdown-file", "save-plan"];

/// Fails if an output of `command` is a file that another of its arguments names, under any path.
pub(super) fn refuse_named_inputs(command: &Command, matches: &ArgMatches) -> Result<(), Rejection> {
    let mut outputs = Vec::new();
    let mut inputs = Vec::new();
    for argument in command.get_arguments() {
        let paths = possible_paths(argument, matches);
        match argument.get_long() {
            Some(option) if OUTPUTS.contains(&option) => outputs.extend(paths.into_iter().map(|path| (option, path))),
            Some(_) | None => inputs.extend(paths),
        }
    }

    for (option, output) in outputs {
        if inputs.iter().any(|input| is_same_file(&output, input)) {
            return Err(refusal(option, &output, "an input of this command"));
        }
    }
    Ok(())
}

/// Returns the values of an argument that may be paths. That includes the words that are meant for other programs.
fn possible_paths(argument: &Arg, matches: &ArgMatches) -> Vec<PathBuf> {
    let values = matches.get_raw(argument.get_id().as_str()).into_iter().flatten();
    match placeholder(argument) {
        name if argument.is_positional() || is_path(name) || name == "ARGUMENT" => values.map(PathBuf::from).collect(),
        name if name.ends_with("COMMAND") => {
            let words = values.filter_map(|command| shlex::split(&command.to_string_lossy())).flatten();
            words.map(PathBuf::from).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns whether two paths lead to one regular file.
pub(in crate::cli) fn is_same_file(first: &Path, second: &Path) -> bool {
    let (Ok(first), Ok(second)) = (first.metadata(), second.metadata()) else { return false };
    first.is_file() && first.dev() == second.dev() && first.ino() == second.ino()
}

impl ReportFiles {
    /// Fails if a report would go to an existing file that `is_input`. `noun` says what such a file is.
    ///
    /// This protects the inputs that no argument names: those in a folder, and the first file of a pattern such as
    /// `--junit *.edn`, which becomes the value of the option.
    pub(in crate::cli) fn refuse_inputs(&self, noun: &str, is_input: impl Fn(&Path) -> bool) -> Result<(), Rejection> {
        let Self { json, markdown_file, junit } = self;
        json.refuse_input(noun, &is_input)?;
        refuse_input("markdown-file", markdown_file.as_deref(), noun, &is_input)?;
        refuse_input("junit", junit.as_deref(), noun, &is_input)
    }
}

impl JsonFile {
    /// See [`ReportFiles::refuse_inputs`].
    pub(in crate::cli) fn refuse_input(&self, noun: &str, is_input: impl Fn(&Path) -> bool) -> Result<(), Rejection> {
        refuse_input("json-file", self.json_file.as_deref(), noun, is_input)
    }
}

fn refuse_input(
    option: &str,
    output: Option<&Path>,
    noun: &str,
    is_input: impl Fn(&Path) -> bool,
) -> Result<(), Rejection> {
    match output {
        Some(output) if output.is_file() && is_input(output) => Err(refusal(option, output, noun)),
        Some(_) | None => Ok(()),
    }
}

fn refusal(option: &str, output: &Path, noun: &str) -> Rejection {
    let name = output.display().to_string();
    Rejection::error(format_args!(
        "--{option} would write to {}, which is {noun}; give that option a file of its own",
        one_line(&name)
    ))
}
