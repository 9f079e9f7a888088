//! A request's claimed credentials, and their verification.

use std::fmt;

use time::OffsetDateTime;

use crate::{
    AuthError, Body, Digest, Mismatch, Payload, Request, Scope, SigningKey, body::Chain, canonical,
    query::Query, signed_headers::SignedHeaders, timestamp,
};

#[cfg(test)]
mod suite;

/// The only supported signature algorithm.
pub(crate) const ALGORITHM: &str = "AWS4-HMAC-SHA256";

/// The location of a request's signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthType {
    /// In the `Authorization` header.
    Header,
    /// In the query of a presigned URL.
    Link,
    /// In the fields of a POST form, along with a policy.
    Form,
}

impl AuthType {
    /// The value of the `s3:authType` policy condition key.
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

/// A request's signature parameters, from either the header or the query.
pub(crate) struct SignatureParams<'a> {
    pub(crate) auth_type: AuthType,
    pub(crate) access_key: String,
    pub(crate) scope: Scope,
    pub(crate) signed_at: OffsetDateTime,
    pub(crate) signed_headers: SignedHeaders<'a>,
    pub(crate) signature: Digest,
    pub(crate) session_token: Option<String>,
}

/// A parsed but unverified signature. Do not trust its contents until [`Claim::verify`] succeeds.
pub struct Claim {
    auth_type: AuthType,
    access_key: String,
    scope: Scope,
    signed_at: OffsetDateTime,
    signature: Digest,
    session_token: Option<String>,
    payload: Payload,
    canonical_request: Vec<u8>,
    /// The canonical request of a signer that preserves tabs, if a signed header has one.
    request_with_tabs: Option<Vec<u8>>,
}

impl Claim {
    /// `declared` is the payload hash or placeholder in the canonical request.
    pub(crate) fn new(
        request: &Request<'_>,
        query: &Query,
        params: SignatureParams<'_>,
        declared: &str,
        payload: Payload,
    ) -> Result<Self, AuthError> {
        let build = |tabs| canonical::request(request, query, params.signed_headers, declared, tabs);
        let (canonical_request, request_with_tabs) = match build(canonical::Tabs::Preserved)? {
            text if text.contains(&b'\t') => (build(canonical::Tabs::AsSpaces)?, Some(text)),
            text => (text, None),
        };
        let SignatureParams { auth_type, access_key, scope, signed_at, signature, session_token, .. } =
            params;
        Ok(Self {
            auth_type,
            access_key,
            scope,
            signed_at,
            signature,
            session_token,
            payload,
            canonical_request,
            request_with_tabs,
        })
    }

    /// The ID of the access key that the request claims to be signed with.
    pub fn access_key(&self) -> &str {
        &self.access_key
    }

    /// The scope for deriving the signing key.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// The session token of temporary credentials, which the signature covers. If it does not belong to the
    /// access key, the caller must reject the request with `InvalidToken`.
    pub fn session_token(&self) -> Option<&str> {
        self.session_token.as_deref()
    }

    /// The signing time, by the client's clock.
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

    /// Verifies the signature and returns the payload decoder.
    ///
    /// # Errors
    /// [`AuthError::Signature`] if the signature does not match.
    pub fn verify(&self, key: &SigningKey) -> Result<Body, AuthError> {
        let text = self.string_to_sign();
        let matches = |request: &[u8]| {
            key.verify(&string_to_sign(self.signed_at, &self.scope, request), &self.signature)
        };
        if !key.verify(&text, &self.signature) && !self.request_with_tabs.as_deref().is_some_and(matches) {
            let canonical_request = String::from_utf8_lossy(&self.canonical_request).into_owned();
            return Err(AuthError::Signature(Box::new(Mismatch { string_to_sign: text, canonical_request })));
        }
        let has_signed_chunks = matches!(self.payload, Payload::Chunked { signed: true, .. });
        let chain = has_signed_chunks.then(|| Chain::new(key, self.signed_at, &self.scope, self.signature));
        Ok(Body::new(&self.payload, chain))
    }

    fn string_to_sign(&self) -> String {
        string_to_sign(self.signed_at, &self.scope, &self.canonical_request)
    }
}

/// Omits the session token and the canonical request, which may contain encryption keys.
impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = f.debug_struct("Claim");
        text.field("access_key", &self.access_key).field("scope", &self.scope).finish_non_exhaustive()
    }
}

/// Builds a request's string to sign.
pub(crate) fn string_to_sign(signed_at: OffsetDateTime, scope: &Scope, canonical_request: &[u8]) -> String {
    let time = timestamp::print(signed_at);
    let scope = scope.components().join("/");
    [ALGORITHM, &time, &scope, &Digest::of(canonical_request).to_string()].join("\n")
}
