//! Describes TOML errors by position and cause. Values are never quoted, because a file given by mistake may hold secrets.

use toml::de::Error;

/// Longest beginning of a line that is shown; what is longer is no key.
const KEY_CHARS_MAX: usize = 40;

/// Explains an error of parsing `text`, in one line.
pub(crate) fn toml_problem(text: &str, error: &Error) -> String {
    let message = without_value(error.message());
    let Some(at) = error.span().map(|span| span.start.min(text.len())) else { return message };
    // A position inside a character can only come of another text.
    let before = text.get(..at).unwrap_or_default();
    let (number, start) = (before.matches('\n').count() + 1, before.rfind('\n').map_or(0, |end| end + 1));
    let line = text[start..].lines().next().unwrap_or_default();
    let shown = key_of(line).map(|key| format!(" ({key})")).unwrap_or_default();
    let hint = bare_value(line).map_or("", |value| match hexadecimal(value) {
        Some(_) => "; a hexadecimal number begins with 0x",
        None => "; a text needs quotes around it",
    });
    format!("line {number}{shown}: {message}{hint}")
}

/// A number as `etcdctl` writes the ids of members: in hexadecimal digits, of which one is a letter.
pub(super) fn hexadecimal(text: &str) -> Option<u64> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    let has_letter = digits.bytes().any(|byte| byte.is_ascii_alphabetic());
    u64::from_str_radix(digits, 16).ok().filter(|_| has_letter)
}

/// A message of serde's without the value that it quotes: `invalid type: string "…", expected …`.
pub(crate) fn without_value(message: &str) -> String {
    let found = message.strip_prefix("invalid type: ").or_else(|| message.strip_prefix("invalid value: "));
    let parts = found.and_then(|found| found.rsplit_once(", expected "));
    match parts {
        Some((found, expected)) => {
            let kind = found.split(['"', '`']).next().unwrap_or_default().trim_end();
            format!("found a value of type {kind}, expected {expected}")
        }
        None => message.to_owned(),
    }
}

/// The key or the header of a line, which are no secrets.
fn key_of(line: &str) -> Option<&str> {
    let line = line.trim();
    let key = if line.starts_with('[') { line } else { line.split_once('=')?.0.trim_end() };
    let is_key = |char: char| char.is_ascii_alphanumeric() || "[]_-. \"".contains(char);
    (!key.is_empty() && key.len() <= KEY_CHARS_MAX && key.chars().all(is_key)).then_some(key)
}

/// A line's value that is neither quoted nor anything that needs no quotes.
fn bare_value(line: &str) -> Option<&str> {
    let value = line.split_once('=')?.1.split('#').next().unwrap_or_default().trim();
    let is_number = value.replace('_', "").parse::<f64>().is_ok();
    let is_good = value.is_empty()
        || value.starts_with(['"', '\'', '[', '{'])
        || is_number
        || matches!(value, "true" | "false");
    (!is_good).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(text: &str) -> String {
        toml_problem(text, &toml::from_str::<toml::Table>(text).unwrap_err())
    }

    #[test]
    fn place_and_key_are_named_and_the_value_is_not() {
        let problem = problem("[server]\npassword = hunter2\n");
        assert!(
            problem.starts_with("line 2 (password): ") && problem.ends_with("needs quotes around it"),
            "{problem}"
        );
        assert!(!problem.contains("hunter2"));
        assert!(!self::problem("hunter2\n").contains("hunter2"));
    }

    #[test]
    fn address_without_quotes_is_told_what_it_lacks() {
        assert!(problem("listen = 10.0.0.1:7001\n").ends_with("a text needs quotes around it"));
        assert!(!problem("listen = \"10.0.0.1:7001\n").contains("needs quotes"));
    }

    #[test]
    fn id_as_etcdctl_prints_it_is_told_what_it_lacks() {
        assert!(problem("id = 3e7744344dd8c3cf\n").ends_with("a hexadecimal number begins with 0x"));
        assert_eq!(hexadecimal("3e7744344dd8c3cf"), hexadecimal("0x3e7744344dd8c3cf"));
        assert_eq!([hexadecimal("16"), hexadecimal("many"), hexadecimal("")], [None; 3]);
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
