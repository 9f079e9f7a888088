//! The lookup of tokens that are stored in the cloud's shared records rather than in this node's tokens file.

use std::fmt;

use crate::principal::{Principal, UserRef};

/// Resolves tokens that are not in the tokens file. A service provides it at startup
/// ([`Started::tokens`](crate::Started::tokens)).
pub trait TokenSource: fmt::Debug + Send + Sync {
    /// Returns the principal for a hash from [`Token::sha256_hex`](crate::Token::sha256_hex), or `None` if
    /// the token is unknown. Called for every request, so it must use in-memory data.
    ///
    /// # Errors
    /// [`TokensUnread`] if the tokens are not loaded yet.
    fn owner(&self, sha256_hex: &str) -> Result<Option<Principal>, TokensUnread>;

    /// Like [`Self::owner`], for a session that selects a project by its name or ID.
    ///
    /// # Errors
    /// [`TokensUnread`] if the sessions are not loaded yet.
    fn scoped_owner(&self, _sha256_hex: &str, _project: &str) -> Result<Option<Principal>, TokensUnread> {
        Ok(None)
    }

    /// Returns why a token that still exists has no principal. It must use in-memory data.
    fn refusal(&self, _sha256_hex: &str) -> Option<TokenRefusal> {
        None
    }

    /// Returns the user if the hash is that of a valid session. It must use in-memory data.
    fn user(&self, _sha256_hex: &str) -> Option<UserRef> {
        None
    }

    /// Returns a project's name, for messages. It must use in-memory data.
    fn project_name(&self, _id: &str) -> Option<String> {
        None
    }

    /// Returns a project's limit on connections to this process, if it has one besides its fair share. It
    /// must use in-memory data.
    fn connections_max(&self, _project_id: &str) -> Option<usize> {
        None
    }
}

/// Why a stored token does not work. Only a caller who presents the token learns this.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TokenRefusal {
    /// The user who owns it has lost the necessary access.
    #[error(
        "the token is suspended: the user who created it is disabled or deleted, or lacks the role. Ask an \
         operator to restore that access, or to hand the token over to its project"
    )]
    Suspended,
    /// The time is outside its lifetime.
    #[error("the token has expired, or this node's clock is wrong; create a new token")]
    Expired,
}

/// In a request's extensions: the caller's token came from the [`TokenSource`], not from the tokens file.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct StoredCredential;

/// The tokens are not loaded yet: the process has just started, or the database has been unavailable since
/// startup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the cloud's tokens are not loaded yet; try again")]
pub struct TokensUnread;
