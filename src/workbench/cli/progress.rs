//! Shows the progress of a test on stderr: a bar on a terminal, otherwise a line every few seconds. A test in virtual
//! time takes an unknown amount of real time, so its progress appears only after a few seconds.

#![expect(clippy::disallowed_methods, reason = "progress updates use the real clock, even in virtual time")]

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::{self, BufReader, Read};
use std::sync::Once;
use std::time::Instant;

use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::terminal;
use gossip_gloomers_checker::words::counted;
use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::cluster::OutputTail;
use gossip_gloomers_simulator::cluster::crash_output::{CrashIdentity, cause};
use gossip_gloomers_simulator::cluster::processes::{SignalGuard, interrupts};
use gossip_gloomers_simulator::cluster::shutdown::{self, HistoryState};
use gossip_gloomers_simulator::judge::{Check, Failure, KindSource};
use gossip_gloomers_simulator::nemesis::FaultSpans;
use gossip_gloomers_simulator::network::Muted;
use gossip_gloomers_simulator::runner::activity::Activity;
use gossip_gloomers_simulator::runner::{Phase, Resume, TestConfig, TestSnapshot, Watch, phase_name};
use gossip_gloomers_simulator::scenario::{Scenario, format_duration};
use indicatif::ProgressBar;

use crate::cli::notes::{self, warn};
use crate::cli::options::TestOptions;
use crate::cli::prompt::Prompt;
use crate::cli::slow_start::{self, Timing};
use crate::cli::supervisor::progress_delay;

/// The interval between updates of the progress bar.
const BAR_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between progress lines when there is no bar.
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum time over which the rate of operations is computed, which avoids a division by zero.
const MIN_RATE_PERIOD: Duration = Duration::from_millis(1);
const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Shows the progress of one test on stderr.
#[derive(Debug)]
pub struct TestProgress<'a> {
    /// The progress bar. Present only if stderr is a terminal that nothing else writes to.
    bar: Option<ProgressBar>,
    quiet: bool,
    logs_sent: bool,
    logs_received: bool,
    phase: Phase,
    /// Shows the phase of a test in virtual time if it takes long and operations show no progress.
    activity: Option<Activity>,
    began: Instant,
    /// The real time until all nodes had replied to `init`.
    startup_duration: Option<Duration>,
    invoked: u64,
    faults: FaultSpans,
    next_update: NextUpdate,
    /// The kinds of crash that were already reported.
    crash_kinds: Vec<String>,
    inspection: Option<Inspection>,
    /// The input for the prompt.
    input: BufReader<InterruptibleStdin<'a>>,
}

/// The stops that `--until` or `--interactive` asks for.
#[derive(Debug)]
struct Inspection {
    /// The virtual time at which the test first stops.
    first_stop: Duration,
    prompt: Prompt,
}

/// Reads stdin, and reports the end of input once a signal is caught.
#[derive(Debug)]
struct InterruptibleStdin<'a> {
    signals: Option<SignalGuard<'a>>,
}

impl Read for InterruptibleStdin<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let stdin = io::stdin();
        if let Some(signals) = &self.signals {
            let has_input = signals.wait_for(&stdin);
            if !has_input {
                return Ok(0);
            }
        }
        // Bypass the standard library's buffer, because the next wait would not see input left in that buffer.
        Ok(rustix::io::read(&stdin, into)?)
    }
}

/// The time of the next progress update.
#[derive(Debug)]
enum NextUpdate {
    /// The first operation of the main phase. Used for tests in real time.
    OnFirstOperation,
    /// A time on the test's clock, in nanoseconds. Used for the later updates of tests in real time.
    AtTestTime(i64),
    /// An instant on the real clock. Used for tests in virtual time.
    AtInstant(Instant),
}

impl<'a> TestProgress<'a> {
    /// Creates the progress display for a test in real time.
    pub fn new(options: &TestOptions) -> Self {
        let inspection = options
            .until
            .map(|first_stop| Inspection { first_stop, prompt: Prompt::new(&options.config, options.interactive) });
        Self {
            bar: create_bar(options),
            quiet: options.quiet,
            logs_sent: options.log_net_send,
            logs_received: options.log_net_recv,
            phase: Phase::Starting,
            activity: None,
            began: Instant::now(),
            startup_duration: None,
            invoked: 0,
            faults: FaultSpans::default(),
            next_update: NextUpdate::OnFirstOperation,
            crash_kinds: Vec::new(),
            inspection,
            input: BufReader::new(InterruptibleStdin { signals: None }),
        }
    }

    /// Interrupts the test when a signal is caught.
    pub fn until(mut self, caught: SignalGuard<'a>) -> Self {
        self.input = BufReader::new(InterruptibleStdin { signals: Some(caught) });
        self
    }

    /// Adapts the display to a test in virtual time, which shows no progress for the first few seconds.
    pub fn in_virtual_time(self) -> Self {
        Self { next_update: NextUpdate::AtInstant(Instant::now() + progress_delay()), ..self }
    }

    /// Returns the test's scenario plus the actions entered at the prompt, or `None` if there is no prompt or the
    /// scenario is empty.
    pub fn scenario(&self) -> Option<&Scenario> {
        self.inspection.as_ref().map(|it| it.prompt.scenario()).filter(|scenario| !scenario.is_empty())
    }

    /// Returns a callback that tells the user that the running test has already failed. The callback ignores all
    /// failures after the first, and prints nothing in quiet mode.
    pub fn announcer(&self) -> impl Fn(&Failure) + use<> {
        let prints_node_failures = self.reports_immediately();
        let may_announce = Cell::new(!self.quiet);
        move |failure| {
            if !may_announce.get() {
                return;
            }
            may_announce.set(false);

            let is_printed_elsewhere = is_node_failure(failure) && prints_node_failures;
            if !is_printed_elsewhere {
                warn(format_args!("The test has already failed, and goes on ({failure})."));
            }
        }
    }

    /// Prints a note if starting the nodes took most of the test's time. Only the first such test gets one.
    pub fn note_slow_start(&self, config: &TestConfig) {
        static NOTED: Once = Once::new();
        let Some((program, start)) = config.subject.program().zip(self.startup_duration) else { return };
        let search_path = std::env::var_os("PATH").unwrap_or_default();
        let total = self.began.elapsed();
        if let Some(note) = slow_start::note(program, &search_path, Timing { start, total }, progress_delay()) {
            NOTED.call_once(|| warn(&note));
        }
    }

    /// Returns whether an update is due at test time `time_ns`, and if so schedules the next one.
    fn take_due_update(&mut self, time_ns: i64) -> bool {
        let Some(following) = self.following_update(time_ns) else { return false };
        let is_first = matches!(self.next_update, NextUpdate::OnFirstOperation);
        self.next_update = following;
        // A bar appears at once, but the first line waits for a whole interval.
        self.bar.is_some() || !is_first
    }

    /// Returns the update that follows the scheduled one, or `None` if the scheduled one is still ahead.
    fn following_update(&self, time_ns: i64) -> Option<NextUpdate> {
        let interval = if self.bar.is_some() { BAR_INTERVAL } else { LINE_INTERVAL };
        match self.next_update {
            NextUpdate::AtTestTime(due_ns) if time_ns < due_ns => None,
            NextUpdate::AtTestTime(_) | NextUpdate::OnFirstOperation => {
                let interval_ns = i64::try_from(interval.as_nanos()).expect("the interval is a few seconds at most");
                Some(NextUpdate::AtTestTime(time_ns + interval_ns))
            }
            NextUpdate::AtInstant(due) => {
                let now = Instant::now();
                if now < due { None } else { Some(NextUpdate::AtInstant(now + interval)) }
            }
        }
    }

    /// Shows the status at test time `time_ns`, in the bar or as a line.
    fn show_status(&self, time_ns: i64) {
        // The phase needs no display of its own while operations show progress.
        if let Some(activity) = &self.activity {
            activity.postpone();
        }
        let seconds = u64::try_from(time_ns / NANOS_PER_SECOND).expect("operation times are not negative");
        match &self.bar {
            Some(bar) => {
                bar.set_message(self.status(time_ns));
                bar.set_position(seconds);
            }
            None => warn(format_args!("{seconds:>4} s  {}", self.status(time_ns))),
        }
    }

    /// Returns whether each crash and each muted node is printed at once, and not only the first failure.
    const fn reports_immediately(&self) -> bool {
        !self.quiet && self.is_in_real_time()
    }

    const fn is_in_real_time(&self) -> bool {
        matches!(self.next_update, NextUpdate::OnFirstOperation | NextUpdate::AtTestTime(_))
    }

    /// Replaces the previous phase's `Activity` with one for the current phase. The activity shows the name of the
    /// phase if the phase takes long.
    fn begin_activity(&mut self) {
        // The previous activity ends first, because the new one would otherwise be nested in it.
        self.activity = None;
        // A test in real time needs no activity, because `announce_phase` shows its phases. During an inspection, the
        // activity's output would overwrite the prompt.
        if self.quiet || self.inspection.is_some() || self.is_in_real_time() {
            return;
        }

        let name = phase_name(self.phase);
        // The bar is gone in the last phase.
        let visible_bar = if self.phase == Phase::Ending { None } else { self.bar.clone() };
        self.activity = match visible_bar {
            Some(bar) => Some(Activity::shown_by(name, move |line| bar.set_message(line.to_owned()))),
            None => Some(Activity::begin(name)),
        };
    }

    /// Shows the name of the phase that has just begun. The last phase clears the bar instead, if there is one.
    fn announce_phase(&self) {
        if self.phase == Phase::Ending
            && let Some(bar) = &self.bar
        {
            bar.finish_and_clear();
            return;
        }
        // A test in virtual time may finish almost immediately, so its phases are not announced.
        if self.quiet || !self.is_in_real_time() {
            return;
        }

        let name = phase_name(self.phase);
        match &self.bar {
            Some(bar) => {
                bar.set_message(name);
                bar.tick();
            }
            None => warn(name),
        }
    }

    /// Tells the user if a test that is ending has never reached `--until`.
    fn note_missed_stop(&self) {
        if let Some(Inspection { first_stop, prompt }) = &self.inspection
            && !prompt.has_stopped()
        {
            warn(format_args!("the test ended before it reached --until {}", format_duration(*first_stop)));
        }
    }

    /// Returns whether a forced exit in the current phase must wait for the history to be saved.
    const fn history_state(&self) -> HistoryState {
        let has_operations = !matches!(self.phase, Phase::Starting | Phase::SettingUp);
        // In virtual time, the seed reproduces the history.
        if has_operations && self.is_in_real_time() { HistoryState::Unsaved } else { HistoryState::Absent }
    }

    /// Describes the test up to `time_ns`, as in `50 ops, 9.8/s, 2 faults (active: kill)`.
    #[expect(clippy::cast_precision_loss, reason = "the rate is only displayed")]
    fn status(&self, time_ns: i64) -> String {
        let seconds = time_ns as f64 / NANOS_PER_SECOND as f64;
        let rate = self.invoked as f64 / seconds.max(MIN_RATE_PERIOD.as_secs_f64());
        let operations = format!("{} ops, {rate:.1}/s", self.invoked);
        let fault_count = self.faults.injections().count();
        if fault_count == 0 {
            return operations;
        }

        let names: BTreeSet<_> = self.faults.active().map(|span| span.kind.name()).collect();
        let active = if names.is_empty() { "none".to_owned() } else { Vec::from_iter(names).join(", ") };
        format!("{operations}, {} (active: {active})", counted(fault_count, "fault"))
    }
}

/// Returns whether the first kind of a failure is a crash or a muted node, which `on_death` and `on_muted` report.
fn is_node_failure(failure: &Failure) -> bool {
    matches!(failure.kinds[0].source(), KindSource::Crash | KindSource::Check(Check::Muted))
}

/// Creates the bar, if progress is wanted and stderr can show a bar, and nothing else writes to it during the test.
fn create_bar(options: &TestOptions) -> Option<ProgressBar> {
    let streams_node_logs = options.log_stderr && !options.config.virtual_time;
    let shares_stderr = options.log_net_send || options.log_net_recv || streams_node_logs || options.interactive;
    if options.quiet || shares_stderr {
        return None;
    }

    // The message is cut at the terminal's edge, so that the bar takes one row.
    notes::create_bar(Some(options.config.time_limit.as_secs()), "{bar:20} {pos:>3}/{len} s  {wide_msg}")
}

/// Prints a network message or a line of a node's output without wrapping it.
fn print_verbatim(line: &str) {
    notes::print_lines(&format!("{}\n", one_line(line)));
}

impl Watch for TestProgress<'_> {
    /// Shows the new phase, and tells the supervisor whether there is a history to save. Also measures the start of the
    /// nodes, and reports an `--until` that was never reached.
    fn on_phase(&mut self, phase: Phase) {
        self.phase = phase;
        if phase == Phase::SettingUp {
            self.startup_duration = Some(self.began.elapsed());
        }

        shutdown::set_history(self.history_state());

        self.begin_activity();
        if phase == Phase::Ending {
            self.note_missed_stop();
        }
        self.announce_phase();
    }

    /// Counts an operation or a fault, and updates the display during the main phase.
    fn on_op(&mut self, op: &Op) {
        self.faults.push(op);
        if op.is_client() && op.kind == OpKind::Invoke {
            self.invoked += 1;
        }
        if self.quiet || self.phase != Phase::Main {
            return;
        }
        let is_due = self.take_due_update(op.time);
        if is_due {
            self.show_status(op.time);
        }
    }

    fn on_muted(&mut self, muted: &Muted) {
        if self.reports_immediately() {
            warn(format_args!("{} is ignored from now on because it printed {}:", muted.node, muted.reason));
            print_verbatim(&format!("    {}", muted.line));
        }
    }

    /// Prints the first crash of each kind in a real-time test whose nodes have started.
    fn on_death(&mut self, node: &str, status: &str, output_tail: &OutputTail) {
        let kind = CrashIdentity::report_group(&output_tail.stderr, status);
        if !self.reports_immediately() || self.phase == Phase::Starting || self.crash_kinds.contains(&kind) {
            // The final report lists every crash.
            return;
        }
        match cause(&output_tail.stderr) {
            Some(cause) => warn(format_args!("{node} crashed ({status}): {}", one_line(&cause))),
            None => warn(format_args!("{node} crashed ({status}) without writing to stderr")),
        }
        self.crash_kinds.push(kind);
    }

    fn first_stop(&self) -> Option<Duration> {
        self.inspection.as_ref().map(|inspection| inspection.first_stop)
    }

    fn on_stop(&mut self, moment: &TestSnapshot) -> Resume {
        let Some(Inspection { prompt, .. }) = &mut self.inspection else { return Resume::Until(None) };
        prompt.ask(moment, &mut self.input, &mut terminal::Stderr::default())
    }

    fn on_answer(&mut self, node: &str, answer: &str) {
        print_verbatim(&format!("extra request to {node}: {answer}"));
    }

    fn is_interrupted(&self) -> bool {
        interrupts::is_raised()
    }

    fn is_users_test(&self) -> bool {
        true
    }

    /// Returns whether sent and received messages are wanted, in that order. The prompt lists both.
    fn follows_messages(&self) -> (bool, bool) {
        let has_prompt = self.inspection.is_some();
        (self.logs_sent || has_prompt, self.logs_received || has_prompt)
    }

    fn on_message(&mut self, line: &str) {
        if let Some(Inspection { prompt, .. }) = &mut self.inspection {
            prompt.on_message(line);
        } else {
            print_verbatim(line);
        }
    }
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_checker::edn::Value;
    use gossip_gloomers_checker::history::Process;

    use super::*;

    fn options(line: &str) -> TestOptions {
        TestOptions::parse(line.split(' ').map(Into::into)).expect("a valid command line")
    }

    #[test]
    fn updates_follow_the_test_clock_in_real_time_and_the_real_clock_in_virtual_time() {
        let progress = || TestProgress::new(&options("-w echo --log-stderr"));
        let mut real = progress();
        let seconds = [0, 1, 5, 6, 10, 11];
        let due: Vec<_> =
            seconds.into_iter().filter(|second| real.take_due_update(second * 1_000_000_000 + 1)).collect();
        assert_eq!(due, [5, 10]);
        let start = Instant::now();
        let mut fast = progress().in_virtual_time();
        // An update may be due after all if this thread has been stalled.
        assert!(
            (0..1_000).all(|second| !fast.take_due_update(second * 1_000_000_000))
                || start.elapsed() >= progress_delay()
        );
        fast.next_update = NextUpdate::AtInstant(Instant::now());
        assert!(
            fast.take_due_update(1) && (!fast.take_due_update(1_000_000_000_000) || start.elapsed() >= LINE_INTERVAL)
        );
    }

    #[test]
    fn a_fault_is_counted_when_it_begins_and_inactive_when_it_ends() {
        let mut progress = TestProgress::new(&options("-w echo --quiet"));
        let mut record = |f: &'static str, value: Value| {
            let (kind, process) = (OpKind::Info, Process::Nemesis);
            let op = Op { index: 0, time: 0, kind, process, f: f.into(), value, error: None, extra: Vec::new() };
            progress.on_op(&op);
            progress.status(0)
        };
        for (f, outcome, active) in [("kill", "killed", "kill"), ("start", "started", "none")] {
            record(f, Value::keyword("all"));
            let outcomes = ["n0", "n1"].map(|node| (Value::str(node), Value::keyword(outcome)));
            assert_eq!(record(f, Value::Map(outcomes.into())), format!("0 ops, 0.0/s, 1 fault (active: {active})"));
        }
    }
}
