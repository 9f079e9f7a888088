//! Tests whether a set of key ranges covers another range.

use std::ops::Bound;

use bytes::Bytes;
use chainfire_proto::KeyRange;

/// Whether the union of `granted` contains every key of `requested`.
pub(super) fn cover(mut granted: Vec<KeyRange>, requested: &KeyRange) -> bool {
    if requested.is_empty() {
        return true;
    }
    granted.sort_by(|left, right| left.start().cmp(right.start()));
    let mut covered_until = requested.start().clone();
    for range in granted {
        if *range.start() > covered_until {
            return false;
        }
        match end(&range) {
            None => return true,
            Some(end) if end > covered_until => covered_until = end,
            Some(_) => {}
        }
        if end(requested).is_some_and(|end| covered_until >= end) {
            return true;
        }
    }
    false
}

/// A range's exclusive end, or `None` if it is unbounded.
fn end(range: &KeyRange) -> Option<Bytes> {
    match range.end() {
        Bound::Included(key) => Some([key, &[0][..]].concat().into()),
        Bound::Excluded(end) => Some(end.clone()),
        Bound::Unbounded => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop::sample::select(vec![b'a', b'b', b'c']), 1..3)
    }

    fn range() -> impl Strategy<Value = KeyRange> {
        let end = prop_oneof![Just(Vec::new()), Just(vec![0]), key(), key()];
        (key(), end).prop_map(|(key, end)| KeyRange::new(key, end))
    }

    #[test]
    fn adjacent_ranges_cover_range_spanning_both() {
        let granted =
            vec![KeyRange::Between("c".into(), "e".into()), KeyRange::Between("a".into(), "c".into())];
        assert!(cover(granted.clone(), &KeyRange::Between("b".into(), "d".into())));
        assert!(!cover(granted, &KeyRange::From("b".into())));
    }

    proptest! {
        #[test]
        fn cover_agrees_with_per_range_checks(
            granted in prop::collection::vec(range(), 0..4),
            requested in range(),
            key in key(),
        ) {
            let is_granted = granted.iter().any(|range| range.contains(&key));
            if cover(granted.clone(), &requested) {
                prop_assert!(!requested.contains(&key) || is_granted);
            } else if let KeyRange::One(one) = &requested {
                prop_assert!(!granted.iter().any(|range| range.contains(one)));
            } else {
                prop_assert!(!granted.iter().any(|range| range.covers(&requested)));
            }
        }
    }
}
