//! Caches counts for paginated ranges. A response counts the whole range, even beyond the limit, and this
//! avoids recounting for every page.
//!
//! The next page at the same revision starts right after the last record, so its count is already known when
//! a page is served.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use chainfire_proto::etcdserverpb::{
    RangeRequest, RangeResponse,
    range_request::{SortOrder, SortTarget},
};

/// Cache capacity, which is the number of concurrent scans supported.
const PAGES_MAX: usize = 64;
/// Ranges with longer keys are not cached.
const KEYS_BYTES_MAX: usize = 8 << 10;

/// The remaining record counts of recently served pages.
#[derive(Debug, Default)]
pub(crate) struct PageCounts(Mutex<VecDeque<NextPage>>);

/// The range and record count of an expected next page.
#[derive(Debug, PartialEq, Eq)]
struct NextPage {
    revision: i64,
    start: Bytes,
    end: Bytes,
    count: i64,
}

impl PageCounts {
    fn entries(&self) -> MutexGuard<'_, VecDeque<NextPage>> {
        // Each update is a single step, so the data is consistent even if the lock is poisoned.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the cached record count if the request continues a recent scan.
    pub(crate) fn count(&self, request: &RangeRequest) -> Option<i64> {
        let matches_request = |entry: &&NextPage| {
            entry.revision == request.revision && entry.start == request.key && entry.end == request.range_end
        };
        is_page(request)
            .then(|| self.entries().iter().find(matches_request).map(|entry| entry.count))
            .flatten()
    }

    /// Caches the count of records that follow `response`, which was read at `revision`.
    pub(crate) fn record(&self, request: &RangeRequest, revision: i64, response: &RangeResponse) {
        let Some(last) = response.kvs.last().filter(|_| response.more && is_page(request)) else { return };
        if last.key.len() + request.range_end.len() > KEYS_BYTES_MAX {
            return;
        }
        let start = last.key.iter().copied().chain([0]).collect();
        let end = request.range_end.clone();
        let count = response.count - i64::try_from(response.kvs.len()).unwrap_or(i64::MAX);
        let mut entries = self.entries();
        if entries.len() == PAGES_MAX {
            entries.pop_front();
        }
        entries.push_back(NextPage { revision, start, end, count });
    }
}

/// Whether the request is a plain page: limited, in ascending key order and without revision filters.
pub(crate) fn is_page(request: &RangeRequest) -> bool {
    let is_by_key = matches!(request.sort_order(), SortOrder::None | SortOrder::Ascend)
        && request.sort_target() == SortTarget::Key;
    let bounds = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    request.limit > 0 && is_by_key && bounds == [0; 4]
}

#[cfg(test)]
mod tests {
    use chainfire_proto::mvccpb::KeyValue;

    use super::*;

    fn request(key: &'static str, revision: i64) -> RangeRequest {
        RangeRequest { key: key.into(), range_end: "z".into(), limit: 1, revision, ..RangeRequest::default() }
    }

    fn response(key: &'static str, count: i64) -> RangeResponse {
        let kvs = vec![KeyValue { key: key.into(), ..KeyValue::default() }];
        RangeResponse { kvs, more: true, count, ..RangeResponse::default() }
    }

    #[test]
    fn count_is_cached_only_for_exact_next_page() {
        let pages = PageCounts::default();
        pages.record(&request("a", 0), 7, &response("b", 10));
        assert_eq!(pages.count(&request("b\0", 7)), Some(9));
        assert_eq!(pages.count(&request("b\0", 8)), None);
        assert_eq!(pages.count(&request("b", 7)), None);
        assert_eq!(pages.count(&RangeRequest { max_mod_revision: 5, ..request("b\0", 7) }), None);
    }

    #[test]
    fn cache_is_bounded() {
        let pages = PageCounts::default();
        (0..100).for_each(|revision| pages.record(&request("a", 0), revision, &response("b", 10)));
        assert_eq!(pages.entries().len(), PAGES_MAX);
        assert_eq!(pages.count(&request("b\0", 99)), Some(9));
        assert_eq!(pages.count(&request("b\0", 1)), None);
    }
}
