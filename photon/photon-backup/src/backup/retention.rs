//! Chooses the backups that a schedule keeps.
//!
//! The current time plays no part. Backups count in the order of writing, and only periods that have a backup
//! count, so neither an outage nor a jump of the clock expires the history.

use std::collections::BTreeSet;

use photon_cluster::cloud::BackupRetention;
use time::OffsetDateTime;

use super::{ownership::Ownership, repository::Snapshot};

const DAY_MS: u64 = 86_400_000;

/// A backup, as far as retention is concerned.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    pub(super) created_unix_ms: u64,
    pub(super) is_complete: bool,
}

/// Returns the backups of a repository that a schedule deletes. Those of other owners do not count.
pub(super) fn expired_snapshots(
    mut snapshots: Vec<Snapshot>,
    ownership: &Ownership,
    schedule: &str,
    policy: BackupRetention,
) -> Vec<Snapshot> {
    snapshots.retain(|Snapshot { label, .. }| {
        ownership.includes(label) && label.schedule.as_deref() == Some(schedule)
    });
    let to_candidate = |Snapshot { label, .. }: &Snapshot| Candidate {
        created_unix_ms: label.created_unix_ms,
        is_complete: label.complete,
    };
    let candidates: Vec<_> = snapshots.iter().map(to_candidate).collect();
    expired(&candidates, policy).into_iter().map(|index| snapshots[index].clone()).collect()
}

/// Returns the indices of the backups to delete. `backups` are in the order of writing.
pub(super) fn expired(backups: &[Candidate], policy: BackupRetention) -> Vec<usize> {
    let all: Vec<_> = (0..backups.len()).rev().collect();
    let complete = all.iter().copied().filter(|index| backups[*index].is_complete).collect();
    let mut retained = BTreeSet::new();
    // Complete backups also count on their own, so that incomplete ones never displace them.
    for mut remaining in [all, complete] {
        retained.extend(remaining.iter().copied().take(policy.last.max(1) as usize));
        // Where time runs backwards, either side may have had the wrong clock. Each gets the full counts.
        while !remaining.is_empty() {
            let timeline = take_timeline(backups, &mut remaining);
            for (tier, count) in [policy.daily, policy.weekly, policy.monthly].into_iter().enumerate() {
                let mut last_per_period = timeline.clone();
                last_per_period.dedup_by_key(|index| periods(backups[*index].created_unix_ms)[tier]);
                // The newest period is extra: it is unfinished, and may be the result of a jump.
                let period_count = count as usize + usize::from(count > 0);
                retained.extend(last_per_period.into_iter().take(period_count));
            }
        }
    }
    (0..backups.len()).filter(|index| !retained.contains(index)).collect()
}

/// Removes and returns the backups that are not dated after one that was written later.
fn take_timeline(backups: &[Candidate], newest_first: &mut Vec<usize>) -> Vec<usize> {
    let mut earliest_ms = u64::MAX;
    let is_in_order = |index: &mut usize| {
        earliest_ms = earliest_ms.min(backups[*index].created_unix_ms);
        backups[*index].created_unix_ms == earliest_ms
    };
    newest_first.extract_if(.., is_in_order).collect()
}

/// Identifies the day, the week from Monday and the month of a time in UTC.
fn periods(unix_ms: u64) -> [u64; 3] {
    let day = unix_ms / DAY_MS;
    let time = OffsetDateTime::from_unix_timestamp((unix_ms / 1_000).cast_signed());
    let day_of_month = time.map_or(1, |time| u64::from(time.day()));
    // The epoch was a Thursday.
    [day, (day + 3) / 7, day + 1 - day_of_month]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Thursday, 1 January 2026.
    const FIRST_DAY: u64 = 20_454;
    const POLICY: BackupRetention = BackupRetention { last: 2, daily: 3, weekly: 2, monthly: 2 };

    fn back_up(backups: &mut Vec<Candidate>, day: u64, is_complete: bool) {
        backups.push(Candidate { created_unix_ms: day * DAY_MS, is_complete });
        for index in expired(backups, POLICY).into_iter().rev() {
            backups.remove(index);
        }
    }

    fn history(days: u64) -> Vec<Candidate> {
        let mut backups = Vec::new();
        for day in FIRST_DAY..FIRST_DAY + days {
            back_up(&mut backups, day, true);
        }
        backups
    }

    fn days(backups: &[Candidate]) -> Vec<u64> {
        backups.iter().map(|backup| backup.created_unix_ms / DAY_MS).collect()
    }

    #[test]
    fn tiers_keep_the_last_backup_of_each_period() {
        // 28 February, 31 March, the Sundays 19 and 26 April, and 27 to 30 April.
        assert_eq!(days(&history(120)), [58, 89, 108, 115, 116, 117, 118, 119].map(|day| FIRST_DAY + day));
    }

    #[test]
    fn backups_of_another_writer_count_only_if_adopted() {
        let mut snapshots = Vec::new();
        for name in ["old-1", "old-2", "copy-1", "copy-2", "copy-3", "old-3"] {
            let mut snapshot = Snapshot::default();
            name.clone_into(&mut snapshot.label.name);
            snapshot.label.schedule = Some("nightly".to_owned());
            snapshot.label.writer = name.starts_with("copy").then(|| "copy".to_owned());
            snapshots.push(snapshot);
        }
        let expired_names = |ownership: &Ownership| {
            let expired = expired_snapshots(snapshots.clone(), ownership, "nightly", POLICY);
            Vec::from_iter(expired.into_iter().map(|snapshot| snapshot.label.name))
        };
        let mut copy = Ownership { writer: Some("copy".to_owned()), ..Ownership::default() };

        assert_eq!(expired_names(&Ownership::default()), ["old-1"]);
        assert_eq!(expired_names(&copy), ["copy-1"]);
        copy.adopted.insert("old-1".to_owned());
        assert_eq!(expired_names(&copy), ["old-1", "copy-1"]);
    }

    #[test]
    fn incomplete_backups_displace_no_complete_one() {
        let mut backups = history(120);
        for day in 120..500 {
            back_up(&mut backups, FIRST_DAY + day, false);
        }
        assert!(days(&backups).starts_with(&days(&history(120))));
        assert!(backups.len() <= 16);
    }

    #[test]
    fn clock_jump_leaves_the_requested_number_of_good_periods() {
        for length in 100..131 {
            for jump_days in [-20_000, -365, 365, 36_500] {
                let today = FIRST_DAY + length;
                let wrong_day = today.checked_add_signed(jump_days).unwrap();
                let mut backups = history(length);
                for day in [wrong_day; 20].into_iter().chain(today..today + 100) {
                    back_up(&mut backups, day, true);

                    assert_eq!(days(&backups).last(), Some(&day));
                    for (tier, count) in [3, 2, 2].into_iter().enumerate() {
                        let good = days(&backups).into_iter().filter(|day| *day != wrong_day);
                        let covered: BTreeSet<_> = good.map(|day| periods(day * DAY_MS)[tier]).collect();
                        assert!(covered.len() >= count, "{length} {jump_days} {day}");
                    }
                }
                backups.retain(|backup| backup.created_unix_ms != wrong_day * DAY_MS);
                assert_eq!(days(&backups), days(&history(length + 100)));
            }
        }
    }
}
