//! The summary of the syntax of actions.

use std::fmt;

use crate::nemesis::Fault;

/// The syntax of all actions, for error messages and the prompt's help.
pub const ACTIONS: ActionSyntax = ActionSyntax;

/// Displays one line for each action.
#[derive(Debug, Clone, Copy)]
pub struct ActionSyntax;

impl fmt::Display for ActionSyntax {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for fault in Fault::ALL {
            for (index, (syntax, meaning)) in fault.spec().usage.iter().enumerate() {
                let starts_fault = index == 0;
                let limit = if starts_fault && fault.is_virtual() { " (virtual time only)" } else { "" };
                writeln!(f, "{syntax:22} {meaning}{limit}")?;
            }
        }
        f.write_str(OTHER_ACTIONS)
    }
}

/// The syntax that the table of faults does not have.
const OTHER_ACTIONS: &str = "\
start A B              restart only these nodes; likewise for the other ends, except heal, release and end-lag
kill role:leader       kill the nodes that have reported this role; likewise pause, cut and the disk faults
cut role:leader | rest partition those nodes from all the others
lose A > B 59          drop the 59th message from A to B, or the next one if the number is omitted
lose A > B gossip 2    drop the 2nd message of this type from now on, or the next one if the number is omitted
repeat A > B 59        deliver that message twice
repeat A > B after 1s  deliver a copy of that message this much later
replay A > B after 1s  the same, even through a partition
postpone A > B by 1s   let that message enter the network this much later, so that others overtake it
delay A > B 59 by 1s   deliver that message with this latency
stale A > seq-kv by 2  answer that message from the state that is this many writes old
loss 0.1               drop this fraction of the messages between servers at random; loss 0 turns it off
send A {\"type\": ...}   send this request from an extra client and show the reply";

/// The syntax of the actions that only a scenario file can have.
pub(super) const PLAN_ACTIONS: &str = "\
invoke A {\"type\": ...} perform this operation and record it in the history (in a file only)
turn c0 1234           give this client program a turn with this seed (in a file only)
wait                   do nothing, so that a plan lasts until this time";
