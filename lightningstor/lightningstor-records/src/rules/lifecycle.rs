//! A bucket's lifecycle rules and their evaluation for one version. Pure.

use serde::{Deserialize, Serialize};

use super::{DAY_MS, tags::Tags};

/// The maximum number of rules per bucket, as in AWS.
pub const RULES_MAX: usize = 1_000;

/// A lifecycle rule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rule {
    pub id: String,
    pub is_enabled: bool,
    pub filter: Filter,
    /// The rule was written with a top-level `Prefix` instead of a `Filter`, and is returned that way.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_legacy_prefix: bool,
    /// When current versions expire.
    pub expires: Option<Expiry>,
    /// A delete marker is deleted once it is the only version left.
    pub ends_markers: bool,
    /// When noncurrent versions are permanently deleted.
    pub noncurrent: Option<Noncurrent>,
    /// The age in days at which incomplete multipart uploads are aborted.
    pub upload_days: Option<u32>,
}

/// Selects the objects that a rule applies to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Filter {
    pub prefix: String,
    pub tags: Tags,
    pub bytes_above: Option<u64>,
    pub bytes_below: Option<u64>,
}

/// When an object is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Expiry {
    Days(u32),
    UnixMs(u64),
}

/// When a noncurrent version is deleted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Noncurrent {
    pub days: u32,
    /// The number of newest noncurrent versions to keep regardless of age.
    pub kept: u32,
}

/// The properties of an object version that rules evaluate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VersionInfo {
    pub key: String,
    pub bytes: u64,
    pub modified_unix_ms: u64,
    pub is_marker: bool,
    pub is_only_version: bool,
    /// For a noncurrent version: the number of newer noncurrent versions, and when it became noncurrent.
    pub noncurrent: Option<(u32, u64)>,
}

/// The action that a rule takes on a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The object is deleted, as a client would delete it.
    Expire,
    /// The version is permanently deleted.
    Remove,
}

/// The time at which rules are evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EvaluationTime {
    pub unix_ms: u64,
    /// The length of a lifecycle day.
    pub day_ms: u64,
}

/// Adds `days` to a time and rounds up to the next midnight, as AWS does.
fn end_of_days(since_unix_ms: u64, days: u32, day_ms: u64) -> u64 {
    (since_unix_ms + u64::from(days) * day_ms).next_multiple_of(day_ms)
}

impl EvaluationTime {
    /// Whether `days` lifecycle days have passed since `since_unix_ms`.
    fn is_past(self, since_unix_ms: u64, days: u32) -> bool {
        end_of_days(since_unix_ms, days, self.day_ms) <= self.unix_ms
    }
}

/// Returns the ID of the rule that expires a current version first, and the time.
pub fn earliest_expiration<'a>(rules: &'a [Rule], item: &VersionInfo, tags: &Tags) -> Option<(&'a str, u64)> {
    let expiration = |rule: &'a Rule| {
        let applies =
            rule.is_enabled && rule.filter.matches_ignoring_tags(item) && rule.filter.has_tags(tags);
        let due_unix_ms = match rule.expires.filter(|_| applies)? {
            Expiry::Days(days) => end_of_days(item.modified_unix_ms, days, DAY_MS),
            Expiry::UnixMs(due_unix_ms) => due_unix_ms,
        };
        Some((rule.id.as_str(), due_unix_ms))
    };
    rules.iter().filter_map(expiration).min_by_key(|(_, due_unix_ms)| *due_unix_ms)
}

/// Returns the ID of the rule that aborts a multipart upload first, and the time.
pub fn earliest_abort<'a>(rules: &'a [Rule], key: &str, created_unix_ms: u64) -> Option<(&'a str, u64)> {
    let eventually = EvaluationTime { unix_ms: u64::MAX, day_ms: DAY_MS };
    let rules = rules.iter().filter(|rule| rule.aborts_upload(key, created_unix_ms, eventually));
    rules
        .filter_map(|rule| Some((rule.id.as_str(), end_of_days(created_unix_ms, rule.upload_days?, DAY_MS))))
        .min_by_key(|(_, due_unix_ms)| *due_unix_ms)
}

impl Rule {
    /// Returns the action that is due for a version. The caller checks the filter's tags
    /// ([`Filter::has_tags`]).
    pub fn evaluate(&self, item: &VersionInfo, now: EvaluationTime) -> Option<Verdict> {
        if !self.is_enabled || !self.filter.matches_ignoring_tags(item) {
            return None;
        }
        if let Some((newer, since)) = item.noncurrent {
            let Noncurrent { days, kept: retained_versions } = self.noncurrent?;
            return (newer >= retained_versions && now.is_past(since, days)).then_some(Verdict::Remove);
        }
        let is_due = self.expires.is_some_and(|expires| match expires {
            Expiry::Days(days) => now.is_past(item.modified_unix_ms, days),
            Expiry::UnixMs(due_unix_ms) => due_unix_ms <= now.unix_ms,
        });
        match item.is_marker {
            true => (item.is_only_version && (self.ends_markers || is_due)).then_some(Verdict::Remove),
            false => is_due.then_some(Verdict::Expire),
        }
    }

    /// Whether the rule aborts an upload that was created at `created_unix_ms`.
    pub fn aborts_upload(&self, key: &str, created_unix_ms: u64, now: EvaluationTime) -> bool {
        let is_due = self.upload_days.is_some_and(|days| now.is_past(created_unix_ms, days));
        self.is_enabled && is_due && !self.has_invalid_upload_filter() && key.starts_with(&self.filter.prefix)
    }

    /// Whether the rule combines aborting uploads with a size or tag filter. Uploads have neither, so such a
    /// rule aborts none rather than all. New rules like this are rejected, but stored ones may exist.
    pub fn has_invalid_upload_filter(&self) -> bool {
        let Filter { tags, bytes_above, bytes_below, .. } = &self.filter;
        self.upload_days.is_some() && !(tags.is_empty() && bytes_above.is_none() && bytes_below.is_none())
    }
}

impl Filter {
    fn matches_ignoring_tags(&self, item: &VersionInfo) -> bool {
        item.key.starts_with(&self.prefix)
            && self.bytes_above.is_none_or(|min| item.bytes > min)
            && self.bytes_below.is_none_or(|max| item.bytes < max)
            // Delete markers have no tags.
            && (!item.is_marker || self.tags.is_empty())
    }

    /// Whether an object has all of the filter's tags.
    pub fn has_tags(&self, tags: &Tags) -> bool {
        self.tags.iter().all(|tag| tags.contains(tag))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = DAY_MS;

    fn at(unix_ms: u64) -> EvaluationTime {
        EvaluationTime { unix_ms, day_ms: DAY }
    }

    fn item(key: &str, days_old: u64) -> VersionInfo {
        VersionInfo {
            key: key.to_owned(),
            bytes: 100,
            modified_unix_ms: (100 - days_old) * DAY,
            ..VersionInfo::default()
        }
    }

    fn evaluate(rule: &Rule, item: &VersionInfo) -> Option<Verdict> {
        rule.evaluate(item, at(100 * DAY))
    }

    #[test]
    fn objects_expire_exactly_when_due() {
        let filter = Filter { prefix: "logs/".to_owned(), bytes_above: Some(50), ..Filter::default() };
        let rule = Rule { is_enabled: true, filter, expires: Some(Expiry::Days(30)), ..Rule::default() };
        assert_eq!(evaluate(&rule, &item("logs/a", 30)), Some(Verdict::Expire));
        assert_eq!(evaluate(&rule, &item("logs/a", 29)), None);
        assert_eq!(evaluate(&rule, &item("other/a", 30)), None);
        assert_eq!(evaluate(&rule, &VersionInfo { bytes: 50, ..item("logs/a", 30) }), None);
        // Noon is rounded up to the next midnight.
        let noon = VersionInfo { modified_unix_ms: 69 * DAY + DAY / 2, ..item("logs/a", 0) };
        assert_eq!(
            (evaluate(&rule, &noon), rule.evaluate(&noon, at(100 * DAY - 1))),
            (Some(Verdict::Expire), None)
        );
        assert_eq!(evaluate(&Rule { is_enabled: false, ..rule }, &item("logs/a", 30)), None);
    }

    #[test]
    fn earliest_expiration_is_reported() {
        let rule = |id: &str, expires, tags: &[(&str, &str)]| {
            let tags = tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            let filter = Filter { tags, ..Filter::default() };
            Rule { id: id.to_owned(), is_enabled: true, filter, expires: Some(expires), ..Rule::default() }
        };
        let rules = [
            rule("month", Expiry::Days(30), &[]),
            rule("week", Expiry::Days(7), &[("team", "a")]),
            rule("end", Expiry::UnixMs(500 * DAY), &[]),
        ];
        let item = VersionInfo { modified_unix_ms: 100 * DAY + 1, ..item("a", 0) };
        let tags = vec![("team".to_owned(), "a".to_owned())];
        assert_eq!(earliest_expiration(&rules, &item, &tags), Some(("week", 108 * DAY)));
        assert_eq!(earliest_expiration(&rules, &item, &Tags::new()), Some(("month", 131 * DAY)));
        assert_eq!(earliest_expiration(&rules[1..2], &item, &Tags::new()), None);
    }

    #[test]
    fn noncurrent_versions_expire_except_newest() {
        let noncurrent = Some(Noncurrent { days: 10, kept: 2 });
        let rule = Rule { is_enabled: true, noncurrent, ..Rule::default() };
        let noncurrent_version =
            |newer, days: u64| VersionInfo { noncurrent: Some((newer, (100 - days) * DAY)), ..item("a", 90) };
        assert_eq!(evaluate(&rule, &noncurrent_version(2, 10)), Some(Verdict::Remove));
        assert_eq!(evaluate(&rule, &noncurrent_version(1, 10)), None);
        assert_eq!(evaluate(&rule, &noncurrent_version(2, 9)), None);
        assert_eq!(evaluate(&rule, &item("a", 90)), None);
    }

    #[test]
    fn sole_delete_marker_is_removed() {
        let rule = Rule { is_enabled: true, ends_markers: true, ..Rule::default() };
        let marker = VersionInfo { is_marker: true, is_only_version: true, ..item("a", 0) };
        assert_eq!(evaluate(&rule, &marker), Some(Verdict::Remove));
        assert_eq!(evaluate(&rule, &VersionInfo { is_only_version: false, ..marker }), None);
    }

    #[test]
    fn uploads_are_aborted_when_due() {
        let rule = Rule { is_enabled: true, upload_days: Some(7), ..Rule::default() };
        assert!(rule.aborts_upload("a", 93 * DAY, at(100 * DAY)));
        assert!(!rule.aborts_upload("a", 94 * DAY, at(100 * DAY)));
    }

    #[test]
    fn size_or_tag_filter_aborts_no_upload() {
        let tags = vec![("team".to_owned(), "a".to_owned())];
        for (filter, is_aborted) in [
            (Filter { prefix: "logs/".to_owned(), ..Filter::default() }, true),
            (Filter { bytes_above: Some(1 << 20), ..Filter::default() }, false),
            (Filter { bytes_below: Some(1 << 20), ..Filter::default() }, false),
            (Filter { tags, ..Filter::default() }, false),
        ] {
            let rule = Rule { is_enabled: true, upload_days: Some(7), filter, ..Rule::default() };
            assert_eq!(rule.aborts_upload("logs/a", 0, at(100 * DAY)), is_aborted, "{rule:?}");
            assert_eq!(rule.has_invalid_upload_filter(), !is_aborted, "{rule:?}");
        }
    }
}
