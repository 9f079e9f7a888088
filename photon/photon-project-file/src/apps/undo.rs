//! Returns an application to a snapshot, and keeps its present state in another.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use photon_client::{
    failure::NotApplied, reporter::Reporter, timestamp::format_time, translation::shell_quote, vm::operation,
};
use photon_runtime::output::remark;
use serde_json::{Value, json};
use tonic::Status;

use super::{
    checks,
    guest::{BOOT_TIME_MAX, Guest},
    snapshots::{self, Purpose},
};
use crate::{cloud::Cloud, json::Json as _, kinds::app::TAG, wire::Service::PlasmaVmc};

const AGENT_PATIENCE: Duration = Duration::from_secs(10);

/// The arguments of an undo.
#[derive(Debug)]
pub struct Undo {
    /// The application's name.
    pub name: String,
    /// Return to the state before the last undo instead.
    pub reverses: bool,
    /// Whether the user need not be asked.
    pub is_confirmed: bool,
    /// How long the application may take to pass its checks. Zero turns them off.
    pub health_timeout: Duration,
}

/// Returns an application to its last earlier version that passed its checks, with that version's data.
pub async fn undo(request: &Undo, cloud: &Cloud) -> Result<()> {
    let name = &request.name;
    let instance = cloud.call(PlasmaVmc, "GetInstance", json!({ "instance": name })).await;
    let instance = instance.with_context(|| format!("application {name} was not found"))?;
    let message = format!("instance {name} runs no application");
    ensure!(instance["tags"].get(TAG).is_some(), Status::not_found(message));
    let guest = Guest::of_row(cloud, &instance)?;
    let status = guest.status(AGENT_PATIENCE).await;
    if let Err(error) = &status {
        remark(&format!("warning: the guest does not answer, so its services cannot be stopped: {error:#}"));
    }
    let recorded = status.ok().map(|status| status.unwrap_or_default().undo_snapshot);
    let target = target(&guest, recorded.as_deref(), request.reverses, cloud).await?;
    ensure_restorable(&instance, &target)?;
    snapshots::ensure_room(&guest, cloud).await?;

    let time = format_time(target["created_unix_ms"].number());
    let loss = format!(
        "This returns {name} to its images, files and data of {time}, and restarts its guest. It discards all writes \
         to its disks since then. A snapshot keeps them until the next deployment passes."
    );
    match request.is_confirmed {
        true => remark(&loss),
        false => cloud.commands.confirm(&loss)?,
    }
    let restore = restore(&guest, recorded.is_some(), &target, cloud).await;
    restore.with_context(|| format!("{name} was not returned to {time}"))?;
    if request.reverses {
        snapshots::delete(&target, cloud).await;
    }
    let reverse = cloud.with_project(format!("photon app undo {} --reverse", shell_quote(name)));
    remark(&format!("{name} has its disks of {time}; to reverse that: {reverse}"));
    if instance["power"] == "off" {
        return Ok(());
    }

    guest.set_up(&json!({}), BOOT_TIME_MAX).await?;
    restore_keys(&instance, cloud).await;
    match checks::verify(&guest, &instance, request.health_timeout, cloud).await? {
        Some(reason) => Err(NotApplied(format!("{name} is back, but fails its checks: {reason}")).into()),
        None => Ok(()),
    }
}

/// `recorded` is the snapshot that the running version names, if its guest answers.
async fn target(guest: &Guest, recorded: Option<&str>, reverses: bool, cloud: &Cloud) -> Result<Value> {
    let name = &guest.name;
    let purpose = if reverses { Purpose::Reverse } else { Purpose::Undo };
    let required_id = recorded.filter(|_| !reverses);
    let mut snapshots = snapshots::list(guest, purpose, cloud).await?.into_iter();
    let found = snapshots.find(|snapshot| required_id.is_none_or(|id| snapshot["id"] == id));
    let reason = match required_id {
        _ if reverses => format!("{name} has no undo to reverse"),
        Some("") => format!("{name} has no earlier version that passed its checks"),
        _ => format!(
            "the snapshot of the earlier version of {name} no longer exists; a later deployment, a rebuild or a \
             restore from a backup ends the chance to undo"
        ),
    };
    found.ok_or_else(|| Status::failed_precondition(reason).into())
}

fn ensure_restorable(instance: &Value, snapshot: &Value) -> Result<(), Status> {
    let mut volumes = instance["volumes"].items().iter().map(|disk| &disk["volume_id"]);
    match volumes.find(|id| !snapshot["volume_ids"].items().contains(id)) {
        Some(id) => Err(Status::failed_precondition(format!(
            "volume {} was attached after the snapshot; detach it first",
            id.text()
        ))),
        None => Ok(()),
    }
}

async fn restore(guest: &Guest, is_reachable: bool, target: &Value, cloud: &Cloud) -> Result<()> {
    let pause = async {
        remark("stopping the services");
        guest.take_over(AGENT_PATIENCE).await?;
        guest.job("pause", &json!({})).await
    };
    // A version that has filled its volume or broken its guest needs the undo most.
    if is_reachable && let Err(error) = pause.await {
        remark(&format!("warning: the services were not stopped: {error:#}"));
    }
    let request = async {
        snapshots::take(guest, Purpose::Reverse, cloud).await?;
        cloud
            .call(PlasmaVmc, "RestoreSnapshot", json!({ "instance": guest.id, "snapshot": target["id"] }))
            .await
    };
    let response = request.await;
    if response.is_err() && is_reachable {
        guest.resume().await;
    }
    let pending = PlasmaVmc.typed("Operation", &response?)?;
    operation::wait(pending, &cloud.compute()?, &cloud.project.id, &Reporter::Terminal).await.map(drop)
}

/// The snapshot has brought back the SSH keys of its time.
async fn restore_keys(before: &Value, cloud: &Cloud) {
    let request = json!({ "instance": before["id"], "keys": { "key_pairs": before["key_pairs"] } });
    if let Err(error) = cloud.call(PlasmaVmc, "UpdateInstanceKeys", request).await {
        remark(&format!("warning: the guest accepts the SSH keys of the snapshot's time: {error:#}"));
    }
}
