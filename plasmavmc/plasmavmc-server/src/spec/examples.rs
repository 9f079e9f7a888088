//! Test helpers: an example image and access to validation messages.

use std::collections::BTreeMap;

use super::InvalidField;
use crate::metadata::records::{Format, ImageRecord, Stamp};

/// Returns the message of a validation error. Panics if validation succeeded.
pub(crate) fn error_message<T>(result: Result<T, InvalidField>) -> String {
    match result {
        Ok(_accepted) => panic!("expected a validation error"),
        Err(invalid) => invalid.to_string(),
    }
}

/// Returns an image with a 2 GiB disk.
pub(crate) fn image(name: &str) -> ImageRecord {
    ImageRecord {
        name: name.to_owned(),
        description: String::new(),
        format: Format::Qcow2,
        stored_bytes: 300 << 20,
        disk_bytes: 2 << 30,
        sha256: "0".repeat(64),
        parts: BTreeMap::new(),
        is_public: false,
        memory_mib_min: 0,
        kernel_arguments: String::new(),
        tags: BTreeMap::new(),
        is_gone: false,
        stamp: Stamp::default(),
    }
}
