//! Counts for paged ranges. Responses count the whole range, even beyond the limit; this avoids recounting the rest for every page.
//!
//! The next page of the same revision begins right behind the last record, so what is left there is known when a page is
//! answered. It is remembered for the pages that were answered last.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use chainfire_proto::etcdserverpb::{
    RangeRequest, RangeResponse,
    range_request::{SortOrder, SortTarget},
};

/// As many as read pages at the same time.
const PAGES_MAX: usize = 64;
/// What is left behind longer keys is counted anew.
const KEYS_BYTES_MAX: usize = 8 << 10;

/// What is left behind the pages that were answered last.
#[derive(Debug, Default)]
pub(crate) struct Pages(Mutex<VecDeque<Rest>>);

/// The range of a next page.
#[derive(Debug, PartialEq, Eq)]
struct Rest {
    revision: i64,
    start: Bytes,
    end: Bytes,
    count: i64,
}

impl Pages {
    fn rests(&self) -> MutexGuard<'_, VecDeque<Rest>> {
        // Every change under it is one step, so a panic elsewhere left nothing half done.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How many records there are in the range of a request, if it asks for a next page.
    pub(crate) fn count(&self, request: &RangeRequest) -> Option<i64> {
        let is_asked = |rest: &&Rest| {
            rest.revision == request.revision && rest.start == request.key && rest.end == request.range_end
        };
        is_page(request).then(|| self.rests().iter().find(is_asked).map(|rest| rest.count)).flatten()
    }

    /// Remembers what is left behind an answer that was read at a revision.
    pub(crate) fn note(&self, request: &RangeRequest, revision: i64, answer: &RangeResponse) {
        let Some(last) = answer.kvs.last().filter(|_| answer.more && is_page(request)) else { return };
        if last.key.len() + request.range_end.len() > KEYS_BYTES_MAX {
            return;
        }
        let (start, end) = (last.key.iter().copied().chain([0]).collect(), request.range_end.clone());
        let count = answer.count - i64::try_from(answer.kvs.len()).unwrap_or(i64::MAX);
        let mut rests = self.rests();
        if rests.len() == PAGES_MAX {
            rests.pop_front();
        }
        rests.push_back(Rest { revision, start, end, count });
    }
}

/// Whether an answer has the first records of the range, and is followed by the next ones.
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

    fn answer(key: &'static str, count: i64) -> RangeResponse {
        let kvs = vec![KeyValue { key: key.into(), ..KeyValue::default() }];
        RangeResponse { kvs, more: true, count, ..RangeResponse::default() }
    }

    #[test]
    fn rest_is_known_for_the_next_page_of_the_same_revision_and_nothing_else() {
        let pages = Pages::default();
        pages.note(&request("a", 0), 7, &answer("b", 10));
        assert_eq!(pages.count(&request("b\0", 7)), Some(9));
        assert_eq!(pages.count(&request("b\0", 8)), None);
        assert_eq!(pages.count(&request("b", 7)), None);
        assert_eq!(pages.count(&RangeRequest { max_mod_revision: 5, ..request("b\0", 7) }), None);
    }

    #[test]
    fn so_many_pages_are_remembered_and_no_more() {
        let pages = Pages::default();
        (0..100).for_each(|revision| pages.note(&request("a", 0), revision, &answer("b", 10)));
        assert_eq!(pages.rests().len(), PAGES_MAX);
        assert_eq!(pages.count(&request("b\0", 99)), Some(9));
        assert_eq!(pages.count(&request("b\0", 1)), None);
    }
}
