//! The errors of the parser in Maelstrom's wording, with suggestions for mistyped names.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::Command;
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use gossip_gloomers_checker::quote::shell_word;
use gossip_gloomers_simulator::workload::WorkloadKind;

use super::error::Rejection;

/// Returns an error if an argument starts with a typographic dash, as happens when it is copied from a web page. Such
/// an option would otherwise be passed to the node as a positional argument.
pub(super) fn typographic_dash(argument: &OsStr) -> Option<String> {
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
pub(super) fn accepts_option(command: &Command, option: &str) -> bool {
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
pub(super) fn rejection(error: &clap::Error) -> Rejection {
    let text = |kind| error.get(kind).and_then(first);
    let argument = text(ContextKind::InvalidArg).unwrap_or_default().replace(['<', '>'], "").replace("[=BOOL]", "");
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
    } else if let Some(other) = text(ContextKind::PriorArg).filter(|_| argument.starts_with("--")) {
        let name = |usage: &str| usage.split([' ', '[']).next().unwrap_or_default().to_owned();
        format!("{} cannot be used with {}", name(&argument), name(&other))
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
