//! The sessions of all clients: which of them wait for a reply, and which requests have completed.

use std::collections::VecDeque;

use gossip_gloomers_runtime::time::Time;

use crate::network::{Message, Network, RequestId, client_id};
use crate::workload::client::{ClientReply, ClientSession, PartialLine, Request, StrayMessage};

/// A request that has got its reply or has timed out.
pub(crate) struct CompletedRequest {
    /// The thread, node or replica for which the client was opened.
    pub(crate) owner: usize,
    /// The ID of the client.
    pub(crate) client: usize,
    pub(crate) reply: ClientReply,
}

#[derive(Default)]
pub(super) struct ClientSessions {
    /// All clients, including closed ones, indexed by client ID.
    sessions: Vec<ClientSession>,
    /// The IDs of the clients that are waiting for a reply.
    waiting: Vec<usize>,
    /// The completed requests that have not been handled yet.
    completed: VecDeque<CompletedRequest>,
}

impl ClientSessions {
    /// Adds the session of the client with the next ID.
    pub(super) fn add(&mut self, session: ClientSession) {
        self.sessions.push(session);
    }

    /// Closes a client, and forgets its request.
    pub(super) fn close(&mut self, id: usize) {
        self.waiting.retain(|waiting| *waiting != id);
        self.completed.retain(|request| request.client != id);
        self.sessions[id].close();
    }

    pub(super) fn node_of(&self, id: usize) -> usize {
        self.sessions[id].node
    }

    /// Makes a client wait for the reply to a request. Returns the body to send.
    pub(super) fn start_request(&mut self, id: usize, request: &Request, now: Time) -> String {
        self.waiting.push(id);
        self.sessions[id].start_request(request, now)
    }

    /// Reads a waiting client's mailbox until the reply is found.
    pub(super) fn read_mail(&mut self, id: usize, network: &mut Network, now: Time) {
        let session = &mut self.sessions[id];
        while session.deadline().is_some()
            && let Some(message) = network.take_mail(id, now)
        {
            if let Some(reply) = session.receive(&message.src, &message.body, message.array.as_ref()) {
                self.completed.push_back(CompletedRequest { owner: session.owner, client: id, reply });
                self.waiting.retain(|waiting| *waiting != id);
            }
        }
    }

    /// Returns when the next request times out.
    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.waiting.iter().filter_map(|&id| self.sessions[id].deadline()).min()
    }

    /// Completes the requests that have timed out. `partial_line_of` returns the unfinished output of a node.
    pub(super) fn expire(&mut self, now: Time, partial_line_of: impl Fn(usize) -> Option<PartialLine>) {
        self.waiting.retain(|&id| {
            let session = &mut self.sessions[id];
            let node = session.node;
            let Some(reply) = session.expire(now, || partial_line_of(node)) else { return true };
            self.completed.push_back(CompletedRequest { owner: session.owner, client: id, reply });
            false
        });
    }

    pub(super) fn has_completed(&self) -> bool {
        !self.completed.is_empty()
    }

    pub(super) fn next_completed(&mut self) -> Option<CompletedRequest> {
        self.completed.pop_front()
    }

    /// Returns an unexpected message that a client noticed while waiting for this node, if any.
    pub(super) fn stray(&self, node: usize) -> Option<&StrayMessage> {
        let waiting = self.waiting.iter().map(|id| &self.sessions[*id]);
        waiting.filter(|session| session.node == node).find_map(ClientSession::stray)
    }

    /// Reports a stray reply to the other clients that wait for this node, since it may have been meant for them.
    pub(super) fn note_misdirected(&mut self, node: usize, sent: &Message) {
        let is_other_client = |id: &usize| sent.client != Some(*id) && self.sessions[*id].node == node;
        let others: Vec<usize> = self.waiting.iter().copied().filter(is_other_client).collect();
        if others.is_empty() || !is_stray(node, sent, &self.sessions) {
            return;
        }
        for id in others {
            self.sessions[id].note_misdirected(&sent.src, &sent.dest, &sent.body, sent.array.as_ref());
        }
    }
}

/// Returns whether a message replies to a request that its recipient never sent or that has already completed. Such a
/// reply may have been meant for another client.
fn is_stray(node: usize, sent: &Message, clients: &[ClientSession]) -> bool {
    // Servers number their own requests, so a reply to a server may have a client's `msg_id` by chance.
    let is_between_servers = sent.receiver.is_some() && client_id(&sent.src).is_none();
    if is_between_servers {
        return false;
    }
    let Some(in_reply_to) = &sent.header.in_reply_to else { return false };

    let recipient_id = sent.client.or_else(|| client_id(&sent.dest));
    let Some(recipient) = recipient_id.and_then(|id| clients.get(id)) else {
        // The reply is addressed to no known client.
        return true;
    };
    let is_awaited = recipient.node == node && matches!(in_reply_to, RequestId::Number(id) if recipient.expects(*id));
    !is_awaited
}

#[cfg(test)]
mod tests {
    use gossip_gloomers_runtime::time::Duration;

    use super::*;
    use crate::network::Header;
    use crate::workload::client::Schema;

    #[test]
    fn a_reply_to_an_outstanding_request_is_not_stray() {
        let reply = Schema { kind: "echo_ok", fields: &[] };
        let request = Request { body: "{}".into(), reply, timeout: Duration::from_secs(5) };
        let client = |node, replied| {
            let mut client = ClientSession::new(0, node, "c0");
            for id in 1..=5 {
                client.start_request(&request, Time::ZERO);
                if id <= replied {
                    client.receive(&"n0".into(), &format!(r#"{{"in_reply_to":{id}}}"#), None).expect("a reply");
                }
            }
            client
        };
        let clients = [client(0, 4), client(0, 5), client(1, 4)];
        let to = |dest: &str, body: &str| {
            let mut message = Message::default();
            message.client = client_id(dest).filter(|id| *id < 2);
            (message.src, message.dest, message.header) = ("n0".into(), dest.into(), Header::parse(body, None));
            message
        };
        for (dest, body, expected) in [
            ("c0", r#"{"type":"echo_ok","in_reply_to":5}"#, false),
            ("c0", r#"{"type":"echo_ok","in_reply_to":3}"#, false),
            ("c0", r#"{"type":"echo_ok","in_reply_to":6}"#, true),
            ("c0", r#"{"type":"echo_ok","in_reply_to":"5"}"#, true),
            ("c1", r#"{"type":"echo_ok","in_reply_to":5}"#, true),
            ("c2", r#"{"type":"echo_ok","in_reply_to":5}"#, true),
            ("c3", r#"{"type":"echo_ok","in_reply_to":5}"#, true),
            ("n1", r#"{"type":"echo_ok","in_reply_to":5}"#, true),
            ("n1", r#"{"type":"gossip"}"#, false),
        ] {
            assert_eq!(is_stray(0, &to(dest, body), &clients), expected, "{dest}: {body}");
        }
    }
}
