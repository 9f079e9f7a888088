//! Protocols in rules, by Neutron's names or IANA's numbers.

use prismnet_proto::v1::{Note, Notes, Rule};
use serde_json::{Value, json};

use super::{fault::Fault, views::note};

/// A protocol with two names is rendered with the first.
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
/// The attribute's name. Also the key of the note that marks a protocol as given by number.
pub(super) const PROTOCOL: &str = "protocol";

fn lowercase_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_ascii_lowercase)
}

/// Parses a protocol name or number. `None` means all protocols.
pub(super) fn parse(value: &Value) -> Result<Option<u32>, Fault> {
    let text = lowercase_text(value);
    if value.is_null() || text == ANY || text.is_empty() {
        return Ok(None);
    }
    let by_name = NAMES.iter().find(|(name, _)| *name == text).map(|(_, number)| *number);
    let number = by_name.or_else(|| text.parse::<u8>().ok().map(u32::from));
    let names = || NAMES.map(|(name, _)| name).join(", ");
    let message = || {
        format!(
            "Security group rule protocol {text} not supported. Only protocol values {ANY}, {} and integer \
             representations [0 to 255] are supported.",
            names()
        )
    };
    number.map(Some).ok_or_else(|| Fault::invalid(message()))
}

/// Returns the note to store if the client gave the protocol as a number.
pub(super) fn numeric_note(value: &Value) -> Option<Notes> {
    let number: u8 = lowercase_text(value).parse().ok()?;
    let note = Note { name: PROTOCOL.to_owned(), value: number.to_string() };
    Some(Notes { tags: None, others: vec![note] })
}

/// Renders a rule's protocol as the client gave it: as a name, or as a number in a string. A protocol without
/// a name is always a number.
pub(super) fn render(rule: &Rule) -> Value {
    let Some(protocol) = rule.protocol else { return Value::Null };
    let number = protocol.to_string();
    let entry = NAMES.iter().find(|(_, candidate)| *candidate == protocol);
    match entry {
        Some((name, _)) if note(rule.notes.as_ref(), PROTOCOL) != Some(number.as_str()) => json!(name),
        _ => json!(number),
    }
}

/// Returns whether the protocol is ICMP or ICMPv6, whose rules hold a type and code instead of ports.
pub(super) fn is_icmp(number: u32) -> bool {
    matches!(number, 1 | 58)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protocol_round_trips_as_name_or_number() {
        for (value, number, rendered) in [
            (json!("TCP"), Some(6), "tcp"),
            (json!(17), Some(17), "17"),
            (json!("icmpv6"), Some(58), "ipv6-icmp"),
            (json!("254"), Some(254), "254"),
            (json!("any"), None, ""),
            (Value::Null, None, ""),
        ] {
            let rule =
                Rule { protocol: parse(&value).unwrap(), notes: numeric_note(&value), ..Rule::default() };
            assert_eq!((rule.protocol, render(&rule).as_str().unwrap_or_default()), (number, rendered));
        }
        for invalid in [json!("bad_protocol_name"), json!(256), json!(-1)] {
            assert!(parse(&invalid).is_err(), "{invalid}");
        }
    }
}
