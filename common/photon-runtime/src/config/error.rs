//! Configuration errors, with hints.

use std::{
    fmt, io,
    path::{Path, PathBuf},
};

use crate::errors::BoxError;

/// Where a value came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// A config file.
    File(PathBuf),
    /// An environment variable, with its exact name.
    Variable(String),
    /// A `--set` flag.
    Flag,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Variable(name) => write!(f, "environment variable {name}"),
            Self::Flag => f.write_str("--set"),
        }
    }
}

/// An invalid configuration. The process exits with code 64 before anything is bound or opened.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The config file, or a file that the config names, cannot be read.
    #[error("{}cannot read {}", prefix(key.as_deref()), file.display())]
    Unreadable {
        /// The key that refers to the file, or `None` for the config file itself.
        key: Option<String>,
        /// The file.
        file: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The config file is not valid TOML or JSON.
    #[error("{}: {}", file.display(), message.trim_end())]
    Syntax {
        /// The file.
        file: PathBuf,
        /// The parser's description of the error and its position.
        message: String,
    },
    /// A `--set` argument is not of the form `key=value`.
    #[error("--set{}: expected KEY=VALUE, such as server.listen=127.0.0.1:7000", after_space(_0))]
    Setting(String),
    /// The key is unknown.
    #[error("{}unknown key {key}; {suggestion}", prefix(origin.as_ref()))]
    UnknownKey {
        /// Where the key was set.
        origin: Option<Origin>,
        /// The key's dotted path.
        key: String,
        /// `did you mean …?`, or a list of the section's valid keys.
        suggestion: String,
    },
    /// A value is invalid.
    #[error("{}{key}: found {found}, expected {accepted}", prefix(origin.as_ref()))]
    Invalid {
        /// Where the value was set, or `None` if it is a default or absent.
        origin: Option<Origin>,
        /// The key's dotted path.
        key: String,
        /// The invalid value.
        found: String,
        /// A description of the accepted values.
        accepted: String,
    },
    /// A file that the config refers to has invalid contents.
    #[error("{key}: {}: {problem}", file.display())]
    File {
        /// The key that names the file.
        key: String,
        /// The file.
        file: PathBuf,
        /// A description of the problem and of the expected contents.
        problem: String,
        /// The underlying parse error.
        #[source]
        source: Option<BoxError>,
    },
}

fn prefix(part: Option<impl fmt::Display>) -> String {
    part.map(|part| format!("{part}: ")).unwrap_or_default()
}

fn after_space(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!(" {text}") }
}

impl ConfigError {
    /// Creates the error for a well-typed value that fails validation. [`load`](super::load) adds its origin.
    pub fn invalid(key: impl Into<String>, found: impl Into<String>, accepted: impl Into<String>) -> Self {
        Self::Invalid { origin: None, key: key.into(), found: found.into(), accepted: accepted.into() }
    }

    /// Creates the error for invalid contents in the file that `key` refers to.
    pub fn file(
        key: impl Into<String>,
        file: &Path,
        problem: impl Into<String>,
        source: Option<BoxError>,
    ) -> Self {
        Self::File { key: key.into(), file: file.to_owned(), problem: problem.into(), source }
    }

    /// Creates the error for a failure to read the file that `key` refers to.
    pub fn unreadable(key: impl Into<String>, file: &Path, source: io::Error) -> Self {
        Self::Unreadable { key: Some(key.into()), file: file.to_owned(), source }
    }

    /// Fills in the origin of an invalid value, unless it is already set.
    pub(super) fn with_origin(self, find: impl FnOnce(&str) -> Option<Origin>) -> Self {
        match self {
            Self::Invalid { origin: None, key, found, accepted } => {
                Self::Invalid { origin: find(&key), key, found, accepted }
            }
            other => other,
        }
    }
}
