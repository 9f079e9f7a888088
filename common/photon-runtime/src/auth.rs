//! Authentication: bearer tokens for users, client certificates for services.
//!
//! A call that names a token is judged by that token alone: a wrong one is refused even on a connection with a good
//! certificate, since the caller meant to be somebody else. There is no anonymous principal and no way to configure
//! one.

mod source;
mod tokens;

use std::{
    path::{Path, PathBuf},
    sync::{Arc, PoisonError, RwLock},
};

use http::{HeaderMap, header::AUTHORIZATION};
use rustls_pki_types::CertificateDer;
use tonic::Status;

use self::tokens::Tokens;
pub use self::{
    source::{TokenSource, TokensUnread},
    tokens::{TokensError, add_token, remove_token},
};
use crate::{
    config::{AuthConfig, ConfigError},
    errors::chain,
    identity::{Identity, IdentityError},
    open_port::CommonName,
    principal::Principal,
    reload::follow,
    token::digest_hex,
};

/// Knows the tokens and the cluster, and thereby who calls. Clones know the same tokens.
#[derive(Debug, Clone, Default)]
pub struct Authenticator {
    cluster: String,
    tokens: Arc<RwLock<Tokens>>,
    /// For those that the file does not have.
    others: Option<Arc<dyn TokenSource>>,
}

/// What a connection's certificate says.
#[derive(Debug, Clone)]
pub(crate) enum Peer {
    /// There is none.
    Anonymous,
    /// It is one of our services.
    Known(Arc<Principal>),
    /// Our CA signed it, and it is nobody here.
    Unknown(Arc<IdentityError>),
    /// Somebody on an open port, whose service may know them by this name.
    Named(CommonName),
}

/// Why a caller is not known.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unauthenticated {
    #[error(
        "no credentials: send `authorization: Bearer <token>`, or connect with a certificate of this cluster"
    )]
    Nothing,
    #[error("the authorization header is not `Bearer <token>`")]
    Scheme,
    #[error("the token is not known here: it was mistyped, revoked, or belongs to another cluster")]
    Token,
    #[error("the certificate has no valid identity: {0}")]
    Certificate(IdentityError),
    #[error(transparent)]
    Unread(#[from] TokensUnread),
}

impl Authenticator {
    /// Reads the tokens file that `[auth]` names, if it names one.
    ///
    /// # Errors
    /// When the file cannot be read or parsed.
    pub fn load(config: &AuthConfig) -> Result<Self, ConfigError> {
        let tokens = config.tokens_file.as_deref().map(Tokens::read).transpose()?.unwrap_or_default();
        Ok(Self { cluster: config.cluster.clone(), tokens: Arc::new(RwLock::new(tokens)), others: None })
    }

    /// The same, with another source of tokens beside the file.
    #[must_use]
    pub fn with(self, others: Option<Arc<dyn TokenSource>>) -> Self {
        Self { others, ..self }
    }

    /// Reads the tokens file again whenever it has changed, for ever, so that tokens are given out and revoked without a
    /// restart. While the file cannot be used, those that were known count.
    pub(crate) async fn follow(self, file: PathBuf) {
        follow(&[&file], || self.read_again(&file)).await;
    }

    fn read_again(&self, file: &Path) {
        match Tokens::read(file) {
            Ok(tokens) => {
                *self.tokens.write().unwrap_or_else(PoisonError::into_inner) = tokens;
                tracing::info!(file = %file.display(), "the tokens were read");
            }
            Err(error) => {
                tracing::warn!(error = %chain(&error), "keeping the previously loaded tokens");
            }
        }
    }

    /// What the certificates of a connection say; rustls has verified them against our CA.
    pub(crate) fn peer(&self, certificates: Option<&[CertificateDer<'_>]>) -> Peer {
        let Some(certificate) = certificates.and_then(<[_]>::first) else { return Peer::Anonymous };
        match Identity::of_certificate(certificate).and_then(|identity| identity.in_cluster(&self.cluster)) {
            Ok(Identity { service, node, .. }) => Peer::Known(Arc::new(Principal::Service { service, node })),
            Err(error) => Peer::Unknown(Arc::new(error)),
        }
    }

    /// Who sent a request with these headers over a connection of this peer.
    pub(crate) fn authenticate(
        &self,
        headers: &HeaderMap,
        peer: &Peer,
    ) -> Result<Arc<Principal>, Unauthenticated> {
        let mut credentials = headers.get_all(AUTHORIZATION).iter();
        match (credentials.next(), credentials.next()) {
            (Some(credential), None) => {
                let token = bearer(credential.as_bytes()).ok_or(Unauthenticated::Scheme)?;
                self.owner(token)
            }
            (Some(_), Some(_)) => Err(Unauthenticated::Scheme),
            (None, _) => match peer {
                Peer::Anonymous | Peer::Named(_) => Err(Unauthenticated::Nothing),
                Peer::Known(principal) => Ok(Arc::clone(principal)),
                Peer::Unknown(error) => Err(Unauthenticated::Certificate(error.as_ref().clone())),
            },
        }
    }
}

impl Authenticator {
    /// Whose token this is, for protocols that send tokens in their own ways.
    ///
    /// # Errors
    /// UNAUTHENTICATED if it is nobody's, UNAVAILABLE if that is not known yet.
    pub fn identify(&self, token: &str) -> Result<Arc<Principal>, Status> {
        Ok(self.owner(token)?)
    }

    /// Whose token this is. The file comes first: its operators get in whatever becomes of the database.
    fn owner(&self, token: &str) -> Result<Arc<Principal>, Unauthenticated> {
        let listed = self.tokens.read().unwrap_or_else(PoisonError::into_inner).find(token);
        if let Some(principal) = listed {
            return Ok(principal);
        }
        let others = self.others.as_ref().ok_or(Unauthenticated::Token)?;
        others.owner(&digest_hex(token))?.map(Arc::new).ok_or(Unauthenticated::Token)
    }
}

fn bearer(credential: &[u8]) -> Option<&str> {
    let (scheme, token) = std::str::from_utf8(credential).ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

impl From<Unauthenticated> for Status {
    fn from(error: Unauthenticated) -> Self {
        match error {
            Unauthenticated::Unread(_) => Self::unavailable(error.to_string()),
            _ => Self::unauthenticated(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use http::HeaderValue;

    use super::*;
    use crate::{
        principal::{MemberRole, Role},
        token::Token,
    };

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
        Authenticator { cluster: "photon".to_owned(), tokens, others: None }
    }

    /// Records that know one token, once they were read.
    #[derive(Debug)]
    struct Records(Option<String>);

    impl TokenSource for Records {
        fn owner(&self, sha256_hex: &str) -> Result<Option<Principal>, TokensUnread> {
            let known = self.0.as_ref().ok_or(TokensUnread)?;
            Ok((known == sha256_hex).then(member))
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
    fn caller_is_known_by_token_or_certificate_and_not_otherwise() {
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
            (vec![], Peer::Anonymous, Err(Unauthenticated::Nothing)),
            (vec![], unknown, Err(Unauthenticated::Certificate(IdentityError::UriNames(0)))),
            (vec![wrong.as_str()], Peer::Anonymous, Err(Unauthenticated::Token)),
            (vec![wrong.as_str()], service(), Err(Unauthenticated::Token)),
            (vec!["Bearer "], service(), Err(Unauthenticated::Token)),
            (vec!["Basic YTpi"], service(), Err(Unauthenticated::Scheme)),
            (vec![good.as_str(), good.as_str()], Peer::Anonymous, Err(Unauthenticated::Scheme)),
        ] {
            let found = authenticator.authenticate(&headers(&credentials), &peer);
            assert_eq!(
                found.map(|principal| principal.as_ref().clone()),
                expected,
                "{credentials:?} {peer:?}"
            );
        }
    }

    #[test]
    fn token_that_is_in_no_file_is_looked_up_in_the_records() {
        let (operators, members) = (Token::generate(), Token::generate());
        let asked = |records: Records, token: &Token| {
            let authenticator = authenticator(&operators).with(Some(Arc::new(records)));
            let credentials = headers(&[&format!("Bearer {}", token.expose())]);
            authenticator
                .authenticate(&credentials, &Peer::Anonymous)
                .map(|principal| principal.as_ref().clone())
        };
        let records = || Records(Some(members.sha256_hex()));
        assert_eq!(asked(records(), &members), Ok(member()));
        assert_eq!(asked(records(), &Token::generate()), Err(Unauthenticated::Token));
        assert_eq!(asked(Records(None), &operators), Ok(operator()));
        let unread = asked(Records(None), &members).unwrap_err();
        assert_eq!(Status::from(unread).code(), tonic::Code::Unavailable);
    }

    #[test]
    fn token_counts_from_when_the_file_has_it_until_it_has_it_no_more() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("tokens.toml");
        let token = Token::generate();
        let with = add_token("", "ada", &token, Role::Admin).unwrap();
        fs::write(&file, "").unwrap();
        let config = AuthConfig { tokens_file: Some(file.clone()), ..AuthConfig::default() };
        let authenticator = Authenticator::load(&config).unwrap();
        let credentials = headers(&[&format!("Bearer {}", token.expose())]);
        for (text, counts) in [(with.as_str(), true), ("no tokens", true), ("", false)] {
            fs::write(&file, text).unwrap();
            authenticator.read_again(&file);
            let is_known = authenticator.authenticate(&credentials, &Peer::Anonymous).is_ok();
            assert_eq!(is_known, counts, "{text}");
        }
    }

    #[test]
    fn bytes_that_are_no_certificate_identify_nobody() {
        let authenticator = authenticator(&Token::generate());
        let peer = authenticator.peer(Some(&[CertificateDer::from(vec![1, 2, 3])]));
        assert!(matches!(peer, Peer::Unknown(error) if *error == IdentityError::NotACertificate));
    }
}
