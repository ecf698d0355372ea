//! Writes histories in the formats of `history.edn` and `history.txt`.

use std::fmt::NumBuffer;
use std::io::{self, Write};

use super::{History, Op, OpKind, Process};
use crate::edn::{Ints, Value};

/// The maximum number of cached lists, enough for one per replica in a large cluster.
pub(super) const MAX_LISTS: usize = 128;

/// The minimum number of elements in a cached list. Formatting a shorter list costs less than searching the cache.
const MIN_CACHED_ELEMENTS: usize = 32;

/// The format of a history file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// `history.edn`
    Edn,
    /// `history.txt`: the process, type, function, value and optional error, separated by tabs.
    Txt,
}

impl OpKind {
    /// Returns the type's name without the colon, such as `invoke`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Invoke => "invoke",
            Self::Ok => "ok",
            Self::Fail => "fail",
            Self::Info => "info",
        }
    }
}

impl Process {
    /// Returns the process as an EDN value: its ID, or `:nemesis`.
    #[must_use]
    pub fn to_value(self) -> Value {
        match self {
            Self::Client(number) => Value::Int(i64::try_from(number).unwrap_or(i64::MAX)),
            Self::Nemesis => Value::keyword("nemesis"),
        }
    }
}

impl Op {
    /// Returns the fields that precede the value.
    fn head(&self) -> [(&'static str, Value); 5] {
        [
            ("index", Value::Int(i64::try_from(self.index).unwrap_or(i64::MAX))),
            ("time", Value::Int(self.time)),
            ("type", Value::keyword(self.kind.name())),
            ("process", self.process.to_value()),
            ("f", Value::Keyword(self.f.clone())),
        ]
    }

    /// Returns the operation as it appears in results: `#jepsen.history.Op{...}`.
    #[must_use]
    pub fn to_value(&self) -> Value {
        let mut entries: Vec<_> = self.head().into_iter().map(|(key, value)| (Value::keyword(key), value)).collect();
        entries.push((Value::keyword("value"), self.value.clone()));
        entries.extend_from_slice(&self.extra);
        entries.extend(self.error.clone().map(|error| (Value::keyword("error"), error)));
        Value::Tagged("jepsen.history.Op".into(), Box::new(Value::Map(entries)))
    }

    /// Appends the part of the line before the value to `before`, and the part after the value to `after`.
    pub(super) fn write_around_value(&self, format: Format, before: &mut String, after: &mut String) {
        match format {
            Format::Edn => self.edn_around_value(before, after),
            Format::Txt => self.txt_around_value(before, after),
        }
        after.push('\n');
    }

    /// Appends the EDN map up to the key `:value` to `before`, and its remaining fields to `after`.
    fn edn_around_value(&self, before: &mut String, after: &mut String) {
        before.push('{');
        for (key, value) in self.head() {
            before.push(':');
            before.push_str(key);
            before.push(' ');
            value.write(before);
            before.push_str(", ");
        }
        before.push_str(":value ");

        for (key, value) in &self.extra {
            after.push_str(", ");
            key.write(after);
            after.push(' ');
            value.write(after);
        }
        if let Some(error) = &self.error {
            after.push_str(", :error ");
            error.write(after);
        }
        after.push('}');
    }

    /// Appends the columns that precede the value to `before`, and the error column, if any, to `after`.
    fn txt_around_value(&self, before: &mut String, after: &mut String) {
        let [_index, _time, kind, process, f] = self.head();
        for (_, value) in [process, kind, f] {
            value.write(before);
            before.push('\t');
        }
        if let Some(error) = &self.error {
            after.push('\t');
            if let Some(text) = error.as_str() { after.push_str(text) } else { error.write(after) }
        }
    }
}

impl History {
    /// Writes one line of EDN per entry, as in `history.edn`.
    ///
    /// # Errors
    /// Fails if the writer fails.
    pub fn write_edn(&self, to: impl Write) -> io::Result<()> {
        write(self, Format::Edn, to)
    }
}

/// Writes one line per entry.
pub fn write(history: &History, format: Format, mut to: impl Write) -> io::Result<()> {
    let mut lists = FormattedLists::default();
    let mut line = String::new();
    let mut after = String::new();
    for op in history.ops() {
        line.clear();
        after.clear();
        op.write_around_value(format, &mut line, &mut after);

        if let Value::Ints(list) = &op.value
            && list.len() >= MIN_CACHED_ELEMENTS
        {
            line.push('[');
            line.push_str(lists.format_and_cache(list));
            line.push(']');
        } else {
            op.value.write(&mut line);
        }

        line.push_str(&after);
        to.write_all(line.as_bytes())?;
    }
    to.flush()
}

/// A cache of recently written lists and the text of their elements, newest last. A read of a growing set usually
/// starts with an earlier read, so only its new elements have to be formatted.
#[derive(Default)]
struct FormattedLists {
    entries: Vec<FormattedList>,
}

#[derive(Default)]
struct FormattedList {
    list: Ints,
    text: String,
}

impl FormattedLists {
    /// Formats the elements of `list`, separated by spaces, and caches the text.
    ///
    /// If a cached list is a prefix of `list`, the newest such entry is extended, so only the new elements are
    /// formatted. Otherwise a new entry is added, which evicts the oldest one if the cache is full.
    fn format_and_cache(&mut self, list: &Ints) -> &str {
        let mut entry = match self.entries.iter().rposition(|entry| list.starts_with(&entry.list)) {
            Some(index) => self.entries.remove(index),
            None => FormattedList::default(),
        };
        write_elements(list, entry.list.len(), &mut entry.text);
        entry.list = list.clone();

        if self.entries.len() == MAX_LISTS {
            self.entries.remove(0);
        }
        self.entries.push(entry);
        &self.entries.last().expect("an entry was just added").text
    }
}

/// Appends the elements of a list from index `start` on. A space precedes each element except the list's first.
pub(super) fn write_elements(list: &Ints, start: usize, out: &mut String) {
    let mut digits = NumBuffer::new();
    for (index, element) in (start..).zip(list.iter_from(start)) {
        if index > 0 {
            out.push(' ');
        }
        out.push_str(element.format_into(&mut digits));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINES: &str = "\
{:index 0, :time 60710410, :type :info, :process :nemesis, :f :start-partition, :value :one}
{:index 1, :time 60710500, :type :invoke, :process 2, :f :read, :value nil, :final? true}
{:index 2, :time 60710600, :type :ok, :process 2, :f :read, :value [0 1], :final? true}
{:index 3, :time 60710700, :type :info, :process 3, :f :add, :value 5, :exception {:via [{:type a.B}]}, :error \"late\"}
{:index 4, :time 60710800, :type :fail, :process 4, :f :read, :value nil, :error [:crash \"why\"]}
";

    #[test]
    fn a_history_round_trips_as_edn_and_prints_as_text() {
        let written = |format| {
            let history: History = LINES.parse().expect("a history");
            let mut bytes = Vec::new();
            crate::history::write(&history, format, &mut bytes).expect("writing to a Vec cannot fail");
            String::from_utf8(bytes).expect("text")
        };
        assert_eq!(written(Format::Edn), LINES);
        let expected = "\
:nemesis\t:info\t:start-partition\t:one
2\t:invoke\t:read\tnil
2\t:ok\t:read\t[0 1]
3\t:info\t:add\t5\tlate
4\t:fail\t:read\tnil\t[:crash \"why\"]
";
        assert_eq!(written(Format::Txt), expected);
    }

    #[test]
    fn the_text_of_a_long_list_does_not_depend_on_earlier_lists() {
        let replicas = i64::try_from(MAX_LISTS).expect("small") + 2;
        let of_replicas = |length| (0..replicas).map(move |first| (first..first + length).collect::<Ints>());
        let growing = [31, 32, 32, 300, 40, 600, 599].map(|length| (-5..length - 5).collect());
        let mut lists = FormattedLists::default();
        for list in growing.into_iter().chain(of_replicas(40)).chain(of_replicas(50).rev()) {
            assert_eq!(format!("[{}]", lists.format_and_cache(&list)), Value::Ints(list).to_string());
            assert!(lists.entries.len() <= MAX_LISTS);
        }
    }

    #[test]
    fn an_operation_in_a_result_equals_its_line() {
        let history: History = LINES.parse().expect("a history");
        let printed: Vec<_> = history.ops().iter().map(|op| format!("{}\n", op.to_value())).collect();
        assert_eq!(printed.concat().replace("#jepsen.history.Op", ""), LINES);
    }
}
