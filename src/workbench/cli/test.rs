//! `gloomers test`: configures a test, runs it, judges it, diagnoses a failure and renders the result.

pub(super) mod completion;
mod determinism;
mod experiments;
pub(super) mod not_run;
mod saved_plan;

use std::io::{self, Write};

use gossip_gloomers_checker::terminal::{self, write_line};
use gossip_gloomers_diagnosis::diagnose::FinishedTest;
use gossip_gloomers_simulator::cluster::processes::{SignalHandlers, interrupts};
use gossip_gloomers_simulator::judge::Judgement;
use gossip_gloomers_simulator::runner::NodeSource;

use super::notes::warn;
use super::options::{self, ChallengeAttempt, TestArguments, TestOptions};
use super::{Output, phases, print_tested, reject, supervisor};
use crate::exit_status::{BROKEN, INTERRUPTED, NONDETERMINISTIC, VALID};
use crate::report::junit::{self, Suite};
use crate::report::markdown::RunSummary;
use crate::report::no_verdict::WRITE_ERROR_INDENT;
use crate::report::run_report::RunReport;
use crate::report::screen::{Color, LABEL_WIDTH, Screen};
use crate::report::store::RunFolder;
use crate::report::{computing, json_lines, render};

/// Configures the tests that the arguments ask for, and runs them until one is not valid. Returns the exit status.
pub(super) fn test(arguments: &TestArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let mut options = match options::read(arguments) {
        Ok(options) => options,
        Err(rejection) => return reject(&rejection, output),
    };
    if !options.report.json {
        for note in &options.notes {
            output.print(note)?;
        }
    }
    json_lines::clear(options.report.json_file.as_deref());

    let interrupts = SignalHandlers::new()?;
    let first_seed = options.seed.unwrap_or_else(|| u64::from(rand::random::<u32>()));
    for number in 0..options.test_count {
        options.config.seed = first_seed.wrapping_add(number);
        let is_last = number + 1 == options.test_count;
        if is_last {
            options.report.swarm_advice = options.attempt.as_ref().and_then(ChallengeAttempt::swarm_advice);
        }
        let status = test_seed(&options, &interrupts, output)?;
        if status != VALID {
            return Ok(status);
        }
    }
    Ok(VALID)
}

/// Runs the test of one seed, and repeats it for `--check-determinism`. Returns the exit status.
fn test_seed(options: &TestOptions, interrupts: &SignalHandlers, output: &mut Output<'_>) -> io::Result<u8> {
    let TestRun { status, store, .. } = run_test(options, interrupts, Audience::User, output)?;
    if options.check_determinism
        && status != INTERRUPTED
        && let Some(store) = store
    {
        return check_determinism(options, interrupts, &store, status, output);
    }
    Ok(status)
}

/// Takes one configured test through its phases: run, record, judge, diagnose and render.
fn run_test(
    options: &TestOptions,
    interrupts: &SignalHandlers,
    audience: Audience,
    output: &mut Output<'_>,
) -> io::Result<TestRun> {
    print_heading(options, output)?;
    if let Err(why) = options.config.resolved() {
        not_run::report_aborted(options, &why.to_string(), output)?;
        return Ok(TestRun { status: BROKEN, store: None, is_inexact: false });
    }

    let mut store = phases::create_store(output, options);
    let outcome = match phases::run(options, &store, interrupts) {
        Ok(outcome) => outcome,
        Err(error) => {
            let status = not_run::report_error(options, &error, &mut store, output)?;
            return Ok(TestRun { status, store: Some(store), is_inexact: false });
        }
    };

    let test = phases::record(&options.config, outcome, &mut store);
    let status = judge_and_report(&test, options, interrupts, audience, &mut store, output)?;
    Ok(TestRun { status, store: Some(store), is_inexact: !test.outcome.extended.is_exact })
}

/// Judges and diagnoses a recorded test, prints and stores its report, and returns the exit status.
fn judge_and_report(
    test: &FinishedTest<'_>,
    options: &TestOptions,
    interrupts: &SignalHandlers,
    audience: Audience,
    store: &mut RunFolder,
    output: &mut Output<'_>,
) -> io::Result<u8> {
    let mut judgement = phases::judge(test, &options.report);
    // While this guard lives, Ctrl-C leaves time to save the verdict.
    let _signal_guard = supervisor::protect_results(interrupts);
    print_verdict(test, &judgement, options, output)?;
    if let Some(path) = &options.save_plan {
        saved_plan::save(test, path, store);
    }

    let keep_draft = |draft: &RunReport<'_>, store: &RunFolder| {
        if audience == Audience::User {
            keep_for_forced_exit(draft, options, store);
        }
    };
    let report = completion::complete(test, &mut judgement, options, store, &keep_draft);
    print_report(&report, options, store, output)?;
    // Ctrl-C may have skipped experiments without changing the verdict. No further run may follow.
    if interrupts::is_raised() {
        return Ok(INTERRUPTED);
    }
    Ok(if store.lacks_requested_file() { BROKEN } else { report.status() })
}

/// Prints the start of the report, so that the user need not wait for the diagnosis. Also prints any warning about the
/// time that the nodes spent computing.
fn print_verdict(
    test: &FinishedTest<'_>,
    judgement: &Judgement,
    options: &TestOptions,
    output: &mut Output<'_>,
) -> io::Result<()> {
    if !options.report.json {
        write!(output.writer, "{}", render::header(test, judgement, &options.report, output.screen))?;
        output.writer.flush()?;
    }
    if let Some(warning) = computing::warning(test.config, &test.outcome, judgement, "omit --virtual-time") {
        warn(warning);
    }
    Ok(())
}

/// Hands a version of the report to the supervisor, which prints it if it has to end the process.
fn keep_for_forced_exit(report: &RunReport<'_>, options: &TestOptions, store: &RunFolder) {
    let mut rendered = Vec::new();
    if report.render(&options.report, store, &mut rendered, Screen::Redirected).is_ok() {
        *supervisor::unprinted_report() = rendered;
    }
}

/// Prints the complete report, which the supervisor then no longer has to print.
fn print_report(
    report: &RunReport<'_>,
    options: &TestOptions,
    store: &RunFolder,
    output: &mut Output<'_>,
) -> io::Result<()> {
    // The lock is held to the end, so that a forced exit waits for the printing.
    let mut unprinted = supervisor::unprinted_report();
    unprinted.clear();
    report.render(&options.report, store, output.writer, output.screen)?;

    // Only the text report lists the files that could not be written.
    if options.report.json {
        for error in store.write_errors() {
            terminal::print_stderr_line(Screen::Redirected.wrap(error, WRITE_ERROR_INDENT));
        }
    }
    output.writer.flush()
}

/// The reader of a run's printed report.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Audience {
    User,
    /// The run is only compared with another run.
    Nobody,
}

/// The result of one run of a test.
struct TestRun {
    /// The exit status.
    status: u8,
    /// The run's folder, if the test was started.
    store: Option<RunFolder>,
    /// Whether the run is known to have depended on real time.
    is_inexact: bool,
}

/// Prints the program under test and the seed, unless stdout is reserved for JSON.
fn print_heading(TestOptions { config, report, .. }: &TestOptions, output: &mut Output<'_>) -> io::Result<()> {
    if report.json {
        return Ok(());
    }
    let color = if config.subject == NodeSource::Builtin { Color::Yellow } else { Color::Plain };
    print_tested(&output.screen.paint(color, &config.describe_nodes()), output.writer)?;
    writeln!(output.writer, "{:<LABEL_WIDTH$}{}", "seed", config.seed)?;
    output.writer.flush()
}

/// Runs a test a second time and compares the two runs. Returns the exit status of the first run, unless the runs
/// differ or the second one does not finish.
fn check_determinism(
    options: &TestOptions,
    interrupts: &SignalHandlers,
    first: &RunFolder,
    first_status: u8,
    output: &mut Output<'_>,
) -> io::Result<u8> {
    let repeated = repeat_silently(options, interrupts, output)?;
    if repeated.status == INTERRUPTED {
        return Ok(INTERRUPTED);
    }
    let Some(second) = repeated.store else {
        // The second run could not start, so there is nothing to compare.
        return Ok(repeated.status);
    };

    let Some(difference) = determinism::compare([first.folder(), second.folder()])? else {
        print_comparison("a second run was identical, byte for byte", options, output)?;
        return Ok(first_status);
    };

    let remark = if repeated.is_inexact { ", which depended on real time," } else { "" };
    let second_folder = second.folder().display();
    let message = format!("a second run ({second_folder}){remark} differs in {difference}");
    if first_status == VALID {
        // The files of the first run say that the test passed, and must be corrected.
        export_difference(&message, options);
    }
    print_comparison(&message, options, output)?;
    Ok(NONDETERMINISTIC)
}

/// Runs a test again, without printing its report or writing the files that the user has asked for.
fn repeat_silently(options: &TestOptions, interrupts: &SignalHandlers, output: &Output<'_>) -> io::Result<TestRun> {
    let mut options = options.clone();
    options.save_plan = None;
    options.report.json_file = None;
    options.report.junit = None;
    options.report.markdown = None;
    let mut discarded = Output { writer: &mut io::sink(), screen: Screen::Redirected, store: output.store };
    run_test(&options, interrupts, Audience::Nobody, &mut discarded)
}

/// Reports a difference between two runs as a broken test in the requested `JUnit` and Markdown files.
fn export_difference(message: &str, options: &TestOptions) {
    let suite = Suite::of_broken_run(&options.config, message, &[]);
    let summary = RunSummary { config: &options.config, assessment: None, broken: Some(message), explained: &[] };
    let junit_error = junit::write(&[suite], options.report.junit.as_deref());
    let markdown_error = summary.write(options.report.markdown.as_deref());
    for error in [junit_error, markdown_error].into_iter().flatten() {
        warn(error);
    }
}

/// Prints the result of `--check-determinism`.
fn print_comparison(message: &str, options: &TestOptions, output: &mut Output<'_>) -> io::Result<()> {
    // With --json, stdout contains only results.
    let out: &mut dyn Write = if options.report.json { &mut terminal::Stderr::default() } else { output.writer };

    let mut lines = message.lines();
    let first_line = lines.next().expect("the message is not empty");
    let label = "determinism";
    let summary = format!("{label:<LABEL_WIDTH$}{first_line}");
    writeln!(out, "{}", output.screen.wrap(&summary, LABEL_WIDTH))?;
    // The remaining lines quote the two files, so they are not wrapped.
    lines.try_for_each(|line| write_line(out, line))
}

#[cfg(test)]
mod tests;
