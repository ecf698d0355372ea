//! Reads executables and shared libraries: their symbols, unwind tables and source lines.

use std::any::Any;
use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::io::{self, Read as _};
use std::rc::Rc;

use flate2::read::ZlibDecoder;
use gimli::{NativeEndian, SectionId};
use object::read::elf::ElfFile64;
use object::{CompressionFormat, Object as _, ObjectSection as _, ObjectSegment as _, ObjectSymbol as _};

use crate::process::{Mapping, Process};
use crate::unwind_tables::{Section, UnwindTables};
use crate::{Frame, Stack, unexpected};

type Elf<'a> = ElfFile64<'a, object::NativeEndian>;

/// The debug information of an image.
pub(crate) struct DebugInfo {
    pub(crate) dwarf: gimli::Dwarf<Section>,
    lines: addr2line::Context<Section>,
}

/// An ELF file. Its parts are parsed when they are first needed.
pub(crate) struct Image {
    bytes: Vec<u8>,
    /// The address at which the start of the file was linked.
    base: u64,
    symbols: RefCell<HashMap<&'static str, Option<u64>>>,
    unwind_tables: OnceCell<UnwindTables>,
    debug_info: OnceCell<Option<DebugInfo>>,
    has_own_code: OnceCell<bool>,
    full_paths: RefCell<HashMap<String, Rc<str>>>,
    frames: RefCell<HashMap<u64, Rc<[Frame]>>>,
    /// The layout of the language runtime's structures, which the module for that language reads once.
    pub(crate) runtime_layout: OnceCell<Box<dyn Any>>,
}

impl std::fmt::Debug for Image {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Image").field("base", &self.base).finish_non_exhaustive()
    }
}

impl Image {
    fn read(path: &str) -> io::Result<Self> {
        let bytes = std::fs::read(path)?;
        let first = Elf::parse(&bytes).map_err(unexpected)?.segments().next().map(|it| (it.address(), it.file_range()));
        let (address, (offset, _)) = first.ok_or_else(|| unexpected("the file has no segments"))?;
        Ok(Self {
            bytes,
            base: address.wrapping_sub(offset),
            symbols: RefCell::default(),
            unwind_tables: OnceCell::new(),
            debug_info: OnceCell::new(),
            has_own_code: OnceCell::new(),
            full_paths: RefCell::default(),
            frames: RefCell::default(),
            runtime_layout: OnceCell::new(),
        })
    }

    fn elf(&self) -> Elf<'_> {
        Elf::parse(&self.bytes).expect("`read` has parsed the file")
    }

    pub(crate) fn has_section(&self, name: &str) -> bool {
        self.elf().section_by_name(name).is_some()
    }

    /// Returns the address and the uncompressed contents of a section. A missing or unreadable section is empty.
    fn section(&self, id: SectionId) -> (u64, Section) {
        let elf = self.elf();
        // Go before 1.19 renames the sections that it compresses.
        let section = elf.section_by_name(id.name()).or_else(|| elf.section_by_name(&id.name().replacen('.', ".z", 1)));
        let contents = section.as_ref().and_then(|section| {
            let stored = section.compressed_data().ok()?;
            if stored.format == CompressionFormat::None {
                return Some(stored.data.into());
            }
            let mut bytes = Vec::new();
            ZlibDecoder::new(stored.data).read_to_end(&mut bytes).ok().map(|_| bytes.into())
        });
        (section.map_or(0, |section| section.address()), Section::new(contents.unwrap_or_default(), NativeEndian))
    }

    pub(crate) fn unwind_tables(&self) -> &UnwindTables {
        self.unwind_tables
            .get_or_init(|| UnwindTables::new(self.section(SectionId::EhFrame), self.section(SectionId::DebugFrame).1))
    }

    pub(crate) fn debug_info(&self) -> Option<&DebugInfo> {
        let load = || {
            let sections = gimli::DwarfSections::load(|id| Ok::<_, gimli::Error>(self.section(id).1)).ok()?;
            let dwarf = sections.borrow(Clone::clone);
            dwarf.units().next().ok()??;
            Some(DebugInfo { dwarf, lines: addr2line::Context::from_dwarf(sections.borrow(Clone::clone)).ok()? })
        };
        self.debug_info.get_or_init(load).as_ref()
    }

    /// Returns whether any source file in the debug information is the program's own. A Rust program that was built
    /// without debug information may still have that of the standard library.
    pub(crate) fn has_own_code(&self, is_own: fn(&str) -> bool) -> bool {
        *self.has_own_code.get_or_init(|| {
            let locations = self.debug_info().and_then(|info| info.lines.find_location_range(0, u64::MAX).ok());
            locations.into_iter().flatten().any(|(_, _, location)| location.file.is_some_and(is_own))
        })
    }

    /// Completes the path of a source file that is relative to the compiler's working directory. The path is unchanged
    /// unless exactly one such directory in the debug information has the file and is accepted by `is_own`.
    pub(crate) fn full_path(&self, path: &str, is_own: fn(&str) -> bool) -> Rc<str> {
        let find = || {
            let DebugInfo { dwarf, .. } = self.debug_info().filter(|_| !path.starts_with('/'))?;
            let (mut headers, mut found) = (dwarf.units(), BTreeSet::new());
            while let Some(header) = headers.next().ok()? {
                let Some(folder) = dwarf.unit(header).ok()?.comp_dir else { continue };
                found.insert(format!("{}/{path}", String::from_utf8_lossy(&folder)));
            }
            found.retain(|full| is_own(full) && std::path::Path::new(full).is_file());
            found.pop_first().filter(|_| found.is_empty())
        };
        let mut known = self.full_paths.borrow_mut();
        Rc::clone(known.entry(path.to_owned()).or_insert_with(|| find().as_deref().unwrap_or(path).into()))
    }

    /// Returns the calls at a linked address, innermost first. There are several if functions were inlined.
    pub(crate) fn frames(&self, address: u64) -> Rc<[Frame]> {
        let find = || {
            let mut frames = Vec::new();
            let found = self.debug_info().and_then(|info| info.lines.find_frames(address).skip_all_loads().ok());
            if let Some(mut found) = found {
                while let Ok(Some(frame)) = found.next() {
                    let Some(addr2line::Location { file: Some(file), line: Some(line @ 1..), .. }) = frame.location
                    else {
                        continue;
                    };
                    let function = frame.function.as_ref().and_then(|name| name.demangle().ok()).unwrap_or_default();
                    frames.push(Frame { file: file.into(), line, function: function.into() });
                }
            }
            frames.into()
        };
        Rc::clone(self.frames.borrow_mut().entry(address).or_insert_with(find))
    }
}

/// An image in the address space of a process.
#[derive(Debug, Clone)]
pub(crate) struct Loaded {
    pub(crate) image: Rc<Image>,
    /// The difference between addresses in the process and linked addresses.
    pub(crate) bias: u64,
}

impl Loaded {
    /// Returns the address in the process of each row of the line table, with those of its frames that `is_own`
    /// accepts. Rows without such frames are left out.
    pub(crate) fn lines(&self, is_own: impl Fn(&Frame) -> bool) -> Vec<(u64, Stack)> {
        let text = self.image.elf().section_by_name(".text").map(|text| (text.address(), text.size()));
        let (Some(info), Some((start, size))) = (self.image.debug_info(), text) else { return Vec::new() };
        let rows: Vec<_> = info.lines.find_location_range(start, start + size).into_iter().flatten().collect();
        // Looking up frames is slow, so skip the libraries before and after the program's own code. The rows in between
        // are all needed, because a line may consist of nothing but an inlined call to a library.
        let may_be_own = |(.., row): &(u64, u64, addr2line::Location<'_>)| {
            row.file.is_some_and(|file| is_own(&Frame { file: file.into(), line: 1, function: "main.".into() }))
        };
        let Some((first, last)) = rows.iter().position(may_be_own).zip(rows.iter().rposition(may_be_own)) else {
            return Vec::new();
        };
        let line = |(address, ..): &(u64, u64, _)| {
            let frames: Stack = self.image.frames(*address).iter().filter(|frame| is_own(frame)).cloned().collect();
            (!frames.is_empty()).then(|| (address.wrapping_add(self.bias), frames))
        };
        rows[first..=last].iter().filter_map(line).collect()
    }

    /// Returns the address of a symbol in the process.
    pub(crate) fn symbol(&self, name: &'static str) -> Option<u64> {
        self.find_symbol(name, |symbol| symbol == name)
    }

    /// Like [`symbol`](Self::symbol), for a Rust item, whose symbol also has its path and a hash.
    pub(crate) fn rust_symbol(&self, name: &'static str) -> Option<u64> {
        self.find_symbol(name, |symbol| symbol.contains(name))
    }

    fn find_symbol(&self, name: &'static str, is_match: impl Fn(&str) -> bool) -> Option<u64> {
        let find = || {
            let elf = self.image.elf();
            let mut symbols = elf.dynamic_symbols().chain(elf.symbols());
            symbols
                .find(|symbol| symbol.is_definition() && symbol.name().is_ok_and(&is_match))
                .map(|symbol| symbol.address())
        };
        let linked = *self.image.symbols.borrow_mut().entry(name).or_insert_with(find);
        linked.map(|address| address.wrapping_add(self.bias))
    }
}

/// The images that have been read, by their path. The files must not change during a run.
#[derive(Debug, Default)]
pub(crate) struct Images(HashMap<String, Rc<Image>>);

impl Images {
    /// Returns the image that a mapping belongs to.
    pub(crate) fn load(&mut self, process: &Process, mapping: &Mapping) -> io::Result<Loaded> {
        let is_start = |other: &&Mapping| {
            other.path == mapping.path && other.offset == 0 && other.addresses.start <= mapping.addresses.start
        };
        let start = process.mappings.iter().rfind(is_start).filter(|start| start.is_file());
        let start = start.ok_or_else(|| unexpected("the code is not part of a file"))?;
        if !self.0.contains_key(&start.path) {
            self.0.insert(start.path.clone(), Rc::new(Image::read(&process.file(&start.path))?));
        }
        let image = Rc::clone(&self.0[&start.path]);
        Ok(Loaded { bias: start.addresses.start.wrapping_sub(image.base), image })
    }
}
