//! `gloomers test --save-plan`: writes the plan that replays a whole run.

use std::fs;
use std::path::Path;

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::text_file::MAX_BYTES;
use gossip_gloomers_diagnosis::diagnose::FinishedTest;
use gossip_gloomers_simulator::plan::{FinishedRun, Messages};

use crate::cli::notes::warn;
use crate::report::store::RunFolder;

const MIB: u64 = 1 << 20;

/// Writes the plan of a test to `path`, and tells the user how to replay it. A failure is recorded in `store`.
pub(super) fn save(test: &FinishedTest<'_>, path: &Path, store: &mut RunFolder) {
    let toml = plan_text(test, path);
    let is_too_large = toml.len() as u64 > MAX_BYTES;
    let file = path.display();
    match fs::write(path, &toml) {
        Ok(()) if is_too_large => {
            warn(format_args!("Saved the plan to {file}, but --scenario reads at most {} MiB.", MAX_BYTES / MIB));
        }
        Ok(()) => warn(format_args!("Saved the plan to {file}. Its first line is the command that replays it.")),
        Err(error) => store.record_missing_request(format!("cannot write {file}: {error}")),
    }
}

/// Returns the plan of a test as TOML, below a comment with the command that replays the plan from `path`.
fn plan_text(test: &FinishedTest<'_>, path: &Path) -> String {
    let plan = FinishedRun { config: test.config, outcome: &test.outcome }.to_plan(Messages::InPeriods);
    let command = plan.command(Some(path)).to_string();
    format!("# {}\n\n{}", one_line(&command), plan.scenario.to_toml())
}
