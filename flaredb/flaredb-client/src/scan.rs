//! Prefix scans, as streams that fetch the next page when the current one is exhausted.
//!
//! A Strong scan reads all pages at the first page's revision. At most one page is held in memory.

use std::{
    pin::Pin,
    task::{Context, Poll},
    vec,
};

use bytes::Bytes;
use flaredb_proto::{
    prefix_end,
    v1::{RawRecord, RawScanRequest, Record, ScanRequest},
};
use futures::{Stream, stream};

use crate::{Error, IntoBytes, RdbClient};

type RecordStream<R> = Pin<Box<dyn Stream<Item = Result<R, Error>> + Send>>;

/// The records under a prefix in a Strong namespace, in key order and at a single revision. The stream ends
/// after an error.
pub struct Scan(RecordStream<Record>);

/// The records under a prefix in an Eventual namespace, in key order. The stream ends after an error.
pub struct RawScan(RecordStream<RawRecord>);

/// A page's records and the request for the next page.
type Page<R, Q> = (Vec<R>, Option<Q>);

/// The position of a scan.
struct Pages<R, Q> {
    records: vec::IntoIter<R>,
    /// The request for the next page, or `None` after the last page.
    next: Option<Q>,
}

impl RdbClient {
    /// Reads all records under a prefix, page by page as the stream is polled.
    pub fn scan_prefix(&self, namespace: &str, prefix: impl IntoBytes) -> Scan {
        let (start_key, end_key) = prefix_range(prefix.into_bytes());
        let first =
            ScanRequest { namespace: namespace.to_owned(), start_key, end_key, ..ScanRequest::default() };
        let client = self.clone();
        Scan(paginate(first, move |request| next_page(client.clone(), request)))
    }

    /// Like [`RdbClient::scan_prefix`], for an Eventual namespace. Reads from a replica that has caught up
    /// with this client's session.
    pub fn raw_scan_prefix(&self, namespace: &str, prefix: impl IntoBytes) -> RawScan {
        let (start_key, end_key) = prefix_range(prefix.into_bytes());
        let first = RawScanRequest {
            namespace: namespace.to_owned(),
            start_key,
            end_key,
            ..RawScanRequest::default()
        };
        let client = self.clone();
        RawScan(paginate(first, move |request| next_raw_page(client.clone(), request)))
    }
}

/// Returns the exclusive end of a prefix scan: the first key after all keys that start with `prefix`.
///
/// The result is empty if the prefix is empty or all `0xff`. A scan takes an empty end key as the end of the
/// namespace.
pub fn calculate_successor(prefix: &[u8]) -> Vec<u8> {
    prefix_end(prefix).unwrap_or_default()
}

/// Returns the key range of a prefix. An empty end key means the end of the namespace.
fn prefix_range(prefix: Bytes) -> (Bytes, Bytes) {
    let end = calculate_successor(&prefix).into();
    (prefix, end)
}

async fn next_page(client: RdbClient, request: ScanRequest) -> Result<Page<Record, ScanRequest>, Error> {
    let page = client.scan_page(request.clone()).await?;
    let next = (!page.next_key.is_empty()).then_some(ScanRequest {
        start_key: page.next_key,
        revision: page.revision,
        ..request
    });
    Ok((page.records, next))
}

async fn next_raw_page(
    client: RdbClient,
    request: RawScanRequest,
) -> Result<Page<RawRecord, RawScanRequest>, Error> {
    let page = client.raw_scan_page(request.clone()).await?;
    let next = (!page.next_key.is_empty()).then_some(RawScanRequest { start_key: page.next_key, ..request });
    Ok((page.records, next))
}

fn paginate<R, Q, F>(first: Q, fetch: impl Fn(Q) -> F + Send + 'static) -> RecordStream<R>
where
    R: Send + 'static,
    Q: Send + 'static,
    F: Future<Output = Result<Page<R, Q>, Error>> + Send + 'static,
{
    let pages = Pages { records: Vec::new().into_iter(), next: Some(first) };
    Box::pin(stream::unfold((pages, fetch), |(mut pages, fetch)| async move {
        loop {
            if let Some(record) = pages.records.next() {
                return Some((Ok(record), (pages, fetch)));
            }
            match fetch(pages.next.take()?).await {
                Ok((records, next)) => pages = Pages { records: records.into_iter(), next },
                // `pages.next` is now `None`, so the stream ends after this error.
                Err(error) => return Some((Err(error), (pages, fetch))),
            }
        }
    }))
}

macro_rules! stream {
    ($type:ident, $record:ident) => {
        impl Stream for $type {
            type Item = Result<$record, Error>;

            fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
                self.0.as_mut().poll_next(context)
            }
        }

        impl std::fmt::Debug for $type {
            fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                out.debug_struct(stringify!($type)).finish_non_exhaustive()
            }
        }
    };
}

stream!(Scan, Record);
stream!(RawScan, RawRecord);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_without_successor_has_unbounded_end() {
        let range = |prefix: &'static [u8]| prefix_range(Bytes::from_static(prefix));
        assert_eq!(range(b"/a"), (Bytes::from_static(b"/a"), Bytes::from_static(b"/b")));
        assert_eq!(range(b"a\xff"), (Bytes::from_static(b"a\xff"), Bytes::from_static(b"b")));
        assert_eq!(range(b"\xff\xff"), (Bytes::from_static(b"\xff\xff"), Bytes::new()));
        assert_eq!(range(b""), (Bytes::new(), Bytes::new()));
    }

    #[test]
    fn successor_is_the_first_key_without_the_prefix() {
        assert_eq!(calculate_successor(b"/fiberlb/"), b"/fiberlb0");
        assert_eq!(calculate_successor(b"a\xff\xff"), b"b");
        assert_eq!(calculate_successor(b"\xff"), b"");
        assert_eq!(calculate_successor(b""), b"");
    }
}
