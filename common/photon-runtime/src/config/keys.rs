//! The keys of a configuration.

use figment::{
    Provider as _,
    providers::Serialized,
    value::{Dict, Value},
};
use serde::Serialize;

/// Returns the keys of all settings, such as `server.listen`, except those in sections that are absent by
/// default.
pub fn keys<C: Serialize + Default>() -> Vec<String> {
    let Ok(defaults) = Serialized::defaults(C::default()).data() else { return Vec::new() };
    let mut keys = Vec::new();
    defaults.values().for_each(|values| collect(values, "", &mut keys));
    keys
}

fn collect(values: &Dict, section: &str, keys: &mut Vec<String>) {
    for (name, value) in values {
        let key = if section.is_empty() { name.clone() } else { format!("{section}.{name}") };
        match value {
            Value::Dict(_, values) => collect(values, &key, keys),
            _ => keys.push(key),
        }
    }
}
