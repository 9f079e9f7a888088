//! Temporary S3 credentials. The session token is the encrypted credential, so nothing is stored.

use photon_runtime::{Action, BoxError, Resource, Secret, TokenSource, TokensUnread, authorize};
use serde::{Deserialize, Serialize};

use super::{AccessKey, Catalog};
use crate::metadata::records::{Account, KeyScope, Owner};

/// The content of a session token. An unknown field could be a restriction, so it invalidates the token.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SessionClaims {
    pub(crate) project: String,
    pub(crate) account: Account,
    pub(crate) secret: String,
    pub(crate) is_read_only: bool,
    pub(crate) is_operator: bool,
    pub(crate) expires_unix_ms: u64,
    /// The hash of the user's session or token that requested the credentials. They end with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user_session: Option<String>,
}

impl SessionClaims {
    /// Whether the user who requested the credentials, if any, could still request them.
    pub(crate) fn is_backed_by(&self, sessions: &dyn TokenSource) -> Result<bool, TokensUnread> {
        let Some(sha256_hex) = &self.user_session else { return Ok(true) };
        let user = match sessions.scoped_owner(sha256_hex, &self.project)? {
            Some(user) => Some(user),
            None => sessions.owner(sha256_hex)?,
        };
        let Some(user) = user else { return Ok(false) };
        let action = if self.is_read_only { Action::Read } else { Action::Write };
        let has_role = authorize(&user, action, &Resource::Storage(&self.project)).is_ok();
        Ok(has_role && (user.project().is_none() || !self.is_operator))
    }

    pub(crate) fn into_key(self) -> AccessKey {
        let owner = Owner { project: self.project, account: self.account };
        let scope = KeyScope { expires_unix_ms: Some(self.expires_unix_ms), ..KeyScope::default() };
        let mut key = AccessKey::new(owner, self.is_read_only, Some(scope), Secret::new(self.secret));
        key.is_operator = self.is_operator;
        key
    }
}

impl Catalog {
    /// Returns a token that is valid only with the access key `id`.
    pub(crate) fn seal_session(&self, id: &str, claims: &SessionClaims) -> Result<String, BoxError> {
        Ok(self.sealing().seal(&purpose(id), &serde_json::to_string(claims)?)?)
    }

    /// Returns the claims of an authentic token. The caller checks whether they still hold.
    pub(crate) fn open_session(&self, id: &str, token: &str) -> Option<SessionClaims> {
        let json = self.sealing().open_presented(&purpose(id), token).ok()?;
        serde_json::from_str(json.expose()).ok()
    }
}

fn purpose(id: &str) -> String {
    format!("lightningstor session {id}")
}
