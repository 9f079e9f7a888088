//! Validates tags and key-value notes.

use fiberlb_proto::v1::{self, Note};

use super::{Invalid, validate_text};
use crate::metadata::notes::Notes;

const TAGS_MAX: usize = 250;
const NOTES_MAX: usize = 16;

/// Merges the requested notes into the current ones. Tags are replaced as a whole, and an empty value removes
/// its note.
pub(super) fn notes(requested: Option<&v1::Notes>, current: Notes) -> Result<Notes, Invalid> {
    let Some(requested) = requested else { return Ok(current) };
    let mut notes = current;
    if let Some(v1::Tags { tags }) = &requested.tags {
        if tags.len() > TAGS_MAX {
            let found = format!("a list of {}", tags.len());
            return Err(Invalid::new("tags", found, format!("at most {TAGS_MAX}")));
        }
        let tag = |tag: &String| validate_text("tags", Some(tag), String::new());
        notes.tags = tags.iter().map(tag).collect::<Result<_, _>>()?;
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
        ..=NOTES_MAX => Ok(notes),
        found => Err(Invalid::new("notes", found, format!("at most {NOTES_MAX}"))),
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
    fn omitted_notes_are_kept_and_empty_ones_removed() {
        let tags = v1::Tags { tags: vec!["b".to_owned(), "a".to_owned(), "b".to_owned()] };
        let first = v1::Notes { tags: Some(tags), ..note("vip_subnet_id", "x") };
        let first = notes(Some(&first), Notes::default()).unwrap();
        assert_eq!(first.tags.iter().collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(notes(None, first.clone()).unwrap(), first);
        let second = notes(Some(&note("vip_subnet_id", "")), first.clone()).unwrap();
        assert_eq!(second, Notes { others: Default::default(), ..first });
        assert!(notes(Some(&note("a", "\n")), Notes::default()).is_err());
    }
}
