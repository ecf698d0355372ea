//! `gloomers challenges`: runs every challenge and prints a table of results. It can test the built-in nodes, one
//! user's programs, or the submissions of a whole class.

mod export;
mod names;
mod plan;
mod programs;
mod run;
mod table;

use std::io;
use std::path::PathBuf;

use clap::Args;
use export::{Exporter, to_json_lines};
use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::words::list;
use gossip_gloomers_simulator::cluster::can_trace;
use gossip_gloomers_simulator::cluster::processes::{SignalHandlers, interrupts};
use gossip_gloomers_simulator::config::options::{self, Command, Group, Overrides};
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::runner::activity::Activity;
use plan::{Plan, Submission};
use run::{ChallengeRun, ChallengeRunner};
use table::ResultsTable;

use super::notes::{self, warn};
use super::options::ChallengeAttempt;
use super::options::{
    CheckTimeout, CommonArguments, ConfigFile, OUTPUT, OptionReader, Rejection, ReportFiles, TableArguments,
    resolve_real_time,
};
use super::{Output, reject, supervisor};
use crate::exit_status::{BROKEN, INTERRUPTED, VALID};
use crate::report::challenges::{Challenge, TableFormat};
use crate::report::render::Destinations;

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
    challenge could not be run, 130 after Ctrl-C (the files then have the finished runs, and the others as skipped).";

/// Run the challenges on the built-in nodes or your programs
#[derive(Debug, Args)]
#[command(after_long_help = AFTER_HELP)]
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

impl ChallengesArguments {
    const fn table_format(&self) -> TableFormat {
        if self.markdown { TableFormat::Markdown } else { TableFormat::Text }
    }
}

/// Runs the challenges and prints the table. An unmet challenge gives the same exit status as an invalid test.
pub(super) fn challenges(arguments: &ChallengesArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let (plan, mut runner) = match prepare(arguments) {
        Ok(prepared) => prepared,
        // Errors are plain text even with --markdown; the exit status tells the caller that no table was printed.
        Err(rejection) => return reject(&rejection, output),
    };
    let starts_processes = runner.real || plan.has_programs();
    if starts_processes {
        runner.interrupts = Some(SignalHandlers::new()?);
    }

    let table = ResultsTable::new(&plan, arguments.table_format(), output.screen);
    let mut exporter = Exporter::new(&plan, &arguments.files, runner.seed);
    let runs = run_all(&plan, &runner, &table, &mut exporter, arguments, output)?;

    let mut write_errors = exporter.write(&runs, Destinations::Files);
    let is_interrupted = runs.iter().any(ChallengeRun::is_skipped);
    if arguments.json {
        // The lock keeps a forced exit from printing the results too.
        let mut unprinted = supervisor::unprinted_report();
        writeln!(output.writer, "{}", to_json_lines(&plan, &runs))?;
        unprinted.clear();
    } else {
        write!(output.writer, "{}", table.footer(&runs))?;
    }
    print_held_notes(&plan, &runs);
    let prints_text = !arguments.json && !arguments.markdown;
    if prints_text
        && !is_interrupted
        && !plan.is_class()
        && let Some(advice) = swarm_advice(&plan, &runs, &runner)
    {
        writeln!(output.writer, "{advice}")?;
    }

    write_errors.extend(exporter.write(&runs, Destinations::Streams));
    if arguments.json {
        write_errors.iter().for_each(warn);
    } else {
        write!(output.writer, "{}", table.paragraph(&write_errors))?;
    }

    if is_interrupted {
        return Ok(INTERRUPTED);
    }
    let worst_status = runs.iter().map(ChallengeRun::status).max().unwrap_or(VALID);
    Ok(if write_errors.is_empty() { worst_status } else { BROKEN })
}

/// Runs the challenges until a signal arrives, and returns a run for each attempt of the plan. Saves each result at
/// once, and then prints its row of the table if that is complete, unless stdout is reserved for JSON.
fn run_all(
    plan: &Plan,
    runner: &ChallengeRunner,
    table: &ResultsTable<'_>,
    exporter: &mut Exporter<'_>,
    arguments: &ChallengesArguments,
    output: &mut Output<'_>,
) -> io::Result<Vec<ChallengeRun>> {
    let mut runs: Vec<_> = plan
        .attempts()
        .map(|(submission, challenge)| runner.skipped(challenge, submission.programs.as_ref()))
        .collect();
    let mut save = |runs: &[ChallengeRun]| {
        // A file that cannot be written is reported once, at the end.
        exporter.write(runs, Destinations::Files);
        if arguments.json {
            *supervisor::unprinted_report() = (to_json_lines(plan, runs) + "\n").into_bytes();
        }
    };

    save(&runs);
    if !arguments.json {
        write!(output.writer, "{}", table.header())?;
    }

    for (index, (submission, challenge)) in plan.attempts().enumerate() {
        if !runs[index].lacks_program() && !interrupts::is_raised() {
            // A note names the submission of its run, so it must not depend on the runs before.
            supervisor::renew_notes();
            let _activity = begin_activity(plan, challenge, submission);
            let run = runner.run(challenge, submission.programs.as_ref(), output)?;
            // A signal may have reached the nodes or cut the checks short, so it must not decide a grade.
            if !interrupts::is_raised() {
                runs[index] = run;
                save(&runs);
            }
        }
        if !arguments.json
            && let Some(row) = table.row_ending_at(&runs, index)
        {
            write!(output.writer, "{row}")?;
        }
    }
    Ok(runs)
}

/// Announces that a challenge is running, until the result is dropped. If the terminal can erase that line, it then
/// disappears.
fn begin_activity(plan: &Plan, challenge: &Challenge, submission: &Submission) -> Activity {
    let name = format!("running challenge {}{}", challenge.name, plan.owner_clause(submission));
    let Some(status_line) = notes::create_bar(None, "{wide_msg}") else { return Activity::begin(name) };
    Activity::shown_by(name, move |line| status_line.set_message(one_line(line).into_owned()))
}

/// A note, the challenges that have it, and the submissions that have it in exactly those challenges.
struct SharedNote<'a> {
    note: &'a str,
    challenges: Vec<&'a str>,
    owners: Vec<&'a str>,
}

/// Prints the notes that the runs have held back. A note that several submissions have in the same challenges appears
/// once.
fn print_held_notes(plan: &Plan, runs: &[ChallengeRun]) {
    let mut entries: Vec<SharedNote<'_>> = Vec::new();
    for (submission, row) in plan.by_submission(runs) {
        let mut seen = Vec::new();
        for note in row.iter().flat_map(|run| &run.held_notes) {
            if seen.contains(&note) {
                continue;
            }
            seen.push(note);

            let with_note = row.iter().filter(|run| run.held_notes.contains(note));
            let challenges: Vec<_> = with_note.map(|run| run.challenge.name).collect();
            match entries.iter_mut().find(|entry| entry.note == note && entry.challenges == challenges) {
                Some(entry) => entry.owners.push(&submission.name),
                None => entries.push(SharedNote { note, challenges, owners: vec![&submission.name] }),
            }
        }
    }

    for SharedNote { note, challenges, owners } in entries {
        let noun = if challenges.len() == 1 { "Challenge" } else { "Challenges" };
        let owners = if plan.is_class() { format!(" of {}", list(owners)) } else { String::new() };
        warn(format_args!("{noun} {}{owners}: {note}", list(challenges)));
    }
}

/// Suggests a swarm for the last of the `runs` in which a user's program has met its challenge.
fn swarm_advice(plan: &Plan, runs: &[ChallengeRun], runner: &ChallengeRunner) -> Option<String> {
    let mut last_met = None;
    for ((submission, challenge), run) in plan.attempts().zip(runs) {
        if let Some(program) = submission.programs.as_ref().and_then(|it| it.for_challenge(challenge))
            && run.is_met()
        {
            last_met = Some((challenge, program));
        }
    }

    let (challenge, program) = last_met?;
    let node_arguments = program.arguments.clone();
    ChallengeAttempt { challenge, options: program.options(), node_arguments, is_virtual: !runner.real }.swarm_advice()
}

/// Validates the arguments, and prints any notes on them to stderr. The runner has no signal handlers yet.
fn prepare(arguments: &ChallengesArguments) -> Result<(Plan, ChallengeRunner), Rejection> {
    let mut reader = OptionReader::for_file(&arguments.config);
    let defaults = TestConfig { seed: 1, virtual_time: true, ..TestConfig::default() };
    let given = reader.table(&arguments.table, defaults);
    reader.ranges(&given);
    let check_timeout = reader.check_timeout(&arguments.check_timeout);
    reader.add_errors(real_time_conflicts(&given));
    reader.check()?;

    let plan = Plan::new(&arguments.bin_dir, arguments.manifest.as_deref(), &arguments.only)?;
    arguments.files.refuse_inputs("a program to test", |file| plan.runs_file(file))?;
    // `given.test` names no program, so its notes hold only for the built-in nodes.
    if !plan.has_programs() {
        given.notes(&given.test).iter().for_each(warn);
    }
    let real = resolve_real_time(&given, plan.has_programs());
    if !real && plan.has_programs() {
        can_trace().map_err(Rejection::error)?;
    }

    let runner = ChallengeRunner {
        seed: given.test.seed,
        real,
        processors: if given.has("processors") { Some(given.test.processors) } else { None },
        options: forwarded_options(&given),
        check_timeout,
        store: arguments.common.store(),
        interrupts: None,
    };
    Ok((plan, runner))
}

/// Returns an error for each option that needs virtual time, if the user has asked for real time.
fn real_time_conflicts(given: &Overrides) -> Vec<String> {
    if given.test.virtual_time {
        return Vec::new();
    }
    virtual_time_options(given).map(|(option, _)| format!("--{} cannot be used with --real", option.name)).collect()
}

/// Returns the `given` options that need virtual time, with their values. Only the seed and the clock do not need it.
fn virtual_time_options(given: &Overrides) -> impl Iterator<Item = (&'static options::TestOption, &str)> {
    options::all()
        .filter(|option| !matches!(option.name, "seed" | "real" | "virtual-time"))
        .filter_map(|option| Some((option, given.text(option.name)?)))
}

/// Returns the arguments that pass the `given` options on to every test. The runner itself sets the seed and the clock.
fn forwarded_options(given: &Overrides) -> Vec<String> {
    // Preemption slows a node down, so `--processors` applies only to a second test, in which no limits count.
    let forwarded = virtual_time_options(given).filter(|(option, _)| option.name != "processors");
    forwarded.flat_map(|(option, value)| option.words(value.to_owned())).collect()
}
