//! The functions of a program or library, by the table of symbols in its file (ELF, 64 bits), and its code.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::rc::Rc;

/// The table of all symbols, or else that of those for other files.
const TABLES: [u32; 2] = [2, 11];
const FUNCTION: u8 = 2;
/// The type of a segment that is loaded into memory.
const LOADED: u64 = 1;
/// Of a longer table, only the beginning is read.
const LONGEST_TABLE: u64 = 64 << 20;

/// The symbols of a file; none if it was stripped.
#[derive(Debug, Default)]
pub(super) struct Symbols {
    /// Where a program begins.
    pub(super) entry: u64,
    table: Vec<u8>,
    names: Vec<u8>,
}

/// A function that a file defines.
pub(super) struct Symbol<'a> {
    /// Its name, and all names that follow.
    name: &'a [u8],
    pub(super) offset: u64,
    pub(super) length: u64,
}

impl Symbol<'_> {
    pub(super) fn starts_with(&self, prefix: &str) -> bool {
        self.name.starts_with(prefix.as_bytes())
    }
}

impl Symbols {
    /// Reads those of the image that begins at this place of a file.
    pub(super) fn read(file: &File, start: u64) -> io::Result<Self> {
        let number = |at: u64, bytes: usize| read_number(file, start.saturating_add(at), bytes);
        let (entry, headers, count) = (number(24, 8)?, number(40, 8)?, number(60, 2)?);
        let field = |section: u64, at: u64, bytes| number(headers.saturating_add(section * 64 + at), bytes);
        let contents = |section| {
            let mut bytes = vec![0; field(section, 32, 8)?.min(LONGEST_TABLE) as usize];
            file.read_exact_at(&mut bytes, start.saturating_add(field(section, 24, 8)?)).map(|()| bytes)
        };
        let of_kind = |kind| (0..count).find(|section| field(*section, 4, 4).is_ok_and(|is| is == u64::from(kind)));
        let Some(section) = TABLES.into_iter().find_map(of_kind) else { return Ok(Self::default()) };
        Ok(Self { entry, table: contents(section)?, names: contents(field(section, 40, 4)?)? })
    }

    pub(super) fn functions(&self) -> impl Iterator<Item = Symbol<'_>> {
        let defined = self.table.chunks_exact(24).filter(|entry| entry[4] & 15 == FUNCTION && entry[6..8] != [0, 0]);
        defined.filter_map(|entry| {
            let number = |at: usize| entry[at..].first_chunk().copied().map(u64::from_le_bytes);
            let name = self.names.get(number(0)? as u32 as usize..)?;
            Some(Symbol { name, offset: number(8)?, length: number(16)? })
        })
    }

    pub(super) fn find(&self, name: &str) -> Option<Symbol<'_>> {
        self.functions().find(|symbol| symbol.starts_with(name) && symbol.name.get(name.len()) == Some(&0))
    }
}

fn read_number(file: &File, at: u64, bytes: usize) -> io::Result<u64> {
    let mut number = [0; 8];
    file.read_exact_at(&mut number[..bytes], at).map(|()| u64::from_le_bytes(number))
}

/// The instructions of a program.
#[derive(Debug, Default)]
pub(super) struct Code {
    /// Where they begin, from the instruction with which the program does; negative numbers wrap.
    pub(super) from_entry: u64,
    pub(super) bytes: Vec<u8>,
}

impl Code {
    /// Reads the segment in which a program begins, unless it is longer than this.
    pub(super) fn read(file: &File, longest: u64) -> io::Result<Self> {
        let (entry, headers, count) = (read_number(file, 24, 8)?, read_number(file, 32, 8)?, read_number(file, 56, 2)?);
        for segment in 0..count {
            let field = |at: u64, bytes| read_number(file, headers.saturating_add(segment * 56 + at), bytes);
            let (address, length) = (field(16, 8)?, field(32, 8)?);
            if field(0, 4)? == LOADED && entry.wrapping_sub(address) < length && length <= longest {
                let mut bytes = vec![0; length as usize];
                file.read_exact_at(&mut bytes, field(8, 8)?)?;
                return Ok(Self { from_entry: address.wrapping_sub(entry), bytes });
            }
        }
        Ok(Self::default())
    }
}

/// What was derived from files, by their device and number: all nodes execute the same ones.
pub(super) struct Derived<T>(BTreeMap<(u64, u64), Rc<T>>);

impl<T> Derived<T> {
    pub(super) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// `None` if the file cannot be opened.
    pub(super) fn of(&mut self, path: &str, derive: fn(&File) -> T) -> Option<Rc<T>> {
        let file = File::open(path).ok()?;
        let which = file.metadata().ok()?;
        let derive = || Rc::new(derive(&file));
        Some(Rc::clone(self.0.entry((which.dev(), which.ino())).or_insert_with(derive)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_is_found_by_its_whole_name() {
        let file = File::open(std::env::current_exe().expect("a path")).expect("it is there");
        let symbols = Symbols::read(&file, 0).expect("a program");
        assert!(symbols.find("main").is_some_and(|main| main.length > 0) && symbols.find("mai").is_none());
    }
}
