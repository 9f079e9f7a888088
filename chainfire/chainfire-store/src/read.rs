//! Authorized reads from the local replica.

use bytes::Bytes;
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{
        RangeRequest, RangeResponse, TxnRequest, TxnResponse, request_op::Request as Op,
        response_op::Response,
    },
    mvccpb::KeyValue,
};
use flaredb_engine::{NamespaceId, Span, Versioned};

use crate::{
    Store, StoreError,
    check::{TXN_OPS_MAX, check_range, check_txn},
    internal::Caller,
    number::{header, signed, unsigned},
    record,
    refusal::KEY_NOT_FOUND,
    select,
    store::FIRST_REVISION,
    txn_path,
    view::{self, CommittedView, View, Visitor},
};

/// Maximum number of attempts for a read-only transaction whose revision is compacted while it runs.
const ATTEMPTS_MAX: usize = 5;

impl Store {
    /// Serves a Range request. Only the revision is set in the header.
    ///
    /// # Errors
    /// If the request is invalid, the caller lacks permission, the revision is compacted or in the future,
    /// the response is too large, or storage fails.
    pub fn range(&self, caller: &Caller, request: &RangeRequest) -> Result<RangeResponse, StoreError> {
        check_range(request)?;
        self.with_read_permission(caller, &[view::range_of(&request.key, &request.range_end)], || {
            self.check_readable(request.revision)?;
            let Some(info) = self.namespace() else {
                return Ok(RangeResponse { header: header(FIRST_REVISION), ..RangeResponse::default() });
            };
            let count = self.pages().count(request);
            let mut view = CommittedView { region: self.region(), keys: info.id };
            let (response, revision) = select::range(&mut view, request, count)?;
            self.pages().record(request, signed(revision), &response);
            Ok(response)
        })
    }

    /// Reads a key's current record, without a permission check.
    pub fn record(&self, key: &Bytes) -> Result<Option<KeyValue>, StoreError> {
        let Some(info) = self.namespace() else { return Ok(None) };
        let (stored, _revision) = self.region().get(info.id, key)?;
        let stored = stored.map(|stored| record::from_row(key.clone(), &stored.value, stored.version));
        Ok(stored.transpose()?)
    }

    /// Serves a read-only transaction ([`is_read_only`](crate::is_read_only)) at a single revision.
    ///
    /// # Errors
    /// Same as [`Store::range`], and if the transaction would write.
    pub fn read_txn(&self, caller: &Caller, txn: &TxnRequest) -> Result<TxnResponse, StoreError> {
        check_txn(txn, TXN_OPS_MAX)?;
        let mut ranges = Vec::new();
        collect_read_ranges(txn, &mut ranges);
        self.with_read_permission(caller, &ranges, || {
            let mut attempts = 0;
            loop {
                attempts += 1;
                let revision = self.check_readable(0).map(|_compacted| unsigned(self.revision()))?;
                match self.read_txn_at(txn, revision) {
                    Err(StoreError::Refused(_))
                        if attempts < ATTEMPTS_MAX && self.is_compacted(revision)? => {}
                    result => return result,
                }
            }
        })
    }

    fn is_compacted(&self, revision: u64) -> Result<bool, StoreError> {
        Ok(signed(revision) < self.compacted()?)
    }

    fn read_txn_at(&self, txn: &TxnRequest, revision: u64) -> Result<TxnResponse, StoreError> {
        let keys = self.namespace().map(|info| info.id);
        let mut view = AtRevision { store: self, keys, revision };
        let mut branches = txn_path::find(&mut view, txn)?;
        let response = txn_path::execute(txn, &mut branches, &mut |op| match op {
            Op::RequestRange(range) => {
                self.check_readable(range.revision)?;
                Ok(Response::ResponseRange(select::range(&mut view, range, None)?.0))
            }
            _ => Err(KEY_NOT_FOUND.into()),
        })?;
        Ok(TxnResponse { header: header(revision), ..response })
    }

    /// Runs `read`, checking the caller's permissions both before and after it.
    fn with_read_permission<T>(
        &self,
        caller: &Caller,
        ranges: &[KeyRange],
        read: impl FnOnce() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let auth = self.auth()?;
        ranges.iter().try_for_each(|range| auth.may_read(caller, range))?;
        let response = read()?;
        // If authentication was disabled when the read began, no second check is needed.
        if auth.enabled() {
            let current_auth = self.auth()?;
            ranges.iter().try_for_each(|range| current_auth.may_read(caller, range))?;
        }
        Ok(response)
    }
}

/// Collects every range that a transaction may read.
fn collect_read_ranges(txn: &TxnRequest, ranges: &mut Vec<KeyRange>) {
    ranges.extend(txn.compare.iter().map(|compare| view::range_of(&compare.key, &compare.range_end)));
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Op::RequestRange(range)) => ranges.push(view::range_of(&range.key, &range.range_end)),
            Some(Op::RequestTxn(txn)) => collect_read_ranges(txn, ranges),
            _ => {}
        }
    }
}

/// A view pinned to one revision, so that several reads are consistent.
struct AtRevision<'a> {
    store: &'a Store,
    /// `None` if the store has never been written.
    keys: Option<NamespaceId>,
    revision: u64,
}

impl View for AtRevision<'_> {
    fn get(&mut self, key: &[u8]) -> Result<(Option<Versioned>, u64), StoreError> {
        let Some(keys) = self.keys else { return Ok((None, self.revision)) };
        let (stored, _newer) = self.store.region().get(keys, key)?;
        if stored.as_ref().is_some_and(|stored| stored.version <= self.revision) {
            return Ok((stored, self.revision));
        }
        let mut stored = None;
        let key = KeyRange::One(key.to_vec().into());
        self.visit(&view::span(&key, 0), &mut |row| {
            stored = Some(Versioned { value: row.value.to_vec().into(), version: row.version });
            std::ops::ControlFlow::Continue(())
        })?;
        Ok((stored, self.revision))
    }

    fn revision(&self) -> u64 {
        self.revision
    }

    fn visit(&mut self, span: &Span, visitor: &mut Visitor<'_>) -> Result<u64, StoreError> {
        let Some(keys) = self.keys else { return Ok(self.revision) };
        let revision = span.revision.unwrap_or(self.revision);
        let span = Span { revision: Some(revision), ..span.clone() };
        self.store.region().visit(keys, &span, visitor)?;
        Ok(self.revision)
    }
}
