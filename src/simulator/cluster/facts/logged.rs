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
    if !has_mark(line) {
        return None;
    }
    let text = match str::from_utf8(line) {
        Ok(text) => text.to_owned(),
        // Invalid bytes are escaped, because replacing them would make different values equal.
        Err(_) => line.escape_ascii().to_string(),
    };

    let fact = if starts_with_exact_mark(&text) {
        of_message(&text)
    } else {
        // A logger's message is tried first, because its mark would otherwise count as misplaced.
        of_logger(&text).or_else(|| near_miss(&text)).or_else(|| line::of_event(line))?
    };

    // The length is checked last, because only facts have a limit.
    if line.len() > MAX_LINE_BYTES {
        return Some(Err(format!("the line is longer than {} KiB; report a hash of the value", MAX_LINE_BYTES >> 10)));
    }
    Some(fact)
}

/// Returns whether a line has a second fact, as it does if the first one lacks its newline.
pub(super) fn has_several_facts(line: &str) -> bool {
    marks_with_rule(line).nth(1).is_some()
}

fn has_mark(line: &[u8]) -> bool {
    marks(line).next().is_some()
}

/// Returns whether a text starts with the mark as a whole word, correctly spelled and not indented.
fn starts_with_exact_mark(text: &str) -> bool {
    let (first_word, _) = line::first_word(text);
    first_word == MARK && !text.starts_with(char::is_whitespace)
}

/// Returns the positions of the mark, in upper or lower case.
fn marks(line: &[u8]) -> impl Iterator<Item = usize> {
    let is_mark = |word: &[u8]| word.eq_ignore_ascii_case(MARK.as_bytes());
    memchr::memchr_iter(b'@', line).filter(move |&start| line.get(start..start + MARK.len()).is_some_and(is_mark))
}

/// Returns the byte offset of each `@fact` mark that is followed by a rule, such as `agree`. A mark with a stray
/// suffix, such as `@facts:`, also counts.
fn marks_with_rule(line: &str) -> impl Iterator<Item = usize> {
    const STRAY_SUFFIXES: [char; 6] = ['s', 'S', ':', ',', '-', '_'];

    marks(line.as_bytes()).filter(|start| {
        let words = line[start + MARK.len()..].trim_start_matches(STRAY_SUFFIXES);
        line::has_rule(words)
    })
}

fn has_mark_with_rule(line: &str) -> bool {
    marks_with_rule(line).next().is_some()
}

/// Parses a fact that is the message of a JSON or logfmt logger. Returns `None` if the line has no such message.
fn of_logger(line: &str) -> Option<Result<Fact, String>> {
    let Some(message) = leading_string(quoted_message(line)?) else {
        // A broken message matters only if a fact would be lost with it.
        if has_mark_with_rule(line) {
            return Some(Err("the logger's message is not a valid JSON string".to_owned()));
        }
        return None;
    };

    // A message such as `@factory started` only happens to begin like the mark.
    let is_meant_as_fact = starts_with_exact_mark(&message) || has_mark_with_rule(&message);
    if is_meant_as_fact { Some(of_message(&message)) } else { None }
}

/// Finds a logger's message that begins with the mark, and returns the rest of the line from its opening quote.
fn quoted_message(line: &str) -> Option<&str> {
    let before_mark = marks(line.as_bytes()).map(|start| &line[..start]).find(|before| opens_message(before))?;
    // A stack trace may quote the call that logs a fact.
    if is_logging_code(before_mark) {
        return None;
    }
    let opening_quote = before_mark.rfind('"')?;
    Some(&line[opening_quote..])
}

/// Rejects a fact whose mark is misspelled or misplaced. Returns `None` if no rule follows any mark, or if the line is
/// source code.
fn near_miss(line: &str) -> Option<Result<Fact, String>> {
    let start = marks_with_rule(line).next()?;
    match &line[..start] {
        // The mark is in the right place, so the parser explains what is wrong with it.
        "" => Some(of_message(line)),
        before if is_source_code(before) => None,
        _ => Some(Err(format!("`{MARK}` must start the line, or the message of a JSON or logfmt logger"))),
    }
}

/// Decodes the quoted string at the start of a text. The common escapes of logfmt are those of JSON.
fn leading_string(text: &str) -> Option<String> {
    Deserializer::from_str(text).into_iter().next()?.ok()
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

/// Returns whether a text that [opens a message](opens_message) is source code, as in `log(msg="`. Unlike in
/// [`is_source_code`], indentation or a `|` is not enough, because loggers print them too.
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
