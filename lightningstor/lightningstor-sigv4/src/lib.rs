//! AWS Signature Version 4: signs and verifies requests and their payloads.
//!
//! It stands in front of everything else that LightningSTOR does, and apart from it, so that all of it can be tested alone:
//! no I/O, no clock, no framework. A check takes two steps, because keys are kept elsewhere:
//!
//! 1. [`authenticate()`] reads a request and gives a [`Claim`]: an access key, and what its [`SigningKey`] is derived for.
//!    [`authenticate_form`] does so for uploads from HTML forms, and [`authenticate_whole`] for other services than S3.
//! 2. [`Claim::verify`] checks the signature with that key and gives the [`Body`] that reads the payload.
//!
//! Invariants:
//! - What changes the meaning of a request is signed: method, path, query, `Host`, `Content-MD5` and all `x-amz-*`. What
//!   arrives beside that is refused, not passed over.
//! - One request is signed in one way, by Signature Version 4, for this endpoint, at most 15 minutes ago; links and forms
//!   live for 7 days at most.
//! - One meaning has one canonical form, and none has two. Path and query are decoded once and encoded again; `//`, `.` and
//!   `..` stay, since they are parts of keys.
//! - Nothing that arrives makes it panic, and nothing makes it hold more than one chunk of [`CHUNK_BYTES_MAX`] bytes.
//!
//! What it leaves to its caller:
//! - to decode the path once and only then to look for the bucket in it; to refuse a parameter that is there twice where one
//!   is expected, since a signature does not cover their order; and to take `aws-chunked` out of `Content-Encoding`;
//! - to read headers that stand in a link's query (`x-amz-acl=private`) as the headers that they are;
//! - to refuse a [session token](Claim::session_token) that it does not know;
//! - to make nothing visible of a payload before [`Body::finish`] has said that it was all;
//! - to bound headers and paths, as HTTP servers do.
//!
//! It refuses to decide what somebody may do.
//!
//! ```
//! use lightningstor_sigv4::{AuthError, Caller, Endpoint, Request, Signer, SigningKey, authenticate, encode_path};
//!
//! # fn main() -> Result<(), AuthError> {
//! let endpoint = Endpoint::s3("us-east-1");
//! let now = time::OffsetDateTime::UNIX_EPOCH;
//!
//! // A link to a photo, good for an hour.
//! let signer = Signer { access_key: "AK", secret_key: "secret", session_token: None, endpoint: &endpoint, now };
//! let path = encode_path("/photos/a cat.jpg");
//! let request = Request { method: "GET", path: &path, query: "", headers: &[("host", b"s3.example")] };
//! let query = signer.sign_query(&request, 3600)?;
//!
//! // Somebody follows it.
//! let arrived = Request { query: &query, ..request };
//! let Caller::Signed(claim) = authenticate(&arrived, &endpoint, now)? else { return Ok(()) };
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
