//! Compares both clusters and lists their differences.

use std::{cmp::Ordering, pin::Pin};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use tokio::time::Instant;

use super::{Digest, MigrateError, Migration, Phase, digest::Leaf, throttle::Priority};

/// Differences that are named; the others are counted.
const NAMED_MAX: usize = 100;
/// Records that are read at a time when single ones are compared.
const READS: usize = 32;

/// What a comparison found.
#[derive(Debug, Clone)]
pub struct Verified {
    /// The revision that both are of.
    pub revision: u64,
    /// What ChainFire holds.
    pub source: Digest,
    /// What FlareDB holds.
    pub target: Digest,
    /// How many records are not the same.
    pub differing: usize,
    /// The first of them.
    pub differences: Vec<Difference>,
}

/// A record that is not the same on both sides.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// Its key.
    pub key: String,
    /// Its version in ChainFire; `None`: it is not there.
    pub source: Option<u64>,
    /// Its version in FlareDB.
    pub target: Option<u64>,
}

type Leaves = Pin<Box<dyn Stream<Item = Result<Leaf, MigrateError>> + Send>>;
/// What the two sides have under one key.
pub(super) type Pair = (Option<Leaf>, Option<Leaf>);

impl Migration {
    /// Compares every record, with its version, at the revision up to which they have been copied, or at which ChainFire was
    /// closed.
    ///
    /// # Errors
    /// When they are not there yet, or no longer on both sides; when a cluster does not answer, or has forgotten that revision.
    pub async fn verify(&self) -> Result<Verified, MigrateError> {
        let (closed, namespace) = (self.source.gate().await?, self.target.describe().await?);
        let phase = Phase::of(closed.as_ref(), namespace.as_ref())?;
        let namespace = namespace.unwrap_or_default();
        let moving = namespace.r#move.unwrap_or_default();
        match phase {
            Phase::Copying | Phase::Closed if moving.copied => {
                self.compare(namespace.revision, Priority::No).await
            }
            Phase::Moved => self.compare(moving.left_at, Priority::No).await,
            // Before every record is there, it is clear that they differ.
            _ => Err(MigrateError::NotNow { verb: "verified at this point", phase }),
        }
    }

    /// Compares everything at a revision that both have reached.
    pub(super) async fn compare(&self, revision: u64, haste: Priority) -> Result<Verified, MigrateError> {
        let at = i64::try_from(revision).unwrap_or(i64::MAX);
        let mut pairs = pairs(self.source.records(at, haste), self.target.records(revision, haste));
        let (source, target) = (Digest::default(), Digest::default());
        let mut verified = Verified { revision, source, target, differing: 0, differences: Vec::new() };
        let (mut since, mut looked_at) = (Instant::now(), 0);
        while let Some((source, target)) = pairs.try_next().await? {
            looked_at += 1;
            if haste == Priority::No && looked_at % haste.page_records() == 0 {
                self.pulse.rest(since.elapsed()).await;
                since = Instant::now();
            }
            source.iter().for_each(|leaf| verified.source.add(leaf));
            target.iter().for_each(|leaf| verified.target.add(leaf));
            if !is_same(source.as_ref(), target.as_ref()) {
                verified.note(source.as_ref(), target.as_ref());
            }
        }
        Ok(verified)
    }

    /// Compares single records as they are now.
    pub(super) async fn compare_now(
        &self,
        keys: impl IntoIterator<Item = Bytes>,
    ) -> Result<(), MigrateError> {
        let compare = |key: Bytes| async move {
            let pair = (self.source.record(key.clone()), self.target.record(key.clone()));
            let (source, target) = tokio::try_join!(pair.0, pair.1)?;
            if is_same(source.as_ref(), target.as_ref()) {
                return Ok(());
            }
            Err(MigrateError::Differs { count: 1, key: String::from_utf8_lossy(&key).into_owned() })
        };
        stream::iter(keys).map(compare).buffer_unordered(READS).try_collect().await
    }
}

impl Verified {
    fn note(&mut self, source: Option<&Leaf>, target: Option<&Leaf>) {
        self.differing += 1;
        if self.differences.len() < NAMED_MAX {
            let key = source.or(target).map(|leaf| String::from_utf8_lossy(&leaf.key).into_owned());
            let version = |leaf: Option<&Leaf>| leaf.map(|leaf| leaf.version);
            let (source, target) = (version(source), version(target));
            self.differences.push(Difference { key: key.unwrap_or_default(), source, target });
        }
    }

    /// Refuses what is not the same.
    ///
    /// # Errors
    /// [`MigrateError::Differs`], with the first record that does.
    pub fn check(&self) -> Result<(), MigrateError> {
        match self.differences.first() {
            None => Ok(()),
            Some(first) => Err(MigrateError::Differs { count: self.differing, key: first.key.clone() }),
        }
    }
}

fn is_same(source: Option<&Leaf>, target: Option<&Leaf>) -> bool {
    match (source, target) {
        (Some(source), Some(target)) => source.is(target),
        (source, target) => source.is_none() && target.is_none(),
    }
}

/// Two sets of records, key by key, each in the order of its keys.
pub(super) fn pairs(
    source: impl Stream<Item = Result<Leaf, MigrateError>> + Send + 'static,
    target: impl Stream<Item = Result<Leaf, MigrateError>> + Send + 'static,
) -> Pin<Box<dyn Stream<Item = Result<Pair, MigrateError>> + Send>> {
    let (source, target): (Leaves, Leaves) = (Box::pin(source), Box::pin(target));
    let start = Merge { source, target, waiting: None };
    Box::pin(stream::try_unfold(start, |mut merge| async move {
        Ok(merge.next().await?.map(|pair| (pair, merge)))
    }))
}

struct Merge {
    source: Leaves,
    target: Leaves,
    /// The next of each, once they have been read.
    waiting: Option<Pair>,
}

impl Merge {
    async fn next(&mut self) -> Result<Option<Pair>, MigrateError> {
        let (source, target) = match self.waiting.take() {
            Some(waiting) => waiting,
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
                self.waiting = Some((self.source.try_next().await?, target));
                (source, None)
            }
            Ordering::Greater => {
                self.waiting = Some((source, self.target.try_next().await?));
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
        let pairs: Vec<Pair> = pairs(leaves(source), leaves(target)).try_collect().await.unwrap();
        let key = |leaf: &Option<Leaf>| {
            leaf.as_ref()
                .map_or_else(|| "-".to_owned(), |leaf| String::from_utf8_lossy(&leaf.key).into_owned())
        };
        pairs.iter().map(|(source, target)| key(source) + &key(target)).collect()
    }

    #[tokio::test]
    async fn every_key_of_either_side_comes_once_and_in_order() {
        assert_eq!(merged(&["a", "b", "d"], &["b", "c", "d", "e"]).await, ["a-", "bb", "-c", "dd", "-e"]);
        assert_eq!(merged(&[], &["a"]).await, ["-a"]);
        assert_eq!(merged(&["a"], &[]).await, ["a-"]);
        assert!(merged(&[], &[]).await.is_empty());
    }
}
