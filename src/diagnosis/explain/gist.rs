//! Shortens an explanation to what the end of a report and the top of a page show.

use gossip_gloomers_simulator::cluster::crash_output::cause;

use crate::explain::{Claim, Explanation, ExplanationStep, Hint, Place, Site, SiteEvent, StepFact, Topic};
use crate::trace::Story;

/// The maximum number of sites in a gist. A deadlock has at least two.
const MAX_SITES: usize = 3;

/// An explanation in two parts.
#[derive(Debug)]
pub struct SplitExplanation {
    /// Everything that the gist does not have in full.
    pub details: Explanation,
    /// The title, the first hint, the node's error, a stall's traffic, the main sites and the unusual events.
    pub gist: Explanation,
}

impl Explanation {
    /// Returns the explanation without the source lines that say nothing about the bug: those of routine replies, and
    /// those that every message passes through.
    #[must_use]
    pub fn without_innocent_sites(&self) -> Self {
        let mut kept = self.clone();
        kept.remove_sites(|site| self.is_innocent(site));
        kept
    }

    /// Removes the selected sites from the explanation and from its steps.
    fn remove_sites(&mut self, is_removed: impl Fn(&Site) -> bool) {
        self.sites.retain(|site| !is_removed(site));
        for step in &mut self.steps {
            step.sites.retain(|site| !is_removed(site));
        }
    }

    /// Removes the steps about messages that may belong to concurrent requests, provided that a site shows where the
    /// node waits. A message that the node may be waiting for still appears among the unusual events.
    #[must_use]
    pub fn without_unrelated_messages(mut self) -> Self {
        let shows_wait = self.sites.iter().any(|site| matches!(site.event, SiteEvent::Waiting { .. }));
        if !shows_wait {
            return self;
        }

        // The list of messages opens with the remark on concurrent requests, and ends before the missing reply.
        let opens_list = |step: &ExplanationStep| matches!(step.fact(), Some(StepFact::ConcurrentRequests { .. }));
        let follows_list = |step: &ExplanationStep| matches!(step.fact(), Some(StepFact::NeverAnswered { .. }));
        if let Some(start) = self.steps.iter().position(opens_list)
            && let Some(length) = self.steps[start..].iter().position(follows_list)
        {
            self.steps.drain(start..start + length);
        }
        self
    }

    /// Returns whether a site says nothing about the bug: it shows only the thread that writes all messages, or a
    /// routine reply.
    fn is_innocent(&self, site: &Site) -> bool {
        let shows_writing_thread = matches!(site.event, SiteEvent::Written { .. }) && !site.places.is_empty();
        shows_writing_thread || site.message().is_some_and(|id| self.routine_replies.contains(&id))
    }

    /// Returns the places in the program to look at first, apart from those of the unusual events.
    #[must_use]
    pub fn main_sites(&self) -> Vec<Site> {
        let mut main: Vec<Site> = Vec::new();
        for site in self.telling_sites() {
            let is_repeated = main.iter().any(|earlier| earlier.places == site.places);
            let is_shown_by_event = site.origin().is_some_and(|origin| self.has_event_at(origin));
            if !is_repeated && !is_shown_by_event {
                main.push(site.clone());
            }
        }
        main.truncate(MAX_SITES);
        main
    }

    fn has_event_at(&self, place: &Place) -> bool {
        self.events.iter().any(|event| event.place.as_ref() == Some(place))
    }

    /// Returns the sites that have a place and may be related to the bug, most promising first.
    fn candidate_sites(&self) -> Vec<&Site> {
        // A reply to a client is usually further from the bug than other messages are.
        let (client_steps, other_steps): (Vec<_>, Vec<_>) = self.steps.iter().partition(|step| step.op.is_some());
        let step_sites = other_steps.into_iter().chain(client_steps).flat_map(|step| &step.sites);
        self.sites.iter().chain(step_sites).filter(|site| !site.places.is_empty() && !self.is_innocent(site)).collect()
    }

    /// Returns the sites that point at the bug: those of the first hint's messages, and those that are not about a
    /// message, such as a wait or a crash.
    fn telling_sites(&self) -> Vec<&Site> {
        let candidates = self.candidate_sites();
        let hinted_messages = self.hints.first().map_or_default(Hint::messages);
        let is_telling = |site: &&Site| site.message().is_none_or(|id| hinted_messages.contains(&id));
        let mut sites: Vec<_> = candidates.iter().copied().filter(is_telling).collect();

        // Fall back on another message if the reader would otherwise get no source line at all.
        if sites.is_empty() && self.events.iter().all(|event| event.place.is_none()) {
            sites.extend(candidates.first());
        }
        sites
    }

    /// Returns the explanation without the steps that only retell what a trace shows. A step with the place of a thread
    /// switch is always kept.
    #[must_use]
    pub fn beside_trace(&self) -> Self {
        let is_switch = |site: &Site| matches!(site.event, SiteEvent::Switched { .. });
        self.without_steps(|step| self.retells_trace(step) && !step.sites.iter().any(is_switch))
    }

    /// Returns whether a step adds nothing to the title and the trace of this explanation.
    fn retells_trace(&self, step: &ExplanationStep) -> bool {
        match step.claim {
            // The messages of a flood are its decisive events.
            Claim::Sent { .. } | Claim::Had => self.topic != Topic::Flood,
            // The title names the value or the sum at issue, so the trace's rows for the operations suffice.
            Claim::Operation { .. } | Claim::Has | Claim::Lacks => {
                self.value.is_some() || self.topic == Topic::WrongSum
            }
            // The title above this remark already says that the nodes stopped replying.
            Claim::Remark { .. } => matches!(step.fact(), Some(StepFact::AnsweredNobody { .. })),
            // These steps state a cause, and a trace has no row for a message that was never sent.
            Claim::NotSent | Claim::Outage => false,
        }
    }

    /// Returns the explanation without the last input of a node, if the story has that.
    #[must_use]
    pub fn beside_story(&self, story: &Story) -> Self {
        let is_in_story = |id: &u64| story.rows.iter().any(|row| row.message == Some(*id));
        self.without_steps(|step| step.claim == Claim::Had && step.messages.iter().all(is_in_story))
    }

    /// Returns a copy without some steps. A main site that would vanish with its step moves to the explanation itself.
    fn without_steps(&self, is_removed: impl Fn(&ExplanationStep) -> bool) -> Self {
        let mut shortened = self.clone();
        shortened.steps.retain(|step| !is_removed(step));
        for site in self.main_sites() {
            if !shortened.has_site(&site) {
                shortened.sites.push(site);
            }
        }
        shortened
    }

    /// Returns whether the explanation itself or one of its steps has a site.
    fn has_site(&self, site: &Site) -> bool {
        self.sites.contains(site) || self.steps.iter().any(|step| step.sites.contains(site))
    }

    /// Splits an explanation that is too long for the end of a report, and shortens the gist until it `fits`.
    #[must_use]
    pub fn split(&self, fits: impl Fn(&Self) -> bool) -> SplitExplanation {
        let mut details = self.without_repetitions();
        let mut gist = details.take_lead();
        gist.steps.extend(self.error_remark());
        let traffic: Vec<_> = details.steps.iter().filter(|step| step.shows_traffic()).cloned().collect();
        if traffic.is_empty() {
            gist.sites = self.main_sites();
            gist.events.clone_from(&self.events);
            gist.shorten_until(fits);
        } else {
            gist.add_traffic(&traffic, fits);
            if gist.steps.ends_with(&traffic) {
                details.steps.retain(|step| !step.shows_traffic());
            }
        }

        // The details keep the sites and events for which the gist has no room. Shortening drops events from the end.
        details.remove_sites(|site| gist.sites.contains(site));
        details.events.drain(..gist.events.len());
        SplitExplanation { details, gist }
    }

    /// Adds the heading and the first row of a stall's `traffic`, and further rows for as long as the gist `fits`.
    fn add_traffic(&mut self, traffic: &[ExplanationStep], fits: impl Fn(&Self) -> bool) {
        let min_steps = self.steps.len() + 2;
        self.steps.extend_from_slice(traffic);
        while self.steps.len() > min_steps && !fits(self) {
            self.steps.pop();
        }
    }

    /// Moves the leading hints and the main step, without its sites, into a new explanation with the same title.
    fn take_lead(&mut self) -> Self {
        let mut lead = Self::new(self.topic, self.title.clone(), Vec::new());
        lead.hint_of_full_test = self.hint_of_full_test.take();
        if !self.hints.is_empty() {
            let first_hint = self.hints.remove(0);
            lead.hints.push(first_hint);
        }
        if let Some(position) = self.main_step_position() {
            let mut step = self.steps.remove(position);
            step.sites.clear();
            lead.steps.push(step);
        }
        lead
    }

    /// Returns a remark that names the error in the stderr that the explanation quotes.
    fn error_remark(&self) -> Option<ExplanationStep> {
        let (node, stderr) = self.quoted_stderr()?;
        let error = cause(&stderr)?;
        Some(ExplanationStep::remark(format!("The error on {node} was: {error}")))
    }

    /// Abbreviates the places of a gist and then drops its least useful parts, until it `fits` or cannot shrink.
    fn shorten_until(&mut self, fits: impl Fn(&Self) -> bool) {
        if !fits(self) {
            for place in self.sites.iter_mut().flat_map(|site| &mut site.places) {
                *place = place.abbreviated();
            }
        }
        while !fits(self) {
            let Some(shorter) = self.without_least_part() else { break };
            *self = shorter;
        }
    }

    /// Returns the position of the step without which the title is hard to understand.
    fn main_step_position(&self) -> Option<usize> {
        if self.introduces_example() {
            return Some(0);
        }
        let invalid_line = self.steps.iter().position(ExplanationStep::quotes_invalid_line);
        invalid_line.or_else(|| self.steps.iter().position(|step| step.claim == Claim::Outage))
    }

    /// Returns a gist without its least useful part, or `None` if only one place or one event is left.
    ///
    /// Events that outnumber the sites go first, then the further places of a site, then further sites, and finally the
    /// event beside the last site.
    fn without_least_part(&self) -> Option<Self> {
        let mut gist = self.clone();
        let has_surplus_events = gist.events.len() > 1 && gist.events.len() > gist.sites.len();
        if has_surplus_events {
            gist.events.pop();
        } else if let Some(site) = gist.sites.iter_mut().rfind(|site| site.places.len() > 1) {
            site.places.pop();
        } else if gist.sites.len() > 1 {
            gist.sites.pop();
        } else if gist.sites.len() == 1 && gist.events.len() == 1 {
            gist.events.pop();
        } else {
            return None;
        }
        Some(gist)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gist_has_a_few_distinct_sites_and_the_details_have_the_rest() {
        let wait = |line| Site {
            event: SiteEvent::Waiting { node: "n0".into(), time_us: 0, count: 1, task: "thread".into() },
            places: vec![Place { file: "n.py".into(), line, function: None, source: None }],
        };
        let sites = [1, 1, 2, 3, 4].map(wait).to_vec();
        let finding = Explanation { sites, ..Explanation::new(Topic::Stopped, String::new(), Vec::new()) };
        let SplitExplanation { details, gist } = finding.split(|_| true);
        assert_eq!(gist.sites.len(), MAX_SITES);
        assert_eq!(details.sites, [wait(4)]);
        assert_eq!(finding.split(|_| false).gist.sites, [wait(1)]);
    }
}
