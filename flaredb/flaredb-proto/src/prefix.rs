//! The end of a prefix's key range.

/// Returns the first key after all keys that start with `prefix`, or `None` if the prefix is empty or all
/// `0xff`.
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|&byte| byte != 0xff)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_end_is_first_key_without_prefix() {
        assert_eq!(prefix_end(b"/fiberlb/"), Some(b"/fiberlb0".to_vec()));
        assert_eq!(prefix_end(b"a\xff\xff"), Some(b"b".to_vec()));
    }

    #[test]
    fn empty_or_all_ff_prefix_has_no_end() {
        assert_eq!(prefix_end(b""), None);
        assert_eq!(prefix_end(b"\xff\xff"), None);
    }
}
