//! Reads ChainFire's copy of the records after the cutover, and judges it against FlareDB's records.
//!
//! Every page is read at its cluster's latest revision, so no compaction can fail a scan. ChainFire is read
//! first. A record that FlareDB has not changed since the rollback position must then be equal in both.

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _, future::ready, stream};

use super::{
    MigrateError, Migration,
    digest::Leaf,
    throttle::Priority,
    verify::{Pair, join_by_key},
};
use crate::chainfire::gate;

/// The state of ChainFire's copy of one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CopyState {
    Current,
    /// FlareDB wrote the record after the rollback position.
    Lagging,
    /// The copy is missing or wrong, and replication will not correct it.
    Different,
    /// Only ChainFire has the record. Only FlareDB's history shows whether its deletion is still pending.
    Extra,
}

impl CopyState {
    /// `closed_at` is the gate's revision, and `replicated` is the rollback position.
    pub(super) fn of(copy: Option<&Leaf>, record: Option<&Leaf>, closed_at: u64, replicated: u64) -> Self {
        match (copy, record) {
            (None, None) => Self::Current,
            (Some(_), None) => Self::Extra,
            // Rewriting the same value is a change too, because it creates a new version.
            (_, Some(record)) if record.version > replicated => Self::Lagging,
            (Some(copy), Some(record)) if is_equal(copy, record, closed_at) => Self::Current,
            (_, Some(_)) => Self::Different,
        }
    }
}

/// A copy that was written after the cutover has a version of ChainFire's own, and never a lease.
fn is_equal(copy: &Leaf, record: &Leaf, closed_at: u64) -> bool {
    if copy.version <= closed_at {
        return copy.matches(record);
    }
    copy.value == record.value && !copy.leased
}

impl Migration {
    /// Pairs one page of ChainFire's records from the key `start` with FlareDB's records in the same range.
    /// Also returns the start of the next page. The first page has an empty `start`.
    pub(super) async fn current_pairs(
        &self,
        start: Bytes,
        priority: Priority,
    ) -> Result<(impl Stream<Item = Result<Pair, MigrateError>> + Unpin + use<>, Option<Bytes>), MigrateError>
    {
        let (copies, next) = self.source.current_page(start.clone(), priority).await?;
        let gate = gate::key(&self.source.namespace);
        let records = self.target.current_records(start, next.clone(), priority);
        let records = records.try_filter(move |record| ready(record.key != gate));
        Ok((join_by_key(stream::iter(copies.into_iter().map(Ok)), records), next))
    }
}

#[cfg(test)]
mod tests {
    use super::{CopyState::*, *};

    const CLOSED_AT: u64 = 10;
    const REPLICATED: u64 = 1_000;

    fn leaf((version, value): (u64, &'static str)) -> Leaf {
        Leaf { key: "/x/a".into(), version, value: value.into(), leased: false }
    }

    #[test]
    fn only_changes_after_the_position_count_as_lag() {
        for (copy, record, expected) in [
            (Some((5, "a")), Some((5, "a")), Current),
            (Some((11, "a")), Some((1_000, "a")), Current),
            (Some((11, "a")), Some((5, "a")), Current),
            (Some((11, "a")), Some((1_001, "a")), Lagging),
            (Some((11, "a")), Some((1_001, "b")), Lagging),
            (None, Some((1_001, "a")), Lagging),
            (None, Some((1_000, "a")), Different),
            (None, Some((5, "a")), Different),
            (Some((11, "b")), Some((5, "a")), Different),
            (Some((4, "a")), Some((5, "a")), Different),
            (Some((5, "a")), Some((999, "a")), Different),
            (Some((5, "a")), None, Extra),
        ] {
            let state =
                CopyState::of(copy.map(leaf).as_ref(), record.map(leaf).as_ref(), CLOSED_AT, REPLICATED);
            assert_eq!(state, expected, "{copy:?} {record:?}");
        }
    }

    #[test]
    fn lease_attached_after_the_cutover_is_a_difference() {
        let record = leaf((5, "a"));
        let state = |version| {
            let copy = Leaf { leased: true, ..leaf((version, "a")) };
            CopyState::of(Some(&copy), Some(&record), CLOSED_AT, REPLICATED)
        };
        assert_eq!([state(5), state(11)], [Current, Different]);
    }
}
