//! The engine of `photon backup`, `photon restore` and `photon node recover`.
//!
//! It runs in the CLI's process on a voter, because it needs the node's data directory and must work while the
//! cloud is stopped. The control plane only schedules backups. This crate is internal, and its API may change
//! in any release.

mod backup;
mod restore;

use photon_client::{connect, context, dns, duration, failure, outcome, storage, vm};

pub use self::{
    backup::{
        Backup, EXAMPLES as BACKUP_EXAMPLES,
        location::{Location, S3Options},
        run as run_backup,
        stores::describe as describe_namespace,
    },
    restore::{EXAMPLES as RESTORE_EXAMPLES, Recover, Restore, recover, run as run_restore},
};
