//! Backs up this node's instances, on demand and on schedule.

mod writer;

use std::{collections::BTreeSet, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures::FutureExt as _;
use photon_records::unix_ms;
use photon_runtime::next_tick;
use tokio::{task::JoinSet, time::timeout};
use tonic::{Code, Status};
use uuid::Uuid;

use self::writer::BackupWriter;
use super::Reconciler;
use crate::{
    backups::Lock, editor::RecordBackupAttempt, metadata::backups::BackupSchedule, plan::Instance,
    progress::Progress,
};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A failed backup is retried after this many seconds, unless its schedule's interval is shorter.
const RETRY_S: u32 = 600;
/// A last attempt that is further in the future was timed by a wrong clock, and a backup is due at once.
const CLOCK_SKEW_MS: u64 = 60_000;
/// Maximum number of backups per project and target.
const BACKUPS_MAX: usize = 10_000;
/// Maximum number of concurrent scheduled backups on a node. Each belongs to a different project.
const SCHEDULED_MAX: usize = 4;

impl Reconciler {
    /// Creates a backup and returns its ID. If `keep` is set, the backup counts as scheduled, and only the
    /// newest `keep` scheduled backups are retained.
    pub(crate) async fn back_up(
        &self,
        (project, instance): (&str, Uuid),
        target: &str,
        keep: Option<u32>,
        progress: Progress<'_>,
    ) -> Result<Uuid, Status> {
        let _guard = self.services.backup_views.lock_instance(instance).await;
        let repository = self.services.backups.open(target).await?;
        if repository.manifest_keys(&format!("{project}/")).await?.len() >= BACKUPS_MAX {
            return Err(Status::resource_exhausted(format!(
                "the project has {BACKUPS_MAX} backups at this target; delete some"
            )));
        }
        let is_scheduled = keep.is_some();
        let writer = BackupWriter {
            reconciler: self,
            repository: &repository,
            target,
            project,
            instance,
            is_scheduled,
            progress,
        };
        // The writer holds the guest's monitor, which the next process needs.
        let write = Box::pin(async {
            let result = self.services.shutdown.run_until_cancelled(Box::pin(writer.write())).await;
            result.unwrap_or_else(|| Err(Status::unavailable("plasmavmc is shutting down; try again")))
        });
        let result = repository.with_lock(instance, Lock::Backup, write).await;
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
                older.sort_by_key(|manifest| manifest.sequence);
                older.truncate((older.len() + 1).saturating_sub(keep as usize));
                for manifest in older {
                    repository.delete(&manifest.key()).await?;
                }
            }
            repository.prune(project, instance).await
        };
        let cleanup_result = clean_up.await;
        cleanup_result.map_err(|status| {
            Status::new(
                status.code(),
                format!("backup {id} is complete, but pruning older data failed: {}", status.message()),
            )
        })?;
        Ok(id)
    }

    /// Runs due backups, one per project at a time, until cancelled.
    pub(super) async fn run_schedules(&self) {
        let mut backups = JoinSet::<String>::new();
        let mut busy_projects = BTreeSet::new();
        loop {
            next_tick(POLL_INTERVAL).await;
            while let Some(Ok(project)) = backups.try_join_next() {
                busy_projects.remove(&project);
            }
            let plan = self.plan();
            let mut queue: Vec<_> = plan
                .instances
                .values()
                .filter_map(|instance| Some((next_backup(instance)?, instance)))
                .collect();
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

    /// Runs one scheduled backup and records the outcome. Returns the instance's project.
    async fn run_schedule(self, instance: Arc<Instance>, schedule: BackupSchedule) -> String {
        let project = instance.project();
        let id = instance.id;
        let started_unix_ms = unix_ms();
        let backup = Box::pin(self.back_up((project, id), &schedule.target, Some(schedule.keep), &|_, _| ()));
        // A panic counts as a failed attempt. Otherwise the project would stay busy forever.
        let result = AssertUnwindSafe(backup).catch_unwind().await;
        let result = result.unwrap_or_else(|_panic| Err(Status::internal("internal error")));
        let error = result
            .err()
            .map(|status| status.message().to_owned())
            .inspect(|reason| tracing::warn!(instance = %id, why = reason, "a scheduled backup has failed"));
        let change = RecordBackupAttempt { id, started_unix_ms, error: error.unwrap_or_default() };
        if let Ok(((), version)) = self.services.editor.edit(project, &self.services.author, &change).await {
            let mut plans = self.plans.clone();
            let plan_updated = plans.wait_for(|plan| plan.version >= version);
            drop(timeout(POLL_INTERVAL, plan_updated).await);
        }
        project.to_owned()
    }
}

/// Returns the time at which an instance's next backup is due, and its schedule.
fn next_backup(instance: &Instance) -> Option<(u64, &BackupSchedule)> {
    let record = instance.record();
    let schedule = record
        .backup_schedule
        .as_ref()
        .filter(|_| record.destination.is_none() && record.rebuild.is_none() && !record.is_going)?;
    (!schedule.is_paused).then(|| (due_unix_ms(schedule, unix_ms()), schedule))
}

fn due_unix_ms(schedule: &BackupSchedule, now_unix_ms: u64) -> u64 {
    if schedule.last_attempt_unix_ms > now_unix_ms + CLOCK_SKEW_MS {
        return 0;
    }
    let interval_s =
        if schedule.error.is_empty() { schedule.interval_s } else { schedule.interval_s.min(RETRY_S) };
    schedule.last_attempt_unix_ms + 1_000 * u64::from(interval_s)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempt_with_a_wrong_clock_delays_no_backup() {
        let year_ms = 365 * 86_400_000;
        let now = 50 * year_ms;
        for (last_attempt_unix_ms, is_due) in
            [(now + year_ms, true), (now - year_ms, true), (now + 1_000, false), (now - 1_000, false)]
        {
            let schedule = BackupSchedule { interval_s: 3_600, last_attempt_unix_ms, ..Default::default() };
            assert_eq!(due_unix_ms(&schedule, now) <= now, is_due);
        }
    }
}
