//! The trace of a run: its messages, operations, faults and log lines, verbatim and in one order.
//!
//! `events` puts everything into that order. [`whole`] prints all of it, and [`ShortTrace`] picks the rows that fit
//! into a report. An explanation refers to an event by a [`Citation`], and the short trace then contains and marks it.
//! A large run gets a [`Story`] instead.

mod echoes;
mod entry;
mod event;
mod events;
mod faults;
mod folding;
mod marks;
mod notable;
mod ranks;
mod rows;
mod short;
mod story;
mod wire;

use std::ops::RangeInclusive;

pub use marks::{Citation, OpMessages, TraceSubject};
pub use rows::{INDENT, SendPlaces};
pub use short::{MARK, ShortTrace};
pub use story::Story;

use crate::evidence::Evidence;
use event::{Event, involves};
use folding::{FoldRole, Folding};
use rows::{RowWriter, TICK_US, TextLength};

/// The part of a trace that the user asked for.
#[derive(Debug, Clone)]
pub struct Filter {
    /// The nodes, clients and services whose events are wanted. If it is empty, all are.
    pub hosts: Vec<String>,
    /// The wanted times, in microseconds since the start of the history. A message counts both when it is sent and when
    /// it arrives or is dropped.
    times_us: RangeInclusive<i64>,
}

impl Filter {
    /// Creates a filter. `to_us` includes all times that a row prints as that time.
    pub fn new(hosts: Vec<String>, from_us: Option<i64>, to_us: Option<i64>) -> Self {
        let end_of_tick = |us: i64| (us - us % TICK_US).saturating_add(TICK_US - 1);
        let first_us = from_us.unwrap_or(i64::MIN);
        let last_us = to_us.map_or(i64::MAX, end_of_tick);
        Self { hosts, times_us: first_us..=last_us }
    }

    fn admits(&self, evidence: &Evidence<'_>, event: &Event<'_>) -> bool {
        self.admits_hosts_of(event) && self.admits_time_of(evidence, event)
    }

    fn admits_hosts_of(&self, event: &Event<'_>) -> bool {
        let wants_all_hosts = self.hosts.is_empty();
        wants_all_hosts || self.hosts.iter().any(|host| event.concerns(host))
    }

    /// Returns whether an event happened at a wanted time. The arrival or the drop of a message counts too.
    fn admits_time_of(&self, evidence: &Evidence<'_>, event: &Event<'_>) -> bool {
        let is_in_range = |time| self.times_us.contains(&evidence.us(time));
        is_in_range(event.at) || event.fates().iter().any(|(time, _)| is_in_range(*time))
    }
}

/// Returns whether the run has a node, a client or a service of this name.
pub fn has_host(evidence: &Evidence<'_>, name: &str) -> bool {
    evidence.host_index(name).is_some() || evidence.journal.records().iter().any(|record| involves(record, name))
}

/// Returns one row for each event that passes the filter. Only socket transfers are folded, and nothing is cut.
pub fn whole(evidence: &Evidence<'_>, places: &SendPlaces<'_>, filter: &Filter) -> Vec<String> {
    let mut events = events::collect(evidence);
    events.retain(|event| {
        let is_setup_message = event.is_setup && event.message().is_some();
        !is_setup_message && filter.admits(evidence, event)
    });
    let rows = folding::fold(&events, &vec![FoldRole::Other; events.len()], Folding::Transfers);
    let writer = RowWriter { evidence, events: &events, places, text_length: TextLength::Whole };
    rows.iter().map(|row| writer.text(row)).collect()
}

#[cfg(test)]
mod tests;
