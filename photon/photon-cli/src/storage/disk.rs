//! `photon storage disk`: lists, drains and removes storage disks.

use std::{io::IsTerminal as _, time::Duration};

use anyhow::{Context as _, Result};
use clap::Subcommand;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use lightningstor_proto::v1::{Disk, DiskState, DrainDiskRequest, ListDisksRequest, RemoveDiskRequest};
use photon_runtime::{
    operator::{NonInteractive, confirm},
    output::{Output, Row},
};
use serde::Serialize;
use tokio::time::sleep;
use tonic::Status;

use crate::{connect::LightningStor, outcome::report};

/// How often to poll the progress of a drain.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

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
            let rows: Vec<_> = disks(client).await?.into_iter().map(DiskRow::from).collect();
            Ok(output.rows(&rows)?)
        }
        DiskCommand::Drain { id, no_wait, cancel, reduce_redundancy } => {
            let request = DrainDiskRequest {
                id: id.clone(),
                is_cancelled: cancel,
                is_gone: false,
                reduces_redundancy: reduce_redundancy,
            };
            let result = drain(client, request.clone()).await;
            result.with_context(|| format!("could not update disk {id}"))?;
            if cancel {
                return Ok(report(&format!("disk {id} is in use"))?);
            }
            if no_wait {
                return Ok(report(&format!("disk {id} is being drained"))?);
            }
            wait_until_empty(client, &request).await?;
            Ok(report(&format!("disk {id} is empty; to remove it: photon storage disk remove {id}"))?)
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

async fn drain(client: &LightningStor, request: DrainDiskRequest) -> Result<(), Status> {
    client.disks().drain_disk(client.request(request)).await.map(drop)
}

/// Lists all disks.
pub(crate) async fn disks(client: &LightningStor) -> Result<Vec<Disk>> {
    let response = client.disks().list_disks(client.request(ListDisksRequest {})).await;
    Ok(response.context("the disks cannot be listed")?.into_inner().disks)
}

/// Waits until all of a disk's data has moved to other disks.
async fn wait_until_empty(client: &LightningStor, request: &DrainDiskRequest) -> Result<()> {
    let id = request.id.as_str();
    let mut bar: Option<ProgressBar> = None;
    loop {
        let disks = disks(client).await?;
        let remaining_slots = disks.iter().find(|disk| disk.id == id).map_or(0, |disk| disk.slots);
        let filling_slots: u32 = disks.iter().map(|disk| disk.filling_slots).sum();
        let has_data = request.reduces_redundancy
            && disks.iter().any(|disk| disk.id == id && disk.used_bytes != Some(0));
        if remaining_slots + filling_slots == 0 && !has_data {
            return Ok(());
        }
        if filling_slots == 0 {
            // Repeat the request: the server can only tell whether the remaining data fits elsewhere once no
            // other data is moving.
            drain(client, request.clone()).await.with_context(|| format!("disk {id} is not empty"))?;
        }
        if std::io::stderr().is_terminal() {
            let bar = bar.get_or_insert_with(|| {
                let style = ProgressStyle::with_template("{spinner} {msg}");
                ProgressBar::new_spinner()
                    .with_style(style.unwrap_or_else(|_error| ProgressStyle::default_spinner()))
            });
            bar.set_message(format!("{remaining_slots} slots left to move, {filling_slots} being filled"));
            bar.tick();
        }
        sleep(POLL_INTERVAL).await;
    }
}
