//! Validates requests from every API and converts them to records. This module does no I/O.
//!
//! Update functions take the existing record and keep the fields that the request omits. New records get
//! defaults instead. [`crate::editor`] fills in the server-assigned fields (IDs, owner, node) and the
//! references that need a lookup by name.

mod group;
mod hardware;
mod image;
mod import;
mod instance;
mod interface;
mod io_limits;
mod key_pair;
mod limits;
mod snapshot;
mod template;
mod volume;

use std::collections::{BTreeMap, HashMap};

pub(crate) use photon_records::validation::{InvalidField, TEXT_BYTES_MAX, in_range, quoted, validate_text};
use photon_records::validation::{validate_len, validate_name, validate_text_with_limit};

pub(crate) use self::{
    group::new_group,
    hardware::merge_hardware,
    image::validate_image,
    import::{ImportedVolume, imported_volumes},
    instance::{
        DISKS_MAX, KEY_PAIRS_MAX, LAUNCH_KEY, encode_user_data, new_instance, requested_lifecycle,
        update_instance, validate_client_token, validate_shutdown_timeout,
    },
    interface::{INTERFACES_MAX, validate_interface},
    io_limits::merge_io_limits,
    key_pair::{new_key_pair, normalize_public_key},
    limits::parse_limits,
    snapshot::new_snapshot,
    template::{apply_template, new_template},
    volume::{POOL_NAME_RULE, boot_disk_size, new_volume, pool_name, update_volume, validate_pool},
};

/// The maximum length of a DNS label (RFC 1035 §2.3.4).
pub(crate) const HOST_NAME_BYTES_MAX: usize = 63;
/// The same limit as in EC2.
const TAGS_MAX: usize = 50;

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

#[cfg(test)]
pub(crate) mod examples;
#[cfg(test)]
mod tests;
