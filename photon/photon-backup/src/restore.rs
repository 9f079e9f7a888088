//! `photon restore` and `photon node recover`.
//!
//! A restore rolls back users' records, and keeps the state that the outside world depends on: nodes, disks,
//! revocations, zone serials and DNSSEC keys. Every restore first loads the backup's records into a scratch
//! database, and lists the missing data before it changes anything. The owner of each record declares what a
//! restore does to it, and `policies` applies that.

mod backends;
mod choice;
mod credentials;
mod destination;
mod differences;
mod gaps;
mod identity;
mod in_place;
mod inputs;
mod instances;
mod namespaces;
mod new_host;
mod nodes;
mod objects;
mod policies;
mod records;
mod replication;
mod schedules;
mod single;
mod transfer;
mod users;
mod zones;

use std::{net::IpAddr, path::PathBuf};

use anyhow::{Result, ensure};
use clap::Args;
use photon_runtime::{
    operator::{NonInteractive, confirm},
    output::remark,
};
use photon_up::{Servers, admin::Workspace, recovery::Recovery};

pub(crate) use self::{
    choice::Unsuitable,
    inputs::{Cloud, Mode, Selection, Source},
};
use crate::{
    backup::{AccessOptions, source::Opened, stores::Stores},
    failure::Misuse,
    outcome::report,
};

/// The examples in the help of `photon restore`.
pub const EXAMPLES: &str = "Examples:
  photon restore /mnt/backups --passphrase-file /root/passphrase --dry-run
  photon restore /mnt/backups --passphrase-file /root/passphrase --address 10.0.0.9
  photon restore offsite --backup NAME --bucket photos --as photos-monday
  photon restore offsite --namespace orders --project closed --as shop/orders
  photon restore /mnt/backups/NAME.tar.age --passphrase-file /root/passphrase
Run it on a voter of the running cloud, or on a new host before its first `photon up`.";
/// The node name in a single-node cloud.
const SINGLE_NODE_NAME: &str = "node-1";
const DRY_RUN_RESULT: &str = "This was a dry run, and nothing was changed.";
const UNFINISHED: &str = "the restore is unfinished; run the same command again";
const START_HINT: &str = "Start the node with `photon up`, or `photon up --install`.";
const ORPHANS_HINT: &str =
    "For data that is newer than the backup, see `photon storage orphan list` and `photon vm orphan list`.";

/// Arguments of `photon restore`.
#[derive(Debug, Args)]
pub struct Restore {
    /// A target's name, or a repository or archive: a path, or s3://BUCKET/KEY.
    backup: String,
    /// The backup in a repository, as shown by `photon backup list`. Default: the newest that has the
    /// requested data.
    #[arg(long = "backup", value_name = "NAME")]
    backup_name: Option<String>,
    #[command(flatten)]
    only: single::ResourceOptions,
    /// List the data that the backup lacks, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Restore the rest if the backup lacks some data.
    #[arg(long)]
    allow_incomplete: bool,
    /// Also bring back the tokens and access keys that were revoked after the backup.
    #[arg(long)]
    with_revoked: bool,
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
    /// On a new host: whether the workers stay in the cloud. This host takes over the data of removed ones.
    #[arg(long, value_enum, default_value = "auto")]
    workers: nodes::Workers,
    /// Skip confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    access: AccessOptions,
}

/// Arguments of `photon node recover`.
#[derive(Debug, Args)]
pub struct Recover {
    /// Data directory, as passed to `photon up --data`.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// This node's new address, if it has changed.
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Skip confirmation.
    #[arg(long)]
    yes: bool,
}

/// Runs `photon restore`.
pub async fn run(restore: Restore, servers: Servers) -> Result<()> {
    let workspace = Workspace::open(restore.data.as_deref(), servers)?;
    let is_in_place = workspace.has_cloud() && !restore.rebuild && !workspace.is_rebuilding();
    ensure!(
        !is_in_place || restore.address.is_none(),
        Misuse("this data directory already holds a cloud; --address needs --rebuild".to_owned())
    );
    let attempt = async |backup: &Opened, may_skip: bool| match restore.only.name() {
        Some(name) => Box::pin(single::run(&workspace, backup, &restore, name, may_skip)).await,
        None if is_in_place => Box::pin(in_place::run(&workspace, backup, &restore)).await,
        None => Box::pin(new_host::run(&workspace, backup, &restore)).await,
    };
    Box::pin(choice::run(&workspace, &restore, attempt)).await
}

/// Runs `photon node recover`.
pub async fn recover(Recover { data, address, yes }: Recover, servers: Servers) -> Result<()> {
    let workspace = Workspace::open(data.as_deref(), servers)?;
    let warning = "This removes all other voters for good. Changes that only they have stored are lost.";
    confirm(warning, yes, NonInteractive::Refused)?;
    let recovery = Recovery::force_quorum_at(&workspace, address)?;
    let stores = Stores::locate(&recovery.admin).await?;
    records::forget_pending_uploads(&stores).await?;
    nodes::replace_voters(&stores, None, &[]).await?;
    policies::discard_after_rollback(&stores).await?;
    let paused = replication::pause_all(&stores).await?;
    recovery.finish()?;
    if let Some(hint) = replication::hint(&paused) {
        remark(&hint);
    }
    Ok(report(&format!("This node is the only voter. {START_HINT} Then join two more."))?)
}
