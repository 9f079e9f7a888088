//! QEMU's part of a live migration. The disks are mirrored before, so only memory and devices are sent.
//!
//! Two marks in a guest's folder keep it from running twice. The target's guest is *incoming* until the records name its migration. The source's is
//! *departing* from before that commit until the store has confirmed that there is none. Neither can be resumed.

use std::{
    fs::{self, File},
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::{net::UnixStream, time::sleep};
use uuid::Uuid;

use super::{
    Guest, GuestExit, GuestSpec, Hypervisor, HypervisorError,
    commands::Nodes,
    folder::{CLONE, DEPARTING, Folder},
    protocol::{INCOMING, LOG},
    qmp::{QueryChardev, QueryStatus, RunState},
    record::Record,
};
use crate::images::files::part;

const SOCKET: &str = "migration";
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(30);
/// So much of the console's log moves with a guest.
const LOG_BYTES: u32 = 1 << 20;

/// All that the target needs to build the same computer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Layout {
    record: Record,
    pub(crate) has_seed: bool,
}

/// How far the source is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct MigrationProgress {
    pub(crate) total: u64,
    pub(crate) remaining: u64,
    /// How often it has begun again with what the guest has changed.
    #[serde(rename = "dirty-sync-count")]
    pub(crate) passes: u64,
}

impl Layout {
    /// With the files and devices of the source, which the target replaces.
    pub(crate) fn order(&mut self) -> &mut GuestSpec {
        &mut self.record.order
    }
}

impl Hypervisor {
    /// The layout that a guest had last, and the end of its console's log.
    pub(crate) fn history(&self, id: Uuid) -> io::Result<(Option<Layout>, Vec<u8>)> {
        let Some(folder) = Folder::find(self.place(id))? else { return Ok((None, Vec::new())) };
        let tail = |log: File| {
            part(&log, log.metadata()?.len().saturating_sub(LOG_BYTES.into()), LOG_BYTES as usize)
        };
        let log = File::open(folder.file(LOG)).and_then(tail).unwrap_or_default();
        Ok((folder.record()?.map(|record| Layout { record, has_seed: false }), log))
    }

    /// Takes these over from another node, in place of what an earlier attempt has left.
    pub(crate) async fn accept_history(
        &self,
        id: Uuid,
        layout: Option<&Layout>,
        log: &[u8],
    ) -> io::Result<()> {
        self.forget(id).await?;
        let folder = Folder::make(self.place(id))?;
        folder.set_mark(INCOMING, true)?;
        fs::write(folder.file(LOG), log)?;
        layout.map_or(Ok(()), |layout| folder.write_record(&layout.record))
    }

    /// Whether a guest's folder has come from another node, and nothing has run in it yet.
    pub(crate) fn is_incoming(&self, id: Uuid) -> bool {
        self.place(id).join(INCOMING).exists()
    }

    /// Starts a guest that waits for its memory, after [`Self::accept_history`]. Returns where that goes.
    pub(crate) async fn start_incoming(
        &self,
        Layout { mut record, .. }: Layout,
    ) -> Result<(Guest, UnixStream), HypervisorError> {
        record.order.begins_paused = true;
        record.order.has_vhost &= self.offers_vhost(&record.order);
        let (order, folder) = (record.order.clone(), Folder::make(self.place(record.order.id))?);
        let guest = self.spawn(Arc::new(folder), order, record, None).await?;
        // The source still writes to the disks. They are read anew when the guest is resumed.
        guest.set_capabilities(&[("late-block-activate", true)]).await?;
        let socket = guest.monitor().socket(SOCKET).await?;
        guest.monitor().call("migrate-incoming", json!({ "uri": format!("fd:{SOCKET}") })).await?;
        Ok((guest, socket))
    }
}

impl Guest {
    /// The computer as it is now.
    pub(crate) async fn layout(&self) -> Result<Layout, HypervisorError> {
        let is_migrated_clone =
            self.monitor().ask(QueryChardev {}).await?.iter().any(|end| end.label == CLONE);
        let has_seed = self.monitor().ask(Nodes::all()).await?.iter().any(|node| node.name == "seed");
        let mut record = Record { is_migrated_clone, ..self.history().last().clone() };
        record.order.is_leased &= !self.folder().is_released()?;
        Ok(Layout { record, has_seed })
    }

    /// Starts to send its memory. QEMU slows a guest down that changes it faster than it is sent.
    pub(crate) async fn start_migration(&self) -> Result<UnixStream, HypervisorError> {
        self.set_capabilities(&[("auto-converge", true), ("x-ignore-shared", false)]).await?;
        self.monitor().call("migrate-set-parameters", json!({ "max-bandwidth": 1_u64 << 40 })).await?;
        let socket = self.monitor().socket(SOCKET).await?;
        self.monitor().call("migrate", json!({ "uri": format!("fd:{SOCKET}") })).await?;
        Ok(socket)
    }

    /// `None`: all is sent, the disks are flushed, and the guest is paused.
    pub(crate) async fn migration_progress(&self) -> Result<Option<MigrationProgress>, HypervisorError> {
        let told = self.monitor().call("query-migrate", json!({})).await?;
        match told["status"].as_str() {
            Some("completed") => Ok(None),
            None | Some("failed" | "cancelled") => Err(HypervisorError::Migration(
                told["error-desc"].as_str().unwrap_or("QEMU has given up").to_owned(),
            )),
            Some(_active) => Ok(Some(MigrationProgress::deserialize(&told["ram"]).unwrap_or_default())),
        }
    }

    /// Ends a migration that will never be committed, if there is one. The guest may be paused afterwards.
    pub(crate) async fn cancel_migration(&self) -> Result<(), HypervisorError> {
        self.folder().set_mark(DEPARTING, false)?;
        if matches!(self.migration_progress().await, Ok(Some(_))) {
            self.monitor().call("migrate_cancel", json!({})).await?;
        }
        let state = async || Ok::<_, HypervisorError>(self.monitor().ask(QueryStatus {}).await?.status);
        let begun = Instant::now();
        while matches!(self.migration_progress().await, Ok(Some(_)))
            || state().await? == RunState::FinishMigrate
        {
            if begun.elapsed() > CANCEL_TIMEOUT {
                return Err(HypervisorError::Silent(CANCEL_TIMEOUT));
            }
            sleep(POLL_INTERVAL).await;
        }
        if state().await? == RunState::Postmigrate {
            // Only this gives QEMU its disks back.
            self.resume().await?;
            self.pause().await?;
        }
        Ok(())
    }

    /// Comes before the commit that gives the guest to another node.
    pub(crate) fn mark_departing(&self) -> io::Result<()> {
        self.folder().set_mark(DEPARTING, true)
    }

    pub(crate) fn is_departing(&self) -> bool {
        self.folder().has_mark(DEPARTING).unwrap_or(true)
    }

    /// The migration whose commit it waits for.
    pub(crate) fn awaited_migration(&self) -> Option<Uuid> {
        self.order().migration.filter(|_| self.folder().has_mark(INCOMING).unwrap_or(true))
    }

    /// Waits until an incoming guest has all of its memory.
    pub(crate) async fn until_loaded(&self) -> Result<(), HypervisorError> {
        loop {
            match self.monitor().ask(QueryStatus {}).await {
                Ok(status) if status.status == RunState::Inmigrate => sleep(POLL_INTERVAL).await,
                Err(HypervisorError::Ended) => {
                    return Err(match self.ended().await {
                        GuestExit::Failed(why) => HypervisorError::Migration(why),
                        _ => HypervisorError::Ended,
                    });
                }
                loaded => return loaded.map(drop),
            }
        }
    }

    /// Lets an incoming guest run. Its migration is committed.
    pub(crate) async fn activate(&self) -> Result<(), HypervisorError> {
        self.folder().set_mark(INCOMING, false)?;
        self.resume().await
    }

    async fn set_capabilities(&self, wanted: &[(&str, bool)]) -> Result<(), HypervisorError> {
        let wanted: Vec<_> =
            wanted.iter().map(|(name, state)| json!({ "capability": name, "state": state })).collect();
        self.monitor().call("migrate-set-capabilities", json!({ "capabilities": wanted })).await.map(drop)
    }
}
