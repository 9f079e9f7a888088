//! The binary on the oldest supported CPU and on older ones, as emulated by `qemu-x86_64`.

use anyhow::Result;

use super::{Run, scripts::script};

pub(super) async fn oldest_cpu_shares_data_with_this_one_and_older_ones_are_refused(run: Run) -> Result<()> {
    script(run, "cpus/one_service.sh").await
}

pub(super) async fn oldest_cpu_runs_a_cloud_and_takes_a_backup(run: Run) -> Result<()> {
    script(run, "cpus/cloud.sh").await
}
