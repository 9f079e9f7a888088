//! Basic auth (RFC 7617).
//!
//! A user's last correct password is remembered as a keyed digest, so only the first request pays for the hash.

use std::{collections::BTreeMap, fmt, net::IpAddr, sync::Arc};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use fiberlb_http::Request;
use parking_lot::Mutex;
use ring::hmac;
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

use super::Grant;
use crate::{
    handling::{LocalResponse, access_control::client_key},
    metadata::access::PasswordHash,
    passwords::{ClientTurn, PASSWORD_BYTES_MAX},
};

/// The users of one access rule.
#[derive(Debug)]
pub(crate) struct BasicAuth {
    realm: String,
    users: BTreeMap<String, Arc<User>>,
    user_header: Option<String>,
    key: hmac::Key,
}

#[derive(Debug)]
struct User {
    hash: PasswordHash,
    verified: Mutex<Option<hmac::Tag>>,
}

/// The user and password of a request.
pub(crate) struct Credentials {
    user: String,
    password: Zeroizing<Vec<u8>>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

impl Credentials {
    /// Returns `None` also for several `Authorization` headers, since the member could read another one.
    pub(crate) fn from_request(request: &Request<'_>) -> Option<Self> {
        let mut headers = request.headers().filter(|(name, _)| name.eq_ignore_ascii_case("authorization"));
        let (_, value) = headers.next()?;
        let (scheme, encoded) = value.split_at_checked("Basic ".len())?;
        if headers.next().is_some() || !scheme.eq_ignore_ascii_case(b"Basic ") {
            return None;
        }
        let decoded = Zeroizing::new(BASE64_STANDARD.decode(encoded.trim_ascii()).ok()?);
        let colon = memchr::memchr(b':', &decoded)?;
        let user = str::from_utf8(&decoded[..colon]).ok()?.to_owned();
        let password = Zeroizing::new(decoded[colon + 1..].to_vec());
        (password.len() <= PASSWORD_BYTES_MAX).then_some(Self { user, password })
    }
}

impl BasicAuth {
    pub(super) fn new(
        realm: &str,
        hashes: &BTreeMap<String, PasswordHash>,
        user_header: Option<String>,
    ) -> Self {
        let user = |(name, hash): (&String, &PasswordHash)| {
            (name.clone(), Arc::new(User { hash: hash.clone(), verified: Mutex::default() }))
        };
        let key = hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>());
        Self { realm: realm.to_owned(), users: hashes.iter().map(user).collect(), user_header, key }
    }

    /// The response that asks for credentials.
    pub(crate) fn challenge(&self) -> LocalResponse {
        LocalResponse::unauthorized(&self.realm)
    }

    /// Whether the credentials are valid. Unless they are remembered, this waits for the client's turn.
    pub(crate) async fn verify(&self, credentials: &Credentials, project: &str, client: IpAddr) -> bool {
        let user = self.users.get(&credentials.user);
        let tag = hmac::sign(&self.key, &credentials.password);
        let is_remembered = || {
            let verified = user.and_then(|user| *user.verified.lock());
            verified.is_some_and(|verified| verified.as_ref().ct_eq(tag.as_ref()).into())
        };
        if is_remembered() {
            return true;
        }
        let turn = ClientTurn::wait(project, client_key(client)).await;
        // Browsers send many requests at once.
        if is_remembered() {
            return true;
        }
        // An unknown user costs a hash too, so that the response time does not reveal the names.
        let Some(User { hash, .. }) = user.or_else(|| self.users.values().next()).map(Arc::as_ref) else {
            return false;
        };
        let known_user = user.cloned();
        let remember = move || {
            if let Some(user) = known_user {
                *user.verified.lock() = Some(tag);
            }
        };
        turn.verify(credentials.password.clone(), hash.0.clone(), remember).await && user.is_some()
    }

    /// Adds the name of a verified user to the request.
    pub(crate) fn grant(&self, credentials: &Credentials, grant: &mut Grant) {
        let Some(name) = self.user_header.as_ref().filter(|name| !grant.sets(name.as_bytes())) else {
            return;
        };
        grant.request_headers.push((name.clone(), credentials.user.clone().into_bytes()));
    }
}
