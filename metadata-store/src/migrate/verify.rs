//! Compares both clusters and lists their differences.

mod current;

use std::{cmp::Ordering, pin::Pin};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use tokio::time::Instant;

use super::{Digest, MigrateError, Migration, Phase, digest::Leaf, throttle::Priority};

/// Maximum number of differences listed. The rest are only counted.
const LISTED_DIFFERENCES_MAX: usize = 100;
/// Number of individual keys that are compared concurrently.
const COMPARE_CONCURRENCY: usize = 32;

/// The result of comparing both clusters.
#[derive(Debug, Clone, Default)]
pub struct Verified {
    /// The revision at which both clusters were read. After the cutover, the last FlareDB revision that was
    /// replicated back.
    pub revision: u64,
    /// The digest of ChainFire's records.
    pub source: Digest,
    /// The digest of FlareDB's records.
    pub target: Digest,
    /// The number of records that differ.
    pub differing: usize,
    /// The first differences, up to 100.
    pub differences: Vec<Difference>,
}

/// The result of comparing both clusters, with the records that could not be compared yet.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Comparison {
    /// The result for all records that do not lag.
    pub verified: Verified,
    /// The number of records whose latest change in FlareDB has not been replicated back yet.
    pub lagging: usize,
}

/// A record that differs between the clusters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// The record's key.
    pub key: String,
    /// The version in ChainFire, or `None` if the record is absent.
    pub source: Option<u64>,
    /// The version in FlareDB, or `None` if the record is absent.
    pub target: Option<u64>,
}

type Leaves = Pin<Box<dyn Stream<Item = Result<Leaf, MigrateError>> + Send>>;
/// The source's and the target's record for one key.
pub(super) type Pair = (Option<Leaf>, Option<Leaf>);

impl Migration {
    /// Like [`Migration::compare_clusters`], without the number of lagging records.
    ///
    /// # Errors
    /// The same as [`Migration::compare_clusters`].
    pub async fn verify(&self) -> Result<Verified, MigrateError> {
        Ok(self.compare_clusters().await?.verified)
    }

    /// Compares all records: before the cutover at the last imported revision, and afterwards by their
    /// current values.
    ///
    /// # Errors
    /// If the initial copy is unfinished or outdated, the records are no longer in both clusters, or a cluster
    /// does not respond.
    pub async fn compare_clusters(&self) -> Result<Comparison, MigrateError> {
        let gate_info = self.source.gate().await?;
        let namespace = self.target.describe().await?;
        let phase = Phase::from_state(gate_info.as_ref(), namespace.as_ref())?;
        let namespace = namespace.unwrap_or_default();
        let progress = namespace.r#move.unwrap_or_default();
        match (phase, gate_info) {
            (Phase::Copying | Phase::Closed, _) if progress.copied => {
                match self.compare(namespace.revision, Priority::Low).await {
                    Err(error) if error.is_too_old() => {
                        Err(MigrateError::NotNow { verb: "verified until its copy has caught up", phase })
                    }
                    result => Ok(Comparison { verified: result?, lagging: 0 }),
                }
            }
            (Phase::Moved | Phase::Returning, Some(gate_info)) => {
                Box::pin(self.compare_current(gate_info.revision, progress.opened_at)).await
            }
            // An incomplete copy always differs.
            _ => Err(not_verifiable(phase)),
        }
    }

    /// Compares everything at a revision that both have reached.
    pub(super) async fn compare(&self, revision: u64, priority: Priority) -> Result<Verified, MigrateError> {
        let source_revision = i64::try_from(revision).unwrap_or(i64::MAX);
        let mut pairs = join_by_key(
            self.source.records(source_revision, priority),
            self.target.records(revision, priority),
        );
        let mut comparison = Verified { revision, ..Verified::default() };
        let mut page_start = Instant::now();
        let mut count = 0;
        while let Some((source, target)) = pairs.try_next().await? {
            count += 1;
            if priority == Priority::Low && count % priority.page_records() == 0 {
                self.monitor.throttle(page_start.elapsed()).await;
                page_start = Instant::now();
            }
            source.iter().for_each(|leaf| comparison.source.add(leaf));
            target.iter().for_each(|leaf| comparison.target.add(leaf));
            if !is_same(source.as_ref(), target.as_ref()) {
                comparison.add_difference(source.as_ref(), target.as_ref());
            }
        }
        Ok(comparison)
    }

    /// Compares the given keys at the latest revision.
    pub(super) async fn compare_keys(
        &self,
        keys: impl IntoIterator<Item = Bytes>,
    ) -> Result<(), MigrateError> {
        let compare = |key: Bytes| async move {
            let read_source = self.source.record(key.clone());
            let read_target = self.target.record(key.clone());
            let (source, target) = tokio::try_join!(read_source, read_target)?;
            if is_same(source.as_ref(), target.as_ref()) {
                return Ok(());
            }
            Err(MigrateError::Differs { count: 1, key: String::from_utf8_lossy(&key).into_owned() })
        };
        stream::iter(keys).map(compare).buffer_unordered(COMPARE_CONCURRENCY).try_collect().await
    }
}

impl Verified {
    fn add_difference(&mut self, source: Option<&Leaf>, target: Option<&Leaf>) {
        self.differing += 1;
        if self.differences.len() < LISTED_DIFFERENCES_MAX {
            let key = source.or(target).map(|leaf| String::from_utf8_lossy(&leaf.key).into_owned());
            let version = |leaf: Option<&Leaf>| leaf.map(|leaf| leaf.version);
            let source = version(source);
            let target = version(target);
            self.differences.push(Difference { key: key.unwrap_or_default(), source, target });
        }
    }

    /// Checks that no records differ.
    ///
    /// # Errors
    /// [`MigrateError::Differs`], with the first differing key.
    pub fn check(&self) -> Result<(), MigrateError> {
        match self.differences.first() {
            None => Ok(()),
            Some(first) => Err(MigrateError::Differs { count: self.differing, key: first.key.clone() }),
        }
    }
}

fn not_verifiable(phase: Phase) -> MigrateError {
    MigrateError::NotNow { verb: "verified at this point", phase }
}

fn is_same(source: Option<&Leaf>, target: Option<&Leaf>) -> bool {
    match (source, target) {
        (Some(source), Some(target)) => source.matches(target),
        (source, target) => source.is_none() && target.is_none(),
    }
}

/// Merges two sorted record streams into one pair per key (a full outer join).
pub(super) fn join_by_key(
    source: impl Stream<Item = Result<Leaf, MigrateError>> + Send + 'static,
    target: impl Stream<Item = Result<Leaf, MigrateError>> + Send + 'static,
) -> Pin<Box<dyn Stream<Item = Result<Pair, MigrateError>> + Send>> {
    let source: Leaves = Box::pin(source);
    let target: Leaves = Box::pin(target);
    let start = Merge { source, target, peeked: None };
    Box::pin(stream::try_unfold(start, |mut merge| async move {
        Ok(merge.next().await?.map(|pair| (pair, merge)))
    }))
}

struct Merge {
    source: Leaves,
    target: Leaves,
    /// The next record of each stream, if already read.
    peeked: Option<Pair>,
}

impl Merge {
    async fn next(&mut self) -> Result<Option<Pair>, MigrateError> {
        let (source, target) = match self.peeked.take() {
            Some(peeked) => peeked,
            None => tokio::try_join!(self.source.try_next(), self.target.try_next())?,
        };
        let order = match (&source, &target) {
            (None, None) => return Ok(None),
            (Some(source), Some(target)) => source.key.cmp(&target.key),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
        };
        Ok(Some(match order {
            Ordering::Equal => (source, target),
            Ordering::Less => {
                self.peeked = Some((self.source.try_next().await?, target));
                (source, None)
            }
            Ordering::Greater => {
                self.peeked = Some((source, self.target.try_next().await?));
                (None, target)
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaves(keys: &'static [&'static str]) -> impl Stream<Item = Result<Leaf, MigrateError>> {
        let leaf = |key: &&'static str| {
            Ok(Leaf { key: Bytes::from(*key), version: 1, value: Bytes::new(), leased: false })
        };
        stream::iter(keys.iter().map(leaf))
    }

    async fn merged(source: &'static [&'static str], target: &'static [&'static str]) -> Vec<String> {
        let pairs: Vec<Pair> = join_by_key(leaves(source), leaves(target)).try_collect().await.unwrap();
        let key = |leaf: &Option<Leaf>| {
            leaf.as_ref()
                .map_or_else(|| "-".to_owned(), |leaf| String::from_utf8_lossy(&leaf.key).into_owned())
        };
        pairs.iter().map(|(source, target)| key(source) + &key(target)).collect()
    }

    #[tokio::test]
    async fn join_yields_each_key_once_in_order() {
        assert_eq!(merged(&["a", "b", "d"], &["b", "c", "d", "e"]).await, ["a-", "bb", "-c", "dd", "-e"]);
        assert_eq!(merged(&[], &["a"]).await, ["-a"]);
        assert_eq!(merged(&["a"], &[]).await, ["a-"]);
        assert!(merged(&[], &[]).await.is_empty());
    }
}
