//! Ends the process promptly after Ctrl-C or SIGTERM, and shows the progress of long phases.
//!
//! A phase that holds a `SignalGuard`, such as a run or a swarm, stops by itself and gets a short grace period to
//! report its partial results. In any other phase, and after the grace period, the supervisor's thread removes
//! half-written files and exits. The kernel then kills the traced nodes, and the reaper kills the others.
//!
//! Two things are worth a longer wait: the history of a test in real time, because no seed reproduces it, and the first
//! result files of a test that has its verdict. If the test cannot print its report in time, the supervisor prints the
//! latest version.

#![expect(clippy::disallowed_methods, reason = "the user waits in real time")]

use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::terminal::Filter;
use gossip_gloomers_simulator::cluster::polling_cost::PollingCost;
use gossip_gloomers_simulator::cluster::processes::{SignalGuard, SignalHandlers, interrupts};
use gossip_gloomers_simulator::cluster::shutdown::{self, HistoryState};
use gossip_gloomers_simulator::cluster::traced::block_sigchld;
use gossip_gloomers_simulator::config::options::{BareNumber, duration};
use gossip_gloomers_simulator::runner::{StormNote, activity};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::notes::{self, warn};
use crate::exit_status::INTERRUPTED;
use crate::report::store::has_nonempty_file;

/// How often the supervisor checks for a signal and for progress that is due.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long an interrupted command may take to report its partial results. The default leaves the rest of a second for
/// noticing the signal and for exiting.
const GRACE_PERIOD: Setting = Setting { variable: "GLOOMERS_GRACE_PERIOD", default: Duration::from_millis(700) };
/// How long a phase may run before its progress is shown.
const PROGRESS_DELAY: Setting = Setting { variable: "GLOOMERS_PROGRESS_DELAY", default: Duration::from_secs(2) };

/// Polling loops and storms get a note after this many times [`PROGRESS_DELAY`], which makes 10 s by default.
const NOTE_DELAYS: u32 = 5;

static IS_QUIET: AtomicBool = AtomicBool::new(false);
static HAS_NOTED_POLLING: AtomicBool = AtomicBool::new(false);
/// Whether a test has a verdict that is in no file yet.
static HAS_UNSAVED_RESULTS: AtomicBool = AtomicBool::new(false);
/// The text that a forced exit prints to stdout. Whoever prints a test's report holds the lock.
static UNPRINTED_REPORT: Mutex<Vec<u8>> = Mutex::new(Vec::new());

/// The number of bytes that a writable pipe accepts without blocking: the smallest `PIPE_BUF` that POSIX allows.
const PIPE_BUF: usize = 512;

/// A duration that an environment variable may override, in seconds or with a unit.
struct Setting {
    variable: &'static str,
    default: Duration,
}

/// An environment variable that does not hold a duration.
#[derive(Debug, thiserror::Error)]
#[error("{0} must be a duration from 0 to {MAX_SECONDS} seconds")]
pub(super) struct InvalidSetting(&'static str);

/// The maximum value of a [`Setting`], which is more than a year.
const MAX_SECONDS: f64 = 1e8;

impl Setting {
    fn read(&self) -> Result<Duration, InvalidSetting> {
        let Some(text) = std::env::var_os(self.variable) else { return Ok(self.default) };
        let value = text.to_str().and_then(|text| duration(text, BareNumber::Seconds).ok());
        value.filter(|value| value.as_secs_f64() <= MAX_SECONDS).ok_or(InvalidSetting(self.variable))
    }
}

/// Returns how long a phase may run before its progress is shown.
pub(super) fn progress_delay() -> Duration {
    PROGRESS_DELAY.read().expect("`start` has validated the setting")
}

/// Starts the supervisor thread, and makes it responsible for ending the process after SIGINT or SIGTERM.
///
/// Fails only if one of its settings is invalid. Failures to create the thread or to install the signal handlers are
/// ignored, because tests can run without a supervisor.
pub(super) fn start() -> Result<(), InvalidSetting> {
    let grace = GRACE_PERIOD.read()?;
    let delay = PROGRESS_DELAY.read()?;
    gossip_gloomers_simulator::notes::print_with(|note| warn(note));
    renew_notes();

    let spawned = spawn_supervisor(grace, delay);
    if spawned.is_ok() {
        interrupts::supervise().ok();
    }
    Ok(())
}

/// Starts the supervisor thread, and waits until it has blocked SIGCHLD, as the tracer requires of every thread.
fn spawn_supervisor(grace: Duration, progress_delay: Duration) -> io::Result<()> {
    let (ready_sender, ready_receiver) = mpsc::channel();
    thread::Builder::new().spawn(move || {
        block_sigchld();
        ready_sender.send(()).ok();
        supervise(grace, progress_delay);
    })?;
    ready_receiver.recv().map_err(io::Error::other)
}

/// Waits for a signal, and then ends the process. A phase that has caught the signal gets time for its report.
fn supervise(grace: Duration, progress_delay: Duration) -> ! {
    // Progress has its own thread, because a write to stderr can block.
    thread::Builder::new().spawn(move || show_progress(progress_delay)).ok();
    wait_until(interrupts::is_raised);
    if interrupts::is_caught() {
        wait_for_report(grace);
    }
    exit()
}

/// Tells the user of an interrupted command where its nodes' logs are, if they have any.
pub(super) fn name_log_folder() {
    if let Some(folder) = shutdown::take_log_folder()
        && has_nonempty_file(&folder)
    {
        let line = format!("The nodes' logs are in {}\n", one_line(&folder.display().to_string()));
        write_without_blocking(&io::stderr(), &line);
    }
}

/// Turns off the display of progress.
pub(super) fn be_quiet() {
    IS_QUIET.store(true, Ordering::Relaxed);
}

/// Gives a test that has just been judged the grace period, and the time until [`results_are_saved`]. A test that was
/// interrupted before its verdict gets no extra time.
pub(super) fn protect_results(handlers: &SignalHandlers) -> SignalGuard<'_> {
    HAS_UNSAVED_RESULTS.store(!interrupts::is_raised(), Ordering::SeqCst);
    handlers.catch()
}

/// Records that the current test's result files exist.
pub(super) fn results_are_saved() {
    HAS_UNSAVED_RESULTS.store(false, Ordering::SeqCst);
}

/// Locks the text that a forced exit prints in place of the report of a test or a swarm.
pub(super) fn unprinted_report() -> MutexGuard<'static, Vec<u8>> {
    UNPRINTED_REPORT.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Allows one note on a storm and one on polling, which consider only the tests from now on.
pub(super) fn renew_notes() {
    StormNote { min_duration: NOTE_DELAYS * progress_delay() }.enable();
    PollingCost::global().clear();
    HAS_NOTED_POLLING.store(false, Ordering::Relaxed);
}

/// Shows each phase that takes longer than `delay`, until a signal arrives. Polling loops that have taken long get one
/// note, even with `--quiet`.
fn show_progress(delay: Duration) {
    while !interrupts::is_raised() {
        if !IS_QUIET.load(Ordering::Relaxed) {
            activity::show_if_due(delay, &notes::print_prose);
        }
        if !HAS_NOTED_POLLING.load(Ordering::Relaxed) {
            note_polling(NOTE_DELAYS * delay);
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Names the host whose polling has cost the most time, if polling has cost at least `min_cost`.
fn note_polling(min_cost: Duration) {
    let Some(host) = PollingCost::global().costliest_host(min_cost).map(str::to_owned) else { return };
    warn(format_args!(
        "{host} polls in a loop without sleeping. A short sleep in that loop, such as 10 ms, makes the test fast."
    ));
    HAS_NOTED_POLLING.store(true, Ordering::Relaxed);
}

fn wait_until(is_over: impl Fn() -> bool) {
    while !is_over() {
        thread::sleep(POLL_INTERVAL);
    }
}

/// Waits for the grace period, and then until the history and the results are saved or another signal arrives.
fn wait_for_report(grace: Duration) {
    let raised = Instant::now();
    wait_until(|| raised.elapsed() >= grace);
    wait_while_unsaved("the history so far", || shutdown::history() == HistoryState::Unsaved);
    wait_while_unsaved("the report", || HAS_UNSAVED_RESULTS.load(Ordering::SeqCst));
}

/// Tells the user that `name` is being saved, and waits until it is saved or another signal arrives.
fn wait_while_unsaved(name: &str, is_unsaved: impl Fn() -> bool) {
    if is_unsaved() {
        // Earlier signals do not count, because some senders, such as `timeout`, deliver each signal twice.
        interrupts::take_new_signal();
        print_without_blocking(&format!("Saving {name}. Press Ctrl-C again to discard it."));
        wait_until(|| !is_unsaved() || interrupts::take_new_signal());
    }
}

/// Removes half-written files, prints any report that the test could not print, and ends the process.
fn exit() -> ! {
    shutdown::remove_marked();

    // The lock is kept until the exit, so that the test cannot print the report as well.
    let report = try_lock_report();
    if let Some(report) = &report {
        write_without_blocking(&io::stdout(), &String::from_utf8_lossy(report));
    }

    match shutdown::history() {
        HistoryState::Absent | HistoryState::Unsaved => print_without_blocking("Interrupted."),
        HistoryState::Saved(folder) => print_without_blocking(&format!(
            "Interrupted. The history is in {}, and `gloomers check -w WORKLOAD` can check it.",
            one_line(&folder.display().to_string())
        )),
    }
    name_log_folder();
    signal_hook::low_level::exit(INTERRUPTED.into())
}

/// Locks the unprinted report, and gives up after a second try. The test holds this lock while it prints its report,
/// which blocks forever if nobody reads stdout.
fn try_lock_report() -> Option<MutexGuard<'static, Vec<u8>>> {
    if let Ok(report) = UNPRINTED_REPORT.try_lock() {
        return Some(report);
    }
    thread::sleep(POLL_INTERVAL);
    UNPRINTED_REPORT.try_lock().ok()
}

/// Prints a line to stderr after a signal, unless its reader has stalled. Another thread may be holding the lock on
/// stderr.
fn print_without_blocking(line: &str) {
    let stderr = io::stderr();
    // On a terminal, the cursor is behind `^C` or a progress bar.
    write_without_blocking(&stderr, &format!("{}{line}\n", if stderr.is_terminal() { "\n" } else { "" }));
}

/// Writes plain text, and gives up on an error or if the reader takes nothing for a [`POLL_INTERVAL`].
fn write_without_blocking(stream: &impl AsFd, text: &str) {
    let patience = Timespec::try_from(POLL_INTERVAL).expect("a short duration");
    let plain_text = Filter::default().apply(text);
    // A writable pipe takes a whole chunk of this size without blocking.
    for chunk in plain_text.as_bytes().chunks(PIPE_BUF) {
        let ready_streams = poll(&mut [PollFd::new(stream, PollFlags::OUT)], Some(&patience));
        if ready_streams != Ok(1) {
            return;
        }
        let written = rustix::io::write(stream, chunk);
        if written.is_err() {
            return;
        }
    }
}
