//! Validates tags and other client annotations.

use prismnet_proto::v1::{self, Note};

use super::{Invalid, ensure_max_len, validate_text};
use crate::metadata::records::Annotations;

const TAGS_MAX: usize = 250;
const EXTRA_FIELDS_MAX: usize = 16;

/// Applies the requested annotations to the current ones. An empty value removes a field.
pub(super) fn notes(requested: Option<&v1::Notes>, current: Annotations) -> Result<Annotations, Invalid> {
    let Some(requested) = requested else { return Ok(current) };
    let mut notes = current;
    if let Some(v1::Tags { tags }) = &requested.tags {
        let tag = |tag: &String| validate_text("tags", Some(tag), String::new());
        notes.tags = ensure_max_len("tags", tags, TAGS_MAX)?.iter().map(tag).collect::<Result<_, _>>()?;
    }
    for Note { name, value } in &requested.others {
        let name = validate_text("notes", Some(name), String::new())?;
        let value = validate_text(&name, Some(value), String::new())?;
        match value.is_empty() {
            true => drop(notes.others.remove(&name)),
            false => drop(notes.others.insert(name, value)),
        }
    }
    match notes.others.len() {
        ..=EXTRA_FIELDS_MAX => Ok(notes),
        count => Err(Invalid::new("notes", count, format!("at most {EXTRA_FIELDS_MAX}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(name: &str, value: &str) -> v1::Notes {
        let others = vec![Note { name: name.to_owned(), value: value.to_owned() }];
        v1::Notes { tags: None, others }
    }

    #[test]
    fn omitted_fields_are_kept_and_empty_values_removed() {
        let tags = v1::Tags { tags: vec!["b".to_owned(), "a".to_owned(), "b".to_owned()] };
        let first = v1::Notes { tags: Some(tags), ..note("qos_policy_id", "x") };
        let first = notes(Some(&first), Annotations::default()).unwrap();
        assert_eq!(first.tags.iter().collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(notes(None, first.clone()).unwrap(), first);
        let second = notes(Some(&note("qos_policy_id", "")), first.clone()).unwrap();
        assert_eq!(second, Annotations { others: Default::default(), ..first });
        assert!(notes(Some(&note("a", "\n")), Annotations::default()).is_err());
    }
}
