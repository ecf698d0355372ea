//! The places in an executable at which the tracer may set breakpoints: functions and random number instructions.

use std::collections::HashMap;
use std::fs::File;
use std::rc::Rc;

use chacha20::ChaCha8Rng;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::elf::{Code, Symbol, Symbols};
use super::registers::{BREAKPOINT, RandomInstruction};
use super::system::HARDWARE_BREAKPOINTS;

/// Half of the breakpoints go to functions with these prefixes. A Go program has thousands of functions, but its races
/// are in its own code and in map writes.
const PREFERRED: [&str; 3] = ["main.", "runtime.mapassign", "runtime.mapdelete"];
/// No breakpoints are set in the rest of Go's runtime, because its other threads would spin while the thread is
/// switched out.
const EXCLUDED: [&str; 3] = ["runtime.", "runtime/", "internal/runtime/"];
/// The size of the largest code segment that is searched for `RDRAND` and `RDSEED`, in bytes. Larger segments belong to
/// runtimes such as Node.js, whose copy of OpenSSL contains these instructions but does not use them.
const MAX_CODE_BYTES: u64 = 16 << 20;

/// The addresses at which a program may contain `RDRAND` or `RDSEED`.
#[derive(Debug, Clone, Default)]
pub(super) struct RandomSites {
    /// The candidate addresses, most likely first.
    pub(super) addresses: Vec<u64>,
    /// Whether the likely candidates outnumber the hardware breakpoints.
    pub(super) are_too_many: bool,
}

impl RandomSites {
    /// Searches an executable. The addresses are relative to its entry point.
    pub(super) fn of(file: &File) -> Self {
        let Code { from_entry, bytes } = Code::read(file, MAX_CODE_BYTES).unwrap_or_default();
        let (likely, others): (Vec<_>, Vec<_>) = RandomInstruction::find(&bytes).unzip();
        let are_too_many = likely.len() > HARDWARE_BREAKPOINTS;
        let all = likely.into_iter().chain(others.into_iter().flatten());
        Self { addresses: all.map(|at| from_entry.wrapping_add(at as u64)).collect(), are_too_many }
    }
}

/// The functions of a process's executable.
#[derive(Debug, Clone, Default)]
pub(super) struct Functions {
    /// The offset at which the executable is loaded.
    pub(super) start: u64,
    pub(super) file: Rc<Offsets>,
}

/// The addresses of the entry point and the functions in an executable file.
#[derive(Debug, Default)]
pub(super) struct Offsets {
    pub(super) entry: u64,
    /// All eligible functions, sorted by address.
    all: Vec<u64>,
    /// The functions that match [`PREFERRED`].
    likely: Vec<u64>,
}

impl Offsets {
    pub(super) fn of(file: &File) -> Self {
        let symbols = Symbols::read(file).unwrap_or_default();
        let is_among = |function: &Symbol<'_>, names: &[&str]| names.iter().any(|name| function.starts_with(name));
        let is_wanted = |function: &Symbol<'_>| is_among(function, &PREFERRED) || !is_among(function, &EXCLUDED);
        let functions = || symbols.functions().filter(|function| function.length > 0 && is_wanted(function));
        let mut all: Vec<_> = functions().map(|function| function.offset).collect();
        all.sort_unstable();
        all.dedup();
        let likely = functions().filter(|function| is_among(function, &PREFERRED));
        Self { entry: symbols.entry, all, likely: likely.map(|function| function.offset).collect() }
    }

    /// Picks a function at random, favoring those that match [`PREFERRED`].
    pub(super) fn pick(&self, rng: &mut ChaCha8Rng) -> Option<u64> {
        let is_likely = !self.likely.is_empty() && rng.random();
        if is_likely { &self.likely } else { &self.all }.choose(rng).copied()
    }
}

impl Functions {
    /// Returns whether an address lies between the first and the last function.
    pub(super) fn contains(&self, address: u64) -> bool {
        let offset = address.wrapping_sub(self.start);
        self.file.all.first().zip(self.file.all.last()).is_some_and(|(first, last)| (*first..=*last).contains(&offset))
    }
}

/// For each watched address in a process, the bytes that its breakpoint replaced and the observer's label.
pub(super) type Watched = Rc<HashMap<u64, ([u8; BREAKPOINT.len()], usize)>>;

/// A software breakpoint.
#[derive(Debug, Clone, Copy)]
pub(super) struct Breakpoint {
    pub(super) address: u64,
    /// The code that the breakpoint instruction replaced.
    pub(super) former: [u8; BREAKPOINT.len()],
    /// The number of instructions that the thread executes from here before it is switched out.
    pub(super) steps: u32,
}
