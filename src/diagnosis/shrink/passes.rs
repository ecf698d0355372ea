//! The passes of the shrinker, and the order in which they run.
//!
//! The first passes make the test cheap, and the following ones make it independent of chance, because a removal only
//! tells something about a test that fails reliably.

use std::collections::BTreeSet;

use gossip_gloomers_runtime::time::Duration;
use gossip_gloomers_simulator::network::jitter::Jitter;
use gossip_gloomers_simulator::network::{Delivery, Latency, Shape};
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::scenario::{ScenarioAction, ScenarioStep};

use super::edits::{Class, changed, operations, prefix, retain, with_steps};
use super::reproduction::Reproduction;
use super::search::{Search, Searched};
use super::{hosts, requests, times};

/// The number of parts into which the first round splits a list. A finer split costs many runs, so it waits until the
/// other passes have had their turn.
const COARSE_PARTS: usize = 4;

/// A plan with at most this many operations is small. Only then are its requests edited one by one.
const SMALL: usize = 12;

/// A plan with more operations than this is tried with several seeds, if it depends on chance.
const TINY: usize = 4;

/// The number of seeds that each variant of such a plan gets.
const SEEDS: u64 = 4;

/// The maximum number of lost messages that replace a partition. A longer list explains less than the partition does.
const MAX_LOST_MESSAGES: usize = 3;

/// The maximum number of suspensions that are tried as steps.
const MAX_SWITCHES: usize = 48;

/// The properties of a search that do not change.
#[derive(Debug, Clone, Copy)]
pub(super) struct SearchRules {
    pub(super) min_nodes: usize,
    /// See [`FindingKey::is_statistical`](super::finding::Finding::is_statistical).
    pub(super) is_statistical: bool,
    /// Whether the finding is a flood, which only becomes more expensive without jitter and latency.
    pub(super) is_flood: bool,
}

impl Search<'_> {
    /// Runs all passes until none of them changes the plan.
    pub(super) fn shrink(&mut self, rules: SearchRules) -> Searched {
        if rules.is_statistical && !self.keep_late_operations()? {
            return self.minimize(Class::Fault);
        }
        self.max_parts = COARSE_PARTS;
        let mut is_chance_tested = false;
        loop {
            let before = self.improvements;
            self.round(rules)?;
            let (is_stuck, operations) = (self.improvements == before, Class::Operation.count(&self.best.plan));
            if !is_chance_tested && (operations > SMALL || is_stuck && operations > TINY) {
                is_chance_tested = true;
                if self.depends_on_seed()? {
                    self.seeds = SEEDS;
                    continue;
                }
            }
            if operations <= TINY {
                self.seeds = 1;
            }
            if self.max_parts == COARSE_PARTS && (is_stuck || operations <= SMALL) {
                self.max_parts = usize::MAX;
            } else if is_stuck {
                self.seeds = 1;
                return Ok(());
            }
        }
    }

    fn round(&mut self, SearchRules { min_nodes, is_statistical, is_flood }: SearchRules) -> Searched {
        self.drop_fault_free_period()?;
        self.focus(is_flood)?;
        if self.seeds == 1 {
            self.cut_end()?;
        }
        self.remove_all_faults()?;
        self.attempt([self.best.listed.clone()])?;
        if !is_flood {
            self.remove_chance()?;
        }
        self.minimize(Class::Fault)?;
        self.attempt([requests::without_zero(&self.best.plan)])?;
        self.remove_uncited_operations()?;
        self.minimize(Class::Operation)?;
        // The needless operations may be spread among the others, so that no part of the list can be removed.
        if Class::Operation.count(&self.best.plan) > SMALL {
            self.repeat(|best| requests::without_each_type(&best.plan))?;
        }
        self.repeat(|best| hosts::with_fewer_nodes(&best.plan, &best.cited_nodes, min_nodes))?;
        self.attempt([self.best.listed.clone()])?;
        self.minimize(Class::Choice)?;
        if !is_flood {
            self.attempt([changed(&self.best.plan, |test| {
                test.latency = Latency { shape: Shape::Constant, mean_ms: 0 }
            })])?;
        }
        self.simplify_options()?;
        if !is_statistical {
            self.attempt(times::with_less_idle_time(&self.best.plan))?;
        }
        // A bug may need a node to fill a batch or a log, which takes fewer operations if one node receives them all.
        if Class::Operation.count(&self.best.plan) > SMALL
            && self.attempt(hosts::with_one_recipient(&self.best.plan))?
        {
            self.minimize(Class::Operation)?;
        }
        self.repeat(|best| hosts::with_fewer_clients(&best.plan).collect())?;
        self.minimize(Class::Other)?;
        if Class::Operation.count(&self.best.plan) <= SMALL {
            self.minimize_by(
                |best| requests::count_parts(&best.plan),
                |best, keep| requests::retain_parts(&best.plan, keep),
            )?;
            self.repeat(|best| hosts::with_fewer_victims(&best.plan).collect())?;
            self.repeat(|best| requests::with_distinct_values(&best.plan).collect())?;
        }
        Ok(())
    }

    /// Returns whether the plan loses its finding with another seed, as a race or a random election makes it do.
    fn depends_on_seed(&mut self) -> Searched<bool> {
        let other = |search: &Self| changed(&search.best.plan, |test| test.seed = test.seed.wrapping_add(SEEDS));
        Ok(!(self.attempt([other(self)])? && self.attempt([other(self)])?))
    }

    fn has_switch_steps(&self) -> bool {
        self.best.plan.scenario.steps().iter().any(|step| matches!(step.action, ScenarioAction::Preempt { .. }))
    }

    /// Reduces the test to its second half without any fault, where even a slow cluster must serve its clients. Returns
    /// whether operations may then be removed, which they may not if a correct node could refuse the remaining ones.
    fn keep_late_operations(&mut self) -> Searched<bool> {
        let half = Class::Operation.count(&self.best.plan) / 2;
        let late = retain(&without_faults(&self.best.plan), Class::Operation, |index| index >= half);
        Ok(self.best.has_unexpected_errors && self.attempt_even_unchanged([late])?)
    }

    /// Removes the fault-free period, or makes its operations a part of the plan so that they can be removed.
    fn drop_fault_free_period(&mut self) -> Searched<bool> {
        let without =
            changed(&self.best.plan, |test| (test.rules.checks_progress, test.has_short_recovery) = (false, false));
        self.attempt(std::iter::once(without).chain(self.best.with_fault_free_period.clone()))
    }

    /// Keeps only the operations that the explanation of the finding mentions, or those on the same keys.
    fn focus(&mut self, is_flood: bool) -> Searched<bool> {
        let (plan, facts) = (&self.best.listed, &self.best.operations);
        let Some(last) = facts.iter().rposition(|facts| facts.is_cited) else { return Ok(false) };
        let keys = requests::keys(plan);
        let cited = keys.iter().zip(facts).filter(|(_, facts)| facts.is_cited);
        let cited_keys: BTreeSet<_> = cited.flat_map(|(keys, _)| keys).collect();
        let end = facts.iter().filter(|facts| facts.is_cited).map(|facts| facts.end).max().unwrap_or_default();
        let count = operations(plan).take_while(|step| step.at < end).count().max(last + 1);
        let is_related =
            |index: usize| keys[index].is_empty() || keys[index].iter().any(|key| cited_keys.contains(key));
        let only_cited = retain(plan, Class::Operation, |index| facts[index].is_cited);
        let jitter = if is_flood { plan.jitter } else { Jitter::None };
        let variants = [
            only_cited.clone(),
            changed(&times::at_one_instant(&without_faults(&only_cited), 0), |test| test.jitter = jitter),
            retain(&prefix(plan, count), Class::Operation, is_related),
            prefix(&self.best.plan, count),
        ];
        let total = facts.len();
        self.attempt(variants.into_iter().filter(|variant| Class::Operation.count(variant) < total))
    }

    /// Removes operations that the explanation does not mention. A plain split may leave a cited one in each part.
    fn remove_uncited_operations(&mut self) -> Searched {
        let uncited = |best: &Reproduction| -> Vec<usize> {
            (0..best.operations.len()).filter(|index| !best.operations[*index].is_cited).collect()
        };
        self.minimize_by(
            |best| uncited(best).len(),
            |best, keep| {
                let uncited = uncited(best);
                retain(&best.plan, Class::Operation, |index| uncited.binary_search(&index).ok().is_none_or(keep))
            },
        )
    }

    /// Keeps the first 1, 2, 4, … operations. Up to its end, such a test is the same as the whole one.
    fn cut_end(&mut self) -> Searched<bool> {
        let plan = self.plan();
        let total = Class::Operation.count(&plan);
        let counts = std::iter::successors(Some(1), |count| Some(2 * count));
        self.attempt(
            counts.take_while(|count| total > TINY && 3 * count <= 2 * total).map(|count| prefix(&plan, count)),
        )
    }

    fn remove_all_faults(&mut self) -> Searched<bool> {
        self.attempt([without_faults(&self.best.plan)])
    }

    /// Replaces preemption by single switches, and jitter by operations at the same instant.
    fn remove_chance(&mut self) -> Searched {
        if !self.has_switch_steps() {
            self.attempt([changed(&self.best.plan, |test| test.processors = 1)])?;
        }
        let plan = self.plan();
        let mut variants = vec![plan.clone(), times::with_overlaps_aligned(&plan, &self.best.operations)];
        let count = Class::Operation.count(&plan);
        if count <= SMALL {
            let together = [0, count.saturating_sub(2)].map(|from| times::at_one_instant(&plan, from));
            variants.extend([hosts::with_own_clients(&together[0]), without_faults(&together[0])]);
            variants.extend(together);
        }
        let steady = variants.iter().map(|variant| changed(variant, |test| test.jitter = Jitter::None));
        if plan.jitter != Jitter::None {
            let quiet = changed(&plan, |test| test.jitter = Jitter::Quiet);
            self.attempt(steady.chain([quiet]))?;
        }
        if plan.processors > 1 && !self.has_switch_steps() {
            self.list_switches()?;
        }
        Ok(())
    }

    /// Replaces random preemption by steps. Each step is due with the latest operation, and suspends the first thread
    /// that reaches its instruction.
    fn list_switches(&mut self) -> Searched<bool> {
        let plan = self.plan();
        let last = operations(&plan).last().map_or(Duration::MAX, |step| step.at + Duration::from_secs(1));
        let switches: Vec<_> = self.best.switches.iter().filter(|step| step.at <= last).cloned().collect();
        let switches = &switches[switches.len().saturating_sub(MAX_SWITCHES)..];
        let with = |test: &TestConfig, switches: &[ScenarioStep]| {
            let due = |step: &ScenarioStep| {
                let at = operations(test).map(|it| it.at).take_while(|at| *at <= step.at).last().unwrap_or_default();
                ScenarioStep { at, ..step.clone() }
            };
            with_steps(test, switches.iter().map(due).chain(test.scenario.steps().iter().cloned()))
        };
        let mut variants = vec![with(&plan, switches)];
        if Class::Operation.count(&plan) <= 2 * SMALL {
            let together =
                changed(&hosts::with_own_clients(&times::at_one_instant(&plan, 0)), |test| test.jitter = Jitter::None);
            variants.extend(switches.iter().rev().take(SMALL).map(|one| with(&together, std::slice::from_ref(one))));
        }
        let seeds = std::mem::replace(&mut self.seeds, 1);
        let found = self.attempt(variants.into_iter().filter(|_| !switches.is_empty()));
        self.seeds = seeds;
        found
    }

    /// Resets the options of the network and the machines to their defaults.
    fn simplify_options(&mut self) -> Searched {
        let edits: [fn(&mut TestConfig); 9] = [
            |test| test.reads_back = false,
            |test| test.latency.shape = Shape::Constant,
            |test| test.loss = 0.0,
            |test| test.duplication = 0.0,
            |test| test.late = 0.0,
            |test| test.delivery = Delivery::Held,
            |test| test.power_loss = false,
            |test| test.processors = 1,
            |test| {
                // A turn may be blocked until the time limit, but operations of built-in clients time out.
                let end = test.scenario.steps().last().map_or(0, |step| step.at.as_secs()) + 2;
                if !test.guarantees().times_out {
                    test.time_limit = test.time_limit.min(Duration::from_secs(end));
                }
            },
        ];
        edits.into_iter().try_for_each(|edit| self.attempt([changed(&self.best.plan, edit)]).map(drop))
    }

    /// Replaces the partitions by single lost messages, if a few of those are enough.
    pub(super) fn narrow_partitions(&mut self) -> Searched {
        let before = self.best.clone();
        let allowed = Class::Choice.count(&before.plan) + MAX_LOST_MESSAGES;
        let result = match self.attempt(before.without_partitions.clone()) {
            Ok(true) => self.minimize(Class::Choice),
            result => result.map(drop),
        };
        if Class::Choice.count(&self.best.plan) > allowed {
            self.best = before;
        }
        result
    }

    /// Makes the final plan easier to read. The report says that the plan needs all of its faults, so they are tried
    /// again after the last change.
    pub(super) fn polish(&mut self) -> Searched {
        self.attempt_even_unchanged(times::with_round_times(&self.best.plan))?;
        self.attempt([self.best.listed.clone()])?;
        self.attempt([hosts::with_any_client(&self.best.plan)])?;
        loop {
            let before = self.improvements;
            self.minimize(Class::Fault)?;
            self.minimize(Class::Choice)?;
            if self.improvements == before {
                return Ok(());
            }
        }
    }
}

/// Returns the test without any fault or choice, whether it comes from a step or from an option.
fn without_faults(test: &TestConfig) -> TestConfig {
    let steps = test.scenario.steps().iter().filter(|step| !step.action.is_fault());
    changed(&with_steps(test, steps.cloned()), |test| {
        (test.loss, test.duplication, test.latency.shape, test.power_loss) = (0.0, 0.0, Shape::Constant, false);
        test.late = 0.0;
    })
}
