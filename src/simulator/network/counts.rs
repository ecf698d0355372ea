//! Counts the messages of a test (protocol §7).

use gossip_gloomers_checker::check::net::{Counts, Traffic};

/// Counts a message that was sent. `has_client` is whether either end is a client.
pub(super) fn count_sent(counts: &mut Counts, has_client: bool) {
    for traffic in groups(counts, has_client) {
        traffic.send += 1;
        traffic.msg += 1;
    }
}

/// Counts a message that was delivered. `has_client` is whether either end is a client.
pub(super) fn count_received(counts: &mut Counts, has_client: bool) {
    for traffic in groups(counts, has_client) {
        traffic.recv += 1;
    }
}

fn groups(counts: &mut Counts, has_client: bool) -> [&mut Traffic; 2] {
    [&mut counts.all, if has_client { &mut counts.clients } else { &mut counts.servers }]
}
