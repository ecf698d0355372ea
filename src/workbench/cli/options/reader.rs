//! Converts the values of options, and collects the errors of all of them. Every command reads its values this way.

use std::fmt::Display;
use std::ops::Range;
use std::str::FromStr;

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::config::options::{BareNumber, InvalidValue, Overrides, Refusal, duration};
use gossip_gloomers_simulator::runner::{ConfigProblem, TestConfig};

use super::config_file::Origin;
use super::error::{OptionError, Rejection};
use super::groups::{CheckTimeout, ConfigFile, JsonFile, Printing, ReportFiles};
use super::table::TableArguments;
use super::typo::did_you_mean;
use crate::report::options::ReportOptions;

/// The accepted values of `--check-timeout`.
const CHECK_TIMEOUTS: Range<Duration> = Duration::ZERO..Duration::from_secs(1_000_000_000);

/// The errors in the arguments that have been read so far.
#[derive(Default)]
pub(in crate::cli) struct OptionReader {
    errors: Vec<OptionError>,
    /// The places of the options that come from a configuration file.
    origins: Vec<Origin>,
}

impl OptionReader {
    /// Returns a reader whose errors name the line of `file` that holds an invalid value.
    pub(in crate::cli) fn for_file(file: &ConfigFile) -> Self {
        Self { errors: Vec::new(), origins: file.origins.clone() }
    }

    /// Records an error that is not about the value of a single option.
    pub(in crate::cli) fn add_error(&mut self, message: impl Into<String>) {
        self.errors.push(OptionError { option: None, message: message.into() });
    }

    pub(in crate::cli) fn add_errors(&mut self, messages: impl IntoIterator<Item = String>) {
        for message in messages {
            self.add_error(message);
        }
    }

    /// Puts a sentence in front of each error so far.
    pub(super) fn introduce_errors(&mut self, sentence: &str) {
        for error in &mut self.errors {
            error.message = format!("{sentence} {}", error.message);
        }
    }

    /// Reads the options of the table into `test`, and records an error for each invalid value.
    pub(in crate::cli) fn table<const COMMAND: u8>(
        &mut self,
        arguments: &TableArguments<COMMAND>,
        test: TestConfig,
    ) -> Overrides {
        let (overrides, refused) = Overrides::read(test, |option| arguments.values(option.name).to_vec());
        self.errors.extend(refused.into_iter().map(describe_invalid_value));
        overrides
    }

    /// Converts the value of an option outside the table. Returns `None` if the option is absent, or after recording an
    /// error.
    pub(in crate::cli) fn value<T, E: Display>(
        &mut self,
        option: &'static str,
        text: Option<&String>,
        read: impl FnOnce(&str) -> Result<T, E>,
    ) -> Option<T> {
        let text = text?;
        match read(text) {
            Ok(value) => Some(value),
            Err(reason) => {
                self.errors.push(OptionError::invalid_value(option, text, reason));
                None
            }
        }
    }

    /// Converts a positive integer, which is at most `max`, the maximum of its type.
    pub(in crate::cli) fn count<T>(&mut self, option: &'static str, text: Option<&String>, max: T) -> Option<T>
    where
        T: FromStr + Copy + Default + PartialEq + Display,
    {
        let zero = T::default();
        self.value(option, text, |text| match text.parse::<T>() {
            Ok(count) if count != zero => Ok(count),
            Ok(_) | Err(_) => Err(format!("Must be a positive integer, at most {max}")),
        })
    }

    /// Converts a duration. To refuse it, `unmet_requirement` returns the words that follow "Must" in the error.
    pub(in crate::cli) fn duration(
        &mut self,
        option: &'static str,
        bare: BareNumber,
        text: Option<&String>,
        unmet_requirement: impl FnOnce(Duration) -> Option<&'static str>,
    ) -> Option<Duration> {
        self.value(option, text, |text| {
            // The parser of durations gives a reason with every refusal.
            let value = duration(text, bare).map_err(|Refusal { reason, .. }| reason.unwrap_or_default())?;
            match unmet_requirement(value) {
                Some(requirement) => Err(format!("Must {requirement}")),
                None => Ok(value),
            }
        })
    }

    /// Converts a duration of any length, which must have a unit.
    pub(in crate::cli) fn duration_with_unit(
        &mut self,
        option: &'static str,
        text: Option<&String>,
    ) -> Option<Duration> {
        self.duration(option, BareNumber::Refused, text, |_| None)
    }

    pub(in crate::cli) fn check_timeout(&mut self, CheckTimeout { check_timeout }: &CheckTimeout) -> Option<Duration> {
        self.duration("check-timeout", BareNumber::Seconds, check_timeout.as_ref(), |timeout| {
            if CHECK_TIMEOUTS.contains(&timeout) { None } else { Some("be less than one billion seconds") }
        })
    }

    /// Reads how `test` or `check` reports its results.
    pub(in crate::cli) fn report(
        &mut self,
        timeout: &CheckTimeout,
        &Printing { json, verbose }: &Printing,
        files: &ReportFiles,
    ) -> ReportOptions {
        let default = ReportOptions::default();
        let check_timeout = self.check_timeout(timeout).unwrap_or(default.check_timeout);
        let ReportFiles { json: JsonFile { json_file }, markdown_file: markdown, junit } = files.clone();
        ReportOptions { json, verbose, json_file, junit, markdown, check_timeout, ..default }
    }

    /// Records the problems of a test that was built from `overrides`.
    pub(in crate::cli) fn problems(
        &mut self,
        overrides: &Overrides,
        problems: impl IntoIterator<Item = ConfigProblem>,
    ) {
        for problem in problems {
            match problem {
                ConfigProblem::Value(option, requirement) => {
                    let text = overrides.text(option).unwrap_or_default();
                    self.errors.push(OptionError::invalid_value(option, text, format_args!("Must {requirement}")));
                }
                ConfigProblem::NoLatency => {
                    self.add_error("--latency-dist uniform and exponential require a --latency above 0");
                }
                ConfigProblem::Models(sentence) | ConfigProblem::Conflict(sentence) => self.add_error(sentence),
            }
        }
    }

    /// Records the values that are out of range, for a command that does not run `overrides` as a test.
    pub(in crate::cli) fn ranges(&mut self, overrides: &Overrides) {
        self.problems(overrides, overrides.test.values_out_of_range());
    }

    /// Takes the errors so far, and fails with them if there are any.
    pub(in crate::cli) fn check(&mut self) -> Result<(), Rejection> {
        if self.errors.is_empty() {
            return Ok(());
        }
        let errors = std::mem::take(&mut self.errors);
        Err(Rejection::Errors(errors.into_iter().map(|error| self.with_place(error)).collect()))
    }

    /// Returns an error's message, prefixed with a line of the configuration file if the invalid value is from there.
    fn with_place(&self, error: OptionError) -> String {
        match self.origins.iter().find(|origin| error.option == Some(origin.option.as_str())) {
            Some(origin) => format!("{}: {}", origin.place, error.message),
            None => error.message,
        }
    }
}

/// Describes a value that an option refuses, and suggests a similar choice for an unknown word.
fn describe_invalid_value(InvalidValue { option, text, refusal }: InvalidValue) -> OptionError {
    let mut reason = refusal.reason.unwrap_or_else(|| format!("Must {}", (option.must)()));
    if let Some(word) = refusal.unknown {
        reason += &did_you_mean(&word, &(option.choices)());
    }
    OptionError::invalid_value(option.name, &text, reason)
}
