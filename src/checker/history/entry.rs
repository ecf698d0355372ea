//! Parses one history entry from an EDN map, a JSON object or a line of `history.txt`.

use super::{Op, OpKind, Process};
use crate::edn::{self, Reader, Value};

/// The time of an entry that has no `:time`, as in Jepsen.
pub const NO_TIME: i64 = -1;

const DUPLICATE_KEY: &str = "has a duplicate key";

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
    pub(super) fn new(value: Value) -> Result<Self, &'static str> {
        let value = if let Value::Tagged(tag, inner) = value {
            if &*tag != "jepsen.history.Op" {
                return Err("has a tag other than #jepsen.history.Op");
            }
            *inner
        } else {
            value
        };
        let Value::Map(entries) = value else { return Err("is not a map") };
        let (mut index, mut time, mut kind, mut process, mut f, mut result) = (None, None, None, None, None, None);
        let (mut error, mut extra) = (None, Vec::new());
        for (key, value) in entries {
            let known = match name(&key) {
                Some("index") => put(&mut index, natural(&value).ok_or("has a negative or non-integer :index")?),
                Some("time") => put(&mut time, value),
                Some("type") => {
                    put(&mut kind, kind_of(&value).ok_or("has a :type other than :invoke, :ok, :fail and :info")?)
                }
                Some("process") => put(&mut process, value),
                Some("f") => put(&mut f, value),
                Some("value") => put(&mut result, value),
                Some("error") => put(&mut error, value),
                _ => {
                    let key = with_keyword(key);
                    let is_new = extra.iter().all(|(known, _)| *known != key);
                    extra.push((key, value));
                    if is_new { Ok(()) } else { Err(DUPLICATE_KEY) }
                }
            };
            known?;
        }
        let kind = kind.ok_or("has no :type")?;
        let (has_value, value) = (result.is_some(), result.unwrap_or_default());
        let f = match f.as_ref().filter(|f| !f.is_nil()) {
            Some(f) => name(f).ok_or("has an :f that is neither a keyword nor a string")?,
            // Histories for Elle often omit `:f`, because a transaction is recognizable by its micro-operations.
            None if value.items().is_some_and(|mut steps| steps.all(|step| step.items().is_some())) => "txn",
            None => return Err("has no :f"),
        };
        let (f, value) = (edn::keyword_name(f), with_verbs(f, kind, value));
        let has_unread_time = time.as_ref().is_some_and(|time| !time.is_nil() && time.as_int().is_none());
        let time = time.as_ref().and_then(Value::as_int).unwrap_or(NO_TIME);
        let op = Op { index: 0, time, kind, process: Process::Nemesis, f, value, error, extra };
        Ok(Self { index, process, has_value, has_unread_time, op })
    }
}

/// Parses an entry that has no index, time or process yet. Also returns whether the entry has a value.
pub fn parse_op(entry: Value) -> Result<(Op, bool), &'static str> {
    ParsedEntry::new(entry).map(|entry| (entry.op, entry.has_value))
}

/// Converts a line of `history.txt` to a map. The line has a process, a type, a function, a value and an optional
/// error. A log prefix before the process is skipped.
pub(super) fn from_txt_line(line: &str) -> Result<Value, &'static str> {
    const PROBLEM: &str = "is neither a map, such as {:type :invoke, :f :read}, nor a line of history.txt";
    if line.starts_with('\u{feff}') {
        return Err(
            "begins with a byte order mark; if files were concatenated, remove the mark or check them separately",
        );
    }
    let mut words = Reader::new(line);
    let mut next = || words.next_value().ok().flatten().ok_or(PROBLEM);
    let (mut process, mut kind) = (next()?, next()?);
    while kind_of(&kind).is_none() {
        (process, kind) = (kind, next()?);
    }
    let (f, value) = (next()?, next()?);
    let rest = words.rest_of_line();
    let (is_column, rest) = (rest.starts_with('\t'), rest.trim());
    // If a newline is missing or was not recognized, the rest of the line may hold more operations.
    let error = match kind_of(&kind) {
        _ if rest.is_empty() || rest.starts_with(';') => None,
        Some(OpKind::Invoke) => return Err("is an invocation with more text after its value"),
        // Some tests turn a failure into an `:ok`, and keep its error.
        Some(OpKind::Ok) if !is_column => return Err("is an :ok with more text after its value"),
        _ => match edn::read(rest) {
            Ok(error) => Some(("error", error)),
            Err(_) if has_operation(rest) => return Err("is followed by another operation on the same line"),
            Err(_) => Some(("error", Value::str(rest))),
        },
    };
    let entries = [("process", process), ("type", kind), ("f", f), ("value", value)];
    Ok(Value::record(entries.into_iter().chain(error)))
}

/// Returns whether the text contains the start of a `history.txt` line: a process ID, a type and a function.
fn has_operation(text: &str) -> bool {
    let words: Vec<_> = text.split_whitespace().collect();
    let is_kind = |word: &str| matches!(word, ":invoke" | ":ok" | ":fail" | ":info");
    words.windows(3).any(|three| three[0].parse::<u64>().is_ok() && is_kind(three[1]) && three[2].starts_with(':'))
}

/// Stores a field's value, or fails if the entry has already set that field.
fn put<T>(place: &mut Option<T>, value: T) -> Result<(), &'static str> {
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
fn with_verbs(f: &str, kind: OpKind, value: Value) -> Value {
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
