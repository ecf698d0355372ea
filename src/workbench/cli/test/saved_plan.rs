//! `gloomers test --save-plan`: writes the plan that replays a whole run.

use std::fs;
use std::path::Path;

use gossip_gloomers_checker::quote::one_line;
use gossip_gloomers_checker::text_file::MAX_BYTES;
use gossip_gloomers_diagnosis::diagnose::FinishedTest;
use gossip_gloomers_simulator::plan::{FinishedRun, Messages};

use crate::cli::output::warn;

const MIB: u64 = 1 << 20;

/// Writes the plan of a test to `path`, and tells the user how to replay it.
pub(super) fn save(FinishedTest { config, outcome, .. }: &FinishedTest<'_>, path: &Path) {
    let plan = FinishedRun { config, outcome }.to_plan(Messages::InPeriods);
    let command = plan.command(Some(path)).to_string();
    let command = one_line(&command);
    let text = format!("# {command}\n\n{}", plan.scenario.to_toml());

    match fs::write(path, &text) {
        Ok(()) if text.len() as u64 > MAX_BYTES => {
            warn(format_args!(
                "Saved the plan to {}, but --scenario reads at most {} MiB.",
                path.display(),
                MAX_BYTES / MIB
            ));
        }
        Ok(()) => {
            warn(format_args!("Saved the plan to {}. Its first line is the command that replays it.", path.display()));
        }
        Err(error) => warn(format_args!("Cannot save the plan to {}: {error}", path.display())),
    }
}
