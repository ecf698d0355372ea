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
use gossip_gloomers_simulator::workload::WorkloadKind;

use crate::cli::output::warn;
use crate::swarm::{Swarm, SwarmReport};

/// Adds the tests of the swarm's workload to the swarm. A path that does not exist is an empty corpus.
pub(super) fn read(path: &Path, swarm: &mut Swarm) -> Result<(), String> {
    let programs = swarm.config(0);
    if path.is_dir() {
        for saved in read_all(path)? {
            let workload = saved.test.workload().and_then(|name| WorkloadKind::named(name).ok());
            if workload.is_none_or(|workload| workload == swarm.workload) {
                swarm.stored.push(saved.bind(&programs)?);
            }
        }
        return Ok(());
    }
    let content = match text_file::read(path) {
        Ok(content) => content,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(format!("Cannot read {}: {error}", path.display())),
    };
    let mut seen = BTreeSet::new();
    for CorpusEntry { place, workload, seed, test } in corpus::parse(path, &content)? {
        if workload != swarm.workload || !seen.insert((seed, test.clone())) {
            continue;
        }
        match test {
            Some(test) => swarm.stored.push(test.bind(&programs).map_err(|why| format!("{place}: {}", abridge(&why)))?),
            None => swarm.add_classic_seed(seed),
        }
    }
    Ok(())
}

/// Adds the test of each new kind of failure, except those that `swarm` has already read from the corpus.
pub(super) fn add(path: &Path, swarm: &Swarm, report: &SwarmReport) -> io::Result<()> {
    // Options that have no effect are not saved, so tests are compared by their text.
    let mut saved: BTreeSet<_> = swarm.stored.iter().map(RegressionTest::to_toml).collect();
    let is_folder = path.is_dir() || path.as_os_str().as_encoded_bytes().ends_with(b"/");
    let add = if is_folder { add_file } else { corpus::append };
    let new: Vec<_> = report.entries.iter().filter(|(_, test)| saved.insert(test.to_toml())).collect();
    new.iter().try_for_each(|(seed, test)| add(path, *seed, test))?;
    let replays = new.iter().filter(|(_, test)| test.repetitions == 1).count();
    if replays > 0 {
        let (failures, path) = (counted(replays, "failure"), path.display());
        warn(format_args!("For {failures}, {path} got only a single run, which may miss the bug after an edit."));
    }
    Ok(())
}

/// Writes a test to a new file, whose name has the workload and the swarm's seed.
fn add_file(folder: &Path, seed: u64, test: &RegressionTest) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let mut number = 1;
    loop {
        let suffix = if number == 1 { String::new() } else { format!("-{number}") };
        match fs::File::create_new(folder.join(format!("{}-{seed}{suffix}.toml", test.config.workload.name()))) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            file => return file?.write_all(test.to_toml().as_bytes()),
        }
    }
}
