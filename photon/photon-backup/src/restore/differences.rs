//! Lists what a single restore did not bring back as it was.
//!
//! The saved and the restored resource are compared as JSON, so a field that the restore drops is listed even if
//! no code knows it. Each kind has a table of [`Field`]s that names them for the user, and a test that the table
//! covers its record.

use std::collections::BTreeSet;

use serde_json::Value;

use super::gaps;
use crate::backup::scope::Gap;

/// A stored field of a resource.
pub(super) struct Field {
    name: &'static str,
    /// The user's name for it. `None` for a field that may differ, such as an ID or a counter.
    label: Option<&'static str>,
}

/// A field that is either restored or listed.
pub(super) const fn setting(name: &'static str, label: &'static str) -> Field {
    Field { name, label: Some(label) }
}

/// A field that the cloud derives or assigns.
pub(super) const fn derived(name: &'static str) -> Field {
    Field { name, label: None }
}

/// Returns the settings that differ between two JSON objects. `explain` gets a field's stored name.
pub(super) fn compare(
    fields: &[Field],
    saved: &Value,
    restored: &Value,
    explain: impl Fn(&str) -> &'static str,
) -> Vec<Gap> {
    let objects = [saved, restored].into_iter().filter_map(Value::as_object);
    let names: BTreeSet<&String> = objects.flat_map(|object| object.keys()).collect();
    let mut differences = Vec::new();
    for name in names.into_iter().filter(|name| saved[name] != restored[name]) {
        let field = fields.iter().find(|field| field.name == name);
        let label = field.map_or(Some(name.as_str()), |field| field.label);
        differences.extend(label.map(|label| Gap::new(label, explain(name))));
    }
    differences
}

pub(super) fn print(differences: &[Gap]) {
    gaps::print("Not as in the backup:", differences);
}

/// Returns the fields of the struct `T` that the table lacks.
#[cfg(test)]
pub(super) fn uncovered<T: serde::de::DeserializeOwned>(fields: &[Field]) -> Vec<&'static str> {
    use serde::de::{Deserializer, Error as _, Visitor, value::Error};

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

    let mut names: &[&str] = &[];
    let result = T::deserialize(FieldNames(&mut names));
    assert!(result.is_err() && !names.is_empty(), "expected a struct without flattened fields");
    names.iter().copied().filter(|name| fields.iter().all(|field| field.name != *name)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const FIELDS: &[Field] = &[derived("id"), setting("size", "the size"), setting("tags", "the tags")];

    #[test]
    fn changed_and_unknown_fields_are_listed() {
        let saved = json!({ "id": 1, "size": 5, "tags": ["a"], "newer": true });
        let restored = json!({ "id": 2, "size": 5 });

        let differences = compare(FIELDS, &saved, &restored, |_| "dropped");

        let lines: Vec<_> = differences.iter().map(Gap::to_string).collect();
        assert_eq!(lines, ["newer: dropped", "the tags: dropped"]);
    }

    #[test]
    fn field_without_an_entry_is_found() {
        assert_eq!(uncovered::<Gap>(&[derived("subject")]), ["reason"]);
    }
}
