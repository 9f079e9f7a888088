//! Lists as gRPC has them: page by page.

use metadata_store::{LazyStore, MetadataStore as _, Record, StoreError, Token};

use crate::PageError;

/// Most that a page has.
const PAGE_MAX: u32 = 1_000;
/// In tokens, between the place of a record and how many of its parts were shown.
const BEHIND: char = '+';

/// A page of a list, and where the next one begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed<T> {
    /// What is on it.
    pub items: Vec<T>,
    /// Empty: there is no other page.
    pub next_page_token: String,
}

/// A page of the records under a prefix, as `read` makes something of them; those of which it makes nothing are passed over. Its size is
/// that of the request: 0 means 1,000, which is also the most. An empty token stands for the first page.
///
/// # Errors
/// [`PageError::Token`] when no list has told the token, and those of the store and of `read`.
pub async fn page<T>(
    store: &LazyStore,
    prefix: &str,
    (page_size, page_token): (u32, &str),
    read: impl Fn(&Record) -> Result<Option<T>, StoreError>,
) -> Result<Listed<T>, PageError> {
    let token = Some(page_token).filter(|token| !token.is_empty()).map(str::parse::<Token>);
    let mut token = token.transpose().map_err(|_malformed| PageError::Token(page_token.to_owned()))?;
    let limit = limit(page_size);
    let mut items = Vec::new();
    let mut last_key = String::new();
    loop {
        // One more than is shown, to know whether there is another page.
        let page = store.scan(prefix, limit + 1, token.as_ref()).await?;
        for found in &page.records {
            let Some(item) = read(found)? else { continue };
            if items.len() == limit {
                let next_page_token = Token::behind(page.revision, &last_key).to_string();
                return Ok(Listed { items, next_page_token });
            }
            items.push(item);
            last_key.clone_from(&found.key);
        }
        token = page.next;
        if token.is_none() {
            return Ok(Listed { items, next_page_token: String::new() });
        }
    }
}

/// The same of records that have several things each, as `read` makes them. A page may begin and end within a record.
///
/// # Errors
/// Those of [`page`].
pub async fn page_of_parts<T>(
    store: &LazyStore,
    prefix: &str,
    (page_size, page_token): (u32, &str),
    read: impl Fn(&Record) -> Result<Vec<T>, StoreError>,
) -> Result<Listed<T>, PageError> {
    let malformed = || PageError::Token(page_token.to_owned());
    // Behind which record the page begins, and how many things of the next one were shown.
    let (mut behind, mut shown) = match page_token.split_once(BEHIND) {
        Some((place, shown)) => (place.to_owned(), shown.parse::<usize>().map_err(|_error| malformed())?),
        None if page_token.is_empty() => (String::new(), 0),
        None => return Err(malformed()),
    };
    let token = Some(behind.as_str()).filter(|place| !place.is_empty()).map(str::parse::<Token>);
    let mut token = token.transpose().map_err(|_malformed| malformed())?;
    let limit = limit(page_size);
    let mut items = Vec::new();
    loop {
        let page = store.scan(prefix, limit + 1, token.as_ref()).await?;
        if behind.is_empty() {
            behind = Token::behind(page.revision, prefix).to_string();
        }
        for found in &page.records {
            let mut parts = read(found)?.into_iter().skip(shown);
            let room = limit - items.len();
            items.extend(parts.by_ref().take(room));
            if parts.next().is_some() {
                return Ok(Listed { items, next_page_token: format!("{behind}{BEHIND}{}", shown + room) });
            }
            (behind, shown) = (Token::behind(page.revision, &found.key).to_string(), 0);
        }
        token = page.next;
        if token.is_none() {
            return Ok(Listed { items, next_page_token: String::new() });
        }
    }
}

/// How many things a page has.
fn limit(page_size: u32) -> usize {
    let limit = if page_size == 0 { PAGE_MAX } else { page_size.min(PAGE_MAX) };
    usize::try_from(limit).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use metadata_store::encode;
    use tempfile::TempDir;

    use super::*;
    use crate::examples::{Item, item, store};

    #[tokio::test(flavor = "multi_thread")]
    async fn pages_follow_each_other_without_what_is_not_wanted() {
        let folder = TempDir::new().unwrap();
        let store = store(&folder).await;
        for name in ["a", "b", "c", "d", "e"] {
            store.create(&format!("/shop/items/{name}"), encode(&item(name)).unwrap()).await.unwrap();
        }
        let read = |found: &Record| {
            let Item { name, .. } = found.decode()?;
            Ok(Some(name).filter(|name| name != "b"))
        };
        let (mut pages, mut token) = (Vec::new(), String::new());
        loop {
            let listed = page(&store, "/shop/items/", (2, &token), read).await.unwrap();
            pages.push(listed.items.concat());
            token = listed.next_page_token;
            if token.is_empty() {
                break;
            }
        }
        assert_eq!(pages, ["ac", "de"]);
        let refused = page(&store, "/shop/items/", (0, "x"), read).await.unwrap_err();
        assert!(matches!(refused, PageError::Token(_)), "{refused}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn pages_begin_and_end_within_records() {
        let folder = TempDir::new().unwrap();
        let store = store(&folder).await;
        for name in ["abc", "d", "efghi"] {
            store.create(&format!("/shop/items/{name}"), encode(&item(name)).unwrap()).await.unwrap();
        }
        let read = |found: &Record| {
            let Item { name, .. } = found.decode()?;
            Ok(name.chars().collect::<Vec<_>>())
        };
        for (size, expected) in [(2, vec!["ab", "cd", "ef", "gh", "i"]), (3, vec!["abc", "def", "ghi"])] {
            let (mut pages, mut token) = (Vec::new(), String::new());
            loop {
                let listed = page_of_parts(&store, "/shop/items/", (size, &token), read).await.unwrap();
                pages.push(listed.items.into_iter().collect::<String>());
                token = listed.next_page_token;
                if token.is_empty() {
                    break;
                }
            }
            assert_eq!(pages, expected);
        }
        for wrong in ["x", "x+1", "+x"] {
            let refused = page_of_parts(&store, "/shop/items/", (0, wrong), read).await.unwrap_err();
            assert!(matches!(refused, PageError::Token(_)), "{refused}");
        }
    }
}
