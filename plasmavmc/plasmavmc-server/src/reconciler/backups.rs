//! Backs up the instances of this node, on demand and by their schedules.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use photon_records::unix_ms;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use tonic::{Code, Status};
use uuid::Uuid;

use super::Reconciler;
use crate::{
    backups::{FORMAT, Lock, Manifest, ManifestDisk, Repository, Uploader},
    copies::hex,
    editor::{EditError, NoteBackup},
    metadata::{backups::BackupSchedule, records::DiskRecord},
    plan::Instance,
    progress::Progress,
    quota::Quota,
};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A failed backup is tried again so soon, if its schedule is slower.
const RETRY_S: u32 = 600;
/// Of one project at one target.
const BACKUPS_MAX: usize = 10_000;
/// Concurrent scheduled backups of a node, each of a different project.
const SCHEDULED_MAX: usize = 4;

impl Reconciler {
    /// Makes a backup, and returns its id. With `keep`, it is a scheduled one, and only so many of these stay.
    pub(crate) async fn back_up(
        &self,
        (project, instance): (&str, Uuid),
        target: &str,
        keep: Option<u32>,
        progress: Progress<'_>,
    ) -> Result<Uuid, Status> {
        let repository = self.tools.backups.open(target).await?;
        if repository.manifest_keys(&format!("{project}/")).await?.len() >= BACKUPS_MAX {
            return Err(Status::resource_exhausted(format!(
                "the project has {BACKUPS_MAX} backups at this target; delete some"
            )));
        }
        let write = Box::pin(self.write_backup(&repository, (project, instance), keep.is_some(), progress));
        let result = repository.locked(instance, Lock::Backup, write).await;
        // Chunks without a manifest count against the quota, and users cannot delete them.
        if result.as_ref().is_err_and(|status| status.code() == Code::ResourceExhausted)
            && let Err(error) = Box::pin(repository.prune_unfinished(project)).await
        {
            tracing::warn!(project, %error, "cannot delete unfinished backups");
        }
        let id = result?
            .ok_or_else(|| Status::aborted("old backups of the instance are being pruned; try again"))?;
        let clean_up = async {
            if let Some(keep) = keep {
                let mut older = repository.manifests(&format!("{project}/{instance}/")).await?;
                older.retain(|manifest| manifest.is_scheduled && manifest.id != id);
                older.truncate((older.len() + 1).saturating_sub(keep as usize));
                for manifest in older {
                    repository.delete(&manifest.key()).await?;
                }
            }
            repository.prune(project, instance).await
        };
        let cleaned = clean_up.await;
        cleaned.map_err(|status| {
            Status::new(
                status.code(),
                format!("backup {id} is complete, but older data stays: {}", status.message()),
            )
        })?;
        Ok(id)
    }

    async fn write_backup(
        &self,
        repository: &Repository,
        (project, instance): (&str, Uuid),
        is_scheduled: bool,
        progress: Progress<'_>,
    ) -> Result<Uuid, Status> {
        let (snapshot, created_unix_ms) = (self.take_snapshot(project, instance).await?, unix_ms());
        let (record, volumes) = (snapshot.instance.record(), &self.tools.volumes);
        let mut opened = Vec::new();
        for disk in &record.disks {
            opened.push((
                *disk,
                volumes.read(disk.volume, Some(snapshot.id)).await?,
                volumes.tpm_state(disk.volume)?,
            ));
        }
        let total = opened.iter().map(|(_, content, _)| content.size_bytes).sum();
        let quotas = self.tools.editor.held(project).await.map_err(EditError::from)?;
        let (_, limit_mib) = quotas.of(Quota::BackupMib);
        let uploader = Uploader::new(repository, project, instance, limit_mib).await?;
        let mut disks = Vec::new();
        let mut done = 0;
        for (DiskRecord { volume, ends_with_instance }, content, tpm) in opened {
            let size_bytes = content.size_bytes;
            let pages = uploader.put_disk(content, &|offset, _| progress(done + offset, total)).await?;
            let tpm_state = if tpm.is_empty() { None } else { Some(hex(&uploader.put(tpm).await?)) };
            disks.push(ManifestDisk { volume, ends_with_instance, size_bytes, pages, tpm_state });
            done += size_bytes;
        }
        self.release_snapshot(&snapshot).await?;
        let manifest = Manifest {
            format: FORMAT,
            id: snapshot.id,
            project: project.to_owned(),
            instance,
            name: record.name.clone(),
            cpus: record.cpus,
            memory_mib: record.memory_mib,
            hardware: record.hardware.clone().unwrap_or_default(),
            disks,
            is_scheduled,
            transferred_bytes: uploader.transferred_bytes(),
            created_unix_ms,
        };
        repository.put_manifest(&manifest).await.map(|()| manifest.id)
    }

    /// Makes the backups that are due, one per project at a time, for as long as it is polled.
    pub(super) async fn run_schedules(&self) {
        let mut backups = JoinSet::<String>::new();
        let mut busy_projects = BTreeSet::new();
        loop {
            sleep(POLL_INTERVAL).await;
            while let Some(Ok(project)) = backups.try_join_next() {
                busy_projects.remove(&project);
            }
            let plan = self.plan();
            let mut queue: Vec<_> =
                plan.instances.values().filter_map(|instance| Some((due(instance)?, instance))).collect();
            queue.sort_by_key(|((due_unix_ms, _), _)| *due_unix_ms);
            for ((due_unix_ms, schedule), instance) in queue {
                if due_unix_ms > unix_ms() || backups.len() >= SCHEDULED_MAX {
                    break;
                }
                if busy_projects.insert(instance.project().to_owned()) {
                    backups.spawn(self.clone().run_schedule(Arc::clone(instance), schedule.clone()));
                }
            }
        }
    }

    /// Makes one scheduled backup and records the outcome. Returns the instance's project.
    async fn run_schedule(self, instance: Arc<Instance>, schedule: BackupSchedule) -> String {
        let project = instance.project();
        let id = instance.id;
        let began_unix_ms = unix_ms();
        let result = self.back_up((project, id), &schedule.target, Some(schedule.keep), &|_, _| ()).await;
        let error = result
            .err()
            .map(|status| status.message().to_owned())
            .inspect(|why| tracing::warn!(instance = %id, why, "a scheduled backup has failed"));
        let note = NoteBackup { id, began_unix_ms, error: error.unwrap_or_default() };
        if let Ok(((), version)) = self.tools.editor.edit(project, &self.tools.author, &note).await {
            drop(timeout(POLL_INTERVAL, self.plans.clone().wait_for(|plan| plan.version >= version)).await);
        }
        project.to_owned()
    }
}

/// When the next backup of an instance is due.
fn due(instance: &Instance) -> Option<(u64, &BackupSchedule)> {
    let record = instance.record();
    let schedule =
        record.backup_schedule.as_ref().filter(|_| record.destination.is_none() && !record.is_going)?;
    let interval_s =
        if schedule.error.is_empty() { schedule.interval_s } else { schedule.interval_s.min(RETRY_S) };
    Some((schedule.last_attempt_unix_ms + 1_000 * u64::from(interval_s), schedule))
}
