//! Key layout of the registry, shared by writers and readers.

use chainfire_proto::KeyRange;

use crate::Error;

/// Prefix of all registry keys.
const PREFIX: &str = "/registry/";
/// Cannot collide with a service, because service names never start with a dot.
const VERDICT_PREFIX: &str = "/registry/.verdicts/";
const NAME_BYTES_MAX: usize = 63;
/// Maximum length of an address, zone or tag.
pub(super) const TEXT_BYTES_MAX: usize = 255;

/// A parsed registry key.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RegistryKey<'a> {
    Instance { service: &'a str, id: &'a str },
    Verdict { node: &'a str },
}

pub(super) fn instance(service: &str, id: &str) -> String {
    format!("{PREFIX}{service}/{id}")
}

/// The key of a node's verdict.
pub(super) fn verdict(node: &str) -> String {
    format!("{VERDICT_PREFIX}{node}")
}

/// The key range that covers the whole registry.
pub fn everything() -> KeyRange {
    KeyRange::prefix(PREFIX)
}

/// The key range of one service's instances.
pub(super) fn service_range(service: &str) -> KeyRange {
    KeyRange::prefix(format!("{PREFIX}{service}/"))
}

/// The key range of all verdicts.
pub(super) fn verdicts() -> KeyRange {
    KeyRange::prefix(VERDICT_PREFIX)
}

/// Returns `None` if `key` is not a valid registry key.
pub(super) fn parse_key(key: &[u8]) -> Option<RegistryKey<'_>> {
    let key = std::str::from_utf8(key).ok()?;
    if let Some(node) = key.strip_prefix(VERDICT_PREFIX) {
        return Some(RegistryKey::Verdict { node });
    }
    let (service, id) = key.strip_prefix(PREFIX)?.split_once('/')?;
    (is_valid_name(service) && is_valid_name(id)).then_some(RegistryKey::Instance { service, id })
}

fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.starts_with('.') && name.bytes().all(is_allowed)
}

/// Rejects a name that cannot be used in a key.
pub(super) fn check_name(field: &'static str, name: &str) -> Result<(), Error> {
    if is_valid_name(name) {
        return Ok(());
    }
    let accepted =
        format!("1 to {NAME_BYTES_MAX} letters, digits, hyphens, underscores, colons and dots, no dot first");
    Err(Error::Invalid { field, found: format!("{name:?}"), accepted })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip_and_fall_in_watched_ranges() {
        let instance_key = instance("flaredb", "db1");
        let verdict = verdict("host-1");
        assert_eq!(
            parse_key(instance_key.as_bytes()),
            Some(RegistryKey::Instance { service: "flaredb", id: "db1" })
        );
        assert_eq!(parse_key(verdict.as_bytes()), Some(RegistryKey::Verdict { node: "host-1" }));
        assert!(
            service_range("flaredb").contains(instance_key.as_bytes())
                && verdicts().contains(verdict.as_bytes())
        );
        assert!(everything().contains(instance_key.as_bytes()) && everything().contains(verdict.as_bytes()));
        assert!(!service_range("flaredb").contains(instance("flaredb2", "db1").as_bytes()));
    }

    #[test]
    fn malformed_keys_do_not_parse() {
        for key in ["/registry/", "/registry/flaredb", "/registry/flaredb/a/b", "/other/a/b", "/registry//x"]
        {
            assert_eq!(parse_key(key.as_bytes()), None, "{key}");
        }
    }
}
