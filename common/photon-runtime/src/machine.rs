//! The node's name: the configured one, or else the host name.

use crate::ConfigError;

/// Longest name of a machine: what a host may be called.
const NAME_BYTES_MAX: usize = 253;

/// What the host is called, if it has a name.
pub fn host() -> Option<String> {
    let host = nix::sys::utsname::uname().ok();
    let name = host.and_then(|host| host.nodename().to_str().map(str::to_owned));
    name.filter(|name| !name.is_empty())
}

/// Checks what `node.name` says, which is a part of the keys of records. It may be empty.
///
/// # Errors
/// When no machine can be called so.
pub fn check(name: &str) -> Result<(), ConfigError> {
    let is_char = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    if name.len() > NAME_BYTES_MAX || !name.bytes().all(is_char) {
        let accepted = "letters, digits, '.', '_' and '-'";
        return Err(ConfigError::invalid("node.name", format!("{name:?}"), accepted));
    }
    Ok(())
}

/// What a machine is called whose `node.name` says this. Where it is empty, the host's name counts.
///
/// # Errors
/// When neither says anything.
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
    fn machine_has_a_name_that_can_be_in_a_key() {
        for fine in ["host-1.example", "a_b", ""] {
            check(fine).unwrap();
        }
        for wrong in ["a/b", "a b", "ä", &"a".repeat(254)] {
            assert!(check(wrong).unwrap_err().to_string().contains("node.name"), "{wrong}");
        }
        assert_eq!(name("host-1").unwrap(), "host-1");
        assert!(!name("").unwrap().is_empty());
    }
}
