//! Parses the command line of any command, including its configuration file, or returns the help that it asks for.

use std::ffi::{OsStr, OsString};

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Command, Parser, value_parser};

use super::config_file::Origin;
use super::error::Rejection;
use super::typo::{accepts_option, rejection, typographic_dash};
use super::{config_file, help};

/// Parses arguments. If an option is repeated, the last value wins. An option's value may start with a single hyphen.
/// Also returns the origins of the options that come from a configuration file.
pub(in crate::cli) fn parse<T: Parser>(
    arguments: impl IntoIterator<Item = OsString>,
) -> Result<(T, Vec<Origin>), Rejection> {
    let arguments: Vec<_> = arguments.into_iter().collect();
    let dash_errors: Vec<_> = arguments.iter().filter_map(|argument| typographic_dash(argument)).collect();
    if !dash_errors.is_empty() {
        return Err(Rejection::Errors(dash_errors));
    }

    let program = for_parsing(T::command());
    let (command, depth) = selected(&program, &arguments);
    let (command_path, words) = arguments.split_at(depth);
    let words = attach_hyphen_values(command, words);
    let mut parsed = matches(&program, &[command_path, &words].concat());
    let error_kind = parsed.as_ref().err().map(clap::Error::kind);
    if matches!(error_kind, Some(ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand)) {
        return Err(help_text(T::command(), command_path, &words));
    }

    // A file can supply a missing option, but cannot correct any other error.
    let mut origins = Vec::new();
    if matches!(error_kind, None | Some(ErrorKind::MissingRequiredArgument))
        && let Some(expanded) = config_file::expand(&program, command, &words)?
    {
        parsed = matches(&program, &[command_path, &expanded.words].concat());
        origins = expanded.origins;
    }

    match parsed.and_then(|mut matches| T::from_arg_matches_mut(&mut matches)) {
        Ok(value) => Ok((value, origins)),
        Err(error) => Err(rejection(&error)),
    }
}

/// Parses the words that follow the program's name.
fn matches(program: &Command, words: &[OsString]) -> Result<ArgMatches, clap::Error> {
    program.clone().try_get_matches_from([&[program.get_name().into()], words].concat())
}

/// Lets a repeated option replace its value, and lets every switch take `=true` or `=false`. The help is rendered
/// without this change, so that it does not show a value beside each switch.
fn for_parsing(command: Command) -> Command {
    let with_value = |argument: Arg| {
        if !matches!(argument.get_action(), ArgAction::SetTrue) {
            return argument;
        }
        let optional = argument.action(ArgAction::Set).num_args(0..=1).require_equals(true).value_name("BOOL");
        optional.value_parser(value_parser!(bool)).default_missing_value("true").default_value("false")
    };
    command.args_override_self(true).mut_args(with_value).mut_subcommands(for_parsing)
}

/// Returns the subcommand that the first words select, and the number of those words.
fn selected<'a>(mut command: &'a Command, words: &[OsString]) -> (&'a Command, usize) {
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

    // clap needs no flag to show the help for `help COMMAND` or for a missing command.
    let is_help_command = help_flag.is_none() && words.first().is_some_and(|first| first == "help");
    let mut request = command_path.to_vec();
    if is_help_command {
        request.extend_from_slice(words);
    } else if !words.is_empty() {
        request.push("--help".into());
    }

    let help = matches(&program, &request).expect_err("clap returns help as an error");
    rejection(&help)
}

/// Rewrites `--rate -1` as `--rate=-1`.
///
/// clap's `allow_hyphen_values` is not used because it consumes the next option when a value is missing: `swarm --json
/// --quiet` would write a file named `--quiet`.
fn attach_hyphen_values(command: &Command, words: &[OsString]) -> Vec<OsString> {
    let mut attached = Vec::new();
    let mut words = words.iter().cloned().peekable();
    while let Some(mut word) = words.next_if(|word| word != "--") {
        if let Some(option) = option_with_value(command, &word)
            && let Some(value) = words.next_if(|next| is_hyphen_value(command, option, next))
        {
            word.push("=");
            word.push(value);
        }
        attached.push(word);
    }
    // `--` and the words after it stay as they are.
    attached.extend(words);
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
