//! Reads the stacks of CPython's threads and suspended coroutines from the interpreter's own data structures.

mod layout;
mod lines;

use std::io;

use crate::image::Images;
use crate::process::{Mapping, Process};
use crate::{Frame, MAX_FRAMES, MAX_TASKS, Missing, Stack, unexpected};
use layout::{Coroutine, Layout, Offset, Position};

/// The maximum length of a name or a line table that is read, in characters or bytes.
const MAX_LENGTH: u64 = 1 << 22;
/// The number of bytes that are searched for coroutines at once.
const SEARCH_CHUNK: usize = 1 << 20;
/// The size of the header that links an object into the garbage collector's lists. The object follows it.
const GC_HEADER: u64 = 16;
/// The low bits of a pointer in which CPython stores flags.
const TAGS: u64 = 3;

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

fn own(frames: Vec<Frame>) -> Stack {
    frames.into_iter().filter(is_own).collect()
}

impl Python {
    /// Returns the interpreter if the process has one.
    pub(crate) fn detect(process: &Process, images: &mut Images) -> Result<Option<Self>, Missing> {
        for mapping in process.mappings.iter().filter(|mapping| mapping.offset == 0) {
            let Some(version) = version(mapping) else { continue };
            let layout = Layout::of(version).ok_or_else(|| Missing::Runtime(format!("Python {version}")))?;
            let image = images.load(process, mapping)?;
            let symbols = ["_PyRuntime", "PyCode_Type", "PyUnicode_Type", "PyCoro_Type"].map(|name| image.symbol(name));
            if let [Some(runtime), Some(code_type), Some(string_type), Some(coroutine_type)] = symbols {
                return Ok(Some(Self { layout, runtime, code_type, string_type, coroutine_type }));
            }
        }
        Ok(None)
    }

    /// Returns the stack of the thread with this stack pointer.
    pub(crate) fn stack(&self, process: &Process, stack_pointer: u64) -> io::Result<Stack> {
        self.frames(process, stack_pointer).map(own)
    }

    /// Returns all frames of the thread with this stack pointer, including those of libraries.
    pub(crate) fn frames(&self, process: &Process, stack_pointer: u64) -> io::Result<Vec<Frame>> {
        let Some(memory) = process.mapping_at(stack_pointer) else { return Ok(Stack::new()) };
        let states = self.thread_states(process)?;
        let state = if memory.path == "[stack]" {
            // The main thread is the oldest.
            states.last()
        } else {
            // A thread's ID is the address of its descriptor, which the C library places above the thread's stack.
            let above = stack_pointer..memory.addresses.end;
            let id = |state: &u64| process.word(*state, self.layout.thread_id).ok().filter(|id| above.contains(id));
            states.iter().filter(|state| id(state).is_some()).min_by_key(|state| id(state))
        };
        state.map_or(Ok(Stack::new()), |state| self.frames_of(process, *state))
    }

    /// Returns the stack of every thread.
    pub(crate) fn threads(&self, process: &Process) -> io::Result<Vec<Stack>> {
        self.thread_states(process)?.into_iter().map(|state| self.frames_of(process, state).map(own)).collect()
    }

    /// Returns the frame of every suspended coroutine.
    ///
    /// The interpreter keeps no list of coroutines, so this searches the heap for pointers to their type. A match is a
    /// live object if its neighbors in the garbage collector's list point back to it.
    pub(crate) fn coroutines(&self, process: &Process) -> io::Result<Vec<Stack>> {
        let is_live = |object: u64| {
            let header = object.wrapping_sub(GC_HEADER);
            let linked = |from, offset| process.word(from, offset).ok().map(|pointer| pointer & !TAGS);
            linked(header, 0).and_then(|next| linked(next, 8)) == Some(header)
                && linked(header, 8).and_then(|previous| linked(previous, 0)) == Some(header)
        };
        let (mut stacks, mut buffer) = (Vec::new(), vec![0; SEARCH_CHUNK]);
        for Mapping { addresses, .. } in process.mappings.iter().filter(|it| it.is_writable && !it.is_file()) {
            for start in addresses.clone().step_by(SEARCH_CHUNK) {
                let length = usize::try_from(addresses.end - start).map_or(SEARCH_CHUNK, |left| left.min(SEARCH_CHUNK));
                process.read_into(start, &mut buffer[..length])?;
                for at in memchr::memmem::find_iter(&buffer[..length], &self.coroutine_type.to_ne_bytes()) {
                    let object = start + at as u64 - layout::TYPE;
                    if stacks.len() < MAX_TASKS && is_live(object) {
                        stacks.extend(self.suspended_frame(process, object)?.filter(is_own).map(|frame| vec![frame]));
                    }
                }
            }
        }
        Ok(stacks)
    }

    fn suspended_frame(&self, process: &Process, coroutine: u64) -> io::Result<Option<Frame>> {
        let state_at = |address: u64| process.read(address).map(i8::from_ne_bytes);
        match self.layout.coroutine {
            Coroutine::Separate { frame, state, suspended } => match process.word(coroutine, frame)? {
                frame if frame != 0 && state_at(frame + state)? == suspended => self.frame(process, frame),
                _ => Ok(None),
            },
            Coroutine::Embedded { frame, state } if state_at(coroutine + state)? == -1 => {
                self.frame(process, coroutine + frame)
            }
            Coroutine::Embedded { .. } => Ok(None),
        }
    }

    /// Returns the addresses of the thread states, newest first.
    fn thread_states(&self, process: &Process) -> io::Result<Vec<u64>> {
        let field = |base, offset| match offset {
            Offset::Fixed(offset) => process.word(base, offset),
            Offset::Published(at) => process.word(base, process.word(self.runtime, at)?),
        };
        let interpreter = field(self.runtime, self.layout.first_interpreter)?;
        let mut state = if interpreter == 0 { 0 } else { field(interpreter, self.layout.first_thread)? };
        let mut states = Vec::new();
        while state != 0 && states.len() < MAX_TASKS {
            states.push(state);
            state = process.word(state, layout::NEXT_THREAD)?;
        }
        Ok(states)
    }

    fn frames_of(&self, process: &Process, state: u64) -> io::Result<Vec<Frame>> {
        let mut frame =
            self.layout.innermost_frame.iter().try_fold(state, |base, offset| process.word(base, *offset))?;
        let mut stack = Stack::new();
        for _ in 0..MAX_FRAMES {
            if frame == 0 {
                break;
            }
            stack.extend(self.frame(process, frame)?);
            frame = process.word(frame, self.layout.caller)?;
        }
        Ok(stack)
    }

    /// Reads a frame. Returns `None` if it has not started or is internal to the interpreter.
    fn frame(&self, process: &Process, frame: u64) -> io::Result<Option<Frame>> {
        let code = process.word(frame, self.layout.code)? & !TAGS;
        if code == 0 || process.word(code, layout::TYPE)? != self.code_type {
            return Ok(None);
        }
        let mut file = self.string(process, process.word(code, self.layout.file_name)?)?;
        if !file.starts_with(['/', '<']) {
            file = process.working_directory()?.join(file).to_string_lossy().into_owned();
        }
        let offset = match self.layout.position {
            Position::Index { field, unit } => u64::try_from(process.int(frame, field)?).ok().map(|index| index * unit),
            Position::Pointer { field, instructions } => process.word(frame, field)?.checked_sub(code + instructions),
        };
        let Some(offset) = offset else { return Ok(None) };
        let (table, format) = self.layout.line_table;
        let table = contents(process, process.word(code, table)?, layout::BYTES, 1)?;
        let line = format.line(&table, process.int(code, self.layout.first_line)?, offset);
        let function = self.string(process, process.word(code, self.layout.file_name + 8)?)?;
        Ok(line.map(|line| Frame { file: file.into(), line, function: function.into() }))
    }

    fn string(&self, process: &Process, object: u64) -> io::Result<String> {
        let state = process.int(object, layout::STRING_STATE)?;
        let (width, is_compact, is_ascii) =
            ((state >> 2 & 7).unsigned_abs() as usize, state & 32 != 0, state & 64 != 0);
        if process.word(object, layout::TYPE)? != self.string_type || !is_compact || ![1, 2, 4].contains(&width) {
            return Err(unexpected("this build of Python has an unknown memory layout"));
        }
        let bytes = contents(process, object, self.layout.string_headers[usize::from(!is_ascii)], width)?;
        let code_point = |unit: &[u8]| unit.iter().rev().fold(0, |code, byte| code << 8 | u32::from(*byte));
        let character = |unit| char::from_u32(code_point(unit)).unwrap_or(char::REPLACEMENT_CHARACTER);
        Ok(bytes.chunks(width).map(character).collect())
    }
}

/// Reads the elements of a `bytes` or `str` object. They start at `offset`, and each takes `width` bytes.
fn contents(process: &Process, object: u64, offset: u64, width: usize) -> io::Result<Vec<u8>> {
    let length = Some(process.word(object, layout::LENGTH)?).filter(|length| *length <= MAX_LENGTH);
    let length = length.and_then(|length| usize::try_from(length).ok());
    let mut bytes = vec![0; width * length.ok_or_else(|| unexpected("a name or a line table is too long"))?];
    process.read_into(object + offset, &mut bytes).map(|()| bytes)
}
