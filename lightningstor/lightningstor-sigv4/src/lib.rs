//! AWS Signature Version 4: signs and verifies requests and their payloads.
//!
//! Authentication precedes everything else that LightningSTOR does. The crate uses no I/O, clock or HTTP
//! framework, so it can be tested in isolation. Verification takes two steps, because the caller stores the
//! keys:
//!
//! 1. [`authenticate()`] parses a request into a [`Claim`]: an access key, and the scope of its
//!    [`SigningKey`]. [`authenticate_form`] does this for HTML form uploads, and [`authenticate_whole`] for
//!    services other than S3.
//! 2. [`Claim::verify`] checks the signature with that key and returns the [`Body`] that decodes the payload.
//!
//! Invariants:
//! - Everything that affects a request's meaning must be signed: method, path, query, `Host`, `Content-MD5`
//!   and all `x-amz-*` headers. If one of them is unsigned, the request is rejected.
//! - A signed request has exactly one signature: Version 4, for this endpoint, and at most 15 minutes old.
//!   Presigned URLs and forms are valid for at most 7 days.
//! - Equivalent requests have the same canonical form, and different requests never do. Path and query are
//!   decoded once and re-encoded. `//`, `.` and `..` are preserved, because they can be part of a key.
//! - No input causes a panic, or the buffering of more than one chunk of [`CHUNK_BYTES_MAX`] bytes.
//!
//! The caller must:
//! - decode the path once before extracting the bucket from it;
//! - reject duplicates of a single-valued parameter, because the signature does not cover their order;
//! - remove `aws-chunked` from `Content-Encoding`;
//! - treat headers in a presigned URL's query (`x-amz-acl=private`) as headers;
//! - reject an unknown [session token](Claim::session_token);
//! - keep a payload invisible until [`Body::finish`] succeeds;
//! - limit the size of headers and paths, as HTTP servers do.
//!
//! [`v2`] verifies presigned URLs and forms of Signature Version 2, under its own rules.
//!
//! Authorization is out of scope.
//!
//! ```
//! use lightningstor_sigv4::{AuthError, Caller, Endpoint, Request, Signer, SigningKey, authenticate, encode_path};
//!
//! # fn main() -> Result<(), AuthError> {
//! let endpoint = Endpoint::s3("us-east-1");
//! let now = time::OffsetDateTime::UNIX_EPOCH;
//!
//! // Presign a URL that is valid for one hour.
//! let signer = Signer { access_key: "AK", secret_key: "secret", session_token: None, endpoint: &endpoint, now };
//! let path = encode_path("/photos/a cat.jpg");
//! let request = Request { method: "GET", path: &path, query: "", headers: &[("host", b"s3.example")] };
//! let query = signer.sign_query(&request, 3600)?;
//!
//! // Verify a request for that URL.
//! let incoming = Request { query: &query, ..request };
//! let Caller::Signed(claim) = authenticate(&incoming, &endpoint, now)? else { return Ok(()) };
//! assert_eq!(claim.access_key(), "AK");
//! let key = SigningKey::derive("secret", claim.scope());
//! let _body = claim.verify(&key)?;
//! # Ok(())
//! # }
//! ```
#![forbid(unsafe_code)]

mod authenticate;
mod body;
mod canonical;
mod checksum;
mod claim;
mod code;
mod digest;
mod error;
mod form;
mod key;
mod payload;
mod policy;
mod query;
mod request;
mod scope;
mod sign;
mod signed_headers;
mod timestamp;
mod uri;
pub mod v2;

pub use crate::{
    authenticate::{Caller, authenticate, authenticate_whole},
    body::{Body, BodyError, CHUNK_BYTES_MAX, Received},
    checksum::{Algorithm, Checksum},
    claim::{AuthType, Claim},
    code::Code,
    digest::{Digest, hex},
    error::{AuthError, Fault, Mismatch},
    form::{FORM_BYTES_MAX, Form, FormClaim, authenticate_form},
    key::SigningKey,
    payload::Payload,
    policy::PolicyError,
    request::Request,
    scope::{Endpoint, Scope},
    sign::Signer,
    uri::{aws_uri_encode, decode_value, encode_path, encode_value},
};
