//! Validates tags and key-value notes.

use fiberlb_proto::v1;
use photon_records::Annotations;

use super::InvalidField;

/// Merges the requested notes into the current ones. Tags are replaced as a whole, and an empty value removes
/// its note.
pub(super) fn notes(
    requested: Option<&v1::Notes>,
    current: Annotations,
) -> Result<Annotations, InvalidField> {
    let Some(requested) = requested else { return Ok(current) };
    let tags = requested.tags.as_ref().map(|tags| tags.tags.as_slice());
    let others = requested.others.iter().map(|note| (note.name.as_str(), note.value.as_str()));
    current.update(tags, others)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(name: &str, value: &str) -> v1::Notes {
        let others = vec![v1::Note { name: name.to_owned(), value: value.to_owned() }];
        v1::Notes { tags: None, others }
    }

    #[test]
    fn omitted_notes_are_kept_and_empty_ones_removed() {
        let tags = v1::Tags { tags: vec!["b".to_owned(), "a".to_owned(), "b".to_owned()] };
        let first = v1::Notes { tags: Some(tags), ..note("vip_subnet_id", "x") };
        let first = notes(Some(&first), Annotations::default()).unwrap();
        assert_eq!(first.tags.iter().collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(notes(None, first.clone()).unwrap(), first);
        let second = notes(Some(&note("vip_subnet_id", "")), first.clone()).unwrap();
        assert_eq!(second.tags, first.tags);
        assert!(second.others.is_empty());
        assert!(notes(Some(&note("a", "\n")), Annotations::default()).is_err());
    }
}
