//! Groups the failed tests of a swarm by kind of failure, and formats a group for every output format.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use gossip_gloomers_checker::quote::{one_line, shell_word};
use gossip_gloomers_checker::words::singular_or_plural;
use gossip_gloomers_diagnosis::words::counted;
use gossip_gloomers_simulator::judge::{Aliases, FailureKind, KnownKinds};

use super::failed::{FailedCase, KindFinding};
use super::rows::{write_command, write_paragraph, write_row};
use super::shrunk::{ShrunkCase, extra_fault_clause};
use crate::report::junit::{self, CaseResult, FailureDetails};
use crate::report::markdown;
use crate::report::regression::RegressionOffer;

/// The maximum number of kinds that are shrunk, added to a corpus and printed in full.
pub(super) const MAX_DETAILED: usize = 10;
/// The maximum number of seeds that are listed for a kind, so that they fit on its line.
pub(super) const MAX_SEEDS: usize = 5;
/// The maximum number of messages that are listed for a kind of crash. Messages that contain data may all differ.
pub(super) const MAX_MESSAGES: usize = 10;

/// The way in which a report treats a kind. Reports list the kinds in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Standing {
    /// The kind fails the swarm, and is shrunk.
    New,
    /// An anomaly that occurs only in histories which have a new anomaly that is at least as common. It fails the
    /// swarm, but is not shrunk, because one bug in a log or a transaction causes a dozen anomalies.
    Accompanying,
    /// The user has set the kind aside.
    Known,
}

/// The tests that have one kind of failure.
#[derive(Debug)]
pub(super) struct KindGroup<'a> {
    pub(super) kind: FailureKind,
    pub(super) standing: Standing,
    /// The tests, in the order of the failures. There is at least one.
    pub(super) members: Vec<GroupMember<'a>>,
}

/// A test in a group.
#[derive(Debug)]
pub(super) struct GroupMember<'a> {
    /// The index among the swarm's failures.
    pub(super) index: usize,
    /// The index of the group's kind among the kinds of this test.
    pub(super) position: usize,
    failed: &'a FailedCase,
    description: String,
    aliases: Aliases,
    is_known: bool,
}

impl GroupMember<'_> {
    /// Returns a key that is lowest for the best example of the group. `gloomers test` explains a test's first kind
    /// best, a bug within a challenge matters most to a student, and a short test shrinks fastest.
    pub(super) fn rank(&self) -> (impl Ord + use<>, Option<usize>) {
        ((self.is_known, self.position, self.failed.extra_faults.as_ref().map(Vec::len)), self.failed.operations)
    }
}

/// Groups failures. A test is in the group of each of its kinds.
pub(super) fn by_kind<'a>(failures: &'a [FailedCase], known: &KnownKinds) -> Vec<KindGroup<'a>> {
    let mut members = BTreeMap::<_, Vec<_>>::new();
    for (index, failed) in failures.iter().enumerate() {
        for (position, KindFinding { kind, aliases, failure, .. }) in failed.findings().into_iter().enumerate() {
            let is_known = known.contains(&kind, &aliases);
            members.entry(kind).or_default().push(GroupMember {
                index,
                position,
                failed,
                description: failure,
                aliases,
                is_known,
            });
        }
    }
    let mut members: Vec<_> = members.into_iter().collect();
    members.sort_by_key(|(_, all)| (Reverse(all.len()), all[0].index, all[0].position));
    let (mut groups, mut covered, mut turns) = (Vec::new(), BTreeSet::new(), BTreeMap::<_, usize>::new());
    for (kind, members) in members {
        let is_known = members.iter().all(|it| it.is_known);
        let mut standing = if is_known { Standing::Known } else { Standing::New };
        if standing == Standing::New && kind.is_of_history() {
            if members.iter().all(|it| covered.contains(&it.index)) {
                standing = Standing::Accompanying;
            }
            covered.extend(members.iter().map(|it| it.index));
        }
        // The checks take turns, so that the many kinds of one check cannot crowd out another check.
        let turn = turns.entry((standing, kind.source())).or_default();
        *turn += 1;
        groups.push((*turn, KindGroup { kind, standing, members }));
    }
    groups.sort_by_key(|(turn, group)| (group.standing, *turn));
    groups.into_iter().map(|(_, group)| group).collect()
}

/// Returns the groups that a report prints in full.
pub(super) fn detailed<'a>(groups: &'a [KindGroup<'a>]) -> impl Iterator<Item = &'a KindGroup<'a>> {
    groups.iter().filter(|group| group.standing != Standing::Accompanying).take(MAX_DETAILED)
}

impl KindGroup<'_> {
    /// Returns the test that stands for the group, and its shrunk test if there is one.
    fn example(&self) -> (&GroupMember<'_>, Option<&ShrunkCase>) {
        let all = self.members.iter().map(|it| (it, it.failed.shrunk_to(&self.kind)));
        all.min_by_key(|(it, shrunk)| (shrunk.is_none(), it.rank())).expect("a group has a member")
    }

    /// Returns the text of the group's first line.
    fn headline(&self) -> String {
        let (member, shrunk) = self.example();
        let Some(shrunk) = shrunk else { return member.failed.headline(&member.description) };
        let (verb, needed) =
            (if shrunk.untried_faults.is_empty() { "needs" } else { "may need" }, shrunk.extra_fault_names());
        let Some(clause) = extra_fault_clause(verb, &needed) else { return member.description.clone() };
        // Another bug of the same kind may not need those faults.
        let lacks_them = |faults: &Vec<String>| !needed.iter().any(|fault| faults.contains(fault));
        let other = self.members.iter().find(|it| it.failed.extra_faults.as_ref().is_some_and(lacks_them));
        let other = other.map(|it| format!("; seed {} fails without {}", it.failed.case.seed, needed.join(" or ")));
        format!("({clause}{}) {}", other.unwrap_or_default(), member.description)
    }

    /// Returns whether a value of `--known` matches any of the group's tests.
    pub(super) fn matches(&self, pattern: &str) -> bool {
        self.kind.matches(pattern) || self.members.iter().any(|it| it.aliases.matches(pattern))
    }

    /// Lists the messages of crashes without a place, if they differ or if `--known` covers the whole kind.
    pub(super) fn note_on_messages(&self, known: &KnownKinds) -> Option<String> {
        if !self.kind.is_crash_without_place() {
            return None;
        }
        let mut counts = BTreeMap::<_, usize>::new();
        for name in self.members.iter().filter_map(|it| it.aliases.former_name.as_ref()) {
            *counts.entry(name).or_default() += 1;
        }
        let covers_all = known.contains(&self.kind, &Aliases::default());
        if counts.is_empty() || counts.len() == 1 && !covers_all {
            return None;
        }
        let mut names = Vec::new();
        for (name, count) in counts.iter().take(MAX_MESSAGES) {
            names.push(format!("{} ({})", shell_word(&name.to_string()), counted(*count, "test")));
        }
        if counts.len() > MAX_MESSAGES {
            names.push(format!("and {} more in --json", counts.len() - MAX_MESSAGES));
        }
        Some(format!(
            "{} covers every such exit, whatever its message. To set one message aside, give --known its name: {}.",
            self.kind,
            names.join(", ")
        ))
    }

    /// Returns the number of tests, as in `4 tests`.
    pub(super) fn size(&self) -> String {
        counted(self.members.len(), "test")
    }

    /// Returns the kind, its standing and its first seeds, as in `workload:lost (known), seeds 3, 7`.
    pub(super) fn summary(&self) -> String {
        let noun = singular_or_plural(self.members.len(), "seed", "seeds");
        format!("{}, {noun} {}", self.title(), self.seeds())
    }

    fn title(&self) -> String {
        let remark = match self.standing {
            Standing::New => "",
            Standing::Accompanying => " (only with other anomalies)",
            Standing::Known => " (known)",
        };
        format!("{}{remark}", self.kind)
    }

    fn seeds(&self) -> String {
        let seeds: Vec<_> = self.members.iter().take(MAX_SEEDS).map(|it| it.failed.case.seed.to_string()).collect();
        seeds.join(", ") + if self.members.len() > MAX_SEEDS { ", …" } else { "" }
    }

    /// Formats the group's row in the Markdown table of kinds.
    pub(super) fn to_markdown_row(&self) -> String {
        format!("| {} | {} | {} |\n", markdown::escape(&self.title()), self.members.len(), self.seeds())
    }

    /// Formats the example with its finding, its plan and its commands.
    pub(super) fn to_markdown(&self) -> String {
        let (GroupMember { failed, .. }, shrunk) = self.example();
        let sentence = |text: &str| format!("\n{}\n", markdown::escape(text));
        let code = |language, text: &str| format!("\n{}", markdown::code(language, text));
        let mut text = format!("\n#### {}\n", markdown::escape(&self.title()));
        text += &sentence(&format!("Seed {}: {}", failed.case.seed, self.headline()));
        if let story @ [_, ..] = failed.story_of(&self.kind) {
            text += &code("text", &story.join("\n"));
        }
        let Some(shrunk) = shrunk else { return text + &code("console", &failed.case.command) };
        let paragraphs = [&shrunk.finding, &shrunk.cause].into_iter().filter(|lines| !lines.is_empty());
        text.extend(paragraphs.map(|lines| code("text", &lines.join("\n"))));
        text += &code("console", &shrunk.case.command);
        if let Some(RegressionOffer { summary, command, .. }) = &shrunk.regression {
            text += &sentence(summary);
            text.extend(command.iter().map(|command| code("console", command)));
        }
        text.extend(shrunk.notes().map(|note| sentence(&note)));
        text
    }

    /// Returns a test case whose name is the kind, so that a CI system can follow it from run to run.
    pub(super) fn to_junit(&self) -> junit::Case {
        let (GroupMember { failed, .. }, shrunk) = self.example();
        let message = format!("{} failed; seed {}: {}", self.size(), failed.case.seed, self.headline());
        let result = if self.standing == Standing::Known {
            CaseResult::Skipped(format!("known: {message}"))
        } else {
            // The shrunk test needs a file in the store, which a CI job may not have kept.
            let whole = shrunk.map(|_| format!("The test before shrinking:\n    {}", one_line(&failed.case.command)));
            CaseResult::Failed(FailureDetails { message, text: format!("{self}{}", whole.unwrap_or_default()) })
        };
        junit::Case { name: self.kind.to_string(), result }
    }
}

/// Formats the group's paragraph of the printed report. The GitHub action runs the `gloomers test` command of the first
/// paragraph, so only commands may be indented like one.
impl fmt::Display for KindGroup<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (GroupMember { failed, description, .. }, shrunk) = self.example();
        write_row(f, &format!("seed {}", failed.case.seed), self.headline())?;
        write_row(f, "  kind", format_args!("{}, in {}", self.title(), self.size()))?;
        let Some(shrunk) = shrunk else {
            write_command(f, &failed.case.command)?;
            return write_paragraph(f, failed.story_of(&self.kind));
        };
        let outcome = if shrunk.failure == *description { "the same failure" } else { &shrunk.failure };
        let is_mixed = failed.kinds.len() > 1 && shrunk.first_kinds().iter().any(|kind| *kind != self.kind);
        let others = if is_mixed { ", to a test with several kinds, which starts with" } else { "" };
        write_row(f, "  shrunk", format_args!("after {}{others}: {outcome}", counted(shrunk.tries, "run")))?;
        write_command(f, &shrunk.case.command)?;
        write_paragraph(f, &shrunk.finding)?;
        write_paragraph(f, &shrunk.cause)?;
        write_paragraph(f, failed.story_of(&self.kind))?;
        if let Some(RegressionOffer { summary, command, .. }) = &shrunk.regression {
            write_row(f, "  regression", summary)?;
            command.iter().try_for_each(|command| write_command(f, command))?;
        }
        shrunk.notes().try_for_each(|note| write_row(f, "  note", note))
    }
}
