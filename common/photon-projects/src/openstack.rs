//! Shared parts of the OpenStack APIs: authentication, request parsing, filtering, sorting, pagination and responses.
//!
//! A service translates between such an API and its own. What is that API's alone, it says by a [`Dialect`]: how it refuses what is
//! malformed, and which fields it knows.

mod answer;
mod fields;
mod limits;
mod lists;
mod query;
mod request;

use serde_json::Value;

pub use self::{
    answer::{Answer, created, of_version, shortened},
    fields::Fields,
    limits::{shown_limit, told_limit},
    lists::{Links, has_tags, has_value, is_filter, list, one},
    query::Query,
    request::RequestContext,
};

// Released names.
#[doc(hidden)]
pub use self::RequestContext as Visit;

/// How an API reads requests, and refuses them. Its errors implement it.
pub trait Dialect: Sized {
    /// What its service notes for clients.
    type Notes;

    /// A request that makes no sense.
    fn malformed(words: String) -> Self;

    /// A field whose value is not accepted.
    fn refused(field: &str, found: &str, accepted: &str) -> Self;

    /// Refuses a field that nobody has read, unless its value asks for nothing.
    ///
    /// # Errors
    /// What the client is told.
    fn unread(kind: &str, field: &str, value: &Value) -> Result<(), Self>;

    /// Tags, if the client has sent any, and fields that mean nothing here, with their values.
    fn notes(tags: Option<Vec<String>>, others: Vec<(String, String)>) -> Self::Notes;
}
