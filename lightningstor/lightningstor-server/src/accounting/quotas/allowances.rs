//! Divides a bucket's quota among its usage rows. Pure.
//!
//! A row may grow to its allowance without coordination. Its *ceiling* is the larger of its allowance and its
//! current usage. While the ceilings sum to at most the quota, the bucket cannot exceed it.

use super::Quota;
use crate::accounting::usage::{Row, Usage};

/// A row gets what it needs plus the unallocated quota divided by this. It then rarely needs more, and quota
/// remains for other rows.
const HEADROOM_DIVISOR: i128 = 16;

/// The next step for a row that needs to grow.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Grant this allowance.
    Allow(Usage),
    /// First revoke the allowances of these other rows.
    Revoke(Vec<usize>),
}

/// One dimension of a quota: objects or bytes.
#[derive(Clone, Copy)]
struct Dimension {
    limit: i64,
    select: fn(&Usage) -> i64,
}

fn dimensions(quota: &Quota) -> [Dimension; 2] {
    let Usage { objects, bytes } = quota.limits();
    [
        Dimension { limit: objects, select: |usage| usage.objects },
        Dimension { limit: bytes, select: |usage| usage.bytes },
    ]
}

impl Dimension {
    fn amount(&self, usage: &Usage) -> i128 {
        (self.select)(usage).into()
    }

    fn allowed(&self, row: &Row) -> i64 {
        row.allowed.as_ref().map_or(i64::MAX, self.select)
    }

    fn ceiling(&self, row: &Row) -> i128 {
        self.amount(&row.used).max(self.allowed(row).into())
    }

    /// The quota that is not covered by any row's ceiling.
    fn unallocated(&self, rows: &[Row]) -> i128 {
        let allocated: i128 = rows.iter().map(|row| self.ceiling(row)).sum();
        i128::from(self.limit) - allocated
    }

    /// Selects the rows with the most unused allowance, until they add up to `missing`.
    fn rows_to_revoke(&self, rows: &[Row], missing: i128) -> Vec<usize> {
        let spare = |row: &Row| self.ceiling(row) - self.amount(&row.used);
        let mut idle: Vec<(i128, usize)> = rows
            .iter()
            .enumerate()
            .map(|(index, row)| (spare(row), index))
            .filter(|(spare, _)| *spare > 0)
            .collect();
        idle.sort_unstable_by(|one, two| two.cmp(one));
        let mut freed = 0;
        let is_needed = |(spare, _): &(i128, usize)| {
            let is_needed = freed < missing;
            freed += spare;
            is_needed
        };
        idle.into_iter().take_while(is_needed).map(|(_, index)| index).collect()
    }

    /// The allowance for a row whose usage will be `target`.
    fn allowance(&self, others: &[Row], target: &Usage) -> i64 {
        let remaining = self.unallocated(others) - self.amount(target);
        if remaining < 0 {
            return i64::MIN;
        }
        i64::try_from(self.amount(target) + remaining / HEADROOM_DIVISOR).unwrap_or(i64::MAX)
    }
}

/// Decides how a row can apply `change` and reach the usage `target`. The change must fit within the quota.
pub(super) fn next_step(quota: &Quota, others: &[Row], target: &Usage, change: &Usage) -> Step {
    let dimensions = dimensions(quota);
    for dimension in dimensions.iter().filter(|dimension| dimension.amount(change) > 0) {
        let missing = dimension.amount(target) - dimension.unallocated(others);
        if missing > 0 {
            return Step::Revoke(dimension.rows_to_revoke(others, missing));
        }
    }
    let [objects, bytes] = dimensions.map(|dimension| dimension.allowance(others, target));
    Step::Allow(Usage { objects, bytes })
}

/// Returns the rows whose allowances must be revoked because they were granted under a larger quota or none.
pub(super) fn stale_allowances(quota: &Quota, rows: &[Row]) -> Vec<usize> {
    let exceeded: Vec<Dimension> =
        dimensions(quota).into_iter().filter(|dimension| dimension.unallocated(rows) < 0).collect();
    let is_stale = |row: &Row| exceeded.iter().any(|dimension| dimension.allowed(row) > i64::MIN);
    rows.iter().enumerate().filter(|(_, row)| is_stale(row)).map(|(index, _)| index).collect()
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;
    use crate::accounting::usage::RowUpdate;

    /// A single-threaded, in-memory model of rows that share a quota.
    struct Model {
        quota: Quota,
        rows: Vec<Row>,
        /// How often a row has requested an allowance.
        requests: usize,
    }

    impl Model {
        fn new(quota: Quota, rows: usize) -> Self {
            Self { quota, rows: vec![Row::NEW; rows], requests: 0 }
        }

        fn used(&self) -> Usage {
            let mut used = Usage::default();
            self.rows.iter().for_each(|row| used += row.used);
            used
        }

        fn revoke(&mut self, rows: Vec<usize>) {
            for index in rows {
                self.rows[index].allowed = Some(Usage::MIN);
            }
        }

        fn set(&mut self, quota: Quota) {
            self.quota = quota;
            self.revoke(stale_allowances(&quota, &self.rows));
            assert!(stale_allowances(&quota, &self.rows).is_empty());
        }

        /// Applies a change to a row if it fits within the quota.
        fn change(&mut self, index: usize, change: Usage) -> bool {
            let mut row = self.rows[index];
            row.used += change;
            if (RowUpdate { version: metadata_store::Version::ABSENT, change, row }).exceeds_allowance() {
                if !change.fits(&self.quota.remaining(&self.used())) {
                    return false;
                }
                self.requests += 1;
                loop {
                    let others: Vec<usize> = (0..self.rows.len()).filter(|other| *other != index).collect();
                    let rows: Vec<Row> = others.iter().map(|other| self.rows[*other]).collect();
                    match next_step(&self.quota, &rows, &row.used, &change) {
                        Step::Allow(allowed) => {
                            row.allowed = Some(allowed);
                            break;
                        }
                        Step::Revoke(idle) => {
                            assert!(!idle.is_empty(), "{:?} should fit {change:?} at {index}", self.rows);
                            self.revoke(idle.into_iter().map(|idle| others[idle]).collect());
                        }
                    }
                }
            }
            self.rows[index] = row;
            true
        }
    }

    fn quota(objects: Option<u64>, bytes: Option<u64>) -> Quota {
        Quota { bytes, objects }
    }

    #[test]
    fn change_is_accepted_exactly_when_it_fits() {
        for seed in 0..300 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut model = Model::new(quota(Some(200), Some(10_000)), rng.random_range(1..20));
            for _ in 0..500 {
                if rng.random_range(0..100) == 0 {
                    let bytes = rng.random_bool(0.8).then(|| rng.random_range(0..20_000));
                    model.set(quota(Some(rng.random_range(0..400)), bytes));
                }
                let sign = if rng.random_bool(0.7) { 1 } else { -1 };
                let change =
                    Usage { objects: sign * rng.random_range(0..3), bytes: sign * rng.random_range(0..300) };
                let before = model.used();
                let index = rng.random_range(0..model.rows.len());
                let fits = change.fits(&model.quota.remaining(&before));
                assert_eq!(model.change(index, change), fits, "seed {seed}: {change:?} at {before:?}");
            }
        }
    }

    #[test]
    fn allowance_requests_are_rare() {
        let mut model = Model::new(quota(None, Some(200_000)), 60);
        let change = Usage { objects: 1, bytes: 1 };
        let written = (0_usize..).take_while(|number| model.change(number % 60, change)).count();
        assert_eq!(written, 200_000);
        assert!(model.requests < 5_000, "{} allowance requests", model.requests);
    }

    #[test]
    fn over_quota_bucket_cannot_grow_until_below_quota() {
        let mut model = Model::new(quota(None, Some(100)), 2);
        let bytes = |bytes| Usage { objects: 0, bytes };
        assert!(model.change(0, bytes(100)));
        model.set(quota(None, Some(50)));
        assert!(model.change(1, bytes(-30)));
        assert!(!model.change(1, bytes(1)) && !model.change(0, bytes(1)));
        assert!(model.change(1, bytes(-30)));
        assert!(!model.change(1, bytes(11)) && model.change(0, bytes(10)) && !model.change(1, bytes(1)));
    }
}
