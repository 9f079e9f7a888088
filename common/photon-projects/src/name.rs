//! Validates names of projects and tokens.

use photon_runtime::hide;

use crate::EditError;

const BYTES_MAX: usize = 64;
/// An id is so many hexadecimal digits.
const ID_CHARS: usize = 32;

/// Checks a name.
pub(crate) fn check(field: &'static str, name: &str) -> Result<(), EditError> {
    let shown = hide(name);
    let accepted = if shown != name {
        "a name, and this is a secret"
    } else if !is_name(name) {
        "1 to 64 letters, digits, '-', '_' and '.'"
    } else if is_id(name) {
        "a name that does not look like a project id"
    } else {
        return Ok(());
    };
    Err(EditError::Invalid { field, found: shown.into_owned(), accepted })
}

/// Whether it may be in a key, as a name or as an id.
pub(crate) fn is_name(text: &str) -> bool {
    let is_char = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    (1..=BYTES_MAX).contains(&text.len()) && text.bytes().all(is_char)
}

/// Whether it is an id of a project, and so no name.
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
    fn token_in_place_of_a_name_is_refused_and_not_shown() {
        let token = Token::generate();
        let refused = check("name", token.expose()).unwrap_err().to_string();
        assert!(refused.contains("secret") && !refused.contains(&token.expose()[4..]), "{refused}");
    }
}
