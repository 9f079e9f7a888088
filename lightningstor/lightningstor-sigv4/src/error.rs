//! Authentication errors, with messages and S3's codes.

use std::fmt;

use time::OffsetDateTime;

use crate::{AuthType, Code, PolicyError, timestamp};

/// Why nobody can be said to have signed a request.
#[derive(Debug, thiserror::Error)]
pub enum AuthError {
    /// Two signatures could name two people, and each way leaves something else uncovered.
    #[error(
        "signed in more than one way; keep the Authorization header, the parameters of the link, or the form's fields"
    )]
    TwoWays,
    /// Signature Version 2, 4A, or none of AWS's.
    #[error("{found:?} is not supported; sign with AWS4-HMAC-SHA256")]
    Algorithm {
        /// What the request names.
        found: String,
    },
    /// What should say who signed cannot be read, or is for another place or day.
    #[error("{auth} is malformed: {fault}")]
    Malformed {
        /// Where the signature stands.
        auth: AuthType,
        /// What is wrong with it.
        fault: Fault,
    },
    /// Neither `x-amz-date` nor `Date` says when the request was signed.
    #[error("no valid x-amz-date or Date header")]
    NoDate,
    /// The client's clock, or a request that was sent again.
    #[error("signed at {}, but the server time is {}; the maximum skew is 15 minutes", timestamp::print(*signed_at), timestamp::print(*now))]
    Skewed {
        /// As the request says.
        signed_at: OffsetDateTime,
        /// As the server says.
        now: OffsetDateTime,
    },
    /// A link or a form beyond its life.
    #[error("expired at {}; ask for a new one", timestamp::print(*at))]
    Expired {
        /// The last moment of its life.
        at: OffsetDateTime,
    },
    /// A link or a form from the future.
    #[error("not valid before {}", timestamp::print(*at))]
    NotYet {
        /// When it was signed.
        at: OffsetDateTime,
    },
    /// Headers that change what the request means, added by whoever liked to.
    #[error("headers that are not signed: {}; sign them or leave them out", names.join(", "))]
    Unsigned {
        /// In lower case.
        names: Vec<String>,
    },
    /// A header that was signed and then lost.
    #[error("{name} is signed, but did not arrive")]
    Missing {
        /// As `SignedHeaders` names it.
        name: String,
    },
    /// A header whose values would mean something else one by one than joined, as they are signed.
    #[error("the header {name} must appear once, and be text")]
    NotOne {
        /// In lower case.
        name: String,
    },
    /// Path or query hold a `%` that is no escape.
    #[error("{found:?} is not percent-encoded")]
    Uri {
        /// The path, or the name or value of a parameter.
        found: String,
    },
    /// Nothing valid says how the payload is protected.
    #[error(
        "x-amz-content-sha256 is {found:?}; it must be a SHA-256, UNSIGNED-PAYLOAD or one of S3's STREAMING- words"
    )]
    ContentSha256 {
        /// Empty if the header is missing.
        found: String,
    },
    /// How long the payload is without its chunks.
    #[error("x-amz-decoded-content-length must say how many bytes the chunks hold")]
    DecodedLength,
    /// Trailers that were announced without a payload that has any, or the other way round, or that are no checksums.
    #[error("x-amz-trailer is {found:?}; it must list only the payload's trailing checksums")]
    Trailer {
        /// Empty if the header is missing.
        found: String,
    },
    /// A form with headers' means.
    #[error("a form is posted to its bucket without a query")]
    FormQuery,
    /// A form's fields hold more than [`FORM_BYTES_MAX`](crate::FORM_BYTES_MAX).
    #[error("the fields before the file hold {found} bytes; at most {} are allowed", crate::FORM_BYTES_MAX)]
    FormSize {
        /// Bytes of names and values.
        found: usize,
    },
    /// The key did not sign this.
    #[error(
        "the signature does not match; check the secret key, then compare what you signed with what arrived"
    )]
    Signature(Box<Mismatch>),
    /// The form is not what its policy allows.
    #[error(transparent)]
    Policy(#[from] PolicyError),
}

/// What is wrong with the part of a request that says who signed it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// A part that must be there.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// A part that would have two meanings.
    #[error("{0} appears more than once")]
    Repeated(&'static str),
    /// Something between the parts of the header.
    #[error("{found:?} is none of Credential, SignedHeaders and Signature")]
    Part {
        /// What stands there.
        found: String,
    },
    /// Not the five parts of a credential.
    #[error(
        "the credential is {found:?}; it must be <access key>/<YYYYMMDD>/<region>/<service>/aws4_request"
    )]
    Credential {
        /// What stands there.
        found: String,
    },
    /// A key of another day.
    #[error("the credential date {found:?} does not match the request date {expected:?}")]
    Date {
        /// In the credential.
        found: String,
        /// The day on which the request was signed.
        expected: String,
    },
    /// Another region: clients find the right one in the answer.
    #[error("the region {found:?} is wrong; expecting {expected:?}")]
    Region {
        /// In the credential.
        found: String,
        /// The one that is served here.
        expected: String,
    },
    /// Another service of AWS.
    #[error("the service {found:?} is wrong; expecting {expected:?}")]
    Service {
        /// In the credential.
        found: String,
        /// The one that is served here.
        expected: String,
    },
    /// A list that is not in its only form.
    #[error(
        "the signed headers are {found:?}; name each once, in lower case, sorted, with semicolons between"
    )]
    SignedHeaders {
        /// What stands there.
        found: String,
    },
    /// No HMAC-SHA-256.
    #[error("the signature must be 64 hexadecimal digits in lower case")]
    Signature,
    /// No time, or none of the only form.
    #[error("{found:?} is not a valid time; write it as 20130524T000000Z")]
    Time {
        /// What stands there.
        found: String,
    },
    /// A link that would live for ever, or not at all.
    #[error("X-Amz-Expires is {found:?}; expected 1 to 604800 seconds")]
    Expires {
        /// What stands there.
        found: String,
    },
}

/// What was checked, for the answer: S3 sends it back, so that people can compare it with what their client signed.
#[derive(Clone, PartialEq, Eq)]
pub struct Mismatch {
    /// What the signature should have been of.
    pub string_to_sign: String,
    /// What the request came down to; empty for forms and chunks, which have none.
    pub canonical_request: String,
}

/// The canonical request holds the client's own headers, keys for encryption among them: they are for its eyes, not for logs.
impl fmt::Debug for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mismatch").field("string_to_sign", &self.string_to_sign).finish_non_exhaustive()
    }
}

impl AuthError {
    /// S3's code for it.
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
