//! Writes down what this machine makes of the records, for everybody who asks.
//!
//! It is written at the start, so that everybody waits for the machine, and whenever it has changed; the more changes follow each other,
//! the longer they are gathered. Nothing is decided by it: while the metadata store is away, the machine works all the same, and what is new
//! is written later. A machine that ends takes its record away, so that nobody waits for it any more, unless another process goes on in its
//! place. If somebody else has taken it away, who thought that the machine was gone for good, it is written again.

use std::{future::pending, time::Duration};

use metadata_store::{Commit, Entity, LazyStore, MetadataStore as _, Version, Write, encode};
use photon_runtime::{BoxError, Takeover, errors::chain};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::unix_ms;

/// While changes go on and on, the pause between two writes is so many times as long.
const GATHERING_MAX: u32 = 20;
/// Between two looks at whether the record is still there.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Longest time that one write may take: the process may be ending.
const WRITE_AT_MOST: Duration = Duration::from_secs(3);

/// What a machine writes down about itself. In every version, the record has the fields `node` and `version`.
pub trait Machine: Entity + Clone + Default + Send + Sync + 'static {
    /// What ChainFire calls the machine.
    fn node(&self) -> &str;

    /// The last change that it works by.
    fn version(&self) -> Version;

    /// What is known of a machine whose record only newer programs can read.
    fn newer(node: String, version: Version) -> Self;

    /// The same with the time when it is written.
    #[must_use]
    fn stamped(self, unix_ms: u64) -> Self;
}

/// Keeps a machine's record as `news` says, until the process takes nothing new any more. `pause` is between two writes, when changes are
/// rare: a command that waits for this machine waits so long at most.
pub async fn report_status<M: Machine>(
    key: String,
    news: watch::Receiver<M>,
    pause: Duration,
    store: LazyStore,
    takeover: Takeover,
    draining: CancellationToken,
) {
    report_status_as(key, (news, M::clone), pause, store, takeover, draining).await;
}

/// The same for news of another form, of which `record` makes the machine's record when that is written, and only then.
pub async fn report_status_as<S, M: Machine>(
    key: String,
    (mut news, record): (watch::Receiver<S>, impl Fn(&S) -> M),
    pause: Duration,
    store: LazyStore,
    takeover: Takeover,
    draining: CancellationToken,
) {
    let begins = async {
        store.opened().await;
        takeover.turn().await
    };
    let Some(_turn) = draining.run_until_cancelled(begins).await else { return };
    let mut next = pause;
    loop {
        let now = record(&news.borrow_and_update()).stamped(unix_ms());
        if let Err(error) = put(&key, &now, &store).await {
            tracing::warn!(error = %chain(error.as_ref()), "could not report this node's status");
            news.mark_changed();
        }
        // No write is broken off here, or it could come after the last one.
        let changed = async {
            sleep(next).await;
            let goes_on = news.has_changed().unwrap_or_default();
            next = if goes_on { (pause * GATHERING_MAX).min(next * 2) } else { pause };
            let told = async {
                if news.changed().await.is_err() {
                    // Nobody is there any more who would know better.
                    pending::<()>().await;
                }
            };
            tokio::select! {
                () = told => {}
                () = until_gone(&key, &store) => {}
            }
        };
        if draining.run_until_cancelled(changed).await.is_none() {
            break;
        }
    }
    if !takeover.is_followed()
        && let Err(error) = commit(Write::Delete { key }, &store).await
    {
        tracing::warn!(error = %chain(error.as_ref()), "could not remove this node's record");
    }
}

/// Waits until somebody has taken the record away.
async fn until_gone(key: &str, store: &LazyStore) {
    loop {
        sleep(LOOK_EVERY).await;
        if matches!(store.get(key, Version::ABSENT).await, Ok(None)) {
            return;
        }
    }
}

async fn put<M: Machine>(key: &str, record: &M, store: &LazyStore) -> Result<(), BoxError> {
    commit(Write::Put { key: key.to_owned(), value: encode(record)? }, store).await
}

/// Only this machine writes its record, so there is nothing to compare.
async fn commit(write: Write, store: &LazyStore) -> Result<(), BoxError> {
    let commit = Commit { writes: vec![write], ..Commit::default() };
    timeout(WRITE_AT_MOST, store.commit(commit)).await??;
    Ok(())
}
