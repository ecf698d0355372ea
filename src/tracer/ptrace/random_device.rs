//! `std::random_device` of GCC's C++ library. On x86-64 it asks the processor (`RDRAND`), which makes no system call,
//! and many processors cannot hide that instruction. So its function is replaced by one that calls `getrandom`.

use std::fs::File;

use super::Tracer;
use super::elf::Symbols;
use super::process::ProcessId;
use super::registers::RANDOM_NUMBER;

/// `std::random_device::_M_getval()`, and a part of the path of its library.
const FUNCTION: &str = "_ZNSt13random_device9_M_getvalEv";
const LIBRARY: &str = "/libstdc++.so";

/// Where a file has that function, and where it begins as a program.
pub(super) struct Device {
    offset: u64,
    entry: u64,
}

fn find(file: &File) -> Option<Device> {
    let symbols = Symbols::read(file, 0).ok()?;
    let function = symbols.find(FUNCTION).filter(|function| function.length >= RANDOM_NUMBER.len() as u64)?;
    Some(Device { offset: function.offset, entry: symbols.entry })
}

impl Tracer {
    /// Replaces it in a program that has just been executed and begins here.
    pub(super) fn replace_own_device(&mut self, process: ProcessId, entry: u64) {
        let path = format!("/proc/{}/exe", self.processes[process].pid);
        self.replace_device(process, &path, |device| entry.wrapping_sub(device.entry));
    }

    /// Replaces it in the library, if a process has loaded that.
    pub(super) fn replace_loaded_device(&mut self, process: ProcessId) {
        let maps = std::fs::read_to_string(format!("/proc/{}/maps", self.processes[process].pid)).unwrap_or_default();
        if let Some(line) = maps.lines().find(|line| line.contains(LIBRARY))
            && let Some(start) = line.split('-').next().and_then(|start| u64::from_str_radix(start, 16).ok())
            && let Some(path) = line.find('/')
        {
            self.replace_device(process, &line[path..], |_| start);
        }
    }

    fn replace_device(&mut self, process: ProcessId, path: &str, start: impl Fn(&Device) -> u64) {
        if !RANDOM_NUMBER.is_empty()
            && let Some(Some(device)) = self.devices.of(path, find).as_deref()
        {
            // The process may have been killed, which its end will tell.
            self.processes[process].memory.write(start(device).wrapping_add(device.offset), RANDOM_NUMBER).ok();
        }
    }
}
