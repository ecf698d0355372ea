//! Random faults, and what must hold after them.

use rand::RngExt as _;

use super::cluster::{Cluster, Conditions, Haste, Mutant, require};
use crate::raft::message::{Ballot, Body};
use crate::raft::{ELECTION_TIMEOUT, Message, Piece, Position, Raft, Role};
use crate::time::{Duration, Time};

/// The conditions of a seed.
pub(super) fn conditions(seed: u64) -> Conditions {
    Conditions {
        nodes: [3, 5, 4, 2, 7][usize::try_from(seed % 5).expect("small")],
        has_disks: (seed / 5).is_multiple_of(2),
        max_delay: Duration::from_millis([0, 0, 20][usize::try_from(seed / 10 % 3).expect("small")]),
        latency: Duration::from_millis([0, 10, 100, 300][usize::try_from(seed / 30 % 4).expect("small")]),
        is_constant: false,
        lost: [0, 0, 10][usize::try_from(seed / 120 % 3).expect("small")],
        doubled: [0, 10][usize::try_from(seed / 360 % 2).expect("small")],
        haste: [Haste::Never, Haste::Always, Haste::WithRestarts, Haste::WithCuts]
            [usize::try_from(seed % 7 / 2).expect("small")],
    }
}

/// Runs a cluster for half a minute with random requests and faults, heals it, and demands that it works again.
pub(super) fn run(conditions: Conditions, seed: u64, mutant: Mutant) {
    let nodes = conditions.nodes;
    let mut cluster = Cluster::new(conditions, seed, mutant);
    for _ in 0..3 {
        load(&mut cluster, Duration::from_secs(2), false);
        load(&mut cluster, Duration::from_secs(8), true);
        cluster.cut.clear();
        (0..nodes).for_each(|node| cluster.start(node));
    }
    cluster.run_until(cluster.now + Duration::from_secs(10));
    let before = cluster.answered;
    (0..nodes).for_each(|node| {
        cluster.request(node, false);
    });
    cluster.run_until(cluster.now + Duration::from_secs(5));
    let answered = cluster.answered - before;
    require(answered >= nodes, || {
        format!("{answered} of {nodes} requests are answered after the heal: {}", cluster.describe())
    });
}

/// Sends requests to random nodes, and has something fail from time to time.
fn load(cluster: &mut Cluster, duration: Duration, fails: bool) {
    let (until, nodes) = (cluster.now + duration, cluster.conditions.nodes);
    while cluster.now < until {
        let (node, reads) = (cluster.rng.random_range(0..nodes), cluster.rng.random());
        cluster.request(node, reads);
        let pause = Duration::from_millis(cluster.rng.random_range(1..150));
        cluster.run_until(cluster.now + pause);
        if fails && cluster.rng.random_ratio(1, 5) {
            fail(cluster);
        }
        if fails && cluster.conditions.haste == Haste::WithCuts {
            replace_leader(cluster);
        } else if fails && cluster.conditions.haste != Haste::Never {
            let node = cluster.rng.random_range(0..nodes);
            cluster.time_out(node);
            if cluster.conditions.has_disks && cluster.conditions.haste == Haste::WithRestarts {
                cluster.time_out((node + 1) % nodes);
                cluster.run_until(cluster.now + cluster.conditions.latency);
                cluster.kill((node + 2) % nodes);
                cluster.start((node + 2) % nodes);
            }
        }
    }
}

/// Cuts off the leader with a command that nobody else has, and has another node take its place.
fn replace_leader(cluster: &mut Cluster) {
    let Conditions { nodes, latency, .. } = cluster.conditions;
    if let Some(leader) = cluster.leader() {
        cluster.isolate(leader);
        cluster.request(leader, false);
        let next = (leader + cluster.rng.random_range(1..nodes)) % nodes;
        cluster.time_out(next);
        cluster.run_until(cluster.now + latency * 5);
    }
    cluster.cut.clear();
}

/// Kills or starts a node, or changes who hears whom.
fn fail(cluster: &mut Cluster) {
    let nodes = cluster.conditions.nodes;
    let node = cluster.rng.random_range(0..nodes);
    match cluster.rng.random_range(0..9) {
        // Without disks, most nodes must remember at any time.
        0 | 1 if cluster.conditions.has_disks || cluster.remember() > nodes / 2 + 1 => {
            cluster.kill(node);
            // Its disk may be lost as well, if a majority remembers.
            if cluster.conditions.has_disks && cluster.remember() > nodes / 2 && cluster.rng.random_ratio(1, 3) {
                cluster.wipe(node);
            }
            if cluster.rng.random() {
                cluster.start(node);
            }
        }
        2 | 3 => (0..nodes).for_each(|node| cluster.start(node)),
        4 => {
            let side: Vec<bool> = (0..nodes).map(|_| cluster.rng.random()).collect();
            let pairs = (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to)));
            cluster.cut = pairs.filter(|(from, to)| side[*from] != side[*to]).collect();
        }
        // Those that hear the leader are not heard by it, until it steps down.
        5 => {
            let deaf = cluster.leader().unwrap_or(node);
            cluster.cut = (0..nodes).map(|node| (node, deaf)).collect();
            cluster.run_until(cluster.now + 3 * ELECTION_TIMEOUT);
        }
        6 => cluster.cut = (0..nodes).map(|_| (node, cluster.rng.random_range(0..nodes))).collect(),
        _ => cluster.cut.clear(),
    }
}

#[test]
fn replicas_agree_and_answer_again_after_any_faults() {
    let seeds = std::env::var("SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(60);
    for seed in 0..seeds {
        let run = std::panic::catch_unwind(|| run(conditions(seed), seed, Mutant::NONE));
        assert!(run.is_ok(), "seed {seed} fails: {:?}", conditions(seed));
    }
}

#[test]
fn a_vote_for_a_founder_counts_only_if_a_cluster_began_with_it() {
    let mut raft = Raft::new(3, 4, 30, 1, Duration::ZERO);
    let mut hear = |from: usize, term: u64, is_learning: bool, body: Body| {
        let message = Message { term, memories: (10 + from as u64, 0), is_learning, body };
        raft.on_message(from, &message, std::iter::empty(), Piece::default(), Time::ZERO);
        raft.is_learning()
    };
    assert!(hear(0, 4, true, Body::Vote(Ballot::Founding, Position::default())));
    // All that remembers another cluster, which has lost its majority.
    assert!(hear(1, 2, false, Body::Hello { answers: true, founded: 2 }));
    assert!(hear(1, 4, false, Body::Hello { answers: true, founded: 2 }));
    assert!(!hear(2, 4, false, Body::Hello { answers: true, founded: 4 }));
}

#[test]
fn another_leader_serves_within_two_and_a_half_time_outs() {
    let seeds = std::env::var("SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(100);
    let mut slow = 0;
    for seed in 0..seeds {
        let latency = Duration::from_millis([0, 10, 50][usize::try_from(seed % 3).expect("small")]);
        let conditions = Conditions { has_disks: seed % 2 == 0, is_constant: false, ..Conditions::calm(5, latency) };
        let mut cluster = settled(conditions, seed);
        let leader = cluster.leader().unwrap_or_else(|| panic!("seed {seed} has no leader: {}", cluster.describe()));
        if seed % 4 < 2 {
            cluster.kill(leader);
        } else {
            cluster.isolate(leader);
        }
        let failed = cluster.now;
        // Until then, answers to earlier requests may be on their way.
        cluster.run_until(failed + Duration::from_millis(300));
        let before = cluster.answered;
        while cluster.answered == before {
            cluster.request((leader + 1) % 5, false);
            cluster.run_until(cluster.now + Duration::from_millis(5));
        }
        slow += u64::from(cluster.now.since(failed) > ELECTION_TIMEOUT * 5 / 2);
    }
    assert!(slow * 100 <= seeds, "{slow} of {seeds} took longer");
}

#[test]
fn another_leader_serves_although_votes_take_longer_than_they_are_awaited() {
    let seeds = std::env::var("SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(10);
    for (latency, seed) in [600, 800, 1000].into_iter().flat_map(|latency| (0..seeds).map(move |seed| (latency, seed)))
    {
        let latency = Duration::from_millis(latency);
        let conditions = Conditions { has_disks: true, is_constant: seed % 2 == 0, ..Conditions::calm(5, latency) };
        let mut cluster = Cluster::new(conditions, seed, Mutant::NONE);
        for _ in 0..2 {
            let former = cluster.leader();
            if let Some(leader) = former {
                cluster.isolate(leader);
            }
            cluster.run_until(cluster.now + Duration::from_secs(15));
            let leader = cluster.leader().filter(|leader| Some(*leader) != former);
            assert!(leader.is_some(), "{latency:?}, seed {seed}: {}", cluster.describe());
            // It remains the leader.
            cluster.run_until(cluster.now + Duration::from_secs(10));
            assert_eq!(cluster.leader(), leader, "{latency:?}, seed {seed}: {}", cluster.describe());
            cluster.cut.clear();
        }
    }
}

#[test]
fn the_only_node_that_reaches_a_majority_is_elected() {
    for seed in 0..30 {
        let conditions = Conditions { has_disks: true, ..Conditions::calm(5, Duration::from_millis(10)) };
        let mut cluster = settled(conditions, seed);
        // All have the same log.
        cluster.run_until(cluster.now + Duration::from_secs(1));
        cluster.kill(0);
        let others = (2..5).flat_map(|one| (2..5).map(move |other| (one, other)));
        cluster.cut = others.collect();
        cluster.run_until(cluster.now + Duration::from_secs(15));
        assert_eq!(cluster.leader(), Some(1), "seed {seed}: {}", cluster.describe());
    }
}

#[test]
fn a_leader_that_hears_nobody_is_replaced_although_all_hear_it() {
    for seed in 0..20 {
        let conditions = Conditions { has_disks: true, ..Conditions::calm(3, Duration::from_millis(10)) };
        let mut cluster = settled(conditions, seed);
        let former = cluster.leader().expect("nothing has failed");
        cluster.cut = (0..3).map(|node| (node, former)).collect();
        cluster.run_until(cluster.now + 3 * ELECTION_TIMEOUT);
        let leader = cluster.leader().filter(|leader| *leader != former);
        assert!(leader.is_some(), "seed {seed}: {}", cluster.describe());
    }
}

#[test]
fn no_follower_stays_behind_however_much_clients_write() {
    // There is a new snapshot in every tenth of a round trip.
    let mut cluster = Cluster::new(Conditions::calm(5, Duration::from_millis(100)), 1, Mutant::NONE);
    cluster.run_until(cluster.now + Duration::from_secs(5));
    let leader = cluster.leader().expect("nothing has failed");
    for number in 0..5_000 {
        if number == 1_000 {
            cluster.isolate((leader + 1) % 5);
        } else if number == 2_000 {
            cluster.cut.clear();
        }
        cluster.request(leader, false);
        cluster.run_until(cluster.now + Duration::from_millis(1));
    }
    let applied = |node: usize| cluster.raft(node).map_or(0, |raft| raft.applied);
    let least = (0..5).map(applied).min().unwrap_or_default();
    assert!(least + 1_000 > applied(leader), "{}", cluster.describe());
}

/// A cluster where nothing has failed, after some requests.
fn settled(conditions: Conditions, seed: u64) -> Cluster {
    let mut cluster = Cluster::new(conditions, seed, Mutant::NONE);
    load(&mut cluster, Duration::from_secs(5), false);
    cluster
}

/// Sends requests to a node, much more often than messages come back.
fn ask_often(cluster: &mut Cluster, node: usize, reads: bool) {
    for _ in 0..100 {
        cluster.request(node, reads);
        cluster.run_until(cluster.now + Duration::from_millis(20));
    }
}

#[test]
fn a_restarted_node_learns_what_it_has_forgotten_however_much_it_is_asked() {
    let mut cluster = settled(Conditions::calm(3, Duration::from_millis(50)), 1);
    let node = cluster.leader().map_or(0, |leader| (leader + 1) % 3);
    cluster.kill(node);
    cluster.run_until(cluster.now + Duration::from_secs(1));
    cluster.start(node);
    ask_often(&mut cluster, node, false);
    assert_eq!(cluster.remember(), 3, "{}", cluster.describe());
}

#[test]
fn lost_commands_are_sent_again_though_reads_are_answered() {
    let conditions = Conditions { has_disks: true, ..Conditions::calm(3, Duration::from_millis(10)) };
    let mut cluster = settled(conditions, 1);
    let leader = cluster.leader().expect("there is one");
    let node = (leader + 1) % 3;
    cluster.cut.insert((node, leader));
    let before = cluster.answered;
    for _ in 0..100 {
        cluster.request(node, false);
    }
    cluster.run_until(cluster.now + Duration::from_millis(200));
    cluster.cut.clear();
    ask_often(&mut cluster, node, true);
    let answered = cluster.answered - before;
    assert!(answered >= 190, "{answered} of 200 are answered: {}", cluster.describe());
}

/// The text of equal states may differ, as that of a hash map does.
#[test]
fn pieces_of_the_snapshots_of_two_leaders_are_never_joined() {
    let mut raft = Raft::new(2, 3, 1, 1, Duration::ZERO);
    raft.role = Role::Follower;
    let at = Position { term: 1, index: 9 };
    let mut hear = |from, text: &str, piece: std::ops::Range<usize>| {
        let (offset, is_last, sum) = (piece.start as u64, piece.end == text.len(), crc32fast::hash(text.as_bytes()));
        raft.on_snapshot(from, (at, sum), offset, is_last, &text[piece], Time::ZERO);
        raft.snapshot.text.clone()
    };
    let [first, second] = ["ab cd", "cd ab"];
    assert_eq!(hear(0, first, 0..3), "");
    assert_eq!(hear(1, second, 3..5), "", "half of each would have one key twice");
    assert_eq!(hear(1, second, 0..3), "");
    assert_eq!(hear(1, second, 3..5), second);
}
