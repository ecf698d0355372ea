//! Parses and validates the lines that a node prints: the envelope of protocol §1.4, and the errors of §1.7.

use std::borrow::Cow;
use std::fmt::Write as _;

use gossip_gloomers_checker::edn::{Ints, ListCache, Separator};
use gossip_gloomers_checker::json;
use gossip_gloomers_checker::quote::quote;
use serde_json::value::RawValue;

/// The parts of a valid line that the network needs.
#[derive(Debug)]
pub(super) struct Envelope<'a> {
    pub(super) src: Cow<'a, str>,
    pub(super) dest: Cow<'a, str>,
    /// The body, as the text of a JSON object.
    pub(super) body: &'a str,
    /// The long list of integers in the body, if there is one.
    pub(super) array: Option<EmbeddedList>,
    /// Any text that follows the message on the same line, which is ignored.
    pub(super) rest: &'a str,
}

/// A long list of integers in a message body, in parsed form.
#[derive(Debug, Clone, PartialEq)]
pub struct EmbeddedList {
    /// The byte offset of the list in the body.
    at: usize,
    /// The length of the list's text, in bytes.
    length: usize,
    list: Ints,
}

impl EmbeddedList {
    /// Returns the text of this list in the `body` that has it.
    pub(super) fn text<'a>(&self, body: &'a str) -> &'a str {
        &body[self.at..self.at + self.length]
    }

    /// Returns `body` with this list replaced by an empty one.
    pub fn elide(&self, body: &str) -> String {
        with_empty_list(body, self.at, self.length)
    }

    /// Reinserts the list into a body from which it was removed. The result may be truncated after `max_bytes` bytes.
    #[must_use]
    pub fn reinsert(&self, short: &str, max_bytes: usize) -> String {
        // Split between the brackets of the placeholder.
        let (before, after) = short.split_at(self.at + 1);
        let mut text = before.to_owned();
        for (index, element) in self.list.iter().enumerate() {
            if text.len() > max_bytes {
                return text;
            }
            if index > 0 {
                text.push(',');
            }
            write!(text, "{element}").expect("writing to a String cannot fail");
        }
        text + after
    }

    /// Returns the original length of a body from which this list was removed.
    #[must_use]
    pub const fn original_length(&self, short: &str) -> usize {
        short.len() - EMPTY.len() + self.length
    }

    /// Rebuilds a list from the values saved in a stored run: its offset, the length of its text, and its elements.
    #[must_use]
    pub const fn restored(at: usize, length: usize, list: Ints) -> Self {
        Self { at, length, list }
    }

    /// Returns the byte offset of the list in the body.
    #[must_use]
    pub const fn offset(&self) -> usize {
        self.at
    }

    /// Returns the length of the list's text, in bytes.
    #[must_use]
    pub const fn text_length(&self) -> usize {
        self.length
    }

    /// Returns the elements.
    #[must_use]
    pub const fn list(&self) -> &Ints {
        &self.list
    }

    /// Returns the elements if `part`, a slice of the shortened body `text`, is the placeholder for this list.
    pub fn list_at(&self, text: &str, part: &str) -> Option<&Ints> {
        let is_placeholder = part == EMPTY && text.substr_range(part).is_some_and(|range| range.start == self.at);
        if is_placeholder { Some(&self.list) } else { None }
    }
}

/// The placeholder for a list that was removed from a body.
const EMPTY: &str = "[]";

/// Replaces the list of `length` bytes at the offset `at` with an empty one.
fn with_empty_list(text: &str, at: usize, length: usize) -> String {
    [&text[..at], EMPTY, &text[at + length..]].concat()
}

/// The reason why a line is invalid and mutes the node that printed it. Quoted text is shortened and escaped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadLine {
    /// The line is not JSON, for example debug output or a panic message.
    #[error("a line on stdout that is not well-formed JSON ({0}); write log output to stderr instead")]
    NotJson(String),
    /// The line exceeds the length limit and was truncated.
    #[error("a line longer than the limit of {} MiB; send smaller messages", MAX_LINE_BYTES >> 20)]
    TooLong,
    /// The JSON value continues on the next line, for example because it is pretty-printed.
    #[error("an incomplete JSON value; each message must be on a single line, so do not pretty-print it")]
    Unfinished,
    /// The line starts with U+FEFF, which some editors and libraries put at the beginning of a text.
    #[error("a byte order mark (U+FEFF) before its message; write UTF-8 without one")]
    ByteOrderMark,
    /// The line is empty or contains only whitespace.
    #[error("an empty line on stdout; write exactly one newline after each message")]
    Empty,
    /// The JSON value is a scalar or an array.
    #[error("a JSON value on stdout that is not an object")]
    NotAnObject,
    /// `src` or `dest` is absent or not a string.
    #[error("a message whose {0:?} is missing or not a string")]
    NoAddress(&'static str),
    /// The envelope contains a key that the protocol does not allow.
    #[error("a message with the unknown top-level key {0:?}; only src, dest, body and id are allowed")]
    UnknownKey(String),
    /// The optional `id` field is not an integer.
    #[error("a message whose \"id\" is not an integer")]
    IdNotInteger,
    /// The body is not an object.
    #[error("a message whose \"body\" is not an object")]
    BodyNotAnObject,
    /// No participant has the name in `dest`. It may be a typo, or a client that was replaced after a timeout.
    #[error("a message to {0:?}, which does not exist or no longer exists")]
    UnknownDest(String),
    /// The client that sent `init` has left, because it got its reply.
    #[error("{SECOND_INIT_OK}")]
    SecondInitOk,
    /// No participant has the name in `src`.
    #[error("a message from {0:?}, which does not exist or no longer exists")]
    UnknownSrc(String),
    /// A client program gave another name than its own as `src`.
    #[error("a message whose \"src\" is not its own name")]
    ForeignSrc,
}

/// Describes a second reply to `init`, in words that can follow "printed".
pub(crate) const SECOND_INIT_OK: &str =
    "a second init_ok (it answered init twice; Maelstrom's Go library sends init_ok itself, after the init handler)";

impl BadLine {
    /// Returns the reason for a line that the JSON parser has rejected with `error`.
    pub fn of_text(line: &str, error: &serde_json::Error) -> Self {
        match parse(line) {
            Err(reason @ (Self::Empty | Self::ByteOrderMark)) => reason,
            Ok(_) | Err(_) => not_json(error),
        }
    }
}

/// Like [`parse`], but if the line contains a long list of integers, parses only the part of the list that is new.
pub(super) fn parse_with<'a>(line: &'a str, lists: &mut ListCache) -> Result<Envelope<'a>, BadLine> {
    match parse_around_list(line, lists) {
        Some(envelope) => Ok(envelope),
        None => parse(line),
    }
}

/// Parses a line's first list through the cache, and the rest as JSON with `[]` in the list's place. Returns `None`
/// unless the line is exactly one valid message and the list is a field of its body.
fn parse_around_list<'a>(line: &'a str, lists: &mut ListCache) -> Option<Envelope<'a>> {
    let list_start = memchr::memchr(b'[', line.as_bytes())?;
    let (list, length) = lists.read(&line[list_start..], Separator::Comma)?;
    let short_line = with_empty_list(line, list_start, length);
    let Envelope { src, dest, body: short_body, rest, .. } = parse(&short_line).ok()?;

    // The two lines are equal up to the list, so a body that contains it starts at the same offset in both.
    let body_range = short_line.substr_range(short_body)?;
    if !rest.is_empty() || !body_range.contains(&list_start) {
        return None;
    }

    // The brackets may also have stood in a string or in a nested object.
    let array = EmbeddedList { at: list_start - body_range.start, length, list };
    let members = json::members(short_body).ok()?;
    let is_field = members.iter().any(|(_, value)| array.list_at(short_body, value.get()).is_some());
    if !is_field {
        return None;
    }

    Some(Envelope {
        src: Cow::Owned(src.into_owned()),
        dest: Cow::Owned(dest.into_owned()),
        body: &line[body_range.start..body_range.start + array.original_length(short_body)],
        array: Some(array),
        rest: "",
    })
}

/// Parses one line of a node's stdout, given without its newline.
pub(super) fn parse(line: &str) -> Result<Envelope<'_>, BadLine> {
    let line = line.trim_matches(BLANK);
    if line.is_empty() {
        return Err(BadLine::Empty);
    }
    if line.len() > MAX_LINE_BYTES {
        return Err(BadLine::TooLong);
    }
    if line.starts_with('\u{feff}') {
        return Err(BadLine::ByteOrderMark);
    }
    if !line.starts_with('{') {
        // The line is no message. It is parsed only to tell malformed JSON from a value of another type.
        let mut values = serde_json::Deserializer::from_str(line).into_iter::<&RawValue>();
        return Err(match values.next() {
            Some(Err(error)) => not_json(&error),
            Some(Ok(_)) | None => BadLine::NotAnObject,
        });
    }
    parse_object(line)
}

/// Parses the envelope on a line that begins with a JSON object. A missing or null body counts as an empty one.
fn parse_object(line: &str) -> Result<Envelope<'_>, BadLine> {
    let (members, rest) = json::members_and_rest(line).map_err(|error| not_json(&error))?;
    let mut src = None;
    let mut dest = None;
    let mut body = "{}";
    for (key, value) in &members {
        match key.as_ref() {
            "src" => src = string(value),
            "dest" => dest = string(value),
            "body" if value.get() == "null" => body = "{}",
            "body" if value.get().starts_with('{') => body = value.get(),
            "body" => return Err(BadLine::BodyNotAnObject),
            "id" if json::is_integer(value.get()) => {}
            "id" => return Err(BadLine::IdNotInteger),
            unknown => return Err(BadLine::UnknownKey(quote(unknown))),
        }
    }

    let src = src.ok_or(BadLine::NoAddress("src"))?;
    let dest = dest.ok_or(BadLine::NoAddress("dest"))?;
    Ok(Envelope { src, dest, body, array: None, rest: rest.trim_matches(BLANK) })
}

/// Characters that may surround a message.
const BLANK: [char; 2] = [' ', '\t'];

fn not_json(error: &serde_json::Error) -> BadLine {
    if error.is_eof() { BadLine::Unfinished } else { BadLine::NotJson(quote(&error.to_string())) }
}

/// Returns the contents of a JSON string, which are copied only if they have an escape sequence.
pub(super) fn string(value: &RawValue) -> Option<Cow<'_, str>> {
    let text = value.get();
    let inner = text.strip_circumfix('"', '"')?;
    if inner.contains('\\') { serde_json::from_str(text).ok().map(Cow::Owned) } else { Some(Cow::Borrowed(inner)) }
}

/// The maximum length of a line in bytes, so that a node that prints endlessly cannot exhaust our memory. No reply in a
/// realistic test comes close to this.
pub const MAX_LINE_BYTES: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn fault(line: &str) -> BadLine {
        match parse(line) {
            Ok(envelope) => panic!("accepted {envelope:?}"),
            Err(fault) => fault,
        }
    }

    #[test]
    fn a_plain_message_passes_with_or_without_id_and_body() {
        for line in [
            r#"{"src":"n1","dest":"n2","body":{"type":"x"}}"#,
            r#"{"id":7,"src":"n1","dest":"n2"}"#,
            r#" {"dest":"n2","body":null,"src":"n1"}"#,
        ] {
            let envelope = parse(line).expect("valid");
            assert_eq!((&*envelope.src, &*envelope.dest), ("n1", "n2"));
        }
    }

    #[test]
    fn escaped_names_are_decoded() {
        assert_eq!(parse(r#"{"src":"\u006e1","dest":"a\"b"}"#).expect("valid").dest, "a\"b");
    }

    #[test]
    fn text_after_the_first_value_is_returned_separately() {
        for (rest, expected) in
            [(r#" {"src":"#, r#"{"src":"#), (r#"{"src":"c"}"#, r#"{"src":"c"}"#), (" and\t", "and"), ("\t ", "")]
        {
            let line = format!(r#"{{"src":"a","dest":"b"}}{rest}"#);
            let envelope = parse(&line).expect("valid");
            assert_eq!((&*envelope.src, envelope.rest), ("a", expected));
        }
    }

    #[test]
    fn the_last_value_of_a_duplicate_key_wins() {
        let line = r#"{"src":7,"body":5,"dest":"x","src":"a","dest":"b","body":{"type":"y"}}"#;
        let envelope = parse(line).expect("valid");
        assert_eq!((&*envelope.src, &*envelope.dest, envelope.body), ("a", "b", r#"{"type":"y"}"#));
    }

    #[test]
    fn each_invalid_line_is_rejected_with_the_right_reason() {
        assert_matches!(fault("thread main panicked"), BadLine::NotJson(_));
        for line in [r#"{"src":"n1","#, "{", "[1,", "\"a"] {
            assert_eq!(fault(line), BadLine::Unfinished, "{line}");
        }
        assert_eq!(fault("\u{feff}{}"), BadLine::ByteOrderMark);
        assert_eq!(fault(""), BadLine::Empty);
        assert_eq!(fault("42"), BadLine::NotAnObject);
        assert_eq!(fault(r#"["n1"]"#), BadLine::NotAnObject);
        assert_eq!(fault(r#"{"dest":"n2"}"#), BadLine::NoAddress("src"));
        assert_eq!(fault(r#"{"src":"n1"}"#), BadLine::NoAddress("dest"));
        assert_eq!(fault(r#"{"src":1,"dest":"n2"}"#), BadLine::NoAddress("src"));
        assert_eq!(fault(r#"{"src":"n1","dest":"n2","to":1}"#), BadLine::UnknownKey("to".into()));
        assert_eq!(fault(r#"{"src":"n1","dest":"n2","id":1.0}"#), BadLine::IdNotInteger);
        assert_eq!(fault(r#"{"src":"n1","dest":"n2","id":"1"}"#), BadLine::IdNotInteger);
        assert_eq!(fault(r#"{"src":"n1","dest":"n2","body":"x"}"#), BadLine::BodyNotAnObject);
        assert_eq!(fault(r#"{"src":"n1","dest":"n2","body":5}"#), BadLine::BodyNotAnObject);
    }

    #[test]
    fn errors_quote_only_a_short_part_of_the_line() {
        let long = "k".repeat(1 << 20);
        for line in [format!(r#"{{"src":"n1","dest":"n2","{long}":1}}"#), format!("{long}\u{1b}")] {
            assert!(fault(&line).to_string().len() < 2_000);
        }
    }
}
