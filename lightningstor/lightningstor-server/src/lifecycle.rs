//! Lifecycle rules of a bucket, and what they do to one version. Pure; `runner` carries it out.

mod runner;

use serde::{Deserialize, Serialize};

pub(crate) use self::runner::Runner;
use crate::{clock::DAY_MS, tags::Tags};

/// Rules of a bucket, as with AWS.
pub(crate) const RULES_MAX: usize = 1_000;

/// A rule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Rule {
    pub(crate) id: String,
    pub(crate) is_enabled: bool,
    pub(crate) filter: Filter,
    /// The rule was written with a top-level `Prefix` instead of a `Filter`, and is returned that way.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_legacy_prefix: bool,
    /// Objects that are there now are deleted.
    pub(crate) expires: Option<Expiry>,
    /// A delete marker is deleted once it is the only version left.
    pub(crate) ends_markers: bool,
    /// Noncurrent versions are deleted for good.
    pub(crate) noncurrent: Option<Noncurrent>,
    /// Uploads in parts that were not completed are aborted.
    pub(crate) upload_days: Option<u32>,
}

/// Which objects a rule is for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Filter {
    pub(crate) prefix: String,
    pub(crate) tags: Tags,
    pub(crate) bytes_above: Option<u64>,
    pub(crate) bytes_below: Option<u64>,
}

/// When an object is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Expiry {
    Days(u32),
    UnixMs(u64),
}

/// When a noncurrent version is deleted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Noncurrent {
    pub(crate) days: u32,
    /// So many of the newest noncurrent versions stay in any case.
    pub(crate) kept: u32,
}

/// A version of an object, as rules see it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Item {
    pub(crate) key: String,
    pub(crate) bytes: u64,
    pub(crate) modified_unix_ms: u64,
    pub(crate) is_marker: bool,
    /// There is no other version of the object.
    pub(crate) is_alone: bool,
    /// How many versions are newer but for the newest one, and since when this is not the newest.
    pub(crate) behind: Option<(u32, u64)>,
}

/// What a rule does to a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The object is deleted, as a client would delete it.
    Expire,
    /// The version is deleted for good.
    Remove,
}

/// The time at which rules are evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Moment {
    pub(crate) unix_ms: u64,
    /// How long a day is.
    pub(crate) day_ms: u64,
}

/// When so many days are over. They end as AWS counts them: at the next midnight.
fn end_of_days(since_unix_ms: u64, days: u32, day_ms: u64) -> u64 {
    (since_unix_ms + u64::from(days) * day_ms).next_multiple_of(day_ms)
}

impl Moment {
    /// Whether so many days are over since then.
    fn is_past(self, since_unix_ms: u64, days: u32) -> bool {
        end_of_days(since_unix_ms, days, self.day_ms) <= self.unix_ms
    }
}

/// Which of the rules ends an object that is there now, and when.
pub(crate) fn end_of<'a>(rules: &'a [Rule], item: &Item, tags: &Tags) -> Option<(&'a str, u64)> {
    let end = |rule: &'a Rule| {
        let is_for = rule.is_enabled && rule.filter.may_be_for(item) && rule.filter.has_tags(tags);
        let at = match rule.expires.filter(|_| is_for)? {
            Expiry::Days(days) => end_of_days(item.modified_unix_ms, days, DAY_MS),
            Expiry::UnixMs(at) => at,
        };
        Some((rule.id.as_str(), at))
    };
    rules.iter().filter_map(end).min_by_key(|(_, at)| *at)
}

/// Which of the rules aborts a multipart upload, and when.
pub(crate) fn abort_of<'a>(rules: &'a [Rule], key: &str, begun_unix_ms: u64) -> Option<(&'a str, u64)> {
    let eventually = Moment { unix_ms: u64::MAX, day_ms: DAY_MS };
    let rules = rules.iter().filter(|rule| rule.ends_upload(key, begun_unix_ms, eventually));
    rules
        .filter_map(|rule| Some((rule.id.as_str(), end_of_days(begun_unix_ms, rule.upload_days?, DAY_MS))))
        .min_by_key(|(_, at)| *at)
}

impl Rule {
    /// What the rule does to a version. The caller checks the filter's tags ([`Filter::has_tags`]).
    pub(crate) fn judge(&self, item: &Item, now: Moment) -> Option<Verdict> {
        if !self.is_enabled || !self.filter.may_be_for(item) {
            return None;
        }
        if let Some((newer, since)) = item.behind {
            let Noncurrent { days, kept } = self.noncurrent?;
            return (newer >= kept && now.is_past(since, days)).then_some(Verdict::Remove);
        }
        let is_due = self.expires.is_some_and(|expires| match expires {
            Expiry::Days(days) => now.is_past(item.modified_unix_ms, days),
            Expiry::UnixMs(at) => at <= now.unix_ms,
        });
        match item.is_marker {
            true => (item.is_alone && (self.ends_markers || is_due)).then_some(Verdict::Remove),
            false => is_due.then_some(Verdict::Expire),
        }
    }

    /// Whether an upload that was begun then is aborted.
    pub(crate) fn ends_upload(&self, key: &str, begun_unix_ms: u64, now: Moment) -> bool {
        let is_due = self.upload_days.is_some_and(|days| now.is_past(begun_unix_ms, days));
        self.is_enabled && is_due && !self.spares_uploads() && key.starts_with(&self.filter.prefix)
    }

    /// Whether it was to abort uploads of some sizes or with some tags. They have neither, so that it would abort all; it aborts none.
    /// No such rule is taken any more, but there may be older ones.
    pub(crate) fn spares_uploads(&self) -> bool {
        let Filter { tags, bytes_above, bytes_below, .. } = &self.filter;
        self.upload_days.is_some() && !(tags.is_empty() && bytes_above.is_none() && bytes_below.is_none())
    }
}

impl Filter {
    fn may_be_for(&self, item: &Item) -> bool {
        item.key.starts_with(&self.prefix)
            && self.bytes_above.is_none_or(|least| item.bytes > least)
            && self.bytes_below.is_none_or(|most| item.bytes < most)
            // What says that an object was deleted has no tags.
            && (!item.is_marker || self.tags.is_empty())
    }

    /// Whether an object has all tags that the rule wants.
    pub(crate) fn has_tags(&self, tags: &Tags) -> bool {
        self.tags.iter().all(|wanted| tags.contains(wanted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = DAY_MS;

    fn at(unix_ms: u64) -> Moment {
        Moment { unix_ms, day_ms: DAY }
    }

    fn item(key: &str, days_old: u64) -> Item {
        Item { key: key.to_owned(), bytes: 100, modified_unix_ms: (100 - days_old) * DAY, ..Item::default() }
    }

    fn judged(rule: &Rule, item: &Item) -> Option<Verdict> {
        rule.judge(item, at(100 * DAY))
    }

    #[test]
    fn objects_go_when_their_days_are_over_and_not_before() {
        let filter = Filter { prefix: "logs/".to_owned(), bytes_above: Some(50), ..Filter::default() };
        let rule = Rule { is_enabled: true, filter, expires: Some(Expiry::Days(30)), ..Rule::default() };
        assert_eq!(judged(&rule, &item("logs/a", 30)), Some(Verdict::Expire));
        assert_eq!(judged(&rule, &item("logs/a", 29)), None);
        assert_eq!(judged(&rule, &item("other/a", 30)), None);
        assert_eq!(judged(&rule, &Item { bytes: 50, ..item("logs/a", 30) }), None);
        // Noon is counted to the midnight behind it.
        let noon = Item { modified_unix_ms: 69 * DAY + DAY / 2, ..item("logs/a", 0) };
        assert_eq!(
            (judged(&rule, &noon), rule.judge(&noon, at(100 * DAY - 1))),
            (Some(Verdict::Expire), None)
        );
        assert_eq!(judged(&Rule { is_enabled: false, ..rule }, &item("logs/a", 30)), None);
    }

    #[test]
    fn first_rule_that_ends_an_object_is_told() {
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
        let item = Item { modified_unix_ms: 100 * DAY + 1, ..item("a", 0) };
        let tags = vec![("team".to_owned(), "a".to_owned())];
        assert_eq!(end_of(&rules, &item, &tags), Some(("week", 108 * DAY)));
        assert_eq!(end_of(&rules, &item, &Tags::new()), Some(("month", 131 * DAY)));
        assert_eq!(end_of(&rules[1..2], &item, &Tags::new()), None);
    }

    #[test]
    fn old_versions_go_but_for_the_newest_ones() {
        let noncurrent = Some(Noncurrent { days: 10, kept: 2 });
        let rule = Rule { is_enabled: true, noncurrent, ..Rule::default() };
        let behind = |newer, days: u64| Item { behind: Some((newer, (100 - days) * DAY)), ..item("a", 90) };
        assert_eq!(judged(&rule, &behind(2, 10)), Some(Verdict::Remove));
        assert_eq!(judged(&rule, &behind(1, 10)), None);
        assert_eq!(judged(&rule, &behind(2, 9)), None);
        assert_eq!(judged(&rule, &item("a", 90)), None);
    }

    #[test]
    fn marker_goes_when_nothing_else_is_left() {
        let rule = Rule { is_enabled: true, ends_markers: true, ..Rule::default() };
        let marker = Item { is_marker: true, is_alone: true, ..item("a", 0) };
        assert_eq!(judged(&rule, &marker), Some(Verdict::Remove));
        assert_eq!(judged(&rule, &Item { is_alone: false, ..marker }), None);
    }

    #[test]
    fn uploads_are_given_up_after_their_days() {
        let rule = Rule { is_enabled: true, upload_days: Some(7), ..Rule::default() };
        assert!(rule.ends_upload("a", 93 * DAY, at(100 * DAY)));
        assert!(!rule.ends_upload("a", 94 * DAY, at(100 * DAY)));
    }

    #[test]
    fn rule_for_some_sizes_or_tags_aborts_no_upload() {
        let tags = vec![("team".to_owned(), "a".to_owned())];
        for (filter, is_aborted) in [
            (Filter { prefix: "logs/".to_owned(), ..Filter::default() }, true),
            (Filter { bytes_above: Some(1 << 20), ..Filter::default() }, false),
            (Filter { bytes_below: Some(1 << 20), ..Filter::default() }, false),
            (Filter { tags, ..Filter::default() }, false),
        ] {
            let rule = Rule { is_enabled: true, upload_days: Some(7), filter, ..Rule::default() };
            assert_eq!(rule.ends_upload("logs/a", 0, at(100 * DAY)), is_aborted, "{rule:?}");
            assert_eq!(rule.spares_uploads(), !is_aborted, "{rule:?}");
        }
    }
}
