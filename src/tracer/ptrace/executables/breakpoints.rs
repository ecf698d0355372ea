//! The breakpoints in a program, and the search for its random number instructions.

use std::collections::HashMap;
use std::fs::File;
use std::rc::Rc;

use gossip_gloomers_runtime::time::Duration;

use super::elf::Code;
use crate::ptrace::host::registers::{BREAKPOINT, RandomInstruction};
use crate::ptrace::host::system::HARDWARE_BREAKPOINTS;

/// The size of the largest code segment that is searched for `RDRAND` and `RDSEED`, in bytes. Larger segments belong to
/// runtimes such as Node.js, whose copy of OpenSSL contains these instructions but does not use them.
const MAX_CODE_BYTES: u64 = 16 << 20;

/// The addresses at which a program may contain `RDRAND` or `RDSEED`.
#[derive(Debug, Clone, Default)]
pub(crate) struct RandomSites {
    /// The candidate addresses, most likely first.
    pub(crate) addresses: Vec<u64>,
    /// Whether the likely candidates outnumber the hardware breakpoints.
    pub(crate) are_too_many: bool,
}

impl RandomSites {
    /// Searches an executable for `RDRAND` and `RDSEED`. The addresses are relative to its entry point.
    pub(crate) fn search(file: &File) -> Self {
        let Code { from_entry, bytes } = Code::read(file, MAX_CODE_BYTES).unwrap_or_default();
        let starts: Vec<_> = RandomInstruction::find(&bytes).collect();
        // Only the first few addresses get a hardware breakpoint, so all likely starts precede the alternative ones.
        let likely = starts.iter().map(|start| start.likely);
        let alternatives = starts.iter().filter_map(|start| start.alternative);
        let addresses = likely.chain(alternatives).map(|offset| from_entry.wrapping_add(offset as u64)).collect();
        Self { addresses, are_too_many: starts.len() > HARDWARE_BREAKPOINTS }
    }

    /// Converts the sites of an executable to those in a process that has loaded its entry point at `entry`.
    pub(crate) fn loaded_at(&self, entry: u64) -> Self {
        let addresses = self.addresses.iter().map(|offset| entry.wrapping_add(*offset)).collect();
        Self { addresses, ..*self }
    }
}

/// For each watched address in a process, the bytes that its breakpoint replaced and the observer's label.
pub(crate) type Watched = Rc<HashMap<u64, ([u8; BREAKPOINT.len()], usize)>>;

/// A software breakpoint.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Breakpoint {
    pub(crate) address: u64,
    /// The code that the breakpoint instruction replaced.
    pub(crate) former: [u8; BREAKPOINT.len()],
    /// The number of instructions that the thread executes from here before it is switched out.
    pub(crate) steps: u32,
    /// The length of the suspension, if a plan has asked for one at this very instruction.
    pub(crate) planned: Option<Duration>,
}
