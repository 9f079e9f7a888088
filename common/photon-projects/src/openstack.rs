//! Shared parts of the OpenStack APIs: authentication, request parsing, filtering, sorting, pagination and
//! responses.
//!
//! A service translates between an OpenStack API and its own. It supplies the API-specific parts as a
//! [`Dialect`]: the error format and the handling of unsupported fields.

mod fields;
mod limits;
mod lists;
mod query;
mod request;
mod response;

use serde_json::Value;

pub use self::{
    fields::Fields,
    limits::{limit_to_quota, quota_to_limit},
    lists::{Links, has_tags, has_value, is_filter, list, one},
    query::Query,
    request::RequestContext,
    response::{Answer, audited_as, created, shortened, version_document},
};

#[allow(deprecated, reason = "released names keep their paths")]
pub use crate::deprecated::{Visit, of_version, shown_limit, told_limit};

/// The API-specific parts of request parsing. Implemented by each API's error type.
pub trait Dialect: Sized {
    /// The tags and uninterpreted fields that the service stores for clients.
    type Notes;

    /// Creates the error for a request that cannot be parsed.
    fn malformed(message: String) -> Self;

    /// Creates the error for a field with an invalid value.
    fn refused(field: &str, found: &str, accepted: &str) -> Self;

    /// Checks a field that the handler did not consume.
    ///
    /// # Errors
    /// If the value requests something that is not supported.
    fn unread(kind: &str, field: &str, value: &Value) -> Result<(), Self>;

    /// Builds [`Self::Notes`] from the tags, if the client sent any, and the names and values of
    /// uninterpreted fields.
    fn notes(tags: Option<Vec<String>>, others: Vec<(String, String)>) -> Self::Notes;
}
