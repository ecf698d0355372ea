//! Runs a node as a process: parses its command line, builds its configuration, and logs to stderr.

use std::collections::hash_map::RandomState;
use std::fmt;
use std::hash::BuildHasher as _;
use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use log::{Level, LevelFilter, Log, Metadata, Record};

use super::{Usage, host, host_durable};
use crate::engine::{Engine, EngineConfig};
use crate::node::{Node, Options};
use crate::storage::{Storage, StorageError};

/// The log level used unless `RUST_LOG` is set to `off`, `error`, `warn`, `info`, `debug` or `trace`.
const DEFAULT_LEVEL: LevelFilter = LevelFilter::Warn;

/// Runs a node on stdin and stdout with this process's command line, until stdin is closed.
#[must_use]
pub fn main<N: Node>() -> ExitCode {
    main_with::<N>(&mut std::env::args().skip(1))
}

/// Like [`main`], but with the given arguments.
#[must_use]
pub fn main_with<N: Node>(arguments: &mut dyn Iterator<Item = String>) -> ExitCode {
    main_with_setup::<N>(arguments, |_| {})
}

/// Like [`main_with`], but calls `complete` to add options that cannot be given on a command line.
pub(crate) fn main_with_setup<N: Node>(
    arguments: &mut dyn Iterator<Item = String>,
    complete: impl FnOnce(&mut N::Options),
) -> ExitCode {
    let level = std::env::var("RUST_LOG").ok().and_then(|level| level.parse().ok()).unwrap_or(DEFAULT_LEVEL);
    if log::set_logger(&Stderr).is_ok() {
        log::set_max_level(level);
    }
    if std::env::var_os("GLOOMERS_NODE_DIR").is_some() {
        crate::wire::sites::enable();
    }
    run::<N>(arguments.collect(), complete).unwrap_or_else(|why| {
        log::error!("{why}");
        ExitCode::FAILURE
    })
}

/// The reason a node could not be started.
#[derive(Debug)]
enum StartError {
    /// [`Options::parse`] rejected the arguments with this message.
    InvalidOptions {
        message: String,
        has_help: bool,
    },
    MissingDataDir,
    StorageUnsupported,
    Storage(StorageError),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidOptions { message, has_help: true } => write!(f, "{message} (see --help)"),
            Self::InvalidOptions { message, has_help: false } => f.write_str(message),
            Self::MissingDataDir => write!(f, "{DATA_DIR} needs a directory, which is created if it does not exist"),
            Self::StorageUnsupported => {
                write!(f, "{DATA_DIR} has no effect: this node stores nothing (its `STORES` is false)")
            }
            Self::Storage(error) => error.fmt(f),
        }
    }
}

fn run<N: Node>(mut arguments: Vec<String>, complete: impl FnOnce(&mut N::Options)) -> Result<ExitCode, StartError> {
    if let Some(options) = N::Options::HELP
        && let Some(code) =
            (Usage { name: &program_name(), version: None, options, stores: N::STORES }).answer(&arguments)
    {
        return Ok(code);
    }
    let directory = take_data_dir(&mut arguments)?;
    let mut options = N::Options::parse(&mut arguments.into_iter())
        .map_err(|message| StartError::InvalidOptions { message, has_help: N::Options::HELP.is_some() })?;
    complete(&mut options);
    let Some(directory) = directory else { return Ok(host(&mut Engine::<N>::new(config(options)))) };
    if !N::STORES {
        return Err(StartError::StorageUnsupported);
    }
    let (storage, stored) = Storage::open(Path::new(&directory)).map_err(StartError::Storage)?;
    Ok(host_durable(&mut Engine::<N>::durable(config(options), stored), storage))
}

/// Returns the file name by which this program was started.
fn program_name() -> String {
    let path = std::env::args_os().next().unwrap_or_default();
    Path::new(&path).file_name().map_or("node".into(), |name| name.to_string_lossy()).into_owned()
}

/// The option that enables durable storage, for every node that supports it.
const DATA_DIR: &str = "--data-dir";

/// Removes `--data-dir` from the arguments and returns its value.
fn take_data_dir(arguments: &mut Vec<String>) -> Result<Option<String>, StartError> {
    let is_option = |argument: &String| argument.split('=').next() == Some(DATA_DIR);
    let Some(at) = arguments.iter().position(is_option) else { return Ok(None) };
    let option = arguments.remove(at);
    let value = match option.split_once('=') {
        Some((_, value)) => value.to_owned(),
        None if at < arguments.len() => arguments.remove(at),
        None => String::new(),
    };
    if value.is_empty() {
        return Err(StartError::MissingDataDir);
    }
    Ok(Some(value))
}

#[expect(clippy::disallowed_methods, reason = "the event loop supplies the node's clock")]
fn config<O>(options: O) -> EngineConfig<O> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let incarnation = u64::try_from(now.as_micros()).expect("64 bits of microseconds last for 584,000 years");
    let seed = RandomState::new().hash_one(std::process::id());
    EngineConfig { incarnation, seed, options }
}

/// A logger that writes each record to stderr as one line.
struct Stderr;

impl Log for Stderr {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.level() <= log::max_level()
    }

    fn log(&self, record: &Record<'_>) {
        if self.enabled(record.metadata()) {
            let level = match record.level() {
                Level::Error => "error",
                Level::Warn => "warning",
                Level::Info => "info",
                Level::Debug => "debug",
                Level::Trace => "trace",
            };
            // Use a single write, because all nodes may share a terminal. If it fails, there is nowhere to report that.
            std::io::stderr().write_all(format!("{level}: {}\n", record.args()).as_bytes()).ok();
        }
    }

    fn flush(&self) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::{NodeContext, ReplyTo};
    use crate::outbox::Outbox;
    use std::convert::Infallible;

    /// A node that has no [`Options::HELP`], and returns its arguments as an error.
    #[derive(Debug)]
    struct OwnParser;

    impl Options for OwnParser {
        fn parse(arguments: &mut dyn Iterator<Item = String>) -> Result<Self, String> {
            Err(arguments.collect())
        }
    }

    impl Node for OwnParser {
        type Request<'a> = <crate::nodes::Echo as Node>::Request<'a>;
        type Timer = Infallible;
        type Call = Infallible;
        type Options = Self;

        fn start(_: &NodeContext<'_, Self>, _: &mut Outbox<Self>) -> Self {
            Self
        }

        fn on_request(&mut self, _: ReplyTo, _: Self::Request<'_>, _: &mut Outbox<Self>) {}
    }

    #[test]
    fn options_without_a_help_text_handle_help_and_version_themselves() {
        for argument in ["--help", "-h", "--version", "-V"] {
            let error = run::<OwnParser>(vec![argument.to_owned()], |_| {}).expect_err("`parse` always fails");
            assert_eq!(error.to_string(), argument);
        }
    }
}
