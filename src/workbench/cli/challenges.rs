//! `gloomers challenges`: runs every challenge and prints a table of results. It can test the built-in nodes, one
//! user's programs, or the submissions of a whole class.

mod names;
mod programs;
mod run;

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use gossip_gloomers_simulator::cluster::can_trace;
use gossip_gloomers_simulator::cluster::processes::SignalHandlers;
use gossip_gloomers_simulator::network::jitter::Jitter;
use gossip_gloomers_simulator::runner::activity::Activity;
use names::UnknownChallenge;
use programs::{NAMING_HINT, Programs, ProgramsError};
use run::{ChallengeRun, ChallengeRunner, NotRun};

use super::options::{Rejection, jitter};
use super::output::{warn, wrap_message};
use super::{Output, reject};
use crate::exit_status::{BROKEN, INTERRUPTED, VALID};
use crate::report::challenges::{ALL, Challenge, ClassTable, Table, TableFormat};
use crate::report::junit::{self, Case, Suite};
use crate::report::screen::Screen;

const AFTER_HELP: &str = "With --bin-dir, programs are matched to challenges by file name. A name can be a \
    challenge (3d), a challenge number (3), a workload (broadcast), or a combination such as maelstrom-broadcast-3d. \
    Extensions are ignored, and the most specific name wins. With --manifest, each line of the file has the form \
    NAME = COMMAND LINE, and paths may be relative to the manifest.\n\n\
    Programs run in virtual time where possible. To pass a challenge, a program must get a valid verdict, \
    keep replying, retain what was written, and stay within the published limits. A challenge without a program \
    does not count as a failure. With several folders, as in --bin-dir submissions/*/, the table has one \
    row per folder.\n\n\
    Exit status: 0 if every challenge was met, 1 if a challenge was not met, 254 for invalid arguments, 255 if a \
    challenge could not be run, 130 after Ctrl-C.";

/// Run every challenge against the built-in nodes or your own programs, and fail if any is not met
#[derive(Debug, Args)]
#[expect(clippy::doc_markdown, reason = "help text is not Markdown")]
#[command(after_help = AFTER_HELP)]
pub(super) struct ChallengesArguments {
    /// Seed for all random choices
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Run processes in real time instead of virtual time (takes nine minutes)
    #[arg(long)]
    real: bool,
    /// Delay processes and timers like a real machine: none, quiet or busy [default: quiet for programs, otherwise
    /// none]
    #[arg(long, value_name = "J", value_parser = jitter, conflicts_with = "real")]
    jitter: Option<Jitter>,
    /// Run only these challenges: a comma-separated list of challenges (3d), numbers (3) or workloads (broadcast)
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<String>,
    /// Print the table as Markdown
    #[arg(long)]
    markdown: bool,
    /// Write JUnit XML with one test case per challenge
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Test the programs in these folders, matched to challenges by file name
    #[arg(long, value_name = "DIR", num_args = 1..)]
    bin_dir: Vec<PathBuf>,
    /// Test the programs listed in this file
    #[arg(long, value_name = "FILE", conflicts_with = "bin_dir")]
    manifest: Option<PathBuf>,
}

/// One user's programs, or the built-in nodes if `programs` is `None`.
struct Submission {
    name: String,
    programs: Option<Programs>,
}

/// Runs the challenges and prints the table. An unmet challenge gives the same exit status as an invalid test.
pub(super) fn challenges(arguments: &ChallengesArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let submissions = submissions(arguments).map_err(Rejection::error);
    let plan =
        submissions.and_then(|submissions| Ok((submissions, chosen(&arguments.only).map_err(Rejection::error)?)));
    let (submissions, challenges) = match plan {
        Ok(plan) => plan,
        // Errors are plain text even with --markdown; the exit status tells the caller that no table was printed.
        Err(rejection) => return reject(&rejection, output),
    };
    let has_programs = submissions.iter().any(|submission| submission.programs.is_some());
    let mut real = arguments.real;
    if let (true, false, Err(why)) = (has_programs, real, can_trace()) {
        warn(format_args!("Running in real time: {why}"));
        real = true;
    }
    let interrupts = if real || has_programs { Some(SignalHandlers::new()?) } else { None };
    let runner = ChallengeRunner { seed: arguments.seed, real, jitter: arguments.jitter, interrupts };
    let format = if arguments.markdown { TableFormat::Markdown } else { TableFormat::Text };
    let ran = if submissions.len() > 1 {
        print_class_table(&runner, &submissions, &challenges, format, output)?
    } else {
        print_challenge_table(&runner, &submissions[0], &challenges, format, output)?
    };
    let Some((suites, status)) = ran else { return Ok(INTERRUPTED) };
    if let Some(why) = junit::write(&suites, arguments.junit.as_deref()) {
        write_notes(&[why], format, output)?;
        return Ok(BROKEN);
    }
    Ok(status)
}

/// Finds the programs to test.
fn submissions(arguments: &ChallengesArguments) -> Result<Vec<Submission>, ProgramsError> {
    let submission = |programs| vec![Submission { name: "gloomers.challenges".to_owned(), programs }];
    match (&*arguments.bin_dir, &arguments.manifest) {
        ([], None) => Ok(submission(None)),
        ([], Some(file)) => Ok(submission(Some(Programs::from_manifest(file)?))),
        ([folder], _) => Ok(submission(Some(Programs::in_folder(folder)?.non_empty()?))),
        (folders, _) => {
            let names = distinct_parts(folders).into_iter();
            let submission =
                |(name, folder): (_, &PathBuf)| Ok(Submission { name, programs: Some(Programs::in_folder(folder)?) });
            names.zip(folders).map(submission).collect()
        }
    }
}

/// Strips the common parent folder from the paths.
fn distinct_parts(paths: &[PathBuf]) -> Vec<String> {
    let folder = |path: &Path| path.parent().map(Path::to_owned).unwrap_or_default();
    let mut common = folder(&paths[0]);
    while !paths.iter().all(|path| folder(path).starts_with(&common)) {
        common.pop();
    }
    let own = |path: &PathBuf| path.strip_prefix(&common).unwrap_or(path).components().collect::<PathBuf>();
    paths.iter().map(|path| own(path).display().to_string()).collect()
}

/// Returns the challenges that match any of `names`, or all challenges if `names` is empty.
fn chosen(names: &[String]) -> Result<Vec<&'static Challenge>, UnknownChallenge> {
    let unknown = names.iter().find(|name| !ALL.iter().any(|challenge| names::names(challenge).contains(name)));
    if let Some(name) = unknown {
        return Err(UnknownChallenge(name.clone()));
    }
    let is_chosen =
        |challenge: &&Challenge| names.is_empty() || names::names(challenge).iter().any(|name| names.contains(name));
    Ok(ALL.iter().filter(is_chosen).collect())
}

/// The test suites and the exit status for a finished table, or `None` after Ctrl-C.
type TableResult = Option<(Vec<Suite>, u8)>;

/// Prints a table with one row per challenge.
fn print_challenge_table(
    runner: &ChallengeRunner,
    submission: &Submission,
    challenges: &[&'static Challenge],
    format: TableFormat,
    output: &mut Output<'_>,
) -> io::Result<TableResult> {
    let table = Table(format);
    write!(output.writer, "{}", table.header())?;
    let (mut met, mut missing, mut status, mut cases, mut failures) = (0, 0, VALID, Vec::new(), Vec::new());
    for challenge in challenges {
        let activity = Activity::begin(format!("running challenge {}", challenge.name));
        let attempt = runner.run(challenge, submission.programs.as_ref(), output)?;
        drop(activity);
        let ChallengeRun { challenge, command, result, .. } = &attempt;
        write!(output.writer, "{}", table.row(challenge, command, result.as_ref().map_err(NotRun::grade)))?;
        output.writer.flush()?;
        match result {
            Err(NotRun::Interrupted) => return Ok(None),
            Err(NotRun::Failed(why)) => failures.push(format!("{} did not finish: {why}", challenge.name)),
            Err(NotRun::NoProgram) => missing += 1,
            Ok(result) if challenge.is_met(result) => met += 1,
            Ok(result) if format == TableFormat::Text => {
                failures.push(format!("{} {}", challenge.name, result.against(challenge)));
                failures.push(format!("  {}", attempt.replay));
            }
            // The Markdown table already contains the command that reproduces the failure.
            Ok(_) => {}
        }
        status = status.max(attempt.status());
        cases.push(attempt.into_case());
    }
    write_notes(&failures, format, output)?;
    if format == TableFormat::Text {
        let without = if missing > 0 { format!(", {missing} without a program") } else { String::new() };
        writeln!(output.writer, "\n{met} of {} met{without}", challenges.len())?;
    }
    write_unused(submission, format, output)?;
    Ok(Some((vec![suite(&submission.name, runner.seed, cases)], status)))
}

/// Prints a table with one row per submission and one column per challenge.
fn print_class_table(
    runner: &ChallengeRunner,
    submissions: &[Submission],
    challenges: &[&'static Challenge],
    format: TableFormat,
    output: &mut Output<'_>,
) -> io::Result<TableResult> {
    let table = ClassTable::new(format, submissions.iter().map(|submission| &*submission.name), challenges);
    write!(output.writer, "{}", table.header())?;
    let (mut status, mut suites, mut failures) = (VALID, Vec::new(), Vec::new());
    for submission in submissions {
        write!(output.writer, "{}", table.name(&submission.name))?;
        let (mut met, mut cases) = (0, Vec::new());
        for challenge in challenges {
            output.writer.flush()?;
            let mut activity = Activity::begin(format!("running challenge {} of {}", challenge.name, submission.name));
            if output.screen != Screen::Redirected {
                // A line of progress would break the unfinished row, whose cells already show the progress.
                activity = activity.shown_by(|_| {});
            }
            let attempt = runner.run(challenge, submission.programs.as_ref(), output)?;
            drop(activity);
            let ChallengeRun { challenge, result, .. } = &attempt;
            if let Err(NotRun::Interrupted) = result {
                writeln!(output.writer)?;
                return Ok(None);
            }
            if let Err(NotRun::Failed(why)) = result {
                failures.push(format!("{}: {} did not finish: {why}", submission.name, challenge.name));
            }
            write!(output.writer, "{}", table.cell(challenge, result.as_ref().map_err(NotRun::grade)))?;
            met += usize::from(result.as_ref().is_ok_and(|result| challenge.is_met(result)));
            status = status.max(attempt.status());
            cases.push(attempt.into_case());
        }
        write!(output.writer, "{}", table.end(met))?;
        suites.push(suite(&submission.name, runner.seed, cases));
    }
    write_notes(&failures, format, output)?;
    for submission in submissions {
        write_unused(submission, format, output)?;
    }
    Ok(Some((suites, status)))
}

/// Lists the files that matched no challenge, and explains how to name them.
fn write_unused(submission: &Submission, format: TableFormat, output: &mut Output<'_>) -> io::Result<()> {
    let unused = submission.programs.as_ref().and_then(Programs::unused);
    unused.map_or(Ok(()), |unused| write_notes(&[unused, NAMING_HINT.to_owned()], format, output))
}

/// Writes a paragraph below the table, unless `lines` is empty. Indented lines are commands and are not wrapped.
fn write_notes(lines: &[String], format: TableFormat, output: &mut Output<'_>) -> io::Result<()> {
    if !lines.is_empty() {
        writeln!(output.writer)?;
    }
    lines.iter().try_for_each(|line| {
        let note = format.note(line);
        if format == TableFormat::Text {
            writeln!(output.writer, "{}", wrap_message(output.screen, &note))
        } else {
            writeln!(output.writer, "{note}")
        }
    })
}

fn suite(name: &str, seed: u64, cases: Vec<Case>) -> Suite {
    Suite { name: name.to_owned(), seed, seconds: None, cases, output: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn submissions_are_named_after_the_distinct_parts_of_their_paths() {
        let names = |paths: [&str; 2]| distinct_parts(&paths.map(PathBuf::from));
        assert_eq!(names(["submissions/ada/", "submissions/ben/"]), ["ada", "ben"]);
        assert_eq!(names(["/class/ada/bin", "/class/ben/bin"]), ["ada/bin", "ben/bin"]);
        assert_eq!(names(["ada", "/class/ben"]), ["ada", "/class/ben"]);
        assert_eq!(names(["mine", "mine/old"]), ["mine", "mine/old"]);
    }

    #[test]
    fn challenges_are_chosen_by_name_number_or_workload() {
        let chosen = |names: &str| {
            let names: Vec<_> = names.split(',').map(str::to_owned).collect();
            chosen(&names).map(|challenges| challenges.iter().map(|challenge| challenge.name).collect::<Vec<_>>())
        };
        assert_eq!(chosen("3c,1"), Ok(vec!["1", "3c"]));
        assert_eq!(chosen("3"), Ok(vec!["3a", "3b", "3c", "3d", "3e"]));
        assert_eq!(chosen("g-counter,unique-ids"), Ok(vec!["2", "4"]));
        assert!(chosen("brodcast").is_err_and(|error| error.to_string().ends_with("did you mean \"broadcast\"?")));
    }
}
