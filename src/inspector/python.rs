//! Reads the stacks of CPython's threads and suspended coroutines from the interpreter's own data structures.

mod layout;
mod lines;

use std::io;
use std::ops::Range;

use crate::image::Images;
use crate::process::{Mapping, Process};
use crate::{Frame, MAX_FRAMES, MAX_TASKS, Missing, Stack, unexpected};
use layout::{Coroutine, Layout, Offset, Position};

/// The maximum length of a name or a line table that is read, in characters or bytes.
const MAX_LENGTH: usize = 1 << 22;
/// The number of bytes that are searched for coroutines at once.
const SEARCH_CHUNK: usize = 1 << 20;

/// The interpreter in a Python process.
pub(crate) struct Python {
    layout: &'static Layout,
    /// The address of `_PyRuntime`.
    runtime: u64,
    /// The addresses of the types of code objects, strings and coroutines.
    code_type: u64,
    string_type: u64,
    coroutine_type: u64,
}

/// Returns the version in the name of an interpreter's executable or library, such as `libpython3.12.so.1.0`.
pub(crate) fn version(mapping: &Mapping) -> Option<&str> {
    let name = mapping.file_name();
    let version = name.strip_prefix("lib").unwrap_or(name).strip_prefix("python")?;
    version.split(".so").next().filter(|version| version.contains('.'))
}

/// Returns whether a frame is in the program's own code. `maelstrom.py` is the usual copy of Maelstrom's library.
pub(crate) fn is_own(Frame { file, .. }: &Frame) -> bool {
    let libraries = ["/lib/python3", "/lib64/python3", "/site-packages/", "/dist-packages/", "/maelstrom.py"];
    !file.starts_with('<') && !libraries.iter().any(|library| file.contains(library))
}

fn own_frames(frames: Vec<Frame>) -> Stack {
    frames.into_iter().filter(is_own).collect()
}

impl Python {
    /// Returns the interpreter if the process has one.
    pub(crate) fn detect(process: &Process, images: &mut Images) -> Result<Option<Self>, Missing> {
        for mapping in process.mappings.iter().filter(|mapping| mapping.offset == 0) {
            let Some(version) = version(mapping) else { continue };
            let layout = Layout::for_version(version).ok_or_else(|| Missing::Runtime(format!("Python {version}")))?;
            let image = images.load(process, mapping)?;
            // An executable that links to `libpython` lacks these symbols, so the search goes on to the library.
            let symbols = ["_PyRuntime", "PyCode_Type", "PyUnicode_Type", "PyCoro_Type"].map(|name| image.symbol(name));
            if let [Some(runtime), Some(code_type), Some(string_type), Some(coroutine_type)] = symbols {
                return Ok(Some(Self { layout, runtime, code_type, string_type, coroutine_type }));
            }
        }
        Ok(None)
    }

    /// Returns the stack of the thread with this stack pointer.
    pub(crate) fn stack(&self, process: &Process, stack_pointer: u64) -> io::Result<Stack> {
        self.frames(process, stack_pointer).map(own_frames)
    }

    /// Returns all frames of the thread with this stack pointer, including those of libraries.
    pub(crate) fn frames(&self, process: &Process, stack_pointer: u64) -> io::Result<Vec<Frame>> {
        let Some(memory) = process.mapping_at(stack_pointer) else { return Ok(Stack::new()) };
        let states = self.thread_states(process)?;
        let state = if memory.path == "[stack]" {
            // The main thread is the oldest, and the states are listed newest first.
            states.last().copied()
        } else {
            // The C library places a thread's descriptor directly above the thread's stack.
            self.thread_with_first_descriptor(process, &states, stack_pointer..memory.addresses.end)
        };
        match state {
            Some(state) => self.frames_of(process, state),
            None => Ok(Vec::new()),
        }
    }

    /// Returns the state of the thread whose descriptor has the lowest address in `addresses`.
    fn thread_with_first_descriptor(&self, process: &Process, states: &[u64], addresses: Range<u64>) -> Option<u64> {
        let mut candidates = Vec::new();
        for &state in states {
            // A thread's ID is the address of its descriptor.
            if let Ok(descriptor) = process.word(state, self.layout.thread_id)
                && addresses.contains(&descriptor)
            {
                candidates.push((descriptor, state));
            }
        }
        candidates.into_iter().min_by_key(|(descriptor, _)| *descriptor).map(|(_, state)| state)
    }

    /// Returns the stack of every thread.
    pub(crate) fn threads(&self, process: &Process) -> io::Result<Vec<Stack>> {
        self.thread_states(process)?.into_iter().map(|state| self.frames_of(process, state).map(own_frames)).collect()
    }

    /// Returns the frame of every suspended coroutine.
    ///
    /// The interpreter keeps no list of coroutines, so this searches the heap for pointers to their type.
    pub(crate) fn coroutines(&self, process: &Process) -> io::Result<Vec<Stack>> {
        let mut stacks = Vec::new();
        for type_field in find_in_heap(process, self.coroutine_type)? {
            if stacks.len() == MAX_TASKS {
                break;
            }
            let object = type_field - layout::TYPE;
            if is_live_object(process, object)
                && let Some(frame) = self.suspended_frame(process, object)?
                && is_own(&frame)
            {
                stacks.push(vec![frame]);
            }
        }
        Ok(stacks)
    }

    /// Reads the frame of the coroutine at an address. Returns `None` unless the coroutine is suspended.
    fn suspended_frame(&self, process: &Process, coroutine: u64) -> io::Result<Option<Frame>> {
        let state_at = |address: u64| process.read(address).map(i8::from_ne_bytes);
        let (frame, is_suspended) = match self.layout.coroutine {
            // The coroutine has a pointer to its frame, which may be null. The frame holds the state.
            Coroutine::Separate { frame: pointer_offset, state: state_offset, suspended } => {
                let frame = process.word(coroutine, pointer_offset)?;
                (frame, frame != 0 && state_at(frame + state_offset)? == suspended)
            }
            // The coroutine holds both the frame and the state.
            Coroutine::Embedded { frame: frame_offset, state: state_offset } => {
                (coroutine + frame_offset, state_at(coroutine + state_offset)? == layout::FRAME_AWAITING)
            }
        };
        if is_suspended { self.frame(process, frame) } else { Ok(None) }
    }

    /// Returns the addresses of the thread states, newest first.
    fn thread_states(&self, process: &Process) -> io::Result<Vec<u64>> {
        let interpreter = self.internal_field(process, self.runtime, self.layout.first_interpreter)?;
        if interpreter == 0 {
            return Ok(Vec::new());
        }

        let mut states = Vec::new();
        let mut state = self.internal_field(process, interpreter, self.layout.first_thread)?;
        while state != 0 && states.len() < MAX_TASKS {
            states.push(state);
            state = process.word(state, layout::NEXT_THREAD)?;
        }
        Ok(states)
    }

    /// Reads a 64-bit field of the structure at `base`, whose layout may depend on the build.
    fn internal_field(&self, process: &Process, base: u64, field: Offset) -> io::Result<u64> {
        let offset = match field {
            Offset::Fixed(offset) => offset,
            Offset::Published(entry) => process.word(self.runtime, entry)?,
        };
        process.word(base, offset)
    }

    /// Returns the frames of the thread with the `PyThreadState` at address `state`, innermost first.
    fn frames_of(&self, process: &Process, state: u64) -> io::Result<Vec<Frame>> {
        // A chain of pointers leads from the state to the innermost frame.
        let mut address = state;
        for offset in self.layout.innermost_frame {
            address = process.word(address, *offset)?;
        }

        let mut frames = Vec::new();
        for _ in 0..MAX_FRAMES {
            if address == 0 {
                break;
            }
            if let Some(frame) = self.frame(process, address)? {
                frames.push(frame);
            }
            address = process.word(address, self.layout.caller)?;
        }
        Ok(frames)
    }

    /// Reads a frame. Returns `None` if it has not started or is internal to the interpreter.
    fn frame(&self, process: &Process, frame: u64) -> io::Result<Option<Frame>> {
        let code = process.word(frame, self.layout.code)? & !layout::POINTER_TAGS;
        if code == 0 || process.word(code, layout::TYPE)? != self.code_type {
            return Ok(None);
        }

        let file = self.source_file(process, code)?;
        let Some(offset) = self.instruction_offset(process, frame, code)? else { return Ok(None) };
        let line = self.line_at(process, code, offset)?;
        let function = self.string(process, process.word(code, self.layout.function_name)?)?;
        Ok(line.map(|line| Frame { file: file.into(), line, function: function.into() }))
    }

    /// Returns the absolute path of a code object's source file, or a placeholder such as `<string>`.
    fn source_file(&self, process: &Process, code: u64) -> io::Result<String> {
        let name = self.string(process, process.word(code, self.layout.file_name)?)?;
        if name.starts_with(['/', '<']) {
            return Ok(name);
        }
        Ok(process.working_directory()?.join(name).to_string_lossy().into_owned())
    }

    /// Returns the byte offset of a frame's current instruction. Returns `None` if the frame has not started, in which
    /// case its position lies before the first instruction.
    fn instruction_offset(&self, process: &Process, frame: u64, code: u64) -> io::Result<Option<u64>> {
        Ok(match self.layout.position {
            Position::Index { field, unit } => u64::try_from(process.int(frame, field)?).ok().map(|index| index * unit),
            Position::Pointer { field, instructions } => process.word(frame, field)?.checked_sub(code + instructions),
        })
    }

    /// Returns the source line of the instruction at a byte offset in a code object, if it has one.
    fn line_at(&self, process: &Process, code: u64, offset: u64) -> io::Result<Option<u32>> {
        let table_object = process.word(code, self.layout.line_table)?;
        let table = contents(process, table_object, layout::BYTES, size_of::<u8>())?;
        let first_line = process.int(code, self.layout.first_line)?;
        Ok(self.layout.line_table_format.line(&table, first_line, offset))
    }

    /// Reads a `str` object. It must be compact, which means that its characters directly follow its header.
    fn string(&self, process: &Process, object: u64) -> io::Result<String> {
        let state = process.int(object, layout::STRING_STATE)?.cast_unsigned();
        let width = ((state >> layout::STRING_KIND_SHIFT) & layout::STRING_KIND_MASK) as usize;
        let is_compact = state & layout::STRING_IS_COMPACT != 0;
        let is_string = process.word(object, layout::TYPE)? == self.string_type;
        if !is_string || !is_compact || !layout::STRING_KINDS.contains(&width) {
            return Err(unexpected("this build of Python has an unknown memory layout"));
        }

        let is_ascii = state & layout::STRING_IS_ASCII != 0;
        let header_size = if is_ascii { self.layout.ascii_header_size } else { self.layout.unicode_header_size };
        let bytes = contents(process, object, header_size, width)?;
        Ok(bytes.chunks(width).map(decode_character).collect())
    }
}

/// Decodes a little-endian code point of up to four bytes.
fn decode_character(bytes: &[u8]) -> char {
    let code_point = bytes.iter().rev().fold(0, |high, byte| (high << u8::BITS) | u32::from(*byte));
    char::from_u32(code_point).unwrap_or(char::REPLACEMENT_CHARACTER)
}

/// Returns the addresses in writable anonymous memory that hold `pointer`. The memory is searched in chunks, whose
/// boundaries never split an aligned pointer.
fn find_in_heap(process: &Process, pointer: u64) -> io::Result<Vec<u64>> {
    let pattern = pointer.to_ne_bytes();
    let mut matches = Vec::new();
    let mut buffer = vec![0; SEARCH_CHUNK];
    for mapping in process.mappings.iter().filter(|it| it.is_writable && !it.is_file()) {
        for start in mapping.addresses.clone().step_by(SEARCH_CHUNK) {
            let remaining = usize::try_from(mapping.addresses.end - start).unwrap_or(usize::MAX);
            let chunk = &mut buffer[..remaining.min(SEARCH_CHUNK)];
            process.read_into(start, chunk)?;
            matches.extend(memchr::memmem::find_iter(chunk, &pattern).map(|offset| start + offset as u64));
        }
    }
    Ok(matches)
}

/// Returns whether an address holds a live object, whose neighbors in the garbage collector's list point back to it.
fn is_live_object(process: &Process, object: u64) -> bool {
    let header = object.wrapping_sub(layout::GC_HEADER_SIZE);
    let follow = |from, link| process.word(from, link).ok().map(|pointer| pointer & !layout::POINTER_TAGS);
    follow(header, layout::GC_NEXT).and_then(|next| follow(next, layout::GC_PREVIOUS)) == Some(header)
        && follow(header, layout::GC_PREVIOUS).and_then(|previous| follow(previous, layout::GC_NEXT)) == Some(header)
}

/// Reads the elements of a `bytes` or `str` object. They start at `offset`, and each takes `width` bytes.
fn contents(process: &Process, object: u64, offset: u64, width: usize) -> io::Result<Vec<u8>> {
    let length = usize::try_from(process.word(object, layout::LENGTH)?).unwrap_or(usize::MAX);
    if length > MAX_LENGTH {
        return Err(unexpected("a name or a line table is too long"));
    }

    let mut bytes = vec![0; width * length];
    process.read_into(object + offset, &mut bytes)?;
    Ok(bytes)
}
