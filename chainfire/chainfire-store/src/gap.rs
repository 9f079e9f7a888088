//! The revision gap after a restore.
//!
//! Restoring a backup rolls back later writes that clients may have read. The store therefore never reuses a
//! revision that the old store may have issued. Its first change gets a much higher revision, and the skipped
//! revisions are reported as compacted, which makes those clients read again.

use crate::{Store, StoreError, internal::Settings};

/// Revisions that a restored store skipped because the original store may have used them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    restored_revision: i64,
    next_revision: i64,
}

impl Gap {
    fn contains(self, revision: i64) -> bool {
        self.restored_revision < revision && revision < self.next_revision.saturating_sub(1)
    }

    /// If a watch starting at `from` implies that its client saw rolled-back revisions, returns the earliest
    /// revision at which it may restart.
    pub fn resumes_at(self, from: i64) -> Option<i64> {
        self.contains(from.saturating_sub(1)).then_some(self.next_revision)
    }
}

impl Settings {
    fn gap(&self) -> Gap {
        Gap { restored_revision: self.left_at, next_revision: self.goes_on_at }
    }

    pub(crate) fn is_in_gap(&self, revision: i64) -> bool {
        self.gap().contains(revision)
    }

    /// Leaves out `count` revisions after the current one, or widens the gap if the store is still at its
    /// start.
    pub(crate) fn skip(&mut self, revision: i64, count: i64) {
        if self.goes_on_at > 0 && revision <= self.left_at {
            self.goes_on_at = self.goes_on_at.saturating_add(count);
        } else {
            self.set_gap(revision, revision.saturating_add(count));
        }
    }

    /// Records a new gap. Only one gap is tracked, so history up to the end of any earlier gap is compacted.
    pub(crate) fn set_gap(&mut self, restored_revision: i64, next_revision: i64) {
        if self.goes_on_at > 0 {
            self.compacted = self.compacted.max(self.goes_on_at - 1);
        }
        self.left_at = restored_revision;
        self.goes_on_at = next_revision;
    }
}

impl Store {
    /// The revision gap left by a restore, or `None` if there is no gap in the retained history.
    pub fn gap(&self) -> Result<Option<Gap>, StoreError> {
        let settings = self.settings()?;
        Ok((settings.goes_on_at > 0).then(|| settings.gap()))
    }

    /// Whether the store is unchanged since it was restored, so that [`Leap`](crate::internal::Leap) must be
    /// proposed before the first write.
    pub fn needs_revision_bump(&self) -> Result<bool, StoreError> {
        let settings = self.settings()?;
        Ok(settings.goes_on_at > 0 && self.revision() <= settings.left_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_skip_widens_the_gap() {
        let mut settings = Settings::default();
        settings.skip(10, 100);
        settings.skip(10, 100);
        assert_eq!((settings.compacted, settings.left_at, settings.goes_on_at), (0, 10, 210));
    }

    #[test]
    fn gap_covers_revisions_between_backup_and_first_change() {
        let mut settings = Settings::default();
        assert!(!settings.is_in_gap(1) && !settings.is_in_gap(i64::MAX));
        settings.set_gap(10, 100);
        let skipped: Vec<_> = (0..200).filter(|revision| settings.is_in_gap(*revision)).collect();
        assert_eq!(skipped, (11..99).collect::<Vec<_>>());
        settings.set_gap(150, 1_000);
        assert_eq!((settings.compacted, settings.left_at), (99, 150));
    }
}
