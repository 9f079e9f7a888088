//! Lists and drains LightningSTOR's disks.

use std::time::Duration;

use anyhow::{Context as _, Result};
use lightningstor_proto::v1::{Disk, DiskState, DrainDiskRequest, ListDisksRequest};
use parking_lot::Mutex;
use tokio::time::sleep;
use tonic::Status;

use crate::{connect::LightningStor, reporter::Reporter};

/// How often to poll the progress of a drain.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Drains a disk or cancels its drain. With `waits`, returns only when a drained disk is empty.
pub async fn drain(
    client: &LightningStor,
    request: DrainDiskRequest,
    waits: bool,
    reporter: &Reporter,
) -> Result<()> {
    let id = &request.id;
    request_drain(client, request.clone()).await.with_context(|| format!("could not update disk {id}"))?;
    if request.is_cancelled {
        return Ok(reporter.result(&format!("disk {id} is in use"))?);
    }
    if !waits {
        return Ok(reporter.result(&format!("disk {id} is being drained"))?);
    }
    let progress = Mutex::default();
    reporter.with_progress(wait_until_empty(client, &request, &progress), || progress.lock().clone()).await?;
    Ok(reporter.result(&format!("disk {id} is empty; to remove it: photon storage disk remove {id}"))?)
}

async fn request_drain(client: &LightningStor, request: DrainDiskRequest) -> Result<(), Status> {
    client.disks().drain_disk(client.request(request)).await.map(drop)
}

/// Lists all disks.
pub async fn list(client: &LightningStor) -> Result<Vec<Disk>> {
    let response = client.disks().list_disks(client.request(ListDisksRequest {})).await;
    Ok(response.context("the disks cannot be listed")?.into_inner().disks)
}

/// Waits until all of a disk's data has moved to other disks.
async fn wait_until_empty(
    client: &LightningStor,
    request: &DrainDiskRequest,
    progress: &Mutex<String>,
) -> Result<()> {
    let id = request.id.as_str();
    loop {
        let disks = list(client).await?;
        let remaining_slots = disks.iter().find(|disk| disk.id == id).map_or(0, |disk| disk.slots);
        let filling_slots: u32 = disks.iter().map(|disk| disk.filling_slots).sum();
        let has_data = disks.iter().any(|disk| {
            let has_blocks = disk.used_bytes.map_or(request.reduces_redundancy, |bytes| bytes > 0);
            disk.id == id && disk.state() == DiskState::Draining && has_blocks
        });
        if remaining_slots + filling_slots == 0 && !has_data {
            return Ok(());
        }
        if filling_slots == 0 {
            // Repeat the request: the server can only tell whether the remaining data fits elsewhere once no
            // other data is moving.
            request_drain(client, request.clone())
                .await
                .with_context(|| format!("disk {id} is not empty"))?;
        }
        *progress.lock() = format!("{remaining_slots} slots left to move, {filling_slots} being filled");
        sleep(POLL_INTERVAL).await;
    }
}
