//! Temporary S3 credentials. The session token is the encrypted credential, so nothing is stored.

use photon_runtime::{BoxError, Secret};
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
}

impl Catalog {
    /// Returns a token that is valid only with the access key `id`.
    pub(crate) fn seal_session(&self, id: &str, claims: &SessionClaims) -> Result<String, BoxError> {
        Ok(self.sealing().seal(&purpose(id), &serde_json::to_string(claims)?)?)
    }

    /// Returns the key in an authentic token. The caller checks its expiry.
    pub(crate) fn open_session(&self, id: &str, token: &str) -> Option<AccessKey> {
        let json = self.sealing().open(&purpose(id), token).ok()?;
        let claims: SessionClaims = serde_json::from_str(json.expose()).ok()?;
        let owner = Owner { project: claims.project, account: claims.account };
        let scope = KeyScope { expires_unix_ms: Some(claims.expires_unix_ms), ..KeyScope::default() };
        let mut key = AccessKey::new(owner, claims.is_read_only, Some(scope), Secret::new(claims.secret));
        key.is_operator = claims.is_operator;
        Some(key)
    }
}

fn purpose(id: &str) -> String {
    format!("lightningstor session {id}")
}
