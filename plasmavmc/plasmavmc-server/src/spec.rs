//! Validates requests from every API and converts them to records. Pure.
//!
//! Each function takes the record that there is, or none for a new one; what is not asked for stays as it is, or gets its default. What is
//! not people's to say (ids, whose something is, where it is), and what is named and so has to be looked up, is filled in by [`crate::editor`].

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
    group::group,
    hardware::hardware,
    image::image,
    instance::{DISKS_MAX, client_token, instance, new_instance, patience},
    key_pair::key_pair,
    limits::limits,
    snapshot::snapshot,
    template::{of_template, template},
    volume::{disk, new_volume, volume},
};

pub(crate) const TEXT_BYTES_MAX: usize = 255;
/// What a part of a name in DNS may have (RFC 1035 §2.3.4).
pub(crate) const HOST_NAME_BYTES_MAX: usize = 63;
/// As in EC2.
const TAGS_MAX: usize = 50;

/// A value that is never accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {found} is not accepted; accepted: {accepted}")]
pub(crate) struct Invalid {
    field: String,
    found: String,
    accepted: String,
}

impl Invalid {
    pub(crate) fn new(field: &str, found: impl fmt::Display, accepted: impl Into<String>) -> Self {
        Self { field: field.to_owned(), found: found.to_string(), accepted: accepted.into() }
    }

    /// The value was in one of several things of the same request.
    pub(crate) fn within(self, list: &str, index: usize) -> Self {
        Self { field: format!("{list}[{index}].{}", self.field), ..self }
    }
}

/// A text as an error shows it: a long one by its length.
pub(crate) fn quoted(text: &str) -> String {
    if text.len() > TEXT_BYTES_MAX { format!("a text of {} bytes", text.len()) } else { format!("{text:?}") }
}

/// What requests may name something by. One that reads as an id would never be found.
fn name(wanted: &str) -> Result<String, Invalid> {
    match Uuid::try_parse(wanted) {
        Ok(_id) => Err(Invalid::new("name", quoted(wanted), "a name that does not look like an id")),
        Err(_name) => text("name", wanted),
    }
}

/// The same for what is found by its name.
fn needed_name(wanted: &str) -> Result<String, Invalid> {
    match wanted {
        "" => Err(Invalid::new("name", "nothing", "a name")),
        _ => name(wanted),
    }
}

/// What a host is called. Capitals mean the same as small letters there.
pub(crate) fn host_name(wanted: &str) -> Result<String, Invalid> {
    let is_known = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    let is_whole = (1..=HOST_NAME_BYTES_MAX).contains(&wanted.len())
        && wanted.bytes().all(is_known)
        && !wanted.starts_with('-')
        && !wanted.ends_with('-');
    if !is_whole {
        let accepted = format!("at most {HOST_NAME_BYTES_MAX} letters, digits and hyphens, such as web-1");
        return Err(Invalid::new("name", quoted(wanted), accepted));
    }
    name(&wanted.to_ascii_lowercase())
}

pub(crate) fn text(field: &str, wanted: &str) -> Result<String, Invalid> {
    text_within(field, wanted, TEXT_BYTES_MAX)
}

fn text_within(field: &str, wanted: &str, bytes_max: usize) -> Result<String, Invalid> {
    if wanted.len() > bytes_max || wanted.contains(char::is_control) {
        let accepted = format!("at most {bytes_max} bytes, without control characters");
        return Err(Invalid::new(field, quoted(wanted), accepted));
    }
    Ok(wanted.to_owned())
}

fn tags(wanted: &HashMap<String, String>) -> Result<BTreeMap<String, String>, Invalid> {
    if wanted.len() > TAGS_MAX {
        return Err(Invalid::new("tags", wanted.len(), format!("at most {TAGS_MAX}")));
    }
    let tag = |(key, value): (&String, &String)| match key.as_str() {
        "" => Err(Invalid::new("tags", "one without a name", "names with their values")),
        _ => Ok((text("tags", key)?, text("tags", value)?)),
    };
    wanted.iter().map(tag).collect()
}

pub(crate) fn in_range<T: PartialOrd + Copy + fmt::Display>(
    field: &str,
    found: T,
    accepted: RangeInclusive<T>,
) -> Result<T, Invalid> {
    match accepted.contains(&found) {
        true => Ok(found),
        false => Err(Invalid::new(field, found, format!("{} to {}", accepted.start(), accepted.end()))),
    }
}

/// A list that is not longer than this.
fn at_most<'a, T>(field: &str, found: &'a [T], most: usize) -> Result<&'a [T], Invalid> {
    if found.len() <= most {
        return Ok(found);
    }
    Err(Invalid::new(field, format!("a list of {}", found.len()), format!("at most {most}")))
}

#[cfg(test)]
pub(crate) mod examples;
#[cfg(test)]
mod tests;
