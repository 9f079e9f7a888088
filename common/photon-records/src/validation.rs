//! Request validation shared by the services. This module does no I/O.

use std::{fmt, ops::RangeInclusive};

use photon_runtime::advice::{ErrorDetail, Fix, Reason};
use tonic::{Code, Status};
use uuid::Uuid;

/// The maximum length of a name, description or tag.
pub const TEXT_BYTES_MAX: usize = 255;

/// A request field with an invalid value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {found} is not accepted; accepted: {accepted}")]
#[non_exhaustive]
pub struct InvalidField {
    field: String,
    found: String,
    accepted: String,
    reason: Option<Reason>,
    fix: Option<Box<Fix>>,
}

impl InvalidField {
    /// Creates an error from the field's name, its value and a description of the valid values.
    pub fn new(field: &str, found: impl fmt::Display, accepted: impl Into<String>) -> Self {
        Self {
            field: field.to_owned(),
            found: found.to_string(),
            accepted: accepted.into(),
            reason: None,
            fix: None,
        }
    }

    /// Creates the error for an invalid pagination token.
    pub fn page_token(token: &str) -> Self {
        Self::new("page_token", quoted(token), "a token returned by the same list call")
    }

    /// Replaces the field's name.
    #[must_use]
    pub fn with_field(self, field: &str) -> Self {
        Self { field: field.to_owned(), ..self }
    }

    /// Prefixes the field's name with `list[index].`.
    #[must_use]
    pub fn in_list(self, list: &str, index: usize) -> Self {
        Self { field: format!("{list}[{index}].{}", self.field), ..self }
    }

    /// Adds a reason by which clients recognize the error.
    #[must_use]
    pub fn with_reason(self, reason: Reason) -> Self {
        Self { reason: Some(reason), ..self }
    }

    /// Adds a change after which the value is valid.
    #[must_use]
    pub fn with_fix(self, fix: Fix) -> Self {
        Self { fix: Some(Box::new(fix)), ..self }
    }

    /// Returns the error's structure, for its status.
    pub fn detail(&self) -> ErrorDetail {
        let detail = ErrorDetail::for_field(&self.field).with_fix(self.fix.as_deref().cloned());
        self.reason.into_iter().fold(detail, ErrorDetail::with_reason)
    }

    /// Returns the error as `INVALID_ARGUMENT`.
    pub fn to_status(&self) -> Status {
        self.detail().status(Code::InvalidArgument, self.to_string())
    }
}

/// Formats text for an error message: quoted, or only as a length if it is too long.
pub fn quoted(text: &str) -> String {
    if text.len() > TEXT_BYTES_MAX {
        format!("a string of {} bytes", text.len())
    } else {
        format!("{text:?}")
    }
}

/// Like [`validate_text`], but also rejects a name that parses as an ID, because lookups would never find it.
pub fn validate_name(value: &str) -> Result<String, InvalidField> {
    if Uuid::try_parse(value).is_ok() {
        return Err(InvalidField::new("name", quoted(value), "a name that does not look like an id"));
    }
    validate_text("name", value)
}

/// Rejects text that has control characters or exceeds [`TEXT_BYTES_MAX`].
pub fn validate_text(field: &str, value: &str) -> Result<String, InvalidField> {
    validate_text_with_limit(field, value, TEXT_BYTES_MAX)
}

/// Rejects text that has control characters or exceeds `bytes_max`.
pub fn validate_text_with_limit(field: &str, value: &str, bytes_max: usize) -> Result<String, InvalidField> {
    if value.len() > bytes_max || value.contains(char::is_control) {
        let accepted = format!("at most {bytes_max} bytes, without control characters");
        return Err(InvalidField::new(field, quoted(value), accepted));
    }
    Ok(value.to_owned())
}

/// Applies [`validate_name`] to the requested name, or returns `current` if the request omits it.
pub fn updated_name(requested: Option<&str>, current: String) -> Result<String, InvalidField> {
    requested.map_or(Ok(current), validate_name)
}

/// Applies [`validate_text`] to the requested text, or returns `current` if the request omits it.
pub fn updated_text(field: &str, requested: Option<&str>, current: String) -> Result<String, InvalidField> {
    requested.map_or(Ok(current), |value| validate_text(field, value))
}

/// Rejects a value outside the accepted range.
pub fn in_range<T: PartialOrd + Copy + fmt::Display>(
    field: &str,
    value: T,
    accepted: RangeInclusive<T>,
) -> Result<T, InvalidField> {
    if accepted.contains(&value) {
        return Ok(value);
    }
    Err(InvalidField::new(field, value, format!("{} to {}", accepted.start(), accepted.end())))
}

/// Rejects a list of more than `len_max` items.
pub fn validate_len<'a, T>(field: &str, items: &'a [T], len_max: usize) -> Result<&'a [T], InvalidField> {
    if items.len() <= len_max {
        return Ok(items);
    }
    Err(InvalidField::new(field, format!("a list of {}", items.len()), format!("at most {len_max}")))
}

/// Rejects a request without a `spec` field.
pub fn require_spec<T>(spec: Option<T>) -> Result<T, InvalidField> {
    spec.ok_or_else(|| InvalidField::new("spec", "nothing", "the resource to create or update"))
}

/// Accepts only a generated project ID, which is 32 lowercase hex digits. This excludes the default project.
pub fn validate_deletable_project_id(id: &str) -> Result<(), InvalidField> {
    if Uuid::try_parse(id).is_ok_and(|uuid| uuid.simple().to_string() == id) {
        return Ok(());
    }
    Err(InvalidField::new("id", quoted(id), "the id of a project other than default"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_list_item_and_omits_long_value() {
        let error = validate_name(&"x".repeat(256)).unwrap_err().in_list("pools", 1);
        assert!(error.to_string().starts_with("pools[1].name: a string of 256 bytes is not"), "{error}");
    }

    #[test]
    fn only_generated_project_ids_are_deletable() {
        let id = Uuid::from_u128(1);
        assert_eq!(validate_deletable_project_id(&id.simple().to_string()), Ok(()));
        assert!(validate_deletable_project_id(&id.to_string()).is_err());
        assert!(validate_deletable_project_id("default").is_err());
    }
}
