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
const ROWS: usize = 2048;
const WORDS_PER_ROW: usize = 5;

/// The source lines of the latest messages of a process.
#[derive(Debug)]
pub struct SendSites {
    /// The place of each message by its checksum and length, or `None` if several places have sent it.
    places: HashMap<(u64, u64), Option<Stack>>,
}

impl SendSites {
    /// Returns `None` if the program has no table, or has not filled it.
    pub(crate) fn read(process: &Process, program: &Loaded) -> io::Result<Option<Self>> {
        let Some(address) = program.rust_symbol(SYMBOL) else { return Ok(None) };
        let mut bytes = vec![0; ROWS * WORDS_PER_ROW * size_of::<u64>()];
        process.read_into(address, &mut bytes)?;
        let (mut places, mut stacks) = (HashMap::new(), HashMap::new());
        for row in bytes.as_chunks().0.as_chunks::<WORDS_PER_ROW>().0 {
            let [checksum, length @ (1..), file, file_length, line] = row.map(u64::from_ne_bytes) else { continue };
            let read = || Stack::from_iter(frame(process, program, (file, file_length), line));
            let stack = stacks.entry((file, line)).or_insert_with(read);
            places.entry((checksum, length)).or_insert_with(|| Some(stack.clone())).take_if(|known| known != stack);
        }
        Ok((!places.is_empty()).then_some(Self { places }))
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

/// Returns the frame of a row, unless it is in a library.
fn frame(process: &Process, program: &Loaded, (address, length): (u64, u64), line: u64) -> Option<Frame> {
    let line = u32::try_from(line).ok().filter(|line| *line > 0)?;
    let mut name = vec![0; u16::try_from(length).ok()?.into()];
    process.read_into(address, &mut name).ok()?;
    let name = String::from_utf8(name).ok().filter(|name| is_own(name))?;
    Some(Frame { file: program.image.full_path(&name, is_own), line, function: "".into() })
}
