//! Assigns process IDs to history entries. A file may identify processes by number, by name, or not at all.

use std::collections::HashMap;

use super::entry::{name, natural};
use super::{Op, OpKind, Process};
use crate::edn::{Identity, Value};

/// The way in which a file identifies processes, as determined by the file's first client operation.
#[derive(Default)]
pub(super) enum ProcessIds {
    /// No client operation has been read yet.
    #[default]
    Unknown,
    /// Processes have numeric IDs.
    Numbered,
    /// Processes have names, which get IDs in the order of their first appearance.
    Named(HashMap<Identity, u64>),
    /// The entries have no `:process` field.
    Absent(AnonymousProcesses),
}

impl ProcessIds {
    /// Returns the process of an entry, given its `:process` field.
    ///
    /// The first client entry selects the mode for the whole file: processes are numbered, named or absent. Named and
    /// absent processes are assigned numbers, which are remembered for later entries. Fails if the field cannot be
    /// interpreted in that mode.
    pub(super) fn resolve(&mut self, process: Option<Value>, op: &Op) -> Result<Process, &'static str> {
        if process.as_ref().and_then(name) == Some("nemesis") {
            return Ok(Process::Nemesis);
        }

        // The first client operation decides how the file identifies processes.
        if let Self::Unknown = self {
            *self = match &process {
                None => Self::Absent(AnonymousProcesses::default()),
                Some(process) if natural(process).is_some() => Self::Numbered,
                Some(_) => Self::Named(HashMap::new()),
            };
        }

        let Some(process) = process else {
            let Self::Absent(anonymous) = self else { return Err("has no :process") };
            return anonymous.assign(op).map(Process::Client);
        };

        let number = if let Self::Named(numbers) = self {
            let next_number = numbers.len() as u64;
            *numbers.entry(process.identity()).or_insert(next_number)
        } else {
            natural(&process).ok_or("has a non-numeric :process, unlike earlier operations")?
        };
        Ok(Process::Client(number))
    }
}

/// Assigns entries without a `:process` to as few processes as possible.
#[derive(Default)]
pub(super) struct AnonymousProcesses {
    /// The processes with a pending operation, keyed by the operation's `:f`.
    busy: HashMap<String, Vec<u64>>,
    free: Vec<u64>,
    count: u64,
}

impl AnonymousProcesses {
    /// Assigns a process number to an entry that has none. An invocation occupies an idle process. A completion gets
    /// the process of the pending invocation with the same `:f`, and frees it. Fails if several such invocations are
    /// pending.
    fn assign(&mut self, op: &Op) -> Result<u64, &'static str> {
        if op.kind == OpKind::Invoke {
            let process = self.take_idle();
            self.busy.entry(op.f.to_string()).or_default().push(process);
            return Ok(process);
        }

        let pending = self.busy.entry(op.f.to_string()).or_default();
        match pending[..] {
            // The history will record this completion as unpaired.
            [] => Ok(self.take_idle()),
            [process] => {
                pending.clear();
                self.free.push(process);
                Ok(process)
            }
            _ => Err("has no :process and matches several pending invocations"),
        }
    }

    /// Takes a process that has no pending operation, or creates one.
    fn take_idle(&mut self) -> u64 {
        if let Some(process) = self.free.pop() {
            return process;
        }
        let process = self.count;
        self.count += 1;
        process
    }
}
