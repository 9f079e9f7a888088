//! Signature Version 2 in presigned URLs and POST forms, which boto3 produces by default.
//!
//! It signs only some query parameters and has no signing time, so it is accepted within limits:
//! - It reads, writes and deletes objects and their parts. It never reaches a bucket or a subresource.
//! - It expires within seven days, plus the clock skew that Version 4 tolerates.
//! - A URL has no unsigned parameter.
//! - It is never accepted in an `Authorization` header.
//!
//! [`is_url`] and [`is_form`] select the requests for this module. The crate's other functions reject them.

mod form;
mod parameters;
mod url;

use std::fmt;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY};
use time::OffsetDateTime;

pub use self::{
    form::{FormClaim, VerifiedForm, authenticate_form, is_form},
    url::{UrlClaim, VerifiedUrl, authenticate_url, is_url},
};
use crate::{
    AuthError, Code,
    authenticate::{LIFETIME_MAX, SKEW_MAX},
    error::USE_VERSION_4,
    scope::is_access_key,
    timestamp,
};

const ACCESS_KEY: &str = "AWSAccessKeyId";
const SIGNATURE: &str = "Signature";
const SESSION_TOKEN: &str = "x-amz-security-token";

/// The reason why a request with a Version 2 signature is rejected.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum V2Error {
    /// An error that both versions have.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// The request is not an operation on an object or its parts.
    #[error("Signature Version 2 only reads, writes and deletes objects and parts; {USE_VERSION_4}")]
    Operation,
    /// The named query parameter is unsigned, or selects a subresource.
    #[error("the parameter {0:?} is not accepted with Signature Version 2; remove it, or {USE_VERSION_4}")]
    Parameter(String),
    /// The named parameter or header would give another request the same signature.
    #[error("{0:?} is repeated, or has a value that is ambiguous in Signature Version 2; {USE_VERSION_4}")]
    Ambiguous(String),
    /// `AWSAccessKeyId` cannot be the ID of an access key.
    #[error("AWSAccessKeyId is not a valid access key ID")]
    AccessKey,
    /// `Expires` is not a time.
    #[error("Expires is {0:?}; expected a Unix time in seconds")]
    Expires(String),
    /// The expiry time is too far in the future.
    #[error("the signature expires at {}; the maximum lifetime is seven days", timestamp::print(*.0))]
    Lifetime(OffsetDateTime),
    /// The signature does not match.
    #[error(
        "the Version 2 signature does not match; check the secret key, and send Content-Type, Content-MD5 and \
         x-amz-* headers only as they were signed, or {USE_VERSION_4}"
    )]
    Signature,
}

impl V2Error {
    /// The S3 error code.
    pub fn code(&self) -> Code {
        match self {
            Self::Auth(error) => error.code(),
            Self::Operation | Self::Parameter(_) | Self::Ambiguous(_) => Code::InvalidRequest,
            Self::AccessKey => Code::InvalidArgument,
            Self::Expires(_) | Self::Lifetime(_) => Code::AccessDenied,
            Self::Signature => Code::SignatureDoesNotMatch,
        }
    }
}

/// The key that verifies Version 2 signatures. Unlike a [`SigningKey`](crate::SigningKey), it has no scope.
#[derive(Clone, Debug)]
pub struct Key(hmac::Key);

impl Key {
    /// Builds the key from an access key's secret.
    pub fn new(secret_key: &str) -> Self {
        Self(hmac::Key::new(HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret_key.as_bytes()))
    }
}

/// The unverified credentials of a URL or form.
struct Credentials {
    access_key: String,
    signature: Vec<u8>,
}

impl Credentials {
    fn parse(access_key: &str, signature: &str) -> Result<Self, V2Error> {
        if !is_access_key(access_key) {
            return Err(V2Error::AccessKey);
        }
        let signature = STANDARD.decode(signature).map_err(|_not_base64| V2Error::Signature)?;
        Ok(Self { access_key: access_key.to_owned(), signature })
    }

    /// Verifies the signature in constant time.
    fn verify(&self, key: &Key, string_to_sign: &str) -> Result<(), V2Error> {
        let result = hmac::verify(&key.0, string_to_sign.as_bytes(), &self.signature);
        result.map_err(|_mismatch| V2Error::Signature)
    }
}

/// Omits the signature.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("access_key", &self.access_key).finish_non_exhaustive()
    }
}

/// Checks an expiry time, and returns the start of the longest lifetime that ends then.
fn check_expiry(expires_at: OffsetDateTime, now: OffsetDateTime) -> Result<OffsetDateTime, V2Error> {
    if now > expires_at {
        return Err(AuthError::Expired { at: expires_at }.into());
    }
    if expires_at - now > LIFETIME_MAX + SKEW_MAX {
        return Err(V2Error::Lifetime(expires_at));
    }
    Ok(expires_at.saturating_sub(LIFETIME_MAX))
}
