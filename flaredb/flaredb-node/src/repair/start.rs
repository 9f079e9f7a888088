//! Opens a data directory that is damaged, or was when the node last ran.

use std::{io, sync::atomic::Ordering, time::Duration};

use flaredb_raft::DamagedPart;
use tokio::time::{Instant, sleep, timeout};

use super::{
    Part, READ_ERROR_TIMEOUT, Repair,
    files::{ReplicaFiles, remove_if_present},
    is_read_error, verify,
};
use crate::host::OpenError;

/// The pause before a log that failed to open is read again.
const LOG_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Enough for [`READ_ERROR_TIMEOUT`], and for damage in all other parts too.
const ATTEMPTS_MAX: u32 = 32;
/// How long a voter verifies a suspect state before it starts without one. The others may need its vote.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// How much of the database is verified at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verification {
    /// As much as a short time allows.
    Brief,
    /// Everything, because an earlier run found damage.
    Full,
    /// Nothing, because the operator accepts damage.
    Waived,
}

/// The data directory has damaged files.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct DamageError {
    message: String,
    description: String,
    part: DamagedPart,
    files: ReplicaFiles,
}

/// Acts on earlier damage, before the database and the log are opened. Blocks.
pub(crate) fn prepare(files: &ReplicaFiles) -> io::Result<Verification> {
    files.recover()?;
    let accepts_loss = remove_if_present(&files.accept_loss_path())?;
    if accepts_loss && !files.raft_dir().has_peers() {
        tracing::warn!("the loss of data is accepted: starting with the data that is intact");
        files.raft_dir().accept_data_loss()?;
        return Ok(Verification::Waived);
    }
    Ok(if files.report().is_some() { Verification::Full } else { Verification::Brief })
}

/// Opens a node with `open`. If it is damaged and has peers, opens it again without the damaged part.
pub async fn open_or_rebuild<T, F>(open: impl Fn() -> F) -> Result<T, OpenError>
where
    F: Future<Output = Result<T, OpenError>>,
{
    let mut log_failed_at = None;
    for _attempt in 1..ATTEMPTS_MAX {
        let cause = match open().await {
            Err(OpenError::Engine(cause)) => cause,
            result => return result,
        };
        let damage = cause.downcast_ref::<DamageError>();
        let Some(damage) = damage.filter(|damage| damage.files.raft_dir().has_peers()) else {
            return Err(OpenError::Engine(cause));
        };
        damage.prepare_retry(&mut log_failed_at).await.map_err(|error| OpenError::Engine(error.into()))?;
    }
    open().await
}

impl DamageError {
    async fn prepare_retry(&self, log_failed_at: &mut Option<Instant>) -> io::Result<()> {
        let description = &self.description;
        match self.part {
            DamagedPart::Snapshot => self.files.archive_snapshots(description),
            DamagedPart::Log => {
                let failing_for = log_failed_at.get_or_insert_with(Instant::now).elapsed();
                let required = if is_read_error(description) { READ_ERROR_TIMEOUT } else { LOG_RETRY_DELAY };
                if failing_for < required {
                    tracing::warn!(description, "the Raft log is damaged or unreadable; reading it again");
                    sleep(LOG_RETRY_DELAY).await;
                    verify::evict(&self.files.raft_dir().log());
                    return Ok(());
                }
                tracing::error!(description, "the Raft log is damaged; rejoining with the state alone");
                *log_failed_at = None;
                self.files.archive_earlier_log()?;
                self.files.raft_dir().set_log_aside()
            }
            // The next attempt finds the report.
            _ => Ok(()),
        }
    }
}

impl Repair {
    /// Verifies a state that was reported as damaged. Unless it passes, the node starts without it.
    pub(crate) async fn recheck_at_start(&self) -> io::Result<()> {
        let description = self.files.report().unwrap_or_default();
        // The position is not needed, so any region will do.
        let verification = timeout(RECHECK_TIMEOUT, verify::state(self.files.state(), None, 0));
        if !self.files.is_recurrent(&description) && matches!(verification.await, Ok(Ok(_))) {
            tracing::warn!(description, "the state was reported as damaged, but its files are intact");
            return self.files.dismiss_report();
        }
        self.lacks_state.store(true, Ordering::Release);
        self.report(Part::State, &description);
        Ok(())
    }

    /// Finds the damage that caused a failure to start, and records it. Blocks.
    pub(crate) fn diagnose(&self, error: &OpenError) -> Option<DamageError> {
        let damage = match error {
            OpenError::Raft(error) => error.damaged_part().zip(error.damage()),
            OpenError::Engine(error) => {
                let description = error.downcast_ref().and_then(flaredb_engine::OpenError::damage);
                description.map(|description| (DamagedPart::State, description))
            }
            _ => None,
        };
        let (part, description) = damage.or_else(|| self.reported_state_damage())?;
        if part == DamagedPart::State {
            self.report(Part::State, &description);
        }
        let message = self.explain(&description, None);
        Some(DamageError { message, description, part, files: self.files.clone() })
    }

    fn reported_state_damage(&self) -> Option<(DamagedPart, String)> {
        let finding = self.finding(Part::State).filter(|_| !self.lacks_state())?;
        Some((DamagedPart::State, finding.description))
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, fs};

    use tempfile::TempDir;

    use super::*;

    /// Fails `failures` starts with this damage of the log. Returns whether the log was then kept.
    async fn keeps_log(description: &str, failures: u32) -> bool {
        let dir = TempDir::new().unwrap();
        fs::create_dir_all(dir.path().join("raft/log")).unwrap();
        fs::write(dir.path().join("raft/has-peers"), "").unwrap();
        let files = ReplicaFiles::new(dir.path());
        let attempts = Cell::new(0);
        let open = async || {
            attempts.set(attempts.get() + 1);
            if attempts.get() > failures {
                return Ok(());
            }
            Err(OpenError::Engine(Box::new(DamageError {
                message: String::new(),
                description: description.to_owned(),
                part: DamagedPart::Log,
                files: files.clone(),
            })))
        };
        open_or_rebuild(open).await.unwrap();
        files.raft_dir().log().exists()
    }

    #[tokio::test(start_paused = true)]
    async fn log_is_set_aside_only_after_repeated_failures() {
        assert!(keeps_log("bad checksum", 1).await);
        assert!(!keeps_log("bad checksum", 2).await);
        assert!(keeps_log("Input/output error", 20).await);
        assert!(!keeps_log("Input/output error", 21).await);
    }
}
