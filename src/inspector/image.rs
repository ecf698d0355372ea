//! Reads executables and shared libraries: their symbols, unwind tables and source lines.

use std::any::Any;
use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use flate2::read::ZlibDecoder;
use gimli::{NativeEndian, SectionId};
use object::read::elf::{ElfFile64, ElfSection64};
use object::{CompressionFormat, Object as _, ObjectSection as _, ObjectSegment as _, ObjectSymbol as _};

use crate::process::{Mapping, Process};
use crate::unwind_tables::{Section, UnwindTables};
use crate::{Frame, Stack, native_sources, unexpected};

type Elf<'a> = ElfFile64<'a, object::NativeEndian>;
type ElfSection<'data, 'file> = ElfSection64<'data, 'file, object::NativeEndian>;

/// Finds a DWARF section. Go before 1.19 renames the sections that it compresses, as in `.zdebug_info`.
fn find_section<'data, 'file>(elf: &'file Elf<'data>, id: SectionId) -> Option<ElfSection<'data, 'file>> {
    elf.section_by_name(id.name()).or_else(|| elf.section_by_name(&id.name().replacen('.', ".z", 1)))
}

/// Returns the contents of a section that is either uncompressed or compressed with zlib.
fn uncompressed(section: &ElfSection<'_, '_>) -> Option<Rc<[u8]>> {
    let stored = section.compressed_data().ok()?;
    if stored.format == CompressionFormat::None {
        return Some(stored.data.into());
    }
    let mut bytes = Vec::new();
    ZlibDecoder::new(stored.data).read_to_end(&mut bytes).ok()?;
    Some(bytes.into())
}

/// The debug information of an image.
pub(crate) struct DebugInfo {
    pub(crate) dwarf: gimli::Dwarf<Section>,
    lines: addr2line::Context<Section>,
}

impl DebugInfo {
    /// Returns the working directories in which the compiler has built the program's units.
    fn compilation_directories(&self) -> gimli::Result<BTreeSet<String>> {
        let mut directories = BTreeSet::new();
        let mut headers = self.dwarf.units();
        while let Some(header) = headers.next()? {
            if let Some(directory) = self.dwarf.unit(header)?.comp_dir {
                directories.insert(String::from_utf8_lossy(&directory).into_owned());
            }
        }
        Ok(directories)
    }
}

/// A row of the line table.
struct LineRow<'a> {
    linked_address: u64,
    file: Option<&'a str>,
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
    /// The type is erased, because the module that defines it depends on this one.
    runtime_layout: OnceCell<Box<dyn Any>>,
}

impl std::fmt::Debug for Image {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Image").field("base", &self.base).finish_non_exhaustive()
    }
}

impl Image {
    fn read(path: &Path) -> io::Result<Self> {
        let bytes = std::fs::read(path)?;
        let elf = Elf::parse(&bytes).map_err(unexpected)?;
        let first_segment = elf.segments().next().ok_or_else(|| unexpected("the file has no segments"))?;
        let (file_offset, _) = first_segment.file_range();
        let base = first_segment.address().wrapping_sub(file_offset);

        Ok(Self {
            bytes,
            base,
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

    /// Returns the uncompressed contents of a section. A missing or unreadable section is empty.
    fn section(&self, id: SectionId) -> Section {
        let contents = find_section(&self.elf(), id).and_then(|section| uncompressed(&section));
        Section::new(contents.unwrap_or_default(), NativeEndian)
    }

    pub(crate) fn unwind_tables(&self) -> &UnwindTables {
        self.unwind_tables.get_or_init(|| {
            let eh_frame_address = find_section(&self.elf(), SectionId::EhFrame).map_or(0, |section| section.address());
            UnwindTables::new(self.section(SectionId::EhFrame), eh_frame_address, self.section(SectionId::DebugFrame))
        })
    }

    /// Returns the layout of the language runtime's structures, which `read` supplies at the first call. Panics if a
    /// later call asks for another type.
    pub(crate) fn runtime_layout<T: Any>(&self, read: impl FnOnce() -> T) -> &T {
        let layout = self.runtime_layout.get_or_init(|| Box::new(read()));
        layout.downcast_ref().expect("an image has one runtime")
    }

    pub(crate) fn debug_info(&self) -> Option<&DebugInfo> {
        self.debug_info.get_or_init(|| self.parse_debug_info()).as_ref()
    }

    /// Returns `None` if the debug information is unreadable or has no compilation unit.
    fn parse_debug_info(&self) -> Option<DebugInfo> {
        let Ok(sections) = gimli::DwarfSections::load(|id| Ok::<_, !>(self.section(id)));
        let dwarf = sections.borrow(Section::clone);
        let has_units = matches!(dwarf.units().next(), Ok(Some(_)));
        if !has_units {
            return None;
        }
        // The context needs a `Dwarf` of its own. Cloned sections share their bytes.
        let lines = addr2line::Context::from_dwarf(sections.borrow(Section::clone)).ok()?;
        Some(DebugInfo { dwarf, lines })
    }

    /// Returns whether any source file in the debug information is the program's own. A Rust program that was built
    /// without debug information may still have that of the standard library.
    pub(crate) fn has_own_code(&self) -> bool {
        *self.has_own_code.get_or_init(|| {
            let Some(info) = self.debug_info() else { return false };
            let Ok(mut rows) = info.lines.find_location_range(0, u64::MAX) else { return false };
            rows.any(|(_, _, location)| location.file.is_some_and(native_sources::is_own))
        })
    }

    /// Completes the path of a source file that is relative to the compiler's working directory. The path is unchanged
    /// unless exactly one such directory in the debug information has the file, not counting those of libraries.
    pub(crate) fn full_path(&self, path: &str) -> Rc<str> {
        let mut cache = self.full_paths.borrow_mut();
        let full_path = cache
            .entry(path.to_owned())
            .or_insert_with(|| self.find_source_file(path).as_deref().unwrap_or(path).into());
        Rc::clone(full_path)
    }

    /// Looks for a relative path in the directory of each compilation unit. Returns the full path if exactly one such
    /// file exists outside of libraries.
    fn find_source_file(&self, path: &str) -> Option<String> {
        if path.starts_with('/') {
            return None;
        }

        let directories = self.debug_info()?.compilation_directories().ok()?;
        let mut files: Vec<_> = directories
            .iter()
            .map(|directory| format!("{directory}/{path}"))
            .filter(|file| native_sources::is_own(file) && Path::new(file).is_file())
            .collect();
        if files.len() == 1 { files.pop() } else { None }
    }

    /// Returns the linked address of the first defined symbol whose name matches.
    fn find_symbol(&self, is_match: impl Fn(&str) -> bool) -> Option<u64> {
        let elf = self.elf();
        let mut symbols = elf.dynamic_symbols().chain(elf.symbols());
        let symbol = symbols.find(|symbol| symbol.is_definition() && symbol.name().is_ok_and(&is_match))?;
        Some(symbol.address())
    }

    /// Returns the rows of the line table that describe `.text`.
    fn line_rows(&self) -> Option<Vec<LineRow<'_>>> {
        let elf = self.elf();
        let text = elf.section_by_name(".text")?;
        let rows = self.debug_info()?.lines.find_location_range(text.address(), text.address() + text.size()).ok()?;
        Some(rows.map(|(linked_address, _, location)| LineRow { linked_address, file: location.file }).collect())
    }

    /// Returns the calls at a linked address, innermost first. There are several if functions were inlined.
    pub(crate) fn frames(&self, address: u64) -> Rc<[Frame]> {
        let mut cache = self.frames.borrow_mut();
        Rc::clone(cache.entry(address).or_insert_with(|| self.find_frames(address).into()))
    }

    /// Looks up the calls at a linked address in the debug information. Leaves out calls without a source line.
    fn find_frames(&self, address: u64) -> Vec<Frame> {
        let Some(info) = self.debug_info() else { return Vec::new() };
        let Ok(mut calls) = info.lines.find_frames(address).skip_all_loads() else { return Vec::new() };

        let mut frames = Vec::new();
        while let Ok(Some(call)) = calls.next() {
            // In DWARF, line 0 means that the code belongs to no line.
            if let Some(addr2line::Location { file: Some(file), line: Some(line @ 1..), .. }) = call.location {
                let function = call.function.as_ref().and_then(|name| name.demangle().ok()).unwrap_or_default();
                frames.push(Frame { file: file.into(), line, function: function.into() });
            }
        }
        frames
    }
}

/// An image in the address space of a process.
#[derive(Debug, Clone)]
pub(crate) struct Loaded {
    pub(crate) image: Rc<Image>,
    /// The difference between addresses in the process and linked addresses.
    bias: u64,
}

impl Loaded {
    /// Converts an address in the process to a linked address.
    pub(crate) fn linked_address(&self, process_address: u64) -> u64 {
        process_address.wrapping_sub(self.bias)
    }

    /// Converts a linked address to an address in the process.
    fn process_address(&self, linked_address: u64) -> u64 {
        linked_address.wrapping_add(self.bias)
    }

    /// Returns the address in the process of each row of the line table, with those of its frames that `is_own`
    /// accepts. Rows without such frames are left out. `may_be_own` must accept the source file of every such frame.
    pub(crate) fn own_lines(
        &self,
        may_be_own: impl Fn(&str) -> bool,
        is_own: impl Fn(&Frame) -> bool,
    ) -> Vec<(u64, Stack)> {
        let rows = self.image.line_rows().unwrap_or_default();
        let mut lines = Vec::new();
        for row in trim_libraries(&rows, may_be_own) {
            let frames = self.image.frames(row.linked_address);
            let own_frames: Stack = frames.iter().filter(|frame| is_own(frame)).cloned().collect();
            if !own_frames.is_empty() {
                lines.push((self.process_address(row.linked_address), own_frames));
            }
        }
        lines
    }

    /// Returns the address of a symbol in the process.
    pub(crate) fn symbol(&self, name: &'static str) -> Option<u64> {
        self.cached_symbol(name, |symbol| symbol == name)
    }

    /// Like [`symbol`](Self::symbol), for a Rust item, whose symbol also has its path and a hash.
    pub(crate) fn rust_symbol(&self, name: &'static str) -> Option<u64> {
        self.cached_symbol(name, |symbol| symbol.contains(name))
    }

    /// Returns the address in the process of the first defined symbol that matches. Each `key` is searched for only
    /// once, so it must always come with the same `is_match`.
    fn cached_symbol(&self, key: &'static str, is_match: impl Fn(&str) -> bool) -> Option<u64> {
        let mut cache = self.image.symbols.borrow_mut();
        let linked_address = cache.entry(key).or_insert_with(|| self.image.find_symbol(is_match));
        linked_address.map(|address| self.process_address(address))
    }
}

/// Drops the rows before and after the program's own code, because looking up their frames is slow. The rows in between
/// are all needed, because a line may consist of nothing but an inlined call to a library.
fn trim_libraries<'a>(rows: &'a [LineRow<'a>], may_be_own: impl Fn(&str) -> bool) -> &'a [LineRow<'a>] {
    let is_candidate = |row: &LineRow<'_>| row.file.is_some_and(&may_be_own);
    let Some(first) = rows.iter().position(is_candidate) else { return &[] };
    let last = rows.iter().rposition(is_candidate).unwrap_or(first);
    &rows[first..=last]
}

/// The images that have been read, by their path. The files must not change during a run.
#[derive(Debug, Default)]
pub(crate) struct Images {
    by_path: HashMap<PathBuf, Rc<Image>>,
}

impl Images {
    /// Returns the image of the program that a process executes.
    pub(crate) fn load_executable(&mut self, process: &Process) -> io::Result<Loaded> {
        self.load(process, process.executable()?)
    }

    /// Returns the image that a mapping belongs to. Reads the file if it is not yet cached.
    pub(crate) fn load(&mut self, process: &Process, mapping: &Mapping) -> io::Result<Loaded> {
        let first_mapping =
            first_mapping_of_image(process, mapping).ok_or_else(|| unexpected("the code is not part of a file"))?;
        let Mapping { path, addresses, .. } = first_mapping;

        let image = if let Some(cached) = self.by_path.get(path) {
            Rc::clone(cached)
        } else {
            let image = Rc::new(Image::read(&process.file(path))?);
            self.by_path.insert(path.clone(), Rc::clone(&image));
            image
        };
        Ok(Loaded { bias: addresses.start.wrapping_sub(image.base), image })
    }
}

/// Returns the first mapping of the image that `mapping` belongs to. Its address is where the image was loaded.
fn first_mapping_of_image<'a>(process: &'a Process, mapping: &Mapping) -> Option<&'a Mapping> {
    if !mapping.is_file() {
        return None;
    }
    // A file may be mapped several times, so take the nearest start at or below the mapping.
    let mut file_starts = process.mappings.iter().filter(|other| other.path == mapping.path && other.offset == 0);
    file_starts.rfind(|other| other.addresses.start <= mapping.addresses.start)
}
