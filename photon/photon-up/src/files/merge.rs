//! Three-way merge of a configuration file. Pure.

use toml::{Table, Value};
use toml_edit::{DocumentMut, Item, TableLike};

/// `edited` with the changes from `base` to `wanted`, except where it differs from `base` itself. `None`: it is no TOML.
pub(super) fn merge(edited: &str, base: &str, wanted: &str) -> Option<String> {
    let (mut document, source): (DocumentMut, DocumentMut) = (edited.parse().ok()?, wanted.parse().ok()?);
    update(
        document.as_table_mut(),
        source.as_table(),
        [&edited.parse().ok()?, &base.parse().ok()?, &wanted.parse().ok()?],
    );
    Some(document.to_string())
}

fn update(target: &mut dyn TableLike, source: &dyn TableLike, [edited, base, wanted]: [&Table; 3]) {
    for key in base.keys().chain(wanted.keys()).filter(|key| base.get(*key) != wanted.get(*key)) {
        let sections = target
            .get_mut(key)
            .and_then(Item::as_table_like_mut)
            .zip(source.get(key).and_then(Item::as_table_like));
        match (sections, [edited, base, wanted].map(|table| table.get(key))) {
            (
                Some((target, source)),
                [Some(Value::Table(edited)), Some(Value::Table(base)), Some(Value::Table(wanted))],
            ) => {
                update(target, source, [edited, base, wanted]);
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
    fn edits_and_comments_stay_while_the_rest_follows() {
        let base = "[s]\nfollows = 1\nedited = 1\ndeleted = 1\nobsolete = 1\n";
        let wanted = "[s]\nfollows = 2\nedited = 2\ndeleted = 2\nnew = 2\n";
        let edited = "[s]\n# above\nfollows = 1 # beside\nedited = 9\nobsolete = 1\n\n[mine]\nkey = 9\n";
        let merged = merge(edited, base, wanted).unwrap();
        assert_eq!(merged, "[s]\n# above\nfollows = 2 # beside\nedited = 9\nnew = 2\n\n[mine]\nkey = 9\n");
        assert_eq!(merge(&merged, base, wanted).unwrap(), merged, "after an interrupted start");
        assert_eq!(merge("[s", base, wanted), None);
    }
}
