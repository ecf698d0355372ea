//! The options of the table that the user gave. In a test they replace the defaults, and in a swarm they replace the
//! values that a seed generates.

use std::mem::take;
use std::path::Path;

use gossip_gloomers_checker::text_file;

use super::definition::TestOption;
use super::load::NODE_OPTIONS;
use super::table::{all, named};
use super::values::Refusal;
use crate::config::TestConfig;
use crate::workload::WorkloadKind;

/// A value that an option refuses.
#[derive(Debug)]
pub struct InvalidValue {
    pub option: &'static TestOption,
    pub text: String,
    pub refusal: Refusal,
}

/// One occurrence of an option.
#[derive(Debug, Clone, PartialEq)]
struct Given {
    name: &'static str,
    /// The value as the user wrote it.
    text: String,
    /// The text for the option's `read`: the value, or the contents of the file that it names. The file is read only
    /// once, because it may be a pipe.
    input: String,
}

impl Given {
    fn option(&self) -> &'static TestOption {
        named(self.name).expect("the name comes from the table")
    }
}

/// Whether the user chose the workload of a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkloadChoice {
    /// `-w` was given, even if its value was refused.
    Named,
    Omitted,
}

/// The options that the user gave, with values that they accept.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Overrides {
    /// The occurrences, in the order in which they are applied.
    given: Vec<Given>,
    /// The test that the options were read into.
    pub test: TestConfig,
}

impl Overrides {
    /// Reads the `values` of each option into `test`. Values that are refused are returned and have no effect. Ranges
    /// and conflicts are left to [`TestConfig::problems`].
    pub fn read(test: TestConfig, values: impl Fn(&TestOption) -> Vec<String>) -> (Self, Vec<InvalidValue>) {
        let mut overrides = Self { given: Vec::new(), test };
        let mut invalid = Vec::new();

        // The nodes come first, because other values refer to them.
        overrides.add_nodes(&values, &mut invalid);
        for option in all().filter(|option| !NODE_OPTIONS.contains(&option.name)) {
            overrides.add_all(option, values(option), &mut invalid);
        }
        (overrides, invalid)
    }

    /// Replaces the test's nodes with those that the [`NODE_OPTIONS`] name together, unless they name none. Appends
    /// refused values to `invalid`.
    fn add_nodes(&mut self, values: impl Fn(&TestOption) -> Vec<String>, invalid: &mut Vec<InvalidValue>) {
        let default_nodes = take(&mut self.test.nodes);
        for option in all().filter(|option| NODE_OPTIONS.contains(&option.name)) {
            // `--node-count` precedes `--nodes` in the table, so it has been read by then.
            let is_overridden = option.name == "nodes" && self.has("node-count");
            if !is_overridden {
                self.add_all(option, values(option), invalid);
            }
        }

        if self.test.nodes.is_empty() {
            self.test.nodes = default_nodes;
        }
    }

    /// Reads all occurrences of an option, and appends those that it refuses to `invalid`.
    fn add_all(&mut self, option: &'static TestOption, values: Vec<String>, invalid: &mut Vec<InvalidValue>) {
        for text in values {
            if let Err(refusal) = self.add(option, &text) {
                invalid.push(InvalidValue { option, text, refusal });
            }
        }
    }

    /// Reads one occurrence of an option into the test, and remembers it if it is accepted.
    fn add(&mut self, option: &'static TestOption, text: &str) -> Result<(), Refusal> {
        let unreadable = |error| Refusal::because(format_args!("Cannot read the file: {error}"));
        let input = if option.reads_file { text_file::read(text).map_err(unreadable)? } else { text.to_owned() };
        (option.read)(&mut self.test, &input)?;
        self.given.push(Given { name: option.name, text: text.to_owned(), input });
        Ok(())
    }

    /// Returns the value of an option as the user wrote it, or `None` if the option is absent.
    pub fn text(&self, name: &str) -> Option<&str> {
        assert!(named(name).is_some(), "--{name} is not in the table");
        self.given.iter().find(|given| given.name == name).map(|given| &*given.text)
    }

    pub fn has(&self, name: &str) -> bool {
        self.text(name).is_some()
    }

    /// Stops applying an option whose value the caller uses in another way. Returns whether it was given.
    pub fn remove(&mut self, name: &str) -> bool {
        let was_given = self.has(name);
        self.given.retain(|given| given.name != name);
        was_given
    }

    /// Applies the options to another test, which has at least the nodes of [`Self::test`]. The caller must then
    /// validate that test.
    pub fn apply(&self, test: &mut TestConfig) {
        for given in &self.given {
            (given.option().read)(test, &given.input).expect("the value was accepted when it was read");
        }
    }

    /// Returns the test with the defaults that depend on other options.
    pub fn with_defaults(&self, workload: WorkloadChoice) -> TestConfig {
        let has_workload = workload == WorkloadChoice::Named;
        let mut config = self.test.clone();
        if config.client.is_some() {
            if !has_workload {
                config.workload = WorkloadKind::Custom;
            }
            // Maelstrom cannot run a client program, so there is no more lenient verdict to agree with.
            config.rules.is_strict = true;
        }

        if !self.has("concurrency") {
            // Without -w, the default is not doubled, so that a bare `gloomers test` remains an error, as in Maelstrom.
            let threads = if has_workload { config.default_threads() } else { config.nodes.len() };
            config.concurrency = config.default_concurrency(threads);
        }
        if !self.has("jitter") {
            config.jitter = config.default_jitter();
        }
        if !self.has("durable") {
            config.durable = config.has_disks_by_default();
        }
        config
    }

    /// Returns the notes about the options in the complete `test`. A note about a file begins with its option and path.
    pub fn notes(&self, test: &TestConfig) -> Vec<String> {
        let mut notes = Vec::new();
        for given in &self.given {
            let option = given.option();
            let Some(note) = (option.note)(test, &given.input) else { continue };
            if option.reads_file {
                notes.push(format!("--{} {}: {note}", given.name, given.text));
            } else {
                notes.push(note);
            }
        }
        notes
    }

    /// Returns the value of an option in a form that depends neither on its spelling nor on the machine, so that the
    /// parts of a swarm can be compared. A switch that is on has an empty value. An absent or unset option has none.
    pub fn canonical(&self, option: &TestOption) -> Option<String> {
        let text = self.text(option.name)?;
        let is_switch = option.value.is_none();
        let is_path = matches!(option.value, Some("FILE" | "PROGRAM"));

        if is_switch {
            if text == "true" { Some(String::new()) } else { None }
        } else if is_path {
            // The folder of a file may differ between machines.
            Path::new(text).file_name().map(|name| name.display().to_string())
        } else if option.name == "concurrency" {
            // `2n` and `10` are equal only with five nodes, so the user's form is kept, without leading zeros.
            Some(text.trim_start_matches('0').to_owned())
        } else {
            let shown = (option.show)(&self.test).join(" ");
            if shown.is_empty() { None } else { Some(shown) }
        }
    }
}
