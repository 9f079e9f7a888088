//! Authentication: bearer tokens for users, client certificates for services.
//!
//! A call with a token is authenticated by that token alone. An invalid token is rejected even on a
//! connection with a valid certificate, because the caller intended another identity. Anonymous access does
//! not exist and cannot be configured.

mod member_call;
mod source;
mod tokens;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;
use http::{HeaderMap, header::AUTHORIZATION};
use parking_lot::RwLock;
use rustls_pki_types::CertificateDer;
use tokio::{sync::Notify, time::sleep};
use tonic::Status;

pub(crate) use self::member_call::{MemberCall, explain_denial};
use self::tokens::Tokens;
pub use self::{
    source::{StoredCredential, TokenRefusal, TokenSource, TokensUnread},
    tokens::{TokensError, add_token, remove_token},
};
use crate::{
    config::{AuthConfig, ConfigError},
    errors::chain,
    identity::{Identity, IdentityError},
    open_port::CommonName,
    principal::{Principal, Role, UserRef},
    reload::watch_files,
    secret::Secret,
    token::{digest_hex, split_scope},
};

/// How often the credential of an open stream is checked again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A caller, and whether its token is a stored one.
type Authenticated = (Arc<Principal>, Option<StoredCredential>);

/// Identifies callers by token or cluster certificate. Clones share the tokens.
#[derive(Debug, Clone, Default)]
pub struct Authenticator {
    cluster: String,
    tokens: Arc<RwLock<Tokens>>,
    tokens_changed: Arc<Notify>,
    /// Consulted for tokens that are not in the file.
    fallback: Option<Arc<dyn TokenSource>>,
}

/// The identity from a connection's client certificate.
#[derive(Debug, Clone)]
pub(crate) enum Peer {
    /// The client presented no certificate.
    Anonymous,
    /// A service of this cluster.
    Known(Arc<Principal>),
    /// The certificate is signed by the cluster's CA but has no valid identity in this cluster.
    Unknown(Arc<IdentityError>),
    /// A client of an open port. The service may identify it by this common name.
    Named(CommonName),
}

/// The reason why authentication failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unauthenticated {
    #[error(
        "no credentials: send `authorization: Bearer <token>`, or connect with a certificate of this cluster"
    )]
    NoCredentials,
    #[error("the authorization header is not `Bearer <token>`")]
    Scheme,
    #[error("the token is not known here: it was mistyped, revoked, or belongs to another cluster")]
    Token,
    #[error(transparent)]
    Refused(TokenRefusal),
    #[error("the certificate has no valid identity: {0}")]
    Certificate(IdentityError),
    #[error(transparent)]
    TokensNotLoaded(#[from] TokensUnread),
}

impl Authenticator {
    /// Loads the tokens file configured in `[auth]`, if any.
    ///
    /// # Errors
    /// If the file cannot be read or parsed.
    pub fn load(config: &AuthConfig) -> Result<Self, ConfigError> {
        let tokens = config.tokens_file.as_deref().map(Tokens::read).transpose()?.unwrap_or_default();
        Ok(Self { cluster: config.cluster.clone(), tokens: Arc::new(RwLock::new(tokens)), ..Self::default() })
    }

    /// Sets a second source for tokens that are not in the file.
    #[must_use]
    pub fn with(self, fallback: Option<Arc<dyn TokenSource>>) -> Self {
        Self { fallback, ..self }
    }

    /// Reloads the tokens file whenever it changes, so that tokens can be added and revoked without a
    /// restart. While the file is invalid, the previous tokens stay valid. Never returns.
    pub(crate) async fn watch_tokens_file(self, file: PathBuf) {
        watch_files(&[&file], || self.reload(&file)).await;
    }

    /// Whether the process accepts exactly the tokens that the file lists now.
    pub(crate) fn has_loaded(&self, file: &Path) -> bool {
        Tokens::read(file).is_ok_and(|tokens| tokens == *self.tokens.read())
    }

    fn reload(&self, file: &Path) {
        match Tokens::read(file) {
            Ok(tokens) => {
                *self.tokens.write() = tokens;
                self.tokens_changed.notify_waiters();
                tracing::info!(file = %file.display(), "reloaded the tokens file");
            }
            Err(error) => {
                tracing::warn!(error = %chain(&error), "keeping the previously loaded tokens");
            }
        }
    }

    /// Extracts the peer's identity from its certificate chain, which rustls has already verified against the
    /// cluster's CA.
    pub(crate) fn peer(&self, certificates: Option<&[CertificateDer<'_>]>) -> Peer {
        let Some(certificate) = certificates.and_then(<[_]>::first) else { return Peer::Anonymous };
        match Identity::of_certificate(certificate).and_then(|identity| identity.in_cluster(&self.cluster)) {
            Ok(Identity { service, node, .. }) => Peer::Known(Arc::new(Principal::Service { service, node })),
            Err(error) => Peer::Unknown(Arc::new(error)),
        }
    }

    /// Identifies the caller by its `authorization` header or, without one, by its certificate.
    pub(crate) fn authenticate(
        &self,
        headers: &HeaderMap,
        peer: &Peer,
    ) -> Result<Authenticated, Unauthenticated> {
        let mut credentials = headers.get_all(AUTHORIZATION).iter();
        match (credentials.next(), credentials.next()) {
            (Some(credential), None) => {
                let token = bearer(credential.as_bytes()).ok_or(Unauthenticated::Scheme)?;
                self.look_up(token)
            }
            (Some(_), Some(_)) => Err(Unauthenticated::Scheme),
            (None, _) => match peer {
                Peer::Anonymous | Peer::Named(_) => Err(Unauthenticated::NoCredentials),
                Peer::Known(principal) => Ok((Arc::clone(principal), None)),
                Peer::Unknown(error) => Err(Unauthenticated::Certificate(error.as_ref().clone())),
            },
        }
    }
}

impl Authenticator {
    /// Returns a token's principal, for protocols that do not send it as a bearer token.
    ///
    /// # Errors
    /// `UNAUTHENTICATED` if the token is unknown, `UNAVAILABLE` if the tokens are not loaded yet.
    pub fn identify(&self, token: &str) -> Result<Arc<Principal>, Status> {
        Ok(self.owner(token)?)
    }

    /// Returns the user behind a session, with or without a scope. Plain tokens have no user.
    pub fn user(&self, token: &str) -> Option<UserRef> {
        self.fallback.as_ref()?.user(&digest_hex(split_scope(token).0))
    }

    /// Whether a token in the tokens file has this name, in any case.
    pub fn is_operator_name(&self, name: &str) -> bool {
        self.tokens.read().has_name(name)
    }

    /// Returns a future that completes, with the status that ends the response, when the request's token no
    /// longer has the rights that it has now. Returns `None` for certificates, and for a single response to a
    /// token from the file, whose call may itself have replaced that token.
    pub(crate) fn revocation(
        &self,
        headers: &HeaderMap,
        is_stream: bool,
    ) -> Option<BoxFuture<'static, Status>> {
        let token = Secret::new(bearer(headers.get(AUTHORIZATION)?.as_bytes())?);
        let authenticator = self.clone();
        let file_role = self.tokens.read().role(token.expose());
        if let Some(role) = file_role {
            return is_stream.then(|| Box::pin(authenticator.removal_from_file(token, role)) as _);
        }
        let principal = self.owner(token.expose()).ok();
        Some(Box::pin(async move {
            while principal.is_some() && authenticator.owner(token.expose()).ok() == principal {
                sleep(RECHECK_INTERVAL).await;
            }
            Status::unauthenticated("the token or session has ended, or its role has changed")
        }))
    }

    /// Ignores the token's name, which changes while it is being replaced. The status is `UNAVAILABLE`, so that
    /// a client reconnects with its new token, and does not take writes in flight for refused.
    async fn removal_from_file(self, token: Secret, role: Role) -> Status {
        loop {
            let change = self.tokens_changed.notified();
            if self.tokens.read().role(token.expose()) != Some(role) {
                return Status::unavailable("the stream's token was replaced or revoked; connect again");
            }
            change.await;
        }
    }

    /// Returns a token's principal. The file is checked first, so its operators can authenticate while the
    /// database is down.
    fn look_up(&self, token: &str) -> Result<Authenticated, Unauthenticated> {
        let file_principal = self.tokens.read().find(token);
        if let Some(principal) = file_principal {
            return Ok((principal, None));
        }
        let fallback = self.fallback.as_ref().ok_or(Unauthenticated::Token)?;
        let (secret, scope) = split_scope(token);
        let digest = digest_hex(secret);
        let owner = match scope {
            Some(project) => fallback.scoped_owner(&digest, project)?,
            None => fallback.owner(&digest)?,
        };
        let refusal = || fallback.refusal(&digest).map_or(Unauthenticated::Token, Unauthenticated::Refused);
        Ok((Arc::new(owner.ok_or_else(refusal)?), Some(StoredCredential)))
    }

    fn owner(&self, token: &str) -> Result<Arc<Principal>, Unauthenticated> {
        self.look_up(token).map(|(principal, _)| principal)
    }

    pub(crate) fn connections_max(&self, project_id: &str) -> Option<usize> {
        self.fallback.as_ref()?.connections_max(project_id)
    }
}

pub(crate) fn bearer(credential: &[u8]) -> Option<&str> {
    let (scheme, token) = std::str::from_utf8(credential).ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

impl From<Unauthenticated> for Status {
    fn from(error: Unauthenticated) -> Self {
        match error {
            Unauthenticated::TokensNotLoaded(_) => Self::unavailable(error.to_string()),
            _ => Self::unauthenticated(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use futures::FutureExt as _;
    use http::HeaderValue;

    use super::*;
    use crate::{principal::MemberRole, token::Token};

    fn operator() -> Principal {
        Principal::Operator { name: "ada".to_owned(), role: Role::Admin }
    }

    fn service() -> Peer {
        Peer::Known(Arc::new(Principal::Service { service: "flashdns".to_owned(), node: "1".to_owned() }))
    }

    fn authenticator(token: &Token) -> Authenticator {
        let tokens =
            format!("[[token]]\nname = \"ada\"\nsha256 = \"{}\"\nrole = \"admin\"\n", token.sha256_hex());
        let tokens = Arc::new(RwLock::new(tokens.parse().unwrap()));
        Authenticator { cluster: "photon".to_owned(), tokens, ..Authenticator::default() }
    }

    /// A token source with one token hash, or `None` if it is not loaded yet.
    #[derive(Debug)]
    struct Records(Option<String>);

    impl TokenSource for Records {
        fn owner(&self, sha256_hex: &str) -> Result<Option<Principal>, TokensUnread> {
            let known_hash = self.0.as_ref().ok_or(TokensUnread)?;
            Ok((known_hash == sha256_hex).then(member))
        }
    }

    fn member() -> Principal {
        Principal::Member { name: "eve".to_owned(), project: "shop".to_owned(), role: MemberRole::Editor }
    }

    fn headers(credentials: &[&str]) -> HeaderMap {
        let values = credentials.iter().map(|value| (AUTHORIZATION, HeaderValue::from_str(value).unwrap()));
        values.collect()
    }

    #[test]
    fn authentication_requires_valid_token_or_certificate() {
        let token = Token::generate();
        let authenticator = authenticator(&token);
        let good = format!("Bearer {}", token.expose());
        let wrong = format!("Bearer {}", Token::generate().expose());
        let unknown = Peer::Unknown(Arc::new(IdentityError::UriNames(0)));
        for (credentials, peer, expected) in [
            (vec![good.as_str()], Peer::Anonymous, Ok(operator())),
            (vec![good.as_str()], service(), Ok(operator())),
            (
                vec![],
                service(),
                Ok(Principal::Service { service: "flashdns".to_owned(), node: "1".to_owned() }),
            ),
            (vec![], Peer::Anonymous, Err(Unauthenticated::NoCredentials)),
            (vec![], unknown, Err(Unauthenticated::Certificate(IdentityError::UriNames(0)))),
            (vec![wrong.as_str()], Peer::Anonymous, Err(Unauthenticated::Token)),
            (vec![wrong.as_str()], service(), Err(Unauthenticated::Token)),
            (vec!["Bearer "], service(), Err(Unauthenticated::Token)),
            (vec!["Basic YTpi"], service(), Err(Unauthenticated::Scheme)),
            (vec![good.as_str(), good.as_str()], Peer::Anonymous, Err(Unauthenticated::Scheme)),
        ] {
            let result = authenticator.authenticate(&headers(&credentials), &peer);
            assert_eq!(
                result.map(|(principal, _)| principal.as_ref().clone()),
                expected,
                "{credentials:?} {peer:?}"
            );
        }
    }

    #[test]
    fn token_missing_from_file_uses_fallback_source() {
        let operator_token = Token::generate();
        let member_token = Token::generate();
        let authenticate = |records: Records, token: &Token| {
            let authenticator = authenticator(&operator_token).with(Some(Arc::new(records)));
            let credentials = headers(&[&format!("Bearer {}", token.expose())]);
            authenticator
                .authenticate(&credentials, &Peer::Anonymous)
                .map(|(principal, _)| principal.as_ref().clone())
        };
        let records = || Records(Some(member_token.sha256_hex()));
        assert_eq!(authenticate(records(), &member_token), Ok(member()));
        assert_eq!(authenticate(records(), &Token::generate()), Err(Unauthenticated::Token));
        assert_eq!(authenticate(Records(None), &operator_token), Ok(operator()));
        let error = authenticate(Records(None), &member_token).unwrap_err();
        assert_eq!(Status::from(error).code(), tonic::Code::Unavailable);
    }

    #[test]
    fn reload_applies_changes_and_ignores_invalid_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("tokens.toml");
        let token = Token::generate();
        let with_token = add_token("", "ada", &token, Role::Admin).unwrap();
        fs::write(&file, "").unwrap();
        let config = AuthConfig { tokens_file: Some(file.clone()), ..AuthConfig::default() };
        let authenticator = Authenticator::load(&config).unwrap();
        let credentials = headers(&[&format!("Bearer {}", token.expose())]);
        for (text, expected) in [(with_token.as_str(), true), ("no tokens", true), ("", false)] {
            fs::write(&file, text).unwrap();
            authenticator.reload(&file);
            let is_known = authenticator.authenticate(&credentials, &Peer::Anonymous).is_ok();
            assert_eq!(is_known, expected, "{text}");
        }
    }

    #[test]
    fn malformed_certificate_yields_unknown_peer() {
        let authenticator = authenticator(&Token::generate());
        let peer = authenticator.peer(Some(&[CertificateDer::from(vec![1, 2, 3])]));
        assert!(matches!(peer, Peer::Unknown(error) if *error == IdentityError::NotACertificate));
    }

    #[test]
    fn stream_survives_a_new_name_but_not_a_new_role() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("tokens.toml");
        let token = Token::generate();
        let authenticator = authenticator(&token);
        let credentials = headers(&[&format!("Bearer {}", token.expose())]);
        let mut revocation = authenticator.revocation(&credentials, true).unwrap();
        for (role, has_ended) in [(Role::Admin, false), (Role::Viewer, true)] {
            fs::write(&file, add_token("", "admin.previous", &token, role).unwrap()).unwrap();
            authenticator.reload(&file);
            assert_eq!(revocation.as_mut().now_or_never().is_some(), has_ended);
        }
    }
}
