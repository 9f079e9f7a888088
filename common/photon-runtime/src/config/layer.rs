//! One layer of configuration: a file, a variable or a flag, with its origin for error messages.
//!
//! Each variable and each flag is a separate layer, so that figment can trace a value to the exact variable.

use std::path::{Path, PathBuf};

use figment::{
    Metadata, Profile, Provider,
    util::nest,
    value::{Dict, Map, Value},
};

use super::{
    ConfigError, Origin,
    syntax::{toml_problem, without_value},
};
use crate::read_text;

/// The values from one origin.
#[derive(Debug)]
pub(super) struct Layer {
    origin: Origin,
    values: Dict,
}

impl Layer {
    /// Reads a config file as JSON if its extension is `.json`, otherwise as TOML.
    pub(super) fn file(path: &Path) -> Result<Self, ConfigError> {
        let file = path.to_owned();
        match read_text(path).map(|text| parse(path, &text)) {
            Ok(Ok(values)) => Ok(Self { origin: Origin::File(file), values }),
            Ok(Err(message)) => Err(ConfigError::Syntax { file, message }),
            Err(source) => Err(ConfigError::Unreadable { key: None, file, source }),
        }
    }

    /// Parses a variable such as `FLAREDB__SERVER__LISTEN=…`. Returns `None` if it lacks the service's
    /// prefix.
    pub(super) fn variable(service: &str, name: &str, value: &str) -> Option<Self> {
        let key = name.strip_prefix(&variable_prefix(service))?.to_ascii_lowercase().replace("__", ".");
        Some(Self { origin: Origin::Variable(name.to_owned()), values: single_key_dict(&key, value) })
    }

    /// Parses the argument of `--set server.listen=…`.
    pub(super) fn setting(setting: &str) -> Result<Self, ConfigError> {
        match setting.split_once('=') {
            Some((key, value)) if key.split('.').all(|part| !part.is_empty()) => {
                Ok(Self { origin: Origin::Flag, values: single_key_dict(key, value) })
            }
            // Do not echo text without a dot: it is not a key, and may be a secret.
            _ => Err(ConfigError::Setting(if setting.contains('.') {
                setting.to_owned()
            } else {
                String::new()
            })),
        }
    }

    pub(super) fn origin(&self) -> &Origin {
        &self.origin
    }

    /// Returns a figment provider named after the layer's index, from which a value's [`Origin`] is
    /// recovered.
    pub(super) fn provider(&self, index: usize) -> impl Provider {
        IndexedProvider { index, values: self.values.clone() }
    }
}

/// Returns the prefix of a service's environment variables.
pub(super) fn variable_prefix(service: &str) -> String {
    format!("{}__", service.to_ascii_uppercase().replace('-', "_"))
}

/// Returns the name of the variable that sets `key`, taking the service prefix from the variable `sibling`.
pub(super) fn variable_for(sibling: &str, key: &str) -> String {
    let service = sibling.split("__").next().unwrap_or_default();
    format!("{service}__{}", key.to_ascii_uppercase().replace('.', "__"))
}

fn parse(path: &Path, text: &str) -> Result<Dict, String> {
    if PathBuf::from(path).extension().is_some_and(|extension| extension == "json") {
        return serde_json::from_str(text).map_err(|error| without_value(&error.to_string()));
    }
    toml::from_str(text).map_err(|error| toml_problem(text, &error))
}

fn single_key_dict(key: &str, value: &str) -> Dict {
    // Never fails: anything that is not a number, bool, array or table is parsed as a string.
    let value = value.parse().unwrap_or_else(|never: std::convert::Infallible| match never {});
    match nest(key, value) {
        Value::Dict(_, values) => values,
        _ => Dict::new(),
    }
}

struct IndexedProvider {
    index: usize,
    values: Dict,
}

impl Provider for IndexedProvider {
    fn metadata(&self) -> Metadata {
        Metadata::named(self.index.to_string())
    }

    fn data(&self) -> figment::Result<Map<Profile, Dict>> {
        Ok(Profile::Default.collect(self.values.clone()))
    }
}
