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
mod process;
mod python;
mod registers;
mod send_sites;
mod unwind;
mod unwind_tables;

use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use go::Go;
pub use handover::Handover;
use image::Images;
use process::Process;
use python::Python;
use registers::Registers;
pub use send_sites::SendSites;

/// The maximum number of frames that are read from one stack. The limit also ends the walk of a corrupted stack.
const MAX_FRAMES: usize = 256;
/// The maximum number of threads, goroutines or coroutines that are read from one process.
const MAX_TASKS: usize = 100_000;

/// Interpreters and virtual machines whose stacks cannot be read, as the start of a file name and the runtime's name.
const UNSUPPORTED_RUNTIMES: [(&str, &str); 9] = [
    ("libnode.", "Node.js"),
    ("libruby", "Ruby"),
    ("libjvm.", "Java"),
    ("libcoreclr.", ".NET"),
    ("libpypy", "PyPy"),
    ("beam.smp", "Erlang"),
    ("ruby", "Ruby"),
    ("deno", "Deno"),
    ("perl", "Perl"),
];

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

    /// Returns the source lines of the latest messages of a node on our runtime, or `None` for another program. This
    /// needs the program's symbols, but no debug information.
    pub fn send_sites(&mut self, pid: i32) -> Option<SendSites> {
        let process = Process::open(pid).ok()?;
        let program = self.images.load(&process, process.executable().ok()?).ok()?;
        SendSites::read(&process, &program).ok()?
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
        let mut tasks = Vec::new();
        match self.runtime(&process)? {
            Runtime::Go(go) => {
                let goroutines = go.waiting(&process, &mut self.images)?;
                tasks.extend(goroutines.into_iter().map(|stack| (TaskKind::Goroutine, stack)));
            }
            Runtime::Python(python) => {
                tasks.extend(python.threads(&process)?.into_iter().map(|stack| (TaskKind::Thread, stack)));
                tasks.extend(python.coroutines(&process)?.into_iter().map(|stack| (TaskKind::Coroutine, stack)));
            }
            Runtime::Native => {
                for registers in threads {
                    let stack = native::stack(&process, &mut self.images, &Registers::from_ptrace(registers));
                    tasks.push((TaskKind::Thread, stack));
                }
            }
        }
        Ok(tasks)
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

        let program = self.images.load(&process, process.executable()?)?;
        Ok(match self.runtime(&process)? {
            Runtime::Go(go) => program.lines(|frame| go.is_own(frame)),
            Runtime::Python(_) => Vec::new(),
            Runtime::Native => program.lines(native::is_own_frame),
        })
    }

    /// Detects the language runtime of a process. Fails if its stacks cannot be read.
    fn runtime(&mut self, process: &Process) -> Result<Runtime, Missing> {
        if let Some(python) = Python::detect(process, &mut self.images)? {
            return Ok(Runtime::Python(python));
        }
        let program = self.images.load(process, process.executable()?)?;
        if let Some(go) = Go::detect(&program)? {
            return Ok(Runtime::Go(go));
        }

        // An interpreter may have debug information, but its lines are not the user's.
        if let Some(name) = process.mappings.iter().find_map(|mapping| unsupported_runtime(mapping.file_name())) {
            return Err(Missing::Runtime(name.to_owned()));
        }
        // Node.js is often linked statically, and `node` is also a common name for a program under test.
        if program.symbol("napi_create_object").is_some() {
            return Err(Missing::Runtime("Node.js".to_owned()));
        }

        if program.image.has_own_code(native::is_own) { Ok(Runtime::Native) } else { Err(Missing::DebugInfo) }
    }
}

/// Returns the unsupported runtime that a mapped file belongs to. Only a version may follow the name of an executable,
/// because the name of a user's program may start with the same letters.
fn unsupported_runtime(file_name: &str) -> Option<&'static str> {
    for (prefix, runtime) in UNSUPPORTED_RUNTIMES {
        let Some(suffix) = file_name.strip_prefix(prefix) else { continue };
        let is_library = prefix.starts_with("lib");
        let has_version = suffix.starts_with(|letter: char| letter.is_ascii_digit());
        if is_library || suffix.is_empty() || has_version {
            return Some(runtime);
        }
    }
    None
}

/// Writes a stopped process to the core file `path`, and returns the path of its executable. `threads` has the ID and
/// the registers of each thread. Debuggers select the first thread.
///
/// # Errors
///
/// Fails if the process cannot be read or the file cannot be written.
pub fn write_core_file(pid: i32, threads: &[(i32, &[u64])], path: &Path) -> io::Result<PathBuf> {
    let process = Process::open(pid)?;
    core_file::write(&process, threads, &std::fs::File::create(path)?)?;
    Ok(process.executable()?.path.clone().into())
}

/// Returns the error for data that is not laid out as expected.
fn unexpected(problem: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}
