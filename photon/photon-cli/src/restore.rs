//! `photon restore` and `photon node recover`.
//!
//! A restore rolls back users' records but not the infrastructure: the current set of nodes and disks is
//! kept.

mod backends;
mod in_place;
mod nodes;
mod records;
mod transfer;

use std::{net::IpAddr, path::PathBuf};

use anyhow::{Result, ensure};
use clap::Args;
use photon_runtime::operator::{NonInteractive, confirm};
use photon_up::{
    Servers,
    admin::Workspace,
    recovery::{Rebuild, Recovery},
};

use crate::{
    backup::{AccessOptions, archive::Archive, format_time, stores::Stores},
    failure::Misuse,
    outcome::report,
};

pub(crate) const EXAMPLES: &str = "Examples:
  photon restore /mnt/backups/NAME.tar.age --passphrase-file /root/passphrase
  photon restore NAME.tar.age --passphrase-file passphrase --address 10.0.0.9
Run it on a voter of the running cloud, or on a new host before its first `photon up`.";
/// The node name in a single-node cloud.
const SINGLE_NODE_NAME: &str = "node-1";
const START_HINT: &str = "Start the node with `photon up`, or `photon up --install`.";
const ORPHANS_HINT: &str =
    "For data that is newer than the backup, see `photon storage orphan list` and `photon vm orphan list`.";

/// Arguments of `photon restore`.
#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// A file, or s3://BUCKET/KEY.
    backup: String,
    /// Data directory, as passed to `photon up --data`.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Rebuild this stopped node as the only voter, even if it already has a cloud. Its databases and keys
    /// are moved aside.
    #[arg(long)]
    rebuild: bool,
    /// On a new host: the address advertised to other nodes. Default: that of the node that took the backup.
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// On a new host: the node name, whose instances it takes over. Default: that of the node that took the
    /// backup.
    #[arg(long, value_name = "NAME", requires = "address")]
    name: Option<String>,
    /// Skip confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    access: AccessOptions,
}

/// Arguments of `photon node recover`.
#[derive(Debug, Args)]
pub(crate) struct Recover {
    /// Data directory, as passed to `photon up --data`.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Skip confirmation.
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn run(restore: Restore, servers: Servers) -> Result<()> {
    let workspace = Workspace::open(restore.data.as_deref(), servers)?;
    let is_in_place = workspace.has_cloud() && !restore.rebuild;
    ensure!(
        !is_in_place || restore.address.is_none(),
        Misuse("this data directory already holds a cloud; --address needs --rebuild".to_owned())
    );
    let archive = Archive::open(&workspace, &restore.backup, &restore.access).await?;
    let time = format_time(archive.manifest.created_unix_ms);
    if is_in_place {
        let skipped = Box::pin(in_place::run(&workspace, &archive, &restore)).await?;
        let exceptions: String = skipped.into_keys().flat_map(|name| [", except for ", name]).collect();
        return Ok(report(&format!("The cloud is as it was at {time}{exceptions}.\n{ORPHANS_HINT}"))?);
    }
    if workspace.has_cloud() {
        confirm(
            &format!(
                "This replaces the cloud of this node by the backup of {time}, without its other voters."
            ),
            restore.yes,
            NonInteractive::Refused,
        )?;
    }
    Box::pin(rebuild(&workspace, &archive, &restore)).await?;
    Ok(report(&format!("This node has the cloud as it was at {time}. {START_HINT}\n{ORPHANS_HINT}"))?)
}

async fn rebuild(workspace: &Workspace, archive: &Archive, restore: &Restore) -> Result<()> {
    let Archive { manifest, flaredb, chainfire } = archive;
    let name = restore.name.as_deref().or(manifest.node.as_deref()).unwrap_or(SINGLE_NODE_NAME);
    let address = restore.address.or_else(|| manifest.node.as_ref().map(|_| manifest.address));
    let keys = manifest
        .keys
        .iter()
        .map(|(name, text)| photon_join::File { name: name.clone(), contents: text.clone().into() });
    let keys: Vec<_> = keys.collect();
    let source = Rebuild {
        node: address.map(|address| (name, address)),
        keys: &keys,
        edits: &manifest.edits,
        flaredb,
        chainfire,
    };
    let recovery = Recovery::rebuild(workspace, &source)?;
    let stores = backends::rebuild(&recovery.admin, archive).await?;
    records::forget_pending_uploads(&stores).await?;
    nodes::replace_voters(&stores, Some(manifest.address)).await?;
    in_place::remove_journal(workspace)?;
    recovery.finish()
}

pub(crate) async fn recover(Recover { data, yes }: Recover, servers: Servers) -> Result<()> {
    let workspace = Workspace::open(data.as_deref(), servers)?;
    let warning = "This removes all other voters for good. Changes that only they have stored are lost.";
    confirm(warning, yes, NonInteractive::Refused)?;
    let recovery = Recovery::force_quorum(&workspace)?;
    let stores = Stores::locate(&recovery.admin).await?;
    records::forget_pending_uploads(&stores).await?;
    nodes::replace_voters(&stores, None).await?;
    recovery.finish()?;
    Ok(report(&format!("This node is the only voter. {START_HINT} Then join two more."))?)
}
