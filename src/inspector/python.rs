//! Reads the stacks of CPython's threads and suspended coroutines from the interpreter's own data structures.

mod layout;
mod lines;

use std::io;

use crate::image::{Images, Loaded};
use crate::process::{Mapping, Process, chunks};
use crate::{Frame, MAX_FRAMES, MAX_TASKS, Missing, Stack, unexpected};
use layout::{Coroutine, Layout, Offset, Position, StringFlags};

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
    let version = name.trim_prefix("lib").strip_prefix("python")?;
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
        let file_starts = process.mappings.iter().filter(|mapping| mapping.offset == 0);
        for mapping in file_starts {
            let Some(version) = version(mapping) else { continue };
            let layout = Layout::for_version(version).ok_or_else(|| Missing::Runtime(format!("Python {version}")))?;
            let image = images.load(process, mapping)?;
            // An executable that links to `libpython` lacks the symbols, so the search goes on to the library.
            if let Some(python) = Self::from_symbols(&image, layout) {
                return Ok(Some(python));
            }
        }
        Ok(None)
    }

    /// Returns `None` unless the image defines all of the interpreter's symbols.
    fn from_symbols(image: &Loaded, layout: &'static Layout) -> Option<Self> {
        Some(Self {
            layout,
            runtime: image.symbol("_PyRuntime")?,
            code_type: image.symbol("PyCode_Type")?,
            string_type: image.symbol("PyUnicode_Type")?,
            coroutine_type: image.symbol("PyCoro_Type")?,
        })
    }

    /// Returns the stack of the thread with this stack pointer.
    pub(crate) fn stack(&self, process: &Process, stack_pointer: u64) -> io::Result<Stack> {
        self.frames(process, stack_pointer).map(own_frames)
    }

    /// Returns all frames of the thread with this stack pointer, including those of libraries.
    pub(crate) fn frames(&self, process: &Process, stack_pointer: u64) -> io::Result<Vec<Frame>> {
        match self.find_thread_state(process, stack_pointer)? {
            Some(state) => self.thread_frames(process, state),
            None => Ok(Vec::new()),
        }
    }

    /// Returns the address of the `PyThreadState` of the thread with this stack pointer, if the thread has one.
    fn find_thread_state(&self, process: &Process, stack_pointer: u64) -> io::Result<Option<u64>> {
        let Some(stack) = process.mapping_at(stack_pointer) else { return Ok(None) };
        let states = self.thread_states(process)?;
        let is_main_thread = stack.path.as_os_str() == "[stack]";
        if is_main_thread {
            // The main thread is the oldest, and the states are listed newest first.
            return Ok(states.last().copied());
        }

        // The C library places a thread's descriptor directly above the thread's stack.
        let above_stack_pointer = stack_pointer..stack.addresses.end;
        let nearest = states
            .into_iter()
            .filter_map(|state| Some((state, self.thread_descriptor(process, state)?)))
            .filter(|(_, descriptor)| above_stack_pointer.contains(descriptor))
            .min_by_key(|(_, descriptor)| *descriptor);
        Ok(nearest.map(|(state, _)| state))
    }

    /// Returns the address of the C library's descriptor for a `PyThreadState`, or `None` if the state is unreadable.
    fn thread_descriptor(&self, process: &Process, state: u64) -> Option<u64> {
        process.word(state, self.layout.thread_descriptor).ok()
    }

    /// Returns the stack of every thread.
    pub(crate) fn thread_stacks(&self, process: &Process) -> io::Result<Vec<Stack>> {
        let states = self.thread_states(process)?;
        states.into_iter().map(|state| self.thread_frames(process, state).map(own_frames)).collect()
    }

    /// Returns a stack of one frame for every coroutine that is suspended in the program's own code.
    pub(crate) fn coroutine_stacks(&self, process: &Process) -> io::Result<Vec<Stack>> {
        let mut stacks = Vec::new();
        // The interpreter keeps no list of coroutines.
        for coroutine in find_live_objects(process, self.coroutine_type)? {
            if let Some(frame) = self.suspended_frame(process, coroutine)?
                && is_own(&frame)
            {
                stacks.push(vec![frame]);
            }
            if stacks.len() == MAX_TASKS {
                break;
            }
        }
        Ok(stacks)
    }

    /// Reads the frame of the coroutine at an address. Returns `None` unless the coroutine is suspended.
    fn suspended_frame(&self, process: &Process, coroutine: u64) -> io::Result<Option<Frame>> {
        match self.layout.coroutine {
            Coroutine::Separate { frame_pointer, state, suspended } => {
                let frame_address = process.word(coroutine, frame_pointer)?;
                if frame_address == 0 || process.byte(frame_address, state)? != suspended {
                    return Ok(None);
                }
                self.read_frame(process, frame_address)
            }
            Coroutine::Embedded { frame, state } => {
                if process.byte(coroutine, state)? != layout::FRAME_AWAITING {
                    return Ok(None);
                }
                self.read_frame(process, coroutine + frame)
            }
        }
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
    fn thread_frames(&self, process: &Process, state: u64) -> io::Result<Vec<Frame>> {
        let mut frames = Vec::new();
        let mut address = self.innermost_frame_address(process, state)?;
        for _ in 0..MAX_FRAMES {
            if address == 0 {
                break;
            }
            if let Some(frame) = self.read_frame(process, address)? {
                frames.push(frame);
            }
            address = process.word(address, self.layout.caller)?;
        }
        Ok(frames)
    }

    /// Follows the chain of pointers from a `PyThreadState` to its innermost frame. Returns 0 if there is no frame.
    fn innermost_frame_address(&self, process: &Process, state: u64) -> io::Result<u64> {
        self.layout.innermost_frame.iter().try_fold(state, |base, offset| process.word(base, *offset))
    }

    /// Reads a frame. Returns `None` if it is internal to the interpreter, has not started or is at no source line.
    fn read_frame(&self, process: &Process, address: u64) -> io::Result<Option<Frame>> {
        let Some(code) = self.code_object(process, address)? else { return Ok(None) };
        let file = self.source_file(process, code)?;
        let Some(offset) = self.instruction_offset(process, address, code)? else { return Ok(None) };
        let line = self.line_at(process, code, offset)?;
        let function = self.string_field(process, code, self.layout.function_name)?;
        Ok(line.map(|line| Frame { file: file.into(), line, function: function.into() }))
    }

    /// Returns the address of a frame's code object, or `None` if the frame is internal to the interpreter.
    fn code_object(&self, process: &Process, frame: u64) -> io::Result<Option<u64>> {
        let object = process.word(frame, self.layout.code)? & !layout::POINTER_TAGS;
        let is_code = object != 0 && process.word(object, layout::TYPE)? == self.code_type;
        Ok(if is_code { Some(object) } else { None })
    }

    /// Returns the absolute path of a code object's source file, or a placeholder such as `<string>`.
    fn source_file(&self, process: &Process, code: u64) -> io::Result<String> {
        let name = self.string_field(process, code, self.layout.file_name)?;
        if name.starts_with(['/', '<']) {
            return Ok(name);
        }
        Ok(process.working_directory()?.join(name).to_string_lossy().into_owned())
    }

    /// Returns the byte offset of a frame's current instruction. Returns `None` if the frame has not started, in which
    /// case its position lies before the first instruction.
    fn instruction_offset(&self, process: &Process, frame: u64, code: u64) -> io::Result<Option<u64>> {
        match self.layout.position {
            Position::Index { field, unit } => {
                let index = process.int(frame, field)?;
                Ok(if index < 0 { None } else { Some(u64::from(index.cast_unsigned()) * unit) })
            }
            Position::Pointer { field, instructions } => {
                let first_instruction = code + instructions;
                let current_instruction = process.word(frame, field)?;
                Ok(current_instruction.checked_sub(first_instruction))
            }
        }
    }

    /// Returns the source line of the instruction at a byte offset in a code object, if it has one.
    fn line_at(&self, process: &Process, code: u64, offset: u64) -> io::Result<Option<u32>> {
        let table_object = process.word(code, self.layout.line_table)?;
        let table = read_elements(process, table_object, layout::BYTES, size_of::<u8>())?;
        let first_line = process.int(code, self.layout.first_line)?;
        Ok(self.layout.line_table_format.line(&table, first_line, offset))
    }

    /// Reads the `str` object to which the field at `offset` in the structure at `base` points.
    fn string_field(&self, process: &Process, base: u64, offset: u64) -> io::Result<String> {
        let object = process.word(base, offset)?;
        let flags = StringFlags::decode(process.int(object, layout::STRING_FLAGS)?.cast_unsigned());
        let is_string = process.word(object, layout::TYPE)? == self.string_type;
        if !is_string || !flags.is_supported() {
            return Err(unexpected("this build of Python has an unknown memory layout"));
        }

        let header_size = if flags.is_ascii { self.layout.ascii_header_size } else { self.layout.unicode_header_size };
        let bytes = read_elements(process, object, header_size, flags.bytes_per_character)?;
        Ok(bytes.chunks(flags.bytes_per_character).map(decode_character).collect())
    }
}

/// Decodes a little-endian code point of up to four bytes.
fn decode_character(bytes: &[u8]) -> char {
    let mut code_point = 0;
    for byte in bytes.iter().rev() {
        code_point = (code_point << u8::BITS) | u32::from(*byte);
    }
    char::from_u32(code_point).unwrap_or(char::REPLACEMENT_CHARACTER)
}

/// Searches the heap for the live objects of a type that the garbage collector tracks, and returns their addresses.
fn find_live_objects(process: &Process, type_address: u64) -> io::Result<impl Iterator<Item = u64>> {
    // Any pointer to the type may be the type field of an object.
    let candidates = find_in_heap(process, type_address)?.into_iter().map(|type_field| type_field - layout::TYPE);
    Ok(candidates.filter(|object| is_live_object(process, *object)))
}

/// Returns the addresses in writable anonymous memory that hold `pointer`. The memory is searched in chunks, whose
/// boundaries never split an aligned pointer.
fn find_in_heap(process: &Process, pointer: u64) -> io::Result<Vec<u64>> {
    let pattern = pointer.to_ne_bytes();
    let mut matches = Vec::new();
    let mut buffer = vec![0; SEARCH_CHUNK];
    for mapping in process.mappings.iter().filter(|it| it.is_writable && !it.is_file()) {
        for (start, length) in chunks(mapping.addresses.clone(), SEARCH_CHUNK) {
            let chunk = &mut buffer[..length];
            process.read_into(start, chunk)?;
            matches.extend(memchr::memmem::find_iter(chunk, &pattern).map(|offset| start + offset as u64));
        }
    }
    Ok(matches)
}

/// Returns whether an address holds a live object, whose neighbors in the garbage collector's list point back to it.
fn is_live_object(process: &Process, object: u64) -> bool {
    let header = object.wrapping_sub(layout::GC_HEADER_SIZE);
    let next = |header| gc_neighbor(process, header, layout::GC_NEXT);
    let previous = |header| gc_neighbor(process, header, layout::GC_PREVIOUS);
    next(header).and_then(previous) == Some(header) && previous(header).and_then(next) == Some(header)
}

/// Follows the pointer at offset `link` in a `PyGC_Head`. Returns `None` if `header` is not a readable address.
fn gc_neighbor(process: &Process, header: u64, link: u64) -> Option<u64> {
    let pointer = process.word(header, link).ok()?;
    Some(pointer & !layout::POINTER_TAGS)
}

/// Reads the elements of a `bytes` or `str` object. They start at `offset`, and each takes `width` bytes.
fn read_elements(process: &Process, object: u64, offset: u64, width: usize) -> io::Result<Vec<u8>> {
    let length = usize::try_from(process.word(object, layout::LENGTH)?).unwrap_or(usize::MAX);
    if length > MAX_LENGTH {
        return Err(unexpected("a name or a line table is too long"));
    }

    let mut bytes = vec![0; width * length];
    process.read_into(object + offset, &mut bytes)?;
    Ok(bytes)
}
