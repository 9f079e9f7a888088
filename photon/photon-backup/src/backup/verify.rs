//! `photon backup verify`: reads backups completely, and names any damaged data.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use photon_runtime::output::remark;
use photon_up::admin::Workspace;
use tonic::Status;

use super::{
    AccessOptions,
    checks::{ALL_PERCENT, Findings},
    cloud::Cloud,
    format_time, instances,
    namespaces::Namespaces,
    objects,
    repository::{Damage, Reader, Repository, Share, Snapshot},
    scope::Gap,
    source::{Source, Summary, no_backup, unusable},
};
use crate::{failure::Misuse, outcome::report};

/// Arguments of `photon backup verify`.
#[derive(Debug, Args)]
pub(super) struct Verify {
    /// A target, a repository's location, an archive file, or s3://BUCKET/KEY.
    location: String,
    /// Verify only this backup. Default: all backups of a repository.
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Save the intact data of damaged files, and let the next backup store the rest again.
    #[arg(long)]
    repair: bool,
    /// Accept that backups are gone from a target, and stop reporting them.
    #[arg(long, conflicts_with = "backup")]
    forget_missing: bool,
    #[command(flatten)]
    access: AccessOptions,
}

pub(super) async fn run(workspace: &Workspace, verify: Verify) -> Result<()> {
    let Verify { location, backup, repair, forget_missing, access } = verify;
    let source = Source::find(workspace, &location, &access).await?;
    ensure!(
        !forget_missing || source.target.is_some(),
        Misuse("--forget-missing needs a target's name".to_owned())
    );
    let passphrase = source.passphrase(&access)?;
    if !source.has_repository().await.with_context(|| unusable(&location))? {
        ensure!(!repair, Misuse("--repair needs a repository".to_owned()));
        let archive = source.archive(workspace, backup.as_deref(), &passphrase, &Namespaces::All).await;
        let manifest = archive.with_context(|| unusable(&location))?.manifest;
        return report_intact(&manifest.name, manifest.created_unix_ms);
    }
    let repository = source.repository(&passphrase).await?;
    let mut snapshots = repository.snapshots().await?;
    if let Some(name) = &backup {
        snapshots.retain(|snapshot| snapshot.label.name == *name);
        ensure!(!snapshots.is_empty(), no_backup(name));
    }
    let mut damages = match backup {
        Some(_) => repository.verify(&snapshots).await?,
        None => repository.check(Share::ALL).await?,
    };
    let is_intact = damages.is_empty();
    // One intact backup proves nothing about the others.
    let recording = match backup {
        Some(_) if is_intact => Ok(0),
        _ => record(workspace, &source, &repository, &damages, forget_missing).await,
    };
    for snapshot in &snapshots {
        let own: Vec<_> = damages.extract_if(.., |damage| damage.backup == snapshot.label.name).collect();
        report_backup(&repository, snapshot, own).await?;
    }
    for Damage { path, reason, .. } in damages {
        report(&format!("the repository is damaged: {}", Gap::new(path, reason)))?;
    }
    let missing_count = recording?;
    let loss = format!("{location} has lost backups; put their files back, or add --forget-missing");
    if is_intact {
        ensure!(missing_count == 0, loss);
        ensure!(
            forget_missing || !snapshots.is_empty(),
            Status::not_found(format!("{location} has no backups"))
        );
        return Ok(());
    }
    ensure!(repair, "{location} is damaged; repeat this with --repair, then take a backup");
    let files = match &source.target {
        Some(target) => {
            Cloud::open(workspace)?.control.exclusively(&target.name, repository.repair()).await?
        }
        None => repository.repair().await?,
    };
    remark(&format!("damaged files that were moved aside after their intact data was saved: {files}"));
    // The repair has read all data.
    let remaining = repository.check(Share::NONE).await?;
    let missing_count = record(workspace, &source, &repository, &remaining, forget_missing).await?;
    ensure!(
        remaining.is_empty(),
        "{location} is damaged; the next backup replaces the lost data if the cloud still has it"
    );
    ensure!(missing_count == 0, loss);
    Ok(report(&format!("repaired {location}"))?)
}

/// Records the result for a target in the cloud. Names the missing backups, and returns how many stay so.
async fn record(
    workspace: &Workspace,
    source: &Source,
    repository: &Repository,
    damages: &[Damage],
    forget_missing: bool,
) -> Result<usize> {
    let Some(target) = &source.target else { return Ok(0) };
    let cloud = Cloud::open(workspace)?;
    let recording = async {
        let mut findings = Findings::read(&cloud, &target.name).await?;
        findings.list(&cloud, target, repository).await?;
        findings.record_damage(damages, ALL_PERCENT);
        let missing = findings.missing().to_vec();
        missing.iter().try_for_each(|name| report(&format!("{name} is missing")))?;
        if forget_missing {
            findings.forget(&missing);
        }
        findings.write(&cloud).await?;
        Ok(findings.missing().len())
    };
    Box::pin(cloud.control.exclusively(&target.name, Box::pin(recording))).await
}

/// Checks that all snapshots, directories and packs are present, and reads `percent` of the packs. Successive
/// rounds cover all packs. Returns the damage, and fails only if the check could not be made.
pub(super) async fn check_share(repository: &Repository, percent: u32, round: u64) -> Result<Vec<Damage>> {
    repository.check(Share { percent, round }).await
}

fn report_intact(name: &str, created_unix_ms: u64) -> Result<()> {
    Ok(report(&format!("{name} of {} is intact", format_time(created_unix_ms)))?)
}

async fn report_backup(repository: &Repository, snapshot: &Snapshot, damages: Vec<Damage>) -> Result<()> {
    let name = &snapshot.label.name;
    if damages.is_empty() {
        if !snapshot.label.complete {
            for gap in Summary::read(&repository.read(snapshot).await?).await?.gaps {
                remark(&format!("{name} was written without {gap}"));
            }
        }
        return report_intact(name, snapshot.label.created_unix_ms);
    }
    let reader = repository.read(snapshot).await.ok();
    let mut reported = BTreeSet::new();
    for Damage { path, reason, .. } in damages {
        let subject = describe(reader.as_ref(), &path).await.unwrap_or(path);
        if reported.insert(subject.clone()) {
            report(&format!("{name} is damaged: {}", Gap::new(subject, reason)))?;
        }
    }
    Ok(())
}

/// Names the resource that a path of a backup belongs to.
async fn describe(reader: Option<&Reader>, path: &str) -> Option<String> {
    match path.split('/').next()? {
        "" => Some("all its contents".to_owned()),
        "cloud" => Some(format!("the cloud's metadata ({path})")),
        "instances" => instances::describe(reader?, path).await,
        _ => objects::describe(path),
    }
}
