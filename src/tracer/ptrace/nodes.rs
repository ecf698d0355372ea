//! What a host does with its nodes: it starts programs, tells when they have input, injects faults, and asks what has
//! become of them.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, ExitStatus};

use super::process::{ProcessState, Resume};
use super::system::{self, Waited};
use super::{Tracer, filter, signals};
use crate::kernel::descriptors::News;
use crate::network::{Links, Transfer};
use gossip_gloomers_runtime::time::{Duration, Time};

/// What has become of a node's program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// The node was never started.
    NeverStarted,
    /// It runs, or is paused.
    Alive,
    /// It has ended.
    Ended(ExitStatus),
}

/// What .NET does without, unless the environment says otherwise: it would wait for debuggers in real time, compile
/// anew for longer than a thread may compute, and yield 70 times before each wait.
const SWITCHED_OFF: [&str; 3] =
    ["DOTNET_EnableDiagnostics", "DOTNET_TC_CallCounting", "DOTNET_ThreadPool_UnfairSemaphoreSpinLimit"];

/// Makes the process that a command starts stop before its first instruction, for [`Tracer::start`].
pub fn prepare(command: &mut Command) {
    prepare_with(command, &filter::FILTER);
}

/// As [`prepare`], for a node that may lose power: see [`Tracer::power_on`]. Each of its writes stops.
pub fn prepare_with_disk(command: &mut Command) {
    prepare_with(command, &filter::WITH_DISK);
}

/// As [`prepare`], for a node whose writes take time: see [`Tracer::set_pace`].
pub fn prepare_with_pace(command: &mut Command) {
    prepare_with(command, &filter::WITH_PACE);
}

fn prepare_with(command: &mut Command, filter: &'static [libc::sock_filter]) {
    command.envs(SWITCHED_OFF.into_iter().filter(|name| std::env::var_os(name).is_none()).map(|name| (name, "0")));
    system::traced_from_the_start(command, filter);
}

impl Tracer {
    /// Takes over a node's program, whose command was [prepared](prepare) and has just been started by this thread.
    ///
    /// # Errors
    ///
    /// The system does not let one process control another, or this is no program that can run in virtual time.
    pub fn start(&mut self, node: usize, program: &Child) -> io::Result<()> {
        let file = |pipe: BorrowedFd<'_>| rustix::fs::fstat(pipe).ok().map(|file| (file.st_dev, file.st_ino));
        let outputs = [program.stdout.as_ref().map(AsFd::as_fd), program.stderr.as_ref().map(AsFd::as_fd)];
        self.nodes[node].outputs = outputs.into_iter().flatten().filter_map(file).collect();
        self.nodes[node].input = program.stdin.as_ref().map(AsFd::as_fd).and_then(file);
        let pid = i32::try_from(program.id()).map_err(io::Error::other)?;
        while system::wait(pid, true)? == Waited::Nothing {}
        system::set_options(pid)?;
        let thread = self.add_process(node, pid, None).map_err(explain_refusal)?;
        let process = self.threads[thread].process;
        self.nodes[node].root = Some(process);
        self.nodes[node].is_starting = true;
        self.processes[process].descriptor(0).map_err(explain_refusal)?;
        self.deviations.addresses_vary |= !system::has_fixed_addresses(pid);
        self.on_program(process)?;
        self.make_ready(thread, Resume::On);
        Ok(())
    }

    /// A node's stdin has new input. Who waits for it is not looked at otherwise.
    pub fn has_input(&mut self, node: usize) {
        self.nodes[node].news.add(News::Input);
    }

    /// Whether a node has run, and may have written something, since this was last asked.
    pub fn has_run(&mut self, node: usize) -> bool {
        std::mem::take(&mut self.nodes[node].wrote)
    }

    /// Ends all processes of a node.
    pub fn kill(&mut self, node: usize) {
        let all = self.nodes[node].processes.clone();
        let living: Vec<_> = all.into_iter().filter(|p| self.processes[*p].state == ProcessState::Alive).collect();
        for process in &living {
            signals::kill_if_alive(self.processes[*process].pid);
        }
        for process in living {
            // An error means that it has ended already.
            self.reap_process(process).ok();
        }
        self.nodes[node].processes.clear();
        self.network.forget(node);
        self.nodes[node].paused = false;
        self.ended.retain(|ended| *ended != node);
    }

    /// Stops all threads of a node, or lets them go on.
    pub fn set_paused(&mut self, node: usize, paused: bool) {
        let state = &mut self.nodes[node];
        state.paused = paused;
        state.news.add(News::Activity);
        if !paused {
            self.schedule.add(std::mem::take(&mut state.held));
        }
    }

    /// Makes all waits of a node end late by this much, from now on.
    pub fn slow(&mut self, node: usize, lag: Duration) {
        self.clocks.slow(node, lag);
        self.reschedule(node);
    }

    /// The same for waits that begin from now on, beside what [`Tracer::slow`] does.
    pub fn set_waking(&mut self, node: usize, waking: Duration) {
        self.clocks.set_waking(node, waking);
    }

    /// Changes the rate of a node's clocks by this many millionths, and sets its time of day forward.
    pub fn skew(&mut self, node: usize, faster_ppm: i32, ahead: Duration) {
        self.clocks.skew(node, self.now, faster_ppm, ahead);
        self.set_forward(node, ahead);
        self.reschedule(node);
    }

    /// Makes what a node would do at some time happen at another, not earlier: its machine stalls.
    pub fn set_stalls(&mut self, stalled: impl Fn(usize, Time) -> Time + 'static) {
        self.clocks.set_stalls(stalled);
    }

    /// What programs send each other crosses these links from now on; without any, it arrives at once.
    pub fn set_links(&mut self, links: impl Links + 'static) {
        self.network.connect_by(Box::new(links));
    }

    /// The data that nodes have sent each other over sockets since this was last asked, in that order.
    pub fn take_transfers(&mut self) -> Vec<Transfer> {
        self.network.take_transfers()
    }

    /// What has become of a node's program.
    #[must_use]
    pub fn status(&self, node: usize) -> Status {
        match self.nodes[node].root.map(|root| self.processes[root].state) {
            None => Status::NeverStarted,
            Some(ProcessState::Alive) => Status::Alive,
            Some(ProcessState::Zombie(status) | ProcessState::Reaped(status)) => {
                Status::Ended(ExitStatus::from_raw(status))
            }
        }
    }

    /// The nodes whose programs have ended by themselves since this was last asked, in that order.
    pub fn take_ended(&mut self) -> Vec<usize> {
        std::mem::take(&mut self.ended)
    }

    /// Whether neither the real clock nor the processor has decided anything so far, so that the same seed gives the
    /// same run.
    #[must_use]
    pub fn is_exact(&self) -> bool {
        self.deviations.is_none()
    }

    /// What depended on real time or on something outside of the run, and what programs were refused, as sentences.
    #[must_use]
    pub fn remarks(&self) -> Vec<String> {
        self.deviations.in_words()
    }
}

/// The first Linux that can duplicate a descriptor of another process (`pidfd_getfd`).
const OLDEST_LINUX: (u32, u32) = (5, 6);

/// The version of a release of Linux: `5.4.0-91-generic` is 5.4.
fn version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

/// Says why a program cannot be run in virtual time, where starting it or taking it over has failed with this error.
#[must_use]
pub fn explain_refusal(error: io::Error) -> io::Error {
    explain_refusal_of(&rustix::system::uname().release().to_string_lossy(), error)
}

/// The same on this release of Linux.
fn explain_refusal_of(release: &str, error: io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(libc::ENOSYS) if version(release).is_some_and(|version| version < OLDEST_LINUX) => {
            let (major, minor) = OLDEST_LINUX;
            io::Error::other(format!(
                "programs need Linux {major}.{minor} or later for virtual time, and this is {release}; leave out \
                 --virtual-time"
            ))
        }
        Some(libc::EPERM | libc::EACCES | libc::EINVAL | libc::ENOSYS) => io::Error::other(format!(
            "this system does not let one process control another (ptrace, seccomp or pidfd_getfd: {error}), as some \
             containers do not, and nobody can who is traced already (strace -f, a debugger); leave out \
             --virtual-time, or allow it (docker run --security-opt seccomp=unconfined)"
        )),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_kernel_is_told_apart_from_a_container_that_forbids_a_call() {
        let told = |release, error| explain_refusal_of(release, io::Error::from_raw_os_error(error)).to_string();
        let old = told("5.4.0-91-generic", libc::ENOSYS);
        assert!(
            old.contains("Linux 5.6 or later") && old.contains("5.4.0-91-generic") && !old.contains("docker"),
            "{old}"
        );
        for (release, error) in [("5.4.0", libc::EPERM), ("5.6.0-rc1", libc::ENOSYS), ("6.10", libc::ENOSYS)] {
            let forbidden = told(release, error);
            assert!(forbidden.contains("docker run"), "{release}: {forbidden}");
        }
    }
}
