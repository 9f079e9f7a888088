//! Cold migration: an instance moves to a named node and to a scheduled one, keeps its data, and never has
//! two QEMU processes. `systems/moves.sh` covers live migration and `drain`.

use std::path::PathBuf;

use anyhow::{Result, ensure};

use super::{
    Run,
    fixture::{Fixture, NAME},
    guest::GuestFiles,
    print_note,
    process_monitor::ProcessMonitor,
    testbed::Testbed,
};
use crate::isolated::Isolated;

const CLIENT_NODE: usize = 2;

pub(in crate::scenarios) async fn cold_migration_keeps_volume_data(run: Run) -> Result<()> {
    let files = GuestFiles::build(run.dir.join("guest"))?;
    let files = [files.kernel, files.initramfs];
    Isolated::start(move || migrate(run, files)).outcome().await
}

async fn migrate(run: Run, files: [PathBuf; 2]) -> Result<()> {
    let mut testbed = Testbed::start(run.dir).await?;
    let mut fixture = Fixture::start(&mut testbed, files, CLIENT_NODE, false).await?;
    let monitor = ProcessMonitor::new(&fixture.instance);
    fixture.write_marker().await?;
    testbed.nets.photon(&format!("vm move {NAME} node-2 --mode restart"))?;
    ensure!(fixture.node_index().await? == 1, "the instance did not move");
    fixture.wait_for_reboot().await?;
    fixture.verify_markers().await?;

    fixture.write_marker().await?;
    testbed.nets.photon("vm machine cordon node-2")?;
    testbed.nets.photon(&format!("vm move {NAME} --mode restart"))?;
    ensure!(fixture.node_index().await? == 0, "the instance did not move");
    fixture.wait_for_reboot().await?;
    fixture.verify_markers().await?;
    monitor.ensure_never_ran_twice()?;

    // A stopped instance can move too, and stays stopped.
    testbed.nets.photon(&format!("vm stop {NAME} --now"))?;
    testbed.nets.photon("vm machine uncordon node-2")?;
    testbed.nets.photon(&format!("vm move {NAME}"))?;
    ensure!(fixture.node_index().await? == 1, "the instance did not move");
    testbed.nets.photon(&format!("vm start {NAME}"))?;
    fixture.wait_for_reboot().await?;
    fixture.verify_markers().await?;
    print_note("an instance moved three times and kept the data on its volume");
    Ok(())
}
