//! Restores a backup into a running cloud.
//!
//! The backup is first loaded into a scratch database and merged with the current infrastructure records. The
//! result replaces the live records while the services cannot read them, so no service ever sees the old list
//! of nodes or disks.

use std::{
    fs,
    io::Write as _,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use photon_runtime::{
    WholeFile,
    operator::{NonInteractive, confirm},
    output::remark,
};
use photon_up::admin::Workspace;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    Restore,
    nodes::REPORTS,
    records::{Records, edit, forget_pending_uploads, last_segment, read},
    transfer::{Destinations, Skipped, Transfer},
};
use crate::backup::{
    self, RESTORE_JOURNAL,
    archive::Archive,
    format_time,
    holds::Holds,
    location::Location,
    stores::{StoreMap, Stores},
};

/// Keys and key prefixes whose current records are preserved, in addition to the nodes' [`REPORTS`].
const INFRASTRUCTURE: [&str; 9] = [
    "/photon/machines/",
    "/photon/join-tokens/",
    "/photon/counts/joined",
    "/lightningstor/cluster/",
    "/lightningstor/backups/",
    "/plasmavmc/backups/",
    "/plasmavmc/leases/",
    "/prismnet/encryption/setting",
    "/prismnet/access/",
];
const INSTANCES: &str = "/plasmavmc/instances/";
const VOLUMES: &str = "/plasmavmc/volumes/";
/// How long nodes may take to stop instances, and to report the volumes that they have.
const NODE_TIMEOUT: Duration = Duration::from_secs(90);

/// The live state that the restore needs after it has overwritten the live records. It is saved to disk
/// first, so that an interrupted restore can be run again.
#[derive(Debug, Serialize, Deserialize)]
struct Journal {
    infrastructure: Records,
    /// The node of each volume.
    volumes: Records,
    /// Missing in journals of earlier releases.
    destinations: Option<Destinations>,
}

pub(super) async fn run(workspace: &Workspace, archive: &Archive, restore: &Restore) -> Result<Skipped> {
    let admin = workspace.admin()?;
    let manifest = &archive.manifest;
    let is_same_cloud = manifest.keys.get("ca.crt") == Some(&fs::read_to_string(admin.layout.ca())?);
    ensure!(is_same_cloud, "the backup is of another cloud; to replace this one, stop it and add --rebuild");
    ensure!(
        admin.is_running(),
        "the cloud is not running; start it, or add --rebuild if its database is lost"
    );
    let file = workspace.data().join(RESTORE_JOURNAL);
    let interrupted: Option<Journal> =
        if file.exists() { Some(serde_json::from_slice(&fs::read(&file)?)?) } else { None };
    let destinations = match interrupted.as_ref().and_then(|journal| journal.destinations.clone()) {
        Some(destinations) => destinations,
        None => Destinations::read(&Stores::locate(&admin).await?).await?,
    };
    let live = Stores::new(&admin, destinations.stores.clone())?;
    if interrupted.is_none() {
        let backups = Holds::from_stores(&live).await?.list().await?;
        if !backups.iter().any(|hold| hold.name == manifest.name && hold.complete) {
            remark(
                "Warning: the backup is incomplete. Objects and volumes that were deleted or overwritten since may be unreadable.",
            );
        }
    }
    let scratch_admin = workspace.scratch()?;
    let scratch = Stores::new(&scratch_admin, StoreMap::new())?;
    let transfer = Transfer { workspace, live: &live, scratch: &scratch, destinations: &destinations };
    let staging_result = Box::pin(transfer.stage(archive)).await;
    let skipped = staging_result.context("the backup cannot be restored, and nothing was changed")?;
    for (service, reason) in &skipped {
        remark(&format!("Warning: {service} will not be restored, because {reason}."));
    }
    confirm(
        &format!("This rolls all projects back to {}.", format_time(manifest.created_unix_ms)),
        restore.yes,
        NonInteractive::Refused,
    )?;
    let journal = if let Some(journal) = interrupted {
        Journal { destinations: Some(destinations.clone()), ..journal }
    } else {
        stop_displaced(&live, &scratch).await?;
        let backup_dir = Location::Local(workspace.data().join("backups"));
        let undo =
            backup::create(workspace, &admin, &backup_dir, "before-restore", &restore.access.passphrase_file);
        remark(&format!("to undo this restore, restore {}", Box::pin(undo).await?.location));
        Journal::read(&live, manifest.created_unix_ms, destinations.clone()).await?
    };
    journal.apply(&scratch).await?;
    let targets = transfer.split(&skipped).await?;
    if !file.exists() {
        let current = Destinations::read(&Stores::locate(&admin).await?).await?;
        ensure!(current.stores == destinations.stores, "a service was migrated meanwhile; run this again");
    }
    let journal_file = WholeFile::create(&file)?;
    journal_file.file()?.write_all(&serde_json::to_vec(&journal)?)?;
    journal_file.finish()?;
    transfer.commit(targets).await.context("the restore is unfinished; run the same command again")?;
    remove_journal(workspace)?;
    adopt_moved(&live, journal.volumes).await?;
    Ok(skipped)
}

pub(super) fn remove_journal(workspace: &Workspace) -> Result<()> {
    let file = workspace.data().join(RESTORE_JOURNAL);
    if file.exists() {
        fs::remove_file(file)?;
    }
    Ok(fs::File::open(workspace.data())?.sync_all()?)
}

/// Returns each preserved key or prefix, paired with the enclosing prefix (up to the last `/`) to scan for
/// it.
fn preserved_prefixes() -> impl Iterator<Item = (&'static str, &'static str)> {
    INFRASTRUCTURE
        .into_iter()
        .chain(REPORTS)
        .map(|prefix| (prefix, prefix.trim_end_matches(|char| char != '/')))
}

impl Journal {
    async fn read(live: &Stores<'_>, backup_unix_ms: u64, destinations: Destinations) -> Result<Self> {
        let mut infrastructure = Records::new();
        for (prefix, scan_prefix) in preserved_prefixes() {
            let records = read(live, scan_prefix, Some).await?;
            infrastructure.extend(records.into_iter().filter(|(key, _)| key.starts_with(prefix)));
        }
        // After an earlier restore, a later backup may refer to data that this backup records as garbage.
        for hold in infrastructure.values_mut().filter(|record| record["kind"] == "BackupHold") {
            if hold["record"]["created_unix_ms"].as_u64() > Some(backup_unix_ms) {
                hold["record"]["revision"] = 0.into();
            }
        }
        Ok(Self { infrastructure, volumes: volume_nodes(live).await?, destinations: Some(destinations) })
    }

    async fn apply(&self, scratch: &Stores<'_>) -> Result<()> {
        for (prefix, scan_prefix) in preserved_prefixes() {
            let replace = |records: &mut Records| {
                records.retain(|key, _| !key.starts_with(prefix));
                let preserved = self.infrastructure.iter().filter(|(key, _)| key.starts_with(prefix));
                records.extend(preserved.map(|(key, value)| (key.clone(), value.clone())));
            };
            edit(scratch, scan_prefix, replace).await?;
        }
        forget_pending_uploads(scratch).await
    }
}

async fn volume_nodes(stores: &Stores<'_>) -> Result<Records> {
    read(stores, VOLUMES, |mut volume| Some(volume["record"]["machine"].take())).await
}

/// Cleanly stops the instances that are missing from the backup or are on another node in it. Their nodes
/// would otherwise power them off.
async fn stop_displaced(live: &Stores<'_>, scratch: &Stores<'_>) -> Result<()> {
    let node = |instance: Value| Some(json!(instance["record"]["machine"]));
    let live_nodes = read(live, INSTANCES, node).await?;
    let backup_nodes = read(scratch, INSTANCES, node).await?;
    let displaced: Vec<_> = live_nodes
        .iter()
        .filter(|(key, node)| backup_nodes.get(*key) != Some(node))
        .map(|(key, _)| last_segment(key))
        .collect();
    for id in &displaced {
        remark(&format!("stopping instance {id}, which was created or moved after the backup"));
        if let Err(error) = live.admin.run("photon", &["vm", "stop", id, "--no-wait"]) {
            remark(&format!("{error:#}"));
        }
    }
    let started = Instant::now();
    let if_running = |report: Value| {
        (!matches!(report["record"]["state"].as_str(), Some("off" | "failed"))).then_some(Value::Null)
    };
    while started.elapsed() < NODE_TIMEOUT
        && read(live, "/plasmavmc/guests/", if_running)
            .await?
            .keys()
            .any(|key| displaced.contains(&last_segment(key)))
    {
        sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

/// Updates the restored records of volumes that moved after the backup, and of their instances, to point to
/// their current node.
async fn adopt_moved(live: &Stores<'_>, mut moved_volumes: Records) -> Result<()> {
    let started = Instant::now();
    loop {
        let restored_nodes = volume_nodes(live).await?;
        moved_volumes.retain(|key, node| {
            node.is_string() && restored_nodes.get(key).is_some_and(|restored_node| restored_node != node)
        });
        let mut failure = None;
        for (key, node) in &moved_volumes {
            let adopt_args =
                ["vm", "orphan", "adopt", last_segment(key), "--node", node.as_str().unwrap_or_default()];
            failure = live.admin.run("photon", &adopt_args).err().or(failure);
        }
        match failure {
            None => return Ok(()),
            Some(error) if started.elapsed() > NODE_TIMEOUT => {
                return Err(error.context(
                    "the backup is restored, but volumes that have moved since are not adopted yet",
                ));
            }
            Some(_) => sleep(Duration::from_secs(1)).await,
        }
    }
}
