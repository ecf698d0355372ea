//! Runs one challenge the same way that `gloomers test` would.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use gossip_gloomers_checker::check::SearchBudget;
use gossip_gloomers_checker::quote::shell_word;
use gossip_gloomers_simulator::cluster::processes::{SignalHandlers, interrupts};
use gossip_gloomers_simulator::cluster::{Halt, Threads};
use gossip_gloomers_simulator::config::options::TestCommand;
use gossip_gloomers_simulator::judge::{Judgement, judge};
use gossip_gloomers_simulator::runner::{HostResources, Remark, TestConfig, TestError, Unwatched, execute};

use super::programs::{Program, Programs};
use crate::cli::options::TestOptions;
use crate::cli::output::warn;
use crate::cli::test::completion::complete;
use crate::cli::{Output, phases, supervisor};
use crate::exit_status::{BROKEN, INTERRUPTED, INVALID, VALID};
use crate::report::challenges::{Challenge, ChallengeResult, Grade};
use crate::report::junit::{Case, CaseResult, FailureDetails};
use crate::report::options::RunPath;
use crate::report::screen::Screen;
use crate::report::{computing, render};
use crate::time_limit::time_limit;

/// The number of CPUs in the second test of a program with several threads, unless `--processors` is given.
const PROCESSORS: u32 = 2;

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
    /// The output that `gloomers test` would have printed.
    printed: String,
    /// Whether a node had several threads in virtual time, and whether they were preempted.
    threads: Threads,
}

/// The reason why a challenge has no result.
#[derive(Clone)]
pub(super) enum NotRun {
    NoProgram,
    Interrupted,
    Failed(String),
}

impl NotRun {
    /// Returns the grade to show in the table.
    pub(super) const fn grade(&self) -> Grade {
        match self {
            Self::NoProgram => Grade::NoProgram,
            Self::Interrupted | Self::Failed(_) => Grade::NotRun,
        }
    }
}

impl ChallengeRun {
    /// Returns the exit status for this challenge alone.
    pub(super) fn status(&self) -> u8 {
        match &self.result {
            Ok(result) if !self.challenge.is_met(result) => INVALID,
            Ok(_) | Err(NotRun::NoProgram) => VALID,
            Err(NotRun::Interrupted) => INTERRUPTED,
            Err(NotRun::Failed(_)) => BROKEN,
        }
    }

    /// Returns the findings that do not affect the grade.
    fn warnings(&self) -> &[String] {
        self.result.as_ref().map_or(&[], |result| &result.warnings)
    }

    /// Returns a line for each warning, which starts with the name of the challenge.
    pub(super) fn warning_lines(&self) -> impl Iterator<Item = String> {
        self.warnings().iter().map(|warning| format!("{} warning: {warning}", self.challenge.name))
    }

    /// Formats the result as one line of JSON. `submission` names the folder of the programs, if there are several.
    pub(super) fn to_json(&self, submission: Option<&str>) -> String {
        let Self { challenge, replay, result, .. } = self;
        let (grade, _) = Grade::of(challenge, result.as_ref().map_err(NotRun::grade)).name_and_mark();
        let reason = match result {
            Ok(result) => (!challenge.is_met(result)).then(|| result.against(challenge)),
            Err(NotRun::Failed(why)) => Some(why.clone()),
            Err(NotRun::NoProgram | NotRun::Interrupted) => None,
        };
        let line = serde_json::json!({
            "challenge": challenge.name,
            "submission": submission,
            "result": grade,
            "reason": reason,
            "warnings": self.warnings(),
            "measured": result.as_ref().ok().map(|result| result.metrics),
            "limits": challenge.limits,
            "command": (!matches!(result, Err(NotRun::NoProgram))).then_some(replay),
        });
        line.to_string()
    }

    /// Converts the result to a test case for `--junit`.
    pub(super) fn into_case(self) -> Case {
        let Self { challenge, replay, result, printed, .. } = self;
        let text = format!("{replay}\n{printed}");
        let result = match result {
            Ok(result) if challenge.is_met(&result) => CaseResult::Passed,
            Ok(result) => CaseResult::Failed(FailureDetails { message: result.against(&challenge), text }),
            Err(NotRun::NoProgram) => CaseResult::Skipped("no program".to_owned()),
            Err(NotRun::Interrupted) => CaseResult::Skipped("interrupted".to_owned()),
            Err(NotRun::Failed(message)) => CaseResult::Undecided(FailureDetails { message, text }),
        };
        Case { name: challenge.name.to_owned(), result }
    }
}

impl ChallengeRunner {
    /// Runs a challenge against the matching program, or against the built-in node if `programs` is `None`. A program
    /// with several threads that meets the challenge is tested again with preemption.
    pub(super) fn run(
        &self,
        challenge: &Challenge,
        programs: Option<&Programs>,
        output: &Output<'_>,
    ) -> io::Result<ChallengeRun> {
        let first = self.run_test(challenge, programs, 1, output)?;
        let processors = self.processors.unwrap_or(PROCESSORS);
        let can_preempt = first.threads != Threads::Single && processors > 1;
        let result = match &first.result {
            Ok(result) if can_preempt && first.challenge.is_met(result) => result.clone(),
            Ok(_) | Err(_) => return Ok(first),
        };
        let second = self.run_test(challenge, programs, processors, output)?;
        let why = match &second.result {
            Err(NotRun::NoProgram | NotRun::Interrupted) => return Ok(second),
            Err(NotRun::Failed(why)) => why.clone(),
            Ok(ChallengeResult { grade: Grade::Met, .. }) => {
                if second.threads == Threads::NotPreempted {
                    warn(format_args!("Challenge {}: {}.", challenge.name, Remark::NoPreemptionPoint));
                }
                return Ok(first);
            }
            Ok(ChallengeResult { finding, shortcoming, .. }) => {
                finding.as_ref().or(shortcoming.as_ref()).expect("only a missed limit has no description").clone()
            }
        };
        let finding = Some(format!("with --processors {processors}, {why}"));
        let shortcoming = Some("fails when preempted".to_owned());
        Ok(ChallengeRun {
            result: Ok(ChallengeResult { grade: Grade::Missed, finding, shortcoming, ..result }),
            ..second
        })
    }

    /// Runs one test of a challenge, in which programs see this many `processors`.
    fn run_test(
        &self,
        challenge: &Challenge,
        programs: Option<&Programs>,
        processors: u32,
        output: &Output<'_>,
    ) -> io::Result<ChallengeRun> {
        let challenge = if programs.is_some() { challenge.published() } else { *challenge };
        let program = programs.map(|programs| programs.of(&challenge));
        let words = self.words(&challenge, program.flatten(), processors);
        let command = words.iter().map(|word| shell_word(word)).collect::<Vec<_>>().join(" ");
        let mut attempt = ChallengeRun {
            challenge,
            replay: TestCommand::new(words.clone()).with_store(self.store.as_deref()).to_string(),
            command,
            result: Err(NotRun::NoProgram),
            printed: String::new(),
            threads: Threads::Single,
        };
        if matches!(program, Some(None)) {
            return Ok(attempt);
        }
        // For built-in nodes, the table shows commands that Maelstrom also accepts, so `words` omits these options.
        let implied = ["--virtual-time".to_owned(), "--seed".to_owned(), self.seed.to_string()];
        let implied = implied.into_iter().filter(|_| self.interrupts.is_none());
        let mut options = match TestOptions::parse(implied.chain(words).map(OsString::from)) {
            Ok(options) => options,
            Err(rejection) => {
                return Ok(ChallengeRun { result: Err(NotRun::Failed(rejection.to_string())), ..attempt });
            }
        };
        options.report.check_timeout = self.check_timeout.unwrap_or(options.report.check_timeout);
        options.report.store.clone_from(&self.store);
        options.config.has_challenge_rules = programs.is_some();
        options.config.limits = challenge.limits_for(&options.config);
        options.config.rules.is_strict = challenge.strict;
        let config = options.config.clone();
        attempt.result = match &self.interrupts {
            None => run_without_files(&challenge, &config, self.check_timeout),
            Some(interrupts) => run_as_test(&mut attempt, options, interrupts, output)?,
        };
        Ok(ChallengeRun { replay: config.command(None).with_store(self.store.as_deref()).to_string(), ..attempt })
    }

    /// Returns the `gloomers test` arguments that run a challenge, against `program` if one is given.
    fn words(&self, challenge: &Challenge, program: Option<&Program>, processors: u32) -> Vec<String> {
        let mut words: Vec<_> = challenge.options.split_whitespace().map(str::to_owned).collect();
        let mut arguments: Vec<_> = challenge.arguments.split_whitespace().map(str::to_owned).collect();
        if self.real || program.is_some() {
            words.extend(["--seed".to_owned(), self.seed.to_string()]);
        }
        if let Some(program) = program {
            words.extend(["--bin".to_owned(), program.bin.to_string_lossy().into_owned()]);
            words.extend((!self.real).then(|| "--virtual-time".to_owned()));
            words.extend(program.topology.iter().flat_map(|name| ["--topology".to_owned(), name.clone()]));
            arguments.extend_from_slice(&program.arguments);
        }
        words.extend_from_slice(&self.options);
        if processors > 1 {
            words.extend(["--processors".to_owned(), processors.to_string()]);
        }
        words.extend((!arguments.is_empty()).then(|| "--".to_owned()));
        words.extend(arguments);
        words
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
    match judge(&outcome, config, check_timeout.map_or_else(SearchBudget::default, time_limit)) {
        Judgement::Checked(assessment) => Ok(ChallengeResult::of(challenge, &assessment)),
        Judgement::Broken { failure, .. } => Err(NotRun::Failed(failure.description)),
    }
}

/// Runs a challenge exactly as `gloomers test` does, including writing a run folder. Stores the report and the
/// use of threads in `attempt`.
fn run_as_test(
    attempt: &mut ChallengeRun,
    mut options: TestOptions,
    interrupts: &SignalHandlers,
    output: &Output<'_>,
) -> io::Result<Result<ChallengeResult, NotRun>> {
    // Ctrl-C may have cut short the diagnosis of the previous challenge.
    if interrupts::is_raised() {
        return Ok(Err(NotRun::Interrupted));
    }
    // The table already shows progress and failures.
    options.quiet = true;
    // A search would delay the other challenges. The command that is printed for a failure performs it.
    options.experiments = 0;
    options.report.run_path = RunPath::Folder;
    if let Err(why) = options.config.executable() {
        return Ok(Err(NotRun::Failed(why.to_string())));
    }
    let mut store = phases::create_store(output, &options.config);
    let outcome = match phases::run(&options, &store, interrupts) {
        Ok(outcome) => outcome,
        Err(TestError::Halt(Halt::Interrupted)) => return Ok(Err(NotRun::Interrupted)),
        Err(failure) => return Ok(Err(NotRun::Failed(failure.to_string()))),
    };
    attempt.threads = outcome.threads;
    let missing_before = store.write_errors().len();
    let test = phases::record(&options.config, outcome, &mut store);
    let mut judgement = phases::judge(&test, &options.report);
    let _caught = supervisor::protect_results(interrupts);
    // No limits count in the test with preemption.
    if test.config.processors == 1
        && let Some(warning) = computing::warning(test.config, &test.outcome, &judgement, "add --real")
    {
        warn(format_args!("Challenge {}: {warning}", attempt.challenge.name));
    }
    let mut printed = render::header(&test, &judgement, &options.report, Screen::Redirected).into_bytes();
    let report = complete(&test, &mut judgement, &options, &mut store, &|_, _| {});
    report.render(&options.report, &store, &mut printed, Screen::Redirected)?;
    attempt.printed = String::from_utf8_lossy(&printed).into_owned();
    for why in &store.write_errors()[missing_before..] {
        warn(why);
    }
    Ok(match (report.status(), report.judgement.assessment()) {
        (INTERRUPTED, _) => Err(NotRun::Interrupted),
        (_, None) => {
            let crashes = report.broken.expect("a test without a verdict has a description of its crashes");
            Err(NotRun::Failed(format!("{crashes}; see {}", store.folder().display())))
        }
        (_, Some(assessment)) => Ok(ChallengeResult::of(&attempt.challenge, assessment)),
    })
}
