//! Divides a bucket's quota among its usage rows. Pure.
//!
//! A row may become as large as its allowance, and asks nobody. What it can be at most by itself is its *reach*: its allowance, or what
//! it is already, if that is more. While the reaches of all rows together are within the quota, so is what the bucket holds.

use super::Quota;
use crate::usage::{Row, Usage};

/// Who asks gets this part of what nobody has yet, beyond what it needs. So it does not ask again for long, and something is left for
/// others.
const PART: i128 = 16;

/// What is to be done for a row that is to grow.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// It gets this allowance.
    Allow(Usage),
    /// Nobody has enough left over before these of the other rows have lost their allowances.
    Withdraw(Vec<usize>),
}

/// One of the two things that a quota limits.
#[derive(Clone, Copy)]
struct Side {
    limit: i64,
    of: fn(&Usage) -> i64,
}

fn sides(quota: &Quota) -> [Side; 2] {
    let Usage { objects, bytes } = quota.most();
    [Side { limit: objects, of: |usage| usage.objects }, Side { limit: bytes, of: |usage| usage.bytes }]
}

impl Side {
    fn amount(&self, usage: &Usage) -> i128 {
        (self.of)(usage).into()
    }

    fn allowed(&self, row: &Row) -> i64 {
        row.allowed.as_ref().map_or(i64::MAX, self.of)
    }

    fn reach(&self, row: &Row) -> i128 {
        self.amount(&row.used).max(self.allowed(row).into())
    }

    /// What no row can reach by itself.
    fn free(&self, rows: &[Row]) -> i128 {
        let reached: i128 = rows.iter().map(|row| self.reach(row)).sum();
        i128::from(self.limit) - reached
    }

    /// The rows that use least of their allowances, as many as it takes to get so much.
    fn idle(&self, rows: &[Row], missing: i128) -> Vec<usize> {
        let spare = |row: &Row| self.reach(row) - self.amount(&row.used);
        let mut idle: Vec<(i128, usize)> = rows
            .iter()
            .enumerate()
            .map(|(at, row)| (spare(row), at))
            .filter(|(spare, _)| *spare > 0)
            .collect();
        idle.sort_unstable_by(|one, two| two.cmp(one));
        let mut found = 0;
        let is_needed = |(spare, _): &(i128, usize)| {
            let is_needed = found < missing;
            found += spare;
            is_needed
        };
        idle.into_iter().take_while(is_needed).map(|(_, at)| at).collect()
    }

    /// How large a row may become that is to be `wanted`.
    fn allowance(&self, others: &[Row], wanted: &Usage) -> i64 {
        let left = self.free(others) - self.amount(wanted);
        if left < 0 {
            return i64::MIN;
        }
        i64::try_from(self.amount(wanted) + left / PART).unwrap_or(i64::MAX)
    }
}

/// What is to be done so that a row can change, and be `wanted` afterwards. There is room for the change.
pub(super) fn next_step(quota: &Quota, others: &[Row], wanted: &Usage, change: &Usage) -> Step {
    let sides = sides(quota);
    for side in sides.iter().filter(|side| side.amount(change) > 0) {
        let missing = side.amount(wanted) - side.free(others);
        if missing > 0 {
            return Step::Withdraw(side.idle(others, missing));
        }
    }
    let [objects, bytes] = sides.map(|side| side.allowance(others, wanted));
    Step::Allow(Usage { objects, bytes })
}

/// Rows whose allowances are not good for this quota, because they are from a larger one, or from a time without any.
pub(super) fn outgrown(quota: &Quota, rows: &[Row]) -> Vec<usize> {
    let exceeded: Vec<Side> = sides(quota).into_iter().filter(|side| side.free(rows) < 0).collect();
    let is_outgrown = |row: &Row| exceeded.iter().any(|side| side.allowed(row) > i64::MIN);
    rows.iter().enumerate().filter(|(_, row)| is_outgrown(row)).map(|(at, _)| at).collect()
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;
    use crate::usage::Changed;

    /// Rows that share a quota, without a store and without anybody else at the same time.
    struct Shared {
        quota: Quota,
        rows: Vec<Row>,
        /// How often a row has asked.
        looks: usize,
    }

    impl Shared {
        fn new(quota: Quota, rows: usize) -> Self {
            Self { quota, rows: vec![Row::NEW; rows], looks: 0 }
        }

        fn used(&self) -> Usage {
            let mut used = Usage::default();
            self.rows.iter().for_each(|row| used += row.used);
            used
        }

        fn withdraw(&mut self, rows: Vec<usize>) {
            for at in rows {
                self.rows[at].allowed = Some(Usage::LEAST);
            }
        }

        fn set(&mut self, quota: Quota) {
            self.quota = quota;
            self.withdraw(outgrown(&quota, &self.rows));
            assert!(outgrown(&quota, &self.rows).is_empty());
        }

        /// Changes a row, if there is room for it.
        fn change(&mut self, at: usize, change: Usage) -> bool {
            let mut row = self.rows[at];
            row.used += change;
            if (Changed { version: metadata_store::Version::ABSENT, change, row }).is_beyond() {
                if !change.fits(&self.quota.left(&self.used())) {
                    return false;
                }
                self.looks += 1;
                loop {
                    let others: Vec<usize> = (0..self.rows.len()).filter(|other| *other != at).collect();
                    let rows: Vec<Row> = others.iter().map(|other| self.rows[*other]).collect();
                    match next_step(&self.quota, &rows, &row.used, &change) {
                        Step::Allow(allowed) => {
                            row.allowed = Some(allowed);
                            break;
                        }
                        Step::Withdraw(idle) => {
                            assert!(!idle.is_empty(), "{:?} has room for {change:?} at {at}", self.rows);
                            self.withdraw(idle.into_iter().map(|idle| others[idle]).collect());
                        }
                    }
                }
            }
            self.rows[at] = row;
            true
        }
    }

    fn quota(objects: Option<u64>, bytes: Option<u64>) -> Quota {
        Quota { bytes, objects }
    }

    #[test]
    fn no_order_of_changes_exceeds_a_quota_or_leaves_room_unused() {
        for seed in 0..300 {
            let mut dice = StdRng::seed_from_u64(seed);
            let mut shared = Shared::new(quota(Some(200), Some(10_000)), dice.random_range(1..20));
            for _ in 0..500 {
                if dice.random_range(0..100) == 0 {
                    let bytes = dice.random_bool(0.8).then(|| dice.random_range(0..20_000));
                    shared.set(quota(Some(dice.random_range(0..400)), bytes));
                }
                let sign = if dice.random_bool(0.7) { 1 } else { -1 };
                let change = Usage {
                    objects: sign * dice.random_range(0..3),
                    bytes: sign * dice.random_range(0..300),
                };
                let (before, at) = (shared.used(), dice.random_range(0..shared.rows.len()));
                let has_room = change.fits(&shared.quota.left(&before));
                assert_eq!(shared.change(at, change), has_room, "seed {seed}: {change:?} at {before:?}");
            }
        }
    }

    #[test]
    fn rows_ask_seldom_until_little_is_left() {
        let mut shared = Shared::new(quota(None, Some(200_000)), 60);
        let change = Usage { objects: 1, bytes: 1 };
        let written = (0_usize..).take_while(|number| shared.change(number % 60, change)).count();
        assert_eq!(written, 200_000);
        assert!(shared.looks < 5_000, "asked {} times", shared.looks);
    }

    #[test]
    fn nothing_grows_in_a_bucket_beyond_its_quota_until_enough_was_deleted() {
        let mut shared = Shared::new(quota(None, Some(100)), 2);
        let bytes = |bytes| Usage { objects: 0, bytes };
        assert!(shared.change(0, bytes(100)));
        shared.set(quota(None, Some(50)));
        assert!(shared.change(1, bytes(-30)));
        assert!(!shared.change(1, bytes(1)) && !shared.change(0, bytes(1)));
        assert!(shared.change(1, bytes(-30)));
        assert!(!shared.change(1, bytes(11)) && shared.change(0, bytes(10)) && !shared.change(1, bytes(1)));
    }
}
