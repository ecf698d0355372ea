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
    let dashed: Vec<_> = arguments.iter().filter_map(|argument| typographic_dash(argument)).collect();
    if !dashed.is_empty() {
        return Err(Rejection::Errors(dashed));
    }
    let program = for_parsing(T::command());
    let (command, depth) = selected(&program, &arguments);
    let (path, words) = arguments.split_at(depth);
    let words = attach_hyphen_values(command, words);
    let mut parsed = matches(&program, &[path, &words].concat());
    let is_help = |kind| matches!(kind, ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand);
    if parsed.as_ref().is_err_and(|error| is_help(error.kind())) {
        return Err(help_text(T::command(), path, &words));
    }
    let mut origins = Vec::new();
    // A file can supply a missing option, but cannot correct any other error.
    if parsed.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::MissingRequiredArgument)
        && let Some(expanded) = config_file::expand(&program, command, &words)?
    {
        parsed = matches(&program, &[path, &expanded.words].concat());
        origins = expanded.origins;
    }
    let parsed = parsed.and_then(|mut matches| T::from_arg_matches_mut(&mut matches));
    Ok((parsed.map_err(|error| rejection(&error))?, origins))
}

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
        (command, depth) = (subcommand, depth + 1);
    }
    (command, depth)
}

/// Returns the help that `words` ask for. They follow `path`, which selects a subcommand.
fn help_text(program: Command, path: &[OsString], words: &[OsString]) -> Rejection {
    let flag = words.iter().find(|word| *word == "-h" || *word == "--help");
    let name = program.get_name().to_owned();
    let program = if flag.is_some_and(|flag| flag == "-h") { help::brief(program, &name) } else { help::full(program) };
    let has_flag = words.first().is_some_and(|first| first != "help" || flag.is_some());
    let words = if has_flag { &["--help".into()] } else { words };
    rejection(&matches(&program, &[path, words].concat()).expect_err("the words ask for help"))
}

/// Rewrites `--rate -1` as `--rate=-1`.
///
/// clap's `allow_hyphen_values` is not used because it consumes the next option when a value is missing: `swarm --json
/// --quiet` would write a file named `--quiet`.
fn attach_hyphen_values(command: &Command, words: &[OsString]) -> Vec<OsString> {
    let option_with_value = |word: &OsStr| {
        let option = config_file::option_named(command, word.to_str()?.strip_prefix("--")?)?;
        (!option.is_require_equals_set()).then_some(option)
    };
    let is_hyphen_value = |option: &Arg, word: &OsStr| {
        let word = word.to_string_lossy();
        let is_option =
            word.starts_with("--") || word == "-h" || word.starts_with('-') && accepts_option(command, &word);
        word.starts_with('-') && (option.is_allow_hyphen_values_set() || !is_option)
    };
    let mut attached = Vec::new();
    let mut words = words.iter().cloned().peekable();
    while let Some(mut word) = words.next_if(|word| word != "--") {
        if let Some(value) = option_with_value(&word).and_then(|it| words.next_if(|next| is_hyphen_value(it, next))) {
            word.push("=");
            word.push(value);
        }
        attached.push(word);
    }
    attached.extend(words);
    attached
}
