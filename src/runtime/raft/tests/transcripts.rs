//! What replicas say to each other, step by step, in files to read and compare.
//!
//! Each file of `transcripts/` has lines with commands, after `>`, and below each what happened. After an intended
//! change,
//! `GOLDEN=write cargo test --lib raft::tests::transcripts` writes them anew; commit the difference with it.
//!
//! * `cluster 5 10ms` starts nodes without disks that are 10 ms apart; `cluster 5 10ms disks`, with disks.
//! * `write n1` and `read n1` are requests of clients.
//! * `run 30ms` lets time pass and lists the messages; `skip 30ms` does not list them.
//! * `cut n0 n1` separates these nodes from the others, and `heal` ends that; `kill n0`, `start n0`.
//! * `nodes` describes every node.

use std::fmt::Write as _;
use std::path::Path;

use super::cluster::{Cluster, Conditions, Letter, Mutant};
use crate::raft::{Append, Body, Message, Progress, Report, Role};
use crate::time::Duration;

impl std::fmt::Display for Letter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { from, to, message: Message { term, body, .. }, entries, .. } = self;
        write!(f, "n{from} -> n{to}  term {term}  ")?;
        match body {
            Body::Append(Append { after, commit, holders, read, route, .. }) => {
                write!(f, "{} entries after {}, commit {commit}, {holders} hold them", entries.len(), after.index)?;
                if *read > 0 {
                    write!(f, ", reads up to {read}")?;
                }
                route.hops.iter().try_for_each(|hop| write!(f, ", on to n{}", hop.node))
            }
            Body::Report(Report { progress, read, .. }) => {
                match progress {
                    Progress::Matches(index) => write!(f, "has {index}")?,
                    Progress::Lacks(index) => write!(f, "lacks {index}")?,
                    Progress::Received(bytes) => write!(f, "has {bytes} bytes of the snapshot")?,
                }
                write!(f, ", {} commands, reads up to {read}", entries.len())
            }
            Body::Vote(ballot, last) => {
                write!(f, "asks for a vote ({ballot:?}), has {} of term {}", last.index, last.term)
            }
            Body::Voted { ballot, granted, .. } => {
                write!(f, "votes {} ({ballot:?})", if *granted { "yes" } else { "no" })
            }
            Body::Hello { answers, .. } => f.write_str(if *answers { "knows of it" } else { "is new" }),
            Body::Snapshot { at, .. } => write!(f, "a snapshot up to {}", at.index),
        }
    }
}

fn duration(text: &str) -> Duration {
    let number = |text: &str| text.parse().unwrap_or_else(|_| panic!("{text} is no number"));
    match text.strip_suffix("ms") {
        Some(ms) => Duration::from_millis(number(ms)),
        None => Duration::from_secs(number(text.strip_suffix('s').expect("a unit"))),
    }
}

fn node(text: &str) -> usize {
    text.strip_prefix('n').and_then(|index| index.parse().ok()).unwrap_or_else(|| panic!("{text} is no node"))
}

fn cluster(nodes: &str, latency: &str, has_disks: bool) -> Cluster {
    let conditions =
        Conditions { has_disks, ..Conditions::calm(nodes.parse().expect("a number of nodes"), duration(latency)) };
    Cluster::new(conditions, 1, Mutant::NONE)
}

/// Lets time pass; lists messages and answers.
fn run(cluster: &mut Cluster, length: Duration) -> String {
    let (start, answered) = (cluster.now, cluster.took.len());
    cluster.posted = Some(Vec::new());
    cluster.run_until(start + length);
    let mut text = String::new();
    for (at, letter) in cluster.posted.take().into_iter().flatten() {
        writeln!(text, "{:>6} ms  {letter}", at.since(start).as_millis()).expect("it takes text");
    }
    for (node, took) in &cluster.took[answered..] {
        writeln!(text, "n{node} has answered after {} ms", took.as_millis()).expect("it takes text");
    }
    text
}

fn describe(cluster: &Cluster) -> String {
    let nodes = 0..cluster.conditions.nodes;
    let line = |node: usize| match cluster.raft(node) {
        None => format!("n{node} is dead\n"),
        Some(raft) => {
            let role = match raft.role {
                Role::Learner(_) => "has no state",
                Role::Follower => "follows",
                Role::Candidate(_) => "campaigns",
                Role::Leader(_) => "leads",
            };
            format!("n{node} {role}, term {}, has {}, commit {}\n", raft.term, raft.log.last().index, raft.commit)
        }
    };
    nodes.map(line).collect()
}

/// Carries out a command; returns what there is to tell.
fn step(cluster: &mut Option<Cluster>, command: &str) -> String {
    let words: Vec<&str> = command.split_whitespace().collect();
    if let ["cluster", nodes, latency, ref disks @ ..] = words[..] {
        *cluster = Some(self::cluster(nodes, latency, *disks == ["disks"]));
        return String::new();
    }
    let cluster = cluster.as_mut().expect("there is a cluster");
    match words[..] {
        ["write", at] => assert!(cluster.request(node(at), false), "{at} is dead"),
        ["read", at] => assert!(cluster.request(node(at), true), "{at} is dead"),
        ["kill", at] => cluster.kill(node(at)),
        ["start", at] => cluster.start(node(at)),
        ["heal"] => cluster.cut.clear(),
        ["cut", ref side @ ..] => {
            let side: Vec<usize> = side.iter().map(|at| node(at)).collect();
            let nodes = 0..cluster.conditions.nodes;
            let pairs = nodes.clone().flat_map(|from| nodes.clone().map(move |to| (from, to)));
            cluster.cut = pairs.filter(|(from, to)| side.contains(from) != side.contains(to)).collect();
        }
        ["skip", length] => drop(run(cluster, duration(length))),
        ["run", length] => return run(cluster, duration(length)),
        ["nodes"] => return describe(cluster),
        _ => panic!("unknown command: {command}"),
    }
    String::new()
}

#[test]
fn replicas_say_what_the_transcripts_say() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("raft/tests/transcripts");
    for entry in folder.read_dir().expect("a folder") {
        let path = entry.expect("readable").path();
        let expected = std::fs::read_to_string(&path).expect("readable");
        let (mut cluster, mut actual) = (None, String::new());
        for line in expected.lines().filter(|line| line.starts_with('#') || line.starts_with('>')) {
            actual.push_str(line);
            actual.push('\n');
            if let Some(command) = line.strip_prefix('>') {
                actual.push_str(&step(&mut cluster, command));
            }
        }
        if std::env::var_os("GOLDEN").is_some_and(|value| value == "write") {
            std::fs::write(&path, actual).expect("writable");
        } else {
            assert_eq!(actual, expected, "{}", path.display());
        }
    }
}
