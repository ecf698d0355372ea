//! Reads histories written by `gloomers`, Jepsen and other tools. The entries are either lines of `history.txt`, or EDN
//! maps or JSON objects, which may be enclosed in one list. The lines may also be part of a log.
//!
//! The text is read line by line, so that a long file is not held in memory. If a value spans several lines, the text
//! is read in larger chunks.

use std::collections::BTreeSet;
use std::io::{self, BufRead, Read as _};
use std::str::FromStr;

use thiserror::Error;

use super::entry::{self, ParsedEntry};
use super::limits::{Excess, Limits, Usage};
use super::log::{self, Log, LogLine};
use super::processes::ProcessIds;
use super::{History, Op, OpKind};
use crate::edn::{ListCache, ReadError, Reader, Value};

/// The error for a file that ends inside the list of operations.
const UNFINISHED: &str = "the file ends before the list of operations is closed";

/// The minimum number of bytes to read for an entry that spans several lines. One such chunk holds many entries.
const MIN_CHUNK: usize = 64 << 10;

/// The reason why a text is not a history.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum HistoryError {
    /// The text is neither EDN nor JSON.
    #[error("the history is neither EDN nor JSON: {0}")]
    Edn(#[from] ReadError),
    /// The file cannot be read, decompressed or decoded as text.
    #[error("line {line} of the history cannot be read: {problem}")]
    Unreadable {
        /// The first unreadable line, counted from 1.
        line: usize,
        /// The reason.
        problem: String,
    },
    /// The history exceeds a limit.
    #[error("reading stopped at line {line} of the history: {excess}")]
    TooLarge {
        /// The line at which the limit was exceeded, counted from 1.
        line: usize,
        /// The limit.
        excess: Excess,
    },
    /// A value in the file is not a valid operation.
    #[error("the operation on line {line} of the history {problem}")]
    Op {
        /// The line on which the value starts, counted from 1.
        line: usize,
        /// A description of the problem.
        problem: &'static str,
    },
    /// The text is a log, but has no operations.
    #[error("the log contains no operations, which Jepsen records as lines of jepsen.util or jepsen.print")]
    EmptyLog,
    /// The completion of an operation has a different `:f` from its invocation.
    #[error("the :{ended} at index {index} of the history completes an operation that was invoked as :{begun}")]
    FunctionMismatch {
        /// The index of the completion.
        index: u64,
        /// The `:f` of the invocation.
        begun: String,
        /// The `:f` of the completion.
        ended: String,
    },
}

impl HistoryError {
    /// Shifts the error's line number by the number of preceding lines.
    const fn below(mut self, lines: usize) -> Self {
        if let Self::Op { line, .. } | Self::TooLarge { line, .. } | Self::Edn(ReadError { line, .. }) = &mut self {
            *line += lines;
        }
        self
    }
}

impl FromStr for History {
    type Err = HistoryError;

    fn from_str(text: &str) -> Result<Self, HistoryError> {
        read(text.as_bytes())
    }
}

impl History {
    fn read_within(from: impl BufRead, limits: Limits) -> Result<Self, HistoryError> {
        let mut parser = HistoryParser { usage: Usage::new(limits), ..HistoryParser::default() };
        let mut reader = ChunkReader::new(from, limits.text_bytes);
        let mut read_all = || -> Result<(), HistoryError> {
            while reader.fill()? {
                reader.parse(&mut parser)?;
            }
            Ok(())
        };
        let outcome = read_all();
        if let Some((line, problem)) = parser.unless_log {
            return Err(HistoryError::Op { line, problem });
        }
        outcome?;
        if parser.log.is_some() && parser.history.ops.is_empty() {
            return Err(HistoryError::EmptyLog);
        }
        if parser.list.is_some() {
            return Err(HistoryError::Unreadable { line: reader.lines + 1, problem: UNFINISHED.to_owned() });
        }
        parser.history.check_functions()
    }

    /// Checks that each completion has the same `:f` as its invocation.
    fn check_functions(self) -> Result<Self, HistoryError> {
        for (begun, ended) in self.pairs() {
            if let Some(ended) = ended.filter(|ended| ended.f != begun.f) {
                let (index, begun, ended) = (ended.index, begun.f.to_string(), ended.f.to_string());
                return Err(HistoryError::FunctionMismatch { index, begun, ended });
            }
        }
        Ok(self)
    }
}

/// Reads a history in any of the supported formats.
pub fn read(from: impl BufRead) -> Result<History, HistoryError> {
    History::read_within(from, Limits::default())
}

/// Reads the input in chunks of whole lines, and keeps the text of an entry until that entry is complete.
struct ChunkReader<R> {
    from: R,
    /// The maximum length of `text`, in bytes.
    limit: usize,
    /// The lines that have been read but not completely parsed.
    text: String,
    /// The number of bytes at the start of `text` that have been parsed.
    parsed: usize,
    /// The number of lines before `text`.
    lines: usize,
    /// The syntax error in `text`. It may only mean that `text` ends in the middle of an entry, so it is reported once
    /// no more text can be added.
    error: Option<HistoryError>,
}

impl<R: BufRead> ChunkReader<R> {
    const fn new(from: R, limit: usize) -> Self {
        Self { from, limit, text: String::new(), parsed: 0, lines: 0, error: None }
    }

    /// Reads the next line, or a larger chunk if an entry is incomplete. Returns false at the end of the input.
    fn fill(&mut self) -> Result<bool, HistoryError> {
        let before = self.text.len();
        // Doubling the text keeps the total time for parsing a long entry linear.
        let wanted = if self.error.is_some() { MIN_CHUNK.max(2 * before) } else { 1 };
        let fits = read_lines(&mut self.from, &mut self.text, wanted, self.limit).map_err(|error| {
            let is_cut = error.kind() == io::ErrorKind::UnexpectedEof;
            let problem = if is_cut { "the compressed file is truncated".to_owned() } else { error.to_string() };
            HistoryError::Unreadable { line: self.lines + self.text.matches('\n').count() + 1, problem }
        })?;
        match self.error.take() {
            Some(error) if !fits => Err(self.too_large(Excess::Entry(self.limit, error.to_string()))),
            None if !fits => Err(self.too_large(Excess::Line(self.limit))),
            Some(error) if self.text.len() == before => Err(error),
            Some(_) | None => {
                unify_line_ends(&mut self.text);
                Ok(!self.text.is_empty())
            }
        }
    }

    /// Passes the complete entries to `parser`, and discards their lines.
    fn parse(&mut self, parser: &mut HistoryParser) -> Result<(), HistoryError> {
        let entries = parser.history.ops.len();
        parser.lines = self.lines;
        let done = match parser.take_all(&self.text, &mut self.parsed).map_err(|error| error.below(self.lines)) {
            Ok(()) => self.text.len(),
            Err(error @ HistoryError::Edn(_)) => {
                self.error = Some(error);
                // Keep the entry's whole first line, so that an error has the right column.
                self.text[..self.parsed].rfind('\n').map_or(0, |end| end + 1)
            }
            Err(error) => return Err(error),
        };
        let done_lines = count_lines(&self.text[..done]);
        if parser.history.ops.len() == entries {
            parser.usage.add_gap(done_lines, done).map_err(|excess| self.too_large(excess))?;
        }
        self.text.drain(..done);
        self.parsed -= done;
        self.lines += done_lines;
        Ok(())
    }

    const fn too_large(&self, excess: Excess) -> HistoryError {
        HistoryError::TooLarge { line: self.lines + 1, excess }
    }
}

/// Returns the number of lines in `text`, including a last line without a newline.
fn count_lines(text: &str) -> usize {
    memchr::memchr_iter(b'\n', text.as_bytes()).count() + usize::from(!text.is_empty() && !text.ends_with('\n'))
}

/// Appends whole lines to `text` until it has at least `wanted` bytes or the input ends. Returns false if a line does
/// not fit within `limit` bytes. After an error, `text` ends where the unreadable part begins.
fn read_lines(from: &mut impl BufRead, text: &mut String, wanted: usize, limit: usize) -> io::Result<bool> {
    // Beyond half of the limit the text grows in smaller steps, so that an entry that fits is not refused.
    let wanted = wanted.min((limit / 2).max(text.len() + text.len() / 8 + 1));
    let mut bytes = std::mem::take(text).into_bytes();
    let mut read = || {
        while bytes.len() < wanted {
            let count = from.take(limit.saturating_sub(bytes.len()) as u64).read_until(b'\n', &mut bytes)?;
            if count == 0 || !bytes.ends_with(b"\n") {
                return Ok(from.fill_buf()?.is_empty());
            }
        }
        Ok(true)
    };
    let mut fits = read();
    *text = String::from_utf8(bytes).unwrap_or_else(|error| {
        // A line that was cut off may end in the middle of a character.
        if matches!(fits, Ok(true)) {
            fits = Err(io::Error::new(io::ErrorKind::InvalidData, "stream did not contain valid UTF-8"));
        }
        String::from_utf8_lossy(&error.as_bytes()[..error.utf8_error().valid_up_to()]).into_owned()
    });
    fits
}

/// Replaces CRLF and CR with LF. Comments and `history.txt` lines end only at LF, so they would otherwise swallow the
/// following lines.
fn unify_line_ends(text: &mut String) {
    if memchr::memchr(b'\r', text.as_bytes()).is_some() {
        *text = text.replace("\r\n", "\n").replace('\r', "\n");
    }
}

fn first_line(text: &str) -> &str {
    &text[..memchr::memchr(b'\n', text.as_bytes()).unwrap_or(text.len())]
}

/// The parser's state while it reads a history.
#[derive(Default)]
struct HistoryParser {
    history: History,
    processes: ProcessIds,
    lists: ListCache,
    usage: Usage,
    /// The bracket that closes the list around the operations, while that list is open.
    list: Option<u8>,
    /// The number of lines before the text that is being parsed.
    lines: usize,
    /// The state of the log, if the rest of the text is read as one.
    log: Option<Log>,
    /// The line and the problem of a first line that is no operation. Other output may precede a log, so the problem
    /// counts only until a record of Jepsen is found.
    unless_log: Option<(usize, &'static str)>,
    /// The processes whose crash a log has recorded, and whose operations have therefore been completed as `:info`.
    crashed: BTreeSet<u64>,
}

impl HistoryParser {
    /// Parses the entries in `text` from byte `at` on. After an error, `at` is the start of the entry that failed.
    fn take_all(&mut self, text: &str, at: &mut usize) -> Result<(), HistoryError> {
        let mut reader = Reader::from(text, *at, std::mem::take(&mut self.lists));
        while self.log.is_none()
            && let Some(next) = reader.next_byte()?
        {
            *at = reader.at();
            if next != b'{' && self.list.is_none() && log::is_record(&text[*at..]) {
                self.log = Some(Log::default());
                break;
            }
            let is_end = self.list == Some(next);
            if is_end || self.list.is_none() && matches!(next, b'[' | b'(') {
                self.list = (!is_end).then_some(if next == b'[' { b']' } else { b')' });
                reader.skip_bracket();
                *at = reader.at();
                continue;
            }
            let is_edn = matches!(next, b'{' | b'}' | b'[' | b']' | b'(' | b')' | b'#');
            let op = if is_edn {
                Ok(reader.next_value()?.unwrap_or_default())
            } else {
                entry::from_txt_line(reader.rest_of_line())
            };
            if self.history.ops.is_empty() && op.as_ref().map_or(true, |op| log::json_record(op).is_some()) {
                self.unless_log = op.err().map(|problem| (self.lines + reader.line_of(*at), problem));
                (self.log, self.list) = (Some(Log::default()), None);
                break;
            }
            let taken = op.and_then(|op| self.take(op));
            taken.map_err(|problem| HistoryError::Op { line: reader.line_of(*at), problem })?;
            let counted = self.usage.add_entry(reader.at() - *at);
            counted.map_err(|excess| HistoryError::TooLarge { line: reader.line_of(*at), excess })?;
            *at = reader.at();
        }
        while self.log.is_some() && *at < text.len() {
            let line = first_line(&text[*at..]);
            if self.take_log_line(line).map_err(|problem| HistoryError::Op { line: reader.line_of(*at), problem })? {
                let counted = self.usage.add_entry(line.len());
                counted.map_err(|excess| HistoryError::TooLarge { line: reader.line_of(*at), excess })?;
            }
            *at += line.len() + 1;
        }
        *at = text.len();
        self.lists = reader.into_lists();
        Ok(())
    }

    /// Appends the entry that a line of a log describes. Returns false if there is none.
    fn take_log_line(&mut self, line: &str) -> Result<bool, &'static str> {
        self.unless_log = self.unless_log.filter(|_| !log::is_record(line));
        match self.log.as_mut().expect("the text is a log").read(line)? {
            LogLine::Entry(entry) => {
                let is_info = entry.get("type").and_then(Value::as_keyword) == Some(OpKind::Info.name());
                // Some releases log a completion after the crash.
                if entry.get("process").and_then(entry::natural).is_some_and(|it| self.crashed.remove(&it)) && is_info {
                    return Ok(false);
                }
                self.take(entry)?;
            }
            LogLine::Crash(process) => {
                let Some(&invocation) = self.history.open.get(&process) else { return Ok(false) };
                let (invocation, last) = (self.history.ops[invocation].clone(), self.history.ops.len() - 1);
                let (index, error) = (self.history.ops[last].index + 1, Some(Value::str("indeterminate")));
                self.history.append(Op { index, kind: OpKind::Info, error, ..invocation });
                self.crashed.insert(process);
            }
            LogLine::Other => return Ok(false),
        }
        Ok(true)
    }

    /// Appends the entry that `value` describes. Indices must increase, and an entry without an index uses its position
    /// as its index. Times may decrease, because there is a delay between a Jepsen worker reading the clock and
    /// appending to the history.
    fn take(&mut self, value: Value) -> Result<(), &'static str> {
        let ParsedEntry { index, process, has_value, has_unread_time, mut op } = ParsedEntry::new(value)?;
        self.history.has_unread_time |= has_unread_time;
        op.process = self.processes.of(process, &op)?;
        op.index = index.unwrap_or(self.history.ops.len() as u64);
        if self.history.ops.last().is_some_and(|last| op.index <= last.index) {
            return Err("has an :index that is not greater than the previous one");
        }
        if !has_value {
            self.history.without_value.push(self.history.ops.len());
        }
        self.history.append(op);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Process;

    fn read(text: &str) -> History {
        text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    fn problem(text: &str) -> String {
        text.parse::<History>().expect_err(text).to_string()
    }

    #[test]
    fn an_operation_is_the_same_in_every_form() {
        let map = "{:index 4, :time -1, :type :ok, :process 3, :f :txn, :value [[:r 1 2]], :final? true, :error :late}";
        let strings = r#"{"index" 4 "time" -1 "type" "ok" "process" 3 "f" "txn" "value" [["r" 1 2]] "final?" true}"#;
        let json = r#"{"index":4,"time":-1,"type":"ok","process":3,"f":"txn","value":[["r",1,2]],"final?":true}"#;
        let spaced = json.replace(':', " : ").replace(',', " ,\n\t");
        for text in [map, strings, json, &spaced] {
            let record = format!("#jepsen.history.Op{text}");
            for text in [text, &record, &format!("[{text},]"), &format!("\r\n(\n{text}\r\n)"), &format!("[\n{text}\n]")]
            {
                let history = read(text);
                let [op] = history.ops() else { panic!("{text}: one operation") };
                assert_eq!((op.index, op.time, op.kind, op.process), (4, -1, OpKind::Ok, Process::Client(3)));
                assert_eq!((&*op.f, op.value.to_string()), ("txn", "[[:r 1 2]]".to_owned()), "{text}");
                assert!(op.is_final(), "{text}");
            }
        }
    }

    #[test]
    fn lines_of_history_txt_are_read_as_they_are_written_pasted_or_logged() {
        let text = "0\t:invoke\t:read\tnil\n0\t:fail\t:read\tnil\tkey does not exist: (x\n\
                    :nemesis  :info  :start-partition  :one\nINFO [2026-01-02 03:04] jepsen.util - 1 :invoke :read nil";
        let history = read(text);
        let processes: Vec<_> = history.ops().iter().map(|op| op.process).collect();
        assert_eq!(processes, [Process::Client(0), Process::Client(0), Process::Nemesis, Process::Client(1)]);
        assert_eq!(history.ops()[1].error, Some(Value::str("key does not exist: (x")));
    }

    #[test]
    fn every_kind_of_line_end_gives_the_same_history_or_an_error() {
        let txt = "; a comment\n0\t:invoke\t:read\tnil\n0\t:ok\t:read\t3\n";
        let edn = "; a comment\n{:type :invoke,\n:f :read} ; another\n{:type :ok, :f :read, :value 3}";
        for (text, end) in [txt, edn].into_iter().flat_map(|text| [(text, "\r"), (text, "\r\n")]) {
            assert_eq!(read(&text.replace('\n', end)), read(text), "{end:?}");
            assert_eq!(read(text).ops().len(), 2);
        }
        assert!(problem("0 :invoke :read nil\r7").starts_with("the operation on line 2 "));
        assert!(problem("0 :invoke :read nil \u{2028}0 :ok :read 3").ends_with("with more text after its value"));
    }

    #[test]
    fn a_line_of_history_txt_does_not_swallow_further_operations() {
        for kind in ["invoke", "ok", "fail", "info"] {
            let problem = problem(&format!("0 :{kind} :read 1 0 :invoke :read nil 0 :ok :read 2"));
            assert!(problem.ends_with("more text after its value") || problem.ends_with("the same line"), "{problem}");
        }
        assert!(problem("0 :ok :read 1 2").ends_with("more text after its value"));
        assert_eq!(read("0 :ok :read 1 ; a comment\n0 :fail :read nil [11 :info :busy]").ops().len(), 2);
    }

    #[test]
    fn a_byte_order_mark_between_operations_is_named() {
        for op in ["{:type :invoke, :f :read}", "0 :invoke :read nil"] {
            let problem = problem(&format!("{op}\n\u{feff}{op}"));
            assert!(problem.contains("line 2 of the history begins with a byte order mark"), "{problem}");
        }
    }

    #[test]
    fn an_invalid_entry_is_rejected_with_its_line() {
        for (text, expected) in [
            ("\n7", "the operation on line 2 of the history is neither a map, such as"),
            ("[\n{:type :ok, :process 0, :f :a}\n {:type :ok}]", "the operation on line 3 of the history has no :f"),
            (
                "{:type :ok, :f :a, :process 0}\n{:type :ok, :f :a}",
                "the operation on line 2 of the history has no :process",
            ),
            ("{:type :ok", "the history is neither EDN nor JSON: line 1, column 1: unterminated collection"),
            ("{}\n{:type\n:ok", "the operation on line 1 of the history has no :type"),
            ("\n[{:type :ok, :f :a}", "line 3 of the history cannot be read: the file ends before the list"),
            ("{:type :maybe}", "the operation on line 1 of the history has a :type other than"),
            ("{:index -1}", "the operation on line 1 of the history has a negative or non-integer :index"),
            ("{:type :ok, :f 1}", "the operation on line 1 of the history has an :f that is neither a keyword"),
            ("{:type :ok, :f :a, :type :ok}", "the operation on line 1 of the history has a duplicate key"),
            ("{:key 1, \"key\" 2}", "the operation on line 1 of the history has a duplicate key"),
            ("#inst{:type :ok}", "the operation on line 1 of the history has a tag other than"),
        ] {
            assert!(problem(text).starts_with(expected), "{text}: {}", problem(text));
        }
    }

    /// A stream that repeats a text forever.
    struct Endless(Vec<u8>, usize);

    impl io::Read for Endless {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let count = (&self.0[self.1..]).read(buffer)?;
            self.1 = (self.1 + count) % self.0.len();
            Ok(count)
        }
    }

    const SMALL: Limits = Limits { text_bytes: 1 << 18, entries: 20_000, empty_lines: 1_000, memory_percent: 100 };

    fn excess_of_endless(text: &str, limits: Limits) -> Excess {
        match History::read_within(io::BufReader::new(Endless(text.into(), 0)), limits) {
            Err(HistoryError::TooLarge { excess, .. }) => excess,
            other => panic!("{text}: {other:?}"),
        }
    }

    #[test]
    fn every_kind_of_endless_input_is_refused() {
        let excess = |text: &str| excess_of_endless(text, SMALL);
        for text in ["\0", " ", "\r", "é", "{:type :invoke, :f :read} "] {
            assert_eq!(excess(text), Excess::Line(SMALL.text_bytes), "{text:?}");
        }
        for text in ["\n", "[]\n", "#_\n1\n", &format!(";{}\n", "x".repeat(10_000))] {
            assert_eq!(excess(text), Excess::Gap(SMALL.empty_lines, SMALL.text_bytes), "{text:?}");
        }
        for text in ["0 :invoke :read nil\n", "{:type :invoke,\n:process 0, :f :read}\n"] {
            assert_eq!(excess(text), Excess::Entries(SMALL.entries), "{text:?}");
        }
        assert!(matches!(excess("{:value\n"), Excess::Entry(..)));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn entries_may_not_fill_the_memory() {
        let entry = op(&format!(":f :read, :value \"{}\"", "x".repeat(100_000)));
        assert_eq!(excess_of_endless(&entry, Limits { memory_percent: 0, ..SMALL }), Excess::Memory(0));
    }

    #[test]
    fn a_history_may_be_longer_than_the_text_that_is_held_in_memory() {
        let entries = " {\"type\": \"invoke\",\r\n  \"process\": 0,\n  \"f\": \"read\"},\n".repeat(SMALL.entries);
        let history = History::read_within(format!("[\n{entries}]").as_bytes(), SMALL).expect("within the limits");
        assert_eq!(history.ops().len(), SMALL.entries);
        let line = 3 * SMALL.entries + 2;
        let expected = format!("line {line}, column 2: unterminated collection");
        assert!(problem(&format!("[\n{entries} {{\n")).ends_with(&expected));
    }

    fn op(rest: &str) -> String {
        format!("{{:type :invoke, :process 0, {rest}}}\n")
    }

    #[test]
    fn missing_indices_default_to_positions_and_time_may_decrease() {
        let indices = |text: &str| read(text).ops().iter().map(|op| op.index).collect::<Vec<_>>();
        assert_eq!(indices(&[op(":f :read, :time 5"), op(":f :read, :time 4")].concat()), [0, 1]);
        assert_eq!(indices(&[op(":f :read, :index 3"), op(":f :read, :index 7")].concat()), [3, 7]);
    }

    #[test]
    fn indices_must_increase_and_a_completion_must_match_its_invocation() {
        let again = [op(":f :read, :index 3"), op(":f :read, :index 3")].concat();
        assert!(
            problem(&again).ends_with("line 2 of the history has an :index that is not greater than the previous one")
        );
        let turned = op(":f :read") + "{:type :ok, :process 0, :f :write}";
        assert_eq!(
            problem(&turned),
            "the :write at index 1 of the history completes an operation that was invoked as :read"
        );
    }

    #[test]
    fn process_ids_come_from_names_or_from_pending_operations() {
        let op = |kind: &str, f: &str, process: &str| format!("{{:type :{kind}, :f :{f}{process}}}\n");
        let numbers = |ops: &[String]| {
            let history = read(&ops.concat());
            assert_eq!(history.unpaired(), None);
            history.ops().iter().map(|op| op.process).collect::<Vec<_>>()
        };
        let [zero, one] = [0, 1].map(Process::Client);
        let [ann, bob] = [", :process \"ann\"", ", :process :bob"];
        let named = [op("invoke", "a", ann), op("invoke", "a", bob), op("ok", "a", ann), op("ok", "a", bob)];
        assert_eq!(numbers(&named), [zero, one, zero, one]);
        let absent = [op("invoke", "a", ""), op("invoke", "b", ""), op("ok", "a", ""), op("ok", "b", "")];
        assert_eq!(numbers(&absent), [zero, one, zero, one]);
        let unclear = [op("invoke", "a", ""), op("invoke", "a", ""), op("ok", "a", "")].concat();
        assert!(
            problem(&unclear)
                .ends_with("line 3 of the history has no :process and matches several pending invocations")
        );
        let mixed = [op("invoke", "a", ", :process 0"), op("invoke", "a", ann)].concat();
        assert!(
            problem(&mixed).ends_with("line 2 of the history has a non-numeric :process, unlike earlier operations")
        );
    }
}
