//! Parses the command line of any command, including its configuration file, or returns the help that it asks for.

use std::ffi::{OsStr, OsString};

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Command, Parser, value_parser};

use super::config_file::Origin;
use super::error::Rejection;
use super::typo::{accepts_option, rejection, typographic_dash};
use super::{config_file, help, overwrites};

/// Parses arguments. If an option is repeated, the last value wins. An option's value may start with a single hyphen.
/// Also returns the origins of the options that come from a configuration file.
pub(in crate::cli) fn parse<T: Parser>(
    arguments: impl IntoIterator<Item = OsString>,
) -> Result<(T, Vec<Origin>), Rejection> {
    let arguments: Vec<_> = arguments.into_iter().collect();
    refuse_typographic_dashes(&arguments)?;

    let program = for_parsing(T::command());
    let (command, depth) = selected_subcommand(&program, &arguments);
    let (command_path, words) = arguments.split_at(depth);
    let words = attach_hyphen_values(command, words);

    // The command line is first parsed alone, so that a broken configuration file cannot hide the help.
    let without_file = parse_words(&program, command_path, &words);
    if let Err(error) = &without_file {
        if is_help_request(error) {
            return Err(help_text(T::command(), command_path, &words));
        }
        // A file can supply a missing option, but cannot correct any other error.
        if error.kind() != ErrorKind::MissingRequiredArgument {
            return Err(rejection(error));
        }
    }

    let (parsed, origins) = match config_file::expand(&program, command, &words)? {
        Some(expanded) => (parse_words(&program, command_path, &expanded.words), expanded.origins),
        None => (without_file, Vec::new()),
    };
    let mut matches = parsed.map_err(|error| rejection(&error))?;
    overwrites::refuse_named_inputs(command, innermost(&matches))?;
    let value = T::from_arg_matches_mut(&mut matches).map_err(|error| rejection(&error))?;
    Ok((value, origins))
}

/// Returns the matches of the subcommand that the command line selects.
fn innermost(matches: &ArgMatches) -> &ArgMatches {
    matches.subcommand().map_or(matches, |(_, inner)| innermost(inner))
}

fn refuse_typographic_dashes(arguments: &[OsString]) -> Result<(), Rejection> {
    let errors: Vec<_> = arguments.iter().filter_map(|argument| typographic_dash(argument)).collect();
    if errors.is_empty() { Ok(()) } else { Err(Rejection::Errors(errors)) }
}

fn is_help_request(error: &clap::Error) -> bool {
    matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand)
}

/// Parses `words` as the arguments of the subcommand at `command_path`.
fn parse_words(program: &Command, command_path: &[OsString], words: &[OsString]) -> Result<ArgMatches, clap::Error> {
    program.clone().try_get_matches_from([&[program.get_name().into()], command_path, words].concat())
}

/// Lets a repeated option replace its value, and lets every switch take `=true` or `=false`. The help is rendered
/// without this change, so that it does not show a value beside each switch.
fn for_parsing(command: Command) -> Command {
    command.args_override_self(true).mut_args(with_optional_bool).mut_subcommands(for_parsing)
}

/// Lets a switch take `=true` or `=false`. Returns any other argument unchanged.
fn with_optional_bool(argument: Arg) -> Arg {
    if !matches!(argument.get_action(), ArgAction::SetTrue) {
        return argument;
    }
    argument
        .action(ArgAction::Set)
        .num_args(0..=1)
        .require_equals(true)
        .value_name("BOOL")
        .value_parser(value_parser!(bool))
        .default_missing_value("true")
        .default_value("false")
}

/// Returns the subcommand that the first words select, and the number of those words.
fn selected_subcommand<'a>(mut command: &'a Command, words: &[OsString]) -> (&'a Command, usize) {
    let mut depth = 0;
    while let Some(subcommand) = words.get(depth).and_then(|word| command.find_subcommand(word)) {
        command = subcommand;
        depth += 1;
    }
    (command, depth)
}

/// Returns the brief or the full help of the subcommand at `command_path`, whose arguments `words` ask for help.
fn help_text(program: Command, command_path: &[OsString], words: &[OsString]) -> Rejection {
    let help_flag = words.iter().find(|word| *word == "-h" || *word == "--help");
    let is_brief = help_flag.is_some_and(|flag| flag == "-h");
    let name = program.get_name().to_owned();
    let program = if is_brief { help::brief(program, &name) } else { help::full(program) };

    let is_help_command = help_flag.is_none() && words.first().is_some_and(|first| first == "help");
    let lacks_command = words.is_empty();
    // The words around a help flag are dropped, because this parser refuses some valid ones, such as `--quiet=true`.
    let request = if is_help_command || lacks_command { words } else { &["--help".into()] };
    let help = parse_words(&program, command_path, request).expect_err("clap returns help as an error");
    rejection(&help)
}

/// Rewrites `--rate -1` as `--rate=-1`.
///
/// clap's `allow_hyphen_values` is not used because it consumes the next option when a value is missing: `--junit
/// --quiet` would write a file named `--quiet`.
fn attach_hyphen_values(command: &Command, words: &[OsString]) -> Vec<OsString> {
    let mut attached = Vec::new();
    let mut unread = words;
    while let [word, next, ..] = unread
        && word != "--"
    {
        let has_hyphen_value =
            option_with_value(command, word).is_some_and(|option| is_hyphen_value(command, option, next));
        if has_hyphen_value {
            attached.push([word.as_os_str(), next].join(OsStr::new("=")));
            unread = &unread[2..];
        } else {
            attached.push(word.clone());
            unread = &unread[1..];
        }
    }
    // A single last word stays as it is, and so do `--` and the words after it.
    attached.extend_from_slice(unread);
    attached
}

/// Returns the long option that `word` names, if that option takes the next word as its value.
fn option_with_value<'a>(command: &'a Command, word: &OsStr) -> Option<&'a Arg> {
    let name = word.to_str()?.strip_prefix("--")?;
    config_file::option_named(command, name).filter(|option| !option.is_require_equals_set())
}

/// Returns whether `word`, which follows `option`, starts with a hyphen and is nevertheless that option's value.
fn is_hyphen_value(command: &Command, option: &Arg, word: &OsStr) -> bool {
    let word = word.to_string_lossy();
    if !word.starts_with('-') {
        return false;
    }
    let looks_like_option = word.starts_with("--") || word == "-h" || accepts_option(command, &word);
    option.is_allow_hyphen_values_set() || !looks_like_option
}
