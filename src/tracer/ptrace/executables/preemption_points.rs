//! The points in an executable at which a thread can be preempted.
//!
//! A breakpoint must be at the start of an instruction, and is useful only in code that runs. At first, only the starts
//! of the functions are known. Every instruction that a thread is single-stepped through becomes a point too, so a
//! later preemption there costs one stop instead of many steps.

use std::cell::RefCell;
use std::collections::HashSet;
use std::fs::File;
use std::rc::Rc;

use chacha20::ChaCha8Rng;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::elf::{Symbol, Symbols};
use super::go_functions::GoFunctions;

/// A Go program has thousands of functions, but most of its races are in its own code and in map writes.
const MAIN: [&str; 1] = ["main."];
const MAP_WRITES: [&str; 2] = ["runtime.mapassign", "runtime.mapdelete"];
/// The rest of Go's runtime is never preempted, because its other threads would spin meanwhile.
const RUNTIME: [&str; 3] = ["runtime.", "runtime/", "internal/runtime/"];
/// The function that [Go's sweeper](crate::ptrace::preemption::go_runtime) calls in each round of its loop, and that
/// rarely runs otherwise.
const SWEEPER: &str = "runtime.freeSomeWbufs";
/// The names that Go's function for pausing the CPU has had, newest first.
const PAUSE: [&str; 3] = ["runtime.procyieldAsm.abi0", "runtime.procyield.abi0", "runtime.procyield"];

/// The kinds of code from which points are picked, each with its weight.
const WEIGHTS: [(Kind, u32); 3] = [(Kind::Main, 4), (Kind::MapWrite, 1), (Kind::Other, 1)];
/// One in this many picks is the start of any function, which may lead to code that has not been seen yet.
const FUNCTION_ONE_IN: u32 = 3;

/// The kind of code at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Main,
    MapWrite,
    Other,
    Runtime,
}

impl Kind {
    /// Classifies a function by its name. Map writes come before the runtime, to which they belong.
    fn classify(function: &Symbol<'_>) -> Self {
        let has_prefix = |prefixes: &[&str]| prefixes.iter().any(|prefix| function.starts_with(prefix));
        if has_prefix(&MAIN) {
            Self::Main
        } else if has_prefix(&MAP_WRITES) {
            Self::MapWrite
        } else if has_prefix(&RUNTIME) {
            Self::Runtime
        } else {
            Self::Other
        }
    }
}

/// A list of addresses for each [`Kind`].
type AddressesByKind = [Vec<u64>; 4];

/// The addresses that a function occupies. `end` is exclusive.
#[derive(Debug)]
struct FunctionSpan {
    start: u64,
    end: u64,
    kind: Kind,
}

impl FunctionSpan {
    fn of(function: &Symbol<'_>) -> Self {
        let start = function.offset;
        Self { start, end: start.saturating_add(function.length), kind: Kind::classify(function) }
    }
}

/// The points in an executable file, which all processes of a run share. Addresses are those of the file.
#[derive(Debug, Default)]
pub(crate) struct FilePoints {
    entry: u64,
    /// The functions, sorted by address.
    functions: Vec<FunctionSpan>,
    /// The starts of the functions, indexed by kind.
    starts: AddressesByKind,
    executed: RefCell<Executed>,
    /// The start of [`SWEEPER`].
    sweeper: Option<u64>,
    /// The start of [`PAUSE`].
    pause: Option<u64>,
}

/// The instructions that threads have been seen to execute.
#[derive(Debug, Default)]
struct Executed {
    all: HashSet<u64>,
    /// The same addresses, indexed by kind and in order of discovery.
    by_kind: AddressesByKind,
}

impl FilePoints {
    /// Reads the functions of an executable from its symbols, as candidates for thread switches. For a Go program, also
    /// finds the two functions of the runtime that `patch_go_runtime` patches.
    pub(crate) fn read(file: &File) -> Self {
        let symbols = Symbols::read(file).unwrap_or_default();
        let functions = symbols
            .functions()
            .filter(|function| function.length > 0)
            .map(|function| FunctionSpan::of(&function))
            .collect();

        // A stripped Go program still has the runtime's own table of functions.
        let go_table = if symbols.find(SWEEPER).is_none() { GoFunctions::read(file) } else { None };
        let find_start = |name| match symbols.find(name) {
            Some(function) => Some(function.offset),
            None => go_table.as_ref()?.find(name),
        };
        let sweeper = find_start(SWEEPER);
        let pause = PAUSE.into_iter().find_map(find_start);

        let entry = go_table.map_or(symbols.entry, |table| table.entry);
        Self { sweeper, pause, ..Self::new(entry, functions) }
    }

    fn new(entry: u64, mut functions: Vec<FunctionSpan>) -> Self {
        functions.sort_by_key(|function| function.start);
        functions.dedup_by_key(|function| function.start);
        let mut starts = AddressesByKind::default();
        for function in &functions {
            starts[function.kind as usize].push(function.start);
        }
        Self { entry, functions, starts, executed: RefCell::default(), sweeper: None, pause: None }
    }
}

/// The points in a process's executable. Addresses are those of the process.
#[derive(Debug, Clone, Default)]
pub(crate) struct Points {
    /// The offset at which the executable is loaded.
    offset: u64,
    file: Rc<FilePoints>,
}

impl Points {
    /// Places a file's points in a process that has loaded the file's entry point at `entry`.
    pub(crate) fn new(file: Rc<FilePoints>, entry: u64) -> Self {
        Self { offset: entry.wrapping_sub(file.entry), file }
    }

    /// Converts an address of the file into one of the process.
    pub(crate) const fn in_process(&self, address: u64) -> u64 {
        address.wrapping_add(self.offset)
    }

    /// Converts an address of the process into one of the file.
    pub(crate) const fn in_file(&self, address: u64) -> u64 {
        address.wrapping_sub(self.offset)
    }

    /// Returns an address that Go's sweeper passes in each round of its loop.
    pub(crate) fn sweeper(&self) -> Option<u64> {
        self.file.sweeper.map(|address| self.in_process(address))
    }

    /// Returns the start of the function with which Go pauses the CPU.
    pub(crate) fn pause(&self) -> Option<u64> {
        self.file.pause.map(|address| self.in_process(address))
    }

    /// Returns the kind of code at an address, or `None` if it is outside the executable's functions. Without symbols
    /// for all functions, the code between two functions counts as [`Kind::Other`].
    pub(crate) fn kind_at(&self, address: u64) -> Option<Kind> {
        let address = self.in_file(address);
        let functions = &self.file.functions;
        let (earlier, later) = functions.split_at(functions.partition_point(|function| function.start <= address));
        let nearest = earlier.last()?;
        if address < nearest.end {
            Some(nearest.kind)
        } else if later.is_empty() {
            None
        } else {
            Some(Kind::Other)
        }
    }

    /// Records that a thread is about to execute the instruction at `address`. Returns whether that point is new.
    pub(crate) fn learn(&self, address: u64) -> bool {
        let Some(kind) = self.kind_at(address) else { return false };
        let address = self.in_file(address);
        let mut executed = self.file.executed.borrow_mut();
        let is_new = executed.all.insert(address);
        if is_new {
            executed.by_kind[kind as usize].push(address);
        }
        is_new
    }

    /// Picks a kind of code at random, and then a function start or an executed instruction of that kind.
    pub(crate) fn pick(&self, rng: &mut ChaCha8Rng) -> Option<u64> {
        let FilePoints { starts, executed, .. } = &*self.file;
        // A kind without any function cannot be picked.
        let effective_weight =
            |&(kind, weight): &(Kind, u32)| if starts[kind as usize].is_empty() { 0 } else { weight };
        let &(kind, _) = WEIGHTS.choose_weighted(rng, effective_weight).ok()?;

        let instructions = &executed.borrow().by_kind[kind as usize];
        let picks_start = instructions.is_empty() || rng.random_ratio(1, FUNCTION_ONE_IN);
        let candidates = if picks_start { &starts[kind as usize] } else { instructions };
        candidates.choose(rng).map(|point| self.in_process(*point))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn picks_are_function_starts_and_executed_instructions_outside_the_runtime() {
        let span = |start, end, kind| FunctionSpan { start, end, kind };
        let functions = vec![span(30, 40, Kind::Runtime), span(10, 20, Kind::Main), span(50, 60, Kind::Other)];
        let points = Points::new(Rc::new(FilePoints::new(10, functions)), 1_010);
        let learned = [1_012, 1_012, 1_025, 1_035, 1_009, 1_060].map(|address| points.learn(address));
        assert_eq!(learned, [true, false, true, true, false, false]);
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let picked: BTreeSet<_> = (0..1_000).filter_map(|_| points.pick(&mut rng)).collect();
        assert_eq!(Vec::from_iter(picked), [1_010, 1_012, 1_025, 1_050]);
        assert_eq!(Points::default().pick(&mut rng), None);
    }
}
