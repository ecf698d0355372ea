//! Writes a process to an ELF core file, in the format in which Linux writes one.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use object::elf::{self, FileHeader64, Ident, NoteHeader64, ProgramHeader64};
use object::pod::{bytes_of, bytes_of_slice};
use object::{LittleEndian, U16, U32, U64};

use crate::process::{Mapping, Process};
use crate::unexpected;

/// The alignment of the segments, and the unit of the offsets in the note that lists the mapped files.
const PAGE: u64 = 4096;
/// The number of bytes that are copied at once. Chunks that hold only zeros become holes in the file.
const CHUNK: usize = 64 << 10;
/// The size of the largest mapping whose contents are written. Sanitizers reserve terabytes that they hardly use.
const MAX_MAPPING_BYTES: u64 = 4 << 30;

/// The offsets of the thread ID and of the registers in `struct elf_prstatus`, and the size of what follows them.
const STATUS_ID: usize = 32;
const STATUS_REGISTERS: usize = 112;
const STATUS_TAIL: usize = 8;
/// The offsets of the process ID and of the program's name in `struct elf_prpsinfo`, and the size of the structure.
const INFO_ID: usize = 24;
const INFO_NAME: usize = 40;
const INFO_SIZE: usize = 136;
/// The maximum length of the program's name in that structure.
const MAX_NAME: usize = 15;

pub(crate) fn write(process: &Process, threads: &[(i32, &[u64])], file: &File) -> io::Result<()> {
    let (notes, count) = (notes(process, threads)?, process.mappings.len() + 1);
    let notes_at =
        (size_of::<FileHeader64<LittleEndian>>() + count * size_of::<ProgramHeader64<LittleEndian>>()) as u64;
    let mut segments = vec![segment(elf::PT_NOTE, 0, [notes_at, notes.len() as u64], [0, 0])];
    let mut end = (notes_at + notes.len() as u64).next_multiple_of(PAGE);
    for mapping in &process.mappings {
        let Mapping { addresses, is_readable, is_writable, is_executable, .. } = mapping;
        let flags = u32::from(*is_readable) * elf::PF_R
            + u32::from(*is_writable) * elf::PF_W
            + u32::from(*is_executable) * elf::PF_X;
        let stored = stored_size(mapping);
        segments.push(segment(elf::PT_LOAD, flags, [end, stored], [addresses.start, addresses.end - addresses.start]));
        copy(process, addresses.start, stored, file, end)?;
        end += stored;
    }
    let header = header(u16::try_from(count).map_err(|_| unexpected("the process has too many mappings"))?);
    file.write_all_at(&[bytes_of(&header), bytes_of_slice(&segments), &notes].concat(), 0)?;
    file.set_len(end)
}

/// Returns how many bytes of a mapping are written. Debuggers read code from the program's files.
fn stored_size(mapping: &Mapping) -> u64 {
    let size = mapping.addresses.end - mapping.addresses.start;
    let is_code = mapping.is_executable && mapping.is_file();
    if mapping.is_readable && !is_code && size <= MAX_MAPPING_BYTES { size } else { 0 }
}

/// Copies memory to the file at `position`. Memory that cannot be read, such as the kernel's own pages, stays zero.
fn copy(process: &Process, address: u64, size: u64, file: &File, position: u64) -> io::Result<()> {
    let (mut buffer, zeros) = (vec![0; CHUNK], vec![0; CHUNK]);
    for offset in (0..size).step_by(CHUNK) {
        let chunk = &mut buffer[..usize::try_from(size - offset).map_or(CHUNK, |left| left.min(CHUNK))];
        chunk.fill(0);
        // The end of a mapping may lie beyond the end of its file. The bytes before that are still read.
        process.read_into(address + offset, chunk).ok();
        if *chunk != zeros[..chunk.len()] {
            file.write_all_at(chunk, position + offset)?;
        }
    }
    Ok(())
}

/// Returns the notes that describe the process, its threads and its mapped files.
fn notes(process: &Process, threads: &[(i32, &[u64])]) -> io::Result<Vec<u8>> {
    let words = |words: &[u64]| words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<u8>>();
    let put = |bytes: &mut [u8], at: usize, field: &[u8]| bytes[at..at + field.len()].copy_from_slice(field);
    let mut notes = Vec::new();
    for (id, registers) in threads {
        let mut status = [vec![0; STATUS_REGISTERS], words(registers), vec![0; STATUS_TAIL]].concat();
        put(&mut status, STATUS_ID, &id.to_le_bytes());
        notes.extend(note(elf::NT_PRSTATUS, &status));
    }

    // The main thread is the oldest, so it has the lowest ID, and that is also the ID of the process.
    let (mut info, name) = (vec![0; INFO_SIZE], process.executable()?.file_name().as_bytes());
    put(&mut info, INFO_ID, &threads.iter().map(|(id, _)| *id).min().unwrap_or_default().to_le_bytes());
    put(&mut info, INFO_NAME, &name[..name.len().min(MAX_NAME)]);
    notes.extend(note(elf::NT_PRPSINFO, &info));
    notes.extend(note(elf::NT_AUXV, &process.auxiliary_vector()?));

    let files: Vec<_> = process.mappings.iter().filter(|mapping| mapping.is_file()).collect();
    let mut list = words(&[files.len() as u64, PAGE]);
    list.extend(files.iter().flat_map(|file| words(&[file.addresses.start, file.addresses.end, file.offset / PAGE])));
    list.extend(files.iter().flat_map(|file| file.path.bytes().chain([0])));
    notes.extend(note(elf::NT_FILE, &list));
    Ok(notes)
}

fn note(kind: u32, contents: &[u8]) -> Vec<u8> {
    const OWNER: &[u8] = b"CORE\0";
    let size = |bytes: &[u8]| U32::new(LittleEndian, u32::try_from(bytes.len()).expect("a note has a few MiB at most"));
    let header = NoteHeader64 { n_namesz: size(OWNER), n_descsz: size(contents), n_type: U32::new(LittleEndian, kind) };
    let mut note = Vec::new();
    for part in [bytes_of(&header), OWNER, contents] {
        note.extend_from_slice(part);
        note.resize(note.len().next_multiple_of(4), 0);
    }
    note
}

/// Returns the header of a segment, given its start and its size in the file and in memory.
fn segment(kind: u32, flags: u32, in_file: [u64; 2], in_memory: [u64; 2]) -> ProgramHeader64<LittleEndian> {
    let word = |value| U64::new(LittleEndian, value);
    ProgramHeader64 {
        p_type: U32::new(LittleEndian, kind),
        p_flags: U32::new(LittleEndian, flags),
        p_offset: word(in_file[0]),
        p_vaddr: word(in_memory[0]),
        p_paddr: word(0),
        p_filesz: word(in_file[1]),
        p_memsz: word(in_memory[1]),
        p_align: word(if kind == elf::PT_LOAD { PAGE } else { 4 }),
    }
}

fn header(segments: u16) -> FileHeader64<LittleEndian> {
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
            padding: [0; 7],
        },
        e_type: half(elf::ET_CORE),
        e_machine: half(if cfg!(target_arch = "x86_64") { elf::EM_X86_64 } else { elf::EM_AARCH64 }),
        e_version: U32::new(LittleEndian, elf::EV_CURRENT.into()),
        e_entry: U64::new(LittleEndian, 0),
        e_phoff: U64::new(LittleEndian, size_of::<FileHeader64<LittleEndian>>() as u64),
        e_shoff: U64::new(LittleEndian, 0),
        e_flags: U32::new(LittleEndian, 0),
        e_ehsize: size(size_of::<FileHeader64<LittleEndian>>()),
        e_phentsize: size(size_of::<ProgramHeader64<LittleEndian>>()),
        e_phnum: half(segments),
        e_shentsize: half(0),
        e_shnum: half(0),
        e_shstrndx: half(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_contents_of_an_oversized_mapping_are_left_out() {
        let mapping = |size| Mapping {
            addresses: PAGE..PAGE + size,
            is_readable: true,
            is_writable: true,
            is_executable: false,
            offset: 0,
            path: String::new(),
        };
        let sizes = [MAX_MAPPING_BYTES, MAX_MAPPING_BYTES + PAGE];
        assert_eq!(sizes.map(|size| stored_size(&mapping(size))), [MAX_MAPPING_BYTES, 0]);
    }
}
