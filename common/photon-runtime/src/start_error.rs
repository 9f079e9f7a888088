//! The error that a service returns when it cannot start.

use std::{error::Error, fmt};

use crate::{
    config::ConfigError,
    errors::{BoxError, chain},
};

/// A startup failure. `?` converts any error into it, and a [`ConfigError`] keeps its exit code, 64.
///
/// It does not implement `Error`, because that would conflict with the blanket `From`. `Display` shows the
/// whole chain of causes.
pub struct StartError(BoxError);

impl StartError {
    /// Wraps an error or a one-line message.
    pub fn new(error: impl Into<BoxError>) -> Self {
        Self(error.into())
    }

    /// Returns the wrapped error.
    pub fn into_inner(self) -> BoxError {
        self.0
    }

    /// Whether the wrapped error is a [`ConfigError`].
    pub fn is_config(&self) -> bool {
        self.0.is::<ConfigError>()
    }
}

impl<E: Error + Send + Sync + 'static> From<E> for StartError {
    fn from(error: E) -> Self {
        Self(Box::new(error))
    }
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        chain(self.0.as_ref()).fmt(f)
    }
}

impl fmt::Debug for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StartError({})", chain(self.0.as_ref()))
    }
}
