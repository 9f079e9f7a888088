//! Finds the settings that a restore did not bring back as they were.
//!
//! The saved and the restored resource are compared as JSON, so a field that the restore drops is found even if
//! no code knows it. Each kind has a table of [`Field`]s that names them for the user, and a test that the table
//! covers its record.

use std::collections::BTreeSet;

use serde::de::{DeserializeOwned, Deserializer, Error as _, Visitor, value::Error};
use serde_json::Value;

/// A stored field of a resource.
#[derive(Debug)]
#[non_exhaustive]
pub struct Field {
    name: &'static str,
    /// The user's name for it. `None` for a field that may differ, such as an ID or a counter.
    label: Option<&'static str>,
}

/// A field that is either restored or listed.
pub const fn setting(name: &'static str, label: &'static str) -> Field {
    Field { name, label: Some(label) }
}

/// A field that the cloud derives or assigns.
pub const fn derived(name: &'static str) -> Field {
    Field { name, label: None }
}

/// Returns the stored name and the label of each setting that differs between two JSON objects.
pub fn changed(fields: &[Field], saved: &Value, restored: &Value) -> Vec<(String, String)> {
    let objects = [saved, restored].into_iter().filter_map(Value::as_object);
    let names: BTreeSet<&String> = objects.flat_map(|object| object.keys()).collect();
    let mut changed = Vec::new();
    for name in names.into_iter().filter(|name| saved[name] != restored[name]) {
        let field = fields.iter().find(|field| field.name == name);
        let label = field.map_or(Some(name.as_str()), |field| field.label);
        changed.extend(label.map(|label| (name.clone(), label.to_owned())));
    }
    changed
}

/// Returns the fields of `T` that the table lacks, or `None` unless it is a struct without flattened fields.
pub fn uncovered<T: DeserializeOwned>(fields: &[Field]) -> Option<Vec<&'static str>> {
    let mut names: &[&str] = &[];
    drop(T::deserialize(FieldNames(&mut names)));
    let missing = names.iter().copied().filter(|name| fields.iter().all(|field| field.name != *name));
    (!names.is_empty()).then(|| missing.collect())
}

struct FieldNames<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for FieldNames<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, Error> {
        Err(Error::custom("only the names are read"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        *self.0 = names;
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::OwnerRecord;

    #[test]
    fn changed_and_unknown_fields_are_found() {
        let fields = [derived("id"), setting("size", "the size"), setting("tags", "the tags")];
        let saved = json!({ "id": 1, "size": 5, "tags": ["a"], "newer": true });

        let changed = changed(&fields, &saved, &json!({ "id": 2, "size": 5 }));

        assert!(changed.iter().map(|(_, label)| label).eq(["newer", "the tags"]));
    }

    #[test]
    fn field_without_an_entry_is_found() {
        assert_eq!(uncovered::<OwnerRecord>(&[derived("id")]), Some(vec!["project"]));
    }
}
