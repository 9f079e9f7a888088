//! Tokens that are in no file of this machine: the service knows them from records that the whole cloud shares.

use std::fmt;

use crate::principal::Principal;

/// Where it is found out whose a token is that the tokens file does not have. A service hands it over when it has started
/// ([`Started::tokens`](crate::Started::tokens)).
pub trait TokenSource: fmt::Debug + Send + Sync {
    /// Whose token has this hash, as [`Token::sha256_hex`](crate::Token::sha256_hex) writes it; `None`: nobody's. Asked with each
    /// call, so it answers from memory.
    ///
    /// # Errors
    /// [`TokensUnread`]
    fn owner(&self, sha256_hex: &str) -> Result<Option<Principal>, TokensUnread>;
}

/// Nobody knows yet which tokens there are: the process has just started, or the database is away since then.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the tokens of this cloud were not read yet; try again")]
pub struct TokensUnread;
