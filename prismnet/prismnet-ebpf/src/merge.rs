//! Computes the difference of two lists. Pure.

use std::cmp::Ordering;

/// Calls `on_change(old, new)` for each key that was added, removed or changed between two sorted lists.
pub(crate) fn for_each_difference<K: Ord, V: PartialEq>(
    old: &[(K, V)],
    new: &[(K, V)],
    mut on_change: impl FnMut(Option<&(K, V)>, Option<&(K, V)>),
) {
    let mut old = old.iter().peekable();
    let mut new = new.iter().peekable();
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
            on_change(before, after);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_only_added_changed_and_removed_keys() {
        let old = [(1, 'a'), (2, 'b'), (4, 'd'), (5, 'e')];
        let new = [(2, 'b'), (3, 'c'), (4, 'D')];
        let mut changes = Vec::new();
        for_each_difference(&old, &new, |old, new| changes.push((old.copied(), new.copied())));
        let expected = [
            (Some((1, 'a')), None),
            (None, Some((3, 'c'))),
            (Some((4, 'd')), Some((4, 'D'))),
            (Some((5, 'e')), None),
        ];
        assert_eq!(changes, expected);
    }
}
