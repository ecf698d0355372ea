//! The permit to bootstrap a cluster without disks.
//!
//! A cluster whose nodes were all killed looks like a new one, so only a memory outside the nodes can tell them apart.
//! Once node 0 has every bootstrap vote, it [claims](crate::outbox::Claim) a key in lin-kv with the epochs of the other
//! nodes, the *founders*. The claim fails if an earlier claim has named other epochs. If it has named the same ones,
//! the founders have just confirmed that they never had state, so no majority can have committed anything. Node 0 can
//! therefore be killed during the start, and repeat its claim.

use super::message::Ballot;
use super::replica::Raft;
use super::role::Permit;
use crate::logging as log;
use crate::node::Node;
use crate::outbox::{Claim, Outbox};
use crate::time::Time;

impl Raft {
    /// Bootstraps the cluster, or asks for the permit to do so. Each repeated vote repeats the request.
    pub(super) fn on_unanimous_vote(&mut self, now: Time) {
        match &mut self.permit {
            Permit::Granted => self.become_leader(now),
            Permit::Missing => {
                // A node that is alone is a majority, so only its own epoch shows that nothing was committed.
                let founders = if self.members.len() == 1 { &self.members[..] } else { &self.members[1..] };
                let founders = founders.iter().map(|member| member.epoch).collect();
                self.permit = Permit::Requested { founders, is_due: true };
            }
            Permit::Requested { is_due, .. } => *is_due = true,
            Permit::Refused => {}
        }
    }

    /// Sends the claim if it is due, or acts on its outcome. The response to a claim makes `timer` due.
    #[inline]
    pub(super) fn pursue_permit<N: Node>(&mut self, out: &mut Outbox<N>, timer: N::Timer) {
        let Permit::Requested { founders, is_due } = &mut self.permit else { return };
        match out.claim() {
            Claim::Unsent | Claim::Pending(..) => {
                if *is_due {
                    *is_due = false;
                    out.send_claim(founders, timer);
                }
            }
            Claim::Granted => {
                // The permit stays valid if the votes have lapsed, because no other node can have bootstrapped since.
                self.permit = Permit::Granted;
                self.on_vote_granted(self.me, Ballot::Bootstrap, out.now());
            }
            Claim::Refused => {
                log::error!(
                    "refusing all requests: an earlier cluster has started in this test, and its nodes have lost their \
                     data because they were killed without --data-dir"
                );
                self.permit = Permit::Refused;
            }
        }
    }
}
