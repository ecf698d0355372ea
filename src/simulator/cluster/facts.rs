//! Checks the facts that programs report against rules that span nodes and restarts, and keeps the nodes' roles.
//!
//! A fact is a line on stderr, such as `@fact agree leader 3 = n1`, or an event of an Antithesis SDK. Facts are checked
//! as they arrive, so only one report is kept for each key. `docs/facts.md` has the format and the rules.

mod convergence;
mod line;
mod logged;
mod table;
mod violation;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};
use std::rc::Rc;

use convergence::{ConvergingKey, MAX_CONVERGING_KEYS};
use gossip_gloomers_checker::quote::{quote, truncate_chars};
use gossip_gloomers_runtime::time::Time;
use line::{Fact, FactClaim};
use table::{KEPT_KEYS, KeyTable};

use super::location::Location;
use super::skipped_lines::SkippedLines;
use crate::network::micros;

pub use line::is_role_name;
pub use violation::{FactReport, FactViolation, Rule};

/// The usual names for the role of the node that serves.
const LEADING_ROLES: [&str; 3] = ["leader", "primary", "master"];

/// The word that starts a fact on stderr, and the name of the SDK's event.
pub const MARK: &str = "@fact";
/// The maximum length of a fact's line on stderr, in bytes. A larger value can be reported as a hash.
pub const MAX_LINE_BYTES: usize = 64 << 10;
/// The number of a value's characters that are kept for reports. Values are compared in full, by their hashes.
const MAX_VALUE_CHARS: usize = 200;
/// The maximum number of violations that are kept, which is as many as a report explains.
const MAX_VIOLATIONS: usize = 100;
/// The maximum number of names whose reports are counted separately, so that the summary stays short.
const MAX_NAMES: usize = 8;

/// The results of checking the facts of one test.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Facts {
    /// The number of reports that were checked against a rule. Roles do not count.
    pub count: usize,
    /// The number of those reports for each of the first names.
    pub by_name: BTreeMap<String, usize>,
    /// The facts whose newline was missing when their process ended.
    pub unfinished: Option<SkippedLines>,
    /// The first violation for each rule and name, in the order in which they were found.
    pub violations: Vec<FactViolation>,
    /// The facts that could not be parsed or were rejected.
    pub malformed: Option<SkippedLines>,
    /// Whether old keys were forgotten, so that a violation may have been missed.
    pub has_forgotten: bool,
}

impl Facts {
    /// Returns false if it is certain that no fact with this name was checked.
    pub fn may_have(&self, name: &str) -> bool {
        self.by_name.contains_key(name) || self.by_name.len() == MAX_NAMES
    }

    /// Returns whether all problems are values that did not catch up, which is expected after the loss of a quorum.
    pub fn fail_only_to_converge(&self) -> bool {
        self.malformed.is_none() && self.violations.iter().all(|violation| violation.rule == Rule::Converge)
    }

    /// Describes the malformed facts, if there are any.
    pub fn describe_malformed(&self) -> Option<String> {
        self.malformed.as_ref().map(|SkippedLines { count, first }| match count {
            1 => format!("a malformed fact was not checked: {first}"),
            _ => format!("{count} malformed facts were not checked; first, {first}"),
        })
    }

    /// Returns notes for the user about facts that were not checked.
    pub fn notes(&self) -> impl Iterator<Item = String> {
        let mut notes = Vec::new();
        // Without a violation, the verdict itself already reports the malformed facts.
        if !self.violations.is_empty() {
            notes.extend(self.describe_malformed());
        }
        if self.has_forgotten {
            notes.push(format!(
                "the facts had over {KEPT_KEYS} keys, so the oldest reports were not compared with later ones"
            ));
        }
        if let Some(SkippedLines { count, first }) = &self.unfinished {
            notes.push(format!("{count} of the facts could not be checked; first, {first}"));
        }
        notes.into_iter()
    }
}

/// Returns the hash by which a replay recognizes the line of a [`FactReport`].
pub fn fingerprint(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}

/// The checker of a cluster's facts. Its clones share their state, so that every source of facts can hold one.
#[derive(Debug, Clone)]
pub struct FactChecker(Rc<RefCell<State>>);

#[derive(Debug)]
struct State {
    /// The nodes, followed by the hosts of client programs.
    hosts: Vec<Host>,
    nodes: usize,
    kept: KeyTable<Key, Kept>,
    converging: BTreeMap<String, ConvergingKey>,
    /// The times of the violations are measured from the origin of the cluster's clock.
    facts: Facts,
}

#[derive(Debug, Default)]
struct Host {
    name: String,
    /// The number of times that the host has been started.
    starts: u32,
    is_up: bool,
    role: Option<Rc<str>>,
    /// Whether the host has ever had one of the [`LEADING_ROLES`].
    has_led: bool,
    /// The bytes on stderr since the last newline.
    unfinished: Vec<u8>,
}

/// The indices of the hosts that a report involves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct ReportHosts {
    reporter: usize,
    /// The host that the fact is about.
    subject: usize,
}

/// Identifies the reports that are compared with each other.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Key {
    rule: Rule,
    /// The reporting host and the host that the fact is about, unless all hosts must agree. Two clients may report
    /// their observations of one node out of order, so each has its own sequence.
    hosts: Option<ReportHosts>,
    text: String,
}

impl Key {
    fn new(rule: Rule, hosts: ReportHosts, text: String) -> Self {
        let hosts = if rule == Rule::Agree { None } else { Some(hosts) };
        Self { rule, hosts, text }
    }
}

/// The report with which the next report of its key is compared: the first if all must agree, and otherwise the latest.
#[derive(Debug, Clone)]
struct Kept {
    hosts: ReportHosts,
    at: Time,
    /// The number of times that the host that the fact is about had been started.
    starts: u32,
    /// Whether the value may have been observed before the latest of those starts.
    may_be_stale: bool,
    value: String,
    /// The number, or the hash of a value on which all must agree.
    measure: i128,
    /// The [`fingerprint`] of the line.
    line: u64,
    location: Option<Location>,
}

impl Kept {
    /// Returns whether this is another host's first report since its subject restarted. Such a report may rest on a
    /// reply of the subject's previous process.
    fn may_predate_restart(&self, previous: Option<&Self>) -> bool {
        let is_second_hand = self.hosts.reporter != self.hosts.subject;
        let has_restarted = self.starts > 1;
        let is_first_about_process = previous.is_none_or(|previous| previous.starts != self.starts);
        is_second_hand && has_restarted && is_first_about_process
    }

    /// Returns whether this report breaks a rule, given an `earlier` report of its key.
    fn violates(&self, rule: Rule, earlier: &Self) -> bool {
        match rule {
            Rule::Agree => self.measure != earlier.measure,
            Rule::Monotonic => {
                // A restart may reset the value.
                let is_surely_same_process = self.starts == earlier.starts && !earlier.may_be_stale;
                is_surely_same_process && self.measure < earlier.measure
            }
            Rule::Durable => self.measure < earlier.measure,
            Rule::Converge => unreachable!("such values are judged at the end"),
        }
    }

    fn to_report(&self, hosts: &[Host]) -> FactReport {
        let ReportHosts { reporter, subject } = self.hosts;
        FactReport {
            host: hosts[reporter].name.clone(),
            about: if subject == reporter { None } else { Some(hosts[subject].name.clone()) },
            time_us: micros(self.at),
            value: self.value.clone(),
            line: self.line,
            location: self.location.clone(),
        }
    }
}

impl FactChecker {
    /// Creates the checker for hosts with these names, the first `nodes` of which are nodes.
    pub(super) fn new(names: &[String], nodes: usize) -> Self {
        let hosts = names.iter().map(|name| Host { name: name.clone(), ..Host::default() }).collect();
        let state =
            State { hosts, nodes, kept: KeyTable::default(), converging: BTreeMap::new(), facts: Facts::default() };
        Self(Rc::new(RefCell::new(state)))
    }

    /// Returns whether the two checkers are clones of each other.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }

    /// Notes that a host starts a new process.
    pub(super) fn start(&self, host: usize) {
        let host = &mut self.0.borrow_mut().hosts[host];
        host.starts += 1;
        host.is_up = true;
    }

    /// Notes that a host's processes have ended.
    pub(super) fn end(&self, host: usize) {
        let state = &mut *self.0.borrow_mut();
        state.drop_unfinished(host);
        let host = &mut state.hosts[host];
        host.is_up = false;
        host.role = None;
    }

    /// Consumes the next bytes from a host's stderr.
    pub(super) fn read_stderr(&self, host: usize, now: Time, bytes: &[u8]) {
        let state = &mut *self.0.borrow_mut();
        let mut line = std::mem::take(&mut state.hosts[host].unfinished);
        let mut start = 0;
        for end in memchr::memchr_iter(b'\n', bytes) {
            extend_line(&mut line, &bytes[start..end]);
            if let Some(fact) = logged::of_stderr(&line) {
                state.read(host, now, &line, fact);
            }
            line.clear();
            start = end + 1;
        }

        extend_line(&mut line, &bytes[start..]);
        state.hosts[host].unfinished = line;
    }

    /// Consumes a line that a host's SDK wrote. Returns whether the line is a fact.
    pub(super) fn read_event(&self, host: usize, now: Time, line: &[u8]) -> bool {
        let Some(fact) = line::of_event(line) else { return false };
        self.0.borrow_mut().read(host, now, line, fact);
        true
    }

    /// Returns the role that was last reported for a node since it started.
    pub(super) fn role(&self, node: usize) -> Option<Rc<str>> {
        self.0.borrow().hosts.get(node)?.role.clone()
    }

    /// Returns the number of nodes that have reported a leading role so far.
    pub(crate) fn leaders(&self) -> usize {
        self.0.borrow().hosts.iter().filter(|host| host.has_led).count()
    }

    pub(crate) fn violation_count(&self) -> usize {
        self.0.borrow().facts.violations.len()
    }

    /// Returns the violations so far. `zero` is the start of the history.
    pub(crate) fn violations(&self, zero: Time) -> Vec<FactViolation> {
        let mut violations = self.0.borrow().facts.violations.clone();
        for report in violations.iter_mut().flat_map(|violation| &mut violation.reports) {
            report.time_us -= micros(zero);
        }
        violations
    }

    /// Drops the unfinished lines and takes the results. Returns `None` if nothing but roles was reported. `zero` is
    /// the start of the history.
    pub(crate) fn take(&self, zero: Time) -> Option<Facts> {
        let violations = self.violations(zero);
        let state = &mut *self.0.borrow_mut();
        for host in 0..state.hosts.len() {
            state.drop_unfinished(host);
        }

        let mut facts = std::mem::take(&mut state.facts);
        facts.violations = violations;
        facts.has_forgotten = state.kept.has_forgotten();

        // An unfinished line is usually harmless, because a kill may have cut it off. But if every fact was unfinished,
        // the program probably omits its newlines, so those facts are reported as malformed.
        let has_finished_fact = facts.count > 0 || facts.malformed.is_some();
        if !has_finished_fact {
            facts.malformed = facts.unfinished.take();
        }
        if facts == Facts::default() { None } else { Some(facts) }
    }
}

/// Appends to a line, up to one byte more than [`MAX_LINE_BYTES`], so that an overlong line can be detected.
fn extend_line(line: &mut Vec<u8>, piece: &[u8]) {
    let room = MAX_LINE_BYTES + 1 - line.len();
    line.extend_from_slice(&piece[..piece.len().min(room)]);
}

impl Host {
    /// Counts a line of this host among `problems`, and describes it if it is the first.
    fn count_problem(&self, problems: &mut Option<SkippedLines>, line: &[u8], problem: &str) {
        let describe = || format!("{} wrote {}, but {problem}", self.name, quote(&String::from_utf8_lossy(line)));
        SkippedLines::add(problems, describe);
    }
}

impl State {
    /// Records the fact that was parsed from a line, or counts the line as malformed.
    fn read(&mut self, host: usize, now: Time, line: &[u8], fact: Result<Fact, String>) {
        if let Err(problem) = fact.and_then(|fact| self.record(host, now, fingerprint(line), fact)) {
            self.hosts[host].count_problem(&mut self.facts.malformed, line, &problem);
        }
    }

    /// Drops a host's unfinished line, because its value may be incomplete. The line is counted as unfinished if it
    /// reports a value, and as malformed if it has several facts.
    fn drop_unfinished(&mut self, host: usize) {
        let line = std::mem::take(&mut self.hosts[host].unfinished);
        let problems = match logged::of_stderr(&line) {
            Some(Ok(Fact { claim: FactClaim::Value { .. }, .. })) => &mut self.facts.unfinished,
            Some(Err(_)) if logged::has_several_facts(&String::from_utf8_lossy(&line)) => &mut self.facts.malformed,
            _ => return,
        };
        self.hosts[host].count_problem(problems, &line, "no newline followed");
    }

    /// Handles a fact that the host `reporter` printed. A role is assigned to its node. A value is counted and checked
    /// against its rule.
    ///
    /// Returns an error with the reason if the fact is invalid. A violated rule is recorded, and is not an error.
    fn record(&mut self, reporter: usize, at: Time, line_hash: u64, fact: Fact) -> Result<(), String> {
        let subject = match &fact.node {
            Some(name) => self.node_named(name)?,
            None => reporter,
        };

        match fact.claim {
            FactClaim::Role(role) => self.set_role(subject, role),
            FactClaim::Value { rule, key, value, number } => {
                if rule == Rule::Converge {
                    self.admit_converging(subject, &key)?;
                }

                let hosts = ReportHosts { reporter, subject };
                let report = Kept {
                    hosts,
                    at,
                    starts: self.hosts[subject].starts,
                    may_be_stale: false,
                    value: truncate_chars(&value, MAX_VALUE_CHARS),
                    // Only `agree` values have no number. They are compared for equality, so a hash is enough.
                    measure: number.unwrap_or_else(|| fingerprint(value.as_bytes()).into()),
                    line: line_hash,
                    location: fact.location,
                };
                self.count_report(&key);
                self.check(Key::new(rule, hosts, key), report);
                Ok(())
            }
        }
    }

    fn node_named(&self, name: &str) -> Result<usize, String> {
        let index = self.hosts[..self.nodes].iter().position(|node| node.name == name);
        index.ok_or_else(|| format!("there is no node {}", quote(name)))
    }

    /// Gives a node a role, unless the node is down. A leading role counts for [`FactChecker::leaders`] even then.
    /// Fails for the host of a client.
    fn set_role(&mut self, subject: usize, role: String) -> Result<(), String> {
        if subject >= self.nodes {
            return Err(format!("only a node has a role; name one, as in `{MARK} for n0 role leader`"));
        }

        let node = &mut self.hosts[subject];
        node.has_led |= LEADING_ROLES.iter().any(|leading| role.eq_ignore_ascii_case(leading));
        node.role = if node.is_up { Some(role.into()) } else { None };
        Ok(())
    }

    /// Checks that a value with [`Rule::Converge`] is about a node, and that there is room for its key.
    fn admit_converging(&self, subject: usize, key: &str) -> Result<(), String> {
        if subject >= self.nodes {
            return Err(format!("only nodes converge; name one, as in `{MARK} for n0 converge applied = 1`"));
        }
        if self.converging.len() == MAX_CONVERGING_KEYS && !self.converging.contains_key(key) {
            return Err(format!("at most {MAX_CONVERGING_KEYS} keys can have the rule converge"));
        }
        Ok(())
    }

    /// Counts a report in the total and under its name, which is the first word of `key`. Only the first `MAX_NAMES`
    /// distinct names get their own count.
    fn count_report(&mut self, key: &str) {
        self.facts.count += 1;
        let name = violation::name_of(key);
        if let Some(count) = self.facts.by_name.get_mut(name) {
            *count += 1;
        } else if self.facts.by_name.len() < MAX_NAMES {
            self.facts.by_name.insert(name.to_owned(), 1);
        }
    }

    /// Compares a report with the kept one of its key, and keeps one of the two. A converging value is only stored.
    fn check(&mut self, key: Key, mut new: Kept) {
        if key.rule == Rule::Converge {
            self.converging.entry(key.text).or_default().latest.insert(new.hosts.subject, new);
            return;
        }

        let old = self.kept.remove(&key);
        new.may_be_stale = new.may_predate_restart(old.as_ref());
        let Some(old) = old else {
            self.kept.insert(key, new);
            return;
        };

        if new.violates(key.rule, &old) {
            self.add_violation(&key, &old, &new, None);
        }

        // All reports must agree with the first one. The other rules compare with the latest.
        let kept = if key.rule == Rule::Agree { old } else { new };
        self.kept.insert(key, kept);
    }

    /// Keeps a violation if it is the first for its rule and name. See [`FactViolation::silent`] for `silent`.
    fn add_violation(&mut self, key: &Key, old: &Kept, new: &Kept, silent: Option<String>) {
        let name = violation::name_of(&key.text);
        let violations = &mut self.facts.violations;
        let is_known = violations.iter().any(|it| it.rule == key.rule && it.name() == name);
        if is_known || violations.len() == MAX_VIOLATIONS {
            return;
        }

        violations.push(FactViolation {
            rule: key.rule,
            key: key.text.clone(),
            reports: [old.to_report(&self.hosts), new.to_report(&self.hosts)],
            spans_restart: old.hosts.subject == new.hosts.subject && old.starts != new.starts,
            silent,
        });
    }
}

/// A node with the role that was reported for it.
#[derive(Debug)]
pub struct NodeRole {
    pub node: String,
    pub role: String,
}

/// Returns the node and its role, if this line of a `host`'s stderr reports a role.
pub fn reported_role(host: &str, line: &str) -> Option<NodeRole> {
    let Fact { node, claim: FactClaim::Role(role), .. } = logged::of_stderr(line.as_bytes())?.ok()? else {
        return None;
    };
    Some(NodeRole { node: node.unwrap_or_else(|| host.to_owned()), role })
}

#[cfg(test)]
mod tests;
