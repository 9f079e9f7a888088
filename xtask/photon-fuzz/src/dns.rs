//! FlashDNS's parsers of messages, record data and zone files.

pub(crate) mod message;
pub(crate) mod zone_file;

use std::sync::LazyLock;

use flashdns_core::{Name, RrSet, present};

/// A zone with each kind of field.
const ZONE_FILE: &str = include_str!("dns/example.zone");

static ORIGIN: LazyLock<Name> = LazyLock::new(|| "example".parse().unwrap());
static SETS: LazyLock<Vec<RrSet>> = LazyLock::new(|| present::parse_file(ZONE_FILE, &ORIGIN).unwrap().sets);

/// Valid record data survives being displayed and being stored. Returns whether it is valid.
fn check_data(rtype: u16, data: &[u8]) -> bool {
    let text = present::data_text(rtype, data);
    assert!(!text.contains(char::is_control), "{text:?}");
    if !flashdns_core::rtype::is_data(rtype) || !present::data_is_valid(rtype, data) {
        return false;
    }
    assert_eq!(present::parse_data(rtype, &text, &ORIGIN).as_deref(), Ok(data), "type {rtype}: {text}");
    let stored = present::stored_text(rtype, data);
    assert_eq!(present::parse_stored(rtype, &stored).as_deref(), Ok(data), "type {rtype}: {stored}");
    true
}
