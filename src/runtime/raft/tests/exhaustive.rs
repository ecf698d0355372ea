//! Orders of events in a small cluster: three nodes, and whatever may happen to their messages.
//!
//! Which faults at which time is tried by [`super::placements`], also while the cluster is bootstrapped.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::thread;

use super::cluster::{Letter, client};
use crate::deadlines::Deadlines;
use crate::raft::invariants::Invariants;
use crate::raft::{Raft, Role, Session, Timer};
use crate::storage::{Batch, MemoryLog};
use crate::time::{Duration, Time};

/// The time of all events: a lost message and a late one look the same.
const NOW: Time = Time::from_millis(1_000_000);

const NODES: usize = 3;

/// What may happen after a leader was elected.
#[derive(Debug, Clone, Copy)]
struct Scope {
    has_disks: bool,
    network: Network,
    /// The number of writes, each at a follower of its own, and whether there is a read.
    writes: usize,
    reads: bool,
    elections: usize,
    crashes: usize,
}

/// How messages travel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Network {
    /// In any order, or not at all.
    Any,
    /// Those of a link in order. They are lost only while one of its ends is cut off, which happens so often.
    Ordered { cuts: usize },
}

/// What happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    /// The message at this place arrives.
    Arrive(usize),
    /// A node does not hear of the leader.
    TimeOut(usize),
    /// A node is killed and started again.
    Crash(usize),
    /// A node is cut off.
    Cut(usize),
    /// It no longer is.
    Heal,
    /// A client of a node reads.
    Read(usize),
}

/// A replica with its disk, and their hash.
#[derive(Debug, Clone)]
struct Node {
    raft: Raft,
    disk: MemoryLog,
    hash: u64,
}

/// The nodes, what is on its way between them, and what was seen.
#[derive(Debug, Clone)]
struct World {
    nodes: [Arc<Node>; NODES],
    /// The messages on their way, with their hashes.
    letters: Vec<(u64, Arc<Letter>)>,
    elections: usize,
    crashes: usize,
    cuts: usize,
    /// The node that is cut off.
    cut: Option<usize>,
    /// The writes that are known to have taken effect, each with its node, and how many a read must show.
    shown: Vec<(usize, Session)>,
    read: Option<usize>,
    invariants: Arc<Invariants>,
    /// The hash of what they have seen.
    seen: u64,
    broken: Option<String>,
}

impl World {
    /// Lets a node act, and send what it wants to. Returns whether anything has changed.
    fn step(&mut self, index: usize, scope: Scope, act: impl FnOnce(&mut Node)) -> bool {
        let mut node = Node::clone(&self.nodes[index]);
        act(&mut node);
        let raft = &mut node.raft;
        while let Some(timer) = raft.timers.pop(NOW) {
            raft.on_timer(timer, NOW);
        }
        // No other timer fires by itself.
        raft.timers = Deadlines::default();
        raft.random = 0;
        raft.heard = Time::ZERO;
        let mut is_answered = false;
        while raft.apply_next(NOW, |_, client| is_answered = client.is_some()) {
            if std::mem::take(&mut is_answered) {
                self.shown.push((index, raft.sessions[index]));
            }
        }
        let age = |session: Session| (session.process, session.number);
        let lacks = |(node, write): &(usize, Session)| age(raft.sessions[*node]) < age(*write);
        let missing = self.shown[..self.read.unwrap_or_default()].iter().copied().find(lacks);
        while raft.answer_read(|_, _| {
            if let Some(write) = missing {
                self.broken = Some(format!("n{index} reads without {write:?}"));
            }
        }) {}
        let letters = Letter::take_from(raft);
        if scope.has_disks {
            let mut batch = Batch::default();
            raft.store(&mut batch, &[]);
            node.disk.commit(&mut batch);
        }
        node.hash = fingerprint(raft);
        let mut has_changed = node.hash != self.nodes[index].hash;
        if has_changed {
            let invariants = Arc::make_mut(&mut self.invariants);
            if let Err(why) = invariants.check(raft) {
                self.broken = Some(why);
            }
            self.seen = fingerprint(invariants);
        }
        self.nodes[index] = Arc::new(node);
        for letter in letters {
            let hash = fingerprint(&letter);
            let place = match scope.network {
                // Two of the same are one that arrives twice, and their order does not matter.
                Network::Any => match self.letters.binary_search_by_key(&hash, |(other, _)| *other) {
                    Ok(_) => continue,
                    Err(place) => place,
                },
                Network::Ordered { .. } => self.letters.len(),
            };
            self.letters.insert(place, (hash, Arc::new(letter)));
            has_changed = true;
        }
        has_changed
    }
}

/// A hash that is the same in each run.
fn fingerprint(of: &impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(of)
}

/// Everything on which the future, or what is found wrong with it, depends.
impl Hash for World {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self { nodes, letters, elections, crashes, cuts, cut, shown, read, invariants: _, seen, broken } = self;
        (nodes.each_ref().map(|node| node.hash), elections, crashes, cuts, cut, shown, read, seen, broken).hash(state);
        // Only the order within a link matters.
        let letters = letters.iter().enumerate().map(|(index, (hash, letter))| {
            let is_before = |(_, other): &&(u64, Arc<Letter>)| (other.from, other.to) == (letter.from, letter.to);
            fingerprint(&(hash, letters[..index].iter().filter(is_before).count()))
        });
        letters.fold(0, u64::wrapping_add).hash(state);
    }
}

/// What led to a world: its last event, and what led to the world before.
struct Path {
    event: Event,
    before: Option<Arc<Self>>,
}

fn new(node: usize, process: u64) -> Raft {
    Raft::new(node, NODES, process, 0, Duration::ZERO)
}

impl Scope {
    /// A leader has just been elected, and clients of other nodes write.
    fn first(self) -> World {
        let node = |index| Arc::new(Node { raft: new(index, 1), disk: MemoryLog::default(), hash: 0 });
        let mut world = World {
            nodes: std::array::from_fn(node),
            letters: Vec::new(),
            elections: 0,
            crashes: 0,
            cuts: 0,
            cut: None,
            shown: Vec::new(),
            read: None,
            invariants: Arc::default(),
            seen: 0,
            broken: None,
        };
        for index in (0..NODES).rev() {
            world.step(index, self, |node| node.raft.start(NOW));
        }
        while !world.letters.is_empty() {
            let (_, letter) = world.letters.remove(0);
            world.step(letter.to, self, |node| letter.deliver(&mut node.raft, NOW));
        }
        assert!(matches!(world.nodes[0].raft.role, Role::Leader(_)) && world.nodes[2].raft.leader == Some(0));
        for index in 1..=self.writes {
            world.step(index, self, |node| node.raft.request(client(index), b"1", false, NOW));
        }
        world
    }

    /// What may happen next.
    fn events(self, world: &World) -> Vec<Event> {
        let link = |index: usize| (world.letters[index].1.from, world.letters[index].1.to);
        let is_first = |index: &usize| (0..*index).all(|other| link(other) != link(*index));
        let is_next = |index: &usize| self.network == Network::Any || is_first(index);
        let mut events: Vec<_> = (0..world.letters.len()).filter(is_next).map(Event::Arrive).collect();
        if world.cut.is_some() {
            events.push(Event::Heal);
        } else if matches!(self.network, Network::Ordered { cuts } if world.cuts < cuts) {
            events.extend((0..NODES).map(Event::Cut));
        }
        if world.elections < self.elections {
            events.extend((0..NODES).map(Event::TimeOut));
        }
        if world.crashes < self.crashes {
            events.extend((0..NODES).map(Event::Crash));
        }
        if self.reads && world.read.is_none() && !world.shown.is_empty() {
            events.extend((0..NODES).map(Event::Read));
        }
        events
    }

    /// The world after an event; `None` if it changes nothing.
    fn after(self, event: Event, world: &World) -> Option<World> {
        let mut world = world.clone();
        let has_changed = match event {
            Event::Arrive(index) => {
                let (_, letter) = world.letters.remove(index);
                let is_lost = world.cut.is_some_and(|cut| cut == letter.to || cut == letter.from);
                // Where any letter may be lost, one without an effect may as well be.
                is_lost
                    || world.step(letter.to, self, |node| letter.deliver(&mut node.raft, NOW))
                    || self.network != Network::Any
            }
            Event::Cut(node) => {
                (world.cut, world.cuts) = (Some(node), world.cuts + 1);
                true
            }
            Event::Heal => world.cut.take().is_some(),
            Event::TimeOut(index) => {
                if let Role::Leader(_) = world.nodes[index].raft.role {
                    return None;
                }
                world.elections += 1;
                world.step(index, self, |node| node.raft.on_timer(Timer::Election, NOW))
            }
            Event::Crash(index) => {
                world.crashes += 1;
                let raft = new(index, 1 + world.crashes as u64);
                world.step(index, self, |node| {
                    node.raft = raft;
                    if self.has_disks {
                        node.raft.restore(&node.disk.stored());
                    }
                    node.raft.start(NOW);
                })
            }
            Event::Read(index) => {
                world.read = Some(world.shown.len());
                world.step(index, self, |node| node.raft.request(client(0), b"2", true, NOW))
            }
        };
        has_changed.then_some(world)
    }

    /// Visits each world that can come about once.
    ///
    /// # Panics
    /// One is broken, or in none are all requests answered.
    fn search(self) {
        let first = self.first();
        let mut seen = HashSet::from([fingerprint(&first)]);
        let mut unvisited = vec![(first, None)];
        let mut are_answered = false;
        while let Some((world, path)) = unvisited.pop() {
            if let Some(why) = &world.broken {
                let steps = std::iter::successors(path.as_ref(), |step: &&Arc<Path>| step.before.as_ref());
                let mut events: Vec<_> = steps.map(|step| step.event).collect();
                events.reverse();
                panic!("{why}, with {self:?}, after {events:?}");
            }
            are_answered |=
                world.read.is_some() == self.reads && world.nodes.iter().all(|node| node.raft.requests.len() == 0);
            for event in self.events(&world) {
                let next = self.after(event, &world).filter(|next| seen.insert(fingerprint(next)));
                unvisited.extend(next.map(|next| (next, Some(Arc::new(Path { event, before: path.clone() })))));
            }
        }
        assert!(are_answered, "a request is never answered, with {self:?}");
    }
}

/// Tries all orders of events, with and without disks.
fn explore(scope: Scope) {
    thread::scope(|threads| {
        for has_disks in [true, false] {
            threads.spawn(move || Scope { has_disks, ..scope }.search());
        }
    });
}

/// Nothing but messages.
const CALM: Scope = Scope { has_disks: true, network: Network::Any, writes: 1, reads: false, elections: 0, crashes: 0 };

#[test]
#[ignore = "a complete search: .ci/thorough"]
fn no_order_of_messages_around_an_election_or_a_crash_breaks_a_small_cluster() {
    explore(Scope { writes: 2, elections: 1, ..CALM });
    explore(Scope { crashes: 1, ..CALM });
}

#[test]
#[ignore = "a complete search: .ci/thorough"]
fn no_order_of_events_around_a_cut_and_another_fault_breaks_a_small_cluster() {
    let scope = Scope { network: Network::Ordered { cuts: 1 }, ..CALM };
    for scope in [Scope { writes: 2, ..scope }, Scope { reads: true, ..scope }] {
        explore(Scope { elections: 1, ..scope });
        explore(Scope { crashes: 1, ..scope });
    }
}

#[test]
#[ignore = "a complete search: .ci/thorough"]
fn no_order_of_two_commands_a_crash_a_cut_and_an_election_breaks_a_small_cluster() {
    let scope = Scope { network: Network::Ordered { cuts: 1 }, crashes: 1, elections: 1, ..CALM };
    explore(Scope { writes: 2, ..scope });
    explore(Scope { reads: true, ..scope });
}
