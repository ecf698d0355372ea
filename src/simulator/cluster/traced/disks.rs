//! Converts the workbench's disk faults to the tracer's.

use gossip_gloomers_tracer as tracer;

use crate::cluster::DiskFault;

pub(super) const fn fault(fault: DiskFault) -> tracer::DiskFault {
    match fault {
        DiskFault::Error => tracer::DiskFault::Error,
        DiskFault::Full => tracer::DiskFault::Full,
        DiskFault::SyncError => tracer::DiskFault::SyncError,
        DiskFault::Stall => tracer::DiskFault::Stall,
    }
}
