//! The record of the cloud's backup targets and schedules, and the files that start a scheduled backup.

pub mod spec;
pub mod state;
pub mod time_of_day;

use metadata_store::{MetadataStore, StoreError, Version, encode};
use photon_records::unix_ms;

use self::state::State;

/// File in the data directory of `photon-join`. Its contents change whenever this node should start a backup.
pub const BACKUP_DUE_FILE: &str = "backup-due";
/// File in a voter's data directory with a schedule that the cloud has not adopted yet.
pub const LOCAL_SCHEDULE_FILE: &str = "backup-schedule.json";

/// The key of the [`State`].
pub const KEY: &str = photon_projects::layout::control::BACKUP_STATE;
/// Precedes a target's name in the key of its checks.
pub const CHECKS_PREFIX: &str = "/control/backups/checks/";

/// Prepares the restored control records of a new host. They contain the run that wrote the backup, which is
/// recorded as a success. Every schedule then waits for one interval.
///
/// # Errors
/// If the store fails.
pub async fn resume_restored_schedules(store: &dyn MetadataStore) -> Result<(), StoreError> {
    let Some(record) = store.get(KEY, Version::ABSENT).await? else { return Ok(()) };
    let mut state: State = record.decode()?;
    state.resume_after_restore(unix_ms());
    store.compare_and_set(KEY, record.version, encode(&state)?).await.map(drop)
}
