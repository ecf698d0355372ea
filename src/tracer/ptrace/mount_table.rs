//! Makes `/proc/PID/mountinfo` the same in every run.
//!
//! The kernel gives each new mount the lowest free ID and device number, so both depend on what else runs on the host.
//! Go and Java read the table to find their cgroup. One more digit can move their later allocations, which changes the
//! order of a hash table whose keys are pointers.

use std::collections::HashMap;

/// The options by which the run's overlay is recognized.
const OVERLAY_FOLDERS: &str = "lowerdir=/tmp,upperdir=tmp,workdir=overlay";
/// The device number that the table shows for the overlay. The kernel assigns the highest minor numbers last.
const OVERLAY_DEVICE: &str = "0:1048574";

/// Returns the table with its mounts numbered from 1. A parent that is not in the table gets the ID 0.
pub(super) fn renumbered(table: &str) -> String {
    let ids: HashMap<&str, usize> = table.lines().filter_map(|line| line.split(' ').next()).zip(1..).collect();
    let renumber = |line: &str| {
        let [id, parent, device, rest] = line.splitn(4, ' ').collect::<Vec<_>>()[..] else {
            return format!("{line}\n");
        };
        let device = if rest.contains(OVERLAY_FOLDERS) { OVERLAY_DEVICE } else { device };
        format!("{} {} {device} {rest}\n", ids[id], ids.get(parent).unwrap_or(&0))
    };
    table.lines().map(renumber).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mount_keeps_its_parent_even_if_that_is_listed_later() {
        let table = renumbered("99 100 0:24 / /proc rw - proc proc rw\n100 98 254:0 / / rw - ext4 /dev/a rw\n");
        assert_eq!(table, "1 2 0:24 / /proc rw - proc proc rw\n2 0 254:0 / / rw - ext4 /dev/a rw\n");
    }
}
