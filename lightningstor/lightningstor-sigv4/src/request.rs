//! A raw request, before any decoding or normalization.

use std::fmt;

use crate::AuthError;

/// The parts of an HTTP request that a signature covers.
///
/// The path and query come from the request line and are still encoded. For HTTP/2, pass `:authority` as
/// `host`.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The method, such as `GET`.
    pub method: &'a str,
    /// The path, without the query.
    pub path: &'a str,
    /// The query without the leading `?`, or an empty string.
    pub query: &'a str,
    /// The headers in the order received. Names are case-insensitive.
    pub headers: &'a [(&'a str, &'a [u8])],
}

impl<'a> Request<'a> {
    pub(crate) fn values(&self, name: &str) -> impl Iterator<Item = &'a [u8]> {
        self.headers
            .iter()
            .filter(move |(other, _)| other.eq_ignore_ascii_case(name))
            .map(|(_, value)| *value)
    }

    /// The value of a header that may appear at most once.
    pub(crate) fn single_value(&self, name: &str) -> Result<Option<&'a str>, AuthError> {
        let mut values = self.values(name);
        let Some(value) = values.next() else { return Ok(None) };
        let text = std::str::from_utf8(value.trim_ascii()).ok().filter(|_| values.next().is_none());
        text.map(Some).ok_or_else(|| AuthError::NotOne { name: name.to_owned() })
    }
}

/// Omits the headers, which may contain encryption keys.
impl fmt::Debug for Request<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request")
            .field("method", &self.method)
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}
