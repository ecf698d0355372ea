//! Parses EDN and JSON into values. JSON is nearly a subset of EDN: only `null` and the colon after a key differ.
//!
//! The parser makes one pass without backtracking. It stores a vector as [`Value::Ints`] until it meets an element that
//! is not an integer, so the long reads of the broadcast workload never need one `Value` per element.

use smallvec::SmallVec;
use thiserror::Error;

use super::{Ints, ListCache, Separator, Value, keyword_name};

/// The maximum nesting depth of collections, tags and discarded forms. Jepsen's exceptions reach a depth of about ten,
/// and this limit is far too low to exhaust the stack.
pub const MAX_DEPTH: usize = 128;

/// The initial capacity for the elements of open collections, which is enough for a typical history entry.
const STACK_CAPACITY: usize = 16;

/// The initial capacity of an outermost map, which is enough for the fields of a typical history entry.
const OUTER_MAP_CAPACITY: usize = 8;

/// A syntax error and its position.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("line {line}, column {column}: {problem}")]
pub struct ReadError {
    /// The line, counted from 1.
    pub line: usize,
    /// The character within the line, counted from 1.
    pub column: usize,
    /// A description of the error.
    pub problem: Box<str>,
}

/// Parses a text that consists of exactly one value.
pub fn read(text: &str) -> Result<Value, ReadError> {
    let mut reader = Reader::new(text);
    let value = reader.next_value()?.ok_or_else(|| reader.error(reader.at, "expected a value, found nothing"))?;
    reader.skip_blank(0)?;
    if reader.at < text.len() {
        return Err(reader.error(reader.at, "expected one value, found more"));
    }
    Ok(value)
}

/// Reads the values of a text one by one.
#[derive(Debug)]
pub struct Reader<'a> {
    text: &'a str,
    at: usize,
    lists: ListCache,
    /// The elements of the open vectors, lists and sets, innermost last. A collection is moved from here into an
    /// allocation of its exact size, because a history keeps millions of short vectors.
    stack: Vec<Value>,
}

impl<'a> Reader<'a> {
    /// Creates a reader at the start of `text`.
    pub fn new(text: &'a str) -> Self {
        Self::from(text, 0, ListCache::default())
    }

    /// Creates a reader at byte `at` of `text`. Integer lists share their prefixes with the cached `lists`.
    pub const fn from(text: &'a str, at: usize, lists: ListCache) -> Self {
        Self { text, at, lists, stack: Vec::new() }
    }

    /// Returns the cache of integer lists, for use by another reader.
    pub fn into_lists(self) -> ListCache {
        self.lists
    }

    /// Parses the next value. Returns `None` at the end of the text.
    pub fn next_value(&mut self) -> Result<Option<Value>, ReadError> {
        self.skip_blank(0)?;
        if self.peek().is_none() { Ok(None) } else { self.value(0).map(Some) }
    }

    /// Peeks at the first byte of the next value, or at a closing bracket. Returns `None` at the end of the text.
    pub fn next_byte(&mut self) -> Result<Option<u8>, ReadError> {
        self.skip_blank(0)?;
        Ok(self.peek())
    }

    /// Skips a bracket, so that the elements of a collection can be read one by one.
    pub const fn skip_bracket(&mut self) {
        self.at += 1;
    }

    /// Consumes and returns the rest of the line.
    pub fn rest_of_line(&mut self) -> &'a str {
        let rest = &self.text[self.at..];
        let line = &rest[..rest.find('\n').unwrap_or(rest.len())];
        self.at += line.len();
        line
    }

    /// Returns the offset of the next byte.
    pub const fn at(&self) -> usize {
        self.at
    }

    /// Returns the line of the byte at this offset, counted from 1.
    pub fn line_of(&self, at: usize) -> usize {
        self.error(at, "").line
    }

    #[cold]
    fn error(&self, at: usize, problem: impl Into<Box<str>>) -> ReadError {
        let mut end = at.min(self.text.len());
        while !self.text.is_char_boundary(end) {
            end -= 1;
        }
        let before = &self.text[..end];
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        let line = before.bytes().filter(|byte| *byte == b'\n').count() + 1;
        ReadError { line, column: before[line_start..].chars().count() + 1, problem: problem.into() }
    }

    #[inline]
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn eat(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.at += usize::from(found);
        found
    }

    /// Skips whitespace, commas, comments and discarded forms.
    #[inline]
    fn skip_blank(&mut self, depth: usize) -> Result<(), ReadError> {
        if self.skip_spaces().is_some_and(|next| !may_be_blank(next)) { Ok(()) } else { self.skip_any_blank(depth) }
    }

    /// Skips spaces and commas, and returns the next byte.
    #[expect(clippy::inline_always, reason = "runs for every element, and optimizing for size would not inline it")]
    #[inline(always)]
    fn skip_spaces(&mut self) -> Option<u8> {
        loop {
            match self.peek() {
                Some(b' ' | b',') => self.at += 1,
                next => return next,
            }
        }
    }

    /// The general case of [`Self::skip_blank`].
    #[inline(never)]
    fn skip_any_blank(&mut self, depth: usize) -> Result<(), ReadError> {
        loop {
            match self.peek() {
                Some(b' ' | b'\t' | b'\n' | b'\r' | 0x0c | b',') => self.at += 1,
                Some(b';') => {
                    let rest = &self.text[self.at..];
                    self.at += rest.find('\n').unwrap_or(rest.len());
                }
                Some(b'#') if self.text.as_bytes().get(self.at + 1) == Some(&b'_') => {
                    self.at += 2;
                    self.nested(depth)?;
                }
                _ => return Ok(()),
            }
        }
    }

    /// Skips whitespace and parses a required value, one nesting level deeper.
    fn nested(&mut self, depth: usize) -> Result<Value, ReadError> {
        if depth >= MAX_DEPTH {
            return Err(self.error(self.at, format!("nested deeper than {MAX_DEPTH} levels")));
        }
        self.skip_blank(depth + 1)?;
        self.value(depth + 1)
    }

    /// Parses the next element of the collection that began at `start`. If the collection ends instead, consumes its
    /// closing bracket and returns `None`.
    fn element(&mut self, depth: usize, start: usize, close: u8) -> Result<Option<Value>, ReadError> {
        match self.skip_spaces() {
            Some(next) if next == close => {
                self.at += 1;
                Ok(None)
            }
            Some(next) if depth < MAX_DEPTH && !may_be_blank(next) => self.value(depth + 1).map(Some),
            _ if self.closed(depth, start, close)? => Ok(None),
            _ => self.nested(depth).map(Some),
        }
    }

    /// Parses the value that starts at the next byte. Integers and keywords are handled here because they make up most
    /// of a history.
    fn value(&mut self, depth: usize) -> Result<Value, ReadError> {
        match self.peek() {
            Some(b'[') => return self.vector(depth),
            Some(b'0'..=b'9') => {
                if let Some(int) = self.plain_int() {
                    return Ok(Value::Int(int));
                }
            }
            Some(b':') if self.text.as_bytes().get(self.at + 1).is_some_and(u8::is_ascii_alphabetic) => {
                self.at += 1;
                return Ok(Value::Keyword(keyword_name(self.token())));
            }
            _ => {}
        }
        self.other_value(depth)
    }

    #[inline(never)]
    fn other_value(&mut self, depth: usize) -> Result<Value, ReadError> {
        let start = self.at;
        match self.peek() {
            None => Err(self.error(start, "expected a value, found the end of the input")),
            Some(b'"') => self.string().map(Value::Str),
            Some(b'(') => self.sequence(depth, b')').map(Value::List),
            Some(b'{') => self.map(depth),
            Some(b'#') => self.dispatch(depth),
            Some(b'\\') => self.character(),
            Some(b')' | b']' | b'}') => Err(self.error(start, "unmatched closing bracket")),
            Some(_) => {
                let token = self.token();
                if token.is_empty() {
                    let found = self.text[start..].chars().next().unwrap_or_default();
                    return Err(self.error(start, format!("unexpected {found:?}")));
                }
                self.atom(start, token)
            }
        }
    }

    /// Consumes the characters up to the next delimiter.
    fn token(&mut self) -> &'a str {
        let (bytes, start, mut end) = (self.text.as_bytes(), self.at, self.at);
        while end < bytes.len() && !IS_DELIMITER[usize::from(bytes[end])] {
            end += 1;
        }
        self.at = end;
        &self.text[start..end]
    }

    fn atom(&self, start: usize, token: &str) -> Result<Value, ReadError> {
        if token == "nil" {
            return Ok(Value::Nil);
        }
        if let Some(name) = token.strip_prefix(':') {
            let name = name.trim_start_matches(':');
            if name.is_empty() {
                return Err(self.error(start, "a keyword without a name"));
            }
            return Ok(Value::Keyword(keyword_name(name)));
        }
        let digits = token.strip_prefix(['+', '-']).unwrap_or(token);
        if digits.starts_with(|first: char| first.is_ascii_digit()) {
            return Ok(number(token, digits));
        }
        Ok(match token {
            "null" => Value::Nil,
            "true" => Value::Bool(true),
            "false" => Value::Bool(false),
            _ => Value::Symbol(token.into()),
        })
    }

    fn string(&mut self) -> Result<Box<str>, ReadError> {
        let start = self.at;
        self.at += 1;
        let mut text = String::new();
        loop {
            let rest = &self.text[self.at..];
            let Some(plain) = rest.find(['"', '\\']) else {
                return Err(self.error(start, "unterminated string"));
            };
            text.push_str(&rest[..plain]);
            self.at += plain + 1;
            if rest.as_bytes()[plain] == b'"' {
                return Ok(text.into());
            }
            text.push(self.escape()?);
        }
    }

    /// Parses an escape sequence whose backslash has already been consumed.
    fn escape(&mut self) -> Result<char, ReadError> {
        let start = self.at - 1;
        let letter = self.peek();
        self.at += 1;
        Ok(match letter {
            Some(b'n') => '\n',
            Some(b't') => '\t',
            Some(b'r') => '\r',
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'"') => '"',
            Some(b'\\') => '\\',
            Some(b'/') => '/',
            Some(b'u') => {
                let unit = self.code_unit(start)?;
                if let Some(plain) = char::from_u32(unit) {
                    return Ok(plain);
                }
                let low = if self.eat(b'\\') && self.eat(b'u') { self.code_unit(start)? } else { 0 };
                let pair = u16::try_from(unit).ok().zip(u16::try_from(low).ok());
                pair.and_then(|(high, low)| char::decode_utf16([high, low]).next())
                    .and_then(Result::ok)
                    .ok_or_else(|| self.error(start, "unpaired surrogate"))?
            }
            _ => return Err(self.error(start, "unknown escape sequence")),
        })
    }

    fn code_unit(&mut self, start: usize) -> Result<u32, ReadError> {
        let digits = self.text.get(self.at..self.at + 4).filter(|hex| hex.bytes().all(|b| b.is_ascii_hexdigit()));
        let unit = digits.and_then(|hex| u32::from_str_radix(hex, 16).ok());
        self.at += 4;
        unit.ok_or_else(|| self.error(start, "\\u needs four hexadecimal digits"))
    }

    fn character(&mut self) -> Result<Value, ReadError> {
        let start = self.at;
        self.at += 1;
        let Some(first) = self.text[self.at..].chars().next() else {
            return Err(self.error(start, "a backslash without a character"));
        };
        self.at += first.len_utf8();
        if !is_delimiter(first) {
            self.token();
        }
        Ok(Value::Symbol(self.text[start..self.at].into()))
    }

    /// Parses a form that starts with `#`, other than a discarded form.
    fn dispatch(&mut self, depth: usize) -> Result<Value, ReadError> {
        let start = self.at;
        self.at += 1;
        match self.peek() {
            Some(b'{') => self.sequence(depth, b'}').map(Value::Set),
            Some(b'"') => {
                self.string()?;
                Ok(Value::Symbol(self.text[start..self.at].into()))
            }
            Some(b'#') => {
                self.at += 1;
                match self.token() {
                    "Inf" => Ok(Value::Float(f64::INFINITY)),
                    "-Inf" => Ok(Value::Float(f64::NEG_INFINITY)),
                    "NaN" => Ok(Value::Float(f64::NAN)),
                    _ => Err(self.error(start, "expected Inf, -Inf or NaN after ##")),
                }
            }
            Some(b'\'') => {
                self.token();
                Ok(Value::Symbol(self.text[start..self.at].into()))
            }
            _ => {
                let tag = self.token();
                if tag.is_empty() {
                    return Err(self.error(start, "a tag without a name"));
                }
                Ok(Value::Tagged(tag.into(), Box::new(self.nested(depth)?)))
            }
        }
    }

    /// Consumes the closing bracket and returns true if the collection that began at `start` ends here.
    fn closed(&mut self, depth: usize, start: usize, close: u8) -> Result<bool, ReadError> {
        self.skip_blank(depth + 1)?;
        if self.peek().is_none() {
            return Err(self.error(start, "unterminated collection"));
        }
        Ok(self.eat(close))
    }

    fn sequence(&mut self, depth: usize, close: u8) -> Result<Vec<Value>, ReadError> {
        let start = self.at;
        self.at += 1;
        self.finish_sequence(depth, start, close, self.stack.len())
    }

    /// Parses the remaining elements of a collection whose earlier elements are on the stack from index `first` on.
    fn finish_sequence(
        &mut self,
        depth: usize,
        start: usize,
        close: u8,
        first: usize,
    ) -> Result<Vec<Value>, ReadError> {
        while let Some(value) = self.element(depth, start, close)? {
            self.stack.push(value);
        }
        // A long outermost collection takes the stack's memory instead of being copied.
        Ok(if first == 0 && self.stack.len() > STACK_CAPACITY {
            std::mem::take(&mut self.stack).into_boxed_slice().into_vec()
        } else {
            self.stack.split_off(first)
        })
    }

    fn vector(&mut self, depth: usize) -> Result<Value, ReadError> {
        let start = self.at;
        self.at += 1;
        if self.stack.capacity() == 0 {
            self.stack.reserve(STACK_CAPACITY);
        }
        let first = self.stack.len();
        // A vector that starts like a transaction or one of its steps cannot consist of integers.
        if !matches!(self.peek(), Some(b'[' | b':'))
            && let Some(ints) = self.ints(depth, start)?
        {
            return Ok(Value::Ints(ints));
        }
        self.finish_sequence(depth, start, b']', first).map(Value::Vector)
    }

    /// Parses the vector that began at `start` if it contains only integers. Otherwise, pushes its elements up to the
    /// first other value onto the stack and returns `None`.
    #[inline(never)]
    fn ints(&mut self, depth: usize, start: usize) -> Result<Option<Ints>, ReadError> {
        let long = [Separator::Space, Separator::Comma].iter().find_map(|by| self.lists.read(&self.text[start..], *by));
        if let Some((list, length)) = long {
            self.at = start + length;
            return Ok(Some(list));
        }
        let mut ints = SmallVec::<[i64; 32]>::new();
        loop {
            while let Some(int) = self.plain_int() {
                ints.push(int);
            }
            let Some(value) = self.element(depth, start, b']')? else { return Ok(Some(Ints::from_slice(&ints))) };
            let Value::Int(int) = value else {
                self.stack.extend(ints.iter().copied().map(Value::Int).chain([value]));
                return Ok(None);
            };
            ints.push(int);
        }
    }

    /// Parses a short integer, which may follow a space, without creating a token. A broadcast history consists almost
    /// entirely of such integers.
    fn plain_int(&mut self) -> Option<i64> {
        const MAX_DIGITS: usize = 18; // always fits in an i64
        let bytes = self.text.as_bytes();
        let start = self.at + usize::from(self.peek() == Some(b' '));
        let (mut end, mut number) = (start, 0);
        while end - start < MAX_DIGITS
            && let Some(digit @ b'0'..=b'9') = bytes.get(end)
        {
            (end, number) = (end + 1, number * 10 + i64::from(digit - b'0'));
        }
        if end == start || !IS_DELIMITER[usize::from(*bytes.get(end)?)] {
            return None;
        }
        self.at = end;
        Some(number)
    }

    fn map(&mut self, depth: usize) -> Result<Value, ReadError> {
        let start = self.at;
        self.at += 1;
        let mut entries = Vec::with_capacity(if depth == 0 { OUTER_MAP_CAPACITY } else { 1 });
        while let Some(key) = self.element(depth, start, b'}')? {
            if matches!(key, Value::Str(_)) {
                self.skip_colon();
            }
            self.skip_blank(depth + 1)?;
            if self.peek() == Some(b'}') {
                return Err(self.error(self.at, "a key without a value"));
            }
            entries.push((key, self.value(depth + 1)?));
        }
        Ok(Value::Map(entries))
    }

    /// Skips JSON's colon in `"key":value` or `"key" : value`. In `"key" :value`, the colon starts a keyword instead.
    fn skip_colon(&mut self) {
        let rest = &self.text[self.at..];
        let after = rest.trim_start().strip_prefix(':');
        if let Some(after) = after.filter(|after| rest.starts_with(':') || after.starts_with(char::is_whitespace)) {
            self.at = self.text.len() - after.len();
        }
    }
}

/// Returns whether a byte may start whitespace, a comment or a discarded form. Spaces and commas do not count.
#[inline]
const fn may_be_blank(byte: u8) -> bool {
    matches!(byte, ..b' ' | b';' | b'#')
}

/// [`is_delimiter`] for each byte. All delimiters are ASCII, so no byte of a longer character is a delimiter.
static IS_DELIMITER: [bool; 256] = {
    let (mut table, mut byte) = ([false; 256], 0_u8);
    while byte.is_ascii() {
        table[byte as usize] = is_delimiter(byte as char);
        byte += 1;
    }
    table
};

/// Returns whether a character ends a symbol, a keyword or a number.
const fn is_delimiter(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | '\r' | '\u{c}' | ',' | ';' | '"' | '(' | ')' | '[' | ']' | '{' | '}' | '\\')
}

fn number(token: &str, digits: &str) -> Value {
    if let Ok(int) = token.parse() {
        return Value::Int(int);
    }
    let whole = token.strip_suffix('N').unwrap_or(token);
    if whole.trim_start_matches(['+', '-']).bytes().all(|byte| byte.is_ascii_digit()) {
        let whole = whole.strip_prefix('+').unwrap_or(whole);
        return whole.parse().map_or_else(|_| Value::Big(whole.into()), Value::Int);
    }
    let decimal = digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'.' | b'e' | b'E' | b'+' | b'-'));
    let float = if decimal { token.parse().ok() } else { None };
    float.map_or_else(|| Value::Symbol(token.into()), Value::Float)
}

#[cfg(test)]
mod tests;
