//! Presigned URLs.

use std::{collections::BTreeMap, fmt};

use time::OffsetDateTime;

use super::{
    ACCESS_KEY, Credentials, Key, SESSION_TOKEN, SIGNATURE, V2Error, check_expiry,
    parameters::{EXPIRES, Parameters},
};
use crate::{AuthError, Body, Payload, Request, query::Query};

/// A URL's parsed but unverified signature.
pub struct UrlClaim {
    credentials: Credentials,
    string_to_sign: String,
    url: VerifiedUrl,
}

/// The request that a URL's signature covers. The caller must use this target and these headers in place of the
/// received ones.
#[non_exhaustive]
pub struct VerifiedUrl {
    /// The encoded path and query, without the signature and the headers.
    pub target: String,
    /// The signed headers, including those in the query. Their names are in lowercase.
    pub headers: BTreeMap<String, String>,
    /// Seven days before the expiry. It stands in for the signing time.
    pub valid_from: OffsetDateTime,
    /// How the payload will be checked.
    pub payload: Payload,
    /// The payload's decoder.
    pub body: Body,
}

/// Whether a query has the access key of a Version 2 signature, and no parameter of Version 4.
pub fn is_url(query: &str) -> bool {
    // Most requests are spared the parsing.
    query.contains(ACCESS_KEY)
        && Query::parse(query).is_ok_and(|query| query.has_signature() && query.lacks_v4_parameters())
}

/// Parses a URL's credentials. The signature covers the bucket instead of the host, so the caller must first
/// move the bucket of a virtual-hosted request into its path.
///
/// # Errors
/// If the credentials are malformed or expired, or the request exceeds the [limits](super) of Version 2.
pub fn authenticate_url(request: &Request<'_>, now: OffsetDateTime) -> Result<UrlClaim, V2Error> {
    if request.values("authorization").next().is_some() {
        return Err(AuthError::TwoWays.into());
    }
    if !names_object(request.path) {
        return Err(V2Error::Operation);
    }
    let parameters = Parameters::parse(request)?;
    check_method(request.method, &parameters)?;
    let expires_at = parse_expiry(parameters.required(EXPIRES)?)?;
    let valid_from = check_expiry(expires_at, now)?;
    let credentials = Credentials::parse(parameters.required(ACCESS_KEY)?, parameters.required(SIGNATURE)?)?;
    let string_to_sign = parameters.string_to_sign(request)?;
    let headers: Vec<_> =
        parameters.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
    let payload = Payload::without_seed(&Request { headers: &headers, ..*request })?;
    let url = VerifiedUrl {
        target: parameters.target(request.path),
        headers: parameters.headers,
        valid_from,
        body: Body::new(&payload, None),
        payload,
    };
    Ok(UrlClaim { credentials, string_to_sign, url })
}

fn names_object(path: &str) -> bool {
    let names = path.strip_prefix('/').and_then(|path| path.split_once('/'));
    names.is_some_and(|(bucket, key)| !bucket.is_empty() && !key.is_empty())
}

fn check_method(method: &str, parameters: &Parameters) -> Result<(), V2Error> {
    let has = |name: &str| parameters.resource.contains_key(name);
    match method {
        "GET" | "HEAD" | "PUT" | "DELETE" => Ok(()),
        "POST" if has("uploads") || has("uploadId") => Ok(()),
        _ => Err(V2Error::Operation),
    }
}

fn parse_expiry(text: &str) -> Result<OffsetDateTime, V2Error> {
    let is_digits = text.bytes().all(|byte| byte.is_ascii_digit());
    let unix_s = text.parse().ok().filter(|_| is_digits);
    let expires_at = unix_s.and_then(|unix_s| OffsetDateTime::from_unix_timestamp(unix_s).ok());
    expires_at.ok_or_else(|| V2Error::Expires(text.to_owned()))
}

impl UrlClaim {
    /// The ID of the access key that the URL claims to be signed with.
    pub fn access_key(&self) -> &str {
        &self.credentials.access_key
    }

    /// See [`Claim::session_token`](crate::Claim::session_token).
    pub fn session_token(&self) -> Option<&str> {
        self.url.headers.get(SESSION_TOKEN).map(String::as_str)
    }

    /// Verifies the signature.
    ///
    /// # Errors
    /// [`V2Error::Signature`] if it does not match.
    pub fn verify(self, key: &Key) -> Result<VerifiedUrl, V2Error> {
        self.credentials.verify(key, &self.string_to_sign)?;
        Ok(self.url)
    }
}

/// Omits the string to sign, which may contain a session token and encryption keys.
impl fmt::Debug for UrlClaim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UrlClaim").field("credentials", &self.credentials).finish_non_exhaustive()
    }
}

/// Omits the headers, which may contain a session token and encryption keys.
impl fmt::Debug for VerifiedUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VerifiedUrl").field("target", &self.target).finish_non_exhaustive()
    }
}
