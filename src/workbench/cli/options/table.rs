//! Turns the rows of the [table of options](options) into the arguments of a command.

use std::collections::BTreeMap;

use clap::builder::ArgPredicate;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, FromArgMatches};
use gossip_gloomers_simulator::config::options::{self, Command, TestOption};

/// The options of the table that a command accepts, with their values as the user wrote them. `COMMAND` is a
/// [`Command`].
#[derive(Debug)]
pub(in crate::cli) struct TableArguments<const COMMAND: u8>(BTreeMap<&'static str, Vec<String>>);

impl<const COMMAND: u8> TableArguments<COMMAND> {
    /// Returns the command's options.
    fn options() -> impl Iterator<Item = (&'static TestOption, Command)> {
        options::all().filter_map(|option| Some((option, *option.commands.iter().find(|it| **it as u8 == COMMAND)?)))
    }

    /// Returns the values of an option, one for each occurrence that counts.
    pub(in crate::cli) fn values(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns these arguments together with the `default`, if any, of each option that was not given.
    pub(super) fn with_defaults(&self, default: impl Fn(&str) -> Option<&'static str>) -> Self {
        let mut all = self.0.clone();
        for (name, value) in Self::options().filter_map(|(option, _)| Some((option.name, default(option.name)?))) {
            all.entry(name).or_insert_with(|| vec![value.to_owned()]);
        }
        Self(all)
    }

    /// Returns whether the option was given, even with an invalid value.
    pub(in crate::cli) fn has(&self, name: &str) -> bool {
        !self.values(name).is_empty()
    }
}

impl<const COMMAND: u8> Args for TableArguments<COMMAND> {
    fn augment_args(command: clap::Command) -> clap::Command {
        let mut options: Vec<_> = Self::options().collect();
        options.sort_by_key(|(option, _)| (option.group, option.brief.is_none()));
        command.args(options.into_iter().map(|(option, command)| argument(option, command)))
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl<const COMMAND: u8> FromArgMatches for TableArguments<COMMAND> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let values = |(option, command): (&'static TestOption, Command)| {
            let texts = matches.get_raw(option.name).into_iter().flatten();
            let texts: Vec<_> = texts.map(|text| text.to_string_lossy().into_owned()).collect();
            (option.name, if is_combined(option, command) { vec![texts.join(",")] } else { texts })
        };
        let given = Self::options().filter(|(it, _)| matches.value_source(it.name) == Some(ValueSource::CommandLine));
        Ok(Self(given.map(values).collect()))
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

fn argument(option: &TestOption, command: Command) -> Arg {
    let action = match option.value {
        None => ArgAction::SetTrue,
        Some(_) if option.is_repeatable || is_combined(option, command) => ArgAction::Append,
        Some(_) => ArgAction::Set,
    };
    let with_default =
        |text: &str, default: Option<&str>| default.map_or(text.to_owned(), |it| format!("{text} [default: {it}]"));
    let default = option.default_in(command);
    let help = with_default(&[option.help, &(option.help_suffix)()].concat(), default);
    let argument = Arg::new(option.name)
        .long(option.name)
        .short(option.short)
        .visible_alias(option.alias)
        .action(action)
        .value_name(option.value)
        .allow_hyphen_values(option.value == Some("ARGUMENT"))
        .requires_ifs(option.needs.map(|name| (ArgPredicate::IsPresent, name)))
        .conflicts_with_all(option.excludes)
        .overrides_with_all(option.opposite)
        .hide(command == Command::Swarm && option.fixed_in_swarm.is_some())
        .help_heading(option.group.heading());
    // Only `test` is in real time by default, so the short help of the other commands has no room for the clock.
    match option.brief.filter(|_| command == Command::Test || option.name != "virtual-time") {
        Some(brief) => argument.help(with_default(brief, option.brief_default_in(command))).long_help(help),
        None => argument.help(help),
    }
}
