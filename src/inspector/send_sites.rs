//! Reads the table in which a node on our runtime records the source line of each message.
//!
//! Such a node writes its messages in batches, so its stack at a `write` call shows only the event loop.
//! `src/runtime/wire/sites.rs` describes the table.

use std::collections::HashMap;
use std::io;

use crate::image::Loaded;
use crate::native::is_own;
use crate::process::Process;
use crate::{Frame, Stack};

const SYMBOL: &str = "GLOOMERS_SEND_SITES_V1";
/// The dimensions of the table, as the runtime declares it.
const ROWS: usize = 2048;
const WORDS_PER_ROW: usize = 5;
/// The line number of a message that the runtime itself has sent.
const SENT_BY_RUNTIME: u64 = 0;

/// A row of the table, which describes one message.
struct Row {
    checksum: u64,
    /// The length of the message, or 0 if the row is unused.
    length: u64,
    file_name_address: u64,
    file_name_length: u64,
    line: u64,
}

impl Row {
    fn parse(words: &[[u8; size_of::<u64>()]; WORDS_PER_ROW]) -> Self {
        let [checksum, length, file_name_address, file_name_length, line] = words.map(u64::from_ne_bytes);
        Self { checksum, length, file_name_address, file_name_length, line }
    }
}

/// The source lines of the latest messages of a process.
#[derive(Debug)]
pub struct SendSites {
    /// The place of each message by its checksum and length, or `None` if several places have sent it.
    places: HashMap<(u64, u64), Option<Stack>>,
}

impl SendSites {
    /// Reads the table from the process. Returns `None` if the program has no table, or has not filled it.
    pub(crate) fn read(process: &Process, program: &Loaded) -> io::Result<Option<Self>> {
        let Some(address) = program.rust_symbol(SYMBOL) else { return Ok(None) };
        let mut bytes = vec![0; ROWS * WORDS_PER_ROW * size_of::<u64>()];
        process.read_into(address, &mut bytes)?;
        let (words, _) = bytes.as_chunks();
        let (rows, _) = words.as_chunks();

        let used_rows = rows.iter().map(Row::parse).filter(|row| row.length > 0);
        let places = places_by_message(process, program, used_rows);
        if places.is_empty() { Ok(None) } else { Ok(Some(Self { places })) }
    }

    /// Returns the place that sent a line, which includes its newline. The stack is empty if a library sent the line.
    /// Returns `None` if the line is not in the table, or if several places have sent it.
    #[must_use]
    pub fn of(&self, line: &[u8]) -> Option<Stack> {
        let mut checksum = flate2::Crc::new();
        checksum.update(line);
        self.places.get(&(checksum.sum().into(), line.len() as u64))?.clone()
    }
}

/// Maps the checksum and length of each message to the place that sent it, or to `None` if several places did.
fn places_by_message(
    process: &Process,
    program: &Loaded,
    rows: impl Iterator<Item = Row>,
) -> HashMap<(u64, u64), Option<Stack>> {
    let mut places = HashMap::new();
    // Many rows have the same source line, whose file name is read from the process only once.
    let mut stack_cache = HashMap::new();
    for row in rows {
        let source_line = (row.file_name_address, row.line);
        let stack = stack_cache.entry(source_line).or_insert_with(|| Stack::from_iter(frame(process, program, &row)));

        let message = (row.checksum, row.length);
        let place = places.entry(message).or_insert_with(|| Some(stack.clone()));
        let is_ambiguous = place.as_ref() != Some(stack);
        if is_ambiguous {
            *place = None;
        }
    }
    places
}

/// Returns the frame of a row, unless it is in a library or cannot be read.
fn frame(process: &Process, program: &Loaded, row: &Row) -> Option<Frame> {
    if row.line == SENT_BY_RUNTIME {
        return None;
    }
    let line = u32::try_from(row.line).ok()?;

    // The narrow type limits the allocation if the row is corrupt.
    let name_length = u16::try_from(row.file_name_length).ok()?;
    let mut name_bytes = vec![0; name_length.into()];
    process.read_into(row.file_name_address, &mut name_bytes).ok()?;
    let file_name = String::from_utf8(name_bytes).ok()?;
    if !is_own(&file_name) {
        return None;
    }
    Some(Frame { file: program.image.full_path(&file_name, is_own), line, function: "".into() })
}
