//! Finds functions in the table that Go keeps for its stack traces, which a stripped executable still has.
//!
//! The layout is that of `pcHeader` and `moduledata` in Go's `runtime/symtab.go`, from Go 1.18 on.

use std::fs::File;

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

/// The functions of a Go executable.
pub(super) struct GoFunctions {
    /// The address of the entry point.
    pub(super) entry: u64,
    /// The address from which the table counts.
    text_start: u64,
    table: Vec<u8>,
}

fn word(bytes: &[u8], index: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(8 * index..)?.first_chunk()?))
}

fn half_word(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(offset..)?.first_chunk()?))
}

impl GoFunctions {
    /// Returns `None` unless the file has a table with a known layout.
    pub(super) fn read(file: &File) -> Option<Self> {
        let image = &ReadCache::new(file);
        let header = FileHeader64::<LittleEndian>::parse(image).ok()?;
        let sections = header.sections(LittleEndian, image).ok()?;
        let section = |name: &str| Some(sections.section_by_name(LittleEndian, name.as_bytes())?.1);
        let data = |name| section(name)?.data(LittleEndian, image).ok();
        let (table, code) = (SECTIONS.into_iter().find_map(data)?, section(".text")?);
        half_word(table, 0).filter(|magic| MAGIC.contains(magic))?;
        let starts = [word(table, TEXT_START), data(".go.module").and_then(|module| word(module, MODULE_TEXT_START))];
        let is_code = |address: &u64| address.wrapping_sub(code.sh_addr(LittleEndian)) < code.sh_size(LittleEndian);
        let text_start = starts.into_iter().flatten().find(is_code)?;
        Some(Self { entry: header.e_entry(LittleEndian), text_start, table: table.to_vec() })
    }

    /// Returns the address of the function with this symbol. The table's names lack the suffix of assembly functions.
    pub(super) fn find(&self, symbol: &str) -> Option<u64> {
        let wanted = format!("{}\0", symbol.trim_end_matches(".abi0"));
        let part = |index| self.table.get(word(&self.table, index)? as usize..);
        let (names, functions) = (part(NAMES_OFFSET)?, part(FUNCTIONS_OFFSET)?);
        // An entry has the start of a function and the offset of its record, whose second field locates the name.
        functions.chunks(8).take(word(&self.table, FUNCTION_COUNT)? as usize).find_map(|entry| {
            let name = half_word(functions, half_word(entry, 4)? as usize + 4)?;
            let start = self.text_start.wrapping_add(half_word(entry, 0)?.into());
            names.get(name as usize..)?.starts_with(wanted.as_bytes()).then_some(start)
        })
    }
}
