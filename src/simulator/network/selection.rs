//! Selects single messages by their link, their type and the time at which they are sent.
//!
//! A message's position on its link shifts whenever an earlier message is added or removed. Its time and its type do
//! not, so a fault that is selected in this way stays with its message when the rest of a test changes.

use std::collections::{HashMap, VecDeque};

use gossip_gloomers_runtime::time::Time;

use super::fault::{Faults, MessageFault};
use super::link::Link;

/// A fault for the `nth` message of one type that is sent over a link within a period.
#[derive(Debug, Clone)]
pub struct Selection {
    pub link: Link,
    /// The start of the period.
    pub from: Time,
    /// The end of the period, which is not part of it.
    pub until: Option<Time>,
    /// The message's `type`, which is empty for a message that has none.
    pub kind: String,
    /// Counts from 1.
    pub nth: u32,
    pub fault: MessageFault,
}

/// The selections of one link, each with its number.
#[derive(Debug, Default)]
struct LinkSelections {
    /// The selections whose periods have not begun, earliest first.
    pending: VecDeque<(usize, Selection)>,
    /// The selections that are counting messages. Their `nth` is the number of messages that are still to come.
    active: Vec<(usize, Selection)>,
}

impl LinkSelections {
    /// Activates the selections whose periods have begun by `now`, and removes those whose periods have ended.
    fn advance_to(&mut self, now: Time) {
        let begun = self.pending.partition_point(|(_, selection)| selection.from <= now);
        self.active.extend(self.pending.drain(..begun));
        self.active.retain(|(_, selection)| selection.until.is_none_or(|until| now < until));
    }
}

/// The selections of a network.
#[derive(Debug, Default)]
pub(super) struct Selections {
    links: HashMap<Link, LinkSelections>,
    /// For each selection, whether it has met its message.
    matched: Vec<bool>,
    /// Whether a message has been dropped, duplicated or postponed since the flag was last cleared. Varying latencies
    /// and stale reads also occur in a test without faults.
    pub(super) has_new_fault: bool,
}

impl Selections {
    /// Adds a selection and returns its number.
    pub(super) fn add(&mut self, selection: Selection) -> usize {
        assert!(selection.nth > 0, "messages are counted from 1");
        let number = self.matched.len();
        self.matched.push(false);

        let pending = &mut self.links.entry(selection.link).or_default().pending;
        let position = pending.partition_point(|(_, other)| other.from <= selection.from);
        pending.insert(position, (number, selection));
        number
    }

    pub(super) fn has_matched(&self, number: usize) -> bool {
        self.matched[number]
    }

    /// Appends to `faults` the fault of each selection that picks this message, which has the type `kind`.
    ///
    /// A selection picks the nth message of one type on its link, and its field `nth` counts down to that message. At
    /// zero, the selection is removed and marked as matched. Sets `has_new_fault` if the message is to be dropped,
    /// duplicated or postponed. Only the selections whose periods include `now` count the message.
    pub(super) fn apply(&mut self, link: Link, now: Time, kind: &str, faults: &mut Faults) {
        // Most tests have no selections, and can skip hashing the link.
        if self.links.is_empty() {
            return;
        }
        let Some(on_link) = self.links.get_mut(&link) else { return };
        on_link.advance_to(now);

        for (_, selection) in &mut on_link.active {
            if selection.kind == kind {
                selection.nth -= 1;
            }
        }

        for (number, finished) in on_link.active.extract_if(.., |(_, selection)| selection.nth == 0) {
            self.matched[number] = true;
            faults.push(finished.fault);
            // Varying latencies and stale reads also occur in a test without faults.
            if !matches!(finished.fault, MessageFault::Delayed(_) | MessageFault::Stale(_)) {
                self.has_new_fault = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selection_meets_only_the_nth_message_of_its_type_on_its_link_within_its_period() {
        let mut selections = Selections::default();
        let select = |from, until: Option<u64>, nth| Selection {
            link: Link { from: 0, to: 1 },
            from: Time::from_millis(from),
            until: until.map(Time::from_millis),
            kind: "news".to_owned(),
            nth,
            fault: MessageFault::Dropped,
        };
        let numbers = [select(30, Some(40), 1), select(10, None, 2)].map(|selection| selections.add(selection));
        let messages =
            [(9, 1, "news"), (10, 1, "news"), (11, 2, "news"), (12, 1, "ack"), (13, 1, "news"), (40, 1, "news")];
        let dropped = messages.map(|(at, to, kind)| {
            let mut faults = Faults::new();
            selections.apply(Link { from: 0, to }, Time::from_millis(at), kind, &mut faults);
            faults.len()
        });
        assert_eq!(dropped, [0, 0, 0, 0, 1, 0]);
        assert_eq!(numbers.map(|number| selections.has_matched(number)), [false, true]);
    }
}
