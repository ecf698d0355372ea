//! The summary of the syntax of actions.

/// The syntax of all actions, for error messages and the prompt's help.
pub const ACTIONS: &str = "\
cut A B | C            partition the network; nodes that are not listed can still reach all nodes
cut A > B C            drop messages from A to B and C, but not the reverse; separate multiple one-way cuts with commas
heal                   end the partition
hold A > B C           keep the messages on these links, which are written as for cut; release all other links
release                let all held messages enter the network, in order
lag A > B C by 200ms   add this time to the latency of these links, which are written as for cut
end-lag                end the lag
kill A B               kill these nodes; cut, kill and pause also take client programs, such as c0
start                  restart all killed nodes
pause A B              pause these nodes
resume                 resume all paused nodes
kill role:leader       kill the nodes that have reported this role; likewise pause, cut and the disk faults
cut role:leader | rest partition those nodes from all the others
slow A 200ms           delay this node's input and timers (virtual time only)
end-slow               end all slowdowns
skew A 1.05 +60s       run this node's clock at this rate and move its wall clock, + or - (virtual time only)
end-skew               run all clocks at their normal rate
clock-back A 1s        set this node's wall clock back (virtual time only)
end-clock-back         set those clocks forward again
disk-error A B         fail reads and writes of these nodes' files with EIO (virtual time only)
disk-full A B          fail their writes with ENOSPC (virtual time only)
fsync-error A B        fail their syncs with EIO (virtual time only)
disk-stall A B         block their writes and syncs (virtual time only)
end-disk-error         end that fault; likewise end-disk-full, end-fsync-error and end-disk-stall
wipe A B               kill these nodes and remove their files; `start` restarts them (virtual time only)
bit-flip A seed 7      likewise, but flip one bit of a file; the seed is optional
truncate A in PATH     likewise, but cut off a file's end; `in PATH` limits any damage to that file or folder
lose A > B 59          drop the 59th message from A to B, or the next one if the number is omitted
lose A > B gossip 2    drop the 2nd message of this type from now on, or the next one if the number is omitted
repeat A > B 59        deliver that message twice
repeat A > B after 1s  deliver a copy of that message this much later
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
