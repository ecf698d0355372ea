//! Counts what each pass of a search costs and gains, so that a developer can order the passes by it.

use std::fmt;
use std::io::Write as _;

use gossip_gloomers_checker::terminal;

/// The environment variable that makes each search print its profile to stderr.
const VARIABLE: &str = "GLOOMERS_SHRINK_PROFILE";

const WORK_PER_MS: u64 = 1_000;

/// The totals of a pass or of a whole search.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct PassCounts {
    pub(super) runs: usize,
    /// The number of variants that replaced the best run.
    pub(super) gains: usize,
    pub(super) work: u64,
}

impl PassCounts {
    /// Returns the growth since the `earlier` totals of the same search.
    const fn since(self, earlier: Self) -> Self {
        Self { runs: self.runs - earlier.runs, gains: self.gains - earlier.gains, work: self.work - earlier.work }
    }
}

/// The counts of each pass that ran a variant, in the order of their first runs.
#[derive(Debug, Default)]
pub(super) struct ShrinkProfile {
    passes: Vec<(&'static str, PassCounts)>,
}

impl ShrinkProfile {
    /// Credits a pass with the growth of the search's totals, unless the pass ran no variant.
    pub(super) fn add(&mut self, pass: &'static str, before: PassCounts, after: PassCounts) {
        let growth = after.since(before);
        if growth.runs == 0 {
            return;
        }

        if let Some((_, counts)) = self.passes.iter_mut().find(|(name, _)| *name == pass) {
            counts.runs += growth.runs;
            counts.gains += growth.gains;
            counts.work += growth.work;
        } else {
            self.passes.push((pass, growth));
        }
    }

    pub(super) fn print_if_requested(&self) {
        if std::env::var_os(VARIABLE).is_some() {
            terminal::Stderr::default().write_all(self.to_string().as_bytes()).ok();
        }
    }
}

impl fmt::Display for ShrinkProfile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, PassCounts { runs, gains, work }) in &self.passes {
            writeln!(f, "pass {name:<20} runs {runs:>3}  gains {gains:>3}  work {:>6} ms", work / WORK_PER_MS)?;
        }
        Ok(())
    }
}
