//! Parses one line of an SDK's output.

use std::borrow::Cow;
use std::collections::BTreeMap;

use gossip_gloomers_checker::quote::{quote, truncate_chars};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{Assertion, Kind, Location};

/// The only key of a line that reports an assertion. Other lines carry versions, guidance or the program's own events.
pub(super) const KEY: &str = "antithesis_assert";

/// The maximum length of a message, a path or a function's name, in characters. It is far more than a sentence needs.
pub(super) const MAX_NAME_CHARS: usize = 500;
/// The maximum length of the details, in characters, which is about one screen.
pub(super) const MAX_DETAILS_CHARS: usize = 2_000;

/// A line that declares an assertion or reports its evaluation.
#[derive(Debug)]
pub(super) struct AssertionLine {
    pub(super) assertion: Assertion,
    /// The value of the condition, or `None` for an entry of the catalog.
    pub(super) condition: Option<bool>,
    pub(super) location: Option<Location>,
    pub(super) details: Option<String>,
}

impl AssertionLine {
    /// Returns whether the assertion was evaluated, with a true condition in the case of [`Kind::Sometimes`].
    pub(super) fn is_reached(&self) -> bool {
        self.condition.is_some_and(|condition| condition || self.assertion.kind != Kind::Sometimes)
    }

    pub(super) const fn is_violated(&self) -> bool {
        let Some(condition) = self.condition else { return false };
        match self.assertion.kind {
            Kind::Sometimes | Kind::Reachable => false,
            Kind::Always | Kind::AlwaysOrUnreachable => !condition,
            // The SDKs disagree about the condition that they report for this kind.
            Kind::Unreachable => true,
        }
    }
}

#[derive(Deserialize)]
struct Fields<'a> {
    assert_type: AssertType,
    must_hit: bool,
    hit: bool,
    #[serde(borrow)]
    condition: &'a RawValue,
    message: String,
    location: Option<LocationFields>,
    #[serde(borrow)]
    details: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum AssertType {
    Always,
    Sometimes,
    Reachability,
}

#[derive(Deserialize)]
struct LocationFields {
    file: Option<String>,
    function: Option<String>,
    /// An SDK that does not know the line writes 0 or -1.
    begin_line: Option<i64>,
}

/// Returns the report in a line, or `None` if the line is about something else. An error describes the line in words
/// that can follow "n0 wrote".
pub(super) fn parse(line: &str) -> Result<Option<AssertionLine>, String> {
    if line.trim().is_empty() {
        return Ok(None);
    }
    let line = with_quoted_floats(line);
    let members: BTreeMap<String, &RawValue> = match serde_json::from_str(&line) {
        Ok(members) => members,
        Err(error) if error.is_eof() => return Err("an unfinished line".to_owned()),
        Err(_) => return Err("text that is not a JSON object".to_owned()),
    };

    match members.get(KEY) {
        Some(assertion) => parse_assertion(assertion).map(Some),
        None if has_assertion_fields(&line) => Err(format!("an assertion without the outer key {KEY}")),
        None => Ok(None),
    }
}

/// Describes an assertion with invalid fields. The error's position is left out, because it is not that in the line.
fn describe_invalid(error: &serde_json::Error) -> String {
    let message = error.to_string();
    let problem = message.rsplit_once(" at line ").map_or(&*message, |(problem, _)| problem);
    format!("an invalid assertion ({})", quote(problem))
}

/// Parses the value of [`KEY`], and truncates its texts.
fn parse_assertion(json: &RawValue) -> Result<AssertionLine, String> {
    let Fields { assert_type, must_hit, hit, condition, message, location, details } =
        serde_json::from_str(json.get()).map_err(|error| describe_invalid(&error))?;

    let kind = match (assert_type, must_hit) {
        (AssertType::Always, true) => Kind::Always,
        (AssertType::Always, false) => Kind::AlwaysOrUnreachable,
        (AssertType::Sometimes, _) => Kind::Sometimes,
        (AssertType::Reachability, true) => Kind::Reachable,
        (AssertType::Reachability, false) => Kind::Unreachable,
    };
    let details = details.map(RawValue::get).filter(|details| *details != "{}");

    Ok(AssertionLine {
        assertion: Assertion { kind, message: truncate_chars(&message, MAX_NAME_CHARS) },
        condition: if hit { Some(is_truthy(condition)) } else { None },
        location: location.and_then(LocationFields::known),
        details: details.map(|details| truncate_chars(details, MAX_DETAILS_CHARS)),
    })
}

/// Returns whether a line has the fields that only an assertion has, at any depth.
pub(super) fn has_assertion_fields(line: &str) -> bool {
    line.contains("assert_type") && line.contains("must_hit")
}

/// Applies Python's rules of truth. Its SDK accepts any value as a condition, and writes that value unchanged.
fn is_truthy(condition: &RawValue) -> bool {
    match condition.get() {
        "false" | "null" | r#""""# => false,
        collection if collection.starts_with(['[', '{']) => {
            let contents = &collection[1..collection.len() - 1];
            !contents.trim().is_empty()
        }
        scalar => scalar.parse() != Ok(0.0_f64),
    }
}

impl LocationFields {
    /// Returns the location, if the SDK knew both the file and the line.
    fn known(self) -> Option<Location> {
        let line = u32::try_from(self.begin_line?).ok().filter(|line| *line > 0)?;
        let file = self.file.filter(|file| !file.is_empty())?;
        let function = self.function.filter(|name| !name.is_empty());
        Some(Location {
            file: truncate_chars(&file, MAX_NAME_CHARS),
            line,
            function: function.map(|name| truncate_chars(&name, MAX_NAME_CHARS)),
        })
    }
}

/// Turns the floats that JSON lacks into strings. Python and C++ write them as bare words.
fn with_quoted_floats(line: &str) -> Cow<'_, str> {
    const WORDS: [&str; 7] = ["NaN", "Infinity", "-Infinity", "nan", "-nan", "inf", "-inf"];
    if !WORDS.iter().any(|word| line.contains(word)) {
        return line.into();
    }

    let mut quoted = String::with_capacity(line.len());
    let mut rest = line;
    while let Some(next) = rest.chars().next() {
        if let Some(word) = WORDS.into_iter().find(|word| rest.starts_with(word)) {
            quoted.extend(["\"", word, "\""]);
            rest = &rest[word.len()..];
        } else {
            // A string is copied whole, so that the words in it stay as they are.
            let length = if next == '"' { string_length(rest) } else { next.len_utf8() };
            let (token, after) = rest.split_at(length);
            quoted.push_str(token);
            rest = after;
        }
    }
    quoted.into()
}

/// Returns the length in bytes of the JSON string that starts a text, with its quotes. An unclosed one takes it all.
fn string_length(text: &str) -> usize {
    let mut after_opening_quote = text.bytes().enumerate().skip(1);
    while let Some((index, byte)) = after_opening_quote.next() {
        match byte {
            b'"' => return index + 1,
            b'\\' => {
                // The escaped byte cannot close the string.
                after_opening_quote.next();
            }
            _ => {}
        }
    }
    text.len()
}
