//! Recognizes a second reply to `init`. It mutes its node only if the client has already left, which is a race.

use std::collections::BTreeSet;
use std::rc::Rc;

use gossip_gloomers_checker::quote::quote;

use super::{BadLine, Header, Message, Network, client_id, client_name};

#[derive(Debug, Default)]
pub(crate) struct InitReplies {
    /// The clients to which a node has sent `init_ok`.
    answered: BTreeSet<Rc<str>>,
    /// The first node whose second `init_ok` was accepted.
    pub(crate) repeated_by: Option<String>,
}

impl InitReplies {
    /// Records an `init_ok` that `node` sent to a client, and ignores any other message. Remembers the first node that
    /// sends one to a client that was already answered.
    pub(super) fn on_sent(&mut self, node: &str, message: &Message) {
        let is_init_ok = message.client.is_some() && message.header.kind_or_empty() == "init_ok";
        if !is_init_ok {
            return;
        }
        let is_first = self.answered.insert(Rc::clone(&message.dest));
        if !is_first {
            self.repeated_by.get_or_insert_with(|| node.to_owned());
        }
    }

    /// Returns what is wrong with a message whose `dest` is not registered.
    pub(super) fn unknown_dest(&self, dest: &str, body: &str) -> BadLine {
        if self.answered.contains(dest) && Header::parse(body, None).kind_or_empty() == "init_ok" {
            return BadLine::SecondInitOk;
        }
        BadLine::UnknownDest(quote(dest))
    }
}

impl Network {
    /// Returns whether `name` belonged to a client that may have left without its reply.
    pub(super) fn may_have_timed_out(&self, name: &str) -> bool {
        if self.init_replies.answered.contains(name) {
            return false;
        }
        client_id(name).is_some_and(|number| number < self.mail.len() && name == client_name(number))
    }
}
