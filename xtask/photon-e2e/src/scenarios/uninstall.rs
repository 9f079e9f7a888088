//! `photon uninstall` restores the kernel's state, and deletes only the node's own files.

use anyhow::Result;

use super::{Run, scripts::script};

pub(super) async fn uninstall_restores_the_kernel_and_purges_the_data(run: Run) -> Result<()> {
    script(run, "uninstall/running.sh").await
}

pub(super) async fn uninstall_after_a_crash_spares_backups_pools_and_other_clouds(run: Run) -> Result<()> {
    script(run, "uninstall/crashed.sh").await
}

pub(super) async fn purge_leaves_the_host_as_it_was(run: Run) -> Result<()> {
    script(run, "uninstall/whole_host.sh").await
}
