//! Caches a user's auth token. The token is fetched on first use and again when the cluster rejects it.

use std::fmt;

use tokio::sync::Mutex;
use tonic::metadata::{Ascii, MetadataValue};

use crate::User;

/// The client's credentials and cached token.
pub(crate) struct Session {
    user: Option<User>,
    token: Mutex<TokenCache>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum TokenCache {
    /// The client must authenticate first.
    #[default]
    Empty,
    /// The token, or `None` if authentication is disabled.
    Token(Option<MetadataValue<Ascii>>),
}

impl fmt::Debug for Session {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Session").field("user", &self.user).finish_non_exhaustive()
    }
}

impl Session {
    pub(crate) fn new(user: Option<User>) -> Self {
        Self { user, token: Mutex::default() }
    }

    /// Whether credentials are configured, so that a new token can be fetched.
    pub(crate) fn has_user(&self) -> bool {
        self.user.is_some()
    }

    /// Returns the cached token, or fetches one with `authenticate`. Concurrent callers share one fetch.
    pub(crate) async fn token<E>(
        &self,
        authenticate: impl AsyncFnOnce(&User) -> Result<Option<MetadataValue<Ascii>>, E>,
    ) -> Result<Option<MetadataValue<Ascii>>, E> {
        let Some(user) = &self.user else { return Ok(None) };
        let mut cache = self.token.lock().await;
        if let TokenCache::Token(token) = &*cache {
            return Ok(token.clone());
        }
        let token = authenticate(user).await?;
        *cache = TokenCache::Token(token.clone());
        Ok(token)
    }

    /// Discards a rejected token, unless another call has already replaced it.
    pub(crate) async fn invalidate(&self, rejected_token: Option<MetadataValue<Ascii>>) {
        let mut cache = self.token.lock().await;
        if *cache == TokenCache::Token(rejected_token) {
            *cache = TokenCache::Empty;
        }
    }
}
