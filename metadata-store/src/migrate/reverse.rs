//! Reverse replication from FlareDB to ChainFire, for as long as a rollback is possible.

use std::{collections::BTreeMap, pin::pin, time::Duration};

use bytes::Bytes;
use chainfire_proto::etcdserverpb::RequestOp;
use flaredb_client::{Error, WatchResponse};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::interval;

use super::{
    MigrateError, Migration, Phase, Step,
    digest::Leaf,
    lock::Lock,
    source::{Closed, delete, put},
    throttle::Priority,
    verify::pairs,
};

/// Revisions that are brought back at once.
const REVISIONS_MAX: usize = 64;
/// Operations of one transaction, and bytes, unless one record alone is larger: etcd takes 128 and 1.5 MiB.
const OPS_MAX: usize = 100;
const BYTES_MAX: usize = 1 << 20;
/// How often it is looked whether there still is a way back.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Records that have changed, as they are now; `None`: deleted.
type Changes = BTreeMap<Bytes, Option<Bytes>>;

/// How far the way back is: the revision of FlareDB's, and that of ChainFire's which says so.
#[derive(Debug, Clone, Copy)]
struct Mark {
    reached: u64,
    at: i64,
}

impl Migration {
    /// Keeps ChainFire up to date. Returns the phase when the records have gone back, and nothing when it has to be looked
    /// again what is wanted.
    pub(super) async fn bring_back(
        &self,
        lock: &Lock,
        closed: &Closed,
        opened_at: u64,
    ) -> Result<Option<Phase>, MigrateError> {
        let Some((reached, at)) = closed.way_back else { return Ok(None) };
        let mut mark = Mark { reached: reached.max(opened_at), at };
        let changes = match self.target.changes(mark.reached + 1).await {
            Err(error) if error.is_too_old() => {
                let Some(caught_up) = self.bring_all(lock, closed, mark).await? else { return Ok(None) };
                mark = caught_up;
                self.target.changes(mark.reached + 1).await?
            }
            changes => changes?,
        };
        let mut changes = pin!(changes.ready_chunks(REVISIONS_MAX));
        let mut look = interval(LOOK_EVERY);
        loop {
            let some = tokio::select! {
                biased;
                some = changes.next() => match some {
                    Some(some) => some,
                    None => return Ok(None),
                },
                // While nothing is written, nothing else tells that nobody wants to go back any more.
                _ = look.tick() => {
                    self.pulse.reached(mark.reached, true);
                    match self.source.gate().await? {
                        Some(now) if now.way_back.is_some() => continue,
                        _ => return Ok(None),
                    }
                }
            };
            self.pulse.falls_behind();
            let (revisions, end) = until_error(some);
            match self.bring_revisions(lock, closed, mark, revisions).await? {
                Some(further) => mark = further,
                None => return Ok(None),
            }
            self.pulse.reached(mark.reached, false);
            match end {
                None => {}
                Some(Error::Moved { .. }) => {
                    self.take(Step::Reopen, self.source.reopen(lock)).await?;
                    return Ok(Some(Phase::Untouched));
                }
                Some(error) => return Err(error.into()),
            }
        }
    }

    async fn bring_revisions(
        &self,
        lock: &Lock,
        closed: &Closed,
        mut mark: Mark,
        revisions: Vec<WatchResponse>,
    ) -> Result<Option<Mark>, MigrateError> {
        let mut changes = Changes::new();
        for WatchResponse { revision, events, .. } in revisions {
            changes.extend(events.into_iter().map(|event| (event.key, event.value)));
            mark.reached = revision.max(mark.reached);
        }
        if changes.is_empty() {
            return Ok(Some(mark));
        }
        self.bring(lock, closed, mark, changes).await
    }

    /// Writes changes, and with the last of them how far they reach: who is interrupted before writes them again, while
    /// nobody reads there.
    async fn bring(
        &self,
        lock: &Lock,
        closed: &Closed,
        mark: Mark,
        changes: Changes,
    ) -> Result<Option<Mark>, MigrateError> {
        let (mut parts, mut written) = (transactions(changes).into_iter().peekable(), None);
        while let Some(part) = parts.next() {
            let reached = parts.peek().is_none().then_some(mark.reached);
            let bring = self.source.bring(lock, closed, mark.at, part, reached);
            written = self.take(Step::BringBack, bring).await?;
            if written.is_none() {
                break;
            }
        }
        Ok(written.map(|at| Mark { at, ..mark }))
    }

    /// Makes a way back where one operator has ended it while another one had the records go it. Any of them may be gone from
    /// ChainFire by now.
    pub(super) async fn renew_way_back(
        &self,
        lock: &Lock,
        closed: &Closed,
        opened_at: u64,
    ) -> Result<(), MigrateError> {
        self.bring_all(lock, closed, Mark { reached: opened_at, at: 0 }).await.map(drop)
    }

    /// Compares everything, and writes what is not the same or has been written since. Only the last transaction says how far
    /// that reaches: who is interrupted begins anew.
    async fn bring_all(
        &self,
        lock: &Lock,
        closed: &Closed,
        mark: Mark,
    ) -> Result<Option<Mark>, MigrateError> {
        let Some(namespace) = self.target.describe().await? else { return Ok(None) };
        tracing::warn!(
            from = mark.reached,
            "the changes to replicate back are unknown; comparing all records"
        );
        let mut pairs = pairs(
            self.source.records(0, Priority::Yes),
            self.target.records(namespace.revision, Priority::Yes),
        );
        let mut changes = Changes::new();
        while let Some((old, new)) = pairs.try_next().await? {
            if is_brought(old.as_ref(), new.as_ref(), mark.reached) {
                continue;
            }
            let key = old.as_ref().or(new.as_ref()).map(|leaf| leaf.key.clone()).unwrap_or_default();
            changes.insert(key, new.map(|leaf| leaf.value));
            if changes.len() == OPS_MAX {
                for part in transactions(std::mem::take(&mut changes)) {
                    let bring = self.source.bring(lock, closed, mark.at, part, None);
                    if self.take(Step::BringBack, bring).await?.is_none() {
                        return Ok(None);
                    }
                }
            }
        }
        self.bring(lock, closed, Mark { reached: namespace.revision, ..mark }, changes).await
    }
}

/// Whether ChainFire has a record as it is in FlareDB. The same value that was written again is a new version.
fn is_brought(old: Option<&Leaf>, new: Option<&Leaf>, reached: u64) -> bool {
    let value = |leaf: Option<&Leaf>| leaf.map(|leaf| leaf.value.clone());
    value(old) == value(new) && new.is_none_or(|new| new.version <= reached)
}

/// Changes as operations of as many transactions as they need, which is one at least.
fn transactions(changes: Changes) -> Vec<Vec<RequestOp>> {
    let (mut full, mut last, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (key, value) in changes {
        let size = key.len() + value.as_ref().map_or(0, Bytes::len);
        if last.len() == OPS_MAX || (!last.is_empty() && bytes + size > BYTES_MAX) {
            full.push(std::mem::take(&mut last));
            bytes = 0;
        }
        bytes += size;
        last.push(match value {
            Some(value) => put(key, value),
            None => delete(key),
        });
    }
    full.push(last);
    full
}

/// What came before an error, and the error.
fn until_error(some: Vec<Result<WatchResponse, Error>>) -> (Vec<WatchResponse>, Option<Error>) {
    let mut revisions = Vec::new();
    for next in some {
        match next {
            Ok(revision) => revisions.push(revision),
            Err(error) => return (revisions, Some(error)),
        }
    }
    (revisions, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaf(version: u64, value: &'static str) -> Leaf {
        Leaf {
            key: Bytes::from_static(b"/x/a"),
            version,
            value: Bytes::from_static(value.as_bytes()),
            leased: false,
        }
    }

    #[test]
    fn changes_are_split_into_transactions_that_etcd_takes() {
        let sizes = |changes: Changes| transactions(changes).iter().map(Vec::len).collect::<Vec<_>>();
        let key = |number: u32| Bytes::from(format!("/x/{number:03}"));
        let large = Bytes::from(vec![0; BYTES_MAX]);
        assert_eq!(sizes(Changes::new()), [0], "how far they reach is told all the same");
        assert_eq!(sizes((0..250).map(|number| (key(number), None)).collect()), [100, 100, 50]);
        let large_between = [(key(0), None), (key(1), Some(large)), (key(2), None), (key(3), None)];
        assert_eq!(sizes(large_between.into()), [1, 1, 2]);
    }

    #[test]
    fn record_is_brought_back_if_it_was_written_since_or_is_not_the_same() {
        let old = leaf(5, "a");
        assert!(is_brought(Some(&old), Some(&leaf(5, "a")), 100));
        assert!(!is_brought(Some(&old), Some(&leaf(101, "a")), 100), "written to be the same again");
        assert!(!is_brought(Some(&old), Some(&leaf(99, "b")), 100));
        assert!(!is_brought(None, Some(&leaf(5, "a")), 100), "removed when the way back was ended");
        assert!(!is_brought(Some(&old), None, 100));
    }
}
