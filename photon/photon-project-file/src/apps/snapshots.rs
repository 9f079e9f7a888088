//! The snapshots that deployments and undos take of an application's instance.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use photon_client::failure::NotApplied;
use photon_runtime::output::remark;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tonic::Status;
use uuid::Uuid;

use super::guest::Guest;
use crate::{cloud::Cloud, json::Json as _, wire::Service::PlasmaVmc};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_mins(5);
const GIB: u64 = 1 << 30;

/// A snapshot's description tells its purpose, and sets it apart from the user's own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A version that had passed its checks, when a deployment replaced it.
    Undo,
    /// The state that an undo has replaced.
    Reverse,
}

impl Purpose {
    fn description(self) -> &'static str {
        match self {
            Self::Undo => "for `photon app undo`",
            Self::Reverse => "for `photon app undo --reverse`",
        }
    }
}

/// Returns the usable snapshots with a purpose, newest first.
pub(super) async fn list(guest: &Guest, purpose: Purpose, cloud: &Cloud) -> Result<Vec<Value>> {
    let mut snapshots = cloud.list(PlasmaVmc, "ListSnapshots", json!({ "instance": guest.id })).await?;
    snapshots
        .retain(|snapshot| snapshot["description"] == purpose.description() && snapshot["state"] == "ready");
    snapshots.sort_by_key(|snapshot| u64::MAX - snapshot["created_unix_ms"].number());
    Ok(snapshots)
}

/// Fails if a snapshot would exceed the project's quota, so that nothing is stopped in vain.
pub(super) async fn ensure_room(guest: &Guest, cloud: &Cloud) -> Result<()> {
    let instance = cloud.call(PlasmaVmc, "GetInstance", json!({ "instance": guest.id })).await?;
    let gib = instance["volumes"].items().iter().map(|disk| disk["size_bytes"].number().div_ceil(GIB)).sum();
    let project = cloud.call(PlasmaVmc, "GetProject", json!({})).await?;
    for (resource, needed) in [("snapshots", 1), ("volume_gib", gib)] {
        let Some(stock) = project["stocks"].items().iter().find(|stock| stock["resource"] == resource) else {
            continue;
        };
        let free = stock["limit"].number().saturating_sub(stock["used"].number());
        let message =
            format!("a snapshot needs {needed} of the project's quota {resource}, which has {free} left");
        ensure!(needed <= free, Status::resource_exhausted(message));
    }
    Ok(())
}

/// Takes a snapshot, and returns its ID once it is complete.
pub(super) async fn take(guest: &Guest, purpose: Purpose, cloud: &Cloud) -> Result<String> {
    let word = if purpose == Purpose::Undo { "undo" } else { "reverse" };
    let name = format!("app-{word}-{:08x}", Uuid::new_v4().as_fields().0);
    remark(&format!("taking snapshot {name}"));
    let request = json!({ "instance": guest.id, "name": name, "description": purpose.description() });
    let mut snapshot = cloud.call(PlasmaVmc, "CreateSnapshot", request).await?;
    let id = snapshot["id"].text().to_owned();
    let deadline = Instant::now() + TIMEOUT;
    while snapshot["state"] == "creating" && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        snapshot = cloud.call(PlasmaVmc, "GetSnapshot", json!({ "snapshot": id })).await?;
    }
    if snapshot["state"] == "ready" {
        return Ok(id);
    }
    delete(&snapshot, cloud).await;
    ensure!(snapshot["state"] != "creating", NotApplied("the snapshot was not taken in time".to_owned()));
    bail!("the snapshot has failed: {}", snapshot["error"].text())
}

/// Deletes the snapshots with a purpose, except one.
pub(super) async fn prune(guest: &Guest, purpose: Purpose, kept: &str, cloud: &Cloud) -> Result<()> {
    for snapshot in list(guest, purpose, cloud).await?.iter().filter(|snapshot| snapshot["id"] != kept) {
        delete(snapshot, cloud).await;
    }
    Ok(())
}

/// The next deployment tries again after a failure.
pub(super) async fn delete(snapshot: &Value, cloud: &Cloud) {
    if let Err(error) = cloud.call(PlasmaVmc, "DeleteSnapshot", json!({ "snapshot": snapshot["id"] })).await {
        remark(&format!("warning: snapshot {} was not deleted: {error:#}", snapshot["name"].text()));
    }
}
