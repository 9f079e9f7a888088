//! Rebuilds a cloud on an empty host, or on a stopped node.
//!
//! A repeated restore loads the records again, and reuses the data that the first attempt wrote.

use std::net::TcpListener;

use anyhow::{Context as _, Result};
use photon_runtime::operator::{NonInteractive, confirm};
use photon_up::{
    admin::Workspace,
    recovery::{Rebuild, Recovery},
};

use super::{
    Cloud, DRY_RUN_RESULT, Mode, ORPHANS_HINT, Restore, SINGLE_NODE_NAME, START_HINT, Source, backends, gaps,
    identity, in_place, nodes, objects, policies, records, replication, schedules, transfer, users, zones,
};
use crate::{
    backup::{
        self,
        archive::Archive,
        format_time,
        namespaces::Namespaces,
        source::Opened,
        stores::{StoreMap, Stores},
    },
    outcome::report,
};

const UNCHECKED_OBJECTS: &str =
    " The objects on its old disks are not checked; once it runs: photon storage doctor";
const REVOCATIONS_HINT: &str = "Revoke again any token, key or user certificate that was revoked after the backup. \
                                Users, their roles and their passwords are as in the backup, and all their \
                                sessions have ended.";
const SECRETS_HINT: &str = "The CA and the other shared secrets are as in the backup; replace again any that were \
                            replaced after it. If a target's passphrase has changed, add the target again.";
const ADOPTION_HINT: &str = "This cloud never expires the backups that were taken before this restore. If the \
                             original cloud is gone for good: photon backup adopt TARGET";

pub(super) async fn run(workspace: &Workspace, backup: &Opened, restore: &Restore) -> Result<()> {
    let Archive { manifest, flaredb, chainfire } = &backup.archive;
    let name = restore.name.as_deref().or(manifest.node.as_deref()).unwrap_or(SINGLE_NODE_NAME);
    let address = restore.address.or_else(|| manifest.node.as_ref().map(|_| manifest.address));
    if let Some(address) = address {
        TcpListener::bind((address, 0)).with_context(|| {
            format!("{address} is not an address of this host; choose one with --address")
        })?;
    }
    let scratch_admin = workspace.scratch()?;
    let scratch = Stores::new(&scratch_admin, StoreMap::new())?;
    let source = Source::new(workspace, backup, &scratch);
    Box::pin(transfer::load(&source, &Namespaces::All)).await?;
    policies::warn_of_undeclared(&scratch).await?;
    let lost_nodes = nodes::plan(&source, name, address, restore.workers).await?;
    let expected_gaps = gaps::check(&source, Mode::NewHost, restore).await?;
    if restore.dry_run {
        return Ok(report(DRY_RUN_RESULT)?);
    }
    let time = format_time(manifest.created_unix_ms);
    if workspace.has_cloud() && !workspace.is_rebuilding() {
        let action = format!(
            "This replaces the cloud of this node by the backup of {time}, without its other voters."
        );
        confirm(&action, restore.yes, NonInteractive::Refused)?;
    } else if !expected_gaps.is_empty() && !restore.allow_incomplete {
        confirm("This restores the cloud without that data.", restore.yes, NonInteractive::Done)?;
    }

    let keys = manifest
        .keys
        .iter()
        .map(|(name, text)| photon_cluster::File { name: name.clone(), contents: text.clone().into() });
    let keys: Vec<_> = keys.collect();
    let node = address.map(|address| (name, address));
    let inputs = Rebuild { node, keys: &keys, edits: &manifest.edits, flaredb, chainfire };
    let recovery = Recovery::rebuild(workspace, &inputs)?;
    let stores = backends::rebuild(&recovery.admin, &backup.archive).await?;
    identity::mark_restored(&stores).await?;
    backup::ownership::become_new_writer(&stores).await?;
    let cloud = Cloud { stores: &stores, is_new_host: true };
    policies::discard_on_new_host(&stores).await?;
    nodes::replace_voters(&stores, Some(manifest.address), &lost_nodes).await?;
    let paused = replication::pause_all(&stores).await?;
    let schedule_hints = [schedules::pause_all(&stores).await?, schedules::pause_instances(&stores).await?];
    Box::pin(prepare_records(&source, &cloud)).await?;
    let gaps = gaps::fill(&source, &cloud).await.context(super::UNFINISHED)?;
    in_place::remove_journal(workspace)?;
    recovery.finish()?;

    let mut hints =
        [START_HINT, REVOCATIONS_HINT, SECRETS_HINT, ADOPTION_HINT, ORPHANS_HINT].map(str::to_owned).to_vec();
    hints.extend(replication::hint(&paused));
    hints.extend(schedule_hints.into_iter().flatten());
    let mut success = format!("This node has the cloud as it was at {time}.");
    if !source.has_dir("objects").await? {
        success.push_str(UNCHECKED_OBJECTS);
    }
    gaps::conclude(&gaps, restore.allow_incomplete || source.reader.is_none(), &success, &hints)
}

/// Adapts the restored records to this host, before any service reads them.
async fn prepare_records(source: &Source<'_>, cloud: &Cloud<'_>) -> Result<()> {
    records::forget_pending_uploads(cloud.stores).await?;
    users::end_sessions(cloud.stores).await?;
    zones::prepare(cloud.stores, None, source.archive.manifest.created_unix_ms).await?;
    objects::prepare(source, cloud).await
}
