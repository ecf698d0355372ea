//! The type of a row in the table of options.

use super::values::Refusal;
use crate::config::TestConfig;

/// A command that takes options from the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    Test,
    Swarm,
    Check,
    Challenges,
    Regress,
}

/// A section of `--help`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    Subject,
    Load,
    Cluster,
    Faults,
    Verdict,
    Clock,
    Seeds,
}

impl Group {
    pub const fn heading(self) -> &'static str {
        match self {
            Self::Subject => "What to test",
            Self::Load => "Operations",
            Self::Cluster => "Cluster",
            Self::Faults => "Faults",
            Self::Verdict => "Verdict",
            Self::Clock => "Virtual time",
            Self::Seeds => "Seeds and limits",
        }
    }
}

/// The tests whose printed command has an option.
#[derive(Debug, Clone, Copy)]
pub enum Printed {
    Always,
    /// The tests whose value differs from that of [`TestConfig::default`].
    UnlessDefault,
    If(fn(&TestConfig) -> bool),
}

/// The definition of one option. A row sets the fields that it needs, and takes the others from [`OPTION`].
#[derive(Debug)]
pub struct TestOption {
    /// The long name, without its hyphens. It is also the key in a configuration file.
    pub name: &'static str,
    pub short: Option<char>,
    /// A second long name.
    pub alias: Option<&'static str>,
    /// The placeholder for the value, or `None` for a switch, whose value is `true` or `false`. `FILE` and `PROGRAM`
    /// mark a path, and a placeholder that ends in `,...` marks a comma-separated list.
    pub value: Option<&'static str>,
    /// Whether every occurrence counts. Otherwise the last one wins.
    pub is_repeatable: bool,
    /// Whether the value names a text file, whose contents `read` receives.
    pub reads_file: bool,
    /// The commands that accept the option.
    pub commands: &'static [Command],
    /// The value of a switch that a swarm does not let the user change.
    pub fixed_in_swarm: Option<bool>,
    /// The name of an option that must be given too.
    pub needs: Option<&'static str>,
    /// The name of an option that must not be given too.
    pub excludes: Option<&'static str>,
    /// The name of a switch with the opposite meaning. The one that is given last wins.
    pub opposite: Option<&'static str>,

    pub group: Group,
    /// The text in `--help`.
    pub help: &'static str,
    /// Returns the end of that text, if it comes from another table.
    pub help_suffix: fn() -> String,
    /// The text in `-h`, or `None` if `-h` omits the option.
    pub brief: Option<&'static str>,
    /// The default, in words.
    pub default: Option<&'static str>,
    /// The commands that have another default.
    pub other_defaults: &'static [(Command, &'static str)],
    /// The shorter wording that `-h` uses for the default of a command.
    pub brief_defaults: &'static [(Command, &'static str)],
    /// Returns the names that are completed in a shell and suggested for a misspelled value.
    pub choices: fn() -> Vec<&'static str>,
    /// A value other than the default. A test checks that it survives printing and parsing.
    pub example: &'static str,

    /// Stores a value in a test. The options of earlier rows have been stored already.
    pub read: fn(&mut TestConfig, &str) -> Result<(), Refusal>,
    /// Returns whether a test's value is in range.
    pub is_in_range: fn(&TestConfig) -> bool,
    /// Returns the requirement for a value, worded to follow "must".
    pub must: fn() -> String,
    /// Returns a note for the user, given the complete test and the text that `read` received.
    pub note: fn(&TestConfig, &str) -> Option<String>,
    /// Returns a test's value as `read` accepts it, once for each occurrence of the option.
    pub show: fn(&TestConfig) -> Vec<String>,
    pub printed: Printed,
}

/// The defaults of a row: a switch of `test` and `swarm`.
pub(super) const OPTION: TestOption = TestOption {
    name: "",
    short: None,
    alias: None,
    value: None,
    is_repeatable: false,
    reads_file: false,
    commands: &[Command::Test, Command::Swarm],
    fixed_in_swarm: None,
    needs: None,
    excludes: None,
    opposite: None,
    group: Group::Subject,
    help: "",
    help_suffix: String::new,
    brief: None,
    default: None,
    other_defaults: &[],
    brief_defaults: &[],
    choices: Vec::new,
    example: "true",
    read: |_, _| unreachable!("every row has its own `read`"),
    is_in_range: |_| true,
    must: || "be true or false".to_owned(),
    note: |_, _| None,
    show: |_| Vec::new(),
    printed: Printed::UnlessDefault,
};

impl TestOption {
    /// Returns the default that `command` uses, in words.
    pub fn default_in(&self, command: Command) -> Option<&'static str> {
        self.other_defaults.iter().find(|(other, _)| *other == command).map(|(_, default)| *default).or(self.default)
    }

    /// Returns the default as `-h` shows it.
    pub fn brief_default_in(&self, command: Command) -> Option<&'static str> {
        match self.brief_defaults.iter().find(|(other, _)| *other == command) {
            Some((_, brief)) => Some(brief),
            None => self.default_in(command),
        }
    }

    /// Returns the arguments that give the option this value. They use the short name where that is possible, except
    /// for a repeatable option.
    pub fn words(&self, value: String) -> Vec<String> {
        let name = self.name;
        let is_switch = self.value.is_none();
        if is_switch && value == "true" {
            return vec![format!("--{name}")];
        }
        // A switch takes no separate argument, and the parser would mistake one with a hyphen for an option.
        if is_switch || value.starts_with('-') {
            return vec![format!("--{name}={value}")];
        }

        let flag = match self.short {
            Some(short) if !self.is_repeatable => format!("-{short}"),
            _ => format!("--{name}"),
        };
        vec![flag, value]
    }
}
