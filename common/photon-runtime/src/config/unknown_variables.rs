//! Variables that look like a setting and are none: `FLAREDB_SERVER_LISTEN` for `FLAREDB__SERVER__LISTEN`.

use serde::Serialize;

use super::{Sources, keys::keys, layer::variable_prefix};

/// A sentence about each variable that has one underscore where two are read.
pub(crate) fn unread_variables<C: Serialize + Default>(sources: &Sources) -> Vec<String> {
    let prefix = variable_prefix(sources.service);
    let name = |key: &str, joint: &str| key.to_ascii_uppercase().replace('.', joint);
    let unread = |key: String| {
        let meant = format!("{prefix}{}", name(&key, "__"));
        let given = format!("{}{}", &prefix[..prefix.len() - 1], name(&key, "_"));
        let is_set = sources.variables.iter().any(|(name, _)| *name == given);
        is_set.then(|| format!("environment variable {given} is not read; did you mean {meant}?"))
    };
    keys::<C>().into_iter().filter_map(unread).collect()
}
