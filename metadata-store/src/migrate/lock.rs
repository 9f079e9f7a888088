//! The migration lock: a leased key in ChainFire.
//!
//! The revision that made the key is the epoch of everything that its holder does. ChainFire's side is written by
//! transactions that compare it, and FlareDB refuses an epoch that is lower than one that it has seen. So a holder that was
//! stopped for long enough to lose the lock can do no harm when it wakes.

use std::time::Duration;

use chainfire_client::{Client, Error};
use chainfire_proto::etcdserverpb::{Compare, TxnRequest};
use tokio::time::{Instant, sleep};

use super::{
    MigrateError,
    source::{Source, put_under},
};
use crate::chainfire::transaction::{at_revision, read};

/// How long the lock of a process that was killed stays.
const TTL_S: i64 = 5;
/// How often it is asked for again meanwhile.
const PAUSE: Duration = Duration::from_millis(250);

/// The lock, as long as it is held.
#[derive(Debug)]
pub(super) struct Lock {
    client: Client,
    key: String,
    lease: i64,
    epoch: i64,
}

impl Lock {
    /// Takes the lock. That of a process that has died ends meanwhile.
    pub(super) async fn take(source: &Source) -> Result<Lock, MigrateError> {
        let (client, key) = (source.client.clone(), source.lock_key());
        let (lease, ttl_s) = client.grant(TTL_S).await?;
        let patience = Duration::from_secs(u64::try_from(ttl_s.max(TTL_S)).unwrap_or(0) + 1);
        let deadline = Instant::now() + patience;
        loop {
            match ask(&client, &key, lease).await {
                Ok(epoch) => return Ok(Lock { client, key, lease, epoch }),
                Err(MigrateError::Locked { .. }) if Instant::now() < deadline => sleep(PAUSE).await,
                Err(error) => {
                    // It ends by itself.
                    drop(client.revoke(lease).await);
                    return Err(error);
                }
            }
            client.keep_alive(lease).renew().await?;
        }
    }

    /// Returns when it is not certain any more that the lock is held.
    pub(super) async fn until_lost(&self) -> MigrateError {
        let error = self.client.keep_alive(self.lease).until_lost().await;
        tracing::warn!(%error, "the lock of a move is lost");
        MigrateError::LockLost
    }

    /// Gives the lock back, which otherwise ends by itself.
    pub(super) async fn release(self) -> Result<(), MigrateError> {
        Ok(self.client.revoke(self.lease).await?)
    }

    /// What ends with the lock lives by it.
    pub(super) fn lease(&self) -> i64 {
        self.lease
    }

    /// What every step names at FlareDB.
    pub(super) fn epoch(&self) -> u64 {
        u64::try_from(self.epoch).unwrap_or(0)
    }

    /// Whether a key that was made at this revision is the lock.
    pub(super) fn is_made_at(&self, revision: i64) -> bool {
        self.epoch == revision
    }

    /// What every step compares in ChainFire.
    pub(super) fn compare(&self) -> Compare {
        at_revision(self.key.clone().into(), self.epoch)
    }
}

/// The revision that made the key, now or by an earlier attempt of the same lease.
async fn ask(client: &Client, key: &str, lease: i64) -> Result<i64, MigrateError> {
    let txn = TxnRequest {
        compare: vec![at_revision(key.to_owned().into(), 0)],
        success: vec![put_under(lease, key.to_owned().into(), holder().into())],
        failure: vec![read(key.to_owned().into(), false)],
    };
    let answer = client.txn_repeatable(txn).await?;
    if answer.succeeded {
        return Ok(answer.header.map_or(0, |header| header.revision));
    }
    match super::source::found(answer).into_iter().next().flatten() {
        Some(own) if own.lease == lease => Ok(own.create_revision),
        Some(other) => {
            Err(MigrateError::Locked { holder: String::from_utf8_lossy(&other.value).into_owned() })
        }
        None => Err(Error::NotNow { message: "the lock has just ended".to_owned() }.into()),
    }
}

/// How this process names itself.
pub(super) fn holder() -> String {
    format!("process {} on {}", std::process::id(), host())
}

fn host() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname");
    name.map_or_else(|_unknown| "an unknown machine".to_owned(), |name| name.trim().to_owned())
}
