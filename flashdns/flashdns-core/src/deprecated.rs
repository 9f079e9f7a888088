//! Deprecated aliases for released names.

use crate::{
    Name, Zone,
    validate::{Note, relative_owner_note},
};

/// The former name of [`relative_owner_note`].
#[deprecated(note = "use `relative_owner_note`")]
pub fn completed(before: &Zone, typed: &str, owner: &Name) -> Option<Note> {
    relative_owner_note(before, typed, owner)
}
