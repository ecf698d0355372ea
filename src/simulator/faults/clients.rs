//! Pauses, kills and restarts client programs. Each function returns the outcome for the history.

use gossip_gloomers_checker::edn::Value;

use crate::testbed::Testbed;
use crate::testbed::error::TestError;
use crate::testbed::router::{ClientCondition, ClientEvent};

/// Pauses a client if it is running. Returns the outcome for the history.
pub(super) fn pause(testbed: &mut Testbed<'_>, client: usize) -> Value {
    let host = testbed.router.host_of(client);
    if !testbed.is_running(host) {
        return Value::keyword("not-running");
    }
    testbed.router.cluster.pause(host);
    testbed.router.client_conditions[client] = ClientCondition::Paused;
    Value::keyword("paused")
}

/// Resumes a client that is paused.
pub(super) fn resume(testbed: &mut Testbed<'_>, client: usize) -> Value {
    let router = &mut testbed.router;
    router.cluster.resume(router.host_of(client));
    router.client_conditions[client] = ClientCondition::Running;
    Value::keyword("resumed")
}

/// Kills a client if it is running, and discards its unhandled events apart from earlier kills. Returns the outcome for
/// the history.
pub(super) fn kill(testbed: &mut Testbed<'_>, client: usize) -> Value {
    let host = testbed.router.host_of(client);
    if !testbed.is_running(host) {
        return Value::keyword("not-running");
    }
    let router = &mut testbed.router;
    router.cluster.kill(host);
    router.client_conditions[client] = ClientCondition::Killed;

    // Handling a pending line or restart can write to the client. That input is meant for the killed process, and
    // must not reach the one that replaces it.
    router.client_events.retain(|(other, event)| *other != client || *event == ClientEvent::Killed);
    router.client_events.push_back((client, ClientEvent::Killed));
    Value::keyword("killed")
}

/// Restarts a client that was killed.
pub(super) fn restart(testbed: &mut Testbed<'_>, client: usize) -> Result<Value, TestError> {
    let router = &mut testbed.router;
    router.network.discard_mail(client, router.cluster.now());
    router.start_client(client)?;
    router.client_conditions[client] = ClientCondition::Running;
    router.client_events.push_back((client, ClientEvent::Restarted));
    Ok(Value::keyword("started"))
}
