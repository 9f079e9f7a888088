//! `photon backup target`: the named places that store the cloud's backups.

mod passphrase;
pub(super) mod requests;

use std::fs;

use anyhow::{Context as _, Result, ensure};
use clap::Subcommand;
use lightningstor_client::{Account, Trusted};
use photon_cluster::cloud::{BackupTarget, DeleteBackupTargetRequest};
use photon_runtime::output::{Output, Row, remark};
use plasmavmc_proto::v1 as plasmavmc;
use serde::Serialize;
use tonic::{Code, Status};

use super::{
    AccessOptions, cloud::Cloud, hazards, holds::Holds, location::Location, mounts::Mounts,
    repository::Repository,
};
use crate::{connect::PlasmaVmc, failure::Misuse, outcome::report};

const PLASMAVMC_TIMEOUT_S: u64 = 10;

#[derive(Debug, Subcommand)]
pub(super) enum TargetCommand {
    /// Add a target and create its encrypted repository, or update a target's keys or location.
    Add {
        /// Target name.
        #[arg(value_parser = parse_name)]
        name: String,
        /// A directory, or s3://BUCKET/PREFIX.
        location: String,
        #[command(flatten)]
        access: AccessOptions,
    },
    /// List targets.
    List,
    /// Replace the passphrase of a target's repository.
    Passphrase(passphrase::Passphrase),
    /// Remove a target without deleting its backups.
    Remove {
        /// Target name.
        name: String,
    },
}

#[derive(Debug, Serialize)]
struct TargetRow {
    name: String,
    format: &'static str,
    location: String,
    endpoint: String,
}

impl Row for TargetRow {
    const COLUMNS: &'static [&'static str] = &["TARGET", "FORMAT", "LOCATION", "ENDPOINT"];

    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), self.format.to_owned(), self.location.clone(), self.endpoint.clone()]
    }
}

pub(super) fn parse_name(text: &str) -> Result<String, String> {
    photon_cluster::validate_backup_name(text).map_err(|status| status.message().to_owned())?;
    Ok(text.to_owned())
}

/// Builds a target for archives from a command line, reading the files that it names.
pub(super) fn from_options(name: &str, location: &str, access: &AccessOptions) -> Result<BackupTarget> {
    let target =
        BackupTarget { name: name.to_owned(), passphrase: access.passphrase()?, ..BackupTarget::default() };
    if !location.contains("://") {
        return Ok(BackupTarget { location: Location::parse(location, &access.s3)?.to_string(), ..target });
    }
    let Account { endpoint, region, access_key, secret_key, session_token } = access.s3.account(location)?;
    ensure!(
        session_token.is_none(),
        Misuse("a backup target needs a permanent key, but AWS_SESSION_TOKEN is set".to_owned())
    );
    let ca_pem =
        access.s3.ca.as_ref().map(fs::read_to_string).transpose().context("the CA cannot be read")?;
    let ca_pem = ca_pem.unwrap_or_default();
    let target = BackupTarget {
        location: location.to_owned(),
        endpoint,
        region,
        access_key,
        secret_key,
        ca_pem,
        ..target
    };
    Ok(BackupTarget { location: locate(&target)?.to_string(), ..target })
}

pub(super) fn has_repository(target: &BackupTarget) -> bool {
    !target.repository_id.is_empty()
}

pub(super) fn locate(target: &BackupTarget) -> Result<Location> {
    let BackupTarget { location, endpoint, region, access_key, secret_key, ca_pem, .. } = target.clone();
    let trust = if ca_pem.is_empty() { Trusted::System } else { Trusted::Pem(ca_pem) };
    let account = Account { endpoint, region, access_key, secret_key, session_token: None };
    let hint = "set the target's CA: photon backup target add NAME LOCATION --ca FILE";
    Location::with_account(&location, &trust, hint, || Ok(account))
}

/// Opens a target's repository. It never creates one, so an unmounted directory fails.
pub(super) async fn open(target: &BackupTarget) -> Result<Repository> {
    let BackupTarget { name, location, .. } = target;
    ensure!(
        has_repository(target),
        Misuse(format!("target {name} stores archives; use its location, {location}"))
    );
    let repository = Repository::open(&locate(target)?, target.passphrase.as_bytes()).await?;
    ensure!(
        repository.id() == target.repository_id,
        "{location} has another repository than target {name}; mount the right one, or add the target again"
    );
    Ok(repository)
}

pub(super) async fn run(cloud: &Cloud<'_>, command: TargetCommand, output: Output) -> Result<()> {
    match command {
        TargetCommand::Add { name, location, access } => {
            add(cloud, from_options(&name, &location, &access)?).await?;
            remark("Keep the passphrase and any S3 keys away from this cloud: a restore needs them.");
            Ok(report(&format!("added {name}"))?)
        }
        TargetCommand::List => {
            let to_row = |target: BackupTarget| TargetRow {
                format: if has_repository(&target) { "repository" } else { "archives" },
                name: target.name,
                location: target.location,
                endpoint: target.endpoint,
            };
            let mut rows: Vec<_> = cloud.control.status().await?.targets.into_iter().map(to_row).collect();
            rows.extend(instance_targets(cloud).await);
            Ok(output.rows(&rows)?)
        }
        TargetCommand::Passphrase(arguments) => Box::pin(passphrase::run(cloud, arguments)).await,
        TargetCommand::Remove { name } => {
            remove(cloud, &name).await?;
            Ok(report(&format!("removed {name}; its backups are kept"))?)
        }
    }
}

async fn add(cloud: &Cloud<'_>, mut target: BackupTarget) -> Result<()> {
    let location = locate(&target)?;
    let existing = cloud.control.status().await?.targets;
    let existing: Vec<_> = existing.into_iter().filter(has_repository).collect();
    Mounts::read(cloud.workspace)?.check(&location)?;
    let passphrase = target.passphrase.as_bytes();
    let repository =
        if existing.iter().any(|old| old.location == target.location && old.endpoint == target.endpoint) {
            let hint =
                "a target has this location; to start a new repository there, remove that target first";
            Repository::open(&location, passphrase).await.context(hint)?
        } else {
            Repository::create(&location, passphrase).await?
        };
    target.repository_id = repository.id();
    if let Some(other) =
        existing.iter().find(|old| old.repository_id == target.repository_id && old.name != target.name)
    {
        return Err(Status::already_exists(format!("target {} has this repository", other.name)).into());
    }
    cloud.control.call(async |mut client| client.put_backup_target(target.clone()).await).await?;
    hazards::check(&cloud.admin, &location.join(hazards::REPOSITORY_FILE)).await;
    Ok(())
}

async fn remove(cloud: &Cloud<'_>, name: &str) -> Result<()> {
    let request = DeleteBackupTargetRequest { name: name.to_owned() };
    let response =
        cloud.control.call(async |mut client| client.delete_backup_target(request.clone()).await).await;
    let Err(status) = response else {
        return Holds::open(&cloud.admin).await?.release_target(name, &[]).await;
    };
    let is_unknown = matches!(status.code(), Code::NotFound | Code::Unimplemented);
    ensure!(is_unknown && instance_targets(cloud).await.iter().any(|target| target.name == name), status);
    let client = PlasmaVmc::from_context(&cloud.admin.context()?, PLASMAVMC_TIMEOUT_S)?;
    let request = client.request(plasmavmc::DeleteBackupTargetRequest { name: name.to_owned() });
    client.backups().delete_backup_target(request).await?;
    Ok(())
}

/// Returns the targets of `photon vm backup`, to which projects write their own backups.
async fn instance_targets(cloud: &Cloud<'_>) -> Vec<TargetRow> {
    if cloud.admin.layout.hosts.is_empty() {
        return Vec::new();
    }
    let listing = async {
        let client = PlasmaVmc::from_context(&cloud.admin.context()?, PLASMAVMC_TIMEOUT_S)?;
        let request = client.request(plasmavmc::ListBackupTargetsRequest {});
        anyhow::Ok(client.backups().list_backup_targets(request).await?.into_inner().targets)
    };
    let warn = |error: &anyhow::Error| {
        remark(&format!("warning: cannot list the targets of `photon vm backup`: {error}"))
    };
    let to_row = |plasmavmc::BackupTarget { name, endpoint, bucket, prefix, .. }| TargetRow {
        name,
        format: "vm backups",
        location: format!("s3://{bucket}/{prefix}"),
        endpoint,
    };
    listing.await.inspect_err(warn).into_iter().flatten().map(to_row).collect()
}
