//! Programs in virtual time: real processes whose system calls are trapped if they wait, or ask for the time or for
//! random bytes.
//!
//! The programs run unmodified under ptrace, one thread at a time over all nodes. Computing takes no time; when
//! every thread waits, time advances straight to the next event. At one instant, deliveries come before time-outs.
//! `docs/programs-in-virtual-time.md` says what is exact and what is not.

use std::collections::VecDeque;
use std::io;

use crate::cluster::program::Launch;
use crate::cluster::program::executable::RunBy;
use crate::cluster::program::log::{Log, incomplete_logs};
use crate::cluster::program::output::{LONGEST_STDERR, Output, flush};
use crate::cluster::{Cluster, Halt, OutputTail, Skew, Status};
use crate::network::jitter::{Delays, ProgramDelays};
use crate::network::{Fate, Lines, Stderr, Transfer, Wires};
use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_tracer::{self as tracer, Tracer, explain_refusal};
use mio::unix::pipe::{Receiver, Sender};

#[cfg(feature = "command")]
pub use gossip_gloomers_tracer::block_stops;

/// Whether programs can be traced on this kind of machine.
pub const IS_POSSIBLE: bool = true;
/// The capacity of a pipe: the maximum of Linux for everybody, since nothing is read while a program writes.
const PIPE_CAPACITY: usize = 1 << 20;
/// The number of unread bytes at which deliveries to a node are held back, as by the pipe of a process in real time.
const MAX_UNREAD: usize = 64 << 10;
/// The maximum of lines that nodes may write within a second of the run: ten times as many as those of a wasteful
/// broadcast, and written in some ten seconds. More are taken for a flood without an end, in which time hardly passes.
const MAX_LINES: u64 = 100_000;
/// How many bytes of messages are written, routed and parsed in one unit of [`Cluster::work`].
const BYTES_PER_WORK: u64 = 10;

/// Programs in virtual time. All are killed when it is dropped, and by the kernel if it never is.
pub struct TracedCluster {
    tracer: Tracer,
    /// How late nodes wake up, and when they stall.
    delays: Delays,
    launch: Launch,
    names: Vec<String>,
    hosts: Vec<Host>,
    dead: VecDeque<usize>,
    /// The lines that nodes have written since this time.
    lines: (Time, u64),
    /// The bytes of all lines that were delivered to nodes or that nodes wrote to stdout.
    piped_bytes: u64,
    chunk: Vec<u8>,
    /// If kills are power failures, the files that have lost writes, each with its node.
    torn: Option<Vec<String>>,
}

/// The pipes of a node.
struct Host {
    pipes: Option<Pipes>,
    log: Option<Log>,
    by: RunBy,
    /// How late a line is read: as a fault, and as the simulated delay of the next wake-up.
    lag: Duration,
    waking: Duration,
}

struct Pipes {
    stdin: Option<Sender>,
    /// Lines that are to be read, and when.
    lines: VecDeque<(Time, Vec<u8>)>,
    /// The part of the due lines that stdin has not taken.
    outgoing: Vec<u8>,
    stdout: Output,
    stderr: Output,
}

/// What was read from the pipes of nodes.
#[derive(Default)]
struct Drained {
    bytes: usize,
    lines: u64,
    /// Whether a node has ended.
    has_ended: bool,
}

impl tracer::Links for Wires {
    fn latency(&mut self, from: usize, to: usize) -> Option<Duration> {
        Self::latency(self, from, to)
    }

    fn is_cut(&self, from: usize, to: usize) -> bool {
        Self::is_cut(self, from, to)
    }
}

impl std::fmt::Debug for TracedCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TracedCluster").field("names", &self.names).finish_non_exhaustive()
    }
}

impl TracedCluster {
    /// Nodes of these names, none of them started yet. Several threads of a process may have a cluster each.
    ///
    /// # Errors
    ///
    /// When the system refuses a timer.
    pub fn new(launch: Launch, names: Vec<String>, seed: u64) -> io::Result<Self> {
        let zero = Duration::ZERO;
        let host = || Host { pipes: None, log: None, by: RunBy::System, lag: zero, waking: zero };
        Ok(Self {
            tracer: Tracer::new(names.clone(), seed)?,
            delays: Delays::default(),
            launch,
            hosts: names.iter().map(|_| host()).collect(),
            names,
            dead: VecDeque::new(),
            lines: (Time::ZERO, 0),
            piped_bytes: 0,
            chunk: vec![0; PIPE_CAPACITY],
            torn: None,
        })
    }

    /// Writes the lines that are due; returns whether any was.
    fn feed(&mut self) -> bool {
        let mut any = false;
        for (node, host) in self.hosts.iter_mut().enumerate() {
            let Some(pipes) = &mut host.pipes else { continue };
            let before = pipes.outgoing.len();
            while pipes.lines.front().is_some_and(|(due, _)| *due <= self.tracer.now())
                && let Some((_, line)) = pipes.lines.pop_front()
            {
                pipes.outgoing.extend_from_slice(&line);
            }
            if pipes.outgoing.len() > before {
                host.waking = self.delays.waking();
                self.tracer.set_waking(node, host.waking);
            }
            if flush(&mut pipes.stdin, &mut pipes.outgoing).bytes > 0 {
                self.tracer.has_input(node);
                any = true;
            }
        }
        any
    }

    /// Reads what nodes have written.
    fn drain(&mut self, on_line: &mut dyn FnMut(usize, Time, &[u8])) -> Drained {
        let (mut drained, now) = (Drained::default(), self.tracer.now());
        for node in 0..self.hosts.len() {
            if !self.tracer.has_run(node) {
                continue;
            }
            let (lines, mut bytes) = (&mut drained.lines, 0);
            drained.bytes += self.read(node, &mut |line| {
                *lines += 1;
                bytes += line.len() as u64;
                on_line(node, now, line);
            });
            self.piped_bytes += bytes;
            if bytes > 0 {
                self.tracer.end_start_up(node);
            }
        }
        self.dead.extend(self.tracer.take_ended());
        drained.has_ended = !self.dead.is_empty();
        drained
    }

    /// Counts lines; the error is that there are too many.
    fn count_lines(&mut self, lines: u64) -> Result<(), Halt> {
        if self.tracer.now().since(self.lines.0) >= Duration::from_secs(1) {
            self.lines = (self.tracer.now(), 0);
        }
        self.lines.1 += lines;
        if self.lines.1 <= MAX_LINES {
            return Ok(());
        }
        let what = format!(
            "nodes wrote more than {MAX_LINES} messages within one second of the test, whose time hardly passes any \
             more: do they go round without an end?"
        );
        Err(Halt::Io(io::Error::other(what)))
    }

    /// Reads what a node has written; returns how much.
    fn read(&mut self, node: usize, on_line: &mut dyn FnMut(&[u8])) -> usize {
        let Host { pipes: Some(pipes), log: Some(log), .. } = &mut self.hosts[node] else { return 0 };
        // One read empties a pipe, and a second one finds its end.
        let reads = if self.tracer.status(node) == tracer::Status::Alive { 1 } else { 2 };
        let mut bytes = 0;
        pipes.stdout.read(reads, &mut self.chunk, |read| bytes += read.len(), on_line);
        bytes + pipes.stderr.read_stderr(reads, &mut self.chunk, log, self.tracer.now())
    }

    /// When the next line is read by a node.
    fn next_line(&self) -> Option<Time> {
        self.hosts.iter().filter_map(|host| Some(host.pipes.as_ref()?.lines.front()?.0)).min()
    }
}

impl Cluster for TracedCluster {
    fn now(&self) -> Time {
        self.tracer.now()
    }

    fn start(&mut self, node: usize) -> io::Result<()> {
        self.kill(node);
        let name = &self.names[node];
        if let Some(torn) = &mut self.torn {
            let files = self.tracer.power_on(node, &self.launch.folders.of(name))?;
            torn.extend(files.iter().map(|file| format!("{} of {name}", file.to_string_lossy().escape_debug())));
        }
        let prepare = match (&self.torn, self.tracer.has_pace()) {
            (Some(_), _) => tracer::prepare_with_disk,
            (None, true) => tracer::prepare_with_pace,
            (None, false) => tracer::prepare,
        };
        let (mut process, by) = self.launch.spawn_prepared(name, prepare).map_err(explain_refusal)?;
        let started = self.tracer.start(node, &process);
        let host = &mut self.hosts[node];
        host.by = by;
        host.log.get_or_insert_with(|| self.launch.log(&self.names[node])).words.restart();
        let stdin = process.stdin.take().map(Sender::from);
        let stdout = process.stdout.take().map(Receiver::from);
        let stderr = process.stderr.take().map(Receiver::from);
        if let Some(pipe) = &stdin {
            pipe.set_nonblocking(true)?;
            rustix::pipe::fcntl_setpipe_size(pipe, PIPE_CAPACITY).ok();
        }
        for pipe in stdout.iter().chain(&stderr) {
            pipe.set_nonblocking(true)?;
            rustix::pipe::fcntl_setpipe_size(pipe, PIPE_CAPACITY).ok();
        }
        host.pipes = Some(Pipes {
            stdin,
            lines: VecDeque::new(),
            outgoing: Vec::new(),
            stdout: Output::new(stdout, Lines::default()),
            stderr: Output::new(stderr, Lines::up_to(LONGEST_STDERR)),
        });
        started
    }

    fn accepts(&self, node: usize) -> bool {
        self.hosts[node].pipes.as_ref().is_none_or(|pipes| {
            let waiting: usize = pipes.lines.iter().map(|(_, line)| line.len()).sum();
            waiting == 0 && pipes.outgoing.is_empty() || waiting + pipes.outgoing.len() < MAX_UNREAD
        })
    }

    fn deliver(&mut self, node: usize, line: &[u8]) {
        let now = self.tracer.now();
        let host = &mut self.hosts[node];
        let Some(pipes) = &mut host.pipes else { return };
        let due = match pipes.lines.back() {
            None => self.delays.node(node, now + host.lag + host.waking),
            Some((last, _)) => (*last).max(now + host.lag),
        };
        self.piped_bytes += line.len() as u64;
        pipes.lines.push_back((due, line.to_vec()));
    }

    fn wait(&mut self, until: Option<Time>, on_line: &mut dyn FnMut(usize, Time, &[u8])) -> Result<(), Halt> {
        loop {
            self.feed();
            self.tracer.run()?;
            let drained = self.drain(on_line);
            if drained.lines > 0 || drained.has_ended {
                return self.count_lines(drained.lines);
            }
            // Threads that wait for room in a pipe run before time passes.
            if drained.bytes > 0 && self.tracer.is_anyone_untracked() || self.feed() {
                continue;
            }
            if until.is_some_and(|until| until <= self.tracer.now()) {
                return Ok(());
            }
            let next = self.tracer.next_due().into_iter().chain(self.next_line()).min();
            let is_anyone_ready = self.tracer.is_anyone_ready();
            match next.filter(|next| is_anyone_ready || until.is_none_or(|until| *next < until)) {
                // A thread that computes is ready all the time.
                _ if is_anyone_ready => {
                    if next.is_some_and(|next| next <= self.tracer.now()) && !self.feed() {
                        self.tracer.wake_due()?;
                    }
                    // That takes real time, in which the test may have been told to end.
                    return Ok(());
                }
                Some(next) => {
                    self.tracer.advance_to(next);
                    if !self.feed() {
                        self.tracer.wake_due()?;
                    }
                }
                None => {
                    let Some(until) = until else {
                        return Err(Halt::Io(io::Error::other("nothing will ever happen again: every node is idle")));
                    };
                    self.tracer.advance_to(until);
                    return Ok(());
                }
            }
        }
    }

    fn kill(&mut self, node: usize) {
        self.tracer.kill(node);
        self.read(node, &mut |_| {});
        if let Some(pipes) = &mut self.hosts[node].pipes {
            pipes.stdin = None;
            pipes.lines.clear();
            pipes.outgoing.clear();
            pipes.stdout.close();
            pipes.stderr.close();
        }
    }

    fn pause(&mut self, node: usize) {
        self.tracer.set_paused(node, true);
    }

    fn resume(&mut self, node: usize) {
        self.tracer.set_paused(node, false);
    }

    fn slow(&mut self, node: usize, lag: Duration) {
        let now = self.tracer.now();
        let host = &mut self.hosts[node];
        host.lag = lag;
        // Keep the order of lines.
        for (due, _) in host.pipes.iter_mut().flat_map(|pipes| &mut pipes.lines) {
            *due = (*due).min(now + lag);
        }
        self.tracer.slow(node, lag);
    }

    fn skew(&mut self, node: usize, skew: Skew) {
        self.tracer.skew(node, skew.faster_ppm, skew.ahead);
    }

    fn set_processors(&mut self, processors: u32) {
        self.tracer.set_processors(processors);
    }

    fn lose_power_at_kills(&mut self) {
        self.torn = Some(Vec::new());
    }

    fn delay(&mut self, delays: Delays) {
        self.delays = delays;
        self.tracer.set_stalls(self.delays.stalls());
        match self.delays.of_programs() {
            Some(ProgramDelays { packet, sync, call }) => self.tracer.set_pace(tracer::Pace { packet, sync, call }),
            None => self.tracer.clear_pace(),
        }
        for host in &mut self.hosts {
            host.waking = self.delays.waking();
        }
    }

    fn wire(&mut self, wires: &Wires) {
        self.tracer.set_links(wires.clone());
    }

    fn transfers(&mut self) -> Vec<Transfer> {
        let now = self.tracer.now();
        let transfer = |transfer: tracer::Transfer| {
            let end = match transfer.fate {
                tracer::Fate::Arrives(at) if at > now => None,
                tracer::Fate::Arrives(at) => Some((at, Fate::Delivered)),
                tracer::Fate::Cut => Some((transfer.sent, Fate::Refused)),
                tracer::Fate::Lost => Some((transfer.sent, Fate::Lost)),
            };
            let tracer::Transfer { from, to, port, bytes, sent, .. } = transfer;
            Transfer { from, to, port, bytes, sent, end }
        };
        self.tracer.take_transfers().into_iter().map(transfer).collect()
    }

    fn status(&mut self, node: usize) -> Status {
        match self.tracer.status(node) {
            tracer::Status::NeverStarted => Status::Dead("never started".into()),
            tracer::Status::Alive => Status::Alive,
            tracer::Status::Ended(status) => match (self.hosts[node].by.dead(status), self.tracer.missed(node)) {
                (Status::Dead(how), Some(missed)) if !status.success() => Status::Dead(format!("{how}; {missed}")),
                (dead, _) => dead,
            },
        }
    }

    fn unfinished(&self, node: usize) -> &[u8] {
        self.hosts[node].pipes.as_ref().map_or(&[], |pipes| pipes.stdout.lines.unfinished())
    }

    fn held_up(&self, node: usize) -> Option<String> {
        self.tracer.held_up(node).or_else(|| self.tracer.missed(node))
    }

    fn output_tail(&self, node: usize) -> OutputTail {
        let Host { pipes: Some(pipes), log: Some(log), .. } = &self.hosts[node] else { return OutputTail::default() };
        OutputTail { stdout: pipes.stdout.recent.lines(), stderr: log.words.tail(&pipes.stderr.recent) }
    }

    fn stderr(&self, node: usize) -> Stderr {
        self.hosts[node].log.as_ref().map(|log| log.words.kept()).unwrap_or_default()
    }

    fn take_dead(&mut self) -> Option<usize> {
        self.dead.pop_front()
    }

    fn is_exact(&self) -> bool {
        self.tracer.is_exact()
    }

    fn work(&self) -> u64 {
        self.tracer.work() + self.piped_bytes / BYTES_PER_WORK
    }

    fn remarks(&self) -> Vec<String> {
        let logs = self.names.iter().zip(&self.hosts);
        let mut remarks = incomplete_logs(logs.filter_map(|(name, host)| Some((name.as_str(), host.log.as_ref()?))));
        remarks.extend(self.tracer.remarks());
        if let Some([first, later @ ..]) = self.torn.as_deref() {
            let more = if later.is_empty() {
                String::new()
            } else {
                format!(", the first of {} such losses", later.len() + 1)
            };
            remarks.push(format!("a power failure undid writes to {first} that were not synced{more}"));
        }
        remarks
    }
}

impl Drop for TracedCluster {
    fn drop(&mut self) {
        for node in 0..self.hosts.len() {
            self.kill(node);
        }
    }
}
