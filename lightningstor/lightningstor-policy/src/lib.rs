//! Evaluates bucket policies in AWS's policy language (versions 2012-10-17 and 2008-10-17).
//!
//! The crate has no I/O, clock or async code, so every rule can be tested in isolation. Parse a policy once
//! with [`Policy::parse`], then evaluate each request with [`Policy::decide`].
//!
//! # Invariants
//! - A policy with any unsupported element is rejected, because its author relies on every element.
//! - A Deny overrides every Allow and is never skipped: a request that exhausts the evaluation budget is
//!   denied.
//! - Request values are literal text. A `*` in a user name or header is not a wildcard.
//!
//! # The caller's responsibilities
//! - Decide requests on which the policy is [`Silent`](Decision::Silent), and let a bucket's owner replace a
//!   policy that denies all access.
//! - Supply only the [condition keys](Context) that apply to the action: `?prefix=` on an object request is
//!   not `s3:prefix`.
//! - Limit the size of requests, as HTTP servers do.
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
mod evaluation;
mod json;
mod key;
mod network;
mod operator;
mod policy;
mod principal;
mod public;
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
