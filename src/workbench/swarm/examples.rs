//! Turns one failed test of each new kind into the kind's example, with a minimal plan, a story and a corpus entry.

use gossip_gloomers_diagnosis::workers::{IsCanceled, parallel_map};
use gossip_gloomers_simulator::judge::FailureKind;
use gossip_gloomers_simulator::regression::RegressionTest;

use super::case::{ShrunkKind, corpus_entry, shrink_in_real_time, shrink_kind, story};
use super::groups::{self, GroupMember, KindGroup, Standing};
use super::shrunk::ShrunkCase;
use super::{FinishedCase, MIN_NODES, Swarm, SwarmEvent};

/// The tests that may become the example of one kind.
struct KindCandidates<'a> {
    group: &'a KindGroup<'a>,
    /// At least one member of the group, the best first.
    members: Vec<&'a GroupMember<'a>>,
}

impl<'a> KindCandidates<'a> {
    /// Selects the members of `group` that are worth shrinking, best first. These are the best member and all others of
    /// its class, which is the part of the rank that ignores the length of a test.
    fn select(group: &'a KindGroup<'a>, failed_cases: &[&mut FinishedCase]) -> Self {
        let mut members: Vec<_> = group.members.iter().collect();
        // A test that depended on the real clock comes last, because it may not fail again.
        members.sort_by_key(|it| (failed_cases[it.failure_index].outcome.is_inexact, it.rank()));
        let best_class = members[0].rank().class;
        members.retain(|it| it.rank().class == best_class);
        Self { group, members }
    }
}

impl Swarm {
    /// Picks one failed case as the example of each new kind of failure, and adds a shrunk test and a story to that
    /// case. Returns the regression tests to add to the corpus, each with the seed of its case.
    ///
    /// `stops_shrinking` ends only the shrinking, as when the time budget is used up, and the examples still get their
    /// stories. `is_canceled` also ends the runs that produce the stories.
    pub(super) fn add_examples(
        &self,
        cases: &mut [FinishedCase],
        on_event: &(dyn Fn(SwarmEvent<'_>) + Sync),
        stops_shrinking: &IsCanceled<'_>,
        is_canceled: &IsCanceled<'_>,
    ) -> Vec<(u64, RegressionTest)> {
        let mut failed_cases: Vec<_> = cases.iter_mut().filter(|case| case.outcome.failure.is_some()).collect();
        // Group clones of the failures, because the cases are changed while the groups exist. Both lists have the same
        // order, so a group's indices into `failures` also apply to `failed_cases`.
        let failures: Vec<_> = failed_cases.iter().filter_map(|case| case.outcome.failure.clone()).collect();
        let groups = groups::by_kind(&failures, &self.known);
        let new_kinds: Vec<_> = groups::detailed(&groups)
            .filter(|group| group.standing == Standing::New)
            .map(|group| KindCandidates::select(group, &failed_cases))
            .collect();

        let shrunk_kinds = self.shrink_kinds(&new_kinds, &failed_cases, on_event, stops_shrinking);
        self.store_examples(new_kinds.into_iter().zip(shrunk_kinds), &mut failed_cases, is_canceled)
    }

    /// Stores the story and the shrunk test of each kind in the case that becomes its example. Returns the new entries
    /// for the corpus, each with its seed.
    fn store_examples<'a>(
        &self,
        kinds: impl Iterator<Item = (KindCandidates<'a>, Option<ShrunkKind>)>,
        failed_cases: &mut [&mut FinishedCase],
        is_canceled: &IsCanceled<'_>,
    ) -> Vec<(u64, RegressionTest)> {
        let mut entries = Vec::new();
        for (KindCandidates { group, members }, result) in kinds {
            let needs_entry = self.keeps_plans && !self.is_found_by_corpus(group, failed_cases);
            // If no candidate was shrunk, the first and best one is the example.
            let example = members[result.as_ref().map_or(0, |it| it.candidate_index)];
            let case = &mut *failed_cases[example.failure_index];

            self.add_story_and_plan(case, &group.kind, example.kind_index, result.as_ref(), is_canceled);
            if needs_entry {
                entries.push((case.outcome.seed, corpus_entry(&case.outcome, example.kind_index, result.as_ref())));
            }
        }
        entries
    }

    /// Returns whether a test of the corpus has already failed with the group's kind.
    fn is_found_by_corpus(&self, group: &KindGroup<'_>, failed_cases: &[&mut FinishedCase]) -> bool {
        let corpus: Vec<_> = self.corpus_cases().collect();
        group.members.iter().any(|member| corpus.contains(&failed_cases[member.failure_index].source))
    }

    /// Shrinks the kinds in parallel. Returns one result for each kind, which is `None` if it was not shrunk.
    fn shrink_kinds(
        &self,
        kinds: &[KindCandidates<'_>],
        failed_cases: &[&mut FinishedCase],
        on_event: &(dyn Fn(SwarmEvent<'_>) + Sync),
        stops_shrinking: &IsCanceled<'_>,
    ) -> Vec<Option<ShrunkKind>> {
        if !self.shrinks {
            return kinds.iter().map(|_| None).collect();
        }

        // `parallel_map` drops all results after the first `None`, so a failed search must be wrapped in `Some`.
        let mut results = parallel_map(self.jobs, kinds.iter(), stops_shrinking, |candidates| {
            on_event(SwarmEvent::Shrinking);
            Some(self.shrink_candidates(candidates, failed_cases, stops_shrinking))
        });
        // Fill in the kinds whose search never started.
        results.resize_with(kinds.len(), || None);
        results
    }

    /// Searches for a minimal plan of one kind, with the search that fits the swarm's clock.
    fn shrink_candidates(
        &self,
        KindCandidates { group, members }: &KindCandidates<'_>,
        failed_cases: &[&mut FinishedCase],
        stops_shrinking: &IsCanceled<'_>,
    ) -> Option<ShrunkKind> {
        if self.is_real {
            let starts = members.iter().map(|member| {
                let outcome = &failed_cases[member.failure_index].outcome;
                outcome.shrink_starts.get(member.kind_index).cloned().flatten()
            });
            return shrink_in_real_time(starts, &group.kind, stops_shrinking);
        }

        let min_nodes = self.nodes.as_ref().map_or(MIN_NODES, |nodes| *nodes.start());
        let tests = members.iter().map(|member| self.deciding_run(failed_cases[member.failure_index]));
        shrink_kind(tests, &group.kind, min_nodes, stops_shrinking)
    }

    /// Adds two things to a failed `case`: the story of its failure, which is a timeline of the events that led to it,
    /// and the shrunk test in `result`, if any. `kind_index` is the position of `kind` among the case's kinds of
    /// failure.
    fn add_story_and_plan(
        &self,
        case: &mut FinishedCase,
        kind: &FailureKind,
        kind_index: usize,
        result: Option<&ShrunkKind>,
        is_canceled: &IsCanceled<'_>,
    ) {
        // The report shows the shrunk test if there is one, so the story must describe that test.
        let (whole_test, _) = self.deciding_run(case);
        let shown_test = result.map_or(&whole_test, |it| &it.shrunk.minimal.config);
        let failed = case.outcome.failure.as_mut().expect("the test has failed");
        if let Some(finding) = failed.kinds.get_mut(kind_index) {
            finding.story = story(shown_test, kind, is_canceled);
        }

        if let Some(ShrunkKind { shrunk, regression, .. }) = result
            && let Some(shrunk_case) = ShrunkCase::of(kind, shrunk, regression, &self.replay, &self.known)
        {
            failed.add_shrunk(shrunk_case);
        }
    }
}
