//! Sums up what the servers send to each other, for the reports on storms and stalls. The summary decides nothing.
//!
//! The counts are kept while the messages pass, because a storm overflows the journal, and because the period that
//! proves a stall may follow the journal's end.

mod body;
mod period;
mod repeats;

use gossip_gloomers_runtime::time::Time;

use super::Message;
use period::PeriodCounter;
pub use period::{PeriodTraffic, QuotedMessage, RecurringMessages, SilentNodes};
use repeats::RepeatCounter;
pub use repeats::RepeatedMessage;

/// The counts of one test.
#[derive(Debug, Default)]
pub(crate) struct TrafficSummary {
    repeats: RepeatCounter,
    pub(crate) period: PeriodCounter,
}

impl TrafficSummary {
    /// Counts a message, if it is from one server to another.
    pub(super) fn on_sent(&mut self, message: &Message) {
        if let Some(link) = message.link() {
            self.repeats.count(message);
            self.period.on_sent(link, message);
        }
    }

    pub(super) fn on_received(&mut self, message: &Message, now: Time) {
        if let Some(link) = message.link() {
            self.period.on_received(link, message, now);
        }
    }

    /// Returns the message that was sent most often in the whole test, apart from acknowledgments.
    pub(crate) fn most_repeated(&self) -> Option<RepeatedMessage> {
        self.repeats.most_repeated()
    }
}

#[cfg(test)]
mod tests;
