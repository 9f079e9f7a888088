//! Records that are written anew keep what a newer process has put into them.
//!
//! While processes are replaced one by one, old ones change records that new ones have written. What an old one does not know it cannot
//! decide about, so it leaves it as it is. What it would misread has another schema, and is refused before.

use bytes::Bytes;
use serde_json::Value;

use crate::{Entity, StoreError, decode, encode};

/// The value of a record, in place of the one that was read `before`.
///
/// # Errors
/// When `before` is no such record.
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
    let read = |value: &[u8]| {
        serde_json::from_slice::<Value>(value).map_err(|error| StoreError::corrupt(key, error))
    };
    let (mut whole, known, before) = (read(&after)?, read(known)?, read(before)?);
    // What is missing in a later schema is missing on purpose.
    if known["schema"] != before["schema"] {
        return Ok(after);
    }
    keep(&mut whole, &known, before);
    Ok(whole.to_string().into())
}

/// Puts into `after` what was there `before` and is not `known`.
fn keep(after: &mut Value, known: &Value, before: Value) {
    match (after, known, before) {
        (Value::Object(after), Value::Object(known), Value::Object(before)) => {
            for (name, value) in before {
                let Some(known) = known.get(&name) else {
                    after.entry(name).or_insert(value);
                    continue;
                };
                if let Some(after) = after.get_mut(&name) {
                    keep(after, known, value);
                }
            }
        }
        // What has an id may move within its list, and is found again by that.
        (Value::Array(after), Value::Array(known), Value::Array(before)) => {
            for (known, before) in known.iter().zip(before) {
                let Some(id) = known.get("id") else { continue };
                if let Some(after) = after.iter_mut().find(|after| after.get("id") == Some(id)) {
                    keep(after, known, before);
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
    fn what_a_newer_process_has_written_stays() {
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

        let without = Item { label: None, ..item.clone() };
        let written: Value = serde_json::from_slice(&rewrite("/x", &without, &newer).unwrap()).unwrap();
        assert!(written["record"]["label"].is_null(), "what is taken away goes whole");
        assert_eq!(rewrite("/x", &without, &encode(&item).unwrap()).unwrap(), encode(&without).unwrap());
    }

    #[test]
    fn what_is_in_a_list_keeps_its_own_when_it_moves() {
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
