//! Converts figment's errors into ones that name the exact variable, the invalid value and the closest valid
//! key. No I/O.

use figment::{
    error::{Actual, Error, Kind},
    value::Value,
};

use super::{ConfigError, Origin, layer::variable_for, syntax::parse_hex_id};
use crate::{secret, spelling::nearest};

/// Converts a deserialization error. `found` is the value at the error's path, if any.
pub(super) fn explain(error: Error, origin: Option<Origin>, found: Option<Value>) -> ConfigError {
    let key = error.path.join(".");
    let found = found.and_then(|value| match value {
        // Do not print a table, because it may contain secrets.
        Value::Dict(..) => Some("a table".to_owned()),
        value => serde_json::to_string(&value).ok(),
    });
    let (actual, accepted) = match error.kind.clone() {
        Kind::InvalidType(_, expected) if expected == secret::EXPECTED => {
            let found = secret::HIDDEN.to_owned();
            return ConfigError::Invalid { origin, key, found, accepted: expected };
        }
        Kind::UnknownField(field, valid_names) => {
            return unknown_key_error(origin, &error.path, &field, valid_names);
        }
        Kind::InvalidType(actual, expected) | Kind::InvalidValue(actual, expected) => {
            (actual.to_string(), accepted_for(&actual, &expected))
        }
        Kind::UnknownVariant(actual, valid_names) => {
            (format!("{actual:?}"), format!("one of {}", valid_names.join(", ")))
        }
        Kind::InvalidLength(actual, expected) => (format!("{actual} values"), expected),
        Kind::MissingField(field) => return missing_key_error(origin, &key, &field),
        Kind::Message(message) => ("something else".to_owned(), message),
        other => {
            ("a value of another kind".to_owned(), format!("one that does not cause: {}", Error::from(other)))
        }
    };
    ConfigError::Invalid { origin, key, found: found.unwrap_or(actual), accepted }
}

fn missing_key_error(origin: Option<Origin>, key: &str, field: &str) -> ConfigError {
    let key = if key.is_empty() { field.to_owned() } else { format!("{key}.{field}") };
    ConfigError::Invalid {
        origin,
        key,
        found: "nothing".to_owned(),
        accepted: "a value: it has no default".to_owned(),
    }
}

fn unknown_key_error(
    origin: Option<Origin>,
    path: &[String],
    field: &str,
    valid_names: &[&str],
) -> ConfigError {
    let section = path.split_last().map(|(_, section)| section.join(".")).unwrap_or_default();
    let full_key =
        |name: &str| if section.is_empty() { name.to_owned() } else { format!("{section}.{name}") };
    let suggestion = match (nearest(field, valid_names.iter().copied()), &origin) {
        (Some(closest), Some(Origin::Variable(name))) => {
            format!("did you mean {}?", variable_for(name, &full_key(closest)))
        }
        (Some(closest), _) => format!("did you mean {}?", full_key(closest)),
        (None, _) => format!("valid keys are {}", valid_names.join(", ")),
    };
    ConfigError::UnknownKey { origin, key: full_key(field), suggestion }
}

/// Describes the accepted values, with a conversion hint if a number was given in hexadecimal.
fn accepted_for(actual: &Actual, expected: &str) -> String {
    let accepted = describe_type(expected);
    match actual {
        // etcdctl prints member ids in hexadecimal.
        Actual::Str(text) if accepted.starts_with("a whole number") => match parse_hex_id(text) {
            Some(number) => format!("{accepted}; in decimal digits, it is {number}"),
            None => accepted,
        },
        _ => accepted,
    }
}

/// Translates serde's type names into descriptions for users.
fn describe_type(expected: &str) -> String {
    match expected {
        "u8" => "a whole number from 0 to 255".to_owned(),
        "u16" => format!("a whole number from 0 to {}", u16::MAX),
        "u32" => format!("a whole number from 0 to {}", u32::MAX),
        "u64" | "usize" | "u128" => "a whole number from 0".to_owned(),
        "i8" | "i16" | "i32" | "i64" | "isize" => "a whole number".to_owned(),
        "f32" | "f64" => "a number".to_owned(),
        "a boolean" => "true or false".to_owned(),
        "a string" | "path string" => "a string in quotes".to_owned(),
        "a sequence" => "a list".to_owned(),
        other if other.starts_with("struct ") => "a table".to_owned(),
        other => other.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggestion_is_given_only_for_similar_keys() {
        let valid_names = ["listen", "admin_listen", "request_timeout_ms"];
        assert_eq!(nearest("listn", valid_names), Some("listen"));
        assert_eq!(nearest("request_timeout", valid_names), Some("request_timeout_ms"));
        assert_eq!(nearest("colour", valid_names), None);
        assert_eq!(nearest("x", []), None);
    }
}
