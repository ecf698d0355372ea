//! Finds a fact in a line on stderr: at its start, or as the message of a JSON or logfmt logger.
//!
//! A near miss is an error, because a fact that is skipped cannot fail its test. Lines of source code, which stack
//! traces show, and other mentions of the mark are no near misses.

use serde_json::Deserializer;

use super::line::{self, Fact};
use super::{MARK, MAX_LINE_BYTES};

/// The keys under which structured loggers write their message.
const MESSAGE_KEYS: [&str; 5] = ["msg", "message", "event", "@message", "@m"];
const QUOTES: [char; 3] = ['"', '\'', '`'];

/// Parses a line on stderr. Returns `None` if the line is not meant as a fact.
pub(super) fn of_stderr(line: &[u8]) -> Option<Result<Fact, String>> {
    marks(line).next()?;
    // Invalid bytes are escaped, because replacing them would make different values equal.
    let text = str::from_utf8(line).map_or_else(|_| line.escape_ascii().to_string(), str::to_owned);
    let is_plain = text.starts_with(MARK) && line::first_word(&text).0 == MARK;
    let fact = if is_plain { of_message(&text) } else { of_logger(&text).or_else(|| line::of_event(line))? };
    if line.len() > MAX_LINE_BYTES {
        return Some(Err(format!("the line is longer than {} KiB; report a hash of the value", MAX_LINE_BYTES >> 10)));
    }
    Some(fact)
}

/// Returns whether a line has a second fact, as it does if the first one lacks its newline.
pub(super) fn has_several_facts(line: &str) -> bool {
    candidates(line).nth(1).is_some()
}

/// Returns the positions of the mark, in upper or lower case.
fn marks(line: &[u8]) -> impl Iterator<Item = usize> {
    let is_mark = |word: &[u8]| word.eq_ignore_ascii_case(MARK.as_bytes());
    memchr::memchr_iter(b'@', line).filter(move |at| line.get(*at..at + MARK.len()).is_some_and(is_mark))
}

/// Splits a line before each mark that is followed by a rule, even if the mark is slightly misspelled.
fn candidates(line: &str) -> impl Iterator<Item = (&str, &str)> {
    let has_rule = |rest: &str| line::has_rule(rest[MARK.len()..].trim_start_matches(['s', 'S', ':', ',', '-', '_']));
    marks(line.as_bytes()).map(|at| line.split_at(at)).filter(move |(_, rest)| has_rule(rest))
}

fn of_logger(line: &str) -> Option<Result<Fact, String>> {
    if let Some(start) = marks(line.as_bytes()).find(|at| opens_message(&line[..*at]))
        && !is_logging_code(&line[..start])
    {
        // The common escapes of logfmt are those of JSON.
        let Some(Ok(message)) = Deserializer::from_str(&line[start - 1..]).into_iter::<String>().next() else {
            return candidates(line).next().map(|_| Err("the logger's message is not a valid JSON string".to_owned()));
        };
        if line::first_word(&message).0 == MARK || candidates(&message).next().is_some() {
            return Some(of_message(&message));
        }
    }
    match candidates(line).next()? {
        ("", _) => Some(of_message(line)),
        (before, _) if is_source_code(before) => None,
        _ => Some(Err(format!("`{MARK}` must start the line, or the message of a JSON or logfmt logger"))),
    }
}

fn of_message(message: &str) -> Result<Fact, String> {
    let (MARK, rest) = line::first_word(message) else { return Err(format!("the first word must be `{MARK}`")) };
    if has_several_facts(message) {
        return Err("each fact needs its own line, which ends with a newline".to_owned());
    }
    line::of_words(rest)
}

/// Returns whether a text ends like `"msg": "` or `msg="`.
fn opens_message(before: &str) -> bool {
    let Some(before) = before.strip_suffix('"') else { return false };
    let of_json = before.trim_end().strip_suffix("\":").and_then(|it| it.rsplit('"').next());
    let key = of_json.or_else(|| before.strip_suffix('=')?.rsplit(' ').next());
    key.is_some_and(|key| MESSAGE_KEYS.iter().any(|it| it.eq_ignore_ascii_case(key)))
}

/// Returns whether the text before a mark opens a string literal in a line of source code or in a shell's trace.
fn is_source_code(before: &str) -> bool {
    before.ends_with(QUOTES) && (before.starts_with([' ', '\t']) || before.contains(" | ") || is_expression(before))
}

/// Like [`is_source_code`], for a text that [opens a message](opens_message). Loggers use padding and bars too.
fn is_logging_code(before: &str) -> bool {
    let is_keyword_argument =
        before.starts_with([' ', '\t']) && before.ends_with("=\"") && !before.trim().contains(' ');
    is_keyword_argument || is_expression(before)
}

fn is_expression(before: &str) -> bool {
    let unquoted: String = before.split('"').step_by(2).collect();
    let is_in_call = unquoted.matches('(').count() > unquoted.matches(')').count();
    before.starts_with('+') || is_in_call || [" = ", "<<"].iter().any(|operator| unquoted.contains(operator))
}
