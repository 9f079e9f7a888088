//! One backup to a target: writes it, records the result, checks the target, and only then deletes expired backups.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use photon_cluster::cloud::{BackupResult, BackupSchedule, BackupTarget};
use photon_runtime::output::{Output, remark};

use super::{
    archive::{self, Archive, Manifest},
    checks::Findings,
    cloud::{Cloud, Run},
    hazards,
    holds::{BackupRow, Holds},
    instances, objects,
    ownership::{self, Ownership},
    repository::{Label, Repository, Snapshot},
    retention,
    rotation::Rotation,
    scope::{Gap, Scope},
    source::{SUMMARY, Summary},
    stores::Stores,
    target, watchdog,
};

/// The length to which the texts of a result are cut.
const RESULT_CHARS_MAX: usize = 1_000;

/// A backup to take.
pub(super) struct Job<'a> {
    pub(super) cloud: &'a Cloud<'a>,
    pub(super) target: &'a BackupTarget,
    /// `None` for a manual backup, which never expires.
    pub(super) schedule: Option<&'a BackupSchedule>,
    pub(super) scope: Scope,
}

/// A backup that was written.
pub(super) struct Outcome {
    pub(super) backup: BackupRow,
    gaps: Vec<Gap>,
    /// Why it would not outlive the cloud, if so.
    hazard: String,
    pruning: Result<()>,
}

impl Outcome {
    /// Fails if the backup is incomplete, or if expired backups remain.
    pub(super) fn check(self) -> Result<()> {
        for gap in &self.gaps {
            remark(&format!("not in the backup: {gap}"));
        }
        self.pruning.context("the backup was written, but expired backups were not deleted")?;
        ensure!(self.gaps.is_empty(), "{} was written, but is incomplete", self.backup.name);
        Ok(())
    }

    pub(super) fn print(self, output: Output) -> Result<()> {
        output.row(&self.backup)?;
        self.check()
    }
}

/// Returns the result of a run that wrote no backup.
pub(super) fn failure(error: &anyhow::Error) -> BackupResult {
    BackupResult { error: shorten(&format!("{error:#}")), ..BackupResult::default() }
}

pub(super) fn shorten(text: &str) -> String {
    text.chars().take(RESULT_CHARS_MAX).collect()
}

impl Job<'_> {
    pub(super) async fn run(&self, mut run: Run) -> Result<Outcome> {
        let started = Instant::now();
        let (mut outcome, repository) = match run.guard(Box::pin(self.write())).await {
            Ok(written) => written,
            Err(error) => {
                run.finish(Some(failure(&error))).await;
                return Err(error);
            }
        };
        let gaps: Vec<_> = outcome.gaps.iter().map(Gap::to_string).collect();
        let mut result = BackupResult {
            duration_ms: started.elapsed().as_millis().try_into()?,
            gaps: shorten(&gaps.join("; ")),
            hazard: outcome.hazard.clone(),
            ..BackupResult::default()
        };
        run.record(result.clone()).await?;
        let upkeep = async {
            if let Some(repository) = &repository {
                self.check(repository).await?;
            }
            self.expire(repository, &outcome.backup).await
        };
        outcome.pruning = run.guard(Box::pin(upkeep)).await;
        if let Err(error) = &outcome.pruning {
            result.prune_error = failure(error).error;
        }
        result.duration_ms = started.elapsed().as_millis().try_into()?;
        run.finish(Some(result)).await;
        Ok(outcome)
    }

    async fn write(&self) -> Result<(Outcome, Option<Repository>)> {
        if self.schedule.is_some() && !target::has_repository(self.target) {
            let (backup, hazard) = Rotation::new(self.cloud, self.target)?.back_up().await?;
            return Ok((Outcome { backup, gaps: Vec::new(), hazard, pruning: Ok(()) }, None));
        }
        let context = || format!("no backup was written to {}", self.target.name);
        let repository = watchdog::opening(target::open(self.target)).await.with_context(context)?;
        let outcome = Box::pin(self.write_under_hold(&repository)).await.with_context(context)?;
        Ok((outcome, Some(repository)))
    }

    async fn write_under_hold(&self, repository: &Repository) -> Result<Outcome> {
        let Cloud { workspace, admin, .. } = self.cloud;
        super::ensure_not_restoring(workspace)?;
        let stores = Stores::locate(admin).await?;
        let kind = if self.schedule.is_some() { archive::SCHEDULED } else { archive::MANUAL };
        let manifest = Manifest::new(&admin.layout, kind, stores.map.clone())?;
        let name = manifest.name.clone();
        let holds = Holds::from_stores(&stores).await?;
        // Killed backups leave their holds behind.
        holds.release_target(&self.target.name, &repository.snapshots().await?).await?;
        holds.create_for_target(&self.target.name, &manifest).await?;
        let result = Box::pin(self.write_tree(repository, &stores, manifest)).await;
        // Data that the backup lacks stays retained on the cloud's disks, as for an archive.
        let needs_hold =
            result.as_ref().is_ok_and(|(_, gaps)| !gaps.is_empty() || !self.scope.is_everything());
        if !needs_hold && let Err(error) = holds.remove(&name).await {
            remark(&format!("warning: deleted data is still retained for {name}: {error:#}"));
        }
        let (snapshot, gaps) = result?;
        let hazard =
            hazards::check(admin, &target::locate(self.target)?.join(hazards::REPOSITORY_FILE)).await;
        super::note_backup(workspace, snapshot.label.created_unix_ms, &hazard);
        let backup = BackupRow::from_snapshot(&snapshot, &self.target.location);
        Ok(Outcome { backup, gaps, hazard, pruning: Ok(()) })
    }

    async fn write_tree(
        &self,
        repository: &Repository,
        stores: &Stores<'_>,
        manifest: Manifest,
    ) -> Result<(Snapshot, Vec<Gap>)> {
        let workspace = self.cloud.workspace;
        let label = Label {
            name: manifest.name.clone(),
            created_unix_ms: manifest.created_unix_ms,
            cloud: archive::cloud_id(&stores.admin.layout)?,
            writer: ownership::writer_id(stores).await?,
            schedule: self.schedule.map(|schedule| schedule.name.clone()),
            scope: self.scope.to_string(),
            ..Label::default()
        };
        let series = format!("{}/{}", repository.id(), label.schedule.as_deref().unwrap_or_default());
        let mut writer = repository.begin(label).await?;
        let archive = Box::pin(Archive::save(workspace, stores, manifest, &mut writer)).await?;
        let mut gaps = Vec::new();
        if self.scope.has_instances() {
            gaps.extend(Box::pin(instances::save(stores, &mut writer, &self.scope, &series)).await?);
        }
        if self.scope.has_objects() {
            gaps.extend(
                Box::pin(objects::save(workspace, stores, &archive, &self.scope, &mut writer)).await?,
            );
        }
        gaps.extend(self.scope.unmatched());
        let summary = Summary::new(self.scope.clone(), gaps);
        writer.add_bytes(SUMMARY, serde_json::to_vec_pretty(&summary)?.into()).await?;
        Ok((writer.finish(summary.gaps.is_empty()).await?, summary.gaps))
    }

    /// Fails for a schedule whose target is damaged, because an expired backup may be the only intact one.
    async fn check(&self, repository: &Repository) -> Result<()> {
        let name = &self.target.name;
        let mut findings = Findings::read(self.cloud, name).await?;
        findings.list(self.cloud, self.target, repository).await?;
        findings.write(self.cloud).await?;
        if !findings.missing().is_empty() {
            remark(&format!("warning: earlier backups are missing; see: photon backup verify {name}"));
        }
        let Some(schedule) = self.schedule else { return Ok(()) };
        findings
            .verify_share(repository, schedule.verify_percent)
            .await
            .context("cannot verify the backups")?;
        findings.write(self.cloud).await?;
        ensure!(!findings.is_damaged(), "the target is damaged; see: photon backup verify {name}");
        Ok(())
    }

    async fn expire(&self, repository: Option<Repository>, latest: &BackupRow) -> Result<()> {
        let Some(schedule) = self.schedule else { return Ok(()) };
        let policy = schedule.retention.context("the schedule has no retention")?;
        let Some(repository) = repository else {
            return Rotation::new(self.cloud, self.target)?.expire(&latest.name, policy).await;
        };
        let ownership = Ownership::read(self.cloud, self.target).await?;
        let snapshots = repository.snapshots().await?;
        let expired = retention::expired_snapshots(snapshots, &ownership, &schedule.name, policy);
        if expired.is_empty() {
            return Ok(());
        }
        delete_and_prune(self.cloud, self.target, &repository, &expired).await
    }
}

/// Deletes backups, and frees the data and holds that no remaining backup needs. The caller has the run.
pub(super) async fn delete_and_prune(
    cloud: &Cloud<'_>,
    target: &BackupTarget,
    repository: &Repository,
    snapshots: &[Snapshot],
) -> Result<()> {
    let names: Vec<_> = snapshots.iter().map(|snapshot| snapshot.label.name.clone()).collect();
    let mut findings = Findings::read(cloud, &target.name).await?;
    findings.forget(&names);
    findings.write(cloud).await?;
    repository.delete(snapshots).await?;
    let holds = Holds::open(&cloud.admin).await?;
    holds.release_target(&target.name, &repository.snapshots().await?).await?;
    repository.prune().await
}
