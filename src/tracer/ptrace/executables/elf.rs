//! Reads function symbols and code from 64-bit ELF files, loading only the parts of a file that are needed.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::rc::Rc;

use object::LittleEndian;
use object::elf::{FileHeader64, PT_LOAD, SHT_DYNSYM, SHT_SYMTAB, STT_FUNC, SectionHeader64, Sym64};
use object::read::elf::{FileHeader as _, ProgramHeader as _, SectionHeader as _, Sym as _};
use object::read::{ReadCache, ReadRef};

/// The maximum number of bytes read from a symbol table or string table. The rest of a larger table is ignored.
const MAX_TABLE_BYTES: u64 = 64 << 20;

/// The symbols of an ELF file: its full symbol table, or its dynamic one if the file is stripped.
#[derive(Debug, Default)]
pub(crate) struct Symbols {
    /// The address of the entry point.
    pub(crate) entry: u64,
    /// The symbols of the functions that the file defines, in table order.
    functions: Vec<Sym64<LittleEndian>>,
    /// The string table.
    names: Vec<u8>,
}

/// A function defined in an ELF file.
pub(crate) struct Symbol<'a> {
    /// The string table from the function's NUL-terminated name onward.
    name: &'a [u8],
    pub(crate) offset: u64,
    pub(crate) length: u64,
}

impl Symbol<'_> {
    pub(crate) fn starts_with(&self, prefix: &str) -> bool {
        self.name.starts_with(prefix.as_bytes())
    }
}

impl Symbols {
    /// Reads the symbols of a file. Returns `None` if the file is malformed or has no symbol table.
    pub(crate) fn read(file: &File) -> Option<Self> {
        Self::parse(&ReadCache::new(file))
    }

    /// Like [`Symbols::read`], for any ELF image.
    pub(crate) fn parse<'a>(image: impl ReadRef<'a>) -> Option<Self> {
        let header = FileHeader64::<LittleEndian>::parse(image).ok()?;
        let sections = header.section_headers(LittleEndian, image).ok()?;
        let of_type = |wanted| sections.iter().find(|section| section.sh_type(LittleEndian) == wanted);
        let table = of_type(SHT_SYMTAB).or_else(|| of_type(SHT_DYNSYM))?;
        // A symbol table's `sh_link` is the index of its string table.
        let strings = sections.get(table.sh_link(LittleEndian) as usize)?;

        let functions = read_defined_functions(image, table)?;
        let names = image.read_bytes_at(strings.sh_offset(LittleEndian), capped_size(strings)).ok()?;
        Some(Self { entry: header.e_entry(LittleEndian), functions, names: names.to_vec() })
    }

    pub(super) fn functions(&self) -> impl Iterator<Item = Symbol<'_>> {
        self.functions.iter().filter_map(|symbol| {
            let name = self.names.get(symbol.st_name(LittleEndian) as usize..)?;
            Some(Symbol { name, offset: symbol.st_value(LittleEndian), length: symbol.st_size(LittleEndian) })
        })
    }

    pub(crate) fn find(&self, name: &str) -> Option<Symbol<'_>> {
        self.functions().find(|symbol| symbol.starts_with(name) && symbol.name.get(name.len()) == Some(&0))
    }
}

/// Reads the entries of a symbol table that define a function.
fn read_defined_functions<'a>(
    image: impl ReadRef<'a>,
    table: &SectionHeader64<LittleEndian>,
) -> Option<Vec<Sym64<LittleEndian>>> {
    let count = capped_size(table) as usize / size_of::<Sym64<LittleEndian>>();
    let symbols: &[Sym64<LittleEndian>] = image.read_slice_at(table.sh_offset(LittleEndian), count).ok()?;
    let defined = symbols.iter().filter(|symbol| symbol.st_type() == STT_FUNC && !symbol.is_undefined(LittleEndian));
    Some(defined.copied().collect())
}

fn capped_size(table: &SectionHeader64<LittleEndian>) -> u64 {
    table.sh_size(LittleEndian).min(MAX_TABLE_BYTES)
}

/// The code segment of an executable.
#[derive(Debug, Default)]
pub(super) struct Code {
    /// The segment's address minus the entry point's address, computed with wrapping arithmetic.
    pub(super) from_entry: u64,
    pub(crate) bytes: Vec<u8>,
}

impl Code {
    /// Reads the segment that contains the entry point. Returns `None` if the file is malformed or the segment is
    /// larger than `max_bytes`.
    pub(crate) fn read(file: &File, max_bytes: u64) -> Option<Self> {
        let image = &ReadCache::new(file);
        let header = FileHeader64::<LittleEndian>::parse(image).ok()?;
        let entry = header.e_entry(LittleEndian);
        let segments = header.program_headers(LittleEndian, image).ok()?;
        let segment = segments.iter().find(|segment| {
            let address = segment.p_vaddr(LittleEndian);
            let length = segment.p_filesz(LittleEndian);
            let contains_entry = entry.wrapping_sub(address) < length;
            segment.p_type(LittleEndian) == PT_LOAD && contains_entry && length <= max_bytes
        })?;
        // Reading through the cache would keep a second copy of the segment.
        let mut bytes = vec![0; segment.p_filesz(LittleEndian) as usize];
        file.read_exact_at(&mut bytes, segment.p_offset(LittleEndian)).ok()?;
        Some(Self { from_entry: segment.p_vaddr(LittleEndian).wrapping_sub(entry), bytes })
    }
}

/// Caches a value computed from each file, keyed by device and inode, because all nodes usually run the same files.
pub(crate) struct FileCache<T>(BTreeMap<(u64, u64), Rc<T>>);

impl<T> FileCache<T> {
    pub(crate) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Returns the value for a file, computing it on first use. Returns `None` if the file cannot be opened.
    pub(crate) fn get_or_compute(&mut self, path: impl AsRef<Path>, derive: fn(&File) -> T) -> Option<Rc<T>> {
        let file = File::open(path).ok()?;
        let status = file.metadata().ok()?;
        let key = (status.dev(), status.ino());
        let value = self.0.entry(key).or_insert_with(|| Rc::new(derive(&file)));
        Some(Rc::clone(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_is_found_only_by_its_full_name() {
        let file = File::open(std::env::current_exe().expect("the test executable has a path"))
            .expect("the test executable exists");
        let symbols = Symbols::read(&file).expect("the test executable has symbols");
        assert!(symbols.find("main").is_some_and(|main| main.length > 0) && symbols.find("mai").is_none());
    }

    #[test]
    fn a_file_that_is_not_elf_has_no_symbols_or_code() {
        let file = File::open(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml")).expect("the manifest exists");
        assert!(Symbols::read(&file).is_none() && Code::read(&file, u64::MAX).is_none());
    }
}
