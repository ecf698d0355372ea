//! Makes libstdc++'s `std::random_device` deterministic. On x86-64 it uses `RDRAND`, which involves no system call and
//! which many CPUs cannot hide from programs. The tracer therefore replaces the function with one that calls
//! `getrandom`.

use std::fs::File;
use std::path::Path;

use crate::ptrace::Tracer;
use crate::ptrace::executables::elf::Symbols;
use crate::ptrace::host::memory_map::MemoryMap;
use crate::ptrace::host::registers::GETRANDOM_STUB;
use crate::ptrace::records::process::ProcessId;

/// The mangled name of `std::random_device::_M_getval()`.
const FUNCTION: &str = "_ZNSt13random_device9_M_getvalEv";
/// The part of a mapped path that identifies libstdc++.
const LIBRARY: &str = "/libstdc++.so";

/// The addresses of [`FUNCTION`] and of the entry point in an ELF file.
pub(crate) struct Device {
    offset: u64,
    entry: u64,
}

/// Finds [`FUNCTION`] in a file, unless it is too short to hold its replacement.
fn find_device(file: &File) -> Option<Device> {
    let symbols = Symbols::read(file)?;
    let function = symbols.find(FUNCTION).filter(|function| function.length >= GETRANDOM_STUB.len() as u64)?;
    Some(Device { offset: function.offset, entry: symbols.entry })
}

impl Tracer {
    /// Patches the function in a newly executed program whose entry point is loaded at `entry`.
    pub(crate) fn replace_own_device(&mut self, process: ProcessId, entry: u64) {
        let path = format!("/proc/{}/exe", self.processes[process].pid);
        self.replace_device(process, Path::new(&path), |device| entry.wrapping_sub(device.entry));
    }

    /// Patches the function in libstdc++, if the process has loaded that library.
    pub(crate) fn replace_loaded_device(&mut self, process: ProcessId) {
        let map = MemoryMap::read(self.processes[process].pid);
        // The first region of a library starts at its load address.
        if let Some(region) = map.regions().find(|region| region.path.to_string_lossy().contains(LIBRARY)) {
            self.replace_device(process, region.path, |_| region.addresses.start);
        }
    }

    /// Makes `std::random_device` call `getrandom`, if the ELF file at `path` defines it. `load_address` returns the
    /// address at which the process has loaded that file.
    fn replace_device(&mut self, process: ProcessId, path: &Path, load_address: impl Fn(&Device) -> u64) {
        // The stub is empty on ARM64, where `std::random_device` uses the kernel anyway.
        if GETRANDOM_STUB.is_empty() {
            return;
        }
        let Some(search_result) = self.devices.get_or_compute(path, find_device) else { return };
        if let Some(device) = search_result.as_ref() {
            let address = load_address(device).wrapping_add(device.offset);
            // The write fails if the process has been killed. A later wait reports its exit.
            self.processes[process].memory.write(address, GETRANDOM_STUB).ok();
        }
    }
}
