//! Finds functions in the table that Go keeps for its stack traces, which a stripped executable still has.
//!
//! The layout is that of `pcHeader` and `moduledata` in Go's `runtime/symtab.go`, from Go 1.18 on.

use std::fs::File;
use std::ops::Range;

use object::LittleEndian;
use object::elf::FileHeader64;
use object::read::ReadCache;
use object::read::elf::{FileHeader as _, SectionHeader as _};

/// The names of the table's section. The second is that of older position-independent executables.
const SECTIONS: [&str; 2] = [".gopclntab", ".data.rel.ro.gopclntab"];
/// The first four bytes of the table in Go 1.18 and from Go 1.20 on.
const MAGIC: [u32; 2] = [0xffff_fff0, 0xffff_fff1];

/// The indices of words in the table's header.
const FUNCTION_COUNT: usize = 1;
const TEXT_START: usize = 3;
const NAMES_OFFSET: usize = 4;
const FUNCTIONS_OFFSET: usize = 8;
/// The index of the word in the section `.go.module` that replaces [`TEXT_START`] from Go 1.26 on.
const MODULE_TEXT_START: usize = 22;

/// The size of a `functab` entry, and the offsets of its fields `entryoff` and `funcoff`.
const FUNCTAB_BYTES: usize = 8;
const FUNCTAB_CODE: usize = 0;
const FUNCTAB_RECORD: usize = 4;
/// The offset of `nameOff` in a `_func` record.
const FUNC_NAME: usize = 4;

/// The functions of a Go executable.
pub(super) struct GoFunctions {
    /// The address of the entry point.
    pub(crate) entry: u64,
    /// The address from which the table counts.
    text_start: u64,
    table: Vec<u8>,
}

fn word(bytes: &[u8], index: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(index * size_of::<u64>()..)?.first_chunk()?))
}

fn half_word(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(offset..)?.first_chunk()?))
}

/// Returns the address from which the table counts. Go 1.26 has moved it from the table's header to the module, so
/// both places are tried. The valid address points into the code.
fn find_text_start(table: &[u8], module: Option<&[u8]>, code_addresses: &Range<u64>) -> Option<u64> {
    let in_header = word(table, TEXT_START);
    let in_module = module.and_then(|module| word(module, MODULE_TEXT_START));
    [in_header, in_module].into_iter().flatten().find(|address| code_addresses.contains(address))
}

impl GoFunctions {
    /// Reads the function table of an executable. Returns `None` unless the file has one with a known layout.
    pub(crate) fn read(file: &File) -> Option<Self> {
        let image = &ReadCache::new(file);
        let header = FileHeader64::<LittleEndian>::parse(image).ok()?;
        let sections = header.sections(LittleEndian, image).ok()?;
        let section = |name: &str| sections.section_by_name(LittleEndian, name.as_bytes()).map(|(_, section)| section);
        let section_data = |name| section(name)?.data(LittleEndian, image).ok();

        let table = SECTIONS.into_iter().find_map(section_data)?;
        let code = section(".text")?;
        let magic = half_word(table, 0)?;
        if !MAGIC.contains(&magic) {
            return None;
        }

        let code_start = code.sh_addr(LittleEndian);
        let code_addresses = code_start..code_start.saturating_add(code.sh_size(LittleEndian));
        let text_start = find_text_start(table, section_data(".go.module"), &code_addresses)?;
        Some(Self { entry: header.e_entry(LittleEndian), text_start, table: table.to_vec() })
    }

    /// Returns the address of the function with this symbol. The table's names lack the suffix of assembly functions.
    pub(crate) fn find(&self, symbol: &str) -> Option<u64> {
        let wanted = format!("{}\0", symbol.trim_end_matches(".abi0"));
        let names = self.subtable(NAMES_OFFSET)?;
        let functions = self.subtable(FUNCTIONS_OFFSET)?;
        let count = word(&self.table, FUNCTION_COUNT)? as usize;

        let is_wanted =
            |entry: &&[u8]| name_of(entry, functions, names).is_some_and(|name| name.starts_with(wanted.as_bytes()));
        let entry = functions.chunks(FUNCTAB_BYTES).take(count).find(is_wanted)?;
        let code_offset = half_word(entry, FUNCTAB_CODE)?;
        Some(self.text_start.wrapping_add(code_offset.into()))
    }

    /// Returns the rest of the table from the offset that this word of the header holds.
    fn subtable(&self, header_word: usize) -> Option<&[u8]> {
        self.table.get(word(&self.table, header_word)? as usize..)
    }
}

/// Returns the rest of `names` from the NUL-terminated name of a `functab` entry on.
fn name_of<'a>(entry: &[u8], functions: &[u8], names: &'a [u8]) -> Option<&'a [u8]> {
    let record_offset = half_word(entry, FUNCTAB_RECORD)? as usize;
    let name_offset = half_word(functions, record_offset + FUNC_NAME)? as usize;
    names.get(name_offset..)
}
