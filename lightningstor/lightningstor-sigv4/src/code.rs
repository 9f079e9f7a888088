//! S3 error codes for authentication and payload errors.

/// An S3 error code that signature verification can produce ("Error responses" in the API reference).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// The request is well-formed, but is not allowed or has expired.
    AccessDenied,
    /// The `Authorization` header is malformed or names another region.
    AuthorizationHeaderMalformed,
    /// A presigned URL's `X-Amz-*` parameters are malformed or name another region.
    AuthorizationQueryParametersError,
    /// The payload is shorter or longer than declared.
    IncompleteBody,
    /// A header or form field has an invalid value.
    InvalidArgument,
    /// A chunk exceeds the size limit.
    InvalidChunkSizeError,
    /// A form's policy is malformed.
    InvalidPolicyDocument,
    /// The signing method or the request is not supported by S3.
    InvalidRequest,
    /// The path or query has invalid percent-encoding.
    InvalidUri,
    /// The trailers do not match `x-amz-trailer`.
    MalformedTrailerError,
    /// A form's fields are too large.
    MaxPostPreDataLengthExceeded,
    /// `x-amz-decoded-content-length` is missing.
    MissingContentLength,
    /// The client's clock is wrong.
    RequestTimeTooSkewed,
    /// The signature was computed over different data or with a different key.
    SignatureDoesNotMatch,
    /// The payload is not the one whose SHA-256 was signed.
    XAmzContentSha256Mismatch,
}

impl Code {
    /// The code as it appears in the XML error response.
    pub fn as_str(self) -> &'static str {
        self.name_and_status().0
    }

    /// The HTTP status for this code.
    pub fn status(self) -> u16 {
        self.name_and_status().1
    }

    fn name_and_status(self) -> (&'static str, u16) {
        match self {
            Code::AccessDenied => ("AccessDenied", 403),
            Code::AuthorizationHeaderMalformed => ("AuthorizationHeaderMalformed", 400),
            Code::AuthorizationQueryParametersError => ("AuthorizationQueryParametersError", 400),
            Code::IncompleteBody => ("IncompleteBody", 400),
            Code::InvalidArgument => ("InvalidArgument", 400),
            Code::InvalidChunkSizeError => ("InvalidChunkSizeError", 403),
            Code::InvalidPolicyDocument => ("InvalidPolicyDocument", 400),
            Code::InvalidRequest => ("InvalidRequest", 400),
            Code::InvalidUri => ("InvalidURI", 400),
            Code::MalformedTrailerError => ("MalformedTrailerError", 400),
            Code::MaxPostPreDataLengthExceeded => ("MaxPostPreDataLengthExceeded", 400),
            Code::MissingContentLength => ("MissingContentLength", 411),
            Code::RequestTimeTooSkewed => ("RequestTimeTooSkewed", 403),
            Code::SignatureDoesNotMatch => ("SignatureDoesNotMatch", 403),
            Code::XAmzContentSha256Mismatch => ("XAmzContentSHA256Mismatch", 400),
        }
    }
}
