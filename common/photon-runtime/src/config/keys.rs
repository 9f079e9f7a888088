//! The keys of a configuration.

use figment::{
    Provider as _,
    providers::Serialized,
    value::{Dict, Value},
};
use serde::Serialize;

/// The keys of all settings of a configuration, such as `server.listen`. Sections that a default leaves out are not among
/// them.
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
