//! Page tokens for the API's list calls.
//!
//! A token includes the key prefix being listed. This prevents its use with another list, and keeps a listing
//! of record sets in its original generation even if the zone is imported meanwhile.

use metadata_store::{LazyStore, Record, StoreError};
use photon_records::{Listed, PageError, code, validation::InvalidField};
use photon_runtime::{advice::invalid_field, errors::chain};
use tonic::Status;

/// Separates the prefix from the store's token. It never occurs in a key.
const SEPARATOR: char = '#';

/// A position in a listing.
#[derive(Debug, Clone)]
pub(crate) struct PageToken {
    /// The key prefix being listed.
    pub(crate) prefix: String,
    /// Whether this is the caller's first page.
    pub(crate) is_first: bool,
    /// The token of [`photon_records::page`].
    position: String,
}

impl PageToken {
    /// The first page of `prefix`.
    pub(crate) fn first(prefix: String) -> PageToken {
        PageToken { prefix, is_first: true, position: String::new() }
    }

    /// Parses a token whose prefix must start with `base_prefix`. An empty token means the first page.
    pub(crate) fn parse(text: &str, base_prefix: &str) -> Result<PageToken, Status> {
        if text.is_empty() {
            return Ok(PageToken::first(base_prefix.to_owned()));
        }
        let invalid_token = || invalid_field("page_token", "invalid for this list; start again without it");
        let (prefix, token) = text.split_once(SEPARATOR).ok_or_else(invalid_token)?;
        if !prefix.starts_with(base_prefix) {
            return Err(invalid_token());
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
            PageError::Token(token) => InvalidField::page_token(token).to_status(),
            PageError::Store(error) => Status::new(code(error), chain(error).to_string()),
        })?;
        if !page.next_page_token.is_empty() {
            page.next_page_token.insert_str(0, &PageToken::start_token(&self.prefix));
        }
        Ok(page)
    }

    /// Returns a token for the start of `prefix`, for a first page that was full before any row was read.
    pub(crate) fn start_token(prefix: &str) -> String {
        format!("{prefix}{SEPARATOR}")
    }
}
