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
use gossip_gloomers_simulator::config::options::{self, Command, Group};
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::runner::activity::Activity;
use names::UnknownChallenge;
use programs::{NAMING_HINT, Programs, ProgramsError};
use run::{ChallengeRun, ChallengeRunner, NotRun};

use super::options::{
    CheckTimeout, CommonArguments, ConfigFile, OUTPUT, OptionReader, Rejection, ReportFiles, TableArguments, change,
    is_real_time,
};
use super::output::{warn, wrap_message};
use super::{Output, reject};
use crate::exit_status::{BROKEN, INTERRUPTED, VALID};
use crate::report::challenges::{ALL, Challenge, ClassTable, Table, TableFormat};
use crate::report::junit::{self, Suite};
use crate::report::screen::Screen;
use crate::report::{json_lines, markdown};

const AFTER_HELP: &str = "With --bin-dir, programs are matched to challenges by file name. A name can be a \
    challenge (3d), a challenge number (3), a workload (broadcast), or a combination such as maelstrom-broadcast-3d. \
    Extensions are ignored, and the most specific name wins. With --manifest, each line of the file has the form \
    NAME = [--topology T] COMMAND LINE, and paths may be relative to the manifest.\n\n\
    Programs run in virtual time where possible; with --real, all challenges take nine minutes. To pass a challenge, \
    a program must get a valid verdict, keep replying, retain what was written, and stay within the published \
    limits. A program with several threads must also pass a second test, in which its threads are preempted. A \
    challenge without a program does not count as a failure. With several folders, as in --bin-dir submissions/*/, \
    the table has one row per folder.\n\n\
    Exit status: 0 if every challenge was met, 1 if a challenge was not met, 254 for invalid arguments, 255 if a \
    challenge could not be run, 130 after Ctrl-C.";

/// Run the challenges on the built-in nodes or your programs
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_HELP)]
#[command(mut_args = change("markdown_file", |argument| argument.visible_alias(None)))]
pub(super) struct ChallengesArguments {
    /// Run only these challenges, such as 3d,4
    ///
    /// Run only these challenges: a comma-separated list of challenges (3d), numbers (3) or workloads (broadcast)
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', help_heading = Group::Subject.heading())]
    only: Vec<String>,
    /// Test the programs in these folders
    ///
    /// Test the programs in these folders, matched to challenges by file name
    #[arg(long, value_name = "DIR", num_args = 1.., help_heading = Group::Subject.heading())]
    bin_dir: Vec<PathBuf>,
    /// Test the programs listed in this file
    ///
    /// Test the programs listed in this file, one challenge on each line
    #[arg(long, value_name = "FILE", conflicts_with = "bin_dir", help_heading = Group::Subject.heading())]
    manifest: Option<PathBuf>,
    #[command(flatten)]
    pub(super) config: ConfigFile,
    #[command(flatten)]
    table: TableArguments<{ Command::Challenges as u8 }>,
    #[command(flatten)]
    check_timeout: CheckTimeout,
    #[command(flatten)]
    pub(super) common: CommonArguments,
    /// Print the table as Markdown
    #[arg(long, help_heading = OUTPUT)]
    markdown: bool,
    /// Print one line of JSON for each challenge instead of the table
    #[arg(long, conflicts_with = "markdown", help_heading = OUTPUT)]
    json: bool,
    #[command(flatten)]
    files: ReportFiles,
}

/// One user's programs, or the built-in nodes if `programs` is `None`.
struct Submission {
    name: String,
    programs: Option<Programs>,
}

/// The challenges to run, and the programs to run each of them against.
struct Plan {
    submissions: Vec<Submission>,
    challenges: Vec<&'static Challenge>,
}

/// Returns the result of a challenge for a submission. A table asks for each result once, row by row.
type Results<'a> = dyn FnMut(&Challenge, &Submission, &Output<'_>) -> io::Result<ChallengeRun> + 'a;

/// Runs the challenges and prints the table. An unmet challenge gives the same exit status as an invalid test.
pub(super) fn challenges(arguments: &ChallengesArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let (plan, mut runner) = match read(arguments) {
        Ok(read) => read,
        // Errors are plain text even with --markdown; the exit status tells the caller that no table was printed.
        Err(rejection) => return reject(&rejection, output),
    };
    runner.interrupts = (runner.real || plan.has_programs()).then(SignalHandlers::new).transpose()?;
    json_lines::clear(arguments.files.json.json_file.as_deref());
    let (mut runs, is_class) = (Vec::new(), plan.submissions.len() > 1);
    let mut run = |challenge: &Challenge, submission: &Submission, output: &Output<'_>| {
        let of = if is_class { format!(" of {}", submission.name) } else { String::new() };
        let activity = Activity::begin(format!("running challenge {}{of}", challenge.name));
        // A line of progress would break the unfinished row, whose cells already show the progress.
        let _activity =
            if is_class && output.screen != Screen::Redirected { activity.shown_by(|_| {}) } else { activity };
        runner.run(challenge, submission.programs.as_ref(), output).inspect(|run| runs.push(run.clone()))
    };
    let format = if arguments.markdown { TableFormat::Markdown } else { TableFormat::Text };
    let mut unseen = Output { writer: &mut io::sink(), screen: Screen::Redirected, store: output.store };
    if arguments.json {
        plan.print_table(&mut run, format, &mut unseen)?;
    } else {
        plan.print_table(&mut run, format, output)?;
    }
    if runs.iter().any(|run| run.status() == INTERRUPTED) {
        return Ok(INTERRUPTED);
    }
    let errors = plan.export(&runs, runner.seed, arguments, output)?;
    if arguments.json {
        errors.iter().for_each(warn);
    } else {
        write_notes(&errors, format, output)?;
    }
    Ok(if errors.is_empty() { runs.iter().map(ChallengeRun::status).fold(VALID, u8::max) } else { BROKEN })
}

/// Validates the arguments. The runner has no signal handlers yet.
fn read(arguments: &ChallengesArguments) -> Result<(Plan, ChallengeRunner), Rejection> {
    let mut reader = OptionReader::of(&arguments.config);
    let given = reader.table(&arguments.table, TestConfig { seed: 1, virtual_time: true, ..TestConfig::default() });
    reader.ranges(&given);
    let check_timeout = reader.check_timeout(&arguments.check_timeout);
    let mut real = !given.test.virtual_time;
    let mut words = Vec::new();
    for option in options::all().filter(|option| !matches!(option.name, "seed" | "real" | "virtual-time")) {
        let Some(text) = given.text(option.name) else { continue };
        // Preemption slows a node down, so it applies only to a second test, in which no limits count.
        words.extend(option.words(text.to_owned()).into_iter().filter(|_| option.name != "processors"));
        reader.errors.extend(real.then(|| format!("--{} cannot be used with --real", option.name)));
    }
    reader.check()?;
    let submissions = submissions(arguments).map_err(Rejection::error)?;
    let plan = Plan { submissions, challenges: chosen(&arguments.only).map_err(Rejection::error)? };
    if !plan.has_programs() {
        given.notes(&given.test).iter().for_each(warn);
    }
    real = is_real_time(&given, plan.has_programs());
    if !real && plan.has_programs() {
        can_trace().map_err(Rejection::error)?;
    }
    let (seed, store) = (given.test.seed, arguments.common.store());
    let processors = given.has("processors").then_some(given.test.processors);
    Ok((plan, ChallengeRunner { seed, real, processors, options: words, check_timeout, store, interrupts: None }))
}

impl Plan {
    fn has_programs(&self) -> bool {
        self.submissions.iter().any(|submission| submission.programs.is_some())
    }

    /// Prints the table. It ends early at a challenge that was interrupted.
    fn print_table(&self, results: &mut Results<'_>, format: TableFormat, output: &mut Output<'_>) -> io::Result<()> {
        match &*self.submissions {
            [submission] => print_challenge_table(results, submission, &self.challenges, format, output),
            submissions => print_class_table(results, submissions, &self.challenges, format, output),
        }
    }

    /// Renders the finished `runs` in the other formats that the arguments ask for. Returns an error message for each
    /// file that cannot be written.
    fn export(
        &self,
        runs: &[ChallengeRun],
        seed: u64,
        arguments: &ChallengesArguments,
        output: &mut Output<'_>,
    ) -> io::Result<Vec<String>> {
        let (files, mut suites, mut lines) = (&arguments.files, Vec::new(), Vec::new());
        for (Submission { name, .. }, runs) in self.submissions.iter().zip(runs.chunks(self.challenges.len())) {
            let cases = runs.iter().cloned().map(ChallengeRun::into_case).collect();
            let warnings = runs.iter().flat_map(ChallengeRun::warning_lines).collect();
            suites.push(Suite { name: name.clone(), seed: Some(seed), seconds: None, cases, output: warnings });
            lines.extend(runs.iter().map(|run| run.to_json((self.submissions.len() > 1).then_some(name))));
        }
        if arguments.json {
            writeln!(output.writer, "{}", lines.join("\n"))?;
        }
        let (mut table, mut runs) = (Vec::new(), runs.iter().cloned());
        let mut buffer = Output { writer: &mut table, screen: Screen::Redirected, store: output.store };
        let mut stored = |_: &Challenge, _: &Submission, _: &Output<'_>| Ok(runs.next().expect("every challenge ran"));
        self.print_table(&mut stored, TableFormat::Markdown, &mut buffer)?;
        let section = || format!("### gloomers challenges\n\n{}\n", String::from_utf8_lossy(&table));
        let errors = [
            json_lines::append(files.json.json_file.as_deref(), || lines.join("\n")),
            markdown::write(files.markdown_file.as_deref(), section),
            junit::write(&suites, files.junit.as_deref()),
        ];
        Ok(errors.into_iter().flatten().collect())
    }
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

/// Prints a table with one row per challenge.
fn print_challenge_table(
    results: &mut Results<'_>,
    submission: &Submission,
    challenges: &[&'static Challenge],
    format: TableFormat,
    output: &mut Output<'_>,
) -> io::Result<()> {
    let table = Table(format);
    write!(output.writer, "{}", table.header())?;
    let (mut met, mut missing, mut notes) = (0, 0, Vec::new());
    for challenge in challenges {
        let attempt = results(challenge, submission, output)?;
        let ChallengeRun { challenge, command, result, .. } = &attempt;
        write!(output.writer, "{}", table.row(challenge, command, result.as_ref().map_err(NotRun::grade)))?;
        output.writer.flush()?;
        match result {
            Err(NotRun::Interrupted) => return write_notes(&notes, format, output),
            Err(NotRun::Failed(why)) => notes.push(format!("{} did not finish: {why}", challenge.name)),
            Err(NotRun::NoProgram) => missing += 1,
            Ok(result) if challenge.is_met(result) => met += 1,
            Ok(result) if format == TableFormat::Text => {
                notes.push(format!("{} {}", challenge.name, result.against(challenge)));
                notes.push(format!("  {}", attempt.replay));
            }
            // The Markdown table already contains the command that reproduces the failure.
            Ok(_) => {}
        }
        notes.extend(attempt.warning_lines());
    }
    write_notes(&notes, format, output)?;
    if format == TableFormat::Text {
        let without = if missing > 0 { format!(", {missing} without a program") } else { String::new() };
        writeln!(output.writer, "\n{met} of {} met{without}", challenges.len())?;
    }
    write_unused(submission, format, output)
}

/// Prints a table with one row per submission and one column per challenge.
fn print_class_table(
    results: &mut Results<'_>,
    submissions: &[Submission],
    challenges: &[&'static Challenge],
    format: TableFormat,
    output: &mut Output<'_>,
) -> io::Result<()> {
    let table = ClassTable::new(format, submissions.iter().map(|submission| &*submission.name), challenges);
    write!(output.writer, "{}", table.header())?;
    let mut notes = Vec::new();
    for submission in submissions {
        write!(output.writer, "{}", table.name(&submission.name))?;
        let mut met = 0;
        for challenge in challenges {
            output.writer.flush()?;
            let attempt = results(challenge, submission, output)?;
            let ChallengeRun { challenge, result, .. } = &attempt;
            if let Err(NotRun::Interrupted) = result {
                writeln!(output.writer)?;
                return Ok(());
            }
            if let Err(NotRun::Failed(why)) = result {
                notes.push(format!("{}: {} did not finish: {why}", submission.name, challenge.name));
            }
            notes.extend(attempt.warning_lines().map(|line| format!("{}: {line}", submission.name)));
            write!(output.writer, "{}", table.cell(challenge, result.as_ref().map_err(NotRun::grade)))?;
            met += usize::from(result.as_ref().is_ok_and(|result| challenge.is_met(result)));
        }
        write!(output.writer, "{}", table.end(met))?;
    }
    write_notes(&notes, format, output)?;
    for submission in submissions {
        write_unused(submission, format, output)?;
    }
    Ok(())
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
