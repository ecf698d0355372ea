//! Turns the rows of the [table of options](options) into the arguments of a command.

use std::collections::BTreeMap;

use clap::builder::ArgPredicate;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, FromArgMatches};
use gossip_gloomers_simulator::config::options::{self, Command, TestOption};

/// The options of the table that a command accepts, with their values as the user wrote them. `COMMAND` is a
/// [`Command`].
#[derive(Debug, Clone)]
pub(in crate::cli) struct TableArguments<const COMMAND: u8>(BTreeMap<&'static str, Vec<String>>);

impl<const COMMAND: u8> TableArguments<COMMAND> {
    /// Returns the command's options, each with the [`Command`] that `COMMAND` stands for.
    fn options() -> impl Iterator<Item = (&'static TestOption, Command)> {
        options::all().filter_map(|option| {
            let command = option.commands.iter().copied().find(|command| *command as u8 == COMMAND)?;
            Some((option, command))
        })
    }

    /// Returns the values of an option, one for each occurrence that counts.
    pub(in crate::cli) fn values(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns these arguments together with the `default`, if any, of each option that was not given.
    pub(super) fn with_defaults(&self, default: impl Fn(&str) -> Option<&'static str>) -> Self {
        let mut values = self.0.clone();
        for (option, _) in Self::options() {
            if let Some(value) = default(option.name) {
                values.entry(option.name).or_insert_with(|| vec![value.to_owned()]);
            }
        }
        Self(values)
    }

    /// Returns whether the option was given, even with an invalid value.
    pub(in crate::cli) fn has(&self, name: &str) -> bool {
        !self.values(name).is_empty()
    }
}

impl<const COMMAND: u8> Args for TableArguments<COMMAND> {
    /// Adds the options of `COMMAND` to clap's `parser`, in the order in which the help lists them.
    fn augment_args(parser: clap::Command) -> clap::Command {
        let mut options: Vec<_> = Self::options().collect();
        // Within each group, the options with a brief text for `-h` come first, because `false` sorts before `true`.
        options.sort_by_key(|(option, _)| (option.group, option.brief.is_none()));
        parser.args(options.into_iter().map(|(option, command)| argument(option, command)))
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl<const COMMAND: u8> FromArgMatches for TableArguments<COMMAND> {
    /// Collects the unparsed values of the options that were given explicitly. clap's default values are left out.
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut given = BTreeMap::new();
        for (option, command) in Self::options() {
            if matches.value_source(option.name) != Some(ValueSource::CommandLine) {
                continue;
            }
            let raw_values = matches.get_raw(option.name).into_iter().flatten();
            let texts: Vec<_> = raw_values.map(|text| text.to_string_lossy().into_owned()).collect();
            let values = if is_combined(option, command) { vec![texts.join(",")] } else { texts };
            given.insert(option.name, values);
        }
        Ok(Self(given))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

/// Returns whether the occurrences of a list are combined into one list. `check` does so, as elle-cli does. In the
/// other commands the last one wins, as in Maelstrom.
fn is_combined(option: &TestOption, command: Command) -> bool {
    command == Command::Check && option.value.is_some_and(is_list)
}

/// Returns whether a placeholder stands for a comma-separated list.
pub(super) fn is_list(placeholder: &str) -> bool {
    placeholder.ends_with(",...")
}

/// Converts a row of the table to an argument of `command`.
fn argument(option: &TestOption, command: Command) -> Arg {
    // An argument for another program may itself be an option, as in `--client-arg --verbose`.
    let is_program_argument = option.value == Some("ARGUMENT");
    let is_fixed = command == Command::Swarm && option.fixed_in_swarm.is_some();

    let argument = Arg::new(option.name)
        .long(option.name)
        .short(option.short)
        .visible_alias(option.alias)
        .action(action(option, command))
        .value_name(option.value)
        .allow_hyphen_values(is_program_argument)
        .requires_ifs(option.needs.map(|name| (ArgPredicate::IsPresent, name)))
        .conflicts_with_all(option.excludes)
        .overrides_with_all(option.opposite)
        .hide(is_fixed)
        .help_heading(option.group.heading());
    with_help(argument, option, command)
}

/// Returns how clap stores an occurrence of an option.
fn action(option: &TestOption, command: Command) -> ArgAction {
    match option.value {
        None => ArgAction::SetTrue,
        Some(_) if option.is_repeatable || is_combined(option, command) => ArgAction::Append,
        Some(_) => ArgAction::Set,
    }
}

/// Gives an option's argument its text for `--help`, and its brief text if `-h` shows the option.
fn with_help(argument: Arg, option: &TestOption, command: Command) -> Arg {
    let text = format!("{}{}", option.help, (option.help_suffix)());
    let help = with_default(&text, option.default_in(command));
    // `-h` lists `--virtual-time` only for `gloomers test`, because the other commands use virtual time by default.
    let omits_brief = option.name == "virtual-time" && command != Command::Test;
    match option.brief {
        Some(brief) if !omits_brief => {
            argument.help(with_default(brief, option.brief_default_in(command))).long_help(help)
        }
        Some(_) | None => argument.help(help),
    }
}

fn with_default(help: &str, default: Option<&str>) -> String {
    match default {
        Some(default) => format!("{help} [default: {default}]"),
        None => help.to_owned(),
    }
}
