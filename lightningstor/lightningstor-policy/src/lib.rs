//! Evaluates bucket policies in AWS's policy language (versions 2012-10-17 and 2008-10-17).
//!
//! It is apart from the server so that every rule of the language can be tested alone: no I/O, no clock, no async. A policy is read
//! once, by [`Policy::parse`], and then asked about each request, by [`Policy::decide`].
//!
//! # Invariants
//! - Every part of a policy is understood, or the policy is refused: whoever wrote it relies on each of them.
//! - A Deny wins over every Allow, and is never passed over: a request that takes too long to decide is denied.
//! - The values of a request are only text. A `*` in the name of a user or in a header is no wildcard.
//!
//! # What it leaves to its caller
//! - to decide what is allowed where the policy is [`Silent`](Decision::Silent), and to let the owner of a bucket replace a policy
//!   that locks out everybody;
//! - to give a request those [keys](Context) alone that its action takes: `?prefix=` beside the name of an object is no `s3:prefix`;
//! - to bound what a request holds, as HTTP servers do.
//!
//! ```
//! use lightningstor_policy::{Context, Decision, Policy, PolicyError, Principal, Request};
//!
//! # fn main() -> Result<(), PolicyError> {
//! let text = r#"{
//!     "Version": "2012-10-17",
//!     "Statement": {
//!         "Effect": "Allow",
//!         "Principal": "*",
//!         "Action": "s3:GetObject",
//!         "Resource": "arn:aws:s3:::photos/public/*",
//!         "Condition": {"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}
//!     }
//! }"#;
//! let policy = Policy::parse(text, "photos")?;
//!
//! let context = Context::from_iter([("aws:SourceIp", "192.0.2.7")]);
//! let request = Request {
//!     principal: Principal::Anonymous,
//!     action: "s3:GetObject",
//!     bucket: "photos",
//!     key: Some("public/cat.jpg"),
//!     context: &context,
//! };
//! assert_eq!(policy.decide(&request), Decision::Allow);
//! assert_eq!(policy.decide(&Request { key: Some("cat.jpg"), ..request }), Decision::Silent);
//! # Ok(())
//! # }
//! ```
#![forbid(unsafe_code)]

mod action;
mod condition;
mod error;
mod json;
mod key;
mod network;
mod operator;
mod policy;
mod principal;
mod public;
mod question;
mod request;
mod resource;
mod statement;
mod template;
mod value;
mod wildcard;

pub use crate::{
    error::PolicyError,
    policy::{Decision, POLICY_BYTES_MAX, Policy, TEXT_BYTES_MAX},
    request::{Context, Principal, Request},
};

#[cfg(test)]
mod tests;
