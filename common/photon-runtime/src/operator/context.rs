//! Contexts: where a cloud is and who you are there, kept in one TOML file of the user's.
//!
//! The file is `$PHOTON_CONFIG`, else `$XDG_CONFIG_HOME/photon/contexts.toml`, else `~/.config/photon/contexts.toml`.
//! It names the files that hold secrets and never holds a secret itself.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use crate::{config::toml_problem, read_text};

/// Where a cloud is and who you are there.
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
    /// The person's certificate.
    #[serde(default)]
    pub cert: Option<PathBuf>,
    /// The key of it.
    #[serde(default)]
    pub key: Option<PathBuf>,
}

/// The context file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Contexts {
    /// The one that is used unless another is named.
    #[serde(default)]
    pub current: Option<String>,
    /// All, by name.
    #[serde(default)]
    pub contexts: BTreeMap<String, Context>,
}

/// Why there is no context.
#[derive(Debug, thiserror::Error)]
pub enum ContextError {
    /// Nothing says where the file is.
    #[error("neither PHOTON_CONFIG, XDG_CONFIG_HOME nor HOME is set")]
    Nowhere,
    /// The file cannot be read or written.
    #[error("{} cannot be used", file.display())]
    Io {
        /// Which.
        file: PathBuf,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// The file is no context file.
    #[error("{}: {problem}", file.display())]
    Malformed {
        /// Which.
        file: PathBuf,
        /// What is wrong with it, without what it holds.
        problem: String,
    },
    /// No context was named, and none is the current one.
    #[error(
        "no context is set: `photon up` writes one, or photon context set NAME --flaredb-endpoint URL \
         --flashdns-endpoint URL --ca FILE --token-file FILE; for a cloud that root has started, use sudo or `photon login`"
    )]
    None,
    /// There is no such context.
    #[error("context {name:?} is not in the context file; it has: {known}")]
    Unknown {
        /// The name that was given.
        name: String,
        /// Those that are there.
        known: String,
    },
}

impl Contexts {
    /// Where the file is.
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

    /// Reads the file; one that is not there has no contexts.
    ///
    /// # Errors
    /// When it cannot be read or parsed.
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

    /// Writes the file, whole or not at all.
    ///
    /// # Errors
    /// [`ContextError::Io`]
    pub fn write(&self, path: &Path) -> Result<(), ContextError> {
        let failed = |source| ContextError::Io { file: path.to_owned(), source };
        let text = toml::to_string_pretty(self).map_err(io::Error::other).map_err(failed)?;
        let partial = path.with_extension("toml.partial");
        let made = path.parent().map_or(Ok(()), fs::create_dir_all);
        made.and_then(|()| fs::write(&partial, text))
            .and_then(|()| fs::rename(&partial, path))
            .map_err(failed)
    }

    /// The context called `name`, or the current one, with its name.
    ///
    /// # Errors
    /// [`ContextError::None`], [`ContextError::Unknown`]
    pub fn select<'a>(&'a self, name: Option<&'a str>) -> Result<(&'a str, &'a Context), ContextError> {
        let name = name.or(self.current.as_deref()).ok_or(ContextError::None)?;
        let known = || self.contexts.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        self.contexts.get_key_value(name).map(|(name, context)| (name.as_str(), context)).ok_or_else(|| {
            let known = if self.contexts.is_empty() { "none yet".to_owned() } else { known() };
            ContextError::Unknown { name: name.to_owned(), known }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO: &str = "current = \"home\"\n\
        [contexts.home]\nca = \"/ca\"\ntoken_file = \"/token\"\n\
        [contexts.work]\nca = \"/ca2\"\ntoken_file = \"/token2\"\n";

    #[test]
    fn current_context_is_used_unless_another_is_named() {
        let contexts: Contexts = toml::from_str(TWO).unwrap();
        assert_eq!(contexts.select(None).unwrap().1.ca, Path::new("/ca"));
        assert_eq!(contexts.select(Some("work")).unwrap().1.ca, Path::new("/ca2"));
        let message = contexts.select(Some("wrok")).unwrap_err().to_string();
        assert_eq!(message, "context \"wrok\" is not in the context file; it has: home, work");
    }

    #[test]
    fn file_is_written_whole_and_read_back() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("not/yet/contexts.toml");
        assert!(Contexts::read(&path).unwrap().contexts.is_empty());
        let contexts: Contexts = toml::from_str(TWO).unwrap();
        contexts.write(&path).unwrap();
        assert_eq!(Contexts::read(&path).unwrap().contexts, contexts.contexts);
    }
}
