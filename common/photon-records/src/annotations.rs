//! Tags and other client data that a service stores without interpreting them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::validation::{InvalidField, validate_len, validate_text};

const TAGS_MAX: usize = 250;
const OTHERS_MAX: usize = 16;

/// A resource's annotations. The field names are stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Annotations {
    /// The resource's tags.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub tags: BTreeSet<String>,
    /// Fields of a compatibility API that the service only stores and returns, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub others: BTreeMap<String, String>,
}

impl Annotations {
    /// Whether there are neither tags nor other fields.
    pub fn is_empty(&self) -> bool {
        self.tags.is_empty() && self.others.is_empty()
    }

    /// Replaces the tags, if given, and sets the named fields. An empty value removes a field.
    ///
    /// # Errors
    /// If a string fails [`validate_text`], or there are more than 250 tags or 16 other fields.
    pub fn update<'a>(
        mut self,
        tags: Option<&[String]>,
        others: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, InvalidField> {
        if let Some(tags) = tags {
            validate_len("tags", tags, TAGS_MAX)?;
            self.tags = tags.iter().map(|tag| validate_text("tags", tag)).collect::<Result<_, _>>()?;
        }
        for (name, value) in others {
            let name = validate_text("notes", name)?;
            let value = validate_text(&name, value)?;
            if value.is_empty() {
                self.others.remove(&name);
            } else {
                self.others.insert(name, value);
            }
        }
        if self.others.len() > OTHERS_MAX {
            return Err(InvalidField::new("notes", self.others.len(), format!("at most {OTHERS_MAX}")));
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn update_keeps_omitted_tags_and_removes_empty_fields() {
        let tags = ["b", "a", "b"].map(str::to_owned);
        let first = Annotations::default().update(Some(&tags), [("qos", "x")]).unwrap();
        assert_eq!(serde_json::to_string(&first).unwrap(), r#"{"tags":["a","b"],"others":{"qos":"x"}}"#);
        let second = first.update(None, [("qos", "")]).unwrap();
        assert_eq!(serde_json::to_string(&second).unwrap(), r#"{"tags":["a","b"]}"#);
        assert!(second.update(None, [("qos", "\n")]).is_err());
    }
}
