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
use crate::text_file::HAS_NUL;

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
    const fn shifted_by(mut self, lines: usize) -> Self {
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
    /// Reads a history, and fails as soon as it exceeds one of the `limits`.
    fn read_within(from: impl BufRead, limits: Limits) -> Result<Self, HistoryError> {
        let mut parser = HistoryParser { usage: Usage::new(limits), ..HistoryParser::default() };
        let mut reader = ChunkReader::new(from, limits.text_bytes);
        let outcome = reader.parse_all(&mut parser);
        // An error in the first line takes precedence over any later error.
        if let Some(error) = parser.first_line_error {
            return Err(error);
        }
        outcome?;

        if parser.log.is_some() && parser.history.ops.is_empty() {
            return Err(HistoryError::EmptyLog);
        }
        if parser.closing_bracket.is_some() {
            return Err(HistoryError::Unreadable { line: reader.lines + 1, problem: UNFINISHED.to_owned() });
        }
        parser.history.check_functions()
    }

    /// Checks that each completion has the same `:f` as its invocation.
    fn check_functions(self) -> Result<Self, HistoryError> {
        for (invocation, completion) in self.pairs() {
            if let Some(completion) = completion
                && completion.f != invocation.f
            {
                return Err(HistoryError::FunctionMismatch {
                    index: completion.index,
                    begun: invocation.f.to_string(),
                    ended: completion.f.to_string(),
                });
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

    /// Parses the whole input. A string may have a NUL character, but beside a syntax error, that is the likely cause.
    fn parse_all(&mut self, parser: &mut HistoryParser) -> Result<(), HistoryError> {
        let outcome = self.parse_chunks(parser);
        if let Err(HistoryError::Edn(_) | HistoryError::Op { .. }) = outcome
            && let Some((before, _)) = self.text.split_once('\0')
        {
            let line = self.lines + before.matches('\n').count() + 1;
            return Err(HistoryError::Unreadable { line, problem: format!("it {HAS_NUL}") });
        }
        outcome
    }

    fn parse_chunks(&mut self, parser: &mut HistoryParser) -> Result<(), HistoryError> {
        while self.fill()? {
            self.parse(parser)?;
        }
        Ok(())
    }

    /// Reads the next line, or a larger chunk if an entry is incomplete. Returns false at the end of the input.
    /// Converts the line endings to LF. The stored syntax error is dropped if more text arrives, and reported if not.
    fn fill(&mut self) -> Result<bool, HistoryError> {
        let old_len = self.text.len();
        let fit = self.read_lines().map_err(|error| self.unreadable(&error))?;
        let syntax_error = self.error.take();

        if matches!(fit, LineFit::TooLong) {
            let excess = match syntax_error {
                Some(error) => Excess::Entry(self.limit, error.to_string()),
                None => Excess::Line(self.limit),
            };
            return Err(self.too_large(excess));
        }

        // A syntax error may only mean that an entry is incomplete, so it counts once no more text can follow.
        let has_input_ended = self.text.len() <= old_len;
        if has_input_ended && let Some(error) = syntax_error {
            return Err(error);
        }

        unify_line_ends(&mut self.text);
        Ok(!self.text.is_empty())
    }

    /// Returns the length in bytes that `text` should reach before it is parsed again.
    fn wanted_len(&self) -> usize {
        if self.error.is_none() {
            // No entry is incomplete, so any one line will do.
            return 1;
        }
        // Doubling the text keeps the total time for parsing a long entry linear.
        let doubled = MIN_CHUNK.max(2 * self.text.len());
        // Near the limit, doubling could exceed it although the entry itself fits. So doubling stops at half of the
        // limit, and from there the text grows by an eighth, and by at least one byte.
        let slightly_longer = self.text.len() + self.text.len() / 8 + 1;
        let ceiling = slightly_longer.max(self.limit / 2);
        doubled.min(ceiling)
    }

    /// Appends whole lines to `text`. After an error, `text` ends where the unreadable part begins.
    fn read_lines(&mut self) -> io::Result<LineFit> {
        let wanted_len = self.wanted_len();
        let mut bytes = std::mem::take(&mut self.text).into_bytes();
        let outcome = read_raw_lines(&mut self.from, &mut bytes, wanted_len, self.limit);

        match String::from_utf8(bytes) {
            Ok(text) => self.text = text,
            Err(error) => {
                let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
                self.text = String::from_utf8_lossy(valid).into_owned();
                // A line that was cut off may end in the middle of a character, so only whole lines count as invalid.
                if matches!(outcome, Ok(LineFit::Fits)) {
                    return Err(io::Error::new(io::ErrorKind::InvalidData, "stream did not contain valid UTF-8"));
                }
            }
        }
        outcome
    }

    /// Passes the complete entries to `parser`, and discards their lines. A syntax error is only stored, because the
    /// entry may be incomplete. Lines that yield no entry count toward the limit on gaps.
    fn parse(&mut self, parser: &mut HistoryParser) -> Result<(), HistoryError> {
        let old_entry_count = parser.history.ops.len();
        parser.lines = self.lines;
        let outcome = parser.take_all(&self.text, &mut self.parsed).map_err(|error| error.shifted_by(self.lines));
        let consumed_bytes = match outcome {
            Ok(()) => self.text.len(),
            Err(error @ HistoryError::Edn(_)) => {
                // More text may complete the entry. Keep its whole first line, so that an error has the right column.
                self.error = Some(error);
                self.text[..self.parsed].rfind('\n').map_or(0, |newline| newline + 1)
            }
            Err(error) => return Err(error),
        };

        let consumed_lines = count_lines(&self.text[..consumed_bytes]);
        if parser.history.ops.len() == old_entry_count {
            parser.usage.add_gap(consumed_lines, consumed_bytes).map_err(|excess| self.too_large(excess))?;
        }

        self.text.drain(..consumed_bytes);
        self.parsed -= consumed_bytes;
        self.lines += consumed_lines;
        Ok(())
    }

    /// Describes a failure to read the line after `text`.
    fn unreadable(&self, error: &io::Error) -> HistoryError {
        let is_truncated = error.kind() == io::ErrorKind::UnexpectedEof;
        let problem = if is_truncated { "the compressed file is truncated".to_owned() } else { error.to_string() };
        HistoryError::Unreadable { line: self.lines + self.text.matches('\n').count() + 1, problem }
    }

    const fn too_large(&self, excess: Excess) -> HistoryError {
        HistoryError::TooLarge { line: self.lines + 1, excess }
    }
}

/// Returns the number of lines in `text`, including a last line without a newline.
fn count_lines(text: &str) -> usize {
    memchr::memchr_iter(b'\n', text.as_bytes()).count() + usize::from(!text.is_empty() && !text.ends_with('\n'))
}

/// Whether the last line that was read ended within the limit on the text's length.
enum LineFit {
    Fits,
    TooLong,
}

/// Appends whole lines to `bytes` until it reaches `wanted_len` or the input ends. `bytes` never exceeds `limit`.
fn read_raw_lines(
    from: &mut impl BufRead,
    bytes: &mut Vec<u8>,
    wanted_len: usize,
    limit: usize,
) -> io::Result<LineFit> {
    while bytes.len() < wanted_len {
        let room = limit.saturating_sub(bytes.len());
        let count = from.take(room as u64).read_until(b'\n', bytes)?;
        let is_whole_line = count > 0 && bytes.ends_with(b"\n");
        if !is_whole_line {
            let has_input_ended = from.fill_buf()?.is_empty();
            return Ok(if has_input_ended { LineFit::Fits } else { LineFit::TooLong });
        }
    }
    Ok(LineFit::Fits)
}

/// Replaces CRLF and CR with LF. Comments and `history.txt` lines end only at LF, so they would otherwise swallow the
/// following lines.
fn unify_line_ends(text: &mut String) {
    if memchr::memchr(b'\r', text.as_bytes()).is_some() {
        *text = text.replace("\r\n", "\n").replace('\r', "\n");
    }
}

/// Returns the bracket that closes a vector or a list, if `byte` opens one.
const fn closing_bracket_for(byte: u8) -> Option<u8> {
    match byte {
        b'[' => Some(b']'),
        b'(' => Some(b')'),
        _ => None,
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
    closing_bracket: Option<u8>,
    /// The number of lines before the text that is being parsed.
    lines: usize,
    /// The state of the log, if the rest of the text is read as one.
    log: Option<Log>,
    /// The error for a first line that is no operation. Other output may precede a log, so the error counts only until
    /// a record of Jepsen is found.
    first_line_error: Option<HistoryError>,
    /// The processes whose crash a log has recorded, and whose operations have therefore been completed as `:info`.
    crashed: BTreeSet<u64>,
}

impl HistoryParser {
    /// Parses the entries in `text` from `offset` on. After an error, `offset` is the start of the entry that failed.
    fn take_all(&mut self, text: &str, offset: &mut usize) -> Result<(), HistoryError> {
        if self.log.is_none() {
            self.take_entries(text, offset)?;
        }
        // The text may just have turned out to be a log.
        if self.log.is_some() {
            self.take_log_lines(text, offset)?;
        }
        *offset = text.len();
        Ok(())
    }

    /// Parses the entries from `offset` on and appends them to the history, skipping the brackets of an enclosing list.
    ///
    /// `offset` moves past each parsed entry, so the caller can resume there after an error. If the text turns out to
    /// be a log, this sets `self.log` and returns early.
    fn take_entries(&mut self, text: &str, offset: &mut usize) -> Result<(), HistoryError> {
        let mut reader = Reader::from(text, *offset, std::mem::take(&mut self.lists));
        while let Some(next) = reader.next_byte()? {
            *offset = reader.offset();
            // A log record may begin with a bracket, so it must be ruled out before a list is opened.
            let may_start_log = next != b'{' && self.closing_bracket.is_none();
            if may_start_log && log::is_record(&text[*offset..]) {
                self.start_log();
            } else if self.is_outer_bracket(next) {
                self.closing_bracket = closing_bracket_for(next);
                reader.skip_bracket();
            } else {
                self.take_entry(&mut reader, next)?;
            }

            if self.log.is_some() {
                // Leave `offset` where it is, so that this line is read again as part of the log.
                break;
            }
            *offset = reader.offset();
        }
        self.lists = reader.into_lists();
        Ok(())
    }

    /// Returns whether `byte` opens or closes the list around the operations.
    const fn is_outer_bracket(&self, byte: u8) -> bool {
        match self.closing_bracket {
            Some(bracket) => byte == bracket,
            None => closing_bracket_for(byte).is_some(),
        }
    }

    fn start_log(&mut self) {
        self.log = Some(Log::default());
        self.closing_bracket = None;
    }

    /// Parses and appends the entry that starts with `first_byte`. If the first entry of the file is a log record in
    /// JSON or a line of unknown text, switches to reading a log instead.
    fn take_entry(&mut self, reader: &mut Reader<'_>, first_byte: u8) -> Result<(), HistoryError> {
        let start = reader.offset();
        let is_edn = matches!(first_byte, b'{' | b'}' | b'[' | b']' | b'(' | b')' | b'#');
        let parsed = if is_edn {
            Ok(reader.next_value()?.expect("the text has not ended"))
        } else {
            entry::from_txt_line(reader.rest_of_line())
        };

        let invalid = |problem| HistoryError::Op { line: reader.line_of(start), problem };
        let too_large = |excess| HistoryError::TooLarge { line: reader.line_of(start), excess };
        let is_first = self.history.ops.is_empty();

        match parsed {
            Ok(map) if is_first && log::json_record(&map).is_some() => self.start_log(),
            Ok(map) => {
                self.take(map).map_err(invalid)?;
                self.usage.add_entry(reader.offset() - start).map_err(too_large)?;
            }
            Err(problem) if is_first => {
                // Other output may precede a log. The error is withdrawn if a log record follows.
                self.first_line_error = Some(invalid(problem).shifted_by(self.lines));
                self.start_log();
            }
            Err(problem) => return Err(invalid(problem)),
        }
        Ok(())
    }

    /// Reads the rest of `text` as lines of a log, and advances `offset` past each line.
    fn take_log_lines(&mut self, text: &str, offset: &mut usize) -> Result<(), HistoryError> {
        while *offset < text.len() {
            let line = first_line(&text[*offset..]);
            let line_number = || text[..*offset].matches('\n').count() + 1;

            let has_entry =
                self.take_log_line(line).map_err(|problem| HistoryError::Op { line: line_number(), problem })?;
            if has_entry {
                self.usage
                    .add_entry(line.len())
                    .map_err(|excess| HistoryError::TooLarge { line: line_number(), excess })?;
            }
            *offset += line.len() + 1;
        }
        Ok(())
    }

    /// Appends the entry that a line of a log describes. Returns false if there is none.
    fn take_log_line(&mut self, line: &str) -> Result<bool, &'static str> {
        // A record proves that the text is a log, whose first line need not be an operation.
        if self.first_line_error.is_some() && log::is_record(line) {
            self.first_line_error = None;
        }

        match self.log.as_mut().expect("the text is a log").read(line)? {
            LogLine::Entry(map) => self.take_logged_entry(map),
            LogLine::Crash(process) => Ok(self.complete_crashed(process)),
            LogLine::Other => Ok(false),
        }
    }

    /// Appends an entry from a log. Returns false instead for the `:info` that some releases of Jepsen log after a
    /// crash, because the crash has already completed that operation.
    fn take_logged_entry(&mut self, map: Value) -> Result<bool, &'static str> {
        if let Some(process) = map.get("process").and_then(entry::natural) {
            let has_just_crashed = self.crashed.remove(&process);
            let is_info = map.get("type").and_then(Value::as_keyword) == Some(OpKind::Info.name());
            if has_just_crashed && is_info {
                return Ok(false);
            }
        }
        self.take(map)?;
        Ok(true)
    }

    /// Completes the pending operation of a crashed process as `:info`. Returns false if the process has none.
    fn complete_crashed(&mut self, process: u64) -> bool {
        let Some(&position) = self.history.open.get(&process) else { return false };
        let invocation = self.history.ops[position].clone();
        let index = self.history.ops.last().expect("the history has an invocation").index + 1;

        self.history.append(Op { index, kind: OpKind::Info, error: Some(Value::str("indeterminate")), ..invocation });
        self.crashed.insert(process);
        true
    }

    /// Appends the entry that `value` describes. Indices must increase, and an entry without an index uses its position
    /// as its index. Times may decrease, because there is a delay between a Jepsen worker reading the clock and
    /// appending to the history.
    fn take(&mut self, value: Value) -> Result<(), &'static str> {
        let ParsedEntry { index, process, has_value, has_unread_time, mut op } = ParsedEntry::new(value)?;
        self.history.has_unread_time |= has_unread_time;
        op.process = self.processes.resolve(process, &op)?;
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
mod tests;
