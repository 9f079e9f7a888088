//! `photon backup target passphrase`: replaces the key with which the cloud opens a repository.
//!
//! The stored passphrase opens the repository after every step. The keys involved are recorded first, so that
//! a repeated command removes the old one although its passphrase is no longer known.

use std::{collections::BTreeSet, path::PathBuf};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use metadata_store::Entity;
use photon_cluster::cloud::BackupTarget;
use photon_runtime::{
    operator::{NonInteractive, confirm},
    output::remark,
};
use rustic_core::Id;
use serde::{Deserialize, Serialize};

use super::{has_repository, open};
use crate::{
    backup::{age, cloud::Cloud, ownership::Ownership, stores::Stores, writer_records},
    failure::Misuse,
    outcome::report,
};

const SHARED: &str = "Another cloud or restic has backups in this repository, and loses access if it uses the \
                      old passphrase.";
const UNFINISHED: &str = "the cloud has the new passphrase, but the old one still works; run this again";
const ADVICE: &str =
    "Keep the new passphrase away from this cloud: a restore needs it, also for older backups.
The repository's master key is unchanged. Anyone who had the old passphrase and access to the repository can \
still read it, including later backups. If the passphrase has leaked, add a target with a new repository.";

/// Arguments of `photon backup target passphrase`.
#[derive(Debug, Args)]
pub(in crate::backup) struct Passphrase {
    /// Target name.
    name: String,
    /// The file with the new passphrase.
    #[arg(long, value_name = "FILE")]
    passphrase_file: PathBuf,
    /// Skip the confirmation for a repository that others use too.
    #[arg(long)]
    yes: bool,
}

/// The cloud's key files while a change is unfinished.
#[derive(Default, Serialize, Deserialize)]
struct OwnKeys {
    ids: BTreeSet<Id>,
}

impl Entity for OwnKeys {
    const KIND: &'static str = "BackupKeys";
    const SCHEMA: u32 = 1;
}

pub(super) async fn run(
    cloud: &Cloud<'_>,
    Passphrase { name, passphrase_file, yes }: Passphrase,
) -> Result<()> {
    let passphrase = age::read_passphrase(&passphrase_file)?;
    let target = cloud.control.target(&name).await?;
    ensure!(
        has_repository(&target),
        Misuse(format!(
            "target {name} stores archives, which keep their passphrase; for later ones, change the \
             schedule's passphrase file"
        ))
    );
    if !yes && is_shared(cloud, &target).await? {
        confirm(SHARED, yes, NonInteractive::Refused)?;
    }
    if !cloud.control.exclusively(&name, Box::pin(replace(cloud, &name, passphrase))).await? {
        return Ok(report(&format!("{name} already has this passphrase"))?);
    }
    remark(ADVICE);
    Ok(report(&format!("replaced the passphrase of {name}"))?)
}

async fn is_shared(cloud: &Cloud<'_>, target: &BackupTarget) -> Result<bool> {
    let ownership = Ownership::read(cloud, target).await?;
    let repository = open(target).await?;
    let snapshots = repository.snapshots().await?;
    let own_count = snapshots.iter().filter(|snapshot| ownership.includes(&snapshot.label)).count();
    Ok(repository.snapshot_count().await? > own_count)
}

/// Returns false if there was nothing to do.
async fn replace(cloud: &Cloud<'_>, name: &str, passphrase: String) -> Result<bool> {
    // Another voter may have changed the target before this run began.
    let old = cloud.control.target(name).await?;
    let repository = open(&old).await?;
    let change = repository.plan_key_change(&old.passphrase, &passphrase).await?;
    let stores = Box::pin(Stores::locate(&cloud.admin)).await?;
    let record = format!("keys/{}", old.repository_id);
    let mut keys: OwnKeys = writer_records::read(&stores, &record).await?;
    keys.ids.extend(&change.old);
    if keys.ids.is_empty() {
        return Ok(false);
    }
    keys.ids.insert(change.new);
    writer_records::write(&stores, &record, &keys).await?;
    repository.add_key(&change).await?;
    let new = BackupTarget { passphrase, ..old };
    open(&new).await.context("the new key does not work, so the cloud keeps the old passphrase")?;
    cloud.control.call(async |mut client| client.put_backup_target(new.clone()).await).await?;
    repository.remove_keys(keys.ids, change.new).await.context(UNFINISHED)?;
    writer_records::delete(&stores, &record).await?;
    Ok(true)
}
