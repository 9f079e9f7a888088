//! Client-side folding (grouping keys into common prefixes by a delimiter) for backends that lack it.
//!
//! A page is built from several reads, each of which skips the keys under the last common prefix. It
//! therefore costs at most one request per prefix, however many keys the prefix has.

use flaredb_proto::prefix_end;

use crate::{Page, Record, Scan, StoreError, Token};

/// Builds one page of a delimited scan. `read` returns pages of the same scan without the delimiter, starting
/// at the given token or else at the beginning.
pub(crate) async fn page<F>(
    scan: &Scan,
    token: Option<&Token>,
    read: impl Fn(Option<Token>) -> F,
) -> Result<Page, StoreError>
where
    F: Future<Output = Result<Page, StoreError>>,
{
    let mut builder = PageBuilder { scan, page: Page::default(), last_prefix: None, next: None };
    let mut token = token.cloned();
    loop {
        let part = read(token).await?;
        builder.page.revision = part.revision;
        let is_full = !part.records.into_iter().all(|record| builder.push(record));
        token = part.next.filter(|_| !is_full).and_then(|next| builder.skip_prefix(next));
        if token.is_none() {
            return Ok(builder.finish());
        }
    }
}

struct PageBuilder<'a> {
    scan: &'a Scan,
    page: Page,
    /// The last common prefix added to the page.
    last_prefix: Option<String>,
    /// The first key that did not fit on the page.
    next: Option<String>,
}

impl PageBuilder<'_> {
    /// Adds a record or its common prefix. Returns false if the page is full.
    fn push(&mut self, record: Record) -> bool {
        if self.last_prefix.as_ref().is_some_and(|prefix| record.key.starts_with(prefix)) {
            return true;
        }
        if self.page.records.len() + self.page.folded.len() >= self.scan.records_max() {
            self.next = Some(record.key);
            return false;
        }
        match self.scan.common_prefix(&record.key) {
            Some(folded) => {
                self.last_prefix = Some(folded.to_owned());
                self.page.folded.push(folded.to_owned());
            }
            None => self.page.records.push(record),
        }
        true
    }

    /// Advances `next` past the last common prefix if it points inside it. Returns `None` if no keys can
    /// follow.
    fn skip_prefix(&self, next: Token) -> Option<Token> {
        match self.last_prefix.as_ref().filter(|prefix| next.start.starts_with(prefix.as_bytes())) {
            Some(prefix) => Some(Token { start: prefix_end(prefix.as_bytes())?, ..next }),
            None => Some(next),
        }
    }

    fn finish(self) -> Page {
        let revision = self.page.revision;
        let next = self.next.map(|key| Token { revision, start: key.into_bytes() });
        Page { next, ..self.page }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use bytes::Bytes;

    use super::*;
    use crate::Version;

    const REVISION: Version = Version(7);

    /// A fake store that returns its keys two per page and counts the requests.
    struct Store(Vec<String>, Cell<usize>);

    impl Store {
        async fn page(&self, scan: &Scan, token: Option<Token>) -> Result<Page, StoreError> {
            self.1.set(self.1.get() + 1);
            let start = scan.start(token.as_ref());
            let mut keys = self.0.iter().filter(|key| key.as_bytes() >= &start[..]);
            let record = |key: &String| Record { key: key.clone(), value: Bytes::new(), version: Version(1) };
            let records = keys.by_ref().take(2).map(record).collect();
            let next = keys.next().map(|key| Token { revision: REVISION, start: key.clone().into() });
            Ok(Page { records, revision: REVISION, next, ..Page::default() })
        }

        /// Collects all keys and common prefixes, in pages of `limit` entries.
        async fn scan_all(&self, limit: usize) -> (Vec<String>, Vec<String>) {
            let scan = Scan { delimiter: Some("/".to_owned()), limit, ..Scan::under("/x/") };
            let mut token = None;
            let mut keys = Vec::new();
            let mut folded = Vec::new();
            loop {
                let page = page(&scan, token.as_ref(), |token| self.page(&scan, token)).await.unwrap();
                assert!((1..=limit).contains(&(page.records.len() + page.folded.len())), "{page:?}");
                keys.extend(page.records.into_iter().map(|record| record.key));
                folded.extend(page.folded);
                token = page.next;
                if token.is_none() {
                    return (keys, folded);
                }
            }
        }
    }

    #[tokio::test]
    async fn each_prefix_is_returned_once_at_any_page_size() {
        let names = ["a", "b/1", "b/2", "b/3", "b/4", "b/5", "b/6", "b0", "c/", "d/x/y", "e", "\u{10ffff}/x"];
        let store = Store(names.iter().map(|name| format!("/x/{name}")).collect(), Cell::default());
        for limit in 1..=8 {
            let (keys, folded) = store.scan_all(limit).await;
            assert_eq!(keys, ["/x/a", "/x/b0", "/x/e"]);
            assert_eq!(folded, ["/x/b/", "/x/c/", "/x/d/", "/x/\u{10ffff}/"]);
        }
    }

    #[tokio::test]
    async fn keys_under_a_common_prefix_are_skipped() {
        let names = (0..1_000).map(|number| format!("/x/{}/{number:03}", number / 500));
        let store = Store(names.collect(), Cell::default());
        assert_eq!(store.scan_all(10).await.1, ["/x/0/", "/x/1/"]);
        assert!(store.1.get() <= 3, "{} parts were read", store.1.get());
    }
}
