//! The gap behind a backup.
//!
//! Whoever restores a backup undoes what was written after it, and clients go on that have read that. So the store never
//! makes a revision that the old one may have made: the first change makes one far behind the backup, and what is between
//! them is answered like what is compacted. So a client that knows such a revision reads anew.

use crate::{Store, StoreError, internal::Settings};

/// Revisions that were never this store's, but perhaps those of the store whose backup it was made of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    left_at: i64,
    goes_on_at: i64,
}

impl Gap {
    fn passes_over(self, revision: i64) -> bool {
        self.left_at < revision && revision < self.goes_on_at.saturating_sub(1)
    }

    /// From where on a watch may begin, if it cannot begin at `from` because nothing here tells what a backup has undone of
    /// what its client knows.
    pub fn resumes_at(self, from: i64) -> Option<i64> {
        self.passes_over(from.saturating_sub(1)).then_some(self.goes_on_at)
    }
}

impl Settings {
    fn gap(&self) -> Gap {
        Gap { left_at: self.left_at, goes_on_at: self.goes_on_at }
    }

    /// Whether a revision is in the gap.
    pub(crate) fn passes_over(&self, revision: i64) -> bool {
        self.gap().passes_over(revision)
    }

    /// Leaves out `count` revisions after the current one, or widens the gap if the store is still at its start.
    pub(crate) fn skip(&mut self, revision: i64, count: i64) {
        if self.goes_on_at > 0 && revision <= self.left_at {
            self.goes_on_at = self.goes_on_at.saturating_add(count);
        } else {
            self.go_on(revision, revision.saturating_add(count));
        }
    }

    /// Makes a gap behind a revision. History goes no further back than to the gap before it.
    pub(crate) fn go_on(&mut self, left_at: i64, goes_on_at: i64) {
        if self.goes_on_at > 0 {
            self.compacted = self.compacted.max(self.goes_on_at - 1);
        }
        (self.left_at, self.goes_on_at) = (left_at, goes_on_at);
    }
}

impl Store {
    /// The gap behind the backup that the store was made of, until history does not reach back to it.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn gap(&self) -> Result<Option<Gap>, StoreError> {
        let settings = self.settings()?;
        Ok((settings.goes_on_at > 0).then(|| settings.gap()))
    }

    /// Whether nothing has changed since the store was made of a backup, so that whoever changes something has to propose
    /// [`Leap`](crate::internal::Leap) first.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn has_to_leap(&self) -> Result<bool, StoreError> {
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
    fn what_is_between_a_backup_and_the_first_change_behind_it_is_nobodys() {
        let mut settings = Settings::default();
        assert!(!settings.passes_over(1) && !settings.passes_over(i64::MAX));
        settings.go_on(10, 100);
        let passed: Vec<_> = (0..200).filter(|revision| settings.passes_over(*revision)).collect();
        assert_eq!(passed, (11..99).collect::<Vec<_>>());
        settings.go_on(150, 1_000);
        assert_eq!((settings.compacted, settings.left_at), (99, 150));
    }
}
