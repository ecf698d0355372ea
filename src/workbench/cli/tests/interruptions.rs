//! Tests which findings are explained after Ctrl-C.

use std::sync::{Arc, Mutex};

use gossip_gloomers_checker::check::SearchBudget;
use gossip_gloomers_checker::history::Op;
use gossip_gloomers_diagnosis::diagnose::{FinishedTest, diagnose};
use gossip_gloomers_simulator::judge::judge;
use gossip_gloomers_simulator::runner::{HostResources, TestConfig, Watch, execute};

use super::tapped_nodes::{config, tapped_nodes};
use super::wrong_solutions::{Mistake, Scope, WrongSolution};

/// Presses Ctrl-C once the history has this many further entries.
struct InterruptAfter(usize);

impl Watch for InterruptAfter {
    fn on_op(&mut self, _: &Op) {
        self.0 = self.0.saturating_sub(1);
    }

    fn is_interrupted(&self) -> bool {
        self.0 == 0
    }
}

/// Interrupts a test after some entries of its history, and returns the findings that its report shows or counts.
fn findings_after(entries: usize, config: &TestConfig) -> Vec<String> {
    let outcome = execute(config, &HostResources::default(), &mut InterruptAfter(entries)).expect("the test starts");
    let test = FinishedTest::new(config, outcome);
    assert!(test.setting.has_interrupted_history());

    let findings = diagnose(&test, &judge(&test.outcome, config, SearchBudget::Steps)).findings;
    let mut titles: Vec<_> =
        findings.explanations.iter().map(|it| format!("{}: {}", it.topic.name(), it.title)).collect();
    if findings.omitted > 0 {
        titles.push(format!("{} more", findings.omitted));
    }
    titles
}

#[test]
fn correct_nodes_get_no_finding_wherever_they_are_interrupted() {
    let mut accusations = Vec::new();
    for challenge in ["1", "2", "3c", "3d", "4", "5a", "5b", "6a", "6c"] {
        for (seed, entries) in [1, 2, 5, 20, 101, 400, 1501].into_iter().enumerate() {
            let config = config(&format!("--challenge {challenge} --rate 100 --nemesis-interval 2 --seed {seed}"));
            for finding in findings_after(entries, &config) {
                accusations.push(format!("{challenge}, after {entries} entries: {finding}"));
            }
        }
    }
    assert!(accusations.is_empty(), "{accusations:#?}");
}

#[test]
fn a_failure_that_no_recovery_could_undo_is_still_explained() {
    for (challenge, mistake, topic) in [
        ("2", Mistake::RepeatsIds, "duplicate id"),
        ("2", Mistake::Refuses, "no success"),
        ("3d", Mistake::Invents, "invented"),
        ("5a", Mistake::RepeatsOffsets, "inconsistent-offsets"),
    ] {
        let mut config = config(&format!("--challenge {challenge} --seed 1"));
        config.subject = tapped_nodes(&config, Arc::new(Mutex::new(WrongSolution::new(mistake, Scope::Everywhere))));
        let findings = findings_after(200, &config);
        assert!(findings.first().is_some_and(|first| first.starts_with(topic)), "{mistake:?}: {findings:?}");
    }
}
