//! Pauses, kills and restarts client programs. Each function returns the outcome for the history.

use crate::network::client_name;
use crate::testbed::Testbed;
use crate::testbed::error::TestError;
use crate::testbed::router::{ClientCondition, ClientEvent};

pub(super) fn pause(testbed: &mut Testbed<'_>, client: usize) -> &'static str {
    let host = testbed.router.nodes() + client;
    if !testbed.is_running(host) {
        return "not-running";
    }
    testbed.router.cluster.pause(host);
    testbed.router.client_conditions[client] = ClientCondition::Paused;
    "paused"
}

/// Resumes a client that is paused.
pub(super) fn resume(testbed: &mut Testbed<'_>, client: usize) -> &'static str {
    let router = &mut testbed.router;
    router.cluster.resume(router.nodes() + client);
    router.client_conditions[client] = ClientCondition::Running;
    "resumed"
}

pub(super) fn kill(testbed: &mut Testbed<'_>, client: usize) -> &'static str {
    let host = testbed.router.nodes() + client;
    if !testbed.is_running(host) {
        return "not-running";
    }
    let router = &mut testbed.router;
    router.cluster.kill(host);
    router.client_conditions[client] = ClientCondition::Killed;
    // The answer to an unread line, or the setup line of a restart at this instant, would reach the next process.
    router.client_events.retain(|(other, event)| *other != client || *event == ClientEvent::Killed);
    router.client_events.push_back((client, ClientEvent::Killed));
    "killed"
}

/// Restarts a client that was killed.
pub(super) fn restart(testbed: &mut Testbed<'_>, client: usize) -> Result<&'static str, TestError> {
    let router = &mut testbed.router;
    router.network.discard_mail(client, router.cluster.now());
    let started = router.cluster.start(router.nodes() + client);
    started.map_err(|source| TestError::Start { node: client_name(client), source })?;
    router.client_conditions[client] = ClientCondition::Running;
    router.client_events.push_back((client, ClientEvent::Restarted));
    Ok("started")
}
