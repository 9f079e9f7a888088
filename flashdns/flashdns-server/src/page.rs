//! Page tokens of the API's lists: what is listed, and how far.
//!
//! A token names the prefix that it pages through, so that one list's token cannot be used on another, and so
//! that a list of record sets goes on in the generation that it began with, whatever was imported meanwhile.

use metadata_store::{LazyStore, Record, StoreError};
use photon_records::{Listed, PageError, code};
use photon_runtime::errors::chain;
use tonic::Status;

/// Between the prefix and the store's own token; in no key.
const SEPARATOR: char = '#';

/// Where a list goes on.
#[derive(Debug, Clone)]
pub(crate) struct PageToken {
    /// The keys that are paged through.
    pub(crate) prefix: String,
    /// The caller's first page.
    pub(crate) is_first: bool,
    /// The token of [`photon_records::page`].
    position: String,
}

impl PageToken {
    /// The first page of `prefix`.
    pub(crate) fn first(prefix: String) -> PageToken {
        PageToken { prefix, is_first: true, position: String::new() }
    }

    /// Reads a token of a list under `within`; an empty one is the first page of all of it.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for what this server did not hand out.
    pub(crate) fn parse(text: &str, within: &str) -> Result<PageToken, Status> {
        if text.is_empty() {
            return Ok(PageToken::first(within.to_owned()));
        }
        let wrong = || Status::invalid_argument("page_token: invalid for this list; start again without it");
        let (prefix, token) = text.split_once(SEPARATOR).ok_or_else(wrong)?;
        if !prefix.starts_with(within) {
            return Err(wrong());
        }
        Ok(PageToken { prefix: prefix.to_owned(), is_first: false, position: token.to_owned() })
    }

    /// Reads the page that begins here.
    pub(crate) async fn read<T>(
        &self,
        store: &LazyStore,
        size: usize,
        item: impl Fn(&Record) -> Result<T, StoreError>,
    ) -> Result<Listed<T>, Status> {
        let request = (u32::try_from(size).unwrap_or(u32::MAX), self.position.as_str());
        let page = photon_records::page(store, &self.prefix, request, |record| item(record).map(Some)).await;
        let mut page = page.map_err(|error| match &error {
            PageError::Token(_) => Status::invalid_argument(error.to_string()),
            PageError::Store(error) => Status::new(code(error), chain(error).to_string()),
        })?;
        if !page.next_page_token.is_empty() {
            page.next_page_token.insert_str(0, &PageToken::rows(&self.prefix));
        }
        Ok(page)
    }

    /// The token of the first rows, for a first page that has no room for any.
    pub(crate) fn rows(prefix: &str) -> String {
        format!("{prefix}{SEPARATOR}")
    }
}
