//! Preserves unknown fields when a record is updated.
//!
//! During a rolling upgrade, old processes update records that newer ones wrote, and must not drop the fields
//! that they do not know. An incompatible record has a newer schema, and is already rejected when it is read.

use bytes::Bytes;
use serde_json::Value;

use crate::{Entity, StoreError, decode, encode};

/// Encodes `record`, keeping the unknown fields of its previous value, `before`.
///
/// # Errors
/// [`StoreError::Corrupt`] if `before` is not a valid `E`.
pub fn rewrite<E: Entity>(key: &str, record: &E, before: &[u8]) -> Result<Bytes, StoreError> {
    let after = encode(record)?;
    let known = encode(&decode::<E>(key, before)?)?;
    with_unknown_fields(key, after, &known, before)
}

/// `known` is `before` without the fields that this program does not know.
fn with_unknown_fields(key: &str, after: Bytes, known: &[u8], before: &[u8]) -> Result<Bytes, StoreError> {
    if known == before {
        return Ok(after);
    }
    let parse = |value: &[u8]| {
        serde_json::from_slice::<Value>(value).map_err(|error| StoreError::corrupt(key, error))
    };
    let mut merged = parse(&after)?;
    let known = parse(known)?;
    let before = parse(before)?;
    // Fields that a schema upgrade removed must stay removed.
    if known["schema"] != before["schema"] {
        return Ok(after);
    }
    merge_unknown_fields(&mut merged, &known, before);
    Ok(merged.to_string().into())
}

/// Recursively copies into `after` the fields that are in `before` but not in `known`.
fn merge_unknown_fields(after: &mut Value, known: &Value, before: Value) {
    match (after, known, before) {
        (Value::Object(after), Value::Object(known), Value::Object(before)) => {
            for (name, value) in before {
                let Some(known) = known.get(&name) else {
                    after.entry(name).or_insert(value);
                    continue;
                };
                if let Some(after) = after.get_mut(&name) {
                    merge_unknown_fields(after, known, value);
                }
            }
        }
        // Array elements may have been reordered, so they are matched by `id`, or else by their known fields.
        (Value::Array(after), Value::Array(known), Value::Array(before)) => {
            for (known, before) in known.iter().zip(before) {
                if *known == before {
                    continue;
                }
                let is_same = |after: &Value| match known.get("id") {
                    Some(id) => after.get("id") == Some(id),
                    None => after == known,
                };
                if let Some(after) = after.iter_mut().find(|after| is_same(after)) {
                    merge_unknown_fields(after, known, before);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};
    use uuid::Uuid;

    use super::*;

    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    struct Item {
        name: String,
        label: Option<Label>,
        sizes: Vec<Size>,
    }

    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    struct Label {
        color: String,
    }

    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
    struct Size {
        id: Uuid,
        price: u32,
    }

    impl Entity for Item {
        const KIND: &'static str = "Item";
        const SCHEMA: u32 = 1;
    }

    #[test]
    fn unknown_fields_are_preserved() {
        let label = Label { color: "red".to_owned() };
        let item = Item { name: "a".to_owned(), label: Some(label), sizes: Vec::new() };
        let mut newer: Value = serde_json::from_slice(&encode(&item).unwrap()).unwrap();
        newer["record"]["tags"] = vec!["a"].into();
        newer["record"]["label"]["font"] = 7.into();
        let newer = newer.to_string().into_bytes();

        let label = Label { color: "blue".to_owned() };
        let changed = Item { name: "b".to_owned(), label: Some(label), ..item.clone() };
        let written = rewrite("/x", &changed, &newer).unwrap();
        assert_eq!(decode::<Item>("/x", &written).unwrap(), changed);
        let written: Value = serde_json::from_slice(&written).unwrap();
        assert_eq!(written["record"]["tags"][0], "a");
        assert_eq!(written["record"]["label"]["font"], 7);

        let unlabelled = Item { label: None, ..item.clone() };
        let written: Value = serde_json::from_slice(&rewrite("/x", &unlabelled, &newer).unwrap()).unwrap();
        assert!(written["record"]["label"].is_null(), "a removed object loses its unknown fields");
        assert_eq!(
            rewrite("/x", &unlabelled, &encode(&item).unwrap()).unwrap(),
            encode(&unlabelled).unwrap()
        );
    }

    #[test]
    fn unknown_fields_follow_reordered_elements() {
        let sizes = [1, 2, 3].map(|price| Size { id: Uuid::now_v7(), price });
        let mut item = Item { sizes: sizes.to_vec(), ..Item::default() };
        let mut newer: Value = serde_json::from_slice(&encode(&item).unwrap()).unwrap();
        for (index, stock) in [10, 20, 30].into_iter().enumerate() {
            newer["record"]["sizes"][index]["stock"] = stock.into();
        }
        item.sizes.remove(0);
        item.sizes.swap(0, 1);
        let written = rewrite("/x", &item, newer.to_string().as_bytes()).unwrap();
        assert_eq!(decode::<Item>("/x", &written).unwrap(), item);
        let written: Value = serde_json::from_slice(&written).unwrap();
        let sizes = &written["record"]["sizes"];
        assert_eq!(sizes[0]["stock"], 30);
        assert_eq!(sizes[1]["stock"], 20);
    }
}
