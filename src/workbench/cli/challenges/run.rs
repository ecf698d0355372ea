//! Runs one challenge the same way that `gloomers test` would.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use gossip_gloomers_checker::quote::shell_word;
use gossip_gloomers_diagnosis::diagnose::FinishedTest;
use gossip_gloomers_simulator::cluster::processes::{SignalHandlers, interrupts};
use gossip_gloomers_simulator::cluster::{Halt, Threads};
use gossip_gloomers_simulator::config::options::TestCommand;
use gossip_gloomers_simulator::judge::{Failure, Judgement, judge};
use gossip_gloomers_simulator::runner::{HostResources, Outcome, Remark, TestConfig, TestError, Unwatched, execute};

use super::programs::{Program, Programs};
use crate::cli::notes::{self, warn};
use crate::cli::options::{Rejection, TestOptions};
use crate::cli::test::completion::complete;
use crate::cli::test::not_run::report_error;
use crate::cli::{Output, phases, supervisor};
use crate::exit_status::{BROKEN, INTERRUPTED, INVALID, VALID};
use crate::report::challenges::{Challenge, ChallengeResult, Grade};
use crate::report::junit::{Case, CaseResult, FailureDetails};
use crate::report::options::RunPath;
use crate::report::run_report::RunReport;
use crate::report::screen::Screen;
use crate::report::store::RunFolder;
use crate::report::{computing, render};
use crate::time_limit::time_limit;

/// The number of CPUs in the second test of a program with several threads, unless `--processors` is given.
const DEFAULT_PROCESSORS: u32 = 2;

/// The settings shared by all challenges of one command.
pub(super) struct ChallengeRunner {
    pub(super) seed: u64,
    /// Whether processes run in real time.
    pub(super) real: bool,
    /// The value of `--processors`, if it was given.
    pub(super) processors: Option<u32>,
    /// Further arguments for every test, such as `--jitter busy`.
    pub(super) options: Vec<String>,
    /// The value of `--check-timeout`, if it was given.
    pub(super) check_timeout: Option<Duration>,
    /// The value of `--store`, if it was given.
    pub(super) store: Option<PathBuf>,
    /// The Ctrl-C handler. Present only when the nodes run as separate processes.
    pub(super) interrupts: Option<SignalHandlers>,
}

/// The result of running, or trying to run, one challenge.
#[derive(Clone)]
pub(super) struct ChallengeRun {
    /// The challenge, with the limits that apply to this run.
    pub(super) challenge: Challenge,
    /// The `gloomers test` arguments shown in the table.
    pub(super) command: String,
    /// The command that reproduces the run and its verdict.
    pub(super) replay: String,
    pub(super) result: Result<ChallengeResult, NotRun>,
    /// The run's folder, if it has one.
    pub(super) folder: Option<PathBuf>,
    /// The notes for stderr. They may depend on the machine, so they are in no file.
    pub(super) held_notes: Vec<String>,
    /// The output that `gloomers test` would have printed.
    report_text: String,
    /// Whether a node had several threads in virtual time, and whether they were preempted.
    threads: Threads,
}

/// The reason why a challenge has no result.
#[derive(Clone)]
pub(super) enum NotRun {
    /// Holds the reason, if the submission's folder suggests a mistake.
    NoProgram(Option<String>),
    /// The command ended before the run had finished.
    Interrupted,
    Failed(String),
}

impl NotRun {
    /// Returns the grade to show in the table.
    const fn grade(&self) -> Grade {
        match self {
            Self::NoProgram(_) => Grade::NoProgram,
            Self::Interrupted => Grade::Skipped,
            Self::Failed(_) => Grade::NotRun,
        }
    }
}

impl ChallengeRun {
    /// Returns the exit status for this challenge alone.
    pub(super) fn status(&self) -> u8 {
        match &self.result {
            Ok(result) if !self.challenge.is_met(result) => INVALID,
            Ok(_) | Err(NotRun::NoProgram(_)) => VALID,
            Err(NotRun::Interrupted) => INTERRUPTED,
            Err(NotRun::Failed(_)) => BROKEN,
        }
    }

    pub(super) fn is_met(&self) -> bool {
        self.result.as_ref().is_ok_and(|result| self.challenge.is_met(result))
    }

    pub(super) const fn lacks_program(&self) -> bool {
        matches!(self.result, Err(NotRun::NoProgram(_)))
    }

    pub(super) const fn is_skipped(&self) -> bool {
        matches!(self.result, Err(NotRun::Interrupted))
    }

    /// Returns the result, or the grade that a table shows in its place.
    pub(super) fn result_or_grade(&self) -> Result<&ChallengeResult, Grade> {
        self.result.as_ref().map_err(NotRun::grade)
    }

    /// Returns why the challenge was not met, in the words that every format uses. Returns `None` if it was met or
    /// skipped, or if its program was simply not submitted.
    pub(super) fn reason(&self) -> Option<String> {
        match &self.result {
            Ok(result) if !self.is_met() => Some(result.reason(&self.challenge)),
            Err(NotRun::Failed(why)) => Some(why.clone()),
            Err(NotRun::NoProgram(why)) => why.clone(),
            Ok(_) | Err(NotRun::Interrupted) => None,
        }
    }

    /// Returns the findings that do not affect the grade.
    pub(super) fn warnings(&self) -> &[String] {
        self.result.as_ref().map_or(&[], |result| &result.warnings)
    }

    /// Returns a line for each warning, which starts with the name of the challenge.
    pub(super) fn warning_lines(&self) -> impl Iterator<Item = String> {
        self.warnings().iter().map(|warning| format!("{} warning: {warning}", self.challenge.name))
    }

    /// Formats the result as one line of JSON. `submission` names the folder of the programs, if there are several.
    pub(super) fn to_json(&self, submission: Option<&str>) -> String {
        let Self { challenge, replay, result, .. } = self;
        let grade = Grade::of(challenge, self.result_or_grade());
        let command = if self.lacks_program() { None } else { Some(replay) };

        let line = serde_json::json!({
            "challenge": challenge.name,
            "submission": submission,
            "result": grade.name(),
            "reason": self.reason(),
            "folder": self.folder.as_ref().map(|folder| folder.to_string_lossy()),
            "warnings": self.warnings(),
            "measured": result.as_ref().ok().map(|result| result.metrics),
            "limits": challenge.limits,
            "command": command,
        });
        line.to_string()
    }

    /// Converts the result to a test case for `--junit`.
    pub(super) fn into_case(self) -> Case {
        let reason = self.reason();
        let Self { challenge, replay, result, report_text, .. } = self;
        let text = format!("{replay}\n{report_text}");
        let result = match (result, reason) {
            (Ok(_), None) => CaseResult::Passed,
            (Ok(_), Some(message)) => CaseResult::Failed(FailureDetails { message, text }),
            (Err(NotRun::NoProgram(_)), why) => CaseResult::Skipped(why.unwrap_or_else(|| "no program".to_owned())),
            (Err(NotRun::Interrupted), _) => CaseResult::Skipped("interrupted".to_owned()),
            (Err(NotRun::Failed(message)), _) => CaseResult::Unknown(FailureDetails { message, text }),
        };
        Case { name: challenge.name.to_owned(), result }
    }
}

impl ChallengeRunner {
    /// Returns the run that stands for a challenge until it has finished, or for good if it has no program.
    pub(super) fn skipped(&self, challenge: &Challenge, programs: Option<&Programs>) -> ChallengeRun {
        let (challenge, program) = challenge_and_program(challenge, programs);
        let reason = match programs {
            Some(programs) if program.is_none() => NotRun::NoProgram(programs.describe_lack()),
            Some(_) | None => NotRun::Interrupted,
        };
        self.not_started(challenge, self.test_arguments(&challenge, program, 1), reason)
    }

    /// Runs a challenge against the matching program, which must exist, or against the built-in node if `programs` is
    /// `None`. Notes are held back in the result.
    pub(super) fn run(
        &self,
        challenge: &Challenge,
        programs: Option<&Programs>,
        output: &Output<'_>,
    ) -> io::Result<ChallengeRun> {
        let (challenge, program) = challenge_and_program(challenge, programs);
        assert_eq!(program.is_some(), programs.is_some(), "a challenge without a program is not run");
        let (run, held_notes) =
            notes::hold_during(|| self.run_with_and_without_preemption(&challenge, program, output));
        Ok(ChallengeRun { held_notes, ..run? })
    }

    /// A program with several threads that meets the challenge is tested again with preemption, and misses the
    /// challenge if it fails there.
    fn run_with_and_without_preemption(
        &self,
        challenge: &Challenge,
        program: Option<&Program>,
        output: &Output<'_>,
    ) -> io::Result<ChallengeRun> {
        let plain = self.run_test(challenge, program, 1, output)?;
        let processors = self.processors.unwrap_or(DEFAULT_PROCESSORS);
        let can_preempt = plain.threads != Threads::Single && processors > 1;
        if !can_preempt || !plain.is_met() {
            return Ok(plain);
        }

        let preempted = self.run_test(challenge, program, processors, output)?;
        warn_if_never_preempted(&preempted);
        Ok(combine_runs(plain, preempted, processors))
    }

    /// Runs one test of a challenge on the given number of simulated `processors`.
    fn run_test(
        &self,
        &challenge: &Challenge,
        program: Option<&Program>,
        processors: u32,
        output: &Output<'_>,
    ) -> io::Result<ChallengeRun> {
        let words = self.test_arguments(&challenge, program, processors);
        let options = match self.test_options(&challenge, program, &words) {
            Ok(options) => options,
            Err(rejection) => return Ok(self.not_started(challenge, words, NotRun::Failed(rejection.to_string()))),
        };

        let replay = self.replay_command(options.config.command(None));
        let ChallengeTest { result, folder, report_text, threads } =
            self.execute_test(&challenge, program, options, output)?;
        let command = shell_line(&words);
        Ok(ChallengeRun { challenge, command, replay, result, folder, held_notes: Vec::new(), report_text, threads })
    }

    /// Executes a test. Only a test whose nodes are separate processes writes a run folder and has a report.
    fn execute_test(
        &self,
        challenge: &Challenge,
        program: Option<&Program>,
        options: TestOptions,
        output: &Output<'_>,
    ) -> io::Result<ChallengeTest> {
        if !self.starts_processes(program) {
            let result = run_without_files(challenge, &options.config, self.check_timeout);
            return Ok(ChallengeTest::without_report(result));
        }
        let interrupts = self.interrupts.as_ref().expect("a runner that starts processes has signal handlers");
        run_as_test(challenge, options, interrupts, output)
    }

    /// Describes a challenge whose test, with the arguments `words`, could not be started.
    fn not_started(&self, challenge: Challenge, words: Vec<String>, reason: NotRun) -> ChallengeRun {
        ChallengeRun {
            challenge,
            command: shell_line(&words),
            replay: self.replay_command(TestCommand::new(words)),
            result: Err(reason),
            folder: None,
            held_notes: Vec::new(),
            report_text: String::new(),
            threads: Threads::Single,
        }
    }

    /// Returns whether the nodes are separate processes. Only built-in nodes in virtual time are not.
    const fn starts_processes(&self, program: Option<&Program>) -> bool {
        self.real || program.is_some()
    }

    fn replay_command(&self, command: TestCommand) -> String {
        command.with_store(self.store.as_deref()).to_string()
    }

    /// Parses the arguments that [`Self::test_arguments`] returned, and applies the rules of the challenge.
    fn test_options(
        &self,
        challenge: &Challenge,
        program: Option<&Program>,
        words: &[String],
    ) -> Result<TestOptions, Rejection> {
        let mut arguments = Vec::new();
        if !self.starts_processes(program) {
            // For built-in nodes, the table shows commands that Maelstrom also accepts, so `words` omits these options.
            arguments.extend(["--virtual-time".to_owned(), "--seed".to_owned(), self.seed.to_string()]);
        }
        arguments.extend_from_slice(words);
        let mut options = TestOptions::parse(arguments.into_iter().map(OsString::from))?;

        if let Some(timeout) = self.check_timeout {
            options.report.check_timeout = timeout;
        }
        options.report.store.clone_from(&self.store);
        options.report.challenge = Some(challenge.id());

        // The limits depend on `has_challenge_rules`, so that is set first.
        options.config.has_challenge_rules = program.is_some();
        options.config.limits = challenge.limits_for(&options.config);
        options.config.rules.is_strict = challenge.strict;
        Ok(options)
    }

    /// Returns the `gloomers test` arguments that run a challenge, against `program` if one is given.
    fn test_arguments(&self, challenge: &Challenge, program: Option<&Program>, processors: u32) -> Vec<String> {
        let mut words: Vec<_> = challenge.options.split_whitespace().map(str::to_owned).collect();
        // The command for built-in nodes in virtual time has no seed, so that Maelstrom accepts it too.
        if self.starts_processes(program) {
            words.extend(["--seed".to_owned(), self.seed.to_string()]);
        }
        if let Some(program) = program {
            words.extend(program.options());
            if !self.real {
                words.push("--virtual-time".to_owned());
            }
        }
        words.extend_from_slice(&self.options);
        if processors > 1 {
            words.extend(["--processors".to_owned(), processors.to_string()]);
        }

        let node_arguments = node_arguments(challenge, program);
        if !node_arguments.is_empty() {
            words.push("--".to_owned());
            words.extend(node_arguments);
        }
        words
    }
}

/// Returns a challenge with the limits that apply, and its program. If `programs` is `None`, the built-in nodes are
/// tested against our own, stricter requirements. A user's program has to meet only the published ones.
fn challenge_and_program<'a>(
    challenge: &Challenge,
    programs: Option<&'a Programs>,
) -> (Challenge, Option<&'a Program>) {
    let Some(programs) = programs else { return (*challenge, None) };
    let published = challenge.published();
    (published, programs.for_challenge(&published))
}

/// Warns if the test with preemption passed without preempting any thread.
fn warn_if_never_preempted(run: &ChallengeRun) {
    let has_passed = matches!(run.result, Ok(ChallengeResult { grade: Grade::Met, .. }));
    if has_passed && run.threads == Threads::NotPreempted {
        warn(format_args!("{}.", Remark::NoPreemptionPoint));
    }
}

/// Returns the run to report for a program that met a challenge in the `plain` test, and was then tested with
/// preemption on several `processors`. No performance limits apply to that second test.
fn combine_runs(plain: ChallengeRun, preempted: ChallengeRun, processors: u32) -> ChallengeRun {
    let why = match &preempted.result {
        Ok(ChallengeResult { grade: Grade::Met, .. }) => return plain,
        Err(NotRun::NoProgram(_) | NotRun::Interrupted) => return preempted,
        Ok(ChallengeResult { finding, shortcoming, .. }) => {
            finding.as_ref().or(shortcoming.as_ref()).expect("no limits apply, so the failure has a description")
        }
        Err(NotRun::Failed(why)) => why,
    };

    // Preemption slows the nodes, so the metrics come from the plain test. The command replays the failed test.
    let result = plain.result.map(|plain_result| ChallengeResult {
        grade: Grade::Missed,
        finding: Some(format!("with --processors {processors}, {why}")),
        shortcoming: Some("fails when preempted".to_owned()),
        ..plain_result
    });
    ChallengeRun { result, ..preempted }
}

/// Returns the arguments for the nodes: those of the challenge, followed by the program's own.
fn node_arguments(challenge: &Challenge, program: Option<&Program>) -> Vec<String> {
    let mut arguments: Vec<_> = challenge.arguments.split_whitespace().map(str::to_owned).collect();
    if let Some(program) = program {
        arguments.extend_from_slice(&program.arguments);
    }
    arguments
}

fn shell_line(words: &[String]) -> String {
    words.iter().map(|word| shell_word(word)).collect::<Vec<_>>().join(" ")
}

/// The fields of a [`ChallengeRun`] that running its test yields.
struct ChallengeTest {
    result: Result<ChallengeResult, NotRun>,
    folder: Option<PathBuf>,
    report_text: String,
    threads: Threads,
}

impl ChallengeTest {
    const fn without_report(result: Result<ChallengeResult, NotRun>) -> Self {
        Self { result, folder: None, report_text: String::new(), threads: Threads::Single }
    }
}

/// Runs a challenge against the built-in nodes in virtual time.
fn run_without_files(
    challenge: &Challenge,
    config: &TestConfig,
    check_timeout: Option<Duration>,
) -> Result<ChallengeResult, NotRun> {
    let outcome = execute(config, &HostResources::default(), &mut Unwatched)
        .map_err(|error| NotRun::Failed(error.to_string()))?;
    let budget = check_timeout.map_or_default(time_limit);
    match judge(&outcome, config, budget) {
        Judgement::Checked(assessment) => Ok(ChallengeResult::of(challenge, &assessment)),
        Judgement::Broken { failure, .. } => Err(NotRun::Failed(failure.description)),
    }
}

/// Runs a challenge exactly as `gloomers test` does, including writing a run folder.
fn run_as_test(
    challenge: &Challenge,
    mut options: TestOptions,
    interrupts: &SignalHandlers,
    output: &Output<'_>,
) -> io::Result<ChallengeTest> {
    let not_run = |reason| Ok(ChallengeTest::without_report(Err(reason)));
    // Ctrl-C may have cut short the challenge's first test, which this one repeats with preemption.
    if interrupts::is_raised() {
        return not_run(NotRun::Interrupted);
    }
    if let Err(why) = options.config.executable() {
        return not_run(NotRun::Failed(why.to_string()));
    }

    // The table already shows progress and failures.
    options.quiet = true;
    // Skip the search for a failure's cause, which would delay the other challenges. The user gets that search by
    // running the printed command.
    options.experiments = 0;
    // Refer to the run by its folder, because the `latest` link will point to the next challenge's run.
    options.report.run_path = RunPath::Folder;

    let store = phases::create_store(output, &options);
    match phases::run(&options, &store, interrupts) {
        Ok(outcome) => finish_test(challenge, &options, outcome, store, interrupts),
        Err(TestError::Halt(Halt::Interrupted)) => not_run(NotRun::Interrupted),
        Err(error) => report_failed_start(&options, &error, store),
    }
}

/// Stores and reports the `error` that kept a test from running.
fn report_failed_start(options: &TestOptions, error: &TestError, mut store: RunFolder) -> io::Result<ChallengeTest> {
    let mut rendered = Vec::new();
    let root = store.root().to_owned();
    let mut output = Output { writer: &mut rendered, screen: Screen::Redirected, store: &root };
    report_error(options, error, &mut store, &mut output)?;

    Ok(ChallengeTest {
        result: Err(NotRun::Failed(Failure::of_error(error).description)),
        folder: existing_folder(&store),
        report_text: String::from_utf8_lossy_owned(rendered),
        threads: Threads::Single,
    })
}

/// Returns the folder of a run, unless it could not be created.
fn existing_folder(store: &RunFolder) -> Option<PathBuf> {
    let folder = store.folder();
    if folder.is_dir() { Some(folder.to_owned()) } else { None }
}

/// Stores, judges and reports the `outcome` of a challenge.
fn finish_test(
    challenge: &Challenge,
    options: &TestOptions,
    outcome: Outcome,
    mut store: RunFolder,
    interrupts: &SignalHandlers,
) -> io::Result<ChallengeTest> {
    let creation_error_count = store.write_errors().len();
    let test = phases::record(&options.config, outcome, &mut store);
    let judgement = phases::judge(&test, &options.report);

    // While this guard lives, Ctrl-C leaves time to save the verdict.
    let _signal_guard = supervisor::protect_results(interrupts);
    warn_about_computing(&test, &judgement);
    let reported = report_test(challenge, options, &test, judgement, &mut store)?;

    // `create_store` has already warned about the errors from creating the folder.
    store.write_errors().iter().skip(creation_error_count).for_each(warn);
    Ok(reported)
}

/// Diagnoses a judged test and writes its result files. Returns its grade and the text of its report.
fn report_test(
    challenge: &Challenge,
    options: &TestOptions,
    test: &FinishedTest<'_>,
    mut judgement: Judgement,
    store: &mut RunFolder,
) -> io::Result<ChallengeTest> {
    let mut rendered = render::header(test, &judgement, &options.report, Screen::Redirected).into_bytes();
    let ignore_draft = |_: &RunReport<'_>, _: &RunFolder| {};
    let report = complete(test, &mut judgement, options, store, &ignore_draft);
    report.render(&options.report, store, &mut rendered, Screen::Redirected)?;

    Ok(ChallengeTest {
        result: grade_report(challenge, &report),
        folder: existing_folder(store),
        report_text: String::from_utf8_lossy_owned(rendered),
        threads: test.outcome.threads,
    })
}

/// Warns if the nodes computed for so long that the latencies are in doubt.
fn warn_about_computing(test: &FinishedTest<'_>, judgement: &Judgement) {
    // Latency limits do not count in the test with preemption.
    let is_preempted = test.config.processors != 1;
    if !is_preempted && let Some(warning) = computing::warning(test.config, &test.outcome, judgement, "add --real") {
        warn(warning);
    }
}

/// Grades a finished test, unless it was interrupted or its nodes crashed.
fn grade_report(challenge: &Challenge, report: &RunReport<'_>) -> Result<ChallengeResult, NotRun> {
    if report.status() == INTERRUPTED {
        return Err(NotRun::Interrupted);
    }
    let Some(assessment) = report.judgement.assessment() else {
        let crashes = report.broken.as_ref().expect("a test without a verdict has a description of its crashes");
        return Err(NotRun::Failed(crashes.clone()));
    };
    Ok(ChallengeResult::of(challenge, assessment))
}
