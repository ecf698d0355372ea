//! Reads the table in which a node on our runtime records the source line of each message.
//!
//! Such a node writes its messages in batches, so its stack at a `write` call shows only the event loop.
//! `src/runtime/wire/sites.rs` describes the table.

use std::collections::HashMap;

use crate::image::Loaded;
use crate::process::Process;
use crate::{Frame, Stack, native_sources};

const SYMBOL: &str = "GLOOMERS_SEND_SITES_V1";
/// The dimensions of the table, as the runtime declares it.
const ROWS: usize = 2048;
const WORDS_PER_ROW: usize = 5;
/// The line number of a message that the runtime itself has sent.
const SENT_BY_RUNTIME: u64 = 0;

/// A row of the table as it lies in memory.
type RowBytes = [[u8; size_of::<u64>()]; WORDS_PER_ROW];

/// The values by which the table identifies a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct MessageKey {
    checksum: u64,
    length: u64,
}

impl MessageKey {
    fn new(message: &[u8]) -> Self {
        let mut checksum = flate2::Crc::new();
        checksum.update(message);
        Self { checksum: checksum.sum().into(), length: message.len() as u64 }
    }
}

/// A row of the table, which describes one message.
struct Row {
    message: MessageKey,
    file_name_address: u64,
    file_name_length: u64,
    line: u64,
}

impl Row {
    /// Returns `None` if the row is unused.
    fn parse(words: &RowBytes) -> Option<Self> {
        let [checksum, length, file_name_address, file_name_length, line] = words.map(u64::from_ne_bytes);
        if length == 0 {
            return None;
        }
        Some(Self { message: MessageKey { checksum, length }, file_name_address, file_name_length, line })
    }
}

/// The source line that sent a message.
#[derive(Debug)]
enum Site {
    Unique(Stack),
    /// Several source lines have sent the message.
    Ambiguous,
}

/// The source lines of the latest messages of a process.
#[derive(Debug)]
pub struct SendSites {
    by_message: HashMap<MessageKey, Site>,
}

impl SendSites {
    /// Reads the table from the process. Returns `None` if the table is missing, unreadable or empty.
    pub(crate) fn read(process: &Process, program: &Loaded) -> Option<Self> {
        let table = read_table(process, program)?;

        let mut sites = Self { by_message: HashMap::new() };
        // Many rows have the same source line, whose file name is read from the process only once.
        let mut stack_cache = HashMap::new();
        for row in table.iter().filter_map(Row::parse) {
            let stack = stack_cache
                .entry((row.file_name_address, row.line))
                .or_insert_with(|| Stack::from_iter(read_frame(process, program, &row)));
            sites.record(row.message, stack);
        }
        if sites.by_message.is_empty() { None } else { Some(sites) }
    }

    /// Records that `stack` sent a message. A second, different stack makes the message's site ambiguous.
    fn record(&mut self, message: MessageKey, stack: &Stack) {
        let site = self.by_message.entry(message).or_insert_with(|| Site::Unique(stack.clone()));
        if matches!(site, Site::Unique(recorded) if recorded != stack) {
            *site = Site::Ambiguous;
        }
    }

    /// Returns the stack that sent `message`, which must include its newline. The stack is empty if a library sent the
    /// message. Returns `None` if the message is not in the table, or if several source lines have sent it.
    #[must_use]
    pub fn of(&self, message: &[u8]) -> Option<Stack> {
        match self.by_message.get(&MessageKey::new(message))? {
            Site::Unique(stack) => Some(stack.clone()),
            Site::Ambiguous => None,
        }
    }
}

/// Copies the table out of the process. Returns `None` if the table is missing or unreadable.
fn read_table(process: &Process, program: &Loaded) -> Option<Vec<RowBytes>> {
    let address = program.rust_symbol(SYMBOL)?;
    let mut rows = vec![RowBytes::default(); ROWS];
    let words = rows.as_flattened_mut();
    process.read_into(address, words.as_flattened_mut()).ok()?;
    Some(rows)
}

/// Returns the frame of a row, unless it is in a library or cannot be read.
fn read_frame(process: &Process, program: &Loaded, row: &Row) -> Option<Frame> {
    if row.line == SENT_BY_RUNTIME {
        return None;
    }
    let line = u32::try_from(row.line).ok()?;

    // The narrow type limits the allocation if the row is corrupt.
    let name_length = u16::try_from(row.file_name_length).ok()?;
    let mut name_bytes = vec![0; name_length.into()];
    process.read_into(row.file_name_address, &mut name_bytes).ok()?;
    let file_name = String::from_utf8(name_bytes).ok()?;
    if !native_sources::is_own(&file_name) {
        return None;
    }
    Some(Frame { file: program.image.full_path(&file_name), line, function: "".into() })
}
