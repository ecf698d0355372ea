//! `--config FILE`: turns the keys of a TOML file into arguments, except those that the command line overrides.
//!
//! The keys, their types and which of them are paths all follow from a command's arguments. The commands never see the
//! file, so the commands that they print are complete without it.

use std::cmp::Reverse;
use std::ffi::OsString;
use std::path::{Component, Path, PathBuf};

use clap::error::ContextKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use gossip_gloomers_checker::quote::{one_line, shell_word, truncate_chars};
use gossip_gloomers_checker::text_file;
use gossip_gloomers_simulator::config::options;
use toml::de::{DeTable, DeValue};

use super::error::Rejection;
use super::table::is_list;
use crate::cli::output::warn;

/// The name of the option.
const CONFIG: &str = "config";

/// The key for the arguments of the nodes, which follow `--` on a command line.
const ARGUMENTS: &str = "arguments";

/// The maximum size of a file in bytes. The TOML parser needs many times as much memory.
const MAX_BYTES: u64 = 1 << 20;
/// The maximum length of a key, in characters. No option comes near it, and suggestions for a long key take long.
const MAX_KEY_CHARS: usize = 100;
/// The maximum number of invalid keys that are reported, so that the errors fit on a screen.
const MAX_ERRORS: usize = 20;

const NODES: &[&str] = &["node-count", "nodes", "nodes-file", "node"];
const CLOCKS: &[&str] = &["real", "virtual-time"];

/// Options on the command line, each with the keys of the file that it overrides. An option also overrides its own key,
/// and the keys that the parser would refuse together with it.
const OVERRIDES: [(&[&str], &[&str]); 6] = [
    (NODES, NODES),
    (&["bin"], &["ready", "peer"]),
    (&["server"], &[ARGUMENTS]),
    (CLOCKS, CLOCKS),
    (&["challenge"], NODES),
    (&["challenge"], &["workload", "nemesis"]),
];

/// The option whose values on the command line are added to those of the file.
const ADDITIVE: &str = "known";

/// The keys that are overridden by a command line that asks for real time.
const VIRTUAL_TIME_KEYS: [&str; 2] = ["jitter", "processors"];

/// The commands that take only [`STORE_KEYS`] from a file.
const STORE_READERS: [&str; 3] = ["explain", "trace", "debug"];
const STORE_KEYS: [&str; 2] = ["store", "quiet"];

/// The keys that `challenges` refuses, because skipping them would grade the built-in nodes in place of the user's.
const PROGRAM_KEYS: [&str; 3] = ["bin", "server", "client"];

/// The place where a file sets an option.
#[derive(Debug, Clone)]
pub(in crate::cli) struct Origin {
    /// The option's long name.
    pub(super) option: String,
    /// The name of the file and the number of the line.
    pub(super) place: String,
}

/// A command line together with the options of its configuration file.
pub(super) struct Expanded {
    pub(super) words: Vec<OsString>,
    pub(super) origins: Vec<Origin>,
}

/// Returns `words`, the arguments of `command`, together with the options of their configuration file. Returns `None`
/// if they name no file.
pub(super) fn expand(program: &Command, command: &Command, words: &[OsString]) -> Result<Option<Expanded>, Rejection> {
    if option_named(command, CONFIG).is_none() || !words.iter().any(|it| it.to_string_lossy().starts_with("--config")) {
        return Ok(None);
    }
    // The command line may lack options that the file supplies.
    let given =
        command.clone().ignore_errors(true).no_binary_name(true).try_get_matches_from(words).unwrap_or_default();
    let mut paths = given.try_get_many::<PathBuf>(CONFIG).ok().flatten().into_iter().flatten();
    let Some(path) = paths.next() else { return Ok(None) };
    if paths.next().is_some() {
        return Err(Rejection::error("--config can be given only once; put the options in one file"));
    }
    let name = one_line(&path.display().to_string()).into_owned();
    let text = text_file::read_within(path, MAX_BYTES)
        .map_err(|error| Rejection::error(format_args!("Cannot read {name}: {error}")))?;
    let place = |offset: usize| format!("{name}, line {}", text[..offset].matches('\n').count() + 1);
    let table = DeTable::parse(&text).map_err(|error| {
        let place = error.span().map_or(name.clone(), |span| place(span.start));
        Rejection::error(format_args!("{place}: this is not valid TOML: {}", one_line(error.message())))
    })?;
    let mut entries: Vec<_> = table.get_ref().iter().collect();
    entries.sort_by_key(|(key, _)| key.span().start);

    // A pipe has no folder, so its paths start at the current one.
    let folder = path.parent().filter(|_| path.is_file()).unwrap_or(Path::new(""));
    let mut file = FileKeys { program, command, folder, keys: Vec::new(), unused: Vec::new() };
    let errors = entries.into_iter().filter_map(|(key, value)| {
        let place = place(key.span().start);
        Some(format!("{place}: {}", file.add(key.get_ref(), value.get_ref(), &place).err()?))
    });
    let errors: Vec<_> = errors.take(MAX_ERRORS).collect();
    if !errors.is_empty() {
        return Err(Rejection::Errors(errors));
    }
    if !file.unused.is_empty() {
        warn(format_args!("{name}: `gloomers {}` does not use {}", command.get_name(), file.unused.join(", ")));
    }
    Ok(Some(file.combined_with(words, &given)))
}

/// Returns the option with this long name or alias.
pub(super) fn option_named<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|it| it.get_long_and_visible_aliases().is_some_and(|names| names.contains(&name)))
}

/// Returns the argument that a key sets.
fn argument_for<'a>(command: &'a Command, key: &str) -> Option<&'a Arg> {
    if STORE_READERS.contains(&command.get_name()) && !STORE_KEYS.contains(&key) {
        return None;
    }
    option_named(command, key).or_else(|| command.get_positionals().find(|it| key == ARGUMENTS && it.get_id() == key))
}

/// Returns the main key of an argument, as opposed to an alias.
fn key_of(argument: &Arg) -> &str {
    argument.get_long().unwrap_or(argument.get_id().as_str())
}

/// The keys of a file that have been read so far.
struct FileKeys<'a> {
    program: &'a Command,
    command: &'a Command,
    /// The folder at which relative paths start.
    folder: &'a Path,
    /// The arguments that the file sets, each with its values and its place.
    keys: Vec<(&'a Arg, Vec<OsString>, String)>,
    /// The keys that only other commands have, so that one file can serve several commands.
    unused: Vec<&'a str>,
}

impl<'a> FileKeys<'a> {
    fn add(&mut self, key: &'a str, value: &DeValue<'_>, place: &str) -> Result<(), String> {
        if key.chars().count() > MAX_KEY_CHARS {
            let start = truncate_chars(key, MAX_KEY_CHARS);
            return Err(format!("the key \"{}\" is longer than {MAX_KEY_CHARS} characters", one_line(&start)));
        }
        if key == CONFIG {
            return Err("a configuration file cannot name another one".to_owned());
        }
        if self.command.get_name() == "challenges" && PROGRAM_KEYS.contains(&key) {
            return Err(format!("`gloomers challenges` cannot use {key}; name your programs with bin-dir or manifest"));
        }
        let Some(argument) = argument_for(self.command, key) else {
            if !self.commands().any(|command| argument_for(command, key).is_some()) {
                return Err(self.unknown(key, value));
            }
            self.unused.push(key);
            return Ok(());
        };
        if self.keys.iter().any(|(other, ..)| other.get_id() == argument.get_id()) {
            return Err(format!("{key} sets --{} a second time", key_of(argument)));
        }
        if matches!(key, "nodes" | "node") && value.is_integer() {
            return Err(format!("{key} takes the IDs of nodes, not their number; did you mean \"node-count\"?"));
        }
        let texts = texts(argument, value).map_err(|expected| format!("{key} must be {expected}"))?;
        let values = texts.into_iter().map(|text| self.resolved(argument, text)).collect();
        self.keys.push((argument, values, place.to_owned()));
        Ok(())
    }

    /// Returns the commands that read a configuration file, starting with the current one.
    fn commands(&self) -> impl Iterator<Item = &'a Command> {
        let others = self.program.get_subcommands().filter(|command| option_named(command, CONFIG).is_some());
        std::iter::once(self.command).chain(others)
    }

    /// Returns the error for a key that no command has.
    fn unknown(&self, key: &str, value: &DeValue<'_>) -> String {
        let similar = |command: &Command| {
            let word = format!("--{}", key.trim_start_matches('-').to_lowercase());
            let exact = option_named(command, &word[2..]).map(|option| key_of(option).to_owned());
            let error = || command.clone().no_binary_name(true).try_get_matches_from([&word]).err();
            exact.or_else(|| Some(error()?.get(ContextKind::SuggestedArg)?.to_string().trim_start_matches('-').into()))
        };
        let common_start = |name: &String| name.chars().zip(key.chars()).take_while(|(a, b)| a == b).count();
        let hint = match key {
            _ if value.is_table() => Some("; options belong at the top of the file, not in a table".to_owned()),
            "args" | "argument" | "--" => Some(format!("; did you mean \"{ARGUMENTS}\"?")),
            "w" => Some("; did you mean \"workload\"?".to_owned()),
            _ => self
                .commands()
                .filter(|command| !STORE_READERS.contains(&command.get_name()))
                .filter_map(similar)
                .min_by_key(|name| Reverse(common_start(name)))
                .map(|name: String| format!("; did you mean \"{name}\"?")),
        };
        format!("unknown key \"{}\"{}", one_line(key), hint.unwrap_or_default())
    }

    /// Returns a value in which relative paths start at the current folder instead of the file's.
    fn resolved(&self, argument: &Arg, text: String) -> OsString {
        match placeholder(argument) {
            name if is_path(name) => self.path(&text).into(),
            "ARGUMENT" | "ARGUMENTS" => self.existing(&text).map_or(text.into(), Into::into),
            name if name.ends_with("COMMAND") => self.shell_command(&text).into(),
            _ => text.into(),
        }
    }

    fn path(&self, text: &str) -> PathBuf {
        match text.strip_prefix("~/").zip(std::env::var_os("HOME")) {
            Some((rest, home)) => Path::new(&home).join(rest),
            None if text.is_empty() || self.folder.as_os_str().is_empty() => text.into(),
            None => self.folder.join(text).components().collect(),
        }
    }

    /// Returns the absolute path for a word that starts with `./`, `../` or `~/` and names something that exists. Nodes
    /// run in folders of their own, so other words may be meant for those, or may not be paths at all.
    fn existing(&self, word: &str) -> Option<PathBuf> {
        let is_marked = ["./", "../", "~/"].iter().any(|start| word.starts_with(start));
        std::path::absolute(self.path(word)).ok().filter(|path| is_marked && path.exists())
    }

    /// Resolves the program of a shell command if it is a relative path, and those of its arguments that
    /// [exist](Self::existing).
    fn shell_command(&self, command: &str) -> String {
        let mut is_first = true;
        let resolve = |piece: &str| {
            let word = piece.trim_end();
            let is_program = !word.is_empty() && std::mem::take(&mut is_first);
            let is_in_folder = word.contains('/') && Path::new(word).components().next() != Some(Component::RootDir);
            let path = match self.path(word) {
                // The runner makes the program's path absolute, unless that path needs quotes.
                path if is_program && is_in_folder && path.is_file() => {
                    let is_plain = shell_word(&path.to_string_lossy()) == path.to_string_lossy();
                    if is_plain { Some(path) } else { std::path::absolute(path).ok() }
                }
                _ => self.existing(word),
            };
            path.map_or(piece.to_owned(), |path| {
                shell_word(&path.to_string_lossy()).into_owned() + &piece[word.len()..]
            })
        };
        command.split_inclusive(char::is_whitespace).map(resolve).collect()
    }

    /// Returns the file's options that the command line does not override, followed by the command line's `words`.
    fn combined_with(self, words: &[OsString], given: &ArgMatches) -> Expanded {
        let switch = |name| {
            let value = given.try_get_one::<bool>(name).ok().flatten().copied();
            value.filter(|_| given.value_source(name) == Some(ValueSource::CommandLine))
        };
        let is_real = switch("real") == Some(true) || switch("virtual-time") == Some(false);
        let is_given = |it: &&Arg| given.value_source(it.get_id().as_str()) == Some(ValueSource::CommandLine);
        let given: Vec<_> = self.command.get_arguments().filter(is_given).collect();
        let excludes = |one: &Arg, other: &Arg| self.command.get_arg_conflicts_with(one).contains(&other);
        let overrides = |option: &Arg, key: &Arg| {
            let is_listed =
                |(options, keys): &(&[&str], &[&str])| options.contains(&key_of(option)) && keys.contains(&key_of(key));
            option == key && key_of(key) != ADDITIVE
                || excludes(option, key)
                || excludes(key, option)
                || OVERRIDES.iter().any(is_listed)
        };
        let is_overridden = |key: &Arg| {
            is_real && VIRTUAL_TIME_KEYS.contains(&key_of(key)) || given.iter().any(|option| overrides(option, key))
        };
        let (mut before, mut after, mut origins) = (Vec::new(), Vec::new(), Vec::new());
        for (key, values, place) in self.keys.iter().filter(|(key, ..)| !is_overridden(key)) {
            if let Some(name) = key.get_long() {
                origins.push(Origin { option: name.to_owned(), place: place.clone() });
                before
                    .extend(values.iter().map(|value| [format!("--{name}=").into(), value.clone()].join("".as_ref())));
            } else if !words.iter().any(|word| word == "--") {
                after = [&["--".into()], &values[..]].concat();
            }
        }
        Expanded { words: [&before, words, &after].concat(), origins }
    }
}

fn placeholder(argument: &Arg) -> &str {
    argument.get_value_names().and_then(<[_]>::first).map_or("", |name| name.as_str())
}

fn is_path(placeholder: &str) -> bool {
    matches!(placeholder, "FILE" | "DIR" | "PROGRAM")
}

/// Returns the text of each occurrence of an option with this value, or a description of the type that it needs.
fn texts(argument: &Arg, value: &DeValue<'_>) -> Result<Vec<String>, &'static str> {
    let placeholder = placeholder(argument);
    if placeholder == "BOOL" {
        // Outside the table, a switch is off unless it is given, and giving it could conflict with another.
        let is_on = value.as_bool().ok_or("true or false, without quotes")?;
        return Ok((is_on || options::named(key_of(argument)).is_some())
            .then(|| is_on.to_string())
            .into_iter()
            .collect());
    }
    let is_repeatable = matches!(argument.get_action(), ArgAction::Append);
    let expected = match (is_path(placeholder), is_repeatable || is_list(placeholder)) {
        (true, false) => "a path in quotes",
        (true, true) => "a path in quotes, or a list of such paths",
        (false, false) => "a string or a number",
        (false, true) => "a string, a number, or a list of those",
    };
    let text = |value: &DeValue<'_>| {
        let number = value.as_integer().and_then(|it| i128::from_str_radix(it.as_str(), it.radix()).ok());
        let number = number.map(|it| it.to_string()).or_else(|| Some(value.as_float()?.as_str().to_owned()));
        value.as_str().map(str::to_owned).or(number.filter(|_| !is_path(placeholder))).ok_or(expected)
    };
    let Some(list) = value.as_array() else { return Ok(vec![text(value)?]) };
    let texts = list.iter().map(|element| text(element.get_ref())).collect::<Result<Vec<_>, _>>()?;
    match (is_list(placeholder), is_repeatable) {
        (true, _) if texts.iter().any(|text| text.contains(',')) => Err("a list whose elements have no commas"),
        (true, false) => Ok(vec![texts.join(",")]),
        (_, true) => Ok(texts),
        (false, false) => Err(expected),
    }
}

#[cfg(test)]
mod tests;
