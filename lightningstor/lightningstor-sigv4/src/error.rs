//! Authentication errors, with messages and S3's codes.

use std::fmt;

use time::OffsetDateTime;

use crate::{AuthType, Code, PolicyError, timestamp};

/// The remedy for a signature of another version.
pub(crate) const USE_VERSION_4: &str =
    "sign with AWS4-HMAC-SHA256 (for S3 in boto3, set signature_version to s3v4)";

/// The reason why a request could not be authenticated.
#[derive(Debug, thiserror::Error)]
pub enum AuthError {
    /// The request uses more than one signing method. The signatures could name different users, and they
    /// cover different parts of the request.
    #[error(
        "signed in more than one way; keep the Authorization header, the presigned URL's parameters, or the form's fields"
    )]
    TwoWays,
    /// An unsupported algorithm: Signature Version 2, Version 4A, or an unknown one.
    #[error("{found:?} is not supported; {USE_VERSION_4}")]
    Algorithm {
        /// The algorithm in the request.
        found: String,
    },
    /// The signature parameters are malformed, or are for another region, service or date.
    #[error("{auth} is malformed: {fault}")]
    Malformed {
        /// The location of the signature.
        auth: AuthType,
        /// The specific problem.
        fault: Fault,
    },
    /// The request has no valid `x-amz-date` or `Date` header.
    #[error("no valid x-amz-date or Date header")]
    NoDate,
    /// The client's clock is wrong, or an old request was replayed.
    #[error("signed at {}, but the server time is {}; the maximum skew is 15 minutes", timestamp::print(*signed_at), timestamp::print(*now))]
    Skewed {
        /// The signing time in the request.
        signed_at: OffsetDateTime,
        /// The server's time.
        now: OffsetDateTime,
    },
    /// A presigned URL or signed form has expired.
    #[error("expired at {}; ask for a new one", timestamp::print(*at))]
    Expired {
        /// The expiry time.
        at: OffsetDateTime,
    },
    /// A presigned URL or signed form is dated in the future.
    #[error("not valid before {}", timestamp::print(*at))]
    NotYet {
        /// The signing time.
        at: OffsetDateTime,
    },
    /// Headers that affect the request's meaning are unsigned, so a third party could have added them.
    #[error("headers that are not signed: {}; sign them or leave them out", names.join(", "))]
    Unsigned {
        /// The header names, in lowercase.
        names: Vec<String>,
    },
    /// A signed header is missing from the request.
    #[error("{name} is signed, but missing from the request")]
    Missing {
        /// The name as listed in `SignedHeaders`.
        name: String,
    },
    /// A single-valued header is repeated or is not UTF-8. Repeated lines are signed as one joined value, but
    /// could be interpreted separately.
    #[error("the header {name} must appear once, and be text")]
    NotOne {
        /// The header name, in lowercase.
        name: String,
    },
    /// The path or query contains an invalid percent escape.
    #[error("{found:?} is not percent-encoded")]
    Uri {
        /// The path, or the name or value of a parameter.
        found: String,
    },
    /// `x-amz-content-sha256` is missing or invalid.
    #[error(
        "x-amz-content-sha256 is {found:?}; it must be a SHA-256, UNSIGNED-PAYLOAD or one of S3's STREAMING- values"
    )]
    ContentSha256 {
        /// The header's value, or empty if it is missing.
        found: String,
    },
    /// A chunked payload has no valid `x-amz-decoded-content-length`.
    #[error("x-amz-decoded-content-length must give the total size of the chunk data")]
    DecodedLength,
    /// `x-amz-trailer` does not fit the payload mode, or is not a list of distinct checksum names.
    #[error("x-amz-trailer is {found:?}; it must list only the payload's trailing checksums")]
    Trailer {
        /// The header's value, or empty if it is missing.
        found: String,
    },
    /// A form was posted to a URL with a query.
    #[error("a form must be posted to its bucket without a query")]
    FormQuery,
    /// A form's fields exceed [`FORM_BYTES_MAX`](crate::FORM_BYTES_MAX).
    #[error("the fields before the file hold {found} bytes; at most {} are allowed", crate::FORM_BYTES_MAX)]
    FormSize {
        /// The total size of the names and values, in bytes.
        found: usize,
    },
    /// The signature does not match.
    #[error(
        "the signature does not match; check the secret key, then compare what you signed with what arrived"
    )]
    Signature(Box<Mismatch>),
    /// The form's policy is invalid or expired, or the form violates it.
    #[error(transparent)]
    Policy(#[from] PolicyError),
}

/// A problem with a request's signature parameters.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// A required parameter is missing.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// A parameter appears more than once.
    #[error("{0} appears more than once")]
    Repeated(&'static str),
    /// The `Authorization` header has an unknown component.
    #[error("{found:?} is none of Credential, SignedHeaders and Signature")]
    Part {
        /// The unknown component.
        found: String,
    },
    /// The credential does not consist of five valid components.
    #[error(
        "the credential is {found:?}; it must be <access key>/<YYYYMMDD>/<region>/<service>/aws4_request"
    )]
    Credential {
        /// The invalid credential.
        found: String,
    },
    /// The credential's date is not the signing date.
    #[error("the credential date {found:?} does not match the request date {expected:?}")]
    Date {
        /// The date in the credential.
        found: String,
        /// The day on which the request was signed.
        expected: String,
    },
    /// The credential names another region. Clients read the correct one from the response.
    #[error("the region {found:?} is wrong; expecting {expected:?}")]
    Region {
        /// The region in the credential.
        found: String,
        /// This endpoint's region.
        expected: String,
    },
    /// The credential names another AWS service.
    #[error("the service {found:?} is wrong; expecting {expected:?}")]
    Service {
        /// The service in the credential.
        found: String,
        /// This endpoint's service.
        expected: String,
    },
    /// The list of signed headers is not in canonical form.
    #[error(
        "the signed headers are {found:?}; name each once, in lower case, sorted, with semicolons between"
    )]
    SignedHeaders {
        /// The invalid list.
        found: String,
    },
    /// The signature is not a hex-encoded HMAC-SHA-256.
    #[error("the signature must be 64 hexadecimal digits in lower case")]
    Signature,
    /// The timestamp is invalid or in the wrong format.
    #[error("{found:?} is not a valid time; write it as 20130524T000000Z")]
    Time {
        /// The invalid timestamp.
        found: String,
    },
    /// `X-Amz-Expires` is not a number of seconds in the allowed range.
    #[error("X-Amz-Expires is {found:?}; expected 1 to 604800 seconds")]
    Expires {
        /// The invalid value.
        found: String,
    },
}

/// The inputs of a failed signature check. S3 returns them so that users can compare them with what their
/// client signed.
#[derive(Clone, PartialEq, Eq)]
pub struct Mismatch {
    /// The string to sign that the server computed.
    pub string_to_sign: String,
    /// The canonical request that the server computed. Empty for forms and chunks.
    pub canonical_request: String,
}

/// Omits the canonical request. Its headers may include encryption keys, which can be returned to the client
/// but must not be logged.
impl fmt::Debug for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mismatch").field("string_to_sign", &self.string_to_sign).finish_non_exhaustive()
    }
}

impl AuthError {
    /// The S3 error code.
    pub fn code(&self) -> Code {
        match self {
            Self::Malformed { auth: AuthType::Header, .. } => Code::AuthorizationHeaderMalformed,
            Self::Malformed { auth: AuthType::Link, .. } => Code::AuthorizationQueryParametersError,
            Self::Malformed { auth: AuthType::Form, .. } | Self::TwoWays | Self::ContentSha256 { .. } => {
                Code::InvalidArgument
            }
            Self::Algorithm { .. } | Self::NotOne { .. } | Self::FormQuery => Code::InvalidRequest,
            Self::NoDate | Self::Expired { .. } | Self::NotYet { .. } | Self::Unsigned { .. } => {
                Code::AccessDenied
            }
            Self::Skewed { .. } => Code::RequestTimeTooSkewed,
            Self::Missing { .. } | Self::Signature(_) => Code::SignatureDoesNotMatch,
            Self::Uri { .. } => Code::InvalidUri,
            Self::DecodedLength => Code::MissingContentLength,
            Self::Trailer { .. } => Code::MalformedTrailerError,
            Self::FormSize { .. } => Code::MaxPostPreDataLengthExceeded,
            Self::Policy(error) => error.code(),
        }
    }
}
