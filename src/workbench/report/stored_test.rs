//! Stores the options of a test in its run's folder, so that later commands can replay the test.

use std::io::{self, Write as _};
use std::path::Path;

use gossip_gloomers_checker::format::Version;
use gossip_gloomers_checker::text_file;
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::Scenario;
use serde::{Deserialize, Serialize};

use super::store::RunFolder;

/// The file that holds the options.
pub const FILE_NAME: &str = "test.json";
/// The file that holds the test's scenario, including the actions that were entered at the prompt.
pub const SCENARIO: &str = "scenario.toml";

#[derive(Serialize, Deserialize)]
struct TestFile {
    #[serde(default)]
    version: Version<1>,
    /// The arguments of `gloomers test`, without `--scenario`. The paths of the programs are absolute.
    arguments: Vec<String>,
}

/// Stores the options of a test that ran a program in virtual time. Other tests have no processes to replay.
pub fn write(config: &TestConfig, store: &mut RunFolder) {
    if !config.virtual_time || !config.has_programs() {
        return;
    }

    // If a program can no longer be found, the paths are stored as the user gave them.
    let resolved = config.resolved().unwrap_or_else(|_| config.clone());
    // The scenario has a file of its own, so the arguments leave it out.
    let arguments = TestConfig { scenario: Scenario::default(), ..resolved }.to_arguments(None);
    store.write_json(FILE_NAME, &TestFile { version: Version, arguments });

    // An interactive test has already saved its scenario, together with the actions entered at the prompt.
    if !config.scenario.is_empty() && !store.path(SCENARIO).exists() {
        store.write(SCENARIO, |file| file.write_all(config.scenario.to_toml().as_bytes()));
    }
}

/// Returns the arguments of `gloomers test` that repeat the run in `folder`.
pub fn arguments(folder: &Path) -> io::Result<Vec<String>> {
    let json = text_file::read(folder.join(FILE_NAME))?;
    let TestFile { mut arguments, .. } = serde_json::from_str(&json)?;
    let scenario = folder.join(SCENARIO);
    if scenario.exists() {
        // The option goes first, because the list may end with the nodes' own arguments.
        arguments.insert(0, format!("--scenario={}", scenario.display()));
    }
    Ok(arguments)
}
