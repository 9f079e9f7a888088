//! QEMU's part of a live migration. The disks are mirrored beforehand, so only memory and device state are
//! sent.
//!
//! Two marker files prevent a guest from running twice. The target's guest is *incoming* until the instance
//! record names its migration. The source's guest is *departing* from just before that commit until the store
//! confirms that the commit did not happen. A guest with either marker cannot be resumed.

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
    commands::QueryBlockNodes,
    guest_dir::{CLONE, DEPARTING, GuestDir},
    protocol::{INCOMING, LOG},
    qmp::{QueryChardev, QueryStatus, RunState},
    record::Record,
};
use crate::{images::files::read_range, platform::Platform};

const SOCKET: &str = "migration";
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(30);
/// How much of the console log is transferred with a guest.
const LOG_BYTES: u32 = 1 << 20;

/// The description from which the target builds identical virtual hardware.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Layout {
    record: Record,
    pub(crate) has_seed: bool,
}

/// The progress of the memory transfer, as reported by the source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct MigrationProgress {
    pub(crate) total: u64,
    pub(crate) remaining: u64,
    /// The number of passes over dirty memory.
    #[serde(rename = "dirty-sync-count")]
    pub(crate) passes: u64,
}

impl Layout {
    /// Returns the spec, so that the target can replace the source's paths and devices.
    pub(crate) fn spec_mut(&mut self) -> &mut GuestSpec {
        &mut self.record.order
    }
}

impl Hypervisor {
    /// Returns a guest's latest layout and the tail of its console log.
    pub(crate) fn history(&self, id: Uuid) -> io::Result<(Option<Layout>, Vec<u8>)> {
        let Some(dir) = GuestDir::open(self.guest_path(id))? else { return Ok((None, Vec::new())) };
        let tail = |log: File| {
            read_range(&log, log.metadata()?.len().saturating_sub(LOG_BYTES.into()), LOG_BYTES as usize)
        };
        let log = File::open(dir.file(LOG)).and_then(tail).unwrap_or_default();
        Ok((dir.record()?.map(|record| Layout { record, has_seed: false }), log))
    }

    /// Stores a layout and console log from another node, replacing any left by an earlier attempt.
    pub(crate) async fn accept_history(
        &self,
        id: Uuid,
        layout: Option<&Layout>,
        log: &[u8],
    ) -> io::Result<()> {
        self.remove_guest(id).await?;
        let dir = GuestDir::create(self.guest_path(id))?;
        dir.set_mark(INCOMING, true)?;
        fs::write(dir.file(LOG), log)?;
        layout.map_or(Ok(()), |layout| dir.write_record(&layout.record))
    }

    /// Whether the guest was received from another node and has not run here yet.
    pub(crate) fn is_incoming(&self, id: Uuid) -> bool {
        self.guest_path(id).join(INCOMING).exists()
    }

    /// Starts an incoming guest after [`Self::accept_history`]. Also returns the socket to write the
    /// migration stream to.
    pub(crate) async fn start_incoming(
        &self,
        Layout { mut record, .. }: Layout,
    ) -> Result<(Guest, UnixStream), HypervisorError> {
        record.order.begins_paused = true;
        record.order.has_vhost &= self.can_use_vhost(&record.order);
        let spec = record.order.clone();
        let dir = GuestDir::create(self.guest_path(record.order.id))?;
        let guest = self.spawn(Arc::new(dir), spec, record, None).await?;
        // The source still writes to the disks, so activate them only when the guest resumes.
        guest.set_capabilities(&[("late-block-activate", true)]).await?;
        let socket = guest.monitor().socket(SOCKET).await?;
        guest.monitor().call("migrate-incoming", json!({ "uri": format!("fd:{SOCKET}") })).await?;
        Ok((guest, socket))
    }
}

impl Guest {
    /// Asks the guest's own process, which may predate a change of the node's QEMU or accelerator.
    pub(crate) async fn platform(&self) -> Result<Platform, HypervisorError> {
        let monitor = self.monitor();
        let version = monitor.qemu_version().await?;
        // QEMU 11 deprecates `query-kvm`, and older versions lack its replacement.
        let cpus = monitor.call("query-cpus-fast", json!({})).await?;
        let path = format!("{}/lapic", cpus[0]["qom-path"].as_str().unwrap_or_default());
        let apic = monitor.call("qom-get", json!({ "path": path, "property": "type" })).await?;
        let accelerator = if apic == "kvm-apic" { "kvm" } else { "tcg" };
        Ok(Platform::new(self.spec().hardware.as_ref(), accelerator, version))
    }

    /// Returns the guest's current hardware layout.
    pub(crate) async fn layout(&self) -> Result<Layout, HypervisorError> {
        let is_migrated_clone =
            self.monitor().execute(QueryChardev {}).await?.iter().any(|chardev| chardev.label == CLONE);
        let has_seed =
            self.monitor().execute(QueryBlockNodes::all()).await?.iter().any(|node| node.name == "seed");
        let mut record = Record { is_migrated_clone, ..self.history().last().clone() };
        record.order.is_leased &= !self.dir().is_released()?;
        Ok(Layout { record, has_seed })
    }

    /// Starts sending the guest's memory. QEMU throttles a guest that dirties memory faster than it is sent.
    pub(crate) async fn start_migration(&self) -> Result<UnixStream, HypervisorError> {
        // Wait for any checkpoint of a replica.
        let _guard = self.lock_devices().await;
        self.set_capabilities(&[("auto-converge", true), ("x-ignore-shared", false)]).await?;
        self.monitor().call("migrate-set-parameters", json!({ "max-bandwidth": 1_u64 << 40 })).await?;
        let socket = self.monitor().socket(SOCKET).await?;
        self.monitor().call("migrate", json!({ "uri": format!("fd:{SOCKET}") })).await?;
        Ok(socket)
    }

    /// Returns `None` once the transfer is complete, the disks are flushed and the guest is paused.
    pub(crate) async fn migration_progress(&self) -> Result<Option<MigrationProgress>, HypervisorError> {
        let reply = self.monitor().call("query-migrate", json!({})).await?;
        match reply["status"].as_str() {
            Some("completed") => Ok(None),
            None | Some("failed" | "cancelled") => Err(HypervisorError::Migration(
                reply["error-desc"].as_str().unwrap_or("QEMU aborted the migration").to_owned(),
            )),
            Some(_active) => Ok(Some(MigrationProgress::deserialize(&reply["ram"]).unwrap_or_default())),
        }
    }

    /// Cancels any migration, which must never be committed afterwards. The guest may be left paused.
    pub(crate) async fn cancel_migration(&self) -> Result<(), HypervisorError> {
        self.dir().set_mark(DEPARTING, false)?;
        if matches!(self.migration_progress().await, Ok(Some(_))) {
            self.monitor().call("migrate_cancel", json!({})).await?;
        }
        let state = async || Ok::<_, HypervisorError>(self.monitor().execute(QueryStatus {}).await?.status);
        let start = Instant::now();
        while matches!(self.migration_progress().await, Ok(Some(_)))
            || state().await? == RunState::FinishMigrate
        {
            if start.elapsed() > CANCEL_TIMEOUT {
                return Err(HypervisorError::MonitorTimeout(CANCEL_TIMEOUT));
            }
            sleep(POLL_INTERVAL).await;
        }
        if state().await? == RunState::Postmigrate {
            // QEMU reactivates its disks only on resume.
            self.resume().await?;
            self.pause().await?;
        }
        Ok(())
    }

    /// Must be called before the commit that hands the guest to another node.
    pub(crate) fn mark_departing(&self) -> io::Result<()> {
        self.dir().set_mark(DEPARTING, true)
    }

    pub(crate) fn is_departing(&self) -> bool {
        self.dir().has_mark(DEPARTING).unwrap_or(true)
    }

    /// Returns the migration that must be committed before this guest may run.
    pub(crate) fn awaited_migration(&self) -> Option<Uuid> {
        self.spec().migration.filter(|_| self.dir().has_mark(INCOMING).unwrap_or(true))
    }

    /// Waits until an incoming guest has all of its memory.
    pub(crate) async fn until_loaded(&self) -> Result<(), HypervisorError> {
        loop {
            match self.monitor().execute(QueryStatus {}).await {
                Ok(status) if status.status == RunState::Inmigrate => sleep(POLL_INTERVAL).await,
                Err(HypervisorError::Exited) => {
                    return Err(match self.wait_for_exit().await {
                        GuestExit::Failed(reason) => HypervisorError::Migration(reason),
                        _ => HypervisorError::Exited,
                    });
                }
                loaded => return loaded.map(drop),
            }
        }
    }

    /// Resumes an incoming guest after its migration has been committed.
    pub(crate) async fn activate(&self) -> Result<(), HypervisorError> {
        self.dir().set_mark(INCOMING, false)?;
        self.resume().await
    }

    async fn set_capabilities(&self, capabilities: &[(&str, bool)]) -> Result<(), HypervisorError> {
        let capabilities: Vec<_> =
            capabilities.iter().map(|(name, state)| json!({ "capability": name, "state": state })).collect();
        self.monitor()
            .call("migrate-set-capabilities", json!({ "capabilities": capabilities }))
            .await
            .map(drop)
    }
}
