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
    // Most lines have no mark, and need not be decoded.
    marks(line).next()?;
    let text = match str::from_utf8(line) {
        Ok(text) => text.to_owned(),
        // Invalid bytes are escaped, because replacing them would make different values equal.
        Err(_) => line.escape_ascii().to_string(),
    };

    let (first_word, _) = line::first_word(&text);
    let is_plain = first_word == MARK && !text.starts_with(char::is_whitespace);
    let fact = if is_plain { of_message(&text) } else { of_logger(&text).or_else(|| line::of_event(line))? };

    // The length is checked last, because only facts have a limit.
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
    memchr::memchr_iter(b'@', line).filter(move |&start| line.get(start..start + MARK.len()).is_some_and(is_mark))
}

/// Returns the positions of the marks that are followed by a rule, even if they are misspelled as in `@facts:`.
fn candidates(line: &str) -> impl Iterator<Item = usize> {
    const STRAY_SUFFIXES: [char; 6] = ['s', 'S', ':', ',', '-', '_'];

    marks(line.as_bytes()).filter(|start| {
        let words = line[start + MARK.len()..].trim_start_matches(STRAY_SUFFIXES);
        line::has_rule(words)
    })
}

fn has_candidate(line: &str) -> bool {
    candidates(line).next().is_some()
}

/// Parses a fact that is the message of a structured logger. A fact elsewhere in the line is an error, unless the line
/// is source code. Returns `None` if the line is not meant as a fact.
fn of_logger(line: &str) -> Option<Result<Fact, String>> {
    if let Some(start) = marks(line.as_bytes()).find(|&start| opens_message(&line[..start]))
        && !is_logging_code(&line[..start])
    {
        let opening_quote = start - 1;
        match leading_string(&line[opening_quote..]) {
            Some(message) if resembles_fact(&message) => return Some(of_message(&message)),
            None if has_candidate(line) => {
                return Some(Err("the logger's message is not a valid JSON string".to_owned()));
            }
            Some(_) | None => {}
        }
    }

    let start = candidates(line).next()?;
    match &line[..start] {
        "" => Some(of_message(line)),
        before if is_source_code(before) => None,
        _ => Some(Err(format!("`{MARK}` must start the line, or the message of a JSON or logfmt logger"))),
    }
}

/// Decodes the quoted string at the start of a text. The common escapes of logfmt are those of JSON.
fn leading_string(text: &str) -> Option<String> {
    Deserializer::from_str(text).into_iter().next()?.ok()
}

fn resembles_fact(message: &str) -> bool {
    let (first_word, _) = line::first_word(message);
    first_word == MARK || has_candidate(message)
}

/// Parses a text that must consist of the mark and one fact.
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
    let key = if let Some(json) = before.trim_end().strip_suffix("\":") {
        json.rsplit('"').next()
    } else if let Some(logfmt) = before.strip_suffix('=') {
        logfmt.rsplit(' ').next()
    } else {
        None
    };
    key.is_some_and(|key| MESSAGE_KEYS.iter().any(|it| it.eq_ignore_ascii_case(key)))
}

/// Returns whether the text before a mark opens a string literal in a line of source code or in a shell's trace.
fn is_source_code(before: &str) -> bool {
    let is_indented = before.starts_with([' ', '\t']);
    let has_gutter = before.contains(" | ");
    before.ends_with(QUOTES) && (is_indented || has_gutter || is_expression(before))
}

/// Like [`is_source_code`], for a text that [opens a message](opens_message). Loggers use padding and bars too.
fn is_logging_code(before: &str) -> bool {
    let is_keyword_argument =
        before.starts_with([' ', '\t']) && before.ends_with("=\"") && !before.trim().contains(' ');
    is_keyword_argument || is_expression(before)
}

/// Returns whether the text before a mark looks like a shell's trace, an open call, an assignment or a C++ stream.
fn is_expression(before: &str) -> bool {
    let is_shell_trace = before.starts_with('+');
    // Every second part lies between quotes.
    let unquoted: String = before.split('"').step_by(2).collect();
    let is_in_call = unquoted.matches('(').count() > unquoted.matches(')').count();
    is_shell_trace || is_in_call || [" = ", "<<"].iter().any(|operator| unquoted.contains(operator))
}
