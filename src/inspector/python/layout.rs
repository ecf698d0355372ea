//! The offsets of the fields that are read from CPython's structures, for each version on a 64-bit system.
//!
//! To add a version, print `offsetof` for each field with that version's headers and `Py_BUILD_CORE` defined.

use super::lines::LineTable;

/// `PyObject.ob_type`.
pub(super) const TYPE: u64 = 8;
/// `PyBytesObject.ob_size` and `PyASCIIObject.length`.
pub(super) const LENGTH: u64 = 16;
/// `PyBytesObject.ob_sval`.
pub(super) const BYTES: u64 = 32;
/// `PyASCIIObject.state`.
pub(super) const STRING_FLAGS: u64 = 32;
/// The bit field `PyASCIIObject.state.kind`, which is the number of bytes per character.
const STRING_KIND_SHIFT: u32 = 2;
const STRING_KIND_MASK: u32 = 0b111;
/// The values of `PyUnicode_1BYTE_KIND`, `PyUnicode_2BYTE_KIND` and `PyUnicode_4BYTE_KIND`.
const STRING_KINDS: [usize; 3] = [1, 2, 4];
/// The bits `compact` and `ascii` of `PyASCIIObject.state`.
const STRING_IS_COMPACT: u32 = 1 << 5;
const STRING_IS_ASCII: u32 = 1 << 6;
/// The size of `PyGC_Head`, which links an object into the garbage collector's lists. The object follows it.
pub(super) const GC_HEADER_SIZE: u64 = 16;
/// `PyGC_Head._gc_next`.
pub(super) const GC_NEXT: u64 = 0;
/// `PyGC_Head._gc_prev`.
pub(super) const GC_PREVIOUS: u64 = 8;
/// The low bits that hold flags in the pointers of `PyGC_Head`, and in a frame's pointer to its code.
pub(super) const POINTER_TAGS: u64 = 0b11;
/// The `PyFrameState` of a coroutine during an `await`.
pub(super) const FRAME_AWAITING: i8 = -1;
/// `PyThreadState.next`.
pub(super) const NEXT_THREAD: u64 = 8;

/// The bit fields of `PyASCIIObject.state`.
#[derive(Debug, Clone, Copy)]
pub(super) struct StringFlags {
    pub(super) bytes_per_character: usize,
    pub(super) is_ascii: bool,
    is_compact: bool,
}

impl StringFlags {
    pub(super) fn decode(bits: u32) -> Self {
        Self {
            bytes_per_character: ((bits >> STRING_KIND_SHIFT) & STRING_KIND_MASK) as usize,
            is_ascii: bits & STRING_IS_ASCII != 0,
            is_compact: bits & STRING_IS_COMPACT != 0,
        }
    }

    /// Returns whether the characters directly follow the string's header, and have a known size.
    pub(super) fn is_supported(self) -> bool {
        self.is_compact && STRING_KINDS.contains(&self.bytes_per_character)
    }
}

/// The offset of a field in an internal structure.
#[derive(Debug, Clone, Copy)]
pub(super) enum Offset {
    Fixed(u64),
    /// The offset may differ between builds, and is stored at this offset in `_PyRuntime.debug_offsets`.
    Published(u64),
}

/// How a frame records the instruction that it is executing.
#[derive(Debug, Clone, Copy)]
pub(super) enum Position {
    /// The frame's field `f_lasti` counts units of this many bytes.
    Index { field: u64, unit: u64 },
    /// The frame's field points into the instructions, which start at `instructions` in the code object.
    Pointer { field: u64, instructions: u64 },
}

/// Where a coroutine keeps its frame, and how to tell that it is suspended.
#[derive(Debug, Clone, Copy)]
pub(super) enum Coroutine {
    /// The field `frame_pointer` points to the frame, or is null. The byte at `state` in the frame is `suspended`.
    Separate { frame_pointer: u64, state: u64, suspended: i8 },
    /// The frame starts at `frame` in the coroutine. The byte at `state` in the coroutine is a `PyFrameState`.
    Embedded { frame: u64, state: u64 },
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    /// `_PyRuntimeState.interpreters.head`.
    pub(super) first_interpreter: Offset,
    /// The head of the list of threads in `PyInterpreterState`.
    pub(super) first_thread: Offset,
    /// `PyThreadState.thread_id`, which is the address of the C library's descriptor of the thread.
    pub(super) thread_descriptor: u64,
    /// The offsets of the pointers that lead from a `PyThreadState` to its innermost frame.
    pub(super) innermost_frame: &'static [u64],
    /// The pointers to the caller and to the code in `_PyInterpreterFrame`, or in `PyFrameObject` before Python 3.11.
    pub(super) caller: u64,
    pub(super) code: u64,
    pub(super) position: Position,
    /// `PyCodeObject.co_filename`.
    pub(super) file_name: u64,
    /// `PyCodeObject.co_name`.
    pub(super) function_name: u64,
    /// `PyCodeObject.co_firstlineno`.
    pub(super) first_line: u64,
    /// `PyCodeObject.co_linetable`, or `co_lnotab` before Python 3.10.
    pub(super) line_table: u64,
    pub(super) line_table_format: LineTable,
    /// The sizes of `PyASCIIObject` and `PyCompactUnicodeObject`, which the characters of a string follow.
    pub(super) ascii_header_size: u64,
    pub(super) unicode_header_size: u64,
    pub(super) coroutine: Coroutine,
}

const PYTHON_3_8: Layout = Layout {
    first_interpreter: Offset::Fixed(32),
    first_thread: Offset::Fixed(8),
    thread_descriptor: 176,
    innermost_frame: &[24],
    caller: 24,
    code: 32,
    position: Position::Index { field: 104, unit: 1 },
    file_name: 104,
    function_name: 112,
    first_line: 40,
    line_table: 120,
    line_table_format: LineTable::Increments,
    ascii_header_size: 48,
    unicode_header_size: 72,
    coroutine: Coroutine::Separate { frame_pointer: 16, state: 116, suspended: 0 },
};

const PYTHON_3_10: Layout = Layout {
    position: Position::Index { field: 96, unit: 2 },
    line_table: 120,
    line_table_format: LineTable::Ranges,
    coroutine: Coroutine::Separate { frame_pointer: 16, state: 108, suspended: FRAME_AWAITING },
    ..PYTHON_3_8
};

const PYTHON_3_11: Layout = Layout {
    first_interpreter: Offset::Fixed(40),
    first_thread: Offset::Fixed(16),
    thread_descriptor: 152,
    innermost_frame: &[56, 8],
    caller: 48,
    code: 32,
    position: Position::Pointer { field: 56, instructions: 184 },
    file_name: 112,
    function_name: 120,
    first_line: 72,
    line_table: 136,
    line_table_format: LineTable::Locations,
    ascii_header_size: 48,
    unicode_header_size: 72,
    coroutine: Coroutine::Embedded { frame: 80, state: 75 },
};

const PYTHON_3_12: Layout = Layout {
    first_thread: Offset::Fixed(72),
    thread_descriptor: 136,
    innermost_frame: &[56, 0],
    caller: 8,
    code: 0,
    position: Position::Pointer { field: 56, instructions: 192 },
    first_line: 68,
    ascii_header_size: 40,
    unicode_header_size: 56,
    coroutine: Coroutine::Embedded { frame: 72, state: 67 },
    ..PYTHON_3_11
};

const PYTHON_3_13: Layout = Layout {
    first_interpreter: Offset::Published(40),
    first_thread: Offset::Published(72),
    thread_descriptor: 152,
    innermost_frame: &[72],
    position: Position::Pointer { field: 56, instructions: 200 },
    ..PYTHON_3_12
};

const PYTHON_3_14: Layout = Layout { position: Position::Pointer { field: 56, instructions: 208 }, ..PYTHON_3_13 };

impl Layout {
    /// Returns the layout for a version such as `3.12`. Debug and free-threaded builds, such as `3.13t`, have none.
    pub(super) fn for_version(version: &str) -> Option<&'static Self> {
        Some(match version {
            "3.8" | "3.9" => &PYTHON_3_8,
            "3.10" => &PYTHON_3_10,
            "3.11" => &PYTHON_3_11,
            "3.12" => &PYTHON_3_12,
            "3.13" => &PYTHON_3_13,
            "3.14" => &PYTHON_3_14,
            _ => return None,
        })
    }
}
