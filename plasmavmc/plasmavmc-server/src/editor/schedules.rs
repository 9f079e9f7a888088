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
    pub(crate) wanted: Option<v1::BackupSchedule>,
}

impl Change for ScheduleBackups {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, record) = transaction.instance(self.id).await?;
        let backup_schedule = match &self.wanted {
            Some(wanted) => Some(BackupSchedule {
                target: wanted.target.clone(),
                interval_s: in_range("interval_s", wanted.interval_s, 10..=u32::MAX)?,
                keep: in_range("keep", wanted.keep, 1..=500)?,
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

/// Notes how a scheduled backup went.
#[derive(Debug)]
pub(crate) struct NoteBackup {
    pub(crate) id: Uuid,
    pub(crate) began_unix_ms: u64,
    pub(crate) error: String,
}

impl Change for NoteBackup {
    type Made = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, mut record) = transaction.instance(self.id).await?;
        if let Some(schedule) = &mut record.backup_schedule {
            (schedule.last_attempt_unix_ms, schedule.error) = (self.began_unix_ms, self.error.clone());
        }
        transaction.replace((Kind::Instance, self.id), version, &record)
    }
}
