//! Contexts: named sets of endpoints and credentials, stored in one TOML file per user.
//!
//! The file is `$PHOTON_CONFIG`, else `$XDG_CONFIG_HOME/photon/contexts.toml`, else
//! `~/.config/photon/contexts.toml`. It contains the paths of secrets, never the secrets themselves.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use crate::{config::toml_problem, read_text};

/// The endpoints of a cloud and the user's credentials for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Context {
    /// gRPC endpoints of FlareDB's nodes.
    #[serde(default)]
    pub flaredb_endpoints: Vec<String>,
    /// FlashDNS's gRPC endpoint.
    #[serde(default)]
    pub flashdns_endpoint: Option<String>,
    /// LightningSTOR's gRPC endpoint.
    #[serde(default)]
    pub lightningstor_endpoint: Option<String>,
    /// FiberLB's gRPC endpoint.
    #[serde(default)]
    pub fiberlb_endpoint: Option<String>,
    /// PrismNET's gRPC endpoint.
    #[serde(default)]
    pub prismnet_endpoint: Option<String>,
    /// PlasmaVMC's gRPC endpoint.
    #[serde(default)]
    pub plasmavmc_endpoint: Option<String>,
    /// Client URLs of ChainFire's nodes.
    #[serde(default)]
    pub chainfire_endpoints: Vec<String>,
    /// The cloud's CA certificate.
    pub ca: PathBuf,
    /// File with the bearer token.
    pub token_file: PathBuf,
    /// The user's client certificate.
    #[serde(default)]
    pub cert: Option<PathBuf>,
    /// The private key of the client certificate.
    #[serde(default)]
    pub key: Option<PathBuf>,
}

/// The context file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Contexts {
    /// The name of the default context.
    #[serde(default)]
    pub current: Option<String>,
    /// The contexts, keyed by name.
    #[serde(default)]
    pub contexts: BTreeMap<String, Context>,
}

/// An error from reading, writing or selecting a context.
#[derive(Debug, thiserror::Error)]
pub enum ContextError {
    /// No environment variable gives the location of the context file.
    #[error("neither PHOTON_CONFIG, XDG_CONFIG_HOME nor HOME is set")]
    Nowhere,
    /// The file cannot be read or written.
    #[error("{} cannot be used", file.display())]
    Io {
        /// The path of the context file.
        file: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The file cannot be parsed.
    #[error("{}: {problem}", file.display())]
    Malformed {
        /// The path of the context file.
        file: PathBuf,
        /// The parse error, without quoting the file's contents.
        problem: String,
    },
    /// No context was specified, and no default is set.
    #[error(
        "no context is set: `photon up` writes one, or photon context set NAME --flaredb-endpoint URL \
         --flashdns-endpoint URL --ca FILE --token-file FILE; for a cloud that root has started, use sudo or `photon login`"
    )]
    None,
    /// The requested context does not exist.
    #[error("context {name:?} is not in the context file; it has: {known}")]
    Unknown {
        /// The requested name.
        name: String,
        /// The names of the existing contexts.
        known: String,
    },
}

impl Contexts {
    /// Returns the path of the context file.
    ///
    /// # Errors
    /// [`ContextError::Nowhere`]
    pub fn path() -> Result<PathBuf, ContextError> {
        if let Some(path) = std::env::var_os("PHOTON_CONFIG") {
            return Ok(path.into());
        }
        let home = || Some(PathBuf::from(std::env::var_os("HOME")?).join(".config"));
        let base = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).or_else(home);
        Ok(base.ok_or(ContextError::Nowhere)?.join("photon/contexts.toml"))
    }

    /// Reads the context file. A missing file counts as empty.
    ///
    /// # Errors
    /// If the file cannot be read or parsed.
    pub fn read(path: &Path) -> Result<Self, ContextError> {
        let file = path.to_owned();
        match read_text(path) {
            Ok(text) => toml::from_str(&text).map_err(|error| {
                let problem = toml_problem(&text, &error);
                ContextError::Malformed { file, problem }
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(source) => Err(ContextError::Io { file, source }),
        }
    }

    /// Replaces the context file atomically.
    ///
    /// # Errors
    /// [`ContextError::Io`]
    pub fn write(&self, path: &Path) -> Result<(), ContextError> {
        let io_error = |source| ContextError::Io { file: path.to_owned(), source };
        let text = toml::to_string_pretty(self).map_err(io::Error::other).map_err(io_error)?;
        let partial = path.with_extension("toml.partial");
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).map_err(io_error)?;
        }
        fs::write(&partial, text).map_err(io_error)?;
        fs::rename(&partial, path).map_err(io_error)
    }

    /// The context called `name`, or the current one, with its name.
    ///
    /// # Errors
    /// [`ContextError::None`], [`ContextError::Unknown`]
    pub fn select<'a>(&'a self, name: Option<&'a str>) -> Result<(&'a str, &'a Context), ContextError> {
        let name = name.or(self.current.as_deref()).ok_or(ContextError::None)?;
        if let Some((name, context)) = self.contexts.get_key_value(name) {
            return Ok((name.as_str(), context));
        }
        let names: Vec<_> = self.contexts.keys().map(String::as_str).collect();
        let known = if names.is_empty() { "none yet".to_owned() } else { names.join(", ") };
        Err(ContextError::Unknown { name: name.to_owned(), known })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO_CONTEXTS: &str = "current = \"home\"\n\
        [contexts.home]\nca = \"/ca\"\ntoken_file = \"/token\"\n\
        [contexts.work]\nca = \"/ca2\"\ntoken_file = \"/token2\"\n";

    #[test]
    fn select_defaults_to_current_context() {
        let contexts: Contexts = toml::from_str(TWO_CONTEXTS).unwrap();
        assert_eq!(contexts.select(None).unwrap().1.ca, Path::new("/ca"));
        assert_eq!(contexts.select(Some("work")).unwrap().1.ca, Path::new("/ca2"));
        let message = contexts.select(Some("wrok")).unwrap_err().to_string();
        assert_eq!(message, "context \"wrok\" is not in the context file; it has: home, work");
    }

    #[test]
    fn context_file_round_trips() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("not/yet/contexts.toml");
        assert!(Contexts::read(&path).unwrap().contexts.is_empty());
        let contexts: Contexts = toml::from_str(TWO_CONTEXTS).unwrap();
        contexts.write(&path).unwrap();
        assert_eq!(Contexts::read(&path).unwrap().contexts, contexts.contexts);
    }
}
