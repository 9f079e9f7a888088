//! Key ranges, by etcd's rules (API reference, "Key ranges").

use std::ops::Bound;

use bytes::Bytes;

/// The `range_end` value that means "all keys from `key` onwards".
const FROM_KEY: &[u8] = &[0];

/// A range of keys.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum KeyRange {
    /// One key.
    One(Bytes),
    /// The half-open range `[start, end)`.
    Between(Bytes, Bytes),
    /// All keys greater than or equal to this one.
    From(Bytes),
}

impl KeyRange {
    /// Builds a range from a request's `key` and `range_end`. As in etcd, `\0` is the smallest key.
    pub fn new(key: impl Into<Bytes>, range_end: impl Into<Bytes>) -> Self {
        let key = key.into();
        let range_end = range_end.into();
        match &*range_end {
            [] => Self::One(key),
            FROM_KEY => Self::From(key),
            _ => Self::Between(key, range_end),
        }
    }

    /// All keys that start with `prefix`. An empty prefix matches every key.
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        let prefix = prefix.into();
        match prefix.iter().rposition(|byte| *byte != u8::MAX) {
            Some(last) => {
                let mut end = prefix[..=last].to_vec();
                end[last] += 1;
                Self::Between(prefix, end.into())
            }
            None => Self::From(prefix),
        }
    }

    /// Whether a key is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::One(one) => one == key,
            Self::Between(start, end) => &**start <= key && key < &**end,
            Self::From(start) => &**start <= key,
        }
    }

    /// Whether every key of the other range is in this one.
    pub fn covers(&self, other: &Self) -> bool {
        match (other, self) {
            (Self::One(key), _) => self.contains(key),
            (_, Self::One(_)) => other.is_empty(),
            (Self::Between(start, end), Self::Between(from, to)) => {
                other.is_empty() || (from <= start && end <= to)
            }
            (Self::Between(start, _) | Self::From(start), Self::From(from)) => {
                other.is_empty() || from <= start
            }
            (Self::From(_), Self::Between(..)) => false,
        }
    }

    /// Whether a key may be in both ranges.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.contains(other.start()) || other.contains(self.start())
    }

    /// Whether no key can be in the range.
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Between(start, end) if start >= end)
    }

    /// The inclusive lower bound.
    pub fn start(&self) -> &Bytes {
        match self {
            Self::One(key) | Self::Between(key, _) | Self::From(key) => key,
        }
    }

    /// The upper bound.
    pub fn end(&self) -> Bound<&Bytes> {
        match self {
            Self::One(key) => Bound::Included(key),
            Self::Between(_, end) => Bound::Excluded(end),
            Self::From(_) => Bound::Unbounded,
        }
    }

    /// The range as a request's `key` and `range_end`.
    pub fn into_request(self) -> (Bytes, Bytes) {
        match self {
            Self::One(key) => (key, Bytes::new()),
            Self::Between(start, end) => (start, end),
            Self::From(start) => (start, Bytes::from_static(FROM_KEY)),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Vec<u8>> {
        // A small alphabet makes keys collide. It includes 0xff, which has no successor.
        prop::collection::vec(prop::sample::select(vec![0, b'a', b'b', u8::MAX]), 1..4)
    }

    fn range() -> impl Strategy<Value = KeyRange> {
        (key(), prop::collection::vec(prop::sample::select(vec![0, b'a', b'b', u8::MAX]), 0..4))
            .prop_map(|(key, end)| KeyRange::new(key, end))
    }

    #[test]
    fn prefix_range_ends_at_successor() {
        assert_eq!(KeyRange::prefix("/fiberlb/"), KeyRange::Between("/fiberlb/".into(), "/fiberlb0".into()));
        assert!(!KeyRange::prefix("/fiberlb/").contains(b"/fiberlb2/x"));
        assert_eq!(KeyRange::prefix(&b"a\xff"[..]), KeyRange::Between((&b"a\xff"[..]).into(), "b".into()));
        assert_eq!(KeyRange::prefix(&b"\xff"[..]), KeyRange::From((&b"\xff"[..]).into()));
        assert!(KeyRange::prefix("").contains(b"anything"));
    }

    proptest! {
        #[test]
        fn prefix_range_matches_starts_with(prefix in key(), key in key()) {
            prop_assert_eq!(KeyRange::prefix(prefix.clone()).contains(&key), key.starts_with(&prefix));
        }

        #[test]
        fn range_round_trips_through_request(range in range()) {
            let (key, end) = range.clone().into_request();
            prop_assert_eq!(KeyRange::new(key, end), range);
        }

        #[test]
        fn covering_range_contains_inner_keys(outer in range(), inner in range(), key in key()) {
            if outer.covers(&inner) && inner.contains(&key) {
                prop_assert!(outer.contains(&key));
            }
        }

        #[test]
        fn ranges_with_a_key_in_common_overlap(one in range(), two in range(), key in key()) {
            if one.contains(&key) && two.contains(&key) {
                prop_assert!(one.overlaps(&two) && two.overlaps(&one));
            }
        }

        #[test]
        fn empty_range_contains_no_key(range in range(), key in key()) {
            prop_assert!(!(range.is_empty() && range.contains(&key)));
        }
    }
}
