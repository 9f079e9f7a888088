//! The migration lock: a leased key in ChainFire.
//!
//! The key's create revision is the holder's epoch, a fencing token. ChainFire transactions compare it, and
//! FlareDB rejects an epoch lower than one it has seen. A holder that stalls long enough to lose the lock
//! therefore cannot write when it resumes.

use std::time::Duration;

use chainfire_client::{Client, Error};
use chainfire_proto::etcdserverpb::{Compare, TxnRequest};
use tokio::time::{Instant, sleep};

use super::{
    MigrateError,
    source::{Source, put_with_lease},
};
use crate::chainfire::transaction::{at_revision, read};

/// How long the lock outlives a crashed holder.
const TTL_S: i64 = 5;
/// The delay between attempts to acquire a held lock.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// A held migration lock.
#[derive(Debug)]
pub(super) struct Lock {
    client: Client,
    key: String,
    lease: i64,
    epoch: i64,
}

impl Lock {
    /// Acquires the lock, waiting long enough for a crashed holder's lease to expire.
    pub(super) async fn acquire(source: &Source) -> Result<Lock, MigrateError> {
        let client = source.client.clone();
        let key = source.lock_key();
        let (lease, ttl_s) = client.grant(TTL_S).await?;
        let timeout = Duration::from_secs(u64::try_from(ttl_s.max(TTL_S)).unwrap_or(0) + 1);
        let deadline = Instant::now() + timeout;
        loop {
            match try_acquire(&client, &key, lease).await {
                Ok(epoch) => return Ok(Lock { client, key, lease, epoch }),
                Err(MigrateError::Locked { .. }) if Instant::now() < deadline => sleep(RETRY_DELAY).await,
                Err(error) => {
                    // Best effort: the lease expires anyway.
                    drop(client.revoke(lease).await);
                    return Err(error);
                }
            }
            client.keep_alive(lease).renew().await?;
        }
    }

    /// Keeps the lease alive, and returns once the lock may have been lost.
    pub(super) async fn until_lost(&self) -> MigrateError {
        let error = self.client.keep_alive(self.lease).until_lost().await;
        tracing::warn!(%error, "lost the migration lock");
        MigrateError::LockLost
    }

    /// Releases the lock without waiting for its lease to expire.
    pub(super) async fn release(self) -> Result<(), MigrateError> {
        Ok(self.client.revoke(self.lease).await?)
    }

    /// The lock's lease, for keys that must expire with it.
    pub(super) fn lease(&self) -> i64 {
        self.lease
    }

    /// The fencing token for FlareDB requests.
    pub(super) fn epoch(&self) -> u64 {
        u64::try_from(self.epoch).unwrap_or(0)
    }

    /// Whether this lock's key was created at `revision`.
    pub(super) fn was_created_at(&self, revision: i64) -> bool {
        self.epoch == revision
    }

    /// The compare that fences ChainFire transactions.
    pub(super) fn compare(&self) -> Compare {
        at_revision(self.key.clone().into(), self.epoch)
    }
}

/// Tries once to create the lock key, and returns its create revision. Also succeeds if an earlier attempt
/// with this lease created it.
async fn try_acquire(client: &Client, key: &str, lease: i64) -> Result<i64, MigrateError> {
    let txn = TxnRequest {
        compare: vec![at_revision(key.to_owned().into(), 0)],
        success: vec![put_with_lease(lease, key.to_owned().into(), holder().into())],
        failure: vec![read(key.to_owned().into(), false)],
    };
    let response = client.txn_repeatable(txn).await?;
    if response.succeeded {
        return Ok(response.header.map_or(0, |header| header.revision));
    }
    match super::source::read_results(response).into_iter().next().flatten() {
        Some(own) if own.lease == lease => Ok(own.create_revision),
        Some(other) => {
            Err(MigrateError::Locked { holder: String::from_utf8_lossy(&other.value).into_owned() })
        }
        None => Err(Error::NotNow { message: "the lock has just expired".to_owned() }.into()),
    }
}

/// Describes this process as the lock's holder.
pub(super) fn holder() -> String {
    format!("process {} on {}", std::process::id(), host())
}

fn host() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname");
    name.map_or_else(|_error| "an unknown host".to_owned(), |name| name.trim().to_owned())
}
