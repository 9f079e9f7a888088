//! Plans when a running guest gets its limits on disk I/O.

use super::{Next, Step, single};
use crate::{
    plan::Instance,
    reconciler::{observed::ObservedState, run::Run},
};

/// Puts changed limits ahead of the `planned` steps, so that a guest cannot evade them by holding up a
/// shutdown or the removal of a device.
pub(super) fn limit_io_first(
    instance: &Instance,
    observed: &ObservedState,
    run: &Run,
    planned: Next,
) -> Next {
    if run.io_limits == Some(instance.io_limits)
        || planned == single(Step::SwitchOff)
        || !observed.replication.blocking_steps(instance, run).is_empty()
    {
        return planned;
    }
    if planned == single(Step::PressPowerButton) {
        // The shutdown timeout must start even if QEMU does not respond.
        return Next::Do(vec![Step::PressPowerButton, Step::LimitIo]);
    }
    single(Step::LimitIo)
}
