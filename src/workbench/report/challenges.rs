//! Defines the Gossip Glomers challenges (protocol §16) and a few harder ones, each with its command, limits and best
//! published results.

mod class;
mod limits;
mod load;
mod table;

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_simulator::config::ChallengeLimits;
use gossip_gloomers_simulator::judge::metrics::Metrics;
use gossip_gloomers_simulator::judge::{Assessment, Check, CheckOutcome, RequiredBy, Results};
use gossip_gloomers_simulator::network::jitter::Jitter;
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::workload::WorkloadKind;

pub use class::ClassTable;
pub use limits::LimitsOutcome;
pub use load::LoadSource;
pub use table::{Grade, Table, TableFormat};

/// The conditions of the efficiency challenges, 3d and 3e.
const EFFICIENCY_NODES: usize = 25;
const EFFICIENCY_RATE: f64 = 100.0;
const EFFICIENCY_LATENCY_MS: u64 = 100;

/// One challenge.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct Challenge {
    /// The name, such as `3d`.
    pub name: &'static str,
    /// The arguments to `gloomers test`.
    pub options: &'static str,
    /// The arguments to each node.
    pub arguments: &'static str,
    /// A short description of the requirement, shown if the challenge has no numeric limits.
    pub requirement: &'static str,
    /// The limits that a run must stay below, in addition to being valid.
    pub limits: Metrics,
    /// The best published results of other solutions, if any.
    pub best: Option<Published>,
    /// Whether every operation must succeed and the extended checks must pass.
    pub strict: bool,
}

/// The results of another solution.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Published {
    /// The metrics, formatted as in the table.
    pub metrics: &'static str,
    /// The URL of the page that reports the metrics.
    pub source: &'static str,
}

/// The result of running a challenge.
#[derive(Debug, Clone, PartialEq)]
pub struct ChallengeResult {
    /// The judge's grade. [`Challenge::is_met`] also applies the limits and the demands on the built-in nodes.
    pub grade: Grade,
    /// Whether Maelstrom's checks got the whole test, and passed it.
    pub passes_maelstrom: bool,
    /// The reason for the grade, unless the metrics or the shortcoming already state it.
    pub finding: Option<String>,
    /// The findings that do not affect the grade.
    pub warnings: Vec<String>,
    /// The metrics.
    pub metrics: Metrics,
    /// A few words on why the run falls short of the challenge, unless the metrics or Maelstrom's verdict say that.
    pub shortcoming: Option<String>,
    /// The number of successful operations and the total, excluding operations that are not expected to succeed.
    pub success_count: SuccessCount,
}

/// The number of operations that succeeded, out of a total.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SuccessCount {
    pub ok: usize,
    pub total: usize,
}

impl SuccessCount {
    /// Counts the operations that are expected to succeed.
    fn of(results: &Results) -> Self {
        let mut sum = Self { ok: 0, total: 0 };
        for (_, counts) in results.stats.expected_to_succeed() {
            sum.ok += counts.ok;
            sum.total += counts.all();
        }
        sum
    }
}

/// All challenges, in order.
pub static ALL: [Challenge; 19] = [
    Challenge::new("1", "-w echo --node-count 1 --time-limit 10").requirement("every request succeeds"),
    Challenge::new(
        "2",
        "-w unique-ids --time-limit 30 --rate 1000 --node-count 3 --availability total --nemesis partition",
    )
    .requirement("unique IDs, all ops ok"),
    Challenge::new("3a", "-w broadcast --node-count 1 --time-limit 20 --rate 10").requirement("no value lost"),
    Challenge::new("3b", "-w broadcast --node-count 5 --time-limit 20 --rate 10").requirement("no value lost"),
    Challenge::new("3c", "-w broadcast --node-count 5 --time-limit 20 --rate 10 --nemesis partition")
        .requirement("no value lost"),
    Challenge::new("3d", "-w broadcast --node-count 25 --time-limit 20 --rate 100 --latency 100")
        .limits(30.0, Some(400.0), Some(600.0))
        .best(
            "7.75 msgs/op, 333 / 533 ms",
            "https://github.com/tirasundaraa/gossip-glomers/blob/HEAD/docs/research.md",
        ),
    Challenge::new("3e", "-w broadcast --node-count 25 --time-limit 20 --rate 100 --latency 100")
        .arguments("--max-staleness 1700ms")
        .limits(20.0, Some(1000.0), Some(2000.0))
        .best("1.92 msgs/op, 764 / 1087 ms", "https://github.com/teivah/gossip-glomers"),
    Challenge::new("4", "-w g-counter --node-count 3 --rate 100 --time-limit 20 --nemesis partition")
        .requirement("no add lost")
        .limits(1.0, None, None),
    Challenge::new(
        "4, both ways",
        "-w pn-counter --node-count 3 --rate 100 --time-limit 20 --availability total --nemesis partition",
    )
    .requirement("no add lost, all ops ok")
    .limits(0.7, None, None),
    Challenge::new("5a", "-w kafka --node-count 1 --concurrency 2n --time-limit 20 --rate 1000")
        .requirement("nothing lost or reordered"),
    Challenge::new("5b", "-w kafka --node-count 2 --concurrency 2n --time-limit 20 --rate 1000")
        .requirement("nothing lost or reordered"),
    Challenge::new("5c", "-w kafka --node-count 2 --concurrency 2n --time-limit 20 --rate 1000")
        .requirement("nothing lost or reordered")
        .limits(0.06, None, None),
    Challenge::new(
        "5c, cut",
        "-w kafka --node-count 2 --concurrency 2n --time-limit 20 --rate 1000 --nemesis partition",
    )
    .requirement("nothing lost or reordered")
    .limits(0.06, None, None),
    Challenge::new(
        "5c, far",
        "-w kafka --node-count 5 --concurrency 2n --time-limit 20 --rate 1000 --latency 100 --nemesis partition",
    )
    .requirement("nothing lost or reordered"),
    Challenge::new(
        "6a",
        "-w txn-rw-register --node-count 1 --time-limit 20 --rate 1000 --concurrency 2n --consistency-models \
         read-uncommitted --availability total",
    )
    .requirement("all ops ok, no G0"),
    Challenge::new(
        "6b",
        "-w txn-rw-register --node-count 2 --concurrency 2n --time-limit 20 --rate 1000 --consistency-models \
         read-uncommitted",
    )
    .requirement("no G0")
    .limits(0.06, None, None),
    Challenge::new(
        "6b, cut",
        "-w txn-rw-register --node-count 2 --concurrency 2n --time-limit 20 --rate 1000 --consistency-models \
         read-uncommitted --availability total --nemesis partition",
    )
    .requirement("all ops ok, no G0")
    .limits(0.06, None, None),
    Challenge::new(
        "6c",
        "-w txn-rw-register --node-count 2 --concurrency 2n --time-limit 20 --rate 1000 --consistency-models \
         read-committed --availability total --nemesis partition",
    )
    .requirement("all ops ok, no G0 or G1")
    .limits(0.06, None, None),
    Challenge::new(
        "6c, far",
        "-w txn-rw-register --node-count 5 --concurrency 2n --time-limit 20 --rate 1000 --latency 100 \
         --consistency-models read-committed --availability total --nemesis partition",
    )
    .requirement("all ops ok, no G0 or G1"),
];

impl Challenge {
    const fn new(name: &'static str, options: &'static str) -> Self {
        Self {
            name,
            options,
            arguments: "",
            requirement: "",
            limits: Metrics { msgs_per_op: None, median_ms: None, max_ms: None },
            best: None,
            strict: true,
        }
    }

    const fn arguments(self, arguments: &'static str) -> Self {
        Self { arguments, ..self }
    }

    const fn requirement(self, requirement: &'static str) -> Self {
        Self { requirement, ..self }
    }

    const fn limits(self, msgs_per_op: f64, median_ms: Option<f64>, max_ms: Option<f64>) -> Self {
        Self { limits: Metrics { msgs_per_op: Some(msgs_per_op), median_ms, max_ms }, ..self }
    }

    const fn best(self, metrics: &'static str, source: &'static str) -> Self {
        Self { best: Some(Published { metrics, source }), ..self }
    }

    /// Returns the name as `--challenge` takes it, such as `6b-cut`.
    pub fn id(&self) -> String {
        self.name.replace(',', "").replace(' ', "-")
    }

    /// Returns the value that the challenge gives to the option with this long name.
    pub fn value(&self, name: &str) -> Option<&'static str> {
        let flag = if name == "workload" { "-w".to_owned() } else { format!("--{name}") };
        self.options.split_whitespace().skip_while(|word| *word != flag).nth(1)
    }

    /// Returns the IDs of a workload's challenges.
    pub fn ids_of(workload: WorkloadKind) -> Vec<String> {
        ALL.iter().filter(|it| it.value("workload") == Some(workload.name())).map(Self::id).collect()
    }

    /// Returns all arguments to `gloomers test`, including the node arguments.
    #[cfg(test)]
    pub fn command(&self) -> String {
        let Self { options, arguments, .. } = self;
        if arguments.is_empty() { (*options).to_owned() } else { format!("{options} -- {arguments}") }
    }

    /// Returns whether a test has the same conditions as the [efficiency](Challenge::efficiency) challenges.
    pub fn is_efficiency_test(test: &TestConfig) -> bool {
        test.workload == WorkloadKind::Broadcast
            && test.nodes.len() == EFFICIENCY_NODES
            && test.latency.mean_ms == EFFICIENCY_LATENCY_MS
            && (test.rate - EFFICIENCY_RATE).abs() < f64::EPSILON
            && test.scenario.plan().is_none()
    }

    /// Returns the limits that the judge applies to a test of this challenge. They hold only under the challenge's own
    /// load and network. The limits that we have set for the built-in nodes are not among them.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the published limits are whole")]
    pub fn limits_for(&self, test: &TestConfig) -> Option<ChallengeLimits> {
        if !self.has_published_limits() || !test.has_challenge_rules || !self.has_same_conditions(test) {
            return None;
        }
        Some(ChallengeLimits {
            challenge: self.name,
            msgs_per_op: self.limits.msgs_per_op? as u32,
            median_ms: self.limits.median_ms? as u32,
            max_ms: self.limits.max_ms? as u32,
        })
    }

    /// Returns whether a test has the load and the network of this efficiency challenge.
    fn has_same_conditions(&self, test: &TestConfig) -> bool {
        Self::is_efficiency_test(test)
            && self.time_limit_s().is_some_and(|required_s| test.time_limit.as_secs() >= required_s)
            && test.concurrency == test.nodes.len()
            && Self::is_undisturbed(test)
    }

    fn time_limit_s(&self) -> Option<u64> {
        self.value("time-limit")?.parse().ok()
    }

    /// Returns whether a test has the default kind of network, no faults, and a quiet machine with one processor.
    fn is_undisturbed(test: &TestConfig) -> bool {
        let defaults = TestConfig::default();
        test.latency.shape == defaults.latency.shape
            && test.delivery == defaults.delivery
            && !test.has_faults()
            && matches!(test.jitter, Jitter::None | Jitter::Quiet)
            && test.processors == 1
    }

    /// Returns a note if the challenge has limits that do not apply to a test.
    pub fn note_on_limits(&self, test: &TestConfig) -> Option<String> {
        if !self.has_published_limits() || test.limits.is_some() {
            return None;
        }
        let name = self.name;
        let command = format!("gloomers test --challenge {name}");
        Some(format!("the limits of {name} are checked only under its own load and network, as in `{command}`"))
    }

    /// Returns whether the limits come from Gossip Glomers. The limits that we have added do not cover latency.
    const fn has_published_limits(&self) -> bool {
        self.limits.max_ms.is_some()
    }

    /// Returns the broadcast challenges that limit both messages per operation and latency.
    pub fn efficiency() -> impl Iterator<Item = &'static Self> {
        ALL.iter().filter(|challenge| challenge.has_published_limits())
    }

    /// Returns the challenge as it applies to users' programs: only the published limits and `--challenge-rules` count.
    pub fn published(&self) -> Self {
        let limits = if self.has_published_limits() { self.limits } else { Metrics::default() };
        Self { arguments: "", limits, strict: false, ..*self }
    }

    /// Returns whether an attempt is valid, complete and within the limits. In a strict challenge, every operation must
    /// also have succeeded.
    pub fn is_met(&self, attempt: &ChallengeResult) -> bool {
        let SuccessCount { ok, total } = attempt.success_count;
        attempt.grade == Grade::Met
            && attempt.metrics.meet(&self.limits)
            && attempt.shortcoming.is_none()
            && (ok == total || !self.strict)
    }

    /// Returns whether a run fell behind a rate that it had to keep. Only the built-in nodes have to, because the
    /// published challenges do not limit throughput.
    fn lacks_throughput(&self, assessment: &Assessment) -> bool {
        self.strict && assessment.results.extended.as_ref().is_some_and(|it| it.throughput.shortfall().is_some())
    }
}

impl ChallengeResult {
    /// Returns the grade of a challenge that was not met, followed by its finding, or else by the measurements and the
    /// limits: `missed: 41 msgs/op, 90 / 120 ms (limit: 30 msgs/op, 400 / 600 ms)`.
    pub fn reason(&self, challenge: &Challenge) -> String {
        table::reason(challenge, self)
    }

    /// Collects what the table shows about a run.
    pub fn of(challenge: &Challenge, assessment: &Assessment) -> Self {
        let results = &assessment.results;
        let GradeReasons { grade, shown_check, shortcoming } = GradeReasons::of(challenge, assessment);

        // The table already shows the shortcoming and the finding of `shown_check`, so neither is repeated.
        let finding = shown_check.map(CheckOutcome::reason).filter(|reason| Some(reason) != shortcoming.as_ref());
        let advisories = assessment.strict_findings.iter().chain(&assessment.advice);
        let warnings = advisories.filter(|outcome| Some(*outcome) != shown_check);

        Self {
            grade,
            passes_maelstrom: results.maelstrom_verdict() == Some(Verdict::True),
            finding,
            warnings: warnings.map(CheckOutcome::reason).collect(),
            metrics: Metrics::of(results),
            shortcoming,
            success_count: SuccessCount::of(results),
        }
    }
}

/// The judge's grade of a run, and the reasons that the table gives for it.
struct GradeReasons<'a> {
    grade: Grade,
    /// The check whose finding explains the grade.
    shown_check: Option<&'a CheckOutcome>,
    /// See [`ChallengeResult::shortcoming`].
    shortcoming: Option<String>,
}

impl<'a> GradeReasons<'a> {
    /// Grades a run, and picks the first shortcoming that applies: the run was cut short, it missed a rule of the
    /// challenge, a limit could not be measured, or its throughput was too low.
    fn of(challenge: &Challenge, assessment: &'a Assessment) -> Self {
        let (grade, deciding_check) = grade_with_check(assessment);

        // If the run was cut short, the checkers' findings may be an artifact of that.
        let cut_short = assessment.not_passed_if_strict().into_iter().find(|it| it.check == Check::Completed);
        if let Some(outcome) = cut_short {
            return Self { grade, shown_check: Some(outcome), shortcoming: Some(outcome.summary()) };
        }

        let shortcoming = if grade == Grade::Missed {
            deciding_check.map(CheckOutcome::summary)
        } else if unmeasured_limit(assessment).is_some() {
            Some("the machine was too busy".to_owned())
        } else if challenge.lacks_throughput(assessment) {
            Some("too few operations".to_owned())
        } else {
            None
        };
        Self { grade, shown_check: deciding_check, shortcoming }
    }
}

/// Grades a run by its most serious finding, even if the run ended early. Also returns the check that explains the
/// grade, if it needs an explanation.
fn grade_with_check(assessment: &Assessment) -> (Grade, Option<&CheckOutcome>) {
    if let Some(outcome) = assessment.failed().find(|it| it.check.row().required_by == RequiredBy::Maelstrom) {
        return (Grade::Invalid, Some(outcome));
    }
    // A cause has a lower rank than its effects, so this picks the most likely cause.
    if let Some(outcome) = assessment.failed_or_cut_short().min_by_key(|it| it.check.row().rank) {
        // A missed limit needs no explanation, because the table shows it beside the metric.
        return (Grade::Missed, if outcome.check == Check::Limits { None } else { Some(outcome) });
    }
    match assessment.not_passed().next() {
        Some(outcome) => (Grade::Unknown, Some(outcome)),
        None => (Grade::Met, unmeasured_limit(assessment)),
    }
}

/// Returns the check of the limits if the judge set it aside, because the workbench was too late with its deliveries.
fn unmeasured_limit(assessment: &Assessment) -> Option<&CheckOutcome> {
    assessment.set_aside().find(|it| it.check == Check::Limits)
}
