//! Joins the rows of all options, and derives a test's range checks and its command line from them.

use std::fmt;
use std::path::Path;

use gossip_gloomers_checker::quote::shell_word;

use super::definition::{Command, Group, Printed, TestOption};
use super::{checks, faults, load, network, programs};
use crate::config::{ConfigProblem, TestConfig};

/// Returns every option, in the order in which options are read and printed.
pub fn all() -> impl Iterator<Item = &'static TestOption> {
    [load::OPTIONS, network::OPTIONS, faults::OPTIONS, checks::OPTIONS, programs::OPTIONS].into_iter().flatten()
}

/// Returns the option with this long name, without its hyphens.
pub fn named(name: &str) -> Option<&'static TestOption> {
    all().find(|option| option.name == name)
}

/// A `gloomers test` command. It prints itself quoted for a shell.
#[derive(Debug, Clone)]
pub struct TestCommand {
    arguments: Vec<String>,
}

impl TestCommand {
    /// Creates the command from the unquoted arguments that follow `test`.
    pub const fn new(arguments: Vec<String>) -> Self {
        Self { arguments }
    }

    /// Puts an option before all other arguments. `name` is its long name, without its hyphens.
    #[must_use]
    pub fn with_first_option(mut self, name: &str, value: impl fmt::Display) -> Self {
        self.arguments.splice(..0, [format!("--{name}"), value.to_string()]);
        self
    }

    /// Puts `--store` first, if the user chose a `store`.
    #[must_use]
    pub fn with_store(self, store: Option<&Path>) -> Self {
        match store {
            Some(store) => self.with_first_option("store", store.display()),
            None => self,
        }
    }
}

impl fmt::Display for TestCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&command_line("test", &self.arguments))
    }
}

fn command_line(name: &str, arguments: &[String]) -> String {
    format!("gloomers {name} {}", arguments.iter().map(|word| shell_word(word)).collect::<Vec<_>>().join(" "))
}

impl TestConfig {
    /// Returns a problem for each value that is outside the range of its option.
    pub fn values_out_of_range(&self) -> Vec<ConfigProblem> {
        let wrong = all().filter(|option| !(option.is_in_range)(self));
        wrong.map(|option| ConfigProblem::Value(option.name, (option.must)())).collect()
    }

    /// Returns the command that runs this test. `scenario` is the path of the test's scenario file, if any.
    pub fn command(&self, scenario: Option<&Path>) -> TestCommand {
        TestCommand::new(self.to_arguments(scenario))
    }

    /// Returns the `gloomers regress` command that runs `file` with the programs of this test, quoted for a shell.
    /// The command sets the `known` kinds of failure aside.
    pub fn regress_command<'a>(&self, file: &Path, known: impl IntoIterator<Item = &'a String>) -> String {
        let mut arguments = Vec::new();
        for kind in known {
            arguments.extend(["--known".to_owned(), kind.clone()]);
        }
        arguments.push(file.display().to_string());

        // `regress` runs in virtual time by default.
        if !self.virtual_time {
            arguments.push("--real".to_owned());
        }

        // The clock is chosen above, and the file supplies the seed and the scenario.
        let is_needed = |option: &TestOption| {
            option.commands.contains(&Command::Regress) && option.group != Group::Clock && option.name != "seed"
        };
        let scenario_path = None;
        arguments.extend(self.words(is_needed, scenario_path));
        command_line("regress", &arguments)
    }

    /// Returns the options to print in the command line that reproduces this test, each with its values. An option's
    /// `printed` rule decides whether it is included.
    pub fn printed_options(&self) -> impl Iterator<Item = (&'static TestOption, Vec<String>)> {
        let default = Self::default();
        all().map(|option| (option, (option.show)(self))).filter(move |(option, values)| match option.printed {
            Printed::Always => true,
            Printed::UnlessDefault => *values != (option.show)(&default),
            Printed::If(condition) => condition(self),
        })
    }

    /// Returns the arguments of [`TestConfig::command`]. Most options are omitted if they have their default value.
    pub fn to_arguments(&self, scenario: Option<&Path>) -> Vec<String> {
        assert_eq!(
            scenario.is_some(),
            !self.scenario.is_empty(),
            "a path is required if and only if there is a scenario"
        );

        let mut arguments = Vec::new();
        if let Some(limits) = self.limits {
            arguments.extend(["--challenge".to_owned(), limits.challenge.to_owned()]);
        }
        arguments.extend(self.words(|_| true, scenario));
        arguments
    }

    /// Returns the arguments for the printed options that satisfy `is_wanted`, then for the scenario, and then the
    /// nodes' own arguments.
    fn words(&self, is_wanted: fn(&TestOption) -> bool, scenario: Option<&Path>) -> Vec<String> {
        let mut words = Vec::new();
        for (option, values) in self.printed_options().filter(|(option, _)| is_wanted(option)) {
            for value in values {
                words.extend(option.words(value));
            }
        }
        if let Some(path) = scenario {
            words.extend(programs::SCENARIO.words(path.display().to_string()));
        }
        if !self.arguments.is_empty() {
            words.push("--".to_owned());
            words.extend_from_slice(&self.arguments);
        }
        words
    }
}
