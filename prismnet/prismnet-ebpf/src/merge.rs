//! Computes the difference of two lists. Pure.

use std::cmp::Ordering;

/// Calls `each` for what only one of two sorted lists has, or has with another value: first as it was, then as it is.
pub(crate) fn differences<K: Ord, V: PartialEq>(
    old: &[(K, V)],
    new: &[(K, V)],
    mut each: impl FnMut(Option<&(K, V)>, Option<&(K, V)>),
) {
    let (mut old, mut new) = (old.iter().peekable(), new.iter().peekable());
    loop {
        let order = match (old.peek(), new.peek()) {
            (None, None) => return,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some((before, _)), Some((after, _))) => before.cmp(after),
        };
        let before = if order.is_le() { old.next() } else { None };
        let after = if order.is_ge() { new.next() } else { None };
        if before.map(|(_, value)| value) != after.map(|(_, value)| value) {
            each(before, after);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_new_other_or_gone_is_different() {
        let (old, new) = ([(1, 'a'), (2, 'b'), (4, 'd'), (5, 'e')], [(2, 'b'), (3, 'c'), (4, 'D')]);
        let mut found = Vec::new();
        differences(&old, &new, |old, new| found.push((old.copied(), new.copied())));
        let expected = [
            (Some((1, 'a')), None),
            (None, Some((3, 'c'))),
            (Some((4, 'd')), Some((4, 'D'))),
            (Some((5, 'e')), None),
        ];
        assert_eq!(found, expected);
    }
}
