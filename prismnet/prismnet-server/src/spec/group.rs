//! Validates security group requests.

use prismnet_proto::v1::SecurityGroupSpec;

use super::{InvalidField, notes::notes, updated_name, updated_text};
use crate::metadata::records::{Annotations, GroupRecord, Stamp};

/// Applies `spec` to an existing or new security group. Rules are validated separately.
pub(crate) fn group(
    spec: &SecurityGroupSpec,
    current: Option<GroupRecord>,
) -> Result<GroupRecord, InvalidField> {
    let current = current.unwrap_or_else(|| GroupRecord {
        name: String::new(),
        description: String::new(),
        stamp: Stamp::default(),
        notes: Annotations::default(),
    });
    Ok(GroupRecord {
        name: updated_name(spec.name.as_deref(), current.name)?,
        description: updated_text("description", spec.description.as_deref(), current.description)?,
        notes: notes(spec.notes.as_ref(), current.notes)?,
        ..current
    })
}
