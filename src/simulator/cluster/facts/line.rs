//! Parses a fact from its words or from an event of an SDK. An error is a clause that can follow "but".

use gossip_gloomers_checker::quote::{quote, truncate_chars};
use serde_json::{Map, Value};

use super::{MARK, Rule};
use crate::cluster::location::Location;

/// The maximum length of a key, including its name, in bytes. It bounds the memory of the kept reports.
pub(super) const MAX_KEY_BYTES: usize = 200;
/// The maximum length of a role's name, in bytes, which is more than a word needs.
pub(super) const MAX_ROLE_BYTES: usize = 64;

/// The number of characters that are kept of a source file's path.
const MAX_PATH_CHARS: usize = 200;

/// The word that takes the place of a rule in the report of a role.
const ROLE: &str = "role";
/// The word that introduces the node on whose behalf a host reports.
const FOR: &str = "for";
/// The word that introduces the source line of a report.
const AT: &str = "at";

/// One report.
#[derive(Debug)]
pub(super) struct Fact {
    /// The node that the fact is about, if the report names one.
    pub(super) node: Option<String>,
    /// The source line, if the report names one.
    pub(super) location: Option<Location>,
    pub(super) claim: FactClaim,
}

#[derive(Debug)]
pub(super) enum FactClaim {
    Role(String),
    /// `key` is one or more words, separated by single spaces. `number` is set if the rule orders values.
    Value {
        rule: Rule,
        key: String,
        value: String,
        number: Option<i128>,
    },
}

/// Returns whether a node can have a role with this name.
pub fn is_role_name(name: &str) -> bool {
    (1..=MAX_ROLE_BYTES).contains(&name.len()) && name.chars().all(|it| it.is_alphanumeric() || "-_".contains(it))
}

/// Returns the first word of a text, and the rest.
pub(super) fn first_word(text: &str) -> (&str, &str) {
    let text = text.trim();
    text.split_once(char::is_whitespace).map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}

/// Returns whether the words after a mark name a rule.
pub(super) fn has_rule(words: &str) -> bool {
    let word = first_word(clause(FOR, clause(AT, words).1).1).0.to_ascii_lowercase();
    word == ROLE || Rule::named(&word).is_some()
}

/// Parses the words after the mark.
pub(super) fn of_words(words: &str) -> Result<Fact, String> {
    let (location, rest) = clause(AT, words);
    let (node, rest) = clause(FOR, rest);
    let (rule, rest) = first_word(rest);
    let (key, value) = if rule == ROLE { ("", rest) } else { key_and_value(rest)? };
    fact(location, node, claim(rule, key, value)?)
}

fn key_and_value(text: &str) -> Result<(&str, &str), String> {
    const BRACKETS: [char; 3] = ['{', '[', '('];
    let (key, value) = text.split_once('=').map_or((text, ""), |(key, value)| (key, value.trim()));
    let is_enclosed = (value.starts_with(BRACKETS) || value.starts_with('"')) && !value.contains(" = ");
    // Base64 ends with equals signs.
    if !key.ends_with(char::is_whitespace) && !is_enclosed && value.trim_end_matches('=').contains('=') {
        return Err("it is ambiguous which `=` ends the key; write `KEY = VALUE`, with no `=` in the key".to_owned());
    }
    // A pretty-printer breaks the line after the first bracket or after an element.
    if value.find(BRACKETS).is_some_and(|at| at + 1 == value.len() || at == 0 && value.ends_with(',')) {
        return Err("the value seems to continue on the next line; print it on one line".to_owned());
    }
    Ok((key, value))
}

/// Returns the word after `preposition` if the text starts with that preposition, and the rest of the text.
fn clause<'a>(preposition: &str, text: &'a str) -> (Option<&'a str>, &'a str) {
    let (word, rest) = first_word(text);
    let (object, rest) = first_word(rest);
    if word == preposition { (Some(object), rest) } else { (None, text) }
}

fn fact(location: Option<&str>, node: Option<&str>, claim: FactClaim) -> Result<Fact, String> {
    let parse = |text: &str| {
        let (file, line) = text.rsplit_once(':')?;
        Some(Location { file: truncate_chars(file, MAX_PATH_CHARS), line: line.parse().ok()?, function: None })
    };
    let problem = || format!("`{AT}` needs a file and a line, such as main.go:12");
    let location = location.map(|text| parse(text).ok_or_else(problem)).transpose()?;
    Ok(Fact { node: node.map(str::to_owned), location, claim })
}

/// Parses a line of an SDK. Returns `None` unless the line is an event whose name starts with the word [`MARK`].
pub(super) fn of_event(line: &[u8]) -> Option<Result<Fact, String>> {
    let name = line.trim_ascii_start().strip_prefix(b"{")?.trim_ascii_start().strip_prefix(b"\"")?;
    let is_meant = name.split_at_checked(MARK.len()).is_some_and(|(word, rest)| {
        word.eq_ignore_ascii_case(MARK.as_bytes()) && !rest.first().is_some_and(u8::is_ascii_alphabetic)
    });
    let details = match serde_json::from_slice::<Map<String, Value>>(line).map(|mut event| event.remove(MARK)) {
        Ok(Some(details)) => details,
        Ok(None) => return is_meant.then(|| Err(format!("the name of the event must be `{MARK}`"))),
        Err(_) => return is_meant.then(|| Err("the event is not valid JSON".to_owned())),
    };
    let Value::Object(mut fields) = details else { return Some(Err("the details must be an object".to_owned())) };
    let mut take = |name| fields.remove(name).map(text_of);
    let (location, node, [rule, key, value]) =
        (take(AT), take(FOR), ["rule", "key", "value"].map(|name| take(name).unwrap_or_default()));
    if let Some(unknown) = fields.keys().next() {
        return Some(Err(format!("the field {} is not one of rule, key, value, for and at", quote(unknown))));
    }
    Some(claim(&rule, &key, value.trim()).and_then(|claim| fact(location.as_deref(), node.as_deref(), claim)))
}

/// Returns the text that a line on stderr would have for a JSON value.
fn text_of(mut value: Value) -> String {
    value.sort_all_objects();
    if let Value::String(text) = value { text } else { value.to_string() }
}

fn claim(word: &str, key: &str, value: &str) -> Result<FactClaim, String> {
    if word == ROLE {
        let problem = || format!("a role must be one word of up to {MAX_ROLE_BYTES} letters, digits, `-` or `_`");
        return is_role_name(value).then(|| FactClaim::Role(value.to_owned())).ok_or_else(problem);
    }
    let unknown = || format!("the rule must be agree, monotonic, durable, converge or role, and not {}", quote(word));
    let rule = Rule::named(word).ok_or_else(unknown)?;
    let key = key.split_whitespace().collect::<Vec<_>>().join(" ");
    if key.is_empty() || value.is_empty() {
        return Err(format!("a fact needs a key and a value, as in `{MARK} {word} KEY = VALUE`"));
    }
    if key.len() > MAX_KEY_BYTES {
        return Err(format!("the key is longer than {MAX_KEY_BYTES} bytes"));
    }
    let number = (rule != Rule::Agree).then(|| value.parse()).transpose();
    let number = number.map_err(|_| format!("a {word} value must be an integer of at most 38 digits"))?;
    Ok(FactClaim::Value { rule, key, value: value.to_owned(), number })
}
