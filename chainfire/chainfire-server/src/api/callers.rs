//! Authenticates callers by etcd's rules: by token, or else by client certificate.

use chainfire_store::{Auth, internal::Caller, refusal, refusal::Refusal};
use photon_runtime::common_name;
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataValue},
};

use super::{Api, From, leader::requires_leader};
use crate::status;

/// The metadata by which clients say who they are, and what etcd's gateway makes of that.
const TOKEN: &str = "token";
const AUTHORIZATION: &str = "authorization";
/// What the cloud's own tokens begin with there. They are none of etcd's, and say nothing here.
const BEARER: &[u8] = b"bearer ";

/// Who opened a stream. What they may do is asked anew whenever it matters, as users and roles change meanwhile.
#[derive(Debug, Clone)]
pub(crate) struct Opener {
    /// Empty: they have not said.
    user: String,
    /// The hash of the password that their token stands for. With another one, it is worth nothing.
    password_hash: Option<String>,
}

impl Opener {
    /// The same caller as of now.
    ///
    /// # Errors
    /// When they have to show a password, for the first time or again.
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
    /// On whose behalf a request is.
    pub(crate) fn caller<T>(&self, request: &Request<T>) -> Result<Caller, Status> {
        self.quarantine.check().map_err(|error| status::quarantined(&error))?;
        if self.hosted.group.was_removed() {
            return Err(status::removed());
        }
        if self.from == From::Peers {
            return Ok(Caller::default());
        }
        if requires_leader(request) && !*self.is_led.borrow() {
            return Err(status::refused(refusal::NO_LEADER));
        }
        let auth = self.auth()?;
        if !auth.enabled() {
            return Ok(Caller::default());
        }
        let user = match token(request) {
            Some(token) => {
                let user = token.to_str().ok().and_then(|token| self.tokens.user_of(&auth, token));
                user.ok_or(refusal::INVALID_AUTH_TOKEN)
            }
            None => certified(request).ok_or(refusal::USER_EMPTY),
        };
        Ok(Caller { user: user.map_err(status::refused)?, auth_revision: auth.revision() })
    }

    /// On whose behalf a stream is, for as long as it is open.
    pub(crate) fn opener<T>(&self, request: &Request<T>) -> Result<Opener, Status> {
        let (caller, auth) = (self.caller(request)?, self.auth()?);
        if caller.user.is_empty() {
            // Nobody asks yet; somebody may, before the stream ends.
            return Ok(Opener { user: certified(request).unwrap_or_default(), password_hash: None });
        }
        let password_hash = token(request).and_then(|_| auth.password_hash(&caller.user)).map(str::to_owned);
        Ok(Opener { user: caller.user, password_hash })
    }

    /// Lets in who may change the cluster.
    pub(crate) fn administrator<T>(&self, request: &Request<T>) -> Result<Caller, Status> {
        let caller = self.caller(request)?;
        if self.from == From::Clients {
            self.auth()?.may_administer(&caller).map_err(status::refused)?;
        }
        Ok(caller)
    }
}

fn token<T>(request: &Request<T>) -> Option<&MetadataValue<Ascii>> {
    let metadata = request.metadata();
    let is_etcds = |value: &&MetadataValue<Ascii>| {
        let scheme = value.as_encoded_bytes().get(..BEARER.len());
        !scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case(BEARER))
    };
    metadata.get(TOKEN).or_else(|| metadata.get(AUTHORIZATION).filter(is_etcds))
}

fn certified<T>(request: &Request<T>) -> Option<String> {
    common_name(request).filter(|name| !name.is_empty()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(name: &'static str, value: &str) -> Request<()> {
        let mut request = Request::new(());
        request.metadata_mut().insert(name, value.parse().unwrap());
        request
    }

    #[test]
    fn token_is_found_where_etcd_looks_for_it_and_the_clouds_own_is_none() {
        let found = |request: &Request<()>| token(request).map(|token| token.to_str().unwrap().to_owned());
        assert_eq!(found(&with("token", "a b")), Some("a b".to_owned()));
        assert_eq!(found(&with("authorization", "a b")), Some("a b".to_owned()));
        assert_eq!(found(&with("authorization", "Bearer b")), None);
        let mut both = with("authorization", "a");
        both.metadata_mut().insert("token", "b".parse().unwrap());
        assert_eq!(found(&both), Some("b".to_owned()));
    }
}
