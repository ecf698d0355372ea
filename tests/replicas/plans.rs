//! Plans of writes and faults that know nothing about the protocol, and small changes to them.

use std::time::Duration;

use gossip_gloomers::gossip::Settings;
use gossip_gloomers::node::Node;
use serde_json::Value;
use test_support::cluster::NodeCluster;
use test_support::rng::Rng;

use crate::faults::{Fault, LastingCut};
use crate::network::Action;

/// The most steps in a plan.
const MAX_STEPS: usize = 24;

/// The most by which a clock is set back. It is longer than most plans, so a process can start before its predecessor.
const MAX_CLOCK_BEHIND: Duration = Duration::from_secs(100);

/// Whether a plan ends with all links healed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    Healed,
    /// Some links stay cut, but the cluster stays connected. Such a plan also restarts nodes with earlier clocks.
    LastingCut,
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Write {
        node: usize,
    },
    Start {
        fault: Fault,
        shape_seed: u64,
    },
    Heal,
    /// Starts the plan's lasting cut, unless it has started already.
    CutForGood,
    /// Restarts a node at once. It and all later processes start with this clock.
    Restart {
        node: usize,
        clock_behind: Duration,
    },
}

impl Step {
    fn draw(nodes: usize, ending: Ending, rng: &mut Rng) -> Self {
        let some_node = |rng: &mut Rng| if rng.percent(25) { 0 } else { rng.index(nodes) };
        let kinds = if ending == Ending::Healed { 4 } else { 6 };
        match rng.below(kinds) {
            0 => Self::Heal,
            1 => Self::Start { fault: rng.one_of(&Fault::ALL), shape_seed: rng.below(u64::MAX) },
            2 | 3 => Self::Write { node: some_node(rng) },
            4 if rng.percent(30) => Self::CutForGood,
            4 => Self::Start { fault: rng.one_of(&[Fault::Pause, Fault::Kill]), shape_seed: rng.below(u64::MAX) },
            _ => Self::Restart { node: some_node(rng), clock_behind: rng.up_to(MAX_CLOCK_BEHIND) },
        }
    }
}

/// A cluster and what happens to it. The steps are sorted by their time, and a heal follows the last one. The heal
/// spares the lasting cut, which starts then at the latest.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) nodes: usize,
    pub(crate) latency: Duration,
    pub(crate) settings: Settings,
    pub(crate) lasting_cut: Option<LastingCut>,
    /// Whether the nodes have disks, in a plan with a lasting cut.
    pub(crate) has_disks: bool,
    steps: Vec<(Duration, Step)>,
}

impl Plan {
    /// Draws a plan of 2 to 32 s, or up to 128 s with a lasting cut. Half of the plans have the highest latency.
    pub(crate) fn draw(nodes: usize, max_latency: Duration, settings: Settings, ending: Ending, rng: &mut Rng) -> Self {
        let spans = if ending == Ending::Healed { 5 } else { 7 };
        let span = Duration::from_secs(2 << rng.below(spans));
        let mut steps: Vec<_> =
            (0..=rng.index(MAX_STEPS)).map(|_| (rng.up_to(span), Step::draw(nodes, ending, rng))).collect();
        steps.sort_by_key(|(at, _)| *at);
        let latency = rng.up_to(max_latency * 2).min(max_latency);
        let lasting_cut = (ending == Ending::LastingCut).then(|| LastingCut::draw(rng));
        let has_disks = lasting_cut.is_some() && rng.percent(50);
        Self { nodes, latency, settings, lasting_cut, has_disks, steps }
    }

    const fn ending(&self) -> Ending {
        if self.lasting_cut.is_some() { Ending::LastingCut } else { Ending::Healed }
    }

    /// Returns this plan with one to three random changes.
    pub(crate) fn variant(&self, max_latency: Duration, rng: &mut Rng) -> Self {
        let mut plan = self.clone();
        for _ in 0..=rng.below(3) {
            plan.change(max_latency, rng);
            plan.steps.sort_by_key(|(at, _)| *at);
        }
        plan
    }

    /// Moves, replaces, adds or removes steps, or changes the latency. A shift by 50 ms is about as likely as one by
    /// 10 s.
    fn change(&mut self, max_latency: Duration, rng: &mut Rng) {
        let max_distance = Duration::from_secs(16) / (1 << rng.below(9));
        let distance = rng.up_to(max_distance);
        let is_later = rng.percent(50);
        let shift = |time: Duration, distance| if is_later { time + distance } else { time.saturating_sub(distance) };

        let ending = self.ending();
        let steps = &mut self.steps;
        let index = rng.index(steps.len());
        let shifted = shift(steps[index].0, distance);
        match rng.below(8) {
            0 => {
                for (at, _) in &mut steps[index..] {
                    *at = shift(*at, distance);
                }
            }
            1 => steps[index].1 = Step::draw(self.nodes, ending, rng),
            2 | 3 if steps.len() < MAX_STEPS => steps.push((shifted, Step::draw(self.nodes, ending, rng))),
            4 if steps.len() > 1 => {
                steps.remove(index);
            }
            5 => self.latency = shift(self.latency, rng.up_to(distance / 8)).min(max_latency),
            _ => steps[index].0 = shifted,
        }
    }

    /// Returns each step with the wait before it, and then the last steps that every plan has. No wait is zero, because
    /// each start needs its own incarnation.
    fn waits_and_steps(&self) -> Vec<(Duration, Step)> {
        let mut steps = Vec::new();
        let mut now = Duration::ZERO;
        for &(at, step) in &self.steps {
            let wait = at.saturating_sub(now).max(Duration::from_micros(10));
            now += wait;
            steps.push((wait, step));
        }
        if self.lasting_cut.is_some() {
            steps.push((Duration::from_micros(10), Step::CutForGood));
        }
        steps.push((Duration::from_millis(1), Step::Heal));
        steps
    }

    /// Returns each action of a plan without a lasting cut, with the wait before it.
    pub(crate) fn actions(&self) -> impl Iterator<Item = (Duration, Action)> {
        self.waits_and_steps().into_iter().map(|(wait, step)| (wait, self.action(step)))
    }

    fn action(&self, step: Step) -> Action {
        match step {
            Step::Write { node } => Action::Append(node),
            Step::Start { fault, shape_seed } => fault.draw_start(self.nodes, &mut Rng::new(shape_seed)),
            Step::Heal => Action::Heal,
            Step::CutForGood | Step::Restart { .. } => unreachable!("only a plan with a lasting cut has this step"),
        }
    }

    /// Carries out the plan. `write` makes a request from a number. Returns the replies that have arrived meanwhile.
    pub(crate) fn play<N: Node<Options = Settings>>(
        &self,
        cluster: &mut NodeCluster<N>,
        write: impl Fn(usize) -> Value,
    ) -> Vec<Value> {
        cluster.min_latency = self.latency;
        let mut replies = Vec::new();
        for (index, (wait, step)) in self.waits_and_steps().into_iter().enumerate() {
            cluster.advance(wait);
            replies.append(&mut cluster.replies);
            match step {
                Step::CutForGood => {
                    cluster.cut_for_good = self.lasting_cut.expect("the step belongs to a cut").links(self.nodes);
                }
                Step::Restart { node, clock_behind } => {
                    cluster.clock_behind = clock_behind;
                    cluster.restart(node);
                }
                Step::Write { .. } | Step::Start { .. } | Step::Heal => {
                    self.action(step).perform(cluster, write(index));
                }
            }
        }
        replies
    }
}
