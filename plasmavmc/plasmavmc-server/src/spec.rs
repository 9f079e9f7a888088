//! Validates requests from every API and converts them to records. This module does no I/O.
//!
//! Update functions take the existing record and keep the fields that the request omits. New records get
//! defaults instead. [`crate::editor`] fills in the server-assigned fields (IDs, owner, node) and the
//! references that need a lookup by name.

mod group;
mod hardware;
mod image;
mod instance;
mod interface;
mod key_pair;
mod limits;
mod snapshot;
mod template;
mod volume;

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    ops::RangeInclusive,
};

use uuid::Uuid;

pub(crate) use self::{
    group::new_group,
    hardware::merge_hardware,
    image::validate_image,
    instance::{DISKS_MAX, new_instance, update_instance, validate_client_token, validate_shutdown_timeout},
    key_pair::new_key_pair,
    limits::parse_limits,
    snapshot::new_snapshot,
    template::{apply_template, new_template},
    volume::{boot_disk_size, new_volume, update_volume},
};

pub(crate) const TEXT_BYTES_MAX: usize = 255;
/// The maximum length of a DNS label (RFC 1035 §2.3.4).
pub(crate) const HOST_NAME_BYTES_MAX: usize = 63;
/// The same limit as in EC2.
const TAGS_MAX: usize = 50;

/// A request field whose value is invalid regardless of the current state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {found} is not accepted; accepted: {accepted}")]
pub(crate) struct InvalidField {
    field: String,
    found: String,
    accepted: String,
}

impl InvalidField {
    pub(crate) fn new(field: &str, found: impl fmt::Display, accepted: impl Into<String>) -> Self {
        Self { field: field.to_owned(), found: found.to_string(), accepted: accepted.into() }
    }

    /// Prefixes the field's name with `list[index].`.
    pub(crate) fn in_list(self, list: &str, index: usize) -> Self {
        Self { field: format!("{list}[{index}].{}", self.field), ..self }
    }
}

/// Formats text for an error message: quoted, or only as a length if it is too long.
pub(crate) fn quoted(text: &str) -> String {
    if text.len() > TEXT_BYTES_MAX {
        format!("a string of {} bytes", text.len())
    } else {
        format!("{text:?}")
    }
}

/// Validates an optional resource name. A name that parses as an ID is rejected, because lookups would never
/// find it.
fn validate_name(value: &str) -> Result<String, InvalidField> {
    match Uuid::try_parse(value) {
        Ok(_id) => Err(InvalidField::new("name", quoted(value), "a name that does not look like an id")),
        Err(_not_an_id) => validate_text("name", value),
    }
}

/// Validates a resource name that must not be empty.
fn validate_required_name(value: &str) -> Result<String, InvalidField> {
    match value {
        "" => Err(InvalidField::new("name", "nothing", "a name")),
        _ => validate_name(value),
    }
}

/// Validates a host name and converts it to lowercase, because host names are case-insensitive.
pub(crate) fn validate_host_name(value: &str) -> Result<String, InvalidField> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    let is_valid = (1..=HOST_NAME_BYTES_MAX).contains(&value.len())
        && value.bytes().all(is_allowed)
        && !value.starts_with('-')
        && !value.ends_with('-');
    if !is_valid {
        let accepted = format!("at most {HOST_NAME_BYTES_MAX} letters, digits and hyphens, such as web-1");
        return Err(InvalidField::new("name", quoted(value), accepted));
    }
    validate_name(&value.to_ascii_lowercase())
}

pub(crate) fn validate_text(field: &str, value: &str) -> Result<String, InvalidField> {
    validate_text_with_limit(field, value, TEXT_BYTES_MAX)
}

fn validate_text_with_limit(field: &str, value: &str, bytes_max: usize) -> Result<String, InvalidField> {
    if value.len() > bytes_max || value.contains(char::is_control) {
        let accepted = format!("at most {bytes_max} bytes, without control characters");
        return Err(InvalidField::new(field, quoted(value), accepted));
    }
    Ok(value.to_owned())
}

fn validate_tags(requested: &HashMap<String, String>) -> Result<BTreeMap<String, String>, InvalidField> {
    if requested.len() > TAGS_MAX {
        return Err(InvalidField::new("tags", requested.len(), format!("at most {TAGS_MAX}")));
    }
    let tag = |(key, value): (&String, &String)| match key.as_str() {
        "" => Err(InvalidField::new("tags", "one without a name", "names with their values")),
        _ => Ok((validate_text("tags", key)?, validate_text("tags", value)?)),
    };
    requested.iter().map(tag).collect()
}

pub(crate) fn in_range<T: PartialOrd + Copy + fmt::Display>(
    field: &str,
    value: T,
    accepted: RangeInclusive<T>,
) -> Result<T, InvalidField> {
    match accepted.contains(&value) {
        true => Ok(value),
        false => Err(InvalidField::new(field, value, format!("{} to {}", accepted.start(), accepted.end()))),
    }
}

/// Checks a list's maximum length.
fn validate_len<'a, T>(field: &str, items: &'a [T], len_max: usize) -> Result<&'a [T], InvalidField> {
    if items.len() <= len_max {
        return Ok(items);
    }
    Err(InvalidField::new(field, format!("a list of {}", items.len()), format!("at most {len_max}")))
}

#[cfg(test)]
pub(crate) mod examples;
#[cfg(test)]
mod tests;
