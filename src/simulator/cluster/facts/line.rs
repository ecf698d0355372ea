//! Parses a fact from its words or from an event of an SDK. An error is a clause that can follow "but".

use gossip_gloomers_checker::json;
use gossip_gloomers_checker::quote::{quote, truncate_chars};
use serde_json::Value;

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

const OPENING_BRACKETS: [char; 3] = ['{', '[', '('];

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
    let (_, rest) = clause(AT, words);
    let (_, rest) = clause(FOR, rest);
    let (rule, _) = first_word(rest);
    let rule = rule.to_ascii_lowercase();
    rule == ROLE || Rule::named(&rule).is_some()
}

/// Parses the text after `@fact`, which has the form `[at FILE:LINE] [for NODE] RULE KEY = VALUE`. The report of a role
/// has no key, and ends with `role NAME` instead.
pub(super) fn of_words(words: &str) -> Result<Fact, String> {
    let (location, rest) = clause(AT, words);
    let (node, rest) = clause(FOR, rest);
    let (rule, rest) = first_word(rest);
    let (key, value) = if rule == ROLE { ("", rest) } else { key_and_value(rest)? };
    fact(location, node, claim(rule, key, value)?)
}

/// Splits `KEY = VALUE` at the first `=`. Fails if another `=` may be meant, or if the value seems to be incomplete.
fn key_and_value(text: &str) -> Result<(&str, &str), String> {
    let Some((key, value)) = text.split_once('=') else { return Ok((text, "")) };
    let value = value.trim();

    if is_ambiguous_split(key, value) {
        return Err("it is ambiguous which `=` ends the key; write `KEY = VALUE`, with no `=` in the key".to_owned());
    }
    if seems_to_continue(value) {
        return Err("the value seems to continue on the next line; print it on one line".to_owned());
    }
    Ok((key, value))
}

/// Returns whether a later `=` may have been meant to end the key, as in `leader term=3 = n1`.
fn is_ambiguous_split(key: &str, value: &str) -> bool {
    // Both `state = a=1` and `state={a=1}` are clear.
    let is_enclosed = value.starts_with(OPENING_BRACKETS) || value.starts_with('"');
    let key_clearly_ends = key.ends_with(char::is_whitespace) || (is_enclosed && !value.contains(" = "));
    // Trailing equals signs do not count, because Base64 ends with them.
    !key_clearly_ends && value.trim_end_matches('=').contains('=')
}

/// Returns whether a value ends where a pretty-printer breaks its first line, as `State {` and `[1,` do.
fn seems_to_continue(value: &str) -> bool {
    let ends_at_first_bracket = value.split_once(OPENING_BRACKETS).is_some_and(|(_, after)| after.is_empty());
    let ends_after_element = value.starts_with(OPENING_BRACKETS) && value.ends_with(',');
    ends_at_first_bracket || ends_after_element
}

/// Returns the word after `preposition` if the text starts with that preposition, and the rest of the text.
fn clause<'a>(preposition: &str, text: &'a str) -> (Option<&'a str>, &'a str) {
    let (word, rest) = first_word(text);
    let (object, rest) = first_word(rest);
    if word == preposition { (Some(object), rest) } else { (None, text) }
}

/// Assembles a fact. Fails if its location is malformed.
fn fact(location: Option<&str>, node: Option<&str>, claim: FactClaim) -> Result<Fact, String> {
    let location = location.map(parse_location).transpose()?;
    Ok(Fact { node: node.map(str::to_owned), location, claim })
}

fn parse_location(text: &str) -> Result<Location, String> {
    if let Some((file, line)) = text.rsplit_once(':')
        && let Ok(line) = line.parse()
    {
        Ok(Location { file: truncate_chars(file, MAX_PATH_CHARS), line, function: None })
    } else {
        Err(format!("`{AT}` needs a file and a line, such as main.go:12"))
    }
}

/// Parses an SDK's event such as `{"@fact": {…}}`. A malformed event is an error if its name starts with the word
/// [`MARK`]. Returns `None` for any other line.
pub(super) fn of_event(line: &[u8]) -> Option<Result<Fact, String>> {
    // The name is found without a parser, so that a fact is recognized even in invalid JSON.
    let members = line.trim_ascii_start().strip_prefix(b"{")?;
    let name_and_rest = members.trim_ascii_start().strip_prefix(b"\"")?;
    let is_meant_as_fact = starts_with_mark(name_and_rest);

    let Some(Value::Object(mut event)) = str::from_utf8(line).ok().and_then(|text| json::tree(text).ok()) else {
        return if is_meant_as_fact { Some(Err("the event is not valid JSON".to_owned())) } else { None };
    };
    match event.remove(MARK) {
        Some(details) => Some(of_details(details)),
        None if is_meant_as_fact => Some(Err(format!("the name of the event must be `{MARK}`"))),
        None => None,
    }
}

/// Returns whether a text starts with [`MARK`] as a whole word, in upper or lower case.
fn starts_with_mark(text: &[u8]) -> bool {
    let Some((word, rest)) = text.split_at_checked(MARK.len()) else { return false };
    word.eq_ignore_ascii_case(MARK.as_bytes()) && !rest.first().is_some_and(u8::is_ascii_alphabetic)
}

/// Parses the details of an event, such as `{"rule": "agree", "key": "leader 3", "value": "n1"}`.
fn of_details(details: Value) -> Result<Fact, String> {
    let Value::Object(mut fields) = details else { return Err("the details must be an object".to_owned()) };

    let mut take_field = |name| fields.remove(name).map(text_of);
    let location = take_field(AT);
    let node = take_field(FOR);
    let rule = take_field("rule").unwrap_or_default();
    let key = take_field("key").unwrap_or_default();
    let value = take_field("value").unwrap_or_default();
    if let Some(unknown) = fields.keys().next() {
        return Err(format!("the field {} is not one of rule, key, value, for and at", quote(unknown)));
    }

    let claim = claim(&rule, &key, value.trim())?;
    fact(location.as_deref(), node.as_deref(), claim)
}

/// Returns the text that a line on stderr would have for a JSON value.
fn text_of(mut value: Value) -> String {
    value.sort_all_objects();
    if let Value::String(text) = value { text } else { value.to_string() }
}

/// Validates the parts of a claim, and normalizes the spaces in its key. A role has no key.
fn claim(rule_name: &str, key: &str, value: &str) -> Result<FactClaim, String> {
    if rule_name == ROLE {
        if !is_role_name(value) {
            return Err(format!("a role must be one word of up to {MAX_ROLE_BYTES} letters, digits, `-` or `_`"));
        }
        return Ok(FactClaim::Role(value.to_owned()));
    }
    let Some(rule) = Rule::named(rule_name) else {
        let unknown = quote(rule_name);
        return Err(format!("the rule must be agree, monotonic, durable, converge or role, and not {unknown}"));
    };

    let key = key.split_whitespace().collect::<Vec<_>>().join(" ");
    if key.is_empty() || value.is_empty() {
        return Err(format!("a fact needs a key and a value, as in `{MARK} {rule_name} KEY = VALUE`"));
    }
    if key.len() > MAX_KEY_BYTES {
        return Err(format!("the key is longer than {MAX_KEY_BYTES} bytes"));
    }

    // Every rule except `agree` orders its values.
    let number = if rule == Rule::Agree {
        None
    } else if let Ok(number) = value.parse::<i128>() {
        Some(number)
    } else {
        return Err(format!("a {rule_name} value must be an integer of at most 38 digits"));
    };
    Ok(FactClaim::Value { rule, key, value: value.to_owned(), number })
}
