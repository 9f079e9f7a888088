//! Validates names of projects and tokens.

use photon_runtime::hide;

use crate::EditError;

const BYTES_MAX: usize = 64;
/// The number of hexadecimal digits in a project id.
const ID_CHARS: usize = 32;

/// Rejects a name that is malformed or looks like a secret or a project id.
pub(crate) fn check(field: &'static str, name: &str) -> Result<(), EditError> {
    let redacted = hide(name);
    let accepted = if redacted != name {
        "a name, and this is a secret"
    } else if !is_name(name) {
        "1 to 64 letters, digits, '-', '_' and '.'"
    } else if is_id(name) {
        "a name that does not look like a project id"
    } else {
        return Ok(());
    };
    Err(EditError::Invalid { field, found: redacted.into_owned(), accepted })
}

/// Whether `name` is that of the operator's token that `photon up` creates. No user or new token may have it.
pub(crate) fn is_reserved(name: &str) -> bool {
    name.eq_ignore_ascii_case("admin")
}

/// Whether `text` is a well-formed name or id, and therefore safe to use in a store key.
pub(crate) fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    (1..=BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// Whether `text` has the form of a project id, which names must not have.
pub(crate) fn is_id(text: &str) -> bool {
    text.len() == ID_CHARS && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use photon_runtime::Token;

    use super::*;

    #[test]
    fn names_are_short_and_neither_ids_nor_secrets() {
        for name in ["a", "shop-2.eu_1", &"x".repeat(BYTES_MAX)] {
            assert!(check("name", name).is_ok(), "{name}");
        }
        for name in ["", "a b", "a/b", "é", &"x".repeat(BYTES_MAX + 1), &"0".repeat(ID_CHARS)] {
            assert!(check("name", name).is_err(), "{name}");
        }
    }

    #[test]
    fn token_used_as_name_is_rejected_and_redacted() {
        let token = Token::generate();
        let message = check("name", token.expose()).unwrap_err().to_string();
        assert!(message.contains("secret") && !message.contains(&token.expose()[4..]), "{message}");
    }
}
