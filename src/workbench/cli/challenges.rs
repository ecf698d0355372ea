//! `gloomers challenges`: runs every challenge and prints a table, for the nodes of this crate, a program or a class.

mod names;
mod programs;
mod run;

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;

use super::options::{Rejection, jitter};
use super::{Output, reject};
use crate::cluster::can_trace;
use crate::cluster::processes::Interrupts;
use crate::network::jitter::Jitter;
use crate::report::challenges::{ALL, Challenge, ClassTable, Table, TableFormat};
use crate::report::finish::{BROKEN, INTERRUPTED, VALID};
use crate::report::junit::{self, Case, Suite};
use crate::terminal;
use programs::{NAMES, Programs};
use run::{Attempt, NotRun, Runner};

const AFTER: &str = "A program of a folder is found by its name: a challenge (3d), all of a number (3) or a workload \
    (broadcast), or several of them with words of the project, as maelstrom-broadcast-3d. Extensions do not matter, \
    and the most specific name counts. In the file, each line is NAME = COMMAND LINE, and a file named in it may lie \
    beside it.\n\n\
    Such programs run in virtual time where that is possible. They must be valid, keep answering, keep what is \
    written, and be within the published limits. A challenge without a program is no failure. Of several folders, \
    --bin-dir submissions/*/, the table has a row for each.\n\n\
    Exit status: 0 if every challenge is met, 1 if one is not, 254 for bad arguments, 255 if one could not be run, \
    130 for Ctrl-C.";

/// Runs every challenge on the built-in nodes, or on programs; fails if any is not met
#[derive(Debug, Args)]
#[expect(clippy::doc_markdown, reason = "a help text is no Markdown")]
#[command(after_help = AFTER)]
pub(super) struct ChallengesArguments {
    /// Seed of every random choice
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Run processes in real time instead of virtual time: nine minutes
    #[arg(long)]
    real: bool,
    /// Delays of a real machine in virtual time: none, quiet or busy [default: quiet for programs, else none]
    #[arg(long, value_name = "J", value_parser = jitter, conflicts_with = "real")]
    jitter: Option<Jitter>,
    /// Run only these: a challenge (3d), all of a number (3) or of a workload (broadcast), separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<String>,
    /// Print the table as Markdown
    #[arg(long)]
    markdown: bool,
    /// Write a test case for each challenge to a file, as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Run programs of this folder, or of each of these folders, by their names
    #[arg(long, value_name = "DIR", num_args = 1..)]
    bin_dir: Vec<PathBuf>,
    /// Run the programs that this file lists
    #[arg(long, value_name = "FILE", conflicts_with = "bin_dir")]
    manifest: Option<PathBuf>,
}

/// The programs of one person, or the built-in nodes.
struct Entry {
    name: String,
    programs: Option<Programs>,
}

/// Runs the challenges and prints their table. If any is not met, the exit status is that of an invalid test.
pub(super) fn challenges(arguments: &ChallengesArguments, output: &mut Output<'_>) -> io::Result<u8> {
    let plan = entries(arguments).and_then(|entries| Ok((entries, chosen(&arguments.only)?)));
    let (entries, challenges) = match plan {
        Ok(plan) => plan,
        // The errors are plain text also with --markdown: the exit status says that there is no table.
        Err(why) => return reject(&Rejection::Errors(vec![why]), output),
    };
    let has_programs = entries.iter().any(|entry| entry.programs.is_some());
    let mut real = arguments.real;
    if let (true, false, Err(why)) = (has_programs, real, can_trace()) {
        terminal::note(format_args!("In real time: {why}"));
        real = true;
    }
    let interrupts = if real || has_programs { Some(Interrupts::new()?) } else { None };
    let runner = Runner { seed: arguments.seed, real, jitter: arguments.jitter, interrupts };
    let format = if arguments.markdown { TableFormat::Markdown } else { TableFormat::Text };
    let ran = if entries.len() > 1 {
        one_row_each(&runner, &entries, &challenges, format, output)?
    } else {
        one_row_a_challenge(&runner, &entries[0], &challenges, format, output)?
    };
    let Some((suites, status)) = ran else { return Ok(INTERRUPTED) };
    if let Some(why) = junit::write(&suites, arguments.junit.as_deref()) {
        write_notes(&[why], format, output)?;
        return Ok(BROKEN);
    }
    Ok(status)
}

/// Whose programs are to be run.
fn entries(arguments: &ChallengesArguments) -> Result<Vec<Entry>, String> {
    let entry = |programs| vec![Entry { name: "gloomers.challenges".to_owned(), programs }];
    match (&*arguments.bin_dir, &arguments.manifest) {
        ([], None) => Ok(entry(None)),
        ([], Some(file)) => Ok(entry(Some(Programs::listed(file)?))),
        ([folder], _) => Ok(entry(Some(Programs::in_folder(folder)?.some(folder)?))),
        (folders, _) => {
            let names = distinct_parts(folders).into_iter();
            let entry =
                |(name, folder): (_, &PathBuf)| Ok(Entry { name, programs: Some(Programs::in_folder(folder)?) });
            names.zip(folders).map(entry).collect()
        }
    }
}

/// The paths without the folders that all of them are in.
fn distinct_parts(paths: &[PathBuf]) -> Vec<String> {
    let folder = |path: &Path| path.parent().map(Path::to_owned).unwrap_or_default();
    let mut common = folder(&paths[0]);
    while !paths.iter().all(|path| folder(path).starts_with(&common)) {
        common.pop();
    }
    let own = |path: &PathBuf| path.strip_prefix(&common).unwrap_or(path).components().collect::<PathBuf>();
    paths.iter().map(|path| own(path).display().to_string()).collect()
}

/// The challenges of these names, or all.
fn chosen(names: &[String]) -> Result<Vec<&'static Challenge>, String> {
    let unknown = names.iter().find(|name| !ALL.iter().any(|challenge| names::names(challenge).contains(name)));
    if let Some(name) = unknown {
        return Err(names::not_a_challenge(name));
    }
    let is_chosen =
        |challenge: &&Challenge| names.is_empty() || names::names(challenge).iter().any(|name| names.contains(name));
    Ok(ALL.iter().filter(is_chosen).collect())
}

/// What a table of challenges leaves: the test cases, and the exit status; `None` after Ctrl-C.
type Ran = Option<(Vec<Suite>, u8)>;

/// Prints a row for each challenge.
fn one_row_a_challenge(
    runner: &Runner,
    entry: &Entry,
    challenges: &[&'static Challenge],
    format: TableFormat,
    output: &mut Output<'_>,
) -> io::Result<Ran> {
    let table = Table(format);
    write!(output.page, "{}", table.head())?;
    let (mut met, mut missing, mut status, mut cases, mut failures) = (0, 0, VALID, Vec::new(), Vec::new());
    for challenge in challenges {
        let attempt = runner.run(challenge, entry.programs.as_ref(), output)?;
        let Attempt { challenge, command, result, .. } = &attempt;
        write!(output.page, "{}", table.row(challenge, command, result.as_ref().map_err(NotRun::grade)))?;
        output.page.flush()?;
        match result {
            Err(NotRun::Interrupted) => return Ok(None),
            Err(NotRun::Failed(why)) => failures.push(format!("{} was not run to its end: {why}", challenge.name)),
            Err(NotRun::NoProgram) => missing += 1,
            Ok(result) if challenge.is_met(result) => met += 1,
            Ok(result) if format == TableFormat::Text => {
                failures.push(format!("{} {}", challenge.name, result.against(challenge)));
                failures.push(format!("  {}", attempt.replay));
            }
            // The table has the command.
            Ok(_) => {}
        }
        status = status.max(attempt.status());
        cases.push(attempt.into_case());
    }
    write_notes(&failures, format, output)?;
    if format == TableFormat::Text {
        let without = if missing > 0 { format!(", {missing} without a program") } else { String::new() };
        writeln!(output.page, "\n{met} of {} met{without}", challenges.len())?;
    }
    write_unused(entry, format, output)?;
    Ok(Some((vec![suite(&entry.name, runner.seed, cases)], status)))
}

/// Prints a row for each of several people, with a column for each challenge.
fn one_row_each(
    runner: &Runner,
    entries: &[Entry],
    challenges: &[&'static Challenge],
    format: TableFormat,
    output: &mut Output<'_>,
) -> io::Result<Ran> {
    let table = ClassTable::new(format, entries.iter().map(|entry| &*entry.name), challenges);
    write!(output.page, "{}", table.head())?;
    let (mut status, mut suites, mut failures) = (VALID, Vec::new(), Vec::new());
    for entry in entries {
        write!(output.page, "{}", table.name(&entry.name))?;
        let (mut met, mut cases) = (0, Vec::new());
        for challenge in challenges {
            output.page.flush()?;
            let attempt = runner.run(challenge, entry.programs.as_ref(), output)?;
            let Attempt { challenge, result, .. } = &attempt;
            if let Err(NotRun::Interrupted) = result {
                writeln!(output.page)?;
                return Ok(None);
            }
            if let Err(NotRun::Failed(why)) = result {
                failures.push(format!("{} of {} was not run to its end: {why}", challenge.name, entry.name));
            }
            write!(output.page, "{}", table.cell(challenge, result.as_ref().map_err(NotRun::grade)))?;
            met += usize::from(result.as_ref().is_ok_and(|result| challenge.is_met(result)));
            status = status.max(attempt.status());
            cases.push(attempt.into_case());
        }
        write!(output.page, "{}", table.end(met))?;
        suites.push(suite(&entry.name, runner.seed, cases));
    }
    write_notes(&failures, format, output)?;
    for entry in entries {
        write_unused(entry, format, output)?;
    }
    Ok(Some((suites, status)))
}

/// Says which files of the folder are not used, and how to name them.
fn write_unused(entry: &Entry, format: TableFormat, output: &mut Output<'_>) -> io::Result<()> {
    let unused = entry.programs.as_ref().and_then(Programs::unused);
    unused.map_or(Ok(()), |unused| write_notes(&[unused, NAMES.to_owned()], format, output))
}

/// Writes a paragraph below the table, unless it has no lines.
fn write_notes(lines: &[String], format: TableFormat, output: &mut Output<'_>) -> io::Result<()> {
    if !lines.is_empty() {
        writeln!(output.page)?;
    }
    lines.iter().try_for_each(|line| writeln!(output.page, "{}", format.note(line)))
}

fn suite(name: &str, seed: u64, cases: Vec<Case>) -> Suite {
    Suite { name: name.to_owned(), seed, seconds: None, cases, output: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_are_named_by_the_parts_of_their_folders_that_differ() {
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
        assert!(chosen("brodcast").is_err_and(|why| why.ends_with("did you mean \"broadcast\"?")));
    }
}
