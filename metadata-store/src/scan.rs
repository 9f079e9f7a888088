//! Scan options.

use bytes::Bytes;
use flaredb_proto::{limits::SCAN_RECORDS_MAX, prefix_end};

use crate::Token;

/// The options of a paginated scan. [`Scan::under`] reads all records under a prefix with their full values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scan {
    /// The prefix to scan. It must be within the service's prefix and end with `/`.
    pub prefix: String,
    /// A name prefix: only keys that start with `prefix` followed by this string are returned.
    pub begins: String,
    /// The inclusive start key, or empty to start at the beginning. It need not exist or be UTF-8.
    pub from: Bytes,
    /// Maximum number of records and common prefixes per page. Capped at 1,024; 0 also means 1,024.
    pub limit: usize,
    /// Truncates each value to this many bytes. `None` returns full values.
    pub value_bytes_max: Option<usize>,
    /// Groups keys as in an S3 listing. A key that contains the delimiter after [`Scan::begins`] is omitted,
    /// and its prefix up to and including that delimiter is returned once in
    /// [`Page::folded`](crate::Page::folded).
    pub delimiter: Option<String>,
}

impl Scan {
    /// All records under a prefix.
    pub fn under(prefix: impl Into<String>) -> Scan {
        Scan { prefix: prefix.into(), ..Scan::default() }
    }

    /// The prefix shared by all matching keys.
    pub(crate) fn key_prefix(&self) -> String {
        format!("{}{}", self.prefix, self.begins)
    }

    /// The start key of the token's page, or of the first page if there is no token.
    pub(crate) fn start(&self, token: Option<&Token>) -> Vec<u8> {
        match token {
            Some(token) => token.start.clone(),
            None => self.key_prefix().into_bytes().max(self.from.to_vec()),
        }
    }

    /// The exclusive end of the key range.
    pub(crate) fn end(&self) -> Option<Vec<u8>> {
        prefix_end(self.key_prefix().as_bytes())
    }

    /// The effective page size.
    pub(crate) fn records_max(&self) -> usize {
        if self.limit == 0 { SCAN_RECORDS_MAX } else { self.limit.min(SCAN_RECORDS_MAX) }
    }

    /// Truncates a value to `value_bytes_max`.
    pub(crate) fn truncate_value(&self, mut value: Bytes) -> Bytes {
        value.truncate(self.value_bytes_max.unwrap_or(usize::MAX));
        value
    }

    /// Returns the common prefix under which `key` is grouped, if it contains the delimiter.
    pub(crate) fn common_prefix<'a>(&self, key: &'a str) -> Option<&'a str> {
        let delimiter = self.delimiter.as_deref()?;
        let offset = self.prefix.len() + self.begins.len();
        let index = key.get(offset..)?.find(delimiter)?;
        key.get(..offset + index + delimiter.len())
    }
}
