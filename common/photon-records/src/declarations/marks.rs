//! The stored form of declarations: a field beside the record in its envelope.
//!
//! ```json
//! {"kind": "Network", "schema": 1, "record": {…}, "declared": {"": {"file": "shop", "name": "backend"}}}
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use metadata_store::{Record, StoreError};
use photon_runtime::advice::invalid_field;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tonic::Status;

use super::v1::Declaration;

/// The part that stands for the record's own resource.
pub(super) const WHOLE_RECORD: &str = "";
const FILE_BYTES_MAX: usize = 255;
const NAME_BYTES_MAX: usize = 512;

/// The origin of a resource. The field names are stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Mark {
    /// The name that the file declares for itself.
    pub file: String,
    /// The resource's name in the file.
    pub name: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) notes: BTreeMap<String, String>,
}

/// A record's marks by part.
pub(super) type Marks = BTreeMap<String, Mark>;

#[derive(Deserialize)]
struct Envelope {
    #[serde(default)]
    declared: Marks,
}

impl Mark {
    /// Returns the mark of a record's own resource.
    pub fn of(record: &Record) -> Result<Option<Self>, StoreError> {
        Ok(read(record)?.remove(WHOLE_RECORD))
    }

    /// Returns the stored value of a record without parts, with this mark.
    pub(crate) fn add_to(&self, key: &str, value: &[u8]) -> Result<Bytes, StoreError> {
        write(key, value, &Marks::from([(WHOLE_RECORD.to_owned(), self.clone())]))
    }

    /// Whether both name the same entry of the same file.
    pub fn is_same_entry(&self, other: &Self) -> bool {
        self.file == other.file && self.name == other.name
    }

    /// Adds the note `outdated:FIELD`, because something other than the file has changed a write-only field.
    pub fn outdate(&mut self, field: &str) {
        self.notes.insert(format!("outdated:{field}"), String::new());
    }

    /// Returns `None` for a declaration that only has a precondition.
    pub(super) fn validate(declaration: Declaration, bytes_max: usize) -> Result<Option<Self>, Status> {
        let Declaration { file, name, notes, .. } = declaration;
        for (field, text, bytes_max) in [("file", &file, FILE_BYTES_MAX), ("name", &name, NAME_BYTES_MAX)] {
            if text.len() > bytes_max || text.contains(char::is_control) {
                return Err(Status::invalid_argument(format!(
                    "declaration.{field}: expected at most {bytes_max} bytes, without control characters"
                )));
            }
        }
        let mark = Self { file, name, notes };
        let bytes = serde_json::to_vec(&mark).map_or(usize::MAX, |json| json.len());
        if bytes > bytes_max {
            let description = format!("{bytes} bytes, expected at most {bytes_max}");
            return Err(invalid_field("declaration", description));
        }
        Ok((mark != Self::default()).then_some(mark))
    }

    pub(super) fn into_declaration(self) -> Declaration {
        Declaration { file: self.file, name: self.name, notes: self.notes, expected: None }
    }
}

pub(super) fn read(record: &Record) -> Result<Marks, StoreError> {
    let envelope = serde_json::from_slice::<Envelope>(&record.value);
    Ok(envelope.map_err(|error| StoreError::corrupt(&record.key, error))?.declared)
}

/// Returns `value` with its marks replaced.
pub(super) fn write(key: &str, value: &[u8], marks: &Marks) -> Result<Bytes, StoreError> {
    let corrupt = |error: serde_json::Error| StoreError::corrupt(key, error);
    let mut envelope: Map<String, Value> = serde_json::from_slice(value).map_err(corrupt)?;
    envelope.insert("declared".to_owned(), serde_json::to_value(marks).map_err(corrupt)?);
    Ok(Value::Object(envelope).to_string().into())
}

#[cfg(test)]
mod tests {
    use metadata_store::{Version, encode, rewrite};

    use super::*;
    use crate::fixtures::{Item, item};

    #[test]
    fn stored_mark_survives_an_ordinary_update() {
        let mark = Mark::validate(Declaration::new("shop", "web"), 100).unwrap().unwrap();
        let marks = Marks::from([(WHOLE_RECORD.to_owned(), mark.clone())]);
        let created = write("/x", &encode(&item("a")).unwrap(), &marks).unwrap();
        assert!(
            String::from_utf8_lossy(&created).contains(r#""declared":{"":{"file":"shop","name":"web"}}"#)
        );

        let value = rewrite("/x", &item("b"), &created).unwrap();

        let record = Record { key: "/x".to_owned(), value, version: Version(2) };
        assert_eq!(record.decode::<Item>().unwrap(), item("b"));
        assert_eq!(Mark::of(&record).unwrap(), Some(mark));
    }

    #[test]
    fn oversized_or_unprintable_declarations_are_rejected() {
        let mut noted = Declaration::new("shop", "web");
        noted.notes.insert("a".to_owned(), "x".repeat(4_096));
        for declaration in [noted, Declaration::new(&"x".repeat(256), ""), Declaration::new("", "a\n")] {
            assert!(Mark::validate(declaration, 4_096).is_err());
        }
    }
}
