//! Scan options.

use bytes::Bytes;
use flaredb_proto::{limits::SCAN_RECORDS_MAX, prefix_end};

use crate::Token;

/// What to read, page by page. [`Scan::under`] reads all records under a prefix, whole.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scan {
    /// Where the records are: a prefix of the service's, which ends with `/`.
    pub prefix: String,
    /// What all keys go on with behind the prefix.
    pub begins: String,
    /// The first key, if it is not the first one of all. It need not be there, nor be text.
    pub from: Bytes,
    /// Most records of a page, and beginnings that stand for several; 0, or more than 1,024: 1,024.
    pub limit: usize,
    /// So many bytes of the beginning of each value; `None`: all of it.
    pub value_bytes_max: Option<usize>,
    /// Keys that have this text behind [`Scan::begins`] are not shown. What they begin with, up to the end of the first such
    /// text, is told once, in [`Page::folded`](crate::Page::folded).
    pub delimiter: Option<String>,
}

impl Scan {
    /// All records under a prefix.
    pub fn under(prefix: impl Into<String>) -> Scan {
        Scan { prefix: prefix.into(), ..Scan::default() }
    }

    /// What all keys begin with.
    pub(crate) fn beginning(&self) -> String {
        format!("{}{}", self.prefix, self.begins)
    }

    /// The first key of the page that the token names; without one, of the first page.
    pub(crate) fn start(&self, token: Option<&Token>) -> Vec<u8> {
        match token {
            Some(token) => token.start.clone(),
            None => self.beginning().into_bytes().max(self.from.to_vec()),
        }
    }

    /// The first key behind all.
    pub(crate) fn end(&self) -> Option<Vec<u8>> {
        prefix_end(self.beginning().as_bytes())
    }

    /// Most records of a page.
    pub(crate) fn records_max(&self) -> usize {
        if self.limit == 0 { SCAN_RECORDS_MAX } else { self.limit.min(SCAN_RECORDS_MAX) }
    }

    /// As much of a value as is asked for.
    pub(crate) fn cut(&self, mut value: Bytes) -> Bytes {
        value.truncate(self.value_bytes_max.unwrap_or(usize::MAX));
        value
    }

    /// What a key is folded to, if it is.
    pub(crate) fn fold<'a>(&self, key: &'a str) -> Option<&'a str> {
        let delimiter = self.delimiter.as_deref()?;
        let behind = self.prefix.len() + self.begins.len();
        let at = key.get(behind..)?.find(delimiter)?;
        key.get(..behind + at + delimiter.len())
    }
}
