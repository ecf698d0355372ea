//! Shows the progress of a test on stderr: a bar on a terminal, otherwise a line every few seconds. A test in virtual
//! time takes an unknown amount of real time, so its progress appears only after a few seconds.

#![expect(clippy::disallowed_methods, reason = "progress updates use the real clock, even in virtual time")]

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::{self, BufReader, IsTerminal as _, Read};
use std::sync::Once;
use std::time::Instant;

use gossip_gloomers_checker::history::{Op, OpKind};
use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::terminal;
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
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};

use crate::cli::options::TestOptions;
use crate::cli::output::warn;
use crate::cli::prompt::Prompt;
use crate::cli::slow_start::{self, Timing};
use crate::cli::supervisor::progress_delay;

/// The interval between updates of the progress bar.
const BAR_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between progress lines when there is no bar.
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum rate at which the bar is redrawn.
const DRAWS_PER_SECOND: u8 = 10;

/// Shows the progress of one test on stderr.
#[derive(Debug)]
pub struct TestProgress<'a> {
    /// The progress bar. Present only if stderr is a terminal that nothing else writes to.
    bar: Option<ProgressBar>,
    quiet: bool,
    /// Whether to log sent messages and received messages, respectively.
    messages: (bool, bool),
    phase: Phase,
    /// Shows the phase of a test in virtual time if it takes long and operations show no progress.
    activity: Option<Activity>,
    began: Instant,
    /// The real time until all nodes had replied to `init`.
    start_time: Option<Duration>,
    invoked: u64,
    faults: FaultSpans,
    next_update: NextUpdate,
    /// The kinds of crash that were already reported.
    crash_kinds: Vec<String>,
    /// The virtual time at which the test first stops for inspection, and the prompt that is shown when it stops.
    stop: Option<(Duration, Prompt)>,
    /// The input for the prompt.
    input: BufReader<InterruptibleStdin<'a>>,
}

/// Reads stdin, and reports the end of input once a signal is caught.
#[derive(Debug)]
struct InterruptibleStdin<'a>(Option<SignalGuard<'a>>);

impl Read for InterruptibleStdin<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let stdin = io::stdin();
        if self.0.as_ref().is_some_and(|caught| !caught.wait_for(&stdin)) {
            return Ok(0);
        }
        // Bypass the standard library's buffer, because the next wait would not see input left in that buffer.
        Ok(rustix::io::read(&stdin, into)?)
    }
}

/// The time of the next progress update.
#[derive(Debug)]
enum NextUpdate {
    /// A time on the test's clock, in nanoseconds. Used for tests in real time.
    AtTestTime(i64),
    /// An instant on the real clock. Used for tests in virtual time.
    AtInstant(Instant),
}

impl<'a> TestProgress<'a> {
    /// Creates the progress display for a test in real time. There is no bar if anything else writes to stderr during
    /// the test.
    pub fn new(options: &TestOptions) -> Self {
        let &TestOptions { quiet, log_stderr, log_net_send, log_net_recv, .. } = options;
        let others_write = log_net_send || log_net_recv || log_stderr && !options.config.virtual_time;
        let bar = (!quiet && !others_write && !options.interactive && io::stderr().is_terminal()).then(|| {
            let target = ProgressDrawTarget::stderr_with_hz(DRAWS_PER_SECOND);
            let bar = ProgressBar::with_draw_target(Some(options.config.time_limit.as_secs()), target)
                .with_finish(ProgressFinish::AndClear);
            ProgressStyle::with_template("{bar:30} {pos:>3}/{len} s  {msg}").map(|style| bar.set_style(style)).ok();
            bar
        });
        let phase = Phase::Starting;
        Self {
            bar,
            quiet,
            messages: (log_net_send, log_net_recv),
            phase,
            activity: None,
            began: Instant::now(),
            start_time: None,
            invoked: 0,
            faults: FaultSpans::default(),
            next_update: NextUpdate::AtTestTime(0),
            crash_kinds: Vec::new(),
            stop: options.until.map(|at| (at, Prompt::new(&options.config, options.interactive))),
            input: BufReader::new(InterruptibleStdin(None)),
        }
    }

    /// Interrupts the test when a signal is caught.
    pub fn until(mut self, caught: SignalGuard<'a>) -> Self {
        self.input = BufReader::new(InterruptibleStdin(Some(caught)));
        self
    }

    /// Adapts the display to a test in virtual time, which shows no progress for the first few seconds.
    pub fn in_virtual_time(self) -> Self {
        Self { next_update: NextUpdate::AtInstant(Instant::now() + progress_delay()), ..self }
    }

    /// Returns the test's scenario plus the actions entered at the prompt, or `None` if there is no prompt or the
    /// scenario is empty.
    pub fn scenario(&self) -> Option<&Scenario> {
        self.stop.as_ref().map(|(_, prompt)| prompt.scenario()).filter(|scenario| !scenario.is_empty())
    }

    /// Returns a function that announces the first final failure of a test that goes on.
    pub fn announcer(&self) -> impl Fn(&Failure) + use<> {
        let (bar, is_done) = (self.bar.clone(), Cell::new(self.quiet));
        let reports_nodes = self.reports_immediately();
        move |failure| {
            let is_of_node = matches!(failure.kinds[0].source(), KindSource::Crash | KindSource::Check(Check::Muted));
            if is_done.replace(true) || is_of_node && reports_nodes {
                return;
            }
            let print = || warn(format_args!("The test has already failed, and goes on ({failure})."));
            match &bar {
                Some(bar) => bar.suspend(print),
                None => print(),
            }
        }
    }

    /// Prints a note if starting the nodes took most of the test's time. Only the first such test gets one.
    pub fn note_slow_start(&self, config: &TestConfig) {
        static NOTED: Once = Once::new();
        let Some((program, start)) = config.subject.program().zip(self.start_time) else { return };
        let (search_path, total) = (std::env::var_os("PATH").unwrap_or_default(), self.began.elapsed());
        if let Some(note) = slow_start::note(program, &search_path, Timing { start, total }, progress_delay()) {
            NOTED.call_once(|| self.print(&note));
        }
    }

    /// Returns whether an update is due at test time `time_ns`, and if so schedules the next one.
    fn is_due(&mut self, time_ns: i64) -> bool {
        let interval = if self.bar.is_some() { BAR_INTERVAL } else { LINE_INTERVAL };
        match &mut self.next_update {
            NextUpdate::AtTestTime(next) if time_ns < *next => false,
            NextUpdate::AtTestTime(next) => {
                let first = *next == 0;
                *next = time_ns + i64::try_from(interval.as_nanos()).expect("the interval is a few seconds at most");
                self.bar.is_some() || !first
            }
            NextUpdate::AtInstant(next) => {
                let now = Instant::now();
                let due = now >= *next;
                if due {
                    *next = now + interval;
                }
                due
            }
        }
    }

    /// Returns whether each crash and each muted node is printed at once, and not only the first failure.
    const fn reports_immediately(&self) -> bool {
        !self.quiet && self.is_in_real_time()
    }

    const fn is_in_real_time(&self) -> bool {
        matches!(self.next_update, NextUpdate::AtTestTime(_))
    }

    /// Prints prose, wrapped.
    fn print(&self, text: &str) {
        self.above_bar(|| warn(text));
    }

    /// Prints a network message or a line of a node's output without wrapping it.
    fn print_verbatim(&self, line: &str) {
        self.above_bar(|| terminal::print_stderr_line(line));
    }

    fn above_bar(&self, print: impl FnOnce()) {
        match &self.bar {
            Some(bar) => bar.suspend(print),
            None => print(),
        }
    }

    fn begin_activity(&mut self) {
        self.activity = None;
        // A test in real time announces each phase, and a prompt must not be overwritten.
        if self.quiet || self.stop.is_some() || self.is_in_real_time() {
            return;
        }
        let activity = Activity::begin(phase_name(self.phase));
        self.activity = Some(match self.bar.clone().filter(|_| self.phase != Phase::Ending) {
            Some(bar) => activity.shown_by(move |line| bar.set_message(line.to_owned())),
            None => activity,
        });
    }

    #[expect(clippy::cast_precision_loss, reason = "the rate is only displayed")]
    fn state(&self, time_ns: i64) -> String {
        let rate = self.invoked as f64 / (time_ns as f64 / 1e9).max(0.001);
        let names: BTreeSet<_> = self.faults.active().map(|span| span.kind.name()).collect();
        let active = if names.is_empty() { "none".to_owned() } else { Vec::from_iter(names).join(", ") };
        let faults = match self.faults.injections().count() {
            0 => String::new(),
            1 => format!(", 1 fault (active: {active})"),
            count => format!(", {count} faults (active: {active})"),
        };
        format!("{} ops, {rate:.1}/s{faults}", self.invoked)
    }
}

impl Watch for TestProgress<'_> {
    fn on_phase(&mut self, phase: Phase) {
        self.phase = phase;
        if phase == Phase::SettingUp {
            self.start_time = Some(self.began.elapsed());
        }
        let is_irreplaceable = self.is_in_real_time() && !matches!(phase, Phase::Starting | Phase::SettingUp);
        shutdown::set_history(if is_irreplaceable { HistoryState::Unsaved } else { HistoryState::Absent });
        self.begin_activity();
        if let Some((at, _)) = self.stop.as_ref().filter(|(_, prompt)| phase == Phase::Ending && !prompt.has_stopped())
        {
            self.print(&format!("the test ended before it reached --until {}", format_duration(*at)));
        }
        match &self.bar {
            Some(bar) if phase == Phase::Ending => bar.finish_and_clear(),
            // A test in virtual time may finish almost immediately, so its phases are not announced.
            Some(_) | None if !self.is_in_real_time() => {}
            Some(bar) => {
                bar.set_message(phase_name(phase));
                bar.tick();
            }
            None if self.quiet => {}
            None => self.print(phase_name(phase)),
        }
    }

    fn on_op(&mut self, op: &Op) {
        self.faults.push(op);
        self.invoked += u64::from(op.is_client() && op.kind == OpKind::Invoke);
        if self.quiet || self.phase != Phase::Main || !self.is_due(op.time) {
            return;
        }
        self.activity.iter().for_each(Activity::postpone);
        let seconds = u64::try_from(op.time / 1_000_000_000).expect("operation times are not negative");
        match &self.bar {
            Some(bar) => {
                bar.set_message(self.state(op.time));
                bar.set_position(seconds);
            }
            None => self.print(&format!("{seconds:>4} s  {}", self.state(op.time))),
        }
    }

    fn on_muted(&mut self, muted: &Muted) {
        if self.reports_immediately() {
            self.print(&format!("{} is ignored from now on because it printed {}:", muted.node, muted.reason));
            self.print_verbatim(&format!("    {}", muted.line));
        }
    }

    fn on_death(&mut self, node: &str, status: &str, output_tail: &OutputTail) {
        let kind = CrashIdentity::report_group(&output_tail.stderr, status);
        if !self.reports_immediately() || self.phase == Phase::Starting || self.crash_kinds.contains(&kind) {
            // The final report lists every crash.
            return;
        }
        match cause(&output_tail.stderr) {
            Some(cause) => self.print(&format!("{node} crashed ({status}): {}", one_line(&cause))),
            None => self.print(&format!("{node} crashed ({status}) without writing to stderr")),
        }
        self.crash_kinds.push(kind);
    }

    fn first_stop(&self) -> Option<Duration> {
        self.stop.as_ref().map(|(at, _)| *at)
    }

    fn on_stop(&mut self, moment: &TestSnapshot) -> Resume {
        let Some((_, prompt)) = &mut self.stop else { return Resume::Until(None) };
        prompt.ask(moment, &mut self.input, &mut terminal::Stderr::default())
    }

    fn on_answer(&mut self, node: &str, answer: &str) {
        self.print_verbatim(&format!("extra request to {node}: {answer}"));
    }

    fn is_interrupted(&self) -> bool {
        interrupts::is_raised()
    }

    fn follows_messages(&self) -> (bool, bool) {
        if self.stop.is_some() { (true, true) } else { self.messages }
    }

    fn on_message(&mut self, line: &str) {
        if let Some((_, prompt)) = &mut self.stop {
            prompt.on_message(line);
        } else {
            self.print_verbatim(line);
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
        let due: Vec<_> = seconds.into_iter().filter(|second| real.is_due(second * 1_000_000_000 + 1)).collect();
        assert_eq!(due, [5, 10]);
        let start = Instant::now();
        let mut fast = progress().in_virtual_time();
        // An update may be due after all if this thread has been stalled.
        assert!((0..1_000).all(|second| !fast.is_due(second * 1_000_000_000)) || start.elapsed() >= progress_delay());
        fast.next_update = NextUpdate::AtInstant(Instant::now());
        assert!(fast.is_due(1) && (!fast.is_due(1_000_000_000_000) || start.elapsed() >= LINE_INTERVAL));
    }

    #[test]
    fn a_fault_is_counted_when_it_begins_and_inactive_when_it_ends() {
        let mut progress = TestProgress::new(&options("-w echo --quiet"));
        let mut record = |f: &'static str, value: Value| {
            let (kind, process) = (OpKind::Info, Process::Nemesis);
            let op = Op { index: 0, time: 0, kind, process, f: f.into(), value, error: None, extra: Vec::new() };
            progress.on_op(&op);
            progress.state(0)
        };
        for (f, outcome, active) in [("kill", "killed", "kill"), ("start", "started", "none")] {
            record(f, Value::keyword("all"));
            let outcomes = ["n0", "n1"].map(|node| (Value::str(node), Value::keyword(outcome)));
            assert_eq!(record(f, Value::Map(outcomes.into())), format!("0 ops, 0.0/s, 1 fault (active: {active})"));
        }
    }
}
