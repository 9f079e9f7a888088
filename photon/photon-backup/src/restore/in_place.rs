//! Restores a backup into a running cloud.
//!
//! The backup is first loaded into a scratch database and merged with the current records that stay. The
//! result replaces the live records while the services cannot read them, so no service ever sees the old list
//! of nodes or disks.

use std::{
    collections::BTreeMap,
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
use photon_up::admin::{Admin, Workspace};
use plasmavmc_records::{
    layout::{GUESTS, INSTANCES, VOLUMES},
    records::{GuestRecord, GuestState, InstanceRecord, VolumeRecord},
};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{
    Cloud, DRY_RUN_RESULT, Mode, ORPHANS_HINT, Restore, Source, UNFINISHED,
    credentials::{self, ImageKeys, Unrevoked},
    gaps, identity, namespaces, objects,
    policies::{self, Preserved},
    records::{forget_pending_uploads, last_segment},
    replication,
    transfer::{Destinations, Transfer},
    users, zones,
};
use crate::{
    backup::{
        self, RESTORE_JOURNAL, format_time,
        holds::Holds,
        location::Location,
        source::Opened,
        stores::{StoreMap, Stores},
    },
    outcome::report,
};

/// How long nodes may take to stop instances, and to report the volumes that they have.
const NODE_TIMEOUT: Duration = Duration::from_secs(90);
/// How long to try reading the records that an interrupted restore left.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);

/// The node of each volume, by its key.
type VolumeNodes = BTreeMap<String, Option<String>>;

/// The live state that the restore needs after it has overwritten the live records. It is saved to disk
/// first, so that an interrupted restore can be run again.
#[derive(Debug, Serialize, Deserialize)]
struct Journal {
    #[serde(flatten)]
    preserved: Preserved,
    volumes: VolumeNodes,
    /// Missing in journals of earlier releases.
    destinations: Option<Destinations>,
    credentials: Option<Unrevoked>,
    image_keys: Option<ImageKeys>,
    zones: Option<zones::Current>,
}

pub(super) async fn run(workspace: &Workspace, backup: &Opened, restore: &Restore) -> Result<()> {
    let mut admin = workspace.admin()?;
    ensure_same_cloud(&admin, backup)?;
    let file = workspace.data().join(RESTORE_JOURNAL);
    let interrupted: Option<Journal> =
        if file.exists() { Some(serde_json::from_slice(&fs::read(&file)?)?) } else { None };
    ensure!(interrupted.is_none() || !restore.dry_run, "a restore was interrupted; run it again first");
    let is_running = admin.is_running();
    if !is_running {
        ensure!(
            interrupted.is_some(),
            "the cloud is not running; start it, or add --rebuild if its database is lost"
        );
        remark("starting this node's databases; a majority of the voters must be running");
        admin.start_stores()?;
    }
    let destinations = match interrupted.as_ref().and_then(|journal| journal.destinations.clone()) {
        Some(destinations) => destinations,
        None => Destinations::read(&Stores::locate(&admin).await?).await?,
    };
    let live = Stores::new(&admin, destinations.stores.clone())?;
    let cloud = Cloud { stores: &live, is_new_host: false };
    let scratch_admin = workspace.scratch()?;
    let scratch = Stores::new(&scratch_admin, StoreMap::new())?;
    let source = Source::new(workspace, backup, &scratch);
    let transfer = Transfer { workspace, live: &live, scratch: &scratch, destinations: &destinations };
    let staging_result = Box::pin(transfer.stage(&backup.archive)).await;
    let skipped = staging_result.context("the backup cannot be restored, and nothing was changed")?;
    for (service, reason) in &skipped {
        remark(&format!("Warning: {service} will not be restored, because {reason}."));
    }
    if interrupted.is_none() {
        Box::pin(preview(&source, &cloud, restore)).await?;
    }
    if restore.dry_run {
        return Ok(report(DRY_RUN_RESULT)?);
    }
    let backup_unix_ms = backup.archive.manifest.created_unix_ms;
    let time = format_time(backup_unix_ms);
    confirm(&format!("This rolls all projects back to {time}."), restore.yes, NonInteractive::Refused)?;
    let journal = if let Some(mut journal) = interrupted {
        if let Some(credentials) = &mut journal.credentials {
            // Fenced records cannot be read, but accept no revocation either.
            drop(timeout(REFRESH_TIMEOUT, Box::pin(credentials.refresh(&live))).await);
        }
        if let Some(image_keys) = &mut journal.image_keys {
            drop(timeout(REFRESH_TIMEOUT, Box::pin(image_keys.refresh(&live))).await);
        }
        drop(timeout(REFRESH_TIMEOUT, Box::pin(users::refresh(&mut journal.preserved.records, &live))).await);
        Journal { destinations: Some(destinations.clone()), ..journal }
    } else {
        Box::pin(save_current(&source, &cloud, &backup.passphrase)).await?;
        Box::pin(Journal::read(&live, backup_unix_ms, destinations.clone())).await?
    };
    Box::pin(journal.apply(&scratch, restore)).await?;
    Box::pin(zones::prepare(&scratch, journal.zones.as_ref(), backup_unix_ms)).await?;
    let paused = replication::pause_all(&scratch).await?;
    identity::mark_restored(&scratch).await?;
    let targets = transfer.split(&skipped).await?;
    if !file.exists() {
        let current = Destinations::read(&Stores::locate(&admin).await?).await?;
        ensure!(current.stores == destinations.stores, "a service was migrated meanwhile; run this again");
    }
    let journal_file = WholeFile::create(&file)?;
    journal_file.file()?.write_all(&serde_json::to_vec(&journal)?)?;
    journal_file.finish()?;
    transfer.commit(targets).await.context(UNFINISHED)?;
    remove_journal(workspace)?;
    ensure!(
        is_running,
        "the records are restored, but their data is not checked; start the node with `photon up`, then run \
         the same command again"
    );
    adopt_moved(&live, journal.volumes).await?;
    let gaps = gaps::fill(&source, &cloud).await.context(UNFINISHED)?;

    let exceptions: String = skipped.into_keys().flat_map(|name| [", except for ", name]).collect();
    let success = format!("The cloud is as it was at {time}{exceptions}.");
    let mut hints = vec![ORPHANS_HINT.to_owned()];
    hints.extend(replication::hint(&paused));
    gaps::conclude(&gaps, restore.allow_incomplete || source.reader.is_none(), &success, &hints)
}

fn ensure_same_cloud(admin: &Admin, backup: &Opened) -> Result<()> {
    ensure!(
        backup.archive.manifest.is_of_cloud(&admin.layout)?,
        "the backup is of another cloud; to replace this one, stop it and add --rebuild"
    );
    Ok(())
}

/// Lists the data and the credentials that the restore will not bring back.
async fn preview(source: &Source<'_>, cloud: &Cloud<'_>, restore: &Restore) -> Result<()> {
    let holds = Holds::from_stores(cloud.stores).await?.list().await?;
    let is_retained = holds.iter().any(|hold| hold.name == source.archive.manifest.name && hold.complete);
    if source.reader.is_none() && !is_retained {
        remark(
            "Warning: the backup is incomplete. Objects and volumes that were deleted or overwritten since may be unreadable.",
        );
    }
    policies::warn_of_undeclared(source.records).await?;
    namespaces::preview(source.records, cloud.stores).await?;
    let effect = if restore.with_revoked { "becomes valid again" } else { "stays revoked" };
    for credential in Unrevoked::read(cloud.stores).await?.revoked(source.records).await? {
        remark(&format!("{credential} {effect}"));
    }
    gaps::check(source, Mode::InPlace(cloud), restore).await.map(drop)
}

/// Saves the state that the restore replaces, so that it can be undone and newer data can be recovered.
async fn save_current(source: &Source<'_>, cloud: &Cloud<'_>, passphrase: &str) -> Result<()> {
    stop_displaced(cloud.stores, source.records).await?;
    let backup_dir = Location::Local(source.workspace.data().join("backups"));
    let undo = backup::create(
        source.workspace,
        cloud.stores.admin,
        &backup_dir,
        backup::archive::BEFORE_RESTORE,
        passphrase,
    );
    let (undo, _hazard) = Box::pin(undo).await?;
    remark(&format!("to undo this restore, restore {}", undo.location));
    objects::preserve_newer(source, cloud).await
}

pub(super) fn remove_journal(workspace: &Workspace) -> Result<()> {
    let file = workspace.data().join(RESTORE_JOURNAL);
    if file.exists() {
        fs::remove_file(file)?;
    }
    Ok(fs::File::open(workspace.data())?.sync_all()?)
}

impl Journal {
    async fn read(live: &Stores<'_>, backup_unix_ms: u64, destinations: Destinations) -> Result<Self> {
        Ok(Self {
            preserved: Preserved::read(live, backup_unix_ms).await?,
            volumes: volume_nodes(live).await?,
            destinations: Some(destinations),
            credentials: Some(Unrevoked::read(live).await?),
            image_keys: Some(ImageKeys::read(live).await?),
            zones: Some(zones::capture(live).await?),
        })
    }

    async fn apply(&self, scratch: &Stores<'_>, restore: &Restore) -> Result<()> {
        self.preserved.apply(scratch).await?;
        if let Some(image_keys) = &self.image_keys {
            image_keys.apply(scratch).await?;
        }
        if let Some(unrevoked) = &self.credentials {
            if !restore.with_revoked {
                credentials::revoke(scratch, &unrevoked.revoked(scratch).await?).await?;
            }
            unrevoked.note_rolled_back(scratch).await?;
        }
        forget_pending_uploads(scratch).await
    }
}

async fn volume_nodes(stores: &Stores<'_>) -> Result<VolumeNodes> {
    stores.scan(VOLUMES, |volume| Ok(Some(volume.decode::<VolumeRecord>()?.machine))).await
}

async fn instance_nodes(stores: &Stores<'_>) -> Result<BTreeMap<String, String>> {
    stores.scan(INSTANCES, |instance| Ok(Some(instance.decode::<InstanceRecord>()?.machine))).await
}

/// Cleanly stops the instances that are missing from the backup or are on another node in it. Their nodes
/// would otherwise power them off.
async fn stop_displaced(live: &Stores<'_>, scratch: &Stores<'_>) -> Result<()> {
    let live_nodes = instance_nodes(live).await?;
    let backup_nodes = instance_nodes(scratch).await?;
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
    let is_stopping = |(key, guest): (&String, &GuestRecord)| {
        displaced.contains(&last_segment(key)) && !matches!(guest.state, GuestState::Off | GuestState::Failed)
    };
    while started.elapsed() < NODE_TIMEOUT && live.read(GUESTS).await?.iter().any(is_stopping) {
        sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

/// Updates the restored records of volumes that moved after the backup, and of their instances, to point to
/// their current node.
async fn adopt_moved(live: &Stores<'_>, mut moved_volumes: VolumeNodes) -> Result<()> {
    let started = Instant::now();
    loop {
        let restored_nodes = volume_nodes(live).await?;
        moved_volumes.retain(|key, node| {
            node.is_some() && restored_nodes.get(key).is_some_and(|restored_node| restored_node != node)
        });
        let mut failure = None;
        for (key, node) in &moved_volumes {
            let adopt_args =
                ["vm", "orphan", "adopt", last_segment(key), "--node", node.as_deref().unwrap_or_default()];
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
