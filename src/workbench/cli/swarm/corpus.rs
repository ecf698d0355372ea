//! A swarm's corpus: the regression tests of earlier failures, which run before the seeds. It is either a folder with a
//! file for each test, or one file with a line for each.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::Path;
use std::{fs, io};

use gossip_gloomers_checker::quote::abridge;
use gossip_gloomers_checker::text_file;
use gossip_gloomers_diagnosis::words::counted;
use gossip_gloomers_simulator::regression::corpus::{self, CorpusEntry};
use gossip_gloomers_simulator::regression::{RegressionTest, read_all};
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::workload::WorkloadKind;

use crate::cli::notes::warn;
use crate::swarm::{Swarm, SwarmReport};

/// Adds the tests of the swarm's workload to the swarm. A path that does not exist is an empty corpus.
pub(super) fn read(path: &Path, swarm: &mut Swarm) -> Result<(), String> {
    // All seeds have the same programs.
    let programs = swarm.config(0);
    if path.is_dir() { read_folder(path, &programs, swarm) } else { read_file(path, &programs, swarm) }
}

/// Adds the tests in a folder to the swarm, except those that name another workload.
fn read_folder(path: &Path, programs: &TestConfig, swarm: &mut Swarm) -> Result<(), String> {
    for saved in read_all(path)? {
        // A test with an unknown workload is not skipped, so that `bind` reports the error.
        let workload = saved.test.workload().and_then(|name| WorkloadKind::named(name).ok());
        if workload.is_none_or(|workload| workload == swarm.workload) {
            swarm.stored.push(saved.bind(programs)?);
        }
    }
    Ok(())
}

/// Adds the tests in a corpus file to `swarm`, to be run with `programs`.
fn read_file(path: &Path, programs: &TestConfig, swarm: &mut Swarm) -> Result<(), String> {
    for CorpusEntry { place, seed, test, .. } in read_entries(path, swarm.workload)? {
        match test {
            Some(saved) => {
                let bound = saved.bind(programs).map_err(|why| format!("{place}: {}", abridge(&why)))?;
                swarm.stored.push(bound);
            }
            // Earlier releases stored only the seed.
            None => swarm.add_classic_seed(seed),
        }
    }
    Ok(())
}

/// Reads the distinct entries of one workload from a corpus file. A missing file counts as empty.
fn read_entries(path: &Path, workload: WorkloadKind) -> Result<Vec<CorpusEntry>, String> {
    let content = match text_file::read(path) {
        Ok(content) => content,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(format!("Cannot read {}: {error}", path.display())),
    };

    let mut entries = corpus::parse(path, &content)?;
    entries.retain(|entry| entry.workload == workload);
    let mut seen = BTreeSet::new();
    entries.retain(|entry| seen.insert((entry.seed, entry.test.clone())));
    Ok(entries)
}

/// Adds the test of each new kind of failure, except those that `swarm` has already read from the corpus. Warns
/// if an added test has only a single run.
pub(super) fn add(path: &Path, swarm: &Swarm, report: &SwarmReport) -> io::Result<()> {
    // A trailing slash marks a folder that does not exist yet.
    let is_folder = path.is_dir() || path.as_os_str().as_encoded_bytes().ends_with(b"/");

    let entries = new_entries(swarm, report);
    for (seed, test) in &entries {
        if is_folder {
            add_file(path, *seed, test)?;
        } else {
            corpus::append(path, *seed, test)?;
        }
    }

    warn_about_single_runs(path, &entries);
    Ok(())
}

/// Warns if any of the `entries` that were added to the corpus at `path` has only a single run.
fn warn_about_single_runs(path: &Path, entries: &[(u64, &RegressionTest)]) {
    let single_runs = entries.iter().filter(|(_, test)| test.repetitions == 1).count();
    if single_runs > 0 {
        let failures = counted(single_runs, "failure");
        let path = path.display();
        warn(format_args!("For {failures}, {path} got only a single run, which may miss the bug after an edit."));
    }
}

/// Returns the distinct tests of a report that are not yet in the corpus, each with its seed.
fn new_entries<'a>(swarm: &Swarm, report: &'a SwarmReport) -> Vec<(u64, &'a RegressionTest)> {
    // Options that have no effect are not saved, so tests are compared by their text.
    let mut seen: BTreeSet<_> = swarm.stored.iter().map(RegressionTest::to_toml).collect();
    let mut entries = Vec::new();
    for (seed, test) in &report.entries {
        let is_new = seen.insert(test.to_toml());
        if is_new {
            entries.push((*seed, test));
        }
    }
    entries
}

/// Writes a test to a new file, whose name has the workload and the swarm's seed, and a number if it is taken.
fn add_file(folder: &Path, seed: u64, test: &RegressionTest) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let mut number = 1;
    loop {
        let suffix = if number == 1 { String::new() } else { format!("-{number}") };
        let name = format!("{}-{seed}{suffix}.toml", test.config.workload.name());
        match fs::File::create_new(folder.join(name)) {
            Ok(mut file) => return file.write_all(test.to_toml().as_bytes()),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            Err(error) => return Err(error),
        }
    }
}
