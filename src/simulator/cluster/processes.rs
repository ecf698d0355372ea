//! Runs any executable as a cluster of processes in real time, using a single poll loop and no threads.
//!
//! epoll rounds its timeout up to whole milliseconds, which would make every delivery late. The loop therefore sleeps
//! in `ppoll`, which has nanosecond resolution, on the epoll descriptor itself, and uses epoll only to fetch events.
//! macOS has no `ppoll`, but kqueue has that resolution, so the loop sleeps in mio there.

#![expect(clippy::disallowed_methods, reason = "this module provides the real clock to the test")]

mod child;
pub mod filter;
pub mod interrupts;
mod reaper;

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::sync::Mutex;
use std::time::Instant;

use child::{Child, Pipe};
use gossip_gloomers_runtime::time::{Duration, Time};
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use reaper::Reaper;
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};

use crate::cluster::assertions::files::OutputFiles;
use crate::cluster::assertions::{Assertions, ViolationCounter};
use crate::cluster::dead_threads::DeadThreads;
use crate::cluster::facts::FactChecker;
use crate::cluster::program::kept_files::RunFiles;
use crate::cluster::program::{Launch, log};
use crate::cluster::{Cluster, Halt, OutputTail, Status};
use crate::network::Stderr;

pub use interrupts::{SignalGuard, SignalHandlers};

/// The maximum number of events fetched from the kernel at once. The rest wait for the next iteration.
const MAX_EVENTS: usize = 256;
/// The number of bytes read from a pipe at once: the default capacity of a Linux pipe.
const READ_SIZE: usize = 64 << 10;
/// Writes to the nodes are held back for batching if the next event is due within this time, which is about the cost of
/// a system call.
const COALESCING_WINDOW: Duration = Duration::from_micros(10);
/// The maximum time that a delivery is held back for batching.
const MAX_COALESCING: Duration = Duration::from_micros(40);
const INTERRUPTED: Token = Token(usize::MAX);
const CHILD_ENDED: Token = Token(usize::MAX - 1);

/// The number of descriptors that is asked for. macOS allows no more, and gives a process only 256 by default.
const WANTED_DESCRIPTORS: u64 = 10_240;

/// Held while a process is started. On macOS a new pipe is inheritable for a moment, and another test's process would
/// keep it open.
static SPAWNING: Mutex<()> = Mutex::new(());

/// Runs `spawn` while no other thread starts a process through this function.
fn spawning<T>(spawn: impl FnOnce() -> T) -> T {
    let _held = SPAWNING.lock();
    spawn()
}

/// Raises the limit on open descriptors as far as many tests at once need, and returns the new limit.
pub fn raise_descriptor_limit() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    // `None` means unlimited.
    let old_limit = current.unwrap_or(u64::MAX);
    let new_limit = maximum.unwrap_or(u64::MAX).min(WANTED_DESCRIPTORS);
    if old_limit >= new_limit {
        return old_limit;
    }

    match setrlimit(Resource::Nofile, Rlimit { current: Some(new_limit), maximum }) {
        Ok(()) => new_limit,
        Err(_) => old_limit,
    }
}

/// A [`Cluster`] of processes. They are killed when the cluster is dropped, or by the reaper if this process is killed.
pub struct Processes<'a> {
    launch: Launch,
    files: RunFiles,
    names: Vec<String>,
    children: Vec<Option<Child>>,
    /// The nodes that have exited and have not been reported yet.
    dead: VecDeque<usize>,
    /// `None` if the reaper could not be started, for example because there is no shell.
    reaper: Option<Reaper>,
    poll: Poll,
    events: Events,
    started: Instant,
    /// The time at which the oldest unwritten delivery was queued.
    unwritten: Option<Time>,
    chunk: Vec<u8>,
    assertions: Option<OutputFiles>,
    facts: FactChecker,
    interrupts: &'a SignalHandlers,
    _caught: SignalGuard<'a>,
}

impl<'a> Processes<'a> {
    /// Creates a cluster with the given node IDs, without starting any node. While the cluster exists, Ctrl-C makes
    /// [`Cluster::wait`] return an error.
    pub fn new(launch: Launch, names: Vec<String>, interrupts: &'a SignalHandlers) -> io::Result<Self> {
        let poll = Poll::new()?;
        for (pipe, token) in [(interrupts.pipe(), INTERRUPTED), (interrupts.children(), CHILD_ENDED)] {
            poll.registry().register(&mut SourceFd(&pipe.as_raw_fd()), token, Interest::READABLE)?;
        }

        let children = names.iter().map(|_| None).collect();
        let facts = launch.fact_checker(&names);
        let assertions = if launch.assertions { Some(OutputFiles::create(&names, &facts)?) } else { None };
        Ok(Self {
            files: RunFiles::of(&launch),
            launch,
            names,
            children,
            dead: VecDeque::new(),
            reaper: spawning(Reaper::start).ok(),
            poll,
            events: Events::with_capacity(MAX_EVENTS),
            started: Instant::now(),
            unwritten: None,
            chunk: vec![0; READ_SIZE],
            assertions,
            facts,
            interrupts,
            _caught: interrupts.catch(),
        })
    }

    /// Waits up to `timeout` for events, and stores them in `self.events`.
    fn fetch_events(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let remaining = if cfg!(target_os = "linux") && timeout != Some(Duration::ZERO) {
            // epoll rounds its timeout up to whole milliseconds, so it only fetches the events after a precise sleep.
            self.sleep_until_event(timeout)?;
            Some(Duration::ZERO)
        } else {
            timeout
        };

        match self.poll.poll(&mut self.events, remaining) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            polled => polled,
        }
    }

    /// Sleeps in `ppoll` until epoll has an event, a signal arrives, or `timeout` has passed.
    fn sleep_until_event(&self, timeout: Option<Duration>) -> io::Result<()> {
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        let mut epoll = [PollFd::from_borrowed_fd(self.poll.registry().as_fd(), PollFlags::IN)];
        match rustix::event::poll(&mut epoll, timeout.as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the time from `now` to the earliest of the `deadlines`, or `None` if there is none. Returns zero while a
    /// node has unread stderr, which causes no new event.
    fn sleep_time(&self, now: Time, deadlines: [Option<Time>; 2]) -> Option<Duration> {
        if self.children.iter().flatten().any(|child| child.stderr.ready) {
            return Some(Duration::ZERO);
        }
        deadlines.into_iter().flatten().min().map(|deadline| deadline.since(now))
    }

    /// Handles the events in `self.events`. Nodes that have exited are queued in `self.dead`. A readable stdout or
    /// stderr is only marked as ready, and `read_outputs` reads it later.
    ///
    /// Returns whether a node has exited or accepts input again. Fails if the test was interrupted.
    fn handle_events(&mut self) -> Result<bool, Halt> {
        let mut has_activity = false;
        for event in &self.events {
            match event.token() {
                INTERRUPTED => {
                    if self.interrupts.take() {
                        return Err(Halt::Interrupted);
                    }
                }
                CHILD_ENDED => {
                    self.interrupts.take_children();
                    // The signal does not tell which process has exited.
                    for (node, child) in self.children.iter_mut().enumerate() {
                        let Some(child) = child else { continue };
                        if child.poll_exit(&mut self.chunk, since(self.started)) {
                            self.dead.push_back(node);
                        }
                    }
                    has_activity |= !self.dead.is_empty();
                }
                token => {
                    let (node, pipe) = Pipe::of_token(token);
                    let Some(Some(child)) = self.children.get_mut(node) else { continue };
                    match pipe {
                        Pipe::Stdin => has_activity |= child.on_writable(),
                        Pipe::Stdout => child.stdout.ready = true,
                        Pipe::Stderr => child.stderr.ready = true,
                    }
                }
            }
        }
        Ok(has_activity)
    }

    /// Reads a bounded amount from each output that is readable. Returns whether any node's stdout was.
    fn read_outputs(&mut self, on_line: &mut dyn FnMut(usize, Time, &[u8])) -> bool {
        let mut has_read_stdout = false;
        for (node, child) in self.children.iter_mut().enumerate() {
            let Some(child) = child else { continue };
            if child.stdout.ready {
                has_read_stdout = true;
                child.read_stdout(&mut self.chunk, &mut |line| on_line(node, since(self.started), line));
            }
            if child.stderr.ready {
                child.read_stderr(&mut self.chunk, since(self.started));
            }
        }
        has_read_stdout
    }

    /// Returns whether the unwritten deliveries should wait, to be written together with those of the next event.
    fn should_coalesce(&self, next_event: Time) -> bool {
        let Some(oldest) = self.unwritten else { return false };
        let now = self.now();
        next_event < now + COALESCING_WINDOW && now < oldest + MAX_COALESCING
    }
}

fn since(started: Instant) -> Time {
    Time::ZERO + started.elapsed()
}

impl Cluster for Processes<'_> {
    fn now(&self) -> Time {
        since(self.started)
    }

    fn start(&mut self, node: usize) -> io::Result<()> {
        self.kill(node);
        self.facts.start(node);

        let name = &self.names[node];
        // A restarted node continues its log.
        let log = match self.children[node].take() {
            Some(previous) => previous.log,
            None => self.launch.log(name, node, &self.facts),
        };
        let assertions = self.assertions.as_ref().map(|files| files.path(node));
        let working_folder = self.files.working_folder();
        let child = spawning(|| Child::spawn(&self.launch, name, &working_folder, assertions.as_deref(), log))?;

        let child = self.children[node].insert(child);
        if let Some(reaper) = &mut self.reaper {
            reaper.watch(child.group());
        }
        child.register(self.poll.registry(), node)
    }

    fn accepts(&self, node: usize) -> bool {
        self.children[node].as_ref().is_none_or(Child::accepts)
    }

    fn deliver(&mut self, node: usize, line: &[u8]) {
        if let Some(child) = &mut self.children[node] {
            child.deliver(line);
            self.unwritten.get_or_insert_with(|| since(self.started));
        }
    }

    /// Writes the queued deliveries, and sleeps until a node prints to stdout, exits or accepts input again, or the
    /// time `until` is reached. Returns at once if that time is so near that the writes are better batched.
    fn wait(&mut self, until: Option<Time>, on_line: &mut dyn FnMut(usize, Time, &[u8])) -> Result<(), Halt> {
        if until.is_some_and(|until| self.should_coalesce(until)) {
            return Ok(());
        }
        if self.unwritten.is_some() {
            self.unwritten = None;
            for child in self.children.iter_mut().flatten() {
                child.flush();
            }
        }

        // Output that is left from an earlier read causes no new event, so the first round must not sleep.
        let mut timeout = Some(Duration::ZERO);
        loop {
            self.fetch_events(timeout)?;
            let next_file_poll = self.assertions.as_mut().map(|files| files.poll(since(self.started)));
            let has_activity = self.handle_events()?;
            let has_output = self.read_outputs(on_line);
            if has_activity || has_output {
                return Ok(());
            }

            let now = self.now();
            if until.is_some_and(|until| until <= now) {
                return Ok(());
            }
            timeout = self.sleep_time(now, [until, next_file_poll]);
        }
    }

    fn kill(&mut self, node: usize) {
        let now = self.now();
        if let Some(child) = &mut self.children[node] {
            child.kill(self.reaper.as_mut(), &mut self.chunk, now);
        }
        if let Some(files) = &mut self.assertions {
            files.end(node, now);
        }
        self.facts.end(node);
    }

    fn pause(&mut self, node: usize) {
        if let Some(child) = &self.children[node] {
            child.signal(Signal::STOP);
        }
    }

    fn resume(&mut self, node: usize) {
        if let Some(child) = &self.children[node] {
            child.signal(Signal::CONT);
        }
    }

    fn status(&mut self, node: usize) -> Status {
        let Some(child) = &mut self.children[node] else { return Status::Dead("never started".into()) };
        if child.poll_exit(&mut self.chunk, since(self.started)) {
            self.dead.push_back(node);
        }
        child.status()
    }

    fn unfinished(&self, node: usize) -> &[u8] {
        self.children[node].as_ref().map_or(&[], Child::unfinished)
    }

    fn output_tail(&self, node: usize) -> OutputTail {
        self.children[node].as_ref().map_or_default(Child::output_tail)
    }

    fn stderr(&self, node: usize) -> Stderr {
        self.children[node].as_ref().map_or_default(|child| child.log.capture.kept())
    }

    fn facts(&self) -> Option<FactChecker> {
        Some(self.facts.clone())
    }

    fn violated_assertions(&self, zero: Time) -> Vec<super::assertions::Violation> {
        self.assertions.as_ref().map_or_default(|files| files.violations(zero))
    }

    fn take_dead(&mut self) -> Option<usize> {
        self.dead.pop_front()
    }

    fn remarks(&self) -> Vec<String> {
        let logs = self.names.iter().zip(&self.children);
        log::incomplete_logs(logs.filter_map(|(name, child)| Some((name.as_str(), &child.as_ref()?.log))))
    }

    fn take_assertions(&mut self, zero: Time) -> Option<Assertions> {
        let files = self.assertions.as_mut()?;
        for node in 0..self.names.len() {
            files.end(node, since(self.started));
        }
        Some(files.take(zero))
    }

    fn violation_counter(&self) -> Option<ViolationCounter> {
        Some(self.assertions.as_ref()?.violation_counter())
    }

    fn dead_threads(&self) -> Option<DeadThreads> {
        Some(self.launch.dead_threads.clone())
    }
}

impl Drop for Processes<'_> {
    fn drop(&mut self) {
        let now = self.now();
        for child in self.children.iter_mut().flatten() {
            child.kill(self.reaper.as_mut(), &mut self.chunk, now);
        }
    }
}

#[cfg(test)]
mod tests;
