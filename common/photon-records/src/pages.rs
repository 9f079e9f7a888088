//! Pagination for gRPC list calls.

use metadata_store::{LazyStore, MetadataStore as _, Record, StoreError, Token};

use crate::PageError;

/// Maximum items per page.
const PAGE_MAX: u32 = 1_000;
/// In a page token, separates the scan cursor from the item offset within the next record.
const OFFSET_SEPARATOR: char = '+';

/// One page of a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed<T> {
    /// The items on this page.
    pub items: Vec<T>,
    /// The token for the next page, or empty on the last page.
    pub next_page_token: String,
}

/// Returns one page of the records under a prefix, converted by `read`. Records for which `read` returns
/// `None` are skipped.
///
/// A `page_size` of 0 means the maximum of 1,000. An empty `page_token` selects the first page.
///
/// # Errors
/// [`PageError::Token`] if the token is malformed, or an error from the store or `read`.
pub async fn page<T>(
    store: &LazyStore,
    prefix: &str,
    (page_size, page_token): (u32, &str),
    read: impl Fn(&Record) -> Result<Option<T>, StoreError>,
) -> Result<Listed<T>, PageError> {
    let token = Some(page_token).filter(|token| !token.is_empty()).map(str::parse::<Token>);
    let mut token = token.transpose().map_err(|_malformed| PageError::Token(page_token.to_owned()))?;
    let limit = effective_page_size(page_size);
    let mut items = Vec::new();
    let mut last_key = String::new();
    loop {
        // Fetch one extra record to find out whether another page follows.
        let page = store.scan(prefix, limit + 1, token.as_ref()).await?;
        for record in &page.records {
            let Some(item) = read(record)? else { continue };
            if items.len() == limit {
                let next_page_token = Token::after_key(page.revision, &last_key).to_string();
                return Ok(Listed { items, next_page_token });
            }
            items.push(item);
            last_key.clone_from(&record.key);
        }
        token = page.next;
        if token.is_none() {
            return Ok(Listed { items, next_page_token: String::new() });
        }
    }
}

/// Like [`page`], for records that hold several items. A page may start and end within a record.
pub async fn page_of_parts<T>(
    store: &LazyStore,
    prefix: &str,
    (page_size, page_token): (u32, &str),
    read: impl Fn(&Record) -> Result<Vec<T>, StoreError>,
) -> Result<Listed<T>, PageError> {
    let malformed = || PageError::Token(page_token.to_owned());
    // The page starts at item `offset` of the first record after `cursor`.
    let (mut cursor, mut offset) = match page_token.split_once(OFFSET_SEPARATOR) {
        Some((cursor, offset)) => (cursor.to_owned(), offset.parse::<usize>().map_err(|_error| malformed())?),
        None if page_token.is_empty() => (String::new(), 0),
        None => return Err(malformed()),
    };
    let token = Some(cursor.as_str()).filter(|cursor| !cursor.is_empty()).map(str::parse::<Token>);
    let mut token = token.transpose().map_err(|_malformed| malformed())?;
    let limit = effective_page_size(page_size);
    let mut items = Vec::new();
    loop {
        let page = store.scan(prefix, limit + 1, token.as_ref()).await?;
        if cursor.is_empty() {
            cursor = Token::after_key(page.revision, prefix).to_string();
        }
        for record in &page.records {
            let mut parts = read(record)?.into_iter().skip(offset);
            let capacity = limit - items.len();
            items.extend(parts.by_ref().take(capacity));
            if parts.next().is_some() {
                return Ok(Listed {
                    items,
                    next_page_token: format!("{cursor}{OFFSET_SEPARATOR}{}", offset + capacity),
                });
            }
            cursor = Token::after_key(page.revision, &record.key).to_string();
            offset = 0;
        }
        token = page.next;
        if token.is_none() {
            return Ok(Listed { items, next_page_token: String::new() });
        }
    }
}

fn effective_page_size(page_size: u32) -> usize {
    let limit = if page_size == 0 { PAGE_MAX } else { page_size.min(PAGE_MAX) };
    usize::try_from(limit).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use metadata_store::encode;
    use tempfile::TempDir;

    use super::*;
    use crate::fixtures::{Item, item, store};

    #[tokio::test(flavor = "multi_thread")]
    async fn pagination_skips_filtered_records() {
        let dir = TempDir::new().unwrap();
        let store = store(&dir).await;
        for name in ["a", "b", "c", "d", "e"] {
            store.create(&format!("/shop/items/{name}"), encode(&item(name)).unwrap()).await.unwrap();
        }
        let read = |record: &Record| {
            let Item { name, .. } = record.decode()?;
            Ok(Some(name).filter(|name| name != "b"))
        };
        let mut pages = Vec::new();
        let mut token = String::new();
        loop {
            let response = page(&store, "/shop/items/", (2, &token), read).await.unwrap();
            pages.push(response.items.concat());
            token = response.next_page_token;
            if token.is_empty() {
                break;
            }
        }
        assert_eq!(pages, ["ac", "de"]);
        let error = page(&store, "/shop/items/", (0, "x"), read).await.unwrap_err();
        assert!(matches!(error, PageError::Token(_)), "{error}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn pages_begin_and_end_within_records() {
        let dir = TempDir::new().unwrap();
        let store = store(&dir).await;
        for name in ["abc", "d", "efghi"] {
            store.create(&format!("/shop/items/{name}"), encode(&item(name)).unwrap()).await.unwrap();
        }
        let read = |record: &Record| {
            let Item { name, .. } = record.decode()?;
            Ok(name.chars().collect::<Vec<_>>())
        };
        for (size, expected) in [(2, vec!["ab", "cd", "ef", "gh", "i"]), (3, vec!["abc", "def", "ghi"])] {
            let mut pages = Vec::new();
            let mut token = String::new();
            loop {
                let response = page_of_parts(&store, "/shop/items/", (size, &token), read).await.unwrap();
                pages.push(response.items.into_iter().collect::<String>());
                token = response.next_page_token;
                if token.is_empty() {
                    break;
                }
            }
            assert_eq!(pages, expected);
        }
        for invalid_token in ["x", "x+1", "+x"] {
            let error = page_of_parts(&store, "/shop/items/", (0, invalid_token), read).await.unwrap_err();
            assert!(matches!(error, PageError::Token(_)), "{error}");
        }
    }
}
