//! Parses one line of an SDK's output.

use std::borrow::Cow;
use std::collections::BTreeMap;

use gossip_gloomers_checker::quote::truncate_chars;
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
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(&line).map_err(|error| {
        if error.is_eof() { "an unfinished line" } else { "text that is not a JSON object" }.to_owned()
    })?;
    let Some(fields) = members.get(KEY) else {
        return if has_assertion_fields(&line) {
            Err(format!("an assertion without the outer key {KEY}"))
        } else {
            Ok(None)
        };
    };
    let Fields { assert_type, must_hit, hit, condition, message, location, details } =
        serde_json::from_str(fields.get()).map_err(|error| {
            let error = error.to_string();
            let problem = error.rsplit_once(" at line ").map_or(&*error, |(problem, _)| problem);
            format!("an invalid assertion ({})", gossip_gloomers_checker::quote::quote(problem))
        })?;
    let kind = match (assert_type, must_hit) {
        (AssertType::Always, true) => Kind::Always,
        (AssertType::Always, false) => Kind::AlwaysOrUnreachable,
        (AssertType::Sometimes, _) => Kind::Sometimes,
        (AssertType::Reachability, true) => Kind::Reachable,
        (AssertType::Reachability, false) => Kind::Unreachable,
    };
    let details = details.map(RawValue::get).filter(|details| *details != "{}");
    Ok(Some(AssertionLine {
        assertion: Assertion { kind, message: truncate_chars(&message, MAX_NAME_CHARS) },
        condition: hit.then(|| is_truthy(condition)),
        location: location.and_then(LocationFields::known),
        details: details.map(|details| truncate_chars(details, MAX_DETAILS_CHARS)),
    }))
}

/// Returns whether a line has the fields that only an assertion has, at any depth.
pub(super) fn has_assertion_fields(line: &str) -> bool {
    line.contains("assert_type") && line.contains("must_hit")
}

/// Applies Python's rules of truth. Its SDK accepts any value as a condition, and writes that value unchanged.
fn is_truthy(condition: &RawValue) -> bool {
    let text = condition.get();
    let is_empty = || text[1..text.len() - 1].trim().is_empty();
    match text.as_bytes()[0] {
        b'"' => text != r#""""#,
        b'[' | b'{' => !is_empty(),
        _ => !matches!(text, "false" | "null") && text.parse() != Ok(0.0_f64),
    }
}

impl LocationFields {
    fn known(self) -> Option<Location> {
        let name = |name: Option<String>| Some(truncate_chars(&name.filter(|name| !name.is_empty())?, MAX_NAME_CHARS));
        let line = u32::try_from(self.begin_line?).ok().filter(|line| *line > 0)?;
        Some(Location { file: name(self.file)?, line, function: name(self.function) })
    }
}

/// Turns the floats that JSON lacks into strings. Python and C++ write them as bare words.
fn with_quoted_floats(line: &str) -> Cow<'_, str> {
    const WORDS: [&str; 7] = ["NaN", "Infinity", "-Infinity", "nan", "-nan", "inf", "-inf"];
    if !WORDS.iter().any(|word| line.contains(word)) {
        return line.into();
    }
    let (mut quoted, mut rest) = (String::with_capacity(line.len()), line);
    let (mut is_in_string, mut is_escaped) = (false, false);
    while let Some(next) = rest.chars().next() {
        if !is_in_string && let Some(word) = WORDS.into_iter().find(|word| rest.starts_with(word)) {
            quoted.extend(["\"", word, "\""]);
            rest = &rest[word.len()..];
            continue;
        }
        is_in_string ^= next == '"' && !is_escaped;
        is_escaped = next == '\\' && !is_escaped;
        quoted.push(next);
        rest = &rest[next.len_utf8()..];
    }
    quoted.into()
}
