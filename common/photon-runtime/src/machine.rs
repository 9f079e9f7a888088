//! The node's name: the configured one, or else the host name.

use crate::ConfigError;

/// The maximum length of a node name, equal to that of a host name.
const NAME_BYTES_MAX: usize = 253;

/// Returns the host name, if one is set.
pub fn host() -> Option<String> {
    let host = nix::sys::utsname::uname().ok();
    let name = host.and_then(|host| host.nodename().to_str().map(str::to_owned));
    name.filter(|name| !name.is_empty())
}

/// Validates `node.name`, which becomes part of record keys. It may be empty.
///
/// # Errors
/// If the name is too long, or has characters other than letters, digits, `.`, `_` and `-`.
pub fn check(name: &str) -> Result<(), ConfigError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    if name.len() > NAME_BYTES_MAX || !name.bytes().all(is_allowed) {
        let accepted = "letters, digits, '.', '_' and '-'";
        return Err(ConfigError::invalid("node.name", format!("{name:?}"), accepted));
    }
    Ok(())
}

/// Returns the configured `node.name`, or the host name if it is empty.
///
/// # Errors
/// If both are empty.
pub fn name(configured: &str) -> Result<String, ConfigError> {
    if !configured.is_empty() {
        return Ok(configured.to_owned());
    }
    host().ok_or_else(|| ConfigError::invalid("node.name", "nothing", "a name, as the host has none"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_name_is_validated_and_defaults_to_host_name() {
        for valid in ["host-1.example", "a_b", ""] {
            check(valid).unwrap();
        }
        for invalid in ["a/b", "a b", "ä", &"a".repeat(254)] {
            assert!(check(invalid).unwrap_err().to_string().contains("node.name"), "{invalid}");
        }
        assert_eq!(name("host-1").unwrap(), "host-1");
        assert!(!name("").unwrap().is_empty());
    }
}
