//! Tests the judge with nodes that lie. An honest run shows which [lies](super::lies) can be told about a workload's
//! replies. Each lie then gets a run of its own, which must fail unless [`ALLOWED`] has a reason.

use std::collections::BTreeSet;

use gossip_gloomers_checker::check::Verdict;
use gossip_gloomers_runtime::time::{Duration, Time};
use gossip_gloomers_simulator::runner::TestConfig;
use gossip_gloomers_simulator::workload::WorkloadKind;
use serde_json::Value as Json;

use super::lies::Edit::{
    Add, ChangeType, Decrement, DropFirst, Increment, Invent, Null, RenameKey, Repeat, Reverse, Zero,
};
use super::lies::{Edit, Lie};
use super::tapped_nodes::{self, Tap};

/// The length of a lie's first run. There are hundreds of lies, and most of them show at once.
const SHORT_RUN: Duration = Duration::from_secs(2);
/// The length of a second run for a lie that went unnoticed. A short run may have too few requests of a rare type.
const LONG_RUN: Duration = Duration::from_secs(30);

/// A short test of one workload, under the rules of its challenge or else under `--strict`.
struct Trial {
    options: &'static str,
    /// The types of reply that the run must contain, besides `init_ok`.
    replies: &'static [&'static str],
}

const TRIALS: [Trial; 10] = [
    Trial { options: "--challenge 1 --rate 5", replies: &["echo_ok"] },
    Trial { options: "--challenge 2 --rate 10", replies: &["generate_ok"] },
    Trial { options: "--challenge 3b --node-count 2", replies: &["topology_ok", "broadcast_ok", "read_ok"] },
    Trial { options: "--challenge 4 --rate 15", replies: &["add_ok", "read_ok"] },
    Trial { options: "--challenge 4-both-ways --rate 15", replies: &["add_ok", "read_ok"] },
    Trial {
        options: "--challenge 5b --rate 100 --key-count 2",
        replies: &["send_ok", "poll_ok", "commit_offsets_ok", "list_committed_offsets_ok"],
    },
    Trial { options: "--challenge 6b --rate 50", replies: &["txn_ok"] },
    Trial { options: "-w g-set --strict --node-count 2 --rate 10", replies: &["add_ok", "read_ok"] },
    Trial {
        options: "-w lin-kv --strict --node-count 1 --rate 80",
        replies: &["read_ok", "write_ok", "cas_ok", "error"],
    },
    Trial { options: "-w txn-list-append --strict --node-count 1 --rate 20", replies: &["txn_ok"] },
];

/// Lies that pass, because the changed reply claims nothing false.
struct Allowance {
    place: &'static str,
    edits: &'static [Edit],
    why: &'static str,
}

const ALLOWED: &[Allowance] = &[
    Allowance { place: "init_ok", edits: &[Add], why: "init_ok may have any further keys" },
    Allowance { place: "generate_ok.id", edits: &[Invent, ChangeType], why: "the IDs are still unique" },
    Allowance { place: "read_ok.messages", edits: &[Repeat, Reverse], why: "the list stands for the same set" },
    Allowance { place: "read_ok.value", edits: &[Reverse], why: "a set has no order" },
    Allowance {
        place: "list_committed_offsets_ok.offsets.*",
        edits: &[Increment],
        why: "a client that starts after the committed offset skips no message",
    },
    Allowance {
        place: "list_committed_offsets_ok.offsets",
        edits: &[Add],
        why: "the further log has no message that a client could skip",
    },
    Allowance { place: "error", edits: &[Add, DropFirst, RenameKey], why: "Maelstrom has no schema for errors" },
    Allowance { place: "error.text", edits: &[Invent, Zero, Null, ChangeType], why: "an error's text is for people" },
    Allowance {
        place: "error.code",
        edits: &[Increment, Decrement, Invent, Zero, Null, ChangeType],
        why: "the request did fail, and an unknown code only leaves its outcome open",
    },
];

/// Collects the lies that could be told about the replies of a run.
#[derive(Default)]
struct PossibleLies(BTreeSet<Lie>);

impl Tap for PossibleLies {
    fn on_reply(&mut self, line: &str, _: Time) -> Option<String> {
        let mut message: Json = serde_json::from_str(line).expect("a node prints JSON");
        self.0.extend(Lie::all_about(message["body"].take()));
        None
    }
}

struct Liar {
    lie: Lie,
    first_false_reply: Option<String>,
}

impl Liar {
    fn new(lie: &Lie) -> Self {
        Self { lie: lie.clone(), first_false_reply: None }
    }
}

impl Tap for Liar {
    fn on_reply(&mut self, line: &str, _: Time) -> Option<String> {
        // Parsing the other replies would only cost time.
        if !line.contains(self.lie.reply_type()) {
            return None;
        }
        let mut message: Json = serde_json::from_str(line).expect("a node prints JSON");
        if !self.lie.tell(&mut message["body"]) {
            return None;
        }
        self.first_false_reply.get_or_insert_with(|| message["body"].to_string());
        Some(message.to_string())
    }
}

impl Trial {
    fn config(&self) -> TestConfig {
        let seed = std::env::var("SEED").unwrap_or_else(|_| "1".to_owned());
        let config = tapped_nodes::config(&format!("{} --seed {seed}", self.options));
        TestConfig { time_limit: SHORT_RUN, ..config }
    }

    /// Runs the honest nodes, which must pass, and returns the lies that they could have told.
    fn possible_lies(&self) -> BTreeSet<Lie> {
        let (judgement, PossibleLies(lies)) = tapped_nodes::run(&self.config(), PossibleLies::default());
        assert_eq!(judgement.verdict(), Verdict::True, "{}: {:?}", self.options, judgement.failure());

        let expected: BTreeSet<_> = self.replies.iter().copied().chain(["init_ok"]).collect();
        let seen: BTreeSet<_> = lies.iter().map(Lie::reply_type).collect();
        assert_eq!(seen, expected, "{}", self.options);
        lies
    }
}

/// Runs nodes that tell a lie, and describes the problem if the verdict is not the expected one.
fn misjudgement(config: &TestConfig, lie: &Lie) -> Option<String> {
    let (judgement, liar) = tapped_nodes::run(config, Liar::new(lie));
    let Some(reply) = liar.first_false_reply else { return Some("it changed no reply".to_owned()) };

    let allowance = ALLOWED.iter().find(|it| it.place == lie.place && it.edits.contains(&lie.edit));
    let mut verdict = judgement.verdict();
    if allowance.is_none() && verdict != Verdict::False {
        let long_test = TestConfig { time_limit: LONG_RUN, ..config.clone() };
        let (judgement, _) = tapped_nodes::run(&long_test, Liar::new(lie));
        verdict = judgement.verdict();
    }

    match (verdict, allowance) {
        (Verdict::False, None) | (Verdict::True, Some(_)) => None,
        (_, None) => Some(format!("the run is {} despite {reply}", verdict.word())),
        (_, Some(Allowance { why, .. })) => Some(format!("the run is {}, although {why}", verdict.word())),
    }
}

#[test]
fn every_workload_has_a_trial() {
    let tried = TRIALS.map(|trial| trial.config().workload);
    for workload in WorkloadKind::MAELSTROM {
        assert!(tried.contains(&workload), "{}", workload.name());
    }
}

#[test]
fn a_node_that_lies_fails_unless_its_lie_is_allowed() {
    let mut problems = Vec::new();
    let mut told = BTreeSet::new();
    for trial in TRIALS {
        let config = trial.config();
        for lie in trial.possible_lies() {
            if let Some(problem) = misjudgement(&config, &lie) {
                problems.push(format!("{} --seed {}: {lie}: {problem}", trial.options, config.seed));
            }
            told.insert(lie);
        }
    }

    for edit in Edit::ALL {
        assert!(told.iter().any(|lie| lie.edit == edit), "{edit:?} changed no reply");
    }
    for allowance in ALLOWED {
        let lies = allowance.edits.iter().map(|edit| Lie { place: allowance.place.to_owned(), edit: *edit });
        let stale = lies.filter(|lie| !told.contains(lie));
        problems.extend(stale.map(|lie| format!("{lie} is allowed, but no node told it")));
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
