//! `photon storage disk`: lists, drains and removes storage disks.

use anyhow::{Context as _, Result};
use clap::Subcommand;
use indicatif::HumanBytes;
use lightningstor_proto::v1::{Disk, DiskState, DrainDiskRequest, RemoveDiskRequest};
use photon_client::{reporter::Reporter, storage::disks};
use photon_runtime::{
    operator::NonInteractive,
    output::{Output, Row},
};
use serde::Serialize;

use crate::{connect::LightningStor, outcome::report, question::confirm};

/// Subcommands for disks.
#[derive(Debug, Subcommand)]
pub(crate) enum DiskCommand {
    /// List disks and their share of the data. FILLING is the data a disk has yet to receive.
    List,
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
    /// Remove a drained or permanently lost disk.
    Remove {
        /// Disk ID, as shown by `photon storage disk list`.
        id: String,
        /// Skip confirmation.
        #[arg(long)]
        yes: bool,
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
        }
    }
}

impl Row for DiskRow {
    const COLUMNS: &'static [&'static str] =
        &["DISK", "ADDRESS", "ZONE", "GIB", "STATE", "SHARE", "FILLING", "USED", "FREE", "PROBLEM"];

    fn cells(&self) -> Vec<String> {
        let size = |bytes: Option<u64>| bytes.map(|bytes| HumanBytes(bytes).to_string()).unwrap_or_default();
        vec![
            self.id.clone(),
            self.address.clone(),
            self.zone.clone(),
            (self.bytes >> 30).to_string(),
            self.state.to_owned(),
            self.slots.to_string(),
            self.filling_slots.to_string(),
            size(self.used_bytes),
            size(self.free_bytes),
            if self.failure.is_empty() { self.warnings.join("; ") } else { self.failure.clone() },
        ]
    }
}

/// Runs a `photon storage disk` subcommand.
pub(crate) async fn run(command: DiskCommand, client: &LightningStor, output: Output) -> Result<()> {
    match command {
        DiskCommand::List => {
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
        DiskCommand::Remove { id, yes } => {
            confirm(
                &format!("This removes disk {id}. Data that is stored only there will be lost."),
                yes,
                NonInteractive::Refused,
            )?;
            let response =
                client.disks().remove_disk(client.request(RemoveDiskRequest { id: id.clone() })).await;
            response.with_context(|| format!("disk {id} was not removed"))?;
            Ok(report(&format!("removed {id}"))?)
        }
    }
}
