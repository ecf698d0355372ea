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

/// Returns the table with its mounts numbered from 1, and with a fixed device for the run's overlay.
pub(super) fn renumbered(table: &str) -> String {
    let real_ids = table.lines().filter_map(|line| line.split(' ').next());
    let new_ids: HashMap<&str, usize> = real_ids.zip(1..).collect();
    table.lines().map(|line| renumber_line(line, &new_ids)).collect()
}

/// Rewrites a line of the form `ID PARENT DEVICE ...`. A parent that is not in the table gets the ID 0.
fn renumber_line(line: &str, new_ids: &HashMap<&str, usize>) -> String {
    let fields: Vec<_> = line.splitn(4, ' ').collect();
    let [real_id, real_parent, real_device, rest] = fields[..] else { return format!("{line}\n") };
    let id = new_ids[real_id];
    let parent = new_ids.get(real_parent).unwrap_or(&0);
    let device = if rest.contains(OVERLAY_FOLDERS) { OVERLAY_DEVICE } else { real_device };
    format!("{id} {parent} {device} {rest}\n")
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
