//! Cold migration: an instance moves to a named node and to a scheduled one, keeps its data, and never has two QEMU processes. `systems/moves.sh`
//! covers live migration and `drain`.

use std::path::PathBuf;

use anyhow::{Result, ensure};

use super::{
    Run,
    fixture::{Fixture, NAME},
    guest::Files,
    process_monitor::ProcessMonitor,
    say,
    testbed::Testbed,
};
use crate::isolated::Isolated;

const WATCHER: usize = 2;

pub(in crate::scenarios) async fn guests_move_and_remember(run: Run) -> Result<()> {
    let files = Files::make(run.folder.join("guest"))?;
    let files = [files.kernel, files.initramfs];
    Isolated::start(move || travel(run, files)).outcome().await
}

async fn travel(run: Run, files: [PathBuf; 2]) -> Result<()> {
    let mut site = Testbed::start(run.folder).await?;
    let mut town = Fixture::found(&mut site, files, WATCHER, false).await?;
    let sentry = ProcessMonitor::new(&town.instance);
    town.write().await?;
    site.nets.photon(&format!("vm move {NAME} node-2 --mode restart"))?;
    ensure!(town.home().await? == 1, "it is where it was");
    town.boots_again().await?;
    town.remembers().await?;

    town.write().await?;
    site.nets.photon("vm machine cordon node-2")?;
    site.nets.photon(&format!("vm move {NAME} --mode restart"))?;
    ensure!(town.home().await? == 0, "it did not leave its machine");
    town.boots_again().await?;
    town.remembers().await?;
    sentry.ensure_never_twice()?;

    // One that is off goes as well, and stays off.
    site.nets.photon(&format!("vm stop {NAME} --now"))?;
    site.nets.photon("vm machine uncordon node-2")?;
    site.nets.photon(&format!("vm move {NAME}"))?;
    ensure!(town.home().await? == 1, "it is where it was");
    site.nets.photon(&format!("vm start {NAME}"))?;
    town.boots_again().await?;
    town.remembers().await?;
    say("an instance went to other machines three times, with all that was on its volume");
    Ok(())
}
