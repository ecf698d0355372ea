//! Reads the call stacks of a stopped Linux process from its memory, without running any code in it. Also lists
//! the lines of its program, and writes core files.
//!
//! The inspector understands Go, CPython, and native programs with DWARF debug information, such as those written in
//! Rust, C and C++. The caller keeps the process stopped, must be allowed to trace it, and supplies the registers of
//! its threads. If the stacks cannot be read, the result says what is [`Missing`]. The inspector never guesses a frame.

#![forbid(unsafe_code)]

mod core_file;
mod go;
mod handover;
mod image;
mod native;
mod native_sources;
mod process;
mod python;
mod registers;
mod send_sites;
mod unwind;
mod unwind_tables;

use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use go::Go;
pub use handover::Handover;
use image::{Images, Loaded};
use process::Process;
use python::Python;
use registers::Registers;
pub use send_sites::SendSites;

/// The maximum number of frames that are read from one stack. The limit also ends the walk of a corrupted stack.
const MAX_FRAMES: usize = 256;
/// The maximum number of threads, goroutines or coroutines that are read from one process.
const MAX_TASKS: usize = 100_000;

/// The libraries of runtimes whose stacks cannot be read, as the start of a file name and the runtime's name.
const UNSUPPORTED_LIBRARIES: [(&str, &str); 5] =
    [("libnode.", "Node.js"), ("libruby", "Ruby"), ("libjvm.", "Java"), ("libcoreclr.", ".NET"), ("libpypy", "PyPy")];
/// The executables of such runtimes, as the file name without a version and the runtime's name.
const UNSUPPORTED_EXECUTABLES: [(&str, &str); 4] =
    [("beam.smp", "Erlang"), ("ruby", "Ruby"), ("deno", "Deno"), ("perl", "Perl")];

/// One call on a stack.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Frame {
    /// The path of the source file, as the compiler or interpreter recorded it.
    pub file: Rc<str>,
    /// The line number, starting at 1.
    pub line: u32,
    /// The name of the function.
    pub function: Rc<str>,
}

/// The frames of a stack that are in the program's own code, innermost first. Frames of libraries are left out.
pub type Stack = Vec<Frame>;

/// The unit of concurrency that a stack belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum TaskKind {
    /// A thread of the operating system.
    Thread,
    /// A goroutine.
    Goroutine,
    /// A suspended Python coroutine. Its stack has only its own frame; the coroutine that awaits it is another task.
    Coroutine,
}

/// The reason why the stacks of a process cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Missing {
    /// A Go program was linked without DWARF.
    #[error("the program has no debug information; build it with `go build`, without the linker flags -s and -w")]
    GoDebugInfo,
    /// A native program was compiled without DWARF, or was stripped.
    #[error("the program has no debug information; build it with -g (in Cargo, `debug = true`) and do not strip it")]
    DebugInfo,
    /// The program runs on an interpreter or virtual machine that the inspector does not understand.
    #[error("the stacks of {0} programs cannot be read")]
    Runtime(String),
    /// The memory or the files of the process could not be read, or were not laid out as expected.
    #[error("the program's stacks could not be read: {0}")]
    Access(#[from] io::Error),
}

/// The kind of a program, which determines the debugger that can read its core file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    /// A Go program with debug information.
    Go,
    /// A program that runs on CPython.
    Python,
    /// Another compiled program with debug information.
    Native,
}

/// The language runtime of a process.
enum Runtime {
    Go(Go),
    Python(Python),
    Native,
}

/// Reads stacks, and caches the debug information of the programs that it has seen.
#[derive(Debug, Default)]
pub struct Inspector {
    images: Images,
}

impl Inspector {
    /// Returns the stack of one stopped thread. `registers` are its general-purpose registers, as ptrace returns them.
    ///
    /// # Errors
    ///
    /// Fails if the stacks of the process cannot be read.
    pub fn stack(&mut self, pid: i32, registers: &[u64]) -> Result<Stack, Missing> {
        let process = Process::open(pid)?;
        let registers = Registers::from_ptrace(registers);
        Ok(match self.runtime(&process)? {
            Runtime::Go(go) => go.stack(&process, &mut self.images, &registers),
            Runtime::Python(python) => python.stack(&process, registers.stack_pointer())?,
            Runtime::Native => native::stack(&process, &mut self.images, &registers),
        })
    }

    /// Returns the source lines of the latest messages of a node on our runtime, or `None` for another program or an
    /// unreadable process. This needs the program's symbols, but no debug information.
    pub fn send_sites(&mut self, pid: i32) -> Option<SendSites> {
        let process = Process::open(pid).ok()?;
        let program = self.images.load_executable(&process).ok()?;
        SendSites::read(&process, &program)
    }

    /// Returns how a stopped thread passes work to the thread that it is waking, and its stack. Returns `None` if it
    /// wakes the thread for another reason.
    ///
    /// # Errors
    ///
    /// Fails if the stacks of the process cannot be read.
    pub fn handover(&mut self, pid: i32, registers: &[u64]) -> Result<Option<(Handover, Stack)>, Missing> {
        let process = Process::open(pid)?;
        let registers = Registers::from_ptrace(registers);
        Ok(match self.runtime(&process)? {
            // Go's threads wake each other only to run goroutines, which is not a handover.
            Runtime::Go(_) => None,
            Runtime::Python(python) => {
                handover::recognize(python.frames(&process, registers.stack_pointer())?, python::is_own)
            }
            Runtime::Native => {
                handover::recognize(unwind::frames(&process, &mut self.images, registers), native::is_own_frame)
            }
        })
    }

    /// Returns the stacks of all tasks in a process whose threads are all blocked. `threads` has the registers of each
    /// thread.
    ///
    /// # Errors
    ///
    /// Fails if the stacks of the process cannot be read.
    pub fn waiting_tasks(&mut self, pid: i32, threads: &[Vec<u64>]) -> Result<Vec<(TaskKind, Stack)>, Missing> {
        let process = Process::open(pid)?;
        Ok(match self.runtime(&process)? {
            Runtime::Go(go) => with_kind(TaskKind::Goroutine, go.waiting_stacks(&process, &mut self.images)?).collect(),
            Runtime::Python(python) => {
                let thread_tasks = with_kind(TaskKind::Thread, python.thread_stacks(&process)?);
                let coroutine_tasks = with_kind(TaskKind::Coroutine, python.coroutine_stacks(&process)?);
                thread_tasks.chain(coroutine_tasks).collect()
            }
            Runtime::Native => {
                let thread_registers = threads.iter().map(|raw| Registers::from_ptrace(raw));
                let stacks = thread_registers.map(|registers| native::stack(&process, &mut self.images, &registers));
                with_kind(TaskKind::Thread, stacks).collect()
            }
        })
    }

    /// Returns the language of a process.
    ///
    /// # Errors
    ///
    /// Fails if the stacks of the process cannot be read.
    pub fn language(&mut self, pid: i32) -> Result<Language, Missing> {
        Ok(match self.runtime(&Process::open(pid)?)? {
            Runtime::Go(_) => Language::Go,
            Runtime::Python(_) => Language::Python,
            Runtime::Native => Language::Native,
        })
    }

    /// Returns the address and the lines of each run of instructions in the program's own code. Inlined code belongs to
    /// several lines. The list is empty for Python. The process need not have loaded its shared libraries yet.
    ///
    /// # Errors
    ///
    /// Fails if the program has no debug information.
    pub fn own_lines(&mut self, pid: i32) -> Result<Vec<(u64, Stack)>, Missing> {
        let process = Process::open(pid)?;
        // Recognize Python by its file name first. `Self::runtime` needs the symbols of `libpython`, which may not be
        // loaded yet.
        if python::version(process.executable()?).is_some() {
            return Ok(Vec::new());
        }

        let program = self.images.load_executable(&process)?;
        Ok(match self.runtime(&process)? {
            Runtime::Go(go) => program.own_lines(|file| go.may_be_own(file), |frame| go.is_own(frame)),
            // The executable has another name, but has loaded `libpython`.
            Runtime::Python(_) => Vec::new(),
            Runtime::Native => program.own_lines(native_sources::is_own, native::is_own_frame),
        })
    }

    /// Detects the language runtime of a process. Fails if its stacks cannot be read.
    fn runtime(&mut self, process: &Process) -> Result<Runtime, Missing> {
        if let Some(python) = Python::detect(process, &mut self.images)? {
            return Ok(Runtime::Python(python));
        }
        let program = self.images.load_executable(process)?;
        if let Some(go) = Go::detect(&program)? {
            return Ok(Runtime::Go(go));
        }

        // An interpreter may have debug information, but its lines are not the user's.
        if let Some(name) = unsupported_runtime(process, &program) {
            return Err(Missing::Runtime(name.to_owned()));
        }
        if program.image.has_own_code() { Ok(Runtime::Native) } else { Err(Missing::DebugInfo) }
    }
}

/// Pairs each stack with the kind of its task.
fn with_kind(kind: TaskKind, stacks: impl IntoIterator<Item = Stack>) -> impl Iterator<Item = (TaskKind, Stack)> {
    stacks.into_iter().map(move |stack| (kind, stack))
}

/// Returns the name of the process's interpreter or virtual machine, if it is one whose stacks cannot be read.
fn unsupported_runtime(process: &Process, program: &Loaded) -> Option<&'static str> {
    if let Some(name) = process.mappings.iter().find_map(|mapping| unsupported_runtime_of_file(mapping.file_name())) {
        return Some(name);
    }
    // Node.js is often linked statically, and `node` is also a common name for a program under test.
    let has_node_api = program.symbol("napi_create_object").is_some();
    if has_node_api { Some("Node.js") } else { None }
}

/// Returns the unsupported runtime that a library or an executable belongs to.
fn unsupported_runtime_of_file(file_name: &str) -> Option<&'static str> {
    UNSUPPORTED_LIBRARIES
        .into_iter()
        .find(|(prefix, _)| file_name.starts_with(prefix))
        .or_else(|| UNSUPPORTED_EXECUTABLES.into_iter().find(|(name, _)| is_executable_named(file_name, name)))
        .map(|(_, runtime)| runtime)
}

/// Returns whether `file_name` is `name` with an optional version, such as `ruby` or `ruby3.1` but not `ruby-echo`.
fn is_executable_named(file_name: &str, name: &str) -> bool {
    let Some(suffix) = file_name.strip_prefix(name) else { return false };
    suffix.is_empty() || suffix.starts_with(|character: char| character.is_ascii_digit())
}

/// Writes a stopped process to the core file `path`, and returns the path of its executable. `threads` has the ID and
/// the registers of each thread. Debuggers select the first thread. The file must be new, and only its owner can read
/// it.
///
/// # Errors
///
/// Fails if the process cannot be read or the file cannot be written.
pub fn write_core_file(pid: i32, threads: &[(i32, &[u64])], path: &Path) -> io::Result<PathBuf> {
    let process = Process::open(pid)?;
    let file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(path)?;
    core_file::write(&process, threads, &file)?;
    Ok(process.executable()?.path.clone())
}

/// Returns the error for data that is not laid out as expected.
fn unexpected(problem: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}
