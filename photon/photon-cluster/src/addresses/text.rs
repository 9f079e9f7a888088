//! Finds and replaces the IP addresses in a text. There is no I/O.

use std::{net::IpAddr, ops::Range};

/// Returns the IP addresses in a text, such as a URL, a prefix or a line of a configuration file.
pub fn mentions(text: &str) -> impl Iterator<Item = IpAddr> {
    locate(text).map(|(_, address)| address)
}

/// Replaces the [`mentions`] for which `replace` returns another address. It is called with each address, and
/// with the prefix length if one follows.
pub fn replace_mentions(text: &str, replace: impl Fn(IpAddr, Option<u8>) -> Option<IpAddr>) -> String {
    let mut rewritten = String::new();
    let mut copied_bytes = 0;
    for (range, address) in locate(text) {
        let replacement = replace(address, prefix_length(&text[range.end..]));
        if let Some(replacement) = replacement.filter(|replacement| *replacement != address) {
            rewritten.push_str(&text[copied_bytes..range.start]);
            rewritten.push_str(&replacement.to_string());
            copied_bytes = range.end;
        }
    }
    rewritten.push_str(&text[copied_bytes..]);
    rewritten
}

/// Returns each address with its position.
fn locate(text: &str) -> impl Iterator<Item = (Range<usize>, IpAddr)> {
    let words = text.split(|character: char| !character.is_ascii_alphanumeric() && !".:".contains(character));
    let candidates = words.flat_map(|word| {
        // SPF writes `ip6:` before an address.
        let word = word.strip_prefix("ip6:").unwrap_or(word);
        match word.parse::<IpAddr>() {
            Ok(_) => vec![word],
            Err(_) => word.split(':').collect(),
        }
    });
    candidates.filter_map(move |candidate| {
        let address = candidate.parse::<IpAddr>().ok()?;
        let start = candidate.as_ptr().addr() - text.as_ptr().addr();
        Some((start..start + candidate.len(), address))
    })
}

/// Parses the `/LENGTH` at the start of `text`.
fn prefix_length(text: &str) -> Option<u8> {
    text.strip_prefix('/')?.split(|character: char| !character.is_ascii_digit()).next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_found_in_urls_prefixes_and_lists() {
        let text =
            r#"api = ["https://10.0.0.1:7001", "[fd00::2]:53", "10.0.0.0/24", "ip4:10.0.0.3", "v1.2.3.4"]"#;

        let found: Vec<_> = mentions(text).map(|address| address.to_string()).collect();

        assert_eq!(found, ["10.0.0.1", "fd00::2", "10.0.0.0", "10.0.0.3"]);
    }

    #[test]
    fn only_the_mention_itself_is_replaced() {
        let new_address = IpAddr::from([192, 0, 2, 1]);
        for (text, expected) in [
            ("a:10.0.0.1.example.org ip4:10.0.0.1", "a:10.0.0.1.example.org ip4:192.0.2.1"),
            ("v=spf1 ip6:fd00::1 -all", "v=spf1 ip6:192.0.2.1 -all"),
            ("é FD00:0::1/64", "é 192.0.2.1/64"),
        ] {
            assert_eq!(replace_mentions(text, |_, _| Some(new_address)), expected);
        }
        assert_eq!(replace_mentions("FD00:0::1", |address, _| Some(address)), "FD00:0::1");
    }
}
