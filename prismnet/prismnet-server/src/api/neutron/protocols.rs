//! Protocols in rules, by Neutron's names or IANA's numbers.

use prismnet_proto::v1::{Note, Notes, Rule};
use serde_json::{Value, json};

use super::{fault::Fault, views::note};

/// A protocol that has two names is shown by the first one.
const NAMES: [(&str, u32); 25] = [
    ("hopopt", 0),
    ("icmp", 1),
    ("igmp", 2),
    ("ipip", 4),
    ("tcp", 6),
    ("egp", 8),
    ("udp", 17),
    ("dccp", 33),
    ("ipv6-encap", 41),
    ("ipv6-route", 43),
    ("ipv6-frag", 44),
    ("rsvp", 46),
    ("gre", 47),
    ("esp", 50),
    ("ah", 51),
    ("ipv6-icmp", 58),
    ("icmpv6", 58),
    ("ipv6-nonxt", 59),
    ("ipv6-opts", 60),
    ("ospf", 89),
    ("vrrp", 112),
    ("pgm", 113),
    ("sctp", 132),
    ("udplite", 136),
    ("ip", 0),
];
const ANY: &str = "any";
/// The field, and the note of a protocol that was told by its number.
pub(super) const PROTOCOL: &str = "protocol";

fn word(told: &Value) -> String {
    told.as_str().map_or_else(|| told.to_string(), str::to_ascii_lowercase)
}

/// The number of a protocol; `None`: all protocols.
pub(super) fn read(told: &Value) -> Result<Option<u32>, Fault> {
    let word = word(told);
    if told.is_null() || word == ANY || word.is_empty() {
        return Ok(None);
    }
    let named = NAMES.iter().find(|(name, _)| *name == word).map(|(_, number)| *number);
    let number = named.or_else(|| word.parse::<u8>().ok().map(u32::from));
    let names = || NAMES.map(|(name, _)| name).join(", ");
    let words = || {
        format!(
            "Security group rule protocol {word} not supported. Only protocol values {ANY}, {} and integer \
             representations [0 to 255] are supported.",
            names()
        )
    };
    number.map(Some).ok_or_else(|| Fault::invalid(words()))
}

/// What is noted of a rule whose protocol was told by its number, if it was.
pub(super) fn noted(told: &Value) -> Option<Notes> {
    let number: u8 = word(told).parse().ok()?;
    let note = Note { name: PROTOCOL.to_owned(), value: number.to_string() };
    Some(Notes { tags: None, others: vec![note] })
}

/// The protocol of a rule as it was told: by its name, or by its number in a text. So it is if it has no name.
pub(super) fn show(rule: &Rule) -> Value {
    let Some(protocol) = rule.protocol else { return Value::Null };
    let number = protocol.to_string();
    let named = NAMES.iter().find(|(_, known)| *known == protocol);
    match named {
        Some((name, _)) if note(rule.notes.as_ref(), PROTOCOL) != Some(number.as_str()) => json!(name),
        _ => json!(number),
    }
}

/// Whether ports of a rule are types and codes.
pub(super) fn is_icmp(number: u32) -> bool {
    matches!(number, 1 | 58)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protocols_have_names_and_numbers() {
        for (told, number, shown) in [
            (json!("TCP"), Some(6), "tcp"),
            (json!(17), Some(17), "17"),
            (json!("icmpv6"), Some(58), "ipv6-icmp"),
            (json!("254"), Some(254), "254"),
            (json!("any"), None, ""),
            (Value::Null, None, ""),
        ] {
            let rule = Rule { protocol: read(&told).unwrap(), notes: noted(&told), ..Rule::default() };
            assert_eq!((rule.protocol, show(&rule).as_str().unwrap_or_default()), (number, shown));
        }
        for wrong in [json!("bad_protocol_name"), json!(256), json!(-1)] {
            assert!(read(&wrong).is_err(), "{wrong}");
        }
    }
}
