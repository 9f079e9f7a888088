//! Configuration: built-in defaults, then a file (TOML or JSON), then `<SERVICE>__A__B` variables, then
//! `--set a.b=c`.
//!
//! Later layers override earlier ones key by key. Any problem is reported as one [`ConfigError`] that names
//! the value's origin (file, exact variable name or flag), the key, the value and the accepted values. An
//! unknown key is an error, with the closest known key as a suggestion, because silently ignoring a misspelt
//! limit is worse than having no limit.
//!
//! Services embed the four sections of [`CommonRef`] in their own struct, with
//! `#[serde(default, deny_unknown_fields)]` on it and on every section.

mod check;
mod common;
mod error;
mod explain;
mod keys;
mod layer;
mod preflight;
mod schema;
mod syntax;
mod unknown_variables;

use std::path::PathBuf;

use figment::{Figment, providers::Serialized, value::Value};
use serde::{Serialize, de::DeserializeOwned};

use self::layer::Layer;
pub(crate) use self::{
    check::check_common, schema::schema, syntax::toml_problem,
    unknown_variables::misspelled_variable_warnings,
};
pub use self::{
    common::{AuthConfig, CommonRef, HasCommon, LogConfig, LogFormat, ServerConfig, TlsConfig},
    error::{ConfigError, Origin},
    keys::keys,
    preflight::{check_address, check_writable_dir, lacks_inodes},
};

#[allow(deprecated, reason = "released names keep their paths")]
pub use crate::deprecated::check_folder;

/// Where a configuration is read from. Nothing here is read before [`load`] is called.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    /// The service's name; `flaredb` reads variables that start with `FLAREDB__`.
    pub service: &'static str,
    /// The config file, TOML unless its name ends in `.json`.
    pub file: Option<PathBuf>,
    /// Environment variables. Those without the service's prefix are ignored.
    pub variables: Vec<(String, String)>,
    /// `key=value` settings from the command line.
    pub settings: Vec<String>,
}

impl Sources {
    /// Creates sources that include this process's environment variables.
    pub fn of_process(service: &'static str, file: Option<PathBuf>, settings: Vec<String>) -> Self {
        let variables = std::env::vars_os()
            .map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()))
            .collect();
        Self { service, file, variables, settings }
    }

    fn layers(&self) -> Result<Vec<Layer>, ConfigError> {
        let file = self.file.iter().map(|path| Layer::file(path));
        let variables = self
            .variables
            .iter()
            .filter_map(|(name, value)| Layer::variable(self.service, name, value).map(Ok));
        let settings = self.settings.iter().map(|setting| Layer::setting(setting));
        file.chain(variables).chain(settings).collect()
    }
}

/// Loads a configuration, validates the common sections, and then calls `validate`.
///
/// # Errors
/// The first problem found, with the origin of the offending value.
pub fn load<C>(sources: &Sources, validate: fn(&C) -> Result<(), ConfigError>) -> Result<C, ConfigError>
where
    C: Serialize + DeserializeOwned + Default + HasCommon,
{
    let merged = MergedLayers::merge(Figment::from(Serialized::defaults(C::default())), sources)?;
    // `Figment::extract` would compile the deserializer of each section six times.
    let config: C = merged.root.deserialize().map_err(|error| merged.explain(error))?;
    check_common(&config.common()).and_then(|()| validate(&config)).map_err(|error| merged.locate(error))?;
    Ok(config)
}

/// The merged configuration, which tracks the origin of each value.
struct MergedLayers {
    figment: Figment,
    layers: Vec<Layer>,
    root: Value,
}

impl MergedLayers {
    fn merge(defaults: Figment, sources: &Sources) -> Result<Self, ConfigError> {
        let layers = sources.layers()?;
        let mut figment = defaults;
        for (index, layer) in layers.iter().enumerate() {
            figment = figment.merge(layer.provider(index));
        }
        let root = figment.find_value("").map_err(|error| explain::explain(error, None, None))?;
        Ok(Self { figment, layers, root })
    }

    /// The innermost value along a path. It stops at a list, whose elements all come from one layer.
    fn innermost(&self, path: &[String]) -> &Value {
        let mut value = &self.root;
        for step in path {
            let Some(child) = value.as_dict().and_then(|table| table.get(step)) else { break };
            value = child;
        }
        value
    }

    fn origin(&self, metadata: Option<&figment::Metadata>) -> Option<Origin> {
        let index: usize = metadata?.name.parse().ok()?;
        self.layers.get(index).map(|layer| layer.origin().clone())
    }

    /// Adds the offending value's origin to a validation error.
    fn locate(&self, error: ConfigError) -> ConfigError {
        error.with_origin(|key| self.origin(self.figment.find_metadata(key)))
    }

    fn explain(&self, error: figment::Error) -> ConfigError {
        let tag = self.innermost(&error.path).tag();
        let origin = self.origin(self.figment.get_metadata(tag));
        let value = self.figment.find_value(error.path.as_slice()).ok();
        explain::explain(error, origin, value)
    }
}
