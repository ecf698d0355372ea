//! Answers `--help` and `--version`.

use std::fmt;
use std::io::{self, Write as _};
use std::process::ExitCode;

use super::exit_code;

const DATA_DIR: &str = "\
--data-dir DIRECTORY
    Keep the node's state in DIRECTORY, and recover it after a restart.
    Each node needs its own directory. By default, nothing is stored.";

const HELP: &str = "-h, --help\n    Print this help.";

const VERSION: &str = "-V, --version\n    Print the version.";

const ENVIRONMENT: &str = "\
Environment:
  RUST_LOG
      The level of logging to stderr: off, error, warn (the default), info,
      debug or trace.";

/// The description of a node's command line. It is displayed as the text of `--help`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage<'a> {
    /// The name of the program.
    pub(crate) name: &'a str,
    /// The version of the program, which is known only for the built-in nodes.
    pub(crate) version: Option<&'a str>,
    /// The text of [`Options::HELP`](crate::node::Options::HELP).
    pub(crate) options: &'a str,
    /// Whether the node supports `--data-dir`.
    pub(crate) stores: bool,
}

impl Usage<'_> {
    /// If one of `arguments` asks for help or for the version, prints the answer and returns the exit code.
    pub(crate) fn answer(&self, arguments: &[String]) -> Option<ExitCode> {
        let text = arguments.iter().find_map(|argument| match argument.as_str() {
            "-h" | "--help" => Some(self.to_string()),
            "-V" | "--version" => self.version.map(|version| format!("{} {version}\n", self.name)),
            _ => None,
        })?;
        let printed = io::stdout().write_all(text.as_bytes());
        Some(exit_code(printed))
    }
}

impl fmt::Display for Usage<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "A Maelstrom node. It exchanges JSON messages on stdin and stdout, one per line.")?;
        writeln!(f, "\nUsage: {} [OPTIONS]\n\nOptions:", self.name)?;

        write_indented(f, self.options)?;
        if self.stores {
            write_indented(f, DATA_DIR)?;
        }
        write_indented(f, HELP)?;
        if self.version.is_some() {
            write_indented(f, VERSION)?;
        }

        writeln!(f, "\n{ENVIRONMENT}")
    }
}

fn write_indented(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    for line in text.lines() {
        writeln!(f, "  {line}")?;
    }
    Ok(())
}
