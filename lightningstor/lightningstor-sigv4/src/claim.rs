//! A request's claimed credentials, and their verification.

use std::fmt;

use time::OffsetDateTime;

use crate::{
    AuthError, Body, Digest, Mismatch, Payload, Request, Scope, SigningKey, body::Chain, canonical,
    query::Query, signed_headers::SignedHeaders, timestamp,
};

#[cfg(test)]
mod suite;

/// The one algorithm that is taken.
pub(crate) const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// Where the signature of a request stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthType {
    /// In the `Authorization` header.
    Header,
    /// In the query: a presigned link.
    Link,
    /// In the fields of a form, beside a policy.
    Form,
}

impl AuthType {
    /// As policies know it by `s3:authType`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Header => "REST-HEADER",
            Self::Link => "REST-QUERY-STRING",
            Self::Form => "POST",
        }
    }
}

impl fmt::Display for AuthType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Header => "the Authorization header",
            Self::Link => "the presigned URL",
            Self::Form => "the signed form",
        })
    }
}

/// What a request says about its signature, wherever it says so.
pub(crate) struct Stated<'a> {
    pub(crate) auth_type: AuthType,
    pub(crate) access_key: String,
    pub(crate) scope: Scope,
    pub(crate) signed_at: OffsetDateTime,
    pub(crate) signed_headers: SignedHeaders<'a>,
    pub(crate) signature: Digest,
    pub(crate) session_token: Option<String>,
}

/// A signature that was read but not yet checked: nothing here is true before [`Claim::verify`] has said so.
pub struct Claim {
    auth_type: AuthType,
    access_key: String,
    scope: Scope,
    signed_at: OffsetDateTime,
    signature: Digest,
    session_token: Option<String>,
    payload: Payload,
    canonical_request: Vec<u8>,
}

impl Claim {
    /// `declared` is what was signed in place of the payload.
    pub(crate) fn new(
        request: &Request<'_>,
        query: &Query,
        stated: Stated<'_>,
        declared: &str,
        payload: Payload,
    ) -> Result<Self, AuthError> {
        let canonical_request = canonical::request(request, query, stated.signed_headers, declared)?;
        let Stated { auth_type, access_key, scope, signed_at, signature, session_token, .. } = stated;
        Ok(Self {
            auth_type,
            access_key,
            scope,
            signed_at,
            signature,
            session_token,
            payload,
            canonical_request,
        })
    }

    /// Whose key is asked for.
    pub fn access_key(&self) -> &str {
        &self.access_key
    }

    /// What the key must have been derived for.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// The token of temporary credentials, which is signed with the rest. Who does not know it for one of this access key's
    /// refuses the request (`InvalidToken`).
    pub fn session_token(&self) -> Option<&str> {
        self.session_token.as_deref()
    }

    /// When, by the client's clock.
    pub fn signed_at(&self) -> OffsetDateTime {
        self.signed_at
    }

    /// How the request is signed.
    pub fn auth_type(&self) -> AuthType {
        self.auth_type
    }

    /// How the payload will be checked.
    pub fn payload(&self) -> &Payload {
        &self.payload
    }

    /// Checks the signature, and gives what reads the payload.
    ///
    /// # Errors
    /// [`AuthError::Signature`].
    pub fn verify(&self, key: &SigningKey) -> Result<Body, AuthError> {
        let text = self.string_to_sign();
        if !key.signed(&text, &self.signature) {
            let canonical_request = String::from_utf8_lossy(&self.canonical_request).into_owned();
            return Err(AuthError::Signature(Box::new(Mismatch { string_to_sign: text, canonical_request })));
        }
        let chained = matches!(self.payload, Payload::Chunked { signed: true, .. });
        let chain = chained.then(|| Chain::new(key, self.signed_at, &self.scope, self.signature));
        Ok(Body::new(&self.payload, chain))
    }

    fn string_to_sign(&self) -> String {
        string_to_sign(self.signed_at, &self.scope, &self.canonical_request)
    }
}

/// Without the canonical request, which may hold keys for encryption, and without the token.
impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = f.debug_struct("Claim");
        text.field("access_key", &self.access_key).field("scope", &self.scope).finish_non_exhaustive()
    }
}

/// What is signed of a request.
pub(crate) fn string_to_sign(signed_at: OffsetDateTime, scope: &Scope, canonical_request: &[u8]) -> String {
    let (time, scope) = (timestamp::print(signed_at), scope.steps().join("/"));
    [ALGORITHM, &time, &scope, &Digest::of(canonical_request).to_string()].join("\n")
}
