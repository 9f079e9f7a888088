//! Filters, sorts and counts the records of a Range request (API reference, "Range").

use std::{cmp::Ordering, ops::ControlFlow};

use bytes::Bytes;
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{
        RangeRequest, RangeResponse,
        range_request::{SortOrder, SortTarget},
    },
    mvccpb::KeyValue,
};
use flaredb_engine::{EngineError, RecordView};

use crate::{
    StoreError,
    number::{count, header, signed},
    record,
    refusal::REQUEST_TOO_LARGE,
    view::{self, View},
};

/// Larger responses are rejected. Clients must paginate.
pub(crate) const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// A sorted selection is pruned to its limit once it holds twice the limit plus this number of records.
const SPARE_RECORDS: usize = 1_024;

/// Serves a validated Range request and also returns the revision that was read. Given `known_count`, the
/// scan stops at the limit.
pub(crate) fn range(
    view: &mut impl View,
    request: &RangeRequest,
    known_count: Option<i64>,
) -> Result<(RangeResponse, u64), StoreError> {
    let range = view::range_of(&request.key, &request.range_end);
    let mut selection = Selection::new(request, known_count);
    let (revision, read_at) = match &range {
        KeyRange::One(key) if request.revision <= 0 => {
            let (stored, revision) = view.get(key)?;
            if let Some(stored) = stored {
                let row = RecordView { key, value: &stored.value, version: stored.version };
                let _only_one = selection.visit(row);
            }
            (revision, revision)
        }
        _ => {
            let read_revision =
                view.visit(&view::span(&range, request.revision), &mut |row| selection.visit(row))?;
            // As in etcd, the header has the store's current revision, not the one that was read.
            (
                if request.revision > 0 { view.revision().max(read_revision) } else { read_revision },
                read_revision,
            )
        }
    };
    Ok((selection.finish(revision)?, read_at))
}

struct Selection<'a> {
    request: &'a RangeRequest,
    /// The sort target and whether it is descending. `None` means ascending key order, which needs no
    /// sorting.
    order: Option<(SortTarget, bool)>,
    /// `None` means unlimited.
    limit: Option<usize>,
    /// The total record count, if it is cached.
    known_count: Option<i64>,
    kvs: Vec<KeyValue>,
    bytes: usize,
    count: usize,
    more: bool,
    error: Option<StoreError>,
}

impl<'a> Selection<'a> {
    fn new(request: &'a RangeRequest, known_count: Option<i64>) -> Self {
        let target = request.sort_target();
        let order = match (request.sort_order(), target) {
            (SortOrder::None | SortOrder::Ascend, SortTarget::Key) => None,
            (order, target) => Some((target, order == SortOrder::Descend)),
        };
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0);
        Self {
            request,
            order,
            limit,
            known_count,
            kvs: Vec::new(),
            bytes: 0,
            count: 0,
            more: false,
            error: None,
        }
    }

    fn visit(&mut self, row: RecordView<'_>) -> ControlFlow<()> {
        self.count += 1;
        let is_full = self.more && self.order.is_none();
        if is_full && self.known_count.is_some() {
            return ControlFlow::Break(());
        }
        // Records beyond the limit are still counted.
        if self.request.count_only || is_full {
            return ControlFlow::Continue(());
        }
        match self.select(row) {
            Ok(()) => ControlFlow::Continue(()),
            Err(error) => {
                self.error = Some(error);
                ControlFlow::Break(())
            }
        }
    }

    fn select(&mut self, row: RecordView<'_>) -> Result<(), StoreError> {
        if !self.matches_filters(row)? {
            return Ok(());
        }
        if self.order.is_none() && self.limit == Some(self.kvs.len()) {
            self.more = true;
            return Ok(());
        }
        self.keep(row)?;
        if self
            .limit
            .is_some_and(|limit| self.kvs.len() >= limit.saturating_mul(2).saturating_add(SPARE_RECORDS))
        {
            self.prune();
        }
        if self.bytes > RESPONSE_BYTES_MAX {
            self.prune();
        }
        if self.bytes > RESPONSE_BYTES_MAX { Err(REQUEST_TOO_LARGE.into()) } else { Ok(()) }
    }

    fn matches_filters(&self, row: RecordView<'_>) -> Result<bool, EngineError> {
        let request = self.request;
        let in_bounds =
            |number: i64, min: i64, max: i64| (min == 0 || number >= min) && (max == 0 || number <= max);
        if !in_bounds(signed(row.version), request.min_mod_revision, request.max_mod_revision) {
            return Ok(false);
        }
        if request.min_create_revision == 0 && request.max_create_revision == 0 {
            return Ok(true);
        }
        let create_revision = signed(record::Header::decode(row.value)?.0.create_revision);
        Ok(in_bounds(create_revision, request.min_create_revision, request.max_create_revision))
    }

    fn keep(&mut self, row: RecordView<'_>) -> Result<(), EngineError> {
        let mut kv = record::from_view(row)?;
        // Sorting by value needs the value until the end.
        if self.request.keys_only && self.request.sort_target() != SortTarget::Value {
            kv.value = Bytes::new();
        }
        self.bytes += size(&kv);
        self.kvs.push(kv);
        Ok(())
    }

    /// Sorts the records and truncates them to the limit.
    fn prune(&mut self) {
        if let Some((target, descending)) = self.order {
            self.kvs.sort_by(|left, right| {
                let order = compare(target, left, right);
                if descending { order.reverse() } else { order }
            });
        }
        let limit = self.limit.unwrap_or(usize::MAX);
        if self.kvs.len() > limit {
            self.kvs.truncate(limit);
            self.more = true;
            self.bytes = self.kvs.iter().map(size).sum();
        }
    }

    fn finish(mut self, revision: u64) -> Result<RangeResponse, StoreError> {
        if let Some(error) = self.error {
            return Err(error);
        }
        self.prune();
        if self.request.keys_only {
            self.kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
        }
        Ok(RangeResponse {
            header: header(revision),
            kvs: self.kvs,
            more: self.more,
            count: self.known_count.unwrap_or_else(|| count(self.count)),
        })
    }
}

fn size(kv: &KeyValue) -> usize {
    size_of::<KeyValue>() + kv.key.len() + kv.value.len()
}

fn compare(target: SortTarget, left: &KeyValue, right: &KeyValue) -> Ordering {
    match target {
        SortTarget::Key => left.key.cmp(&right.key),
        SortTarget::Version => left.version.cmp(&right.version),
        SortTarget::Create => left.create_revision.cmp(&right.create_revision),
        SortTarget::Mod => left.mod_revision.cmp(&right.mod_revision),
        SortTarget::Value => left.value.cmp(&right.value),
    }
}
