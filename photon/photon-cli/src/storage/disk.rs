//! `photon storage disk`: lists, drains, removes and adds storage disks.

use anyhow::{Context as _, Result, ensure};
use clap::Subcommand;
use indicatif::HumanBytes;
use lightningstor_proto::v1::{
    AddDiskRequest, Disk, DiskState, DrainDiskRequest, ListRemovedDisksRequest, RemoveDiskRequest,
    RemovedDisk,
};
use photon_client::{reporter::Reporter, storage::disks};
use photon_runtime::{
    operator::NonInteractive,
    output::{Output, Row},
};
use serde::Serialize;

use super::placement::OLDER_SERVER;
use crate::{
    connect::{LightningStor, if_supported},
    outcome::report,
    question::confirm,
};

/// Subcommands for disks.
#[derive(Debug, Subcommand)]
pub(crate) enum DiskCommand {
    /// List disks and their share of the data. FILLING is the data a disk has yet to receive.
    List {
        /// List the removed disks instead.
        #[arg(long)]
        removed: bool,
    },
    /// Move all of a disk's data to other disks and wait for completion.
    Drain {
        /// Disk ID, as shown by `photon storage disk list`.
        id: String,
        /// Return immediately and drain in the background.
        #[arg(long)]
        no_wait: bool,
        /// Return the disk to service.
        #[arg(long)]
        cancel: bool,
        /// Drain it even if the remaining disks then keep fewer copies.
        #[arg(long, conflicts_with = "cancel")]
        reduce_redundancy: bool,
    },
    /// Remove a drained or permanently lost disk. It stays out until you add it again.
    Remove {
        /// Disk ID, as shown by `photon storage disk list`.
        id: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
        /// Remove it even if objects would be lost, or if that is unknown.
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Let a removed disk join again, with its data. For a new disk, edit disks.folders on its node.
    Add {
        /// Disk ID, as shown by `photon storage disk list --removed`.
        id: String,
    },
}

#[derive(Debug, Serialize)]
struct DiskRow {
    id: String,
    address: String,
    zone: String,
    bytes: u64,
    state: &'static str,
    slots: u32,
    filling_slots: u32,
    failure: String,
    used_bytes: Option<u64>,
    free_bytes: Option<u64>,
    warnings: Vec<String>,
    folder: String,
    is_standby: bool,
}

#[derive(Debug, Serialize)]
struct RemovedDiskRow {
    id: String,
    address: String,
    folder: String,
}

impl Row for RemovedDiskRow {
    const COLUMNS: &'static [&'static str] = &["DISK", "ADDRESS", "FOLDER"];

    fn cells(&self) -> Vec<String> {
        vec![self.id.clone(), self.address.clone(), self.folder.clone()]
    }
}

impl From<Disk> for DiskRow {
    fn from(disk: Disk) -> Self {
        let state = match disk.state() {
            DiskState::Used => "used",
            DiskState::Draining => "draining",
            DiskState::Away => "away",
            DiskState::Failed => "failed",
            DiskState::Unspecified => "unknown",
        };
        let Disk {
            id,
            address,
            zone,
            bytes,
            slots,
            filling_slots,
            failure,
            used_bytes,
            free_bytes,
            warnings,
            folder,
            is_standby,
            ..
        } = disk;
        Self {
            id,
            address,
            zone,
            bytes,
            state,
            slots,
            filling_slots,
            failure,
            used_bytes,
            free_bytes,
            warnings,
            folder,
            is_standby,
        }
    }
}

impl Row for DiskRow {
    const COLUMNS: &'static [&'static str] =
        &["DISK", "ADDRESS", "ZONE", "GIB", "STATE", "SHARE", "FILLING", "USED", "FREE", "FOLDER", "PROBLEM"];

    fn cells(&self) -> Vec<String> {
        let size = |bytes: Option<u64>| bytes.map(|bytes| HumanBytes(bytes).to_string()).unwrap_or_default();
        vec![
            self.id.clone(),
            self.address.clone(),
            self.zone.clone(),
            (self.bytes >> 30).to_string(),
            if self.is_standby && self.state == "used" { "standby" } else { self.state }.to_owned(),
            self.slots.to_string(),
            self.filling_slots.to_string(),
            size(self.used_bytes),
            size(self.free_bytes),
            self.folder.clone(),
            if self.failure.is_empty() { self.warnings.join("; ") } else { self.failure.clone() },
        ]
    }
}

/// Runs a `photon storage disk` subcommand.
pub(crate) async fn run(command: DiskCommand, client: &LightningStor, output: Output) -> Result<()> {
    match command {
        DiskCommand::List { removed: true } => {
            let response =
                client.disks().list_removed_disks(client.request(ListRemovedDisksRequest {})).await;
            let response =
                if_supported(response).context("the disks cannot be listed")?.context(OLDER_SERVER)?;
            let row = |RemovedDisk { id, address, folder }| RemovedDiskRow { id, address, folder };
            Ok(output.rows(&response.disks.into_iter().map(row).collect::<Vec<_>>())?)
        }
        DiskCommand::List { removed: false } => {
            let rows: Vec<_> = disks::list(client).await?.into_iter().map(DiskRow::from).collect();
            Ok(output.rows(&rows)?)
        }
        DiskCommand::Drain { id, no_wait, cancel, reduce_redundancy } => {
            let request = DrainDiskRequest {
                id,
                is_cancelled: cancel,
                is_gone: false,
                reduces_redundancy: reduce_redundancy,
            };
            disks::drain(client, request, !no_wait, &Reporter::Terminal).await
        }
        DiskCommand::Remove { id, yes, accept_data_loss } => {
            let consequence = match accept_data_loss {
                true => "Objects that are stored only there will be lost.",
                false => "It stays out until you add it again.",
            };
            confirm(&format!("This removes disk {id}. {consequence}"), yes, NonInteractive::Refused)?;
            // A server without this call would not check the removal.
            let probe = client.disks().list_removed_disks(client.request(ListRemovedDisksRequest {})).await;
            let is_checked =
                if_supported(probe).with_context(|| format!("disk {id} was not removed"))?.is_some();
            let is_away = |disk: &Disk| disk.id == id && disk.state() == DiskState::Away;
            ensure!(
                is_checked || accept_data_loss || !disks::list(client).await?.iter().any(is_away),
                "LightningSTOR runs an older version, which cannot tell whether objects would be lost; see \
                 `photon storage doctor`, and then: photon storage disk remove {id} --accept-data-loss"
            );
            let request = RemoveDiskRequest { id: id.clone(), accepts_data_loss: accept_data_loss };
            let response = client.disks().remove_disk(client.request(request)).await;
            response.with_context(|| format!("disk {id} was not removed"))?;
            Ok(report(&format!("removed {id}"))?)
        }
        DiskCommand::Add { id } => {
            let response = client.disks().add_disk(client.request(AddDiskRequest { id: id.clone() })).await;
            let response = if_supported(response).with_context(|| format!("disk {id} was not added"))?;
            Ok(report(&match response.context(OLDER_SERVER)?.has_joined {
                true => format!("added {id}"),
                false => {
                    format!("disk {id} joins once its node runs with its folder, and misses no other disk")
                }
            })?)
        }
    }
}
