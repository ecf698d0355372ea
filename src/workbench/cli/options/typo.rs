//! Command-line parsing for all commands, with suggestions for mistyped names.

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::path::Path;

use clap::builder::{PossibleValuesParser, StyledStr, TypedValueParser as _};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Parser};
use gossip_gloomers_checker::quote::shell_word;
use gossip_gloomers_simulator::workload::WorkloadKind;

use super::help::{MAX_WIDTH, STYLES};

/// The reason why a command line is not executed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rejection {
    /// The user asked for this help or version text. The exit status is 0.
    Help(StyledStr),
    /// No command was given, so this help text is printed. The exit status is 254.
    NoCommand(StyledStr),
    /// The arguments have these errors. The exit status is 254.
    Errors(Vec<String>),
}

impl Rejection {
    /// Rejects a command line with a single error.
    pub(in crate::cli) fn error(error: impl fmt::Display) -> Self {
        Self::Errors(vec![error.to_string()])
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Help(help) | Self::NoCommand(help) => help.fmt(f),
            Self::Errors(errors) => f.write_str(&errors.join("; ")),
        }
    }
}

/// Parses arguments. If an option is repeated, the last value wins. An option's value may start with a single hyphen.
pub(in crate::cli) fn parse<T: Parser>(arguments: impl IntoIterator<Item = OsString>) -> Result<T, Rejection> {
    let arguments: Vec<_> = arguments.into_iter().collect();
    let dashed: Vec<_> = arguments.iter().filter_map(|argument| typographic_dash(argument)).collect();
    if !dashed.is_empty() {
        return Err(Rejection::Errors(dashed));
    }
    let command = T::command().args_override_self(true).styles(STYLES).max_term_width(MAX_WIDTH);
    let arguments = attach_hyphen_values(&command, arguments);
    let name = OsString::from(command.get_name());
    let matches = command.try_get_matches_from(std::iter::once(name).chain(arguments));
    matches.and_then(|mut matches| T::from_arg_matches_mut(&mut matches)).map_err(|error| rejection(&error))
}

/// Rewrites `--rate -1` as `--rate=-1`, for the options of the selected subcommand.
///
/// clap's `allow_hyphen_values` is not used because it consumes the next option when a value is missing: `swarm --json
/// --quiet` would write a file named `--quiet`.
fn attach_hyphen_values(mut command: &Command, words: Vec<OsString>) -> Vec<OsString> {
    let mut attached = Vec::new();
    let mut words = words.into_iter().peekable();
    while let Some(subcommand) = words.peek().and_then(|word| command.find_subcommand(word)) {
        command = subcommand;
        attached.extend(words.next());
    }
    let needs_value = |word: &OsStr| {
        let name = word.to_str().and_then(|word| word.strip_prefix("--"));
        let mut options = command.get_arguments().filter(|option| name.is_some() && option.get_long() == name);
        options.any(|option| option.get_action().takes_values() && !option.is_require_equals_set())
    };
    let is_hyphen_value = |word: &OsString| {
        let word = word.to_string_lossy();
        word.starts_with('-') && !word.starts_with("--") && word != "-h" && !accepts_option(command, &word)
    };
    while let Some(mut word) = words.next_if(|word| word != "--") {
        if let Some(value) = words.next_if(|next| needs_value(&word) && is_hyphen_value(next)) {
            word.push("=");
            word.push(value);
        }
        attached.push(word);
    }
    attached.extend(words);
    attached
}

/// Returns an error if an argument starts with a typographic dash, as happens when it is copied from a web page. Such
/// an option would otherwise be passed to the node as a positional argument.
fn typographic_dash(argument: &OsStr) -> Option<String> {
    let text = argument.to_string_lossy();
    let is_dash = |letter: char| matches!(letter, '\u{2010}'..='\u{2015}' | '\u{2212}');
    let dash = text.chars().next().filter(|first| is_dash(*first))?;
    let rest = text.trim_start_matches(|letter| is_dash(letter) || letter == '-');
    let typed = if rest.chars().count() == 1 { format!("-{rest}") } else { format!("--{rest}") };
    let code = u32::from(dash);
    Some(format!("\"{text}\" starts with a typographic dash (U+{code:04X}); type \"{typed}\" with plain hyphens"))
}

/// Returns an error with a corrected command line if the first argument is an option, a workload or a program instead
/// of a command.
pub(in crate::cli) fn suggest_command(program: &Command, words: &[OsString]) -> Option<String> {
    let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
    let first = words.first()?;
    let command = if first.starts_with('-') {
        // Among the commands that accept the first option, pick the one that accepts most of the other options.
        let options: Vec<_> =
            words.iter().take_while(|word| *word != "--").filter(|word| word.starts_with('-')).collect();
        let commands = program.get_subcommands().filter(|command| accepts_option(command, first));
        commands
            .min_by_key(|command| options.iter().filter(|option| !accepts_option(command, option)).count())?
            .get_name()
    } else if WorkloadKind::named(first).is_ok() {
        "test -w"
    } else if Path::new(&**first).is_file() {
        "test --bin"
    } else {
        return None;
    };
    let line = words.iter().map(|word| shell_word(word)).collect::<Vec<_>>().join(" ");
    Some(format!("\"{first}\" is not a command; did you mean this?\n  gloomers {command} {line}"))
}

/// Returns whether a command accepts an option, written as `--rate`, `--rate=5`, `-w` or `-wecho`.
fn accepts_option(command: &Command, option: &str) -> bool {
    command.get_arguments().any(|argument| match option.strip_prefix("--") {
        Some(long) => argument.get_long().is_some_and(|name| long.split('=').next() == Some(name)),
        None => argument.get_short().is_some_and(|name| option[1..].starts_with(name)),
    })
}

/// Returns a suffix for an error message that suggests a name similar to `text`, or an empty string if there is none.
pub(in crate::cli) fn did_you_mean(text: &str, names: &[&'static str]) -> String {
    let names = PossibleValuesParser::new(names.iter().copied());
    let error = names.parse_ref(&Command::new(""), None, OsStr::new(text)).err();
    hint(error.and_then(|error| first(error.get(ContextKind::SuggestedValue)?)))
}

fn hint(name: Option<String>) -> String {
    name.map_or_else(String::new, |name| format!("; did you mean \"{name}\"?"))
}

/// Returns the first string in a clap error context.
fn first(value: &ContextValue) -> Option<String> {
    if let ContextValue::Strings(texts) = value {
        return texts.first().cloned();
    }
    if let ContextValue::String(text) = value { Some(text.clone()) } else { None }
}

/// Converts a clap error, using Maelstrom's wording where Maelstrom has the same error.
fn rejection(error: &clap::Error) -> Rejection {
    let text = |kind| error.get(kind).and_then(first);
    let argument = text(ContextKind::InvalidArg).unwrap_or_default().replace(['<', '>'], "");
    let is = |kind| error.kind() == kind;
    if is(ErrorKind::DisplayHelp) || is(ErrorKind::DisplayVersion) {
        return Rejection::Help(error.render());
    }
    if is(ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand) {
        return Rejection::NoCommand(error.render());
    }
    let no_value = text(ContextKind::InvalidValue).is_none_or(|value| value.is_empty());
    Rejection::Errors(vec![if is(ErrorKind::UnknownArgument) {
        format!("Unknown option: \"{argument}\"{}", hint(text(ContextKind::SuggestedArg)))
    } else if is(ErrorKind::InvalidSubcommand) {
        let name = text(ContextKind::InvalidSubcommand).unwrap_or_default();
        let hint = hint(text(ContextKind::SuggestedSubcommand));
        format!("Unknown command: \"{name}\" (see `gloomers --help` for the list){hint}")
    } else if is(ErrorKind::MissingRequiredArgument) {
        let missing = error.get(ContextKind::InvalidArg).and_then(all).unwrap_or_default();
        format!("Missing required argument: {}", missing.replace(['<', '>'], ""))
    } else if is(ErrorKind::InvalidValue) && no_value {
        format!("Missing required argument for \"{argument}\"")
    } else if let Some(valid) = error.get(ContextKind::ValidValue).and_then(all) {
        let value = text(ContextKind::InvalidValue).unwrap_or_default();
        format!("Invalid {argument}: \"{value}\"; must be one of {valid}{}", hint(text(ContextKind::SuggestedValue)))
    } else {
        error.to_string().lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned()
    }])
}

fn all(value: &ContextValue) -> Option<String> {
    if let ContextValue::Strings(texts) = value { Some(texts.join(", ")) } else { first(value) }
}
