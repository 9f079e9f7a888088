//! Deprecated aliases for names from earlier releases.

use crate::{Follow, StoreError, Token, Version, migrate::MigrateError};

/// The former name of [`crate::LazyStore`].
#[deprecated(note = "use `LazyStore`")]
pub use crate::LazyStore as LateStore;

/// The former name of [`crate::Location`].
#[deprecated(note = "use `Location`")]
pub use crate::Location as Place;

impl StoreError {
    /// The former name of [`Self::is_transient`].
    #[deprecated(note = "use `is_transient`")]
    pub fn is_passing(&self) -> bool {
        self.is_transient()
    }
}

impl Follow {
    /// The former name of [`Self::relist`].
    #[deprecated(note = "use `relist`")]
    pub fn list_anew(&mut self) {
        self.relist()
    }
}

impl MigrateError {
    /// The former name of [`Self::is_transient`].
    #[deprecated(note = "use `is_transient`")]
    pub fn is_passing(&self) -> bool {
        self.is_transient()
    }
}

impl Token {
    /// The former name of [`Self::after_key`].
    #[deprecated(note = "use `after_key`")]
    pub fn behind(revision: Version, key: &str) -> Token {
        Self::after_key(revision, key)
    }
}

/// The current and former names of the conformance checks that were renamed.
const RENAMED_CHECKS: &[(&str, &str)] = &[
    ("versions_never_repeat", "versions_never_repeat_not_even_after_delete_and_create"),
    ("reads_see_acknowledged_writes", "every_read_sees_what_was_acknowledged_before"),
    ("conflict_reports_actual_records", "conflict_reports_what_was_found"),
    ("deleting_absent_key_emits_no_event", "delete_of_what_is_absent_is_no_event"),
    ("non_empty_prefix_reports_first_record", "nothing_is_under_a_prefix_or_the_first_record_is_told"),
    ("idempotent_commit_applies_once", "commit_under_one_id_takes_effect_once"),
    ("exactly_one_racing_writer_wins", "of_two_racing_writers_exactly_one_wins"),
    ("scan_pages_share_one_revision", "pages_of_a_scan_are_of_one_revision"),
    ("compacted_token_is_too_old", "token_behind_history_is_told_so"),
    ("scan_applies_range_and_delimiter", "part_of_a_prefix_is_scanned_and_folded"),
    ("scan_truncates_values", "beginnings_of_values_are_scanned"),
    ("prefix_excludes_adjacent_keys", "prefix_matches_its_own_keys_and_no_neighbours"),
    ("watch_delivers_revisions_once_in_order", "watch_sees_each_revision_whole_once_and_in_order"),
    ("watch_resumes_without_gaps_or_repeats", "watch_goes_on_where_the_last_one_ended"),
    ("watch_from_now_sees_only_new_writes", "watch_from_now_sees_what_comes_next"),
    ("watch_from_compacted_revision_fails", "watch_behind_history_is_told_so"),
    ("watch_from_future_revision_fails", "watch_from_another_history_is_told_so"),
    ("largest_value_round_trips", "value_at_the_limit_is_kept_whole"),
    ("binary_values_round_trip", "bytes_behind_a_format_byte_are_kept"),
    ("oversized_commit_is_rejected", "what_is_beyond_a_limit_is_refused"),
    ("invalid_json_is_rejected", "value_that_is_no_json_is_refused"),
    ("failed_commit_is_not_applied", "commit_that_failed_did_not_happen"),
];

/// Applies `filter` to a conformance check, which it may include or exclude by either of its names.
pub(crate) fn is_check_selected(name: &str, filter: impl Fn(&str) -> bool) -> bool {
    let Some((_, former_name)) = RENAMED_CHECKS.iter().find(|(current, _)| *current == name) else {
        return filter(name);
    };
    // A filter that accepts an unknown name lists the checks to skip.
    let is_deny_list = filter("");
    if is_deny_list { filter(name) && filter(former_name) } else { filter(name) || filter(former_name) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::promises;

    #[test]
    fn checks_are_included_and_excluded_by_either_name() {
        for &(current, former) in RENAMED_CHECKS {
            for listed in [current, former] {
                let included = promises().filter(|check| is_check_selected(check, |name| name == listed));
                assert_eq!(included.collect::<Vec<_>>(), [current]);
                let excluded = promises().filter(|check| !is_check_selected(check, |name| name != listed));
                assert_eq!(excluded.collect::<Vec<_>>(), [current]);
            }
        }
    }
}
