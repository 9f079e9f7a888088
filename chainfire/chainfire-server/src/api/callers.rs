//! Authenticates callers by etcd's rules: by token, or else by client certificate.

use chainfire_store::{Auth, internal::Caller, refusal, refusal::Refusal};
use photon_runtime::common_name;
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataValue},
};

use super::{Api, Origin, leader::requires_leader};
use crate::status;

/// The metadata keys for the auth token. etcd clients use the first, etcd's gateway the second.
const TOKEN: &str = "token";
const AUTHORIZATION: &str = "authorization";
/// Prefix of PhotonCloud's own tokens in `authorization`. They are not etcd tokens and are ignored here.
const BEARER: &[u8] = b"bearer ";

/// The user who opened a stream. Permissions are rechecked on use, because users and roles can change while
/// the stream is open.
#[derive(Debug, Clone)]
pub(crate) struct StreamCaller {
    /// Empty if the client is anonymous.
    user: String,
    /// The password hash that the token was issued for. A password change invalidates the token.
    password_hash: Option<String>,
}

impl StreamCaller {
    /// Returns the caller at the current auth revision. Fails if the client must authenticate, for the first
    /// time or again.
    pub(crate) fn caller(&self, auth: &Auth) -> Result<Caller, Refusal> {
        let Self { user, password_hash } = self;
        if !auth.enabled() {
            return Ok(Caller::default());
        }
        if user.is_empty() {
            return Err(refusal::USER_EMPTY);
        }
        if password_hash.is_some() && auth.password_hash(user) != password_hash.as_deref() {
            return Err(refusal::INVALID_AUTH_TOKEN);
        }
        Ok(Caller { user: user.clone(), auth_revision: auth.revision() })
    }
}

impl Api {
    /// Authenticates a request.
    pub(crate) fn caller<T>(&self, request: &Request<T>) -> Result<Caller, Status> {
        self.quarantine.check().map_err(|error| status::quarantined(&error))?;
        if self.hosted.group.was_removed() {
            return Err(status::removed());
        }
        if self.origin == Origin::Peers {
            return Ok(Caller::default());
        }
        if requires_leader(request) && !*self.has_leader.borrow() {
            return Err(status::refused(refusal::NO_LEADER));
        }
        let auth = self.auth()?;
        if !auth.enabled() {
            return Ok(Caller::default());
        }
        let user = match token(request) {
            Some(token) => {
                let user = token.to_str().ok().and_then(|token| self.tokens.validate(&auth, token));
                user.ok_or(refusal::INVALID_AUTH_TOKEN)
            }
            None => certificate_user(request).ok_or(refusal::USER_EMPTY),
        };
        let user = user.map_err(status::refused)?;
        photon_runtime::audit::current().set_user("", &user);
        Ok(Caller { user, auth_revision: auth.revision() })
    }

    /// Authenticates the request that opens a stream.
    pub(crate) fn stream_caller<T>(&self, request: &Request<T>) -> Result<StreamCaller, Status> {
        let caller = self.caller(request)?;
        let auth = self.auth()?;
        if caller.user.is_empty() {
            // Authentication is disabled, but may be enabled while the stream is open.
            return Ok(StreamCaller {
                user: certificate_user(request).unwrap_or_default(),
                password_hash: None,
            });
        }
        let password_hash = token(request).and_then(|_| auth.password_hash(&caller.user)).map(str::to_owned);
        Ok(StreamCaller { user: caller.user, password_hash })
    }

    /// Authenticates a request and requires administrator rights.
    pub(crate) fn require_admin<T>(&self, request: &Request<T>) -> Result<Caller, Status> {
        let caller = self.caller(request)?;
        if self.origin == Origin::Clients {
            self.auth()?.may_administer(&caller).map_err(status::refused)?;
        }
        Ok(caller)
    }
}

fn token<T>(request: &Request<T>) -> Option<&MetadataValue<Ascii>> {
    let metadata = request.metadata();
    let is_etcd_token = |value: &&MetadataValue<Ascii>| {
        let scheme = value.as_encoded_bytes().get(..BEARER.len());
        !scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case(BEARER))
    };
    metadata.get(TOKEN).or_else(|| metadata.get(AUTHORIZATION).filter(is_etcd_token))
}

fn certificate_user<T>(request: &Request<T>) -> Option<String> {
    common_name(request).filter(|name| !name.is_empty()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request_with_metadata(name: &'static str, value: &str) -> Request<()> {
        let mut request = Request::new(());
        request.metadata_mut().insert(name, value.parse().unwrap());
        request
    }

    #[test]
    fn token_lookup_matches_etcd_and_ignores_bearer_tokens() {
        let extract_token =
            |request: &Request<()>| token(request).map(|token| token.to_str().unwrap().to_owned());
        assert_eq!(extract_token(&request_with_metadata("token", "a b")), Some("a b".to_owned()));
        assert_eq!(extract_token(&request_with_metadata("authorization", "a b")), Some("a b".to_owned()));
        assert_eq!(extract_token(&request_with_metadata("authorization", "Bearer b")), None);
        let mut both = request_with_metadata("authorization", "a");
        both.metadata_mut().insert("token", "b".parse().unwrap());
        assert_eq!(extract_token(&both), Some("b".to_owned()));
    }
}
