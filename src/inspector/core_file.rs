//! Writes a process to an ELF core file, in the format in which Linux writes one.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;

use object::elf::{self, FileFlags, FileHeader64, Ident, NoteHeader64, NoteType, ProgramFlags, ProgramHeader64};
use object::pod::{bytes_of, bytes_of_slice};
use object::{LittleEndian, U16, U32, U64};

use crate::process::{Mapping, Process, chunks};
use crate::unexpected;

/// The alignment of the segments, and the unit of the offsets in the note that lists the mapped files.
const PAGE: u64 = 4096;
/// The number of bytes that are copied at once. Chunks that hold only zeros become holes in the file.
const CHUNK: usize = 64 << 10;
/// The size of the largest mapping whose contents are written. Sanitizers reserve terabytes that they hardly use.
const MAX_MAPPING_BYTES: u64 = 4 << 30;

/// The sizes of `Elf64_Ehdr` and `Elf64_Phdr`.
const FILE_HEADER_SIZE: usize = size_of::<FileHeader64<LittleEndian>>();
const SEGMENT_HEADER_SIZE: usize = size_of::<ProgramHeader64<LittleEndian>>();
/// The alignment of the header, the name and the contents of an ELF note.
const NOTE_ALIGNMENT: usize = 4;

/// The offsets of `pr_pid` and `pr_reg` in the kernel's `struct elf_prstatus`.
const PRSTATUS_PID_OFFSET: usize = 32;
const PRSTATUS_REGISTERS_OFFSET: usize = 112;
/// The size of `pr_fpvalid` and the padding, which follow the registers in `struct elf_prstatus`.
const PRSTATUS_TAIL_SIZE: usize = 8;
/// The offsets of `pr_pid` and `pr_fname` in the kernel's `struct elf_prpsinfo`, and the size of the structure.
const PRPSINFO_PID_OFFSET: usize = 24;
const PRPSINFO_NAME_OFFSET: usize = 40;
const PRPSINFO_SIZE: usize = 136;
/// The size of `elf_prpsinfo.pr_fname` without its terminating zero.
const MAX_NAME_LENGTH: usize = 15;

/// Writes a core file, which consists of the ELF header, the headers of the segments, the notes and the memory.
/// `threads` has the ID and the registers of each thread.
pub(crate) fn write(process: &Process, threads: &[(i32, &[u64])], file: &File) -> io::Result<()> {
    let notes = notes(process, threads)?;
    let layout = FileLayout::new(&process.mappings, notes.len());

    for (mapping, in_file) in &layout.memory {
        copy_mapping(process, mapping, file, in_file.start)?;
    }
    file.write_all_at(&[layout.headers()?, notes].concat(), 0)?;
    // Zeros were skipped, so the file may still be too short.
    file.set_len(layout.size)
}

/// The bytes of a core file that each segment takes.
struct FileLayout<'a> {
    notes: Range<u64>,
    memory: Vec<(&'a Mapping, Range<u64>)>,
    /// The size of the whole file.
    size: u64,
}

impl<'a> FileLayout<'a> {
    /// Places the notes directly after the headers, and the memory from the next page on.
    fn new(mappings: &'a [Mapping], notes_size: usize) -> Self {
        // Each mapping has a segment, and the notes have another.
        let segment_count = mappings.len() + 1;
        let headers_size = (FILE_HEADER_SIZE + segment_count * SEGMENT_HEADER_SIZE) as u64;
        let notes = headers_size..headers_size + notes_size as u64;

        let mut memory = Vec::new();
        let mut position = notes.end.next_multiple_of(PAGE);
        for mapping in mappings {
            let end = position + stored_size(mapping);
            memory.push((mapping, position..end));
            position = end;
        }
        Self { notes, memory, size: position }
    }

    /// Encodes the ELF header, followed by the headers of the segments.
    fn headers(&self) -> io::Result<Vec<u8>> {
        let mut segments = vec![segment_header(&self.notes, Segment::Notes)];
        for (mapping, in_file) in &self.memory {
            segments.push(segment_header(in_file, Segment::Memory(mapping)));
        }
        let count = u16::try_from(segments.len()).map_err(|_| unexpected("the process has too many mappings"))?;
        Ok([bytes_of(&file_header(count)), bytes_of_slice(&segments)].concat())
    }
}

/// Returns how many bytes of a mapping are written. Debuggers read code from the program's files.
fn stored_size(mapping: &Mapping) -> u64 {
    let size = mapping.addresses.end - mapping.addresses.start;
    let is_code = mapping.is_executable && mapping.is_file();
    if mapping.is_readable && !is_code && size <= MAX_MAPPING_BYTES { size } else { 0 }
}

/// Copies a mapping to the file at `position`. Memory that cannot be read, such as the kernel's own pages, stays zero.
fn copy_mapping(process: &Process, mapping: &Mapping, file: &File, position: u64) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK];
    let zeros = vec![0; CHUNK];
    for (offset, length) in chunks(0..stored_size(mapping), CHUNK) {
        let chunk = &mut buffer[..length];
        chunk.fill(0);
        // The read fails if the mapping extends beyond the end of its file, but still fills in the bytes before that.
        process.read_into(mapping.addresses.start + offset, chunk).ok();

        let is_hole = *chunk == zeros[..length];
        if !is_hole {
            file.write_all_at(chunk, position + offset)?;
        }
    }
    Ok(())
}

/// Returns the notes that describe the process, its threads and its mapped files.
fn notes(process: &Process, threads: &[(i32, &[u64])]) -> io::Result<Vec<u8>> {
    let mut notes = Vec::new();
    for (id, registers) in threads {
        notes.extend(note(elf::NT_PRSTATUS, &thread_status(*id, registers)));
    }

    // The process ID that the program sees is that of its main thread, which is the oldest and so has the lowest ID.
    let pid = threads.iter().map(|(id, _)| *id).min().unwrap_or_default();
    let program_name = process.executable()?.file_name();
    notes.extend(note(elf::NT_PRPSINFO, &process_info(pid, program_name)));
    notes.extend(note(elf::NT_AUXV, &process.auxiliary_vector()?));
    notes.extend(note(elf::NT_FILE, &mapped_files(process)));
    Ok(notes)
}

/// Encodes a `struct elf_prstatus` in which only the thread's ID and registers are set.
fn thread_status(id: i32, registers: &[u64]) -> Vec<u8> {
    let mut status = vec![0; PRSTATUS_REGISTERS_OFFSET];
    set_field(&mut status, PRSTATUS_PID_OFFSET, &id.to_le_bytes());
    push_words(&mut status, registers);
    status.extend([0; PRSTATUS_TAIL_SIZE]);
    status
}

/// Encodes a `struct elf_prpsinfo` in which only the process ID and the program's name are set.
fn process_info(pid: i32, name: &str) -> [u8; PRPSINFO_SIZE] {
    let short_name = &name.as_bytes()[..name.len().min(MAX_NAME_LENGTH)];
    let mut info = [0; PRPSINFO_SIZE];
    set_field(&mut info, PRPSINFO_PID_OFFSET, &pid.to_le_bytes());
    set_field(&mut info, PRPSINFO_NAME_OFFSET, short_name);
    info
}

/// Encodes the contents of an `NT_FILE` note: the number of mappings and the page size, then the place of each mapping,
/// and then their paths as C strings.
fn mapped_files(process: &Process) -> Vec<u8> {
    let files: Vec<_> = process.mappings.iter().filter(|mapping| mapping.is_file()).collect();
    let mut contents = Vec::new();
    push_words(&mut contents, &[files.len() as u64, PAGE]);
    for file in &files {
        push_words(&mut contents, &[file.addresses.start, file.addresses.end, file.offset / PAGE]);
    }
    for file in &files {
        contents.extend_from_slice(file.path.as_os_str().as_bytes());
        contents.push(0);
    }
    contents
}

fn set_field(structure: &mut [u8], offset: usize, value: &[u8]) {
    structure[offset..offset + value.len()].copy_from_slice(value);
}

fn push_words(bytes: &mut Vec<u8>, words: &[u64]) {
    bytes.extend(words.iter().flat_map(|word| word.to_le_bytes()));
}

/// Encodes an ELF note.
fn note(kind: NoteType, contents: &[u8]) -> Vec<u8> {
    const OWNER: &[u8] = b"CORE\0";
    let size = |bytes: &[u8]| U32::new(LittleEndian, u32::try_from(bytes.len()).expect("a note has a few MiB at most"));
    let header = NoteHeader64 { n_namesz: size(OWNER), n_descsz: size(contents), n_type: U32::new(LittleEndian, kind) };
    let mut note = Vec::new();
    for part in [bytes_of(&header), OWNER, contents] {
        note.extend_from_slice(part);
        note.resize(note.len().next_multiple_of(NOTE_ALIGNMENT), 0);
    }
    note
}

/// The contents of a segment.
#[derive(Clone, Copy)]
enum Segment<'a> {
    Notes,
    Memory(&'a Mapping),
}

/// Returns the header of a segment that takes the bytes `in_file` of the core file.
fn segment_header(in_file: &Range<u64>, segment: Segment<'_>) -> ProgramHeader64<LittleEndian> {
    let (kind, flags, in_memory, alignment) = match segment {
        Segment::Notes => (elf::PT_NOTE, ProgramFlags(0), 0..0, NOTE_ALIGNMENT as u64),
        Segment::Memory(mapping) => (elf::PT_LOAD, permission_flags(mapping), mapping.addresses.clone(), PAGE),
    };
    let word = |value| U64::new(LittleEndian, value);
    ProgramHeader64 {
        p_type: U32::new(LittleEndian, kind),
        p_flags: U32::new(LittleEndian, flags),
        p_offset: word(in_file.start),
        p_vaddr: word(in_memory.start),
        p_paddr: word(0),
        p_filesz: word(in_file.end - in_file.start),
        p_memsz: word(in_memory.end - in_memory.start),
        p_align: word(alignment),
    }
}

/// Returns `Elf64_Phdr.p_flags` for a mapping.
fn permission_flags(mapping: &Mapping) -> ProgramFlags {
    let read = if mapping.is_readable { elf::PF_R } else { ProgramFlags(0) };
    let write = if mapping.is_writable { elf::PF_W } else { ProgramFlags(0) };
    let execute = if mapping.is_executable { elf::PF_X } else { ProgramFlags(0) };
    read | write | execute
}

/// Returns the ELF header of a core file, which has no sections. The headers of the segments must follow it directly.
fn file_header(segment_count: u16) -> FileHeader64<LittleEndian> {
    let half = |value| U16::new(LittleEndian, value);
    let size = |bytes: usize| half(u16::try_from(bytes).expect("a header has 64 bytes at most"));
    FileHeader64 {
        e_ident: Ident {
            magic: elf::ELFMAG,
            class: elf::ELFCLASS64,
            data: elf::ELFDATA2LSB,
            version: elf::EV_CURRENT,
            os_abi: elf::ELFOSABI_NONE,
            abi_version: 0,
            padding: Default::default(),
        },
        e_type: U16::new(LittleEndian, elf::ET_CORE),
        e_machine: U16::new(LittleEndian, if cfg!(target_arch = "x86_64") { elf::EM_X86_64 } else { elf::EM_AARCH64 }),
        e_version: U32::new(LittleEndian, elf::EV_CURRENT.0.into()),
        e_entry: U64::new(LittleEndian, 0),
        e_phoff: U64::new(LittleEndian, FILE_HEADER_SIZE as u64),
        e_shoff: U64::new(LittleEndian, 0),
        e_flags: U32::new(LittleEndian, FileFlags(0)),
        e_ehsize: size(FILE_HEADER_SIZE),
        e_phentsize: size(SEGMENT_HEADER_SIZE),
        e_phnum: half(segment_count),
        e_shentsize: half(0),
        e_shnum: half(0),
        e_shstrndx: U16::new(LittleEndian, elf::SHN_UNDEF),
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn the_contents_of_an_oversized_mapping_are_left_out() {
        let mapping = |size| Mapping {
            addresses: PAGE..PAGE + size,
            is_readable: true,
            is_writable: true,
            is_executable: false,
            offset: 0,
            path: PathBuf::new(),
        };
        let sizes = [MAX_MAPPING_BYTES, MAX_MAPPING_BYTES + PAGE];
        assert_eq!(sizes.map(|size| stored_size(&mapping(size))), [MAX_MAPPING_BYTES, 0]);
    }
}
