//! Detects misspelled environment variables, such as `FLAREDB_SERVER_LISTEN` for `FLAREDB__SERVER__LISTEN`.

use serde::Serialize;

use super::{Sources, keys::keys, layer::variable_prefix};

/// Returns a warning for each variable that is ignored because it uses single underscores as separators.
pub(crate) fn misspelled_variable_warnings<C: Serialize + Default>(sources: &Sources) -> Vec<String> {
    let prefix = variable_prefix(sources.service);
    let to_variable_name = |key: &str, separator: &str| key.to_ascii_uppercase().replace('.', separator);
    let warning_for = |key: String| {
        let intended = format!("{prefix}{}", to_variable_name(&key, "__"));
        let misspelled = format!("{}{}", &prefix[..prefix.len() - 1], to_variable_name(&key, "_"));
        let is_set = sources.variables.iter().any(|(name, _)| *name == misspelled);
        is_set.then(|| format!("environment variable {misspelled} is not read; did you mean {intended}?"))
    };
    keys::<C>().into_iter().filter_map(warning_for).collect()
}
