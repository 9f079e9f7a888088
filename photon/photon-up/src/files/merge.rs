//! Three-way merge of TOML configuration files.

use toml::{Table, Value};
use toml_edit::{DocumentMut, Item, TableLike};

/// Applies the changes between `base` and `desired` to `edited`, except for settings that `edited` has
/// changed itself. Returns `None` if an input is not valid TOML.
pub(super) fn merge(edited: &str, base: &str, desired: &str) -> Option<String> {
    let mut document: DocumentMut = edited.parse().ok()?;
    let source: DocumentMut = desired.parse().ok()?;
    let edited: Table = edited.parse().ok()?;
    let base: Table = base.parse().ok()?;
    let desired: Table = desired.parse().ok()?;
    update(document.as_table_mut(), source.as_table(), [&edited, &base, &desired]);
    Some(document.to_string())
}

fn update(target: &mut dyn TableLike, source: &dyn TableLike, [edited, base, desired]: [&Table; 3]) {
    for key in base.keys().chain(desired.keys()).filter(|key| base.get(*key) != desired.get(*key)) {
        let target_section = target.get_mut(key).and_then(Item::as_table_like_mut);
        let source_section = source.get(key).and_then(Item::as_table_like);
        let sections = target_section.zip(source_section);
        match (sections, [edited, base, desired].map(|table| table.get(key))) {
            (
                Some((target, source)),
                [Some(Value::Table(edited)), Some(Value::Table(base)), Some(Value::Table(desired))],
            ) => {
                update(target, source, [edited, base, desired]);
            }
            (_, [edited, base, _]) if edited == base => match source.get(key).cloned() {
                Some(mut item) => {
                    let slot = target.entry(key).or_insert(Item::None);
                    if let Some((new, old)) = item.as_value_mut().zip(slot.as_value()) {
                        *new.decor_mut() = old.decor().clone();
                    }
                    *slot = item;
                }
                None => drop(target.remove(key)),
            },
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_keeps_edits_and_comments_and_updates_other_keys() {
        let base = "[s]\nfollows = 1\nedited = 1\ndeleted = 1\nobsolete = 1\n";
        let desired = "[s]\nfollows = 2\nedited = 2\ndeleted = 2\nnew = 2\n";
        let edited = "[s]\n# above\nfollows = 1 # beside\nedited = 9\nobsolete = 1\n\n[mine]\nkey = 9\n";
        let merged = merge(edited, base, desired).unwrap();
        assert_eq!(merged, "[s]\n# above\nfollows = 2 # beside\nedited = 9\nnew = 2\n\n[mine]\nkey = 9\n");
        assert_eq!(merge(&merged, base, desired).unwrap(), merged, "after an interrupted start");
        assert_eq!(merge("[s", base, desired), None);
    }
}
