//! Runs a failed test again and again in virtual time, to find what its failure needs.

#![expect(clippy::disallowed_methods, reason = "experiments may take some seconds of real time")]

use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::thread;
use std::time::Instant;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::Options;
use super::programs::Programs;
use crate::check::Verdict;
use crate::cluster::Cluster;
use crate::cluster::builtin::engines;
use crate::cluster::last_words::kind_of_cause;
use crate::cluster::processes::Interrupts;
use crate::experiments::{Cause, Course, MOST_TIME, Trial, find};
use crate::report::finish::{Failed, Sign, signs, time_limit};
use crate::report::results::{Check, results};
use crate::report::violations::outcomes;
use crate::swarm::CancelWatch;
use crate::test::{Crash, TestConfig, run};
use crate::workers::IsCancelled;

/// What a failed test needs in order to fail, if experiments can show it.
pub(super) fn cause(options: &Options, program: &Path, interrupts: &Interrupts, failed: &Failed<'_>) -> Option<Cause> {
    if options.experiments == 0 || !failed.outcome.extended.is_repeatable {
        return None;
    }
    let begun = Instant::now();
    let caught = interrupts.catch();
    let is_over = || begun.elapsed() >= MOST_TIME || caught.is_raised();
    let bar = bar(options);
    let laboratory = Laboratory {
        options,
        programs: Programs::new(program.to_owned()),
        signs: &failed.signs,
        crashes: kinds(&failed.outcome.crashes),
        begun,
        is_over: &is_over,
    };
    let try_it = |config: &TestConfig| {
        bar.inc(1);
        laboratory.run(config)
    };
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let cause =
        find(&options.config, failed.outcome, &failed.suspects, &try_it, (options.experiments, threads), &is_over);
    bar.finish_and_clear();
    cause
}

/// Shown on a terminal only, and not for less than a moment.
fn bar(options: &Options) -> ProgressBar {
    let is_shown = !options.quiet && io::stderr().is_terminal();
    let target = if is_shown { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let bar = ProgressBar::with_draw_target(Some(options.experiments as u64), target);
    ProgressStyle::with_template("{bar:30} {pos:>3}/{len} runs to find the cause")
        .map(|style| bar.set_style(style))
        .ok();
    bar
}

/// Why nodes ended by themselves.
fn kinds(crashes: &[Crash]) -> Vec<String> {
    crashes.iter().map(|crash| kind_of_cause(&crash.output_tail.stderr)).collect()
}

struct Laboratory<'a> {
    options: &'a Options,
    programs: Programs,
    /// Those of the first test, or why its nodes ended.
    signs: &'a [Sign],
    crashes: Vec<String>,
    begun: Instant,
    is_over: &'a IsCancelled<'a>,
}

impl Laboratory<'_> {
    fn run(&self, config: &TestConfig) -> Option<Trial> {
        if self.options.bin.is_some() {
            let cluster = self.programs.cluster(config.nodes.clone(), config.seed, &config.arguments, config.durable);
            return self.judged(config, cluster.ok()?);
        }
        let nodes =
            engines(*config.workload.node(), config.nodes.len(), config.seed, &config.arguments, config.durable);
        self.judged(config, nodes.ok()?)
    }

    fn judged<C: Cluster>(&self, config: &TestConfig, mut cluster: C) -> Option<Trial> {
        let Ok(outcome) = run(config, &mut cluster, &mut CancelWatch(self.is_over)) else {
            // A node may be unable to begin at all in a smaller cluster.
            return (!(self.is_over)()).then_some(Trial::Otherwise);
        };
        let report = &self.options.report;
        let budget = report.check_timeout.min(MOST_TIME.saturating_sub(self.begun.elapsed()));
        let fails = |is_alike| if is_alike { Trial::Fails(Course::of(&outcome, config)) } else { Trial::Otherwise };
        if !outcome.crashes.is_empty() {
            // Nodes that end for another reason are another failure.
            return Some(fails(kinds(&outcome.crashes).iter().any(|kind| self.crashes.contains(kind))));
        }
        let results = results(&outcome, config, time_limit(budget));
        let outcomes = outcomes(&results, report.strict);
        if outcomes.iter().all(|outcome| outcome.verdict == Verdict::True) {
            return Some(Trial::Valid);
        }
        // In a test of few operations, even a correct node may refuse every cas.
        let is_chance = config.time_limit < self.options.config.time_limit
            && outcome.extended.errors.iter().all(|error| error.is_ordinary);
        let is_alike = |sign: &Sign| self.signs.contains(sign) && !(is_chance && sign.0 == Check::Stats);
        Some(fails(signs(&results, &outcomes).iter().any(is_alike)))
    }
}
