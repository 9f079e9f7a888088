//! Restores into a running cloud.
//!
//! The backup is first restored into a scratch database, where it gets today's infrastructure. The result replaces the cloud's records
//! while the services cannot read them, so no service ever sees the old list of nodes or disks.

use std::{
    fs,
    io::Write as _,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use photon_runtime::{
    WholeFile,
    operator::{Alone, confirm},
    output::remark,
};
use photon_up::admin::Workspace;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    Restore,
    nodes::REPORTS,
    records::{Records, edit, forget_pending_uploads, name_of, read},
    transfer::{Destinations, Skipped, Transfer},
};
use crate::backup::{
    self, RESTORE_JOURNAL,
    archive::Archive,
    holds::Holds,
    location::Location,
    shown_time,
    stores::{StoreMap, Stores},
};

/// Records that stay as they are now, beside the nodes' [`REPORTS`]: all under a prefix, or one key.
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

/// What is needed of the replaced records. It is on disk while they are gone, so that an interrupted restore can be run again.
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
    let is_own = manifest.keys.get("ca.crt") == Some(&fs::read_to_string(admin.layout.ca())?);
    ensure!(is_own, "the backup is of another cloud; to replace this one, stop it and add --rebuild");
    ensure!(admin.is_running(), "the cloud does not run; start it, or add --rebuild if its database is lost");
    let file = workspace.data().join(RESTORE_JOURNAL);
    let interrupted: Option<Journal> =
        if file.exists() { Some(serde_json::from_slice(&fs::read(&file)?)?) } else { None };
    let destinations = match interrupted.as_ref().and_then(|journal| journal.destinations.clone()) {
        Some(destinations) => destinations,
        None => Destinations::read(&Stores::locate(&admin).await?).await?,
    };
    let live = Stores::new(&admin, destinations.stores.clone())?;
    if interrupted.is_none() {
        let backups = Holds::of(&live).await?.list().await?;
        if !backups.iter().any(|known| known.name == manifest.name && known.complete) {
            remark(
                "Warning: the backup is incomplete. Objects and volumes that were deleted or overwritten since may be unreadable.",
            );
        }
    }
    let scratch_admin = workspace.scratch()?;
    let scratch = Stores::new(&scratch_admin, StoreMap::new())?;
    let transfer = Transfer { workspace, live: &live, scratch: &scratch, destinations: &destinations };
    let staged = Box::pin(transfer.stage(archive)).await;
    let skipped = staged.context("the backup cannot be restored, and nothing was changed")?;
    for (service, reason) in &skipped {
        remark(&format!("Warning: {service} will not be restored, because {reason}."));
    }
    confirm(
        &format!("This takes all projects back to {}.", shown_time(manifest.created_unix_ms)),
        restore.yes,
        Alone::Refused,
    )?;
    let journal = if let Some(journal) = interrupted {
        Journal { destinations: Some(destinations.clone()), ..journal }
    } else {
        stop_displaced(&live, &scratch).await?;
        let folder = Location::Local(workspace.data().join("backups"));
        let undo =
            backup::create(workspace, &admin, &folder, "before-restore", &restore.access.passphrase_file);
        remark(&format!("to undo this restore, restore {}", Box::pin(undo).await?.location));
        Journal::read(&live, manifest.created_unix_ms, destinations.clone()).await?
    };
    journal.apply(&scratch).await?;
    let targets = transfer.split(&skipped).await?;
    if !file.exists() {
        let current = Destinations::read(&Stores::locate(&admin).await?).await?;
        ensure!(current.stores == destinations.stores, "a service was migrated meanwhile; run this again");
    }
    let whole = WholeFile::create(&file)?;
    whole.file()?.write_all(&serde_json::to_vec(&journal)?)?;
    whole.finish()?;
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

/// Each beginning of keys that stay, with the folder that it is in.
fn kept() -> impl Iterator<Item = (&'static str, &'static str)> {
    INFRASTRUCTURE.into_iter().chain(REPORTS).map(|start| (start, start.trim_end_matches(|char| char != '/')))
}

impl Journal {
    async fn read(live: &Stores<'_>, backup_unix_ms: u64, destinations: Destinations) -> Result<Self> {
        let mut infrastructure = Records::new();
        for (start, folder) in kept() {
            infrastructure.extend(
                read(live, folder, Some).await?.into_iter().filter(|(key, _)| key.starts_with(start)),
            );
        }
        // After an earlier restore, a later backup may refer to data that is dead in this one.
        for hold in infrastructure.values_mut().filter(|record| record["kind"] == "BackupHold") {
            if hold["record"]["created_unix_ms"].as_u64() > Some(backup_unix_ms) {
                hold["record"]["revision"] = 0.into();
            }
        }
        Ok(Self { infrastructure, volumes: volume_nodes(live).await?, destinations: Some(destinations) })
    }

    async fn apply(&self, scratch: &Stores<'_>) -> Result<()> {
        for (start, folder) in kept() {
            let replace = |records: &mut Records| {
                records.retain(|key, _| !key.starts_with(start));
                records.extend(
                    self.infrastructure
                        .iter()
                        .filter(|(key, _)| key.starts_with(start))
                        .map(|(key, value)| (key.clone(), value.clone())),
                );
            };
            edit(scratch, folder, replace).await?;
        }
        forget_pending_uploads(scratch).await
    }
}

async fn volume_nodes(stores: &Stores<'_>) -> Result<Records> {
    read(stores, VOLUMES, |mut volume| Some(volume["record"]["machine"].take())).await
}

/// Shuts down the instances that the backup lacks or has on another node. Their nodes would power them off.
async fn stop_displaced(live: &Stores<'_>, scratch: &Stores<'_>) -> Result<()> {
    let node = |instance: Value| Some(json!(instance["record"]["machine"]));
    let (now, then) = (read(live, INSTANCES, node).await?, read(scratch, INSTANCES, node).await?);
    let displaced: Vec<_> =
        now.iter().filter(|(key, node)| then.get(*key) != Some(node)).map(|(key, _)| name_of(key)).collect();
    for id in &displaced {
        remark(&format!("stopping instance {id}, which was created or moved after the backup"));
        if let Err(error) = live.admin.run("photon", &["vm", "stop", id, "--no-wait"]) {
            remark(&format!("{error:#}"));
        }
    }
    let started = Instant::now();
    let runs = |report: Value| {
        (!matches!(report["record"]["state"].as_str(), Some("off" | "failed"))).then_some(Value::Null)
    };
    while started.elapsed() < NODE_TIMEOUT
        && read(live, "/plasmavmc/guests/", runs).await?.keys().any(|key| displaced.contains(&name_of(key)))
    {
        sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

/// Has the records of volumes that have moved since the backup, and of their instances, say where they are.
async fn adopt_moved(live: &Stores<'_>, mut moved: Records) -> Result<()> {
    let started = Instant::now();
    loop {
        let restored = volume_nodes(live).await?;
        moved.retain(|key, node| node.is_string() && restored.get(key).is_some_and(|then| then != node));
        let mut failure = None;
        for (key, node) in &moved {
            let adopt = ["vm", "orphan", "adopt", name_of(key), "--node", node.as_str().unwrap_or_default()];
            failure = live.admin.run("photon", &adopt).err().or(failure);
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
