//! The backup schedules of instances.

use plasmavmc_proto::v1;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{backups::BackupSchedule, keys::Kind, records::InstanceRecord},
    spec::in_range,
};

/// Sets or removes a schedule. The first backup is due at once.
#[derive(Debug)]
pub(crate) struct ScheduleBackups {
    pub(crate) id: Uuid,
    pub(crate) schedule: Option<v1::BackupSchedule>,
}

impl Change for ScheduleBackups {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record) = transaction.instance(self.id).await?;
        let backup_schedule = match &self.schedule {
            Some(requested) => Some(BackupSchedule {
                target: requested.target.clone(),
                interval_s: in_range("interval_s", requested.interval_s, 10..=u32::MAX)?,
                keep: in_range("keep", requested.keep, 1..=500)?,
                ..BackupSchedule::default()
            }),
            None => None,
        };
        let stamp = transaction.restamp(&record.stamp);
        transaction.replace(
            (Kind::Instance, self.id),
            version,
            &InstanceRecord { backup_schedule, stamp, ..record },
        )
    }
}

/// Records the outcome of a scheduled backup.
#[derive(Debug)]
pub(crate) struct RecordBackupAttempt {
    pub(crate) id: Uuid,
    pub(crate) started_unix_ms: u64,
    pub(crate) error: String,
}

impl Change for RecordBackupAttempt {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, mut record) = transaction.instance(self.id).await?;
        if let Some(schedule) = &mut record.backup_schedule {
            schedule.last_attempt_unix_ms = self.started_unix_ms;
            schedule.error.clone_from(&self.error);
        }
        transaction.replace((Kind::Instance, self.id), version, &record)
    }
}
