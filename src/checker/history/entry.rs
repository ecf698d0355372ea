//! Parses one history entry from an EDN map, a JSON object or a line of `history.txt`.

use super::{Op, OpKind, Process};
use crate::edn::{self, Reader, Value};

/// The time of an entry that has no `:time`, as in Jepsen.
pub const NO_TIME: i64 = -1;

const DUPLICATE_KEY: &str = "has a duplicate key";
const NOT_AN_ENTRY: &str = "is neither a map, such as {:type :invoke, :f :read}, nor a line of history.txt";

/// A parsed entry. Its index and process are kept separately, because resolving them needs the earlier entries.
pub(super) struct ParsedEntry {
    /// The `:index` field, if present.
    pub(super) index: Option<u64>,
    /// The `:process` field, if present.
    pub(super) process: Option<Value>,
    /// Whether the entry has a `:value` field.
    pub(super) has_value: bool,
    /// Whether the entry has a `:time` that is neither an integer nor nil.
    pub(super) has_unread_time: bool,
    /// The remaining fields.
    pub(super) op: Op,
}

impl ParsedEntry {
    /// Parses an entry from a map.
    pub(super) fn new(map: Value) -> Result<Self, &'static str> {
        let mut fields = EntryFields::default();
        for (key, value) in map_entries(map)? {
            fields.set(key, value)?;
        }
        let EntryFields { index, time, kind, process, f, value, error, extra } = fields;

        let kind = kind.ok_or("has no :type")?;
        let has_value = value.is_some();
        let value = value.unwrap_or_default();
        let f = function_name(f.as_ref(), &value)?;
        let has_unread_time = !matches!(time, None | Some(Value::Nil | Value::Int(_)));

        let op = Op {
            // The index and the process are placeholders, which the caller replaces.
            index: 0,
            process: Process::Nemesis,
            time: time.as_ref().and_then(Value::as_int).unwrap_or(NO_TIME),
            kind,
            f: edn::keyword_name(f),
            value: restore_keywords(f, kind, value),
            error,
            extra,
        };
        Ok(Self { index, process, has_value, has_unread_time, op })
    }
}

/// The fields of an entry that have been read so far.
#[derive(Default)]
struct EntryFields {
    index: Option<u64>,
    time: Option<Value>,
    kind: Option<OpKind>,
    process: Option<Value>,
    f: Option<Value>,
    value: Option<Value>,
    error: Option<Value>,
    extra: Vec<(Value, Value)>,
}

impl EntryFields {
    /// Stores a field. Fails if its key is a duplicate, or if it is an invalid index or type.
    #[inline]
    fn set(&mut self, key: Value, value: Value) -> Result<(), &'static str> {
        match name(&key) {
            Some("index") => {
                let index = natural(&value).ok_or("has a negative or non-integer :index")?;
                set_once(&mut self.index, index)
            }
            Some("type") => {
                let kind = kind_of(&value).ok_or("has a :type other than :invoke, :ok, :fail and :info")?;
                set_once(&mut self.kind, kind)
            }
            Some("time") => set_once(&mut self.time, value),
            Some("process") => set_once(&mut self.process, value),
            Some("f") => set_once(&mut self.f, value),
            Some("value") => set_once(&mut self.value, value),
            Some("error") => set_once(&mut self.error, value),
            _ => {
                let key = with_keyword(key);
                if self.extra.iter().any(|(known, _)| *known == key) {
                    return Err(DUPLICATE_KEY);
                }
                self.extra.push((key, value));
                Ok(())
            }
        }
    }
}

/// Returns the entries of a map, which may be tagged as a Jepsen operation.
fn map_entries(mut value: Value) -> Result<Vec<(Value, Value)>, &'static str> {
    if let Value::Tagged(tag, inner) = value {
        if &*tag != "jepsen.history.Op" {
            return Err("has a tag other than #jepsen.history.Op");
        }
        value = *inner;
    }
    if let Value::Map(entries) = value { Ok(entries) } else { Err("is not a map") }
}

/// Returns the name of an entry's function, given its `:f` and its `:value`.
fn function_name<'a>(f: Option<&'a Value>, value: &Value) -> Result<&'a str, &'static str> {
    if let Some(f) = f
        && !f.is_nil()
    {
        return name(f).ok_or("has an :f that is neither a keyword nor a string");
    }
    // Histories for Elle often omit `:f`, because a transaction is recognizable by its micro-operations.
    let is_transaction = value.items().is_some_and(|mut steps| steps.all(|step| step.items().is_some()));
    if is_transaction { Ok("txn") } else { Err("has no :f") }
}

/// The result of [`parse_op`].
#[derive(Debug)]
pub struct ParsedOp {
    /// The operation, whose index and process are placeholders.
    pub op: Op,
    /// Whether the entry has a `:value` field. A missing value is stored as nil.
    pub has_value: bool,
}

/// Parses an entry that has no index, time or process yet.
pub fn parse_op(entry: Value) -> Result<ParsedOp, &'static str> {
    let ParsedEntry { op, has_value, .. } = ParsedEntry::new(entry)?;
    Ok(ParsedOp { op, has_value })
}

/// Converts a line of `history.txt` to a map. The line has a process, a type, a function, a value and an optional
/// error. A log prefix before the process is skipped.
pub(super) fn from_txt_line(line: &str) -> Result<Value, &'static str> {
    if line.starts_with('\u{feff}') {
        return Err(
            "begins with a byte order mark; if files were concatenated, remove the mark or check them separately",
        );
    }

    let mut reader = Reader::new(line);
    let (process, kind) = process_and_kind(&mut reader)?;
    let f = next_column(&mut reader)?;
    let value = next_column(&mut reader)?;

    let fields = [("process", process), ("type", Value::keyword(kind.name())), ("f", f), ("value", value)];
    match error_column(reader.rest_of_line(), kind)? {
        Some(error) => Ok(Value::record(fields.into_iter().chain([("error", error)]))),
        None => Ok(Value::record(fields)),
    }
}

/// Reads columns up to the first valid type, and so skips any log prefix. Returns the column before the type, which is
/// the process, and the type.
fn process_and_kind(reader: &mut Reader<'_>) -> Result<(Value, OpKind), &'static str> {
    let mut previous = next_column(reader)?;
    loop {
        let column = next_column(reader)?;
        if let Some(kind) = kind_of(&column) {
            return Ok((previous, kind));
        }
        previous = column;
    }
}

fn next_column(reader: &mut Reader<'_>) -> Result<Value, &'static str> {
    match reader.next_value() {
        Ok(Some(value)) => Ok(value),
        Ok(None) | Err(_) => Err(NOT_AN_ENTRY),
    }
}

/// Parses the optional error, in EDN or plain text, that follows the value in a line of `history.txt`. Rejects text
/// that may hold more operations, as it does if a newline is missing or was not recognized.
fn error_column(after_value: &str, kind: OpKind) -> Result<Option<Value>, &'static str> {
    let text = after_value.trim();
    let is_comment = text.starts_with(';');
    if text.is_empty() || is_comment {
        return Ok(None);
    }

    if kind == OpKind::Invoke {
        return Err("is an invocation with more text after its value");
    }
    // Some tests turn a failure into an `:ok`, and keep its error in a column of its own.
    if kind == OpKind::Ok && !after_value.starts_with('\t') {
        return Err("is an :ok with more text after its value");
    }

    match edn::read(text) {
        Ok(error) => Ok(Some(error)),
        Err(_) if has_operation(text) => Err("is followed by another operation on the same line"),
        Err(_) => Ok(Some(Value::str(text))),
    }
}

/// Returns whether the text contains the start of a `history.txt` line: a process ID, a type and a function.
fn has_operation(text: &str) -> bool {
    let words: Vec<_> = text.split_whitespace().collect();
    words.array_windows().any(|&[process, kind, f]| {
        matches!(kind, ":invoke" | ":ok" | ":fail" | ":info") && process.parse::<u64>().is_ok() && f.starts_with(':')
    })
}

/// Stores a field's value, or fails if the entry has already set that field.
fn set_once<T>(place: &mut Option<T>, value: T) -> Result<(), &'static str> {
    if place.replace(value).is_some() { Err(DUPLICATE_KEY) } else { Ok(()) }
}

/// Returns the text of a keyword or a string.
pub fn name(value: &Value) -> Option<&str> {
    value.as_keyword().or_else(|| value.as_str())
}

pub(super) fn natural(value: &Value) -> Option<u64> {
    value.as_int().and_then(|number| u64::try_from(number).ok())
}

fn kind_of(value: &Value) -> Option<OpKind> {
    [OpKind::Invoke, OpKind::Ok, OpKind::Fail, OpKind::Info].into_iter().find(|kind| name(value) == Some(kind.name()))
}

/// Converts a string to a keyword. JSON has no keywords, so they are written as strings.
fn with_keyword(value: Value) -> Value {
    if let Value::Str(text) = value { Value::Keyword(edn::keyword_name(&text)) } else { value }
}

/// Restores the keywords that Jepsen uses within values: the names of micro-operations, and the field names in an echo
/// reply.
fn restore_keywords(f: &str, kind: OpKind, value: Value) -> Value {
    match (f, value) {
        ("echo", Value::Map(body)) if kind == OpKind::Ok => {
            Value::Map(body.into_iter().map(|(key, value)| (with_keyword(key), value)).collect())
        }
        ("txn" | "send" | "poll", Value::Vector(mut steps)) => {
            steps.iter_mut().for_each(restore_verb);
            Value::Vector(steps)
        }
        (_, value) => value,
    }
}

fn restore_verb(step: &mut Value) {
    if let Value::Vector(parts) = step
        && let Some(verb @ Value::Str(_)) = parts.first_mut()
    {
        *verb = with_keyword(std::mem::take(verb));
    }
}
