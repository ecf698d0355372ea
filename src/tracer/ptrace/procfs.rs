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

use super::path_calls::Effect;
use super::process::{Decision, ProcessId, ProcessState, Thread, ThreadId, ThreadState};
use super::registers::Call;
use super::{Tracer, mount_table};

/// The resident memory that every process appears to have, in KiB. `getrusage` reports the same value.
const RESIDENT_KIB: u64 = 10_240;
/// The virtual memory that every process appears to have, in KiB. The real size can differ by a page between two runs.
const VIRTUAL_KIB: u64 = 102_400;
/// The unit of the times in `/proc`, in nanoseconds.
const TICK_NS: u64 = 10_000_000;
/// The memory of the machine. `sysinfo` reports the same values.
const MEMINFO: &str = "\
MemTotal:        8388608 kB\nMemFree:         4194304 kB\nMemAvailable:    4194304 kB\nBuffers:               0 kB\n\
Cached:                0 kB\nSwapCached:            0 kB\nActive:                0 kB\nInactive:              0 kB\n\
SwapTotal:             0 kB\nSwapFree:              0 kB\nDirty:                 0 kB\nShmem:                 0 kB\n\
Slab:                  0 kB\nSReclaimable:          0 kB\nHugePages_Total:       0\nHugePages_Free:        0\n\
Hugepagesize:       2048 kB\n";
/// The offset of the name in `struct linux_dirent64`.
const NAME_OFFSET: usize = 19;

/// The substitute for a path.
pub(super) enum Replacement {
    /// The file does not exist.
    Missing,
    Path(PathBuf),
    /// The file is opened with these contents.
    Contents(String),
    /// The file is a symbolic link with this target.
    Link(PathBuf),
}

impl Tracer {
    /// Returns the substitute for an absolute path, if the path is simulated.
    pub(super) fn replace_system_path(&mut self, thread: ThreadId, path: &Path, effect: Effect) -> Option<Replacement> {
        let Thread { process, node, virtual_tid, .. } = self.threads[thread];
        let path = path.to_str().filter(|path| path.starts_with("/proc/") || path.starts_with("/etc/host"))?;
        let opens = matches!(effect, Effect::Opens(_));
        if let Some(text) = opens.then(|| self.machine_file(node, path)).flatten() {
            return Some(Replacement::Contents(text));
        }
        let own = self.processes[process].virtual_pid;
        let parts: Vec<_> = path.split('/').skip(1).collect();
        let (pid, tid, rest) = match parts[..] {
            ["proc", "self"] if effect == Effect::ReadsLink => {
                return Some(Replacement::Link(own.to_string().into()));
            }
            ["proc", "thread-self"] if effect == Effect::ReadsLink => {
                return Some(Replacement::Link(format!("{own}/task/{virtual_tid}").into()));
            }
            ["proc", "thread-self", ref rest @ ..] => (Some(own), Some(virtual_tid), rest),
            ["proc", pid, ref rest @ ..] => {
                let pid = if pid == "self" { Some(own) } else { pid.parse().ok() };
                match rest {
                    ["task", tid, rest @ ..] => (pid, Some(tid.parse().unwrap_or(-1)), rest),
                    _ => (pid, None, rest),
                }
            }
            _ => return None,
        };
        // PID 1 is the parent of every node.
        let pid = pid.filter(|pid| *pid != 1)?;
        let folder = match (self.real_id(node, pid), tid.map(|tid| self.real_id(node, tid))) {
            (Some(pid), None) => format!("/proc/{pid}"),
            (Some(pid), Some(Some(tid))) => format!("/proc/{pid}/task/{tid}"),
            (None, _) | (_, Some(None)) => return Some(Replacement::Missing),
        };
        let real: PathBuf = [folder.as_str()].iter().chain(rest).collect();
        let text = match (rest, self.process_by_virtual_pid(node, pid)) {
            (["net", name], _) if opens => self.network_file(node, name),
            ([name @ ("stat" | "status" | "statm" | "mountinfo")], Some(described)) if opens => {
                let Ok(text) = fs::read(&real) else { return Some(Replacement::Missing) };
                Some(self.process_file(described, tid, name, &String::from_utf8_lossy(&text)))
            }
            _ => None,
        };
        if effect == Effect::ReadsLink
            && let Some(private) = fs::read_link(&real).ok().and_then(|target| self.sandbox.private(node, &target))
        {
            return Some(Replacement::Link(self.sandbox.visible(node, &private)));
        }
        // The kernel resolves `self` correctly, and allows a process more access through it.
        let is_translated = parts[1] != "self" && parts[1] != "thread-self" || rest.len() + 4 == parts.len();
        text.map(Replacement::Contents).or_else(|| is_translated.then_some(Replacement::Path(real)))
    }

    /// Replaces the real IDs in a path such as `/proc/1/task/2`, which the kernel has reported, with virtual ones.
    pub(super) fn with_virtual_ids(&self, node: usize, path: PathBuf) -> PathBuf {
        let Some(text) = path.to_str().filter(|text| text.starts_with("/proc/")) else { return path };
        let mut parts: Vec<_> = text.split('/').map(str::to_owned).collect();
        for (at, folder) in [(2, "proc"), (4, "task")] {
            if let Some(id) = parts.get(at).and_then(|part| part.parse().ok()).filter(|_| parts[at - 1] == folder) {
                parts[at] = self.virtual_id(node, id).to_string();
            }
        }
        parts.join("/").into()
    }

    /// Returns the contents of a simulated file that does not belong to a process.
    fn machine_file(&mut self, node: usize, path: &str) -> Option<String> {
        let uptime = self.monotonic_ns(node) / 1_000_000_000;
        Some(match path {
            "/etc/hosts" => self.hosts_file(),
            "/etc/hostname" | "/proc/sys/kernel/hostname" => format!("{}\n", self.names[node]),
            "/proc/sys/kernel/random/uuid" => uuid(self.nodes[node].rng.random()),
            "/proc/sys/kernel/random/boot_id" => uuid(u128::from(self.seed) << 64 | node as u128),
            "/proc/uptime" => format!("{uptime}.{:02} 0.00\n", self.monotonic_ns(node) / TICK_NS % 100),
            "/proc/loadavg" => "0.00 0.00 0.00 1/100 1\n".to_owned(),
            "/proc/meminfo" => MEMINFO.to_owned(),
            "/proc/stat" => {
                let (cpus, idle) = (u64::from(self.switches.cpus), self.monotonic_ns(node) / TICK_NS);
                let each = (0..cpus).map(|cpu| format!("cpu{cpu} 0 0 0 {idle} 0 0 0 0 0 0\n")).collect::<Vec<_>>();
                let booted = (self.clocks.real_ns(node, self.now) - self.monotonic_ns(node)) / 1_000_000_000;
                let rest = format!("intr 0\nctxt 0\nbtime {booted}\nprocesses 0\nprocs_running 1\nprocs_blocked 0\n");
                format!("cpu  0 0 0 {} 0 0 0 0 0 0\n{}{rest}", cpus * idle, each.concat())
            }
            _ => return self.network_file(node, path.strip_prefix("/proc/net/")?),
        })
    }

    /// Corrects the real contents of the file `stat`, `status`, `statm` or `mountinfo` of a process or a thread.
    fn process_file(&self, process: ProcessId, tid: Option<pid_t>, name: &str, real: &str) -> String {
        let (described, node) = (&self.processes[process], self.processes[process].node);
        let (pid, id) = (described.virtual_pid, tid.unwrap_or(described.virtual_pid));
        let thread = described.threads.iter().map(|thread| &self.threads[*thread]).find(|it| it.virtual_tid == id);
        let state = match thread.map(|thread| &thread.state) {
            _ if described.state != ProcessState::Alive => "Z (zombie)",
            Some(ThreadState::Running | ThreadState::Ready(_)) => "R (running)",
            _ => "S (sleeping)",
        };
        // A process outside the node appears as PID 1.
        let translate = |real: &str| {
            let found = real.trim().parse().ok().and_then(|real| self.process_by_pid(node, real));
            found.map_or(1, |found| self.processes[found].virtual_pid).to_string()
        };
        let pages = RESIDENT_KIB * 1024 / rustix::param::page_size() as u64;
        let virtual_pages = VIRTUAL_KIB * 1024 / rustix::param::page_size() as u64;
        match name {
            "mountinfo" => mount_table::renumbered(real),
            "statm" => format!("{virtual_pages} {pages} 0 0 0 0 0\n"),
            "stat" => {
                let (head, fields) = real.trim_end().rsplit_once(") ").unwrap_or_default();
                let cpu_time = self.cpu_time_ns(process);
                // The numbers of the fields are those in proc_pid_stat(5).
                let fields = (3..).zip(fields.split(' ')).map(|(number, real)| match number {
                    3 => state[..1].to_owned(),
                    4..=6 => translate(real),
                    8 => "-1".to_owned(),
                    14 => (cpu_time / TICK_NS).to_string(),
                    22 => (self.monotonic_ns(node).saturating_sub(cpu_time) / TICK_NS).to_string(),
                    23 => (VIRTUAL_KIB * 1024).to_string(),
                    24 => pages.to_string(),
                    7 | 9..=13 | 15..=19 | 29 | 30 | 35 | 39 | 42..=44 | 52 => "0".to_owned(),
                    _ => real.to_owned(),
                });
                let command = head.split_once('(').unwrap_or_default().1;
                format!("{id} ({command}) {}\n", fields.collect::<Vec<_>>().join(" "))
            }
            _ => real.lines().filter_map(|line| line.split_once(":\t")).fold(String::new(), |mut text, (key, real)| {
                let value = match key {
                    "State" => state.to_owned(),
                    "Tgid" | "NStgid" => pid.to_string(),
                    "Pid" | "NSpid" => id.to_string(),
                    "PPid" | "NSpgid" | "NSsid" => translate(real),
                    "VmPeak" | "VmSize" | "VmData" => format!("{VIRTUAL_KIB:8} kB"),
                    "VmRSS" | "VmHWM" | "RssAnon" => format!("{RESIDENT_KIB:8} kB"),
                    "RssFile" | "RssShmem" | "VmPTE" | "VmSwap" => format!("{:8} kB", 0),
                    "TracerPid" | "Ngid" | "voluntary_ctxt_switches" | "nonvoluntary_ctxt_switches" => "0".to_owned(),
                    "SigQ" => "0/1024".to_owned(),
                    "Cpus_allowed" => format!("{:x}", u64::MAX >> (64 - self.switches.cpus)),
                    "Cpus_allowed_list" => format!("0-{}", self.switches.cpus - 1),
                    _ => real.to_owned(),
                };
                writeln!(text, "{key}:\t{value}").expect("writing to a String cannot fail");
                text
            }),
        }
    }

    /// Handles `getdents64`. A listing of `/proc` has only the node's processes, and one of a process's `task` folder
    /// has the virtual IDs of its threads. The position in such a listing is the lowest ID that is still to come.
    pub(super) fn list_call(&self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [fd, buffer, capacity, ..] = call.arguments;
        let path = self.processes[process].path_of(fd as i32).unwrap_or_default();
        let mut ids: Vec<_> = match path.to_str().unwrap_or_default().split('/').collect::<Vec<_>>()[..] {
            ["", "proc"] => self.nodes[node].processes.iter().map(|it| self.processes[*it].virtual_pid).collect(),
            ["", "proc", pid, "task"] => {
                let listed = pid.parse().ok().and_then(|pid| self.process_by_pid(node, pid));
                let Some(listed) = listed else { return Ok(Decision::Pass) };
                self.processes[listed].threads.iter().map(|it| self.threads[*it].virtual_tid).collect()
            }
            _ => return Ok(Decision::Pass),
        };
        let Some(folder) = self.processes[process].descriptor(fd as i32)? else { return Ok(Decision::Pass) };
        ids.sort_unstable();
        let mut position = rustix::fs::tell(&folder)?;
        let ids = ids.into_iter().map(|id| (u64::from(id.cast_unsigned()), id.to_string()));
        let first = position;
        let mut entries = Vec::new();
        for (id, name) in [(0, ".".to_owned()), (1, "..".to_owned())].into_iter().chain(ids).filter(|it| it.0 >= first)
        {
            let entry = folder_entry(id + 1, &name);
            if entries.len() + entry.len() > capacity as usize {
                if entries.is_empty() {
                    return Ok(Decision::Return(-i64::from(libc::EINVAL)));
                }
                break;
            }
            entries.extend(entry);
            position = id + 1;
        }
        self.processes[process].memory.write(buffer, &entries)?;
        rustix::fs::seek(&folder, rustix::fs::SeekFrom::Start(position))?;
        Ok(Decision::Return(entries.len().cast_signed() as i64))
    }
}

/// Encodes a `struct linux_dirent64` for a folder. `next` is the position of the next entry, and serves as the inode.
fn folder_entry(next: u64, name: &str) -> Vec<u8> {
    let length = (NAME_OFFSET + name.len() + 1).next_multiple_of(8);
    let mut entry = [next, next].map(u64::to_ne_bytes).concat();
    entry.extend((length as u16).to_ne_bytes());
    entry.push(libc::DT_DIR);
    entry.extend(name.as_bytes());
    entry.resize(length, 0);
    entry
}

/// Formats bits as a UUID of version 4, followed by a newline.
fn uuid(bits: u128) -> String {
    let hex = format!("{bits:032x}");
    format!("{}-{}-4{}-8{}-{}\n", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
}
