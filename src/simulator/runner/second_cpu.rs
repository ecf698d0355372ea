//! Finds out whether a program stayed silent after `init` only because it sees a single CPU in virtual time.

use super::{HostResources, NodeSource, TestConfig, TestError, Watch};
use crate::testbed::Testbed;

/// If `error` is that of a node that let `init` time out and wrote nothing, starts the nodes again with two CPUs, and
/// corrects the error if that helps.
pub(super) fn explain(error: &mut TestError, config: &TestConfig, watch: &mut dyn Watch) {
    let TestError::Unready { what, output_tail, is_silent: true, .. } = error else { return };
    let has_one_cpu = config.virtual_time && config.processors == 1 && matches!(config.subject, NodeSource::Program(_));
    if !has_one_cpu || !output_tail.stdout.is_empty() {
        return;
    }

    let with_two_cpus = TestConfig { processors: 2, ..config.clone() };
    let Ok(mut cluster) = with_two_cpus.cluster(&HostResources::default()) else { return };
    if Testbed::new(&with_two_cpus, &mut *cluster, watch).start().is_ok() {
        *what =
            "did not reply to init with the one CPU that it sees in virtual time, but it does with two. It needs a \
                 second CPU, for example because it blocks the only worker of a thread pool; use --processors 2"
                .into();
    }
}
