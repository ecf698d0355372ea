//! Simulates the files that describe a machine: the processes in `/proc`, its sockets and load, and its names in
//! `/etc`.
//!
//! A simulated file is generated each time it is opened. All other files under `/proc` are real.

use std::fmt::Write as _;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use libc::pid_t;
use rand::RngExt as _;
use rustix::io::Errno;

use super::mount_table;
use crate::ptrace::Tracer;
use crate::ptrace::blocking::pids::OUTSIDE_PID;
use crate::ptrace::files::path_calls::{Effect, Replacement};
use crate::ptrace::host::registers::Call;
use crate::ptrace::records::process::{Decision, ProcessId, ProcessState, Thread, ThreadId, ThreadState};
use crate::ptrace::time::clocks::{NANOS_PER_SECOND, NANOS_PER_TICK, RESIDENT_KIB};

/// The virtual memory that every process appears to have, in KiB. The real size can differ by a page between two runs.
const VIRTUAL_KIB: u64 = 102_400;
/// The memory of the machine. `sysinfo` reports the same values.
const MEMINFO: &str = "\
MemTotal:        8388608 kB\nMemFree:         4194304 kB\nMemAvailable:    4194304 kB\nBuffers:               0 kB\n\
Cached:                0 kB\nSwapCached:            0 kB\nActive:                0 kB\nInactive:              0 kB\n\
SwapTotal:             0 kB\nSwapFree:              0 kB\nDirty:                 0 kB\nShmem:                 0 kB\n\
Slab:                  0 kB\nSReclaimable:          0 kB\nHugePages_Total:       0\nHugePages_Free:        0\n\
Hugepagesize:       2048 kB\n";
/// The offset of the name in `struct linux_dirent64`.
const NAME_OFFSET: usize = 19;
/// The alignment of `struct linux_dirent64`.
const ENTRY_ALIGNMENT: usize = 8;
/// A value that is never a valid TID.
const INVALID_TID: pid_t = -1;

/// A file in the folder of a process or a thread whose real contents depend on the host.
enum CorrectedFile {
    Stat,
    Status,
    Statm,
    Mountinfo,
}

impl CorrectedFile {
    fn parse(components: &[&str]) -> Option<Self> {
        match components {
            ["stat"] => Some(Self::Stat),
            ["status"] => Some(Self::Status),
            ["statm"] => Some(Self::Statm),
            ["mountinfo"] => Some(Self::Mountinfo),
            _ => None,
        }
    }
}

/// A path within the folder of a process or a thread in `/proc`. The IDs are virtual.
struct ProcessPath<'a> {
    pid: pid_t,
    tid: Option<pid_t>,
    /// The components below that folder.
    rest: &'a [&'a str],
    /// Whether the path spells out an ID, instead of using only `self` or `thread-self`.
    has_literal_id: bool,
}

impl<'a> ProcessPath<'a> {
    /// Parses the components below `/proc`, as the thread with the given IDs means them.
    fn parse(components: &'a [&'a str], calling_process: pid_t, calling_thread: pid_t) -> Option<Self> {
        let (&folder, below) = components.split_first()?;
        if folder == "thread-self" {
            return Some(Self { pid: calling_process, tid: Some(calling_thread), rest: below, has_literal_id: false });
        }

        let pid = if folder == "self" { calling_process } else { folder.parse().ok()? };
        let (tid, rest) = match below {
            ["task", tid, rest @ ..] => (Some(tid.parse().unwrap_or(INVALID_TID)), rest),
            _ => (None, below),
        };
        Some(Self { pid, tid, rest, has_literal_id: folder != "self" || tid.is_some() })
    }
}

impl Tracer {
    /// Returns the substitute for an absolute path, if the path is simulated.
    pub(crate) fn replace_system_path(&mut self, thread: ThreadId, path: &Path, effect: Effect) -> Option<Replacement> {
        let path = path.to_str()?;
        let may_be_simulated = path.starts_with("/proc/") || path.starts_with("/etc/host");
        if !may_be_simulated {
            return None;
        }
        if matches!(effect, Effect::Opens(_)) {
            let generated = self.generate_machine_file(self.threads[thread].node, path);
            if let Some(text) = generated {
                return Some(Replacement::Contents(text));
            }
        }
        self.replace_below_proc(thread, path.strip_prefix("/proc/")?, effect)
    }

    /// Returns the substitute for a path relative to `/proc`, if it leads to or into the folder of a process.
    fn replace_below_proc(&self, thread: ThreadId, path: &str, effect: Effect) -> Option<Replacement> {
        let Thread { process, node, virtual_tid, .. } = self.threads[thread];
        let virtual_pid = self.processes[process].virtual_pid;
        let components: Vec<_> = path.split('/').collect();
        match (effect, components.as_slice()) {
            (Effect::ReadsLink, ["self"]) => Some(Replacement::Link(virtual_pid.to_string().into())),
            (Effect::ReadsLink, ["thread-self"]) => {
                Some(Replacement::Link(format!("{virtual_pid}/task/{virtual_tid}").into()))
            }
            _ => {
                let process_path = ProcessPath::parse(&components, virtual_pid, virtual_tid)?;
                self.replace_process_path(node, &process_path, effect)
            }
        }
    }

    /// Returns the substitute for a path in a process's folder, or `None` if the kernel can use the path as it is.
    fn replace_process_path(&self, node: usize, path: &ProcessPath<'_>, effect: Effect) -> Option<Replacement> {
        // A node sees `OUTSIDE_PID` as the PID of its parent, so that folder must not be reported as missing.
        if path.pid == OUTSIDE_PID {
            return None;
        }
        let Some(real) = self.real_process_path(node, path) else { return Some(Replacement::Missing) };

        if matches!(effect, Effect::Opens(_))
            && let Some(replacement) = self.simulate_process_file(node, path, &real)
        {
            return Some(replacement);
        }
        if effect == Effect::ReadsLink
            && let Some(target) = self.visible_link_target(node, &real)
        {
            return Some(Replacement::Link(target));
        }

        // The kernel resolves `self` correctly, and allows a process more access through it.
        if path.has_literal_id { Some(Replacement::Path(real)) } else { None }
    }

    /// Returns the target of a symbolic link as a node knows it, if the link leads to a private file.
    fn visible_link_target(&self, node: usize, link: &Path) -> Option<PathBuf> {
        let target = fs::read_link(link).ok()?;
        let private = self.files.sandbox().private(node, &target)?;
        Some(self.files.sandbox().visible(node, &private))
    }

    /// Spells a path with real IDs. Returns `None` if the node has no such process or thread.
    fn real_process_path(&self, node: usize, path: &ProcessPath<'_>) -> Option<PathBuf> {
        let pid = self.real_id(node, path.pid)?;
        let mut real = PathBuf::from(match path.tid {
            Some(tid) => format!("/proc/{pid}/task/{}", self.real_id(node, tid)?),
            None => format!("/proc/{pid}"),
        });
        real.extend(path.rest);
        Some(real)
    }

    /// Replaces the real IDs in a path such as `/proc/1/task/2`, which the kernel has reported, with virtual ones.
    pub(crate) fn with_virtual_ids(&self, node: usize, path: PathBuf) -> PathBuf {
        let Some(text) = path.to_str().filter(|text| text.starts_with("/proc/")) else { return path };
        let to_virtual = |name: &str| match name.parse() {
            Ok(real_id) => self.virtual_id(node, real_id).to_string(),
            Err(_) => name.to_owned(),
        };

        let mut parts: Vec<_> = text.split('/').map(str::to_owned).collect();
        if let [_root, _proc, pid, below @ ..] = parts.as_mut_slice() {
            *pid = to_virtual(pid);
            if let [folder, tid, ..] = below
                && folder == "task"
            {
                *tid = to_virtual(tid);
            }
        }
        parts.join("/").into()
    }

    /// Returns the contents of a simulated file that does not belong to a process.
    fn generate_machine_file(&mut self, node: usize, path: &str) -> Option<String> {
        Some(match path {
            "/etc/hosts" => self.hosts_file(),
            "/etc/hostname" | "/proc/sys/kernel/hostname" => format!("{}\n", self.names[node]),
            "/proc/sys/kernel/random/uuid" => uuid(self.nodes[node].rng.random()),
            "/proc/sys/kernel/random/boot_id" => uuid(u128::from(self.seed) << 64 | node as u128),
            "/proc/uptime" => uptime_file(self.monotonic_ns(node)),
            "/proc/loadavg" => "0.00 0.00 0.00 1/100 1\n".to_owned(),
            "/proc/meminfo" => MEMINFO.to_owned(),
            "/proc/stat" => self.machine_stat_file(node),
            _ => return self.network_file(node, path.strip_prefix("/proc/net/")?),
        })
    }

    /// Returns `/proc/stat` for a machine whose CPUs have been idle since it booted.
    fn machine_stat_file(&self, node: usize) -> String {
        let cpus = u64::from(self.switches.cpus);
        let uptime_ns = self.monotonic_ns(node);
        let idle_ticks = uptime_ns / NANOS_PER_TICK;
        let boot_time = (self.clocks.real_ns(node, self.now) - uptime_ns) / NANOS_PER_SECOND;

        let mut lines = vec![format!("cpu  0 0 0 {} 0 0 0 0 0 0\n", cpus * idle_ticks)];
        lines.extend((0..cpus).map(|cpu| format!("cpu{cpu} 0 0 0 {idle_ticks} 0 0 0 0 0 0\n")));
        lines.push(format!("intr 0\nctxt 0\nbtime {boot_time}\nprocesses 0\nprocs_running 1\nprocs_blocked 0\n"));
        lines.concat()
    }

    /// Returns the substitute for a file of a process or a thread, if its contents are simulated.
    fn simulate_process_file(&self, node: usize, path: &ProcessPath<'_>, real_path: &Path) -> Option<Replacement> {
        if let ["net", name] = *path.rest {
            return self.network_file(node, name).map(Replacement::Contents);
        }
        let file = CorrectedFile::parse(path.rest)?;
        let process = self.process_by_virtual_pid(node, path.pid)?;
        let Ok(bytes) = fs::read(real_path) else { return Some(Replacement::Missing) };
        let real_text = String::from_utf8_lossy(&bytes);

        // The files of a process describe its main thread.
        let virtual_tid = path.tid.unwrap_or(path.pid);
        Some(Replacement::Contents(match file {
            CorrectedFile::Stat => self.thread_stat_file(process, virtual_tid, &real_text),
            CorrectedFile::Status => self.thread_status_file(process, virtual_tid, &real_text),
            CorrectedFile::Statm => format!("{} {} 0 0 0 0 0\n", pages(VIRTUAL_KIB), pages(RESIDENT_KIB)),
            CorrectedFile::Mountinfo => mount_table::renumbered(&real_text),
        }))
    }

    /// Corrects the real contents of a thread's file `stat`, which has the form `ID (COMMAND) FIELD...`. The numbers
    /// and names of the fields are those in `proc_pid_stat(5)`.
    fn thread_stat_file(&self, process: ProcessId, virtual_tid: pid_t, real_text: &str) -> String {
        let node = self.processes[process].node;
        // The command may contain parentheses itself, so the last one ends it.
        let (head, real_fields) = real_text.trim_end().rsplit_once(") ").unwrap_or_default();
        let (_, command) = head.split_once('(').unwrap_or_default();
        let state_letter = &self.state_in_proc(process, virtual_tid)[..1];
        let cpu_time_ns = self.cpu_time_ns(process);
        let start_ns = self.monotonic_ns(node).saturating_sub(cpu_time_ns);

        let fields = (3..).zip(real_fields.split(' ')).map(|(number, real)| match number {
            3 => state_letter.to_owned(),
            4..=6 => self.virtual_pid_field(node, real), // ppid, pgrp, session
            8 => "-1".to_owned(),                        // tpgid
            14 => (cpu_time_ns / NANOS_PER_TICK).to_string(), // utime
            22 => (start_ns / NANOS_PER_TICK).to_string(), // starttime
            23 => (VIRTUAL_KIB * 1024).to_string(),      // vsize
            24 => pages(RESIDENT_KIB).to_string(),       // rss
            // These depend on the host: tty_nr, flags to cmajflt, stime to nice, kstkesp, kstkeip, wchan, processor,
            // delayacct_blkio_ticks to cguest_time, and exit_code.
            7 | 9..=13 | 15..=19 | 29 | 30 | 35 | 39 | 42..=44 | 52 => "0".to_owned(),
            _ => real.to_owned(),
        });
        format!("{virtual_tid} ({command}) {}\n", fields.collect::<Vec<_>>().join(" "))
    }

    /// Corrects the real contents of a thread's file `status`.
    fn thread_status_file(&self, process: ProcessId, virtual_tid: pid_t, real_text: &str) -> String {
        let mut text = String::new();
        for (key, real) in real_text.lines().filter_map(|line| line.split_once(":\t")) {
            let value = match key {
                "State" => self.state_in_proc(process, virtual_tid).to_owned(),
                "Tgid" | "NStgid" => self.processes[process].virtual_pid.to_string(),
                "Pid" | "NSpid" => virtual_tid.to_string(),
                "PPid" | "NSpgid" | "NSsid" => self.virtual_pid_field(self.processes[process].node, real),
                "VmPeak" | "VmSize" | "VmData" => format!("{VIRTUAL_KIB:8} kB"),
                "VmRSS" | "VmHWM" | "RssAnon" => format!("{RESIDENT_KIB:8} kB"),
                "RssFile" | "RssShmem" | "VmPTE" | "VmSwap" => format!("{:8} kB", 0),
                "TracerPid" | "Ngid" | "voluntary_ctxt_switches" | "nonvoluntary_ctxt_switches" => "0".to_owned(),
                "SigQ" => "0/1024".to_owned(),
                "Cpus_allowed" => format!("{:x}", u64::MAX >> (u64::BITS - self.switches.cpus)),
                "Cpus_allowed_list" => format!("0-{}", self.switches.cpus - 1),
                _ => real.to_owned(),
            };
            writeln!(text, "{key}:\t{value}").expect("writing to a String cannot fail");
        }
        text
    }

    /// Returns a thread's simulated state, as the file `status` shows it.
    fn state_in_proc(&self, process: ProcessId, virtual_tid: pid_t) -> &'static str {
        let process = &self.processes[process];
        if process.state != ProcessState::Alive {
            return "Z (zombie)";
        }
        let mut threads = process.threads.iter().map(|thread| &self.threads[*thread]);
        match threads.find(|thread| thread.virtual_tid == virtual_tid) {
            Some(Thread { state: ThreadState::Running | ThreadState::Ready(_), .. }) => "R (running)",
            _ => "S (sleeping)",
        }
    }

    /// Translates a field that holds a real PID.
    fn virtual_pid_field(&self, node: usize, field: &str) -> String {
        let process = field.trim().parse().ok().and_then(|pid| self.process_by_pid(node, pid));
        process.map_or(OUTSIDE_PID, |process| self.processes[process].virtual_pid).to_string()
    }

    /// Handles `getdents64`. A listing of `/proc` has only the node's processes, and one of a process's `task` folder
    /// has the virtual IDs of its threads.
    pub(crate) fn list_call(&self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [fd, buffer, capacity, ..] = call.arguments;
        let path = self.processes[process].path_of(fd as i32).unwrap_or_default();
        let Some(ids) = self.ids_in_proc_folder(node, &path) else { return Ok(Decision::Pass) };
        let Some(folder) = self.processes[process].descriptor(fd as i32)? else { return Ok(Decision::Pass) };
        let start = rustix::fs::tell(&folder)?;

        let Some(FolderBatch { entries, next_position }) = FolderBatch::encode(&ids, start, capacity as usize) else {
            // An empty result would mean that the listing has ended.
            return Ok(Decision::failure(Errno::INVAL));
        };
        self.processes[process].memory.write(buffer, &entries)?;
        rustix::fs::seek(&folder, rustix::fs::SeekFrom::Start(next_position))?;
        Ok(Decision::Return(entries.len().cast_signed() as i64))
    }

    /// Returns the sorted virtual IDs that a node finds in `/proc` or in a `task` folder, or `None` for other folders.
    fn ids_in_proc_folder(&self, node: usize, real_path: &Path) -> Option<Vec<pid_t>> {
        let components: Vec<_> = real_path.to_str()?.split('/').collect();
        let mut ids: Vec<_> = match components[..] {
            ["", "proc"] => self.nodes[node].processes.iter().map(|it| self.processes[*it].virtual_pid).collect(),
            ["", "proc", pid, "task"] => {
                let process = self.process_by_pid(node, pid.parse().ok()?)?;
                self.processes[process].threads.iter().map(|it| self.threads[*it].virtual_tid).collect()
            }
            _ => return None,
        };
        ids.sort_unstable();
        Some(ids)
    }
}

/// Converts a size in KiB to pages.
fn pages(kib: u64) -> u64 {
    kib * 1024 / rustix::param::page_size() as u64
}

/// The part of a folder's listing that one `getdents64` returns.
struct FolderBatch {
    entries: Vec<u8>,
    next_position: u64,
}

impl FolderBatch {
    /// Lists a folder that has a subfolder for each of the sorted `ids`, from the position `start` on. A subfolder's
    /// position is its ID. Returns `None` if not even the first entry fits into `capacity` bytes.
    fn encode(ids: &[pid_t], start: u64, capacity: usize) -> Option<Self> {
        // The dots take two positions that are lower than any virtual ID.
        let dots = [(0, ".".to_owned()), (1, "..".to_owned())];
        let subfolders = ids.iter().map(|id| (u64::from(id.cast_unsigned()), id.to_string()));
        let remaining = dots.into_iter().chain(subfolders).filter(|(position, _)| *position >= start);

        let mut batch = Self { entries: Vec::new(), next_position: start };
        for (position, name) in remaining {
            let next_position = position + 1;
            let entry = folder_entry(next_position, &name);
            if batch.entries.len() + entry.len() > capacity {
                return if batch.entries.is_empty() { None } else { Some(batch) };
            }
            batch.entries.extend(entry);
            batch.next_position = next_position;
        }
        Some(batch)
    }
}

/// Encodes a `struct linux_dirent64` for a folder. `next` is the position of the next entry, and serves as the inode.
fn folder_entry(next: u64, name: &str) -> Vec<u8> {
    // The fields are `d_ino`, `d_off`, `d_reclen`, `d_type` and `d_name`, which ends with a NUL.
    let length = (NAME_OFFSET + name.len() + 1).next_multiple_of(ENTRY_ALIGNMENT);
    let mut entry = [next, next].map(u64::to_ne_bytes).concat();
    entry.extend((length as u16).to_ne_bytes());
    entry.push(libc::DT_DIR);
    entry.extend(name.as_bytes());
    entry.resize(length, 0);
    entry
}

/// Returns `/proc/uptime`: the uptime in seconds, and an idle time of zero. A tick is a hundredth of a second.
fn uptime_file(uptime_ns: u64) -> String {
    let seconds = uptime_ns / NANOS_PER_SECOND;
    let ticks = uptime_ns % NANOS_PER_SECOND / NANOS_PER_TICK;
    format!("{seconds}.{ticks:02} 0.00\n")
}

/// Formats bits as a UUID of version 4, followed by a newline.
fn uuid(bits: u128) -> String {
    let hex = format!("{bits:032x}");
    // The version (4) and the variant (8) replace the digits at 12 and 16.
    format!("{}-{}-4{}-8{}-{}\n", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
}
