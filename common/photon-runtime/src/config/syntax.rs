//! Describes TOML errors by position and cause. Values are never quoted, because a file given by mistake may
//! hold secrets.

use toml::de::Error;

/// Longer text at the start of a line is not treated as a key, and is not shown.
const KEY_CHARS_MAX: usize = 40;

/// Describes an error from parsing `text` in one line.
pub(crate) fn toml_problem(text: &str, error: &Error) -> String {
    let message = without_value(error.message());
    let Some(offset) = error.span().map(|span| span.start.min(text.len())) else { return message };
    // The offset can only be inside a character if the error came from a different text.
    let before = text.get(..offset).unwrap_or_default();
    let line_number = before.matches('\n').count() + 1;
    let start = before.rfind('\n').map_or(0, |end| end + 1);
    let line = text[start..].lines().next().unwrap_or_default();
    let key_label = key_or_header(line).map(|key| format!(" ({key})")).unwrap_or_default();
    let hint = bare_value(line).map_or("", |value| match parse_hex_id(value) {
        Some(_) => "; a hexadecimal number begins with 0x",
        None => "; a string needs quotes around it",
    });
    format!("line {line_number}{key_label}: {message}{hint}")
}

/// Parses a hexadecimal number with at least one letter, such as a member id printed by `etcdctl`.
pub(super) fn parse_hex_id(text: &str) -> Option<u64> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    let has_letter = digits.bytes().any(|byte| byte.is_ascii_alphabetic());
    u64::from_str_radix(digits, 16).ok().filter(|_| has_letter)
}

/// Removes the quoted value from a serde message such as `invalid type: string "…", expected …`.
pub(crate) fn without_value(message: &str) -> String {
    let actual = message.strip_prefix("invalid type: ").or_else(|| message.strip_prefix("invalid value: "));
    let parts = actual.and_then(|actual| actual.rsplit_once(", expected "));
    match parts {
        Some((actual, expected)) => {
            let kind = actual.split(['"', '`']).next().unwrap_or_default().trim_end();
            format!("found a value of type {kind}, expected {expected}")
        }
        None => message.to_owned(),
    }
}

/// Returns a line's key or table header, which is safe to show.
fn key_or_header(line: &str) -> Option<&str> {
    let line = line.trim();
    let key = if line.starts_with('[') { line } else { line.split_once('=')?.0.trim_end() };
    let is_key_char = |char: char| char.is_ascii_alphanumeric() || "[]_-. \"".contains(char);
    (!key.is_empty() && key.len() <= KEY_CHARS_MAX && key.chars().all(is_key_char)).then_some(key)
}

/// Returns a line's value if it is unquoted but is not a number, boolean, array or table.
fn bare_value(line: &str) -> Option<&str> {
    let value = line.split_once('=')?.1.split('#').next().unwrap_or_default().trim();
    let is_number = value.replace('_', "").parse::<f64>().is_ok();
    let is_valid = value.is_empty()
        || value.starts_with(['"', '\'', '[', '{'])
        || is_number
        || matches!(value, "true" | "false");
    (!is_valid).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(text: &str) -> String {
        toml_problem(text, &toml::from_str::<toml::Table>(text).unwrap_err())
    }

    #[test]
    fn error_names_line_and_key_but_not_value() {
        let problem = problem("[server]\npassword = hunter2\n");
        assert!(
            problem.starts_with("line 2 (password): ") && problem.ends_with("needs quotes around it"),
            "{problem}"
        );
        assert!(!problem.contains("hunter2"));
        assert!(!self::problem("hunter2\n").contains("hunter2"));
    }

    #[test]
    fn unquoted_address_gets_quotes_hint() {
        assert!(problem("listen = 10.0.0.1:7001\n").ends_with("a string needs quotes around it"));
        assert!(!problem("listen = \"10.0.0.1:7001\n").contains("needs quotes"));
    }

    #[test]
    fn bare_hex_id_gets_prefix_hint() {
        assert!(problem("id = 3e7744344dd8c3cf\n").ends_with("a hexadecimal number begins with 0x"));
        assert_eq!(parse_hex_id("3e7744344dd8c3cf"), parse_hex_id("0x3e7744344dd8c3cf"));
        assert_eq!([parse_hex_id("16"), parse_hex_id("many"), parse_hex_id("")], [None; 3]);
    }

    #[test]
    fn value_of_a_wrong_type_is_not_quoted() {
        assert_eq!(
            without_value("invalid type: string \"hunter2, expected\", expected a sequence"),
            "found a value of type string, expected a sequence"
        );
        assert_eq!(
            without_value("invalid type: integer `5`, expected a string"),
            "found a value of type integer, expected a string"
        );
        assert_eq!(
            without_value("unknown field `rule`, expected `role`"),
            "unknown field `rule`, expected `role`"
        );
    }
}
