//! A store in a temporary directory, driven one command at a time.

use std::path::Path;

use bytes::Bytes;
use chainfire_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    compare::{CompareResult, CompareTarget, TargetUnion},
    request_op::Request as Op,
};
use chainfire_store::{
    Store,
    backend::{Bucket, Export, Import, ImportError, RevisionBump, Scratch},
    internal::{Caller, Command, Outcome as Encoded, command::Request, outcome::Outcome},
    refusal::Refusal,
};
use flaredb_engine::{Applied, Durability, Engine, Entry, Options, RegionId};
use prost::Message as _;
use tempfile::TempDir;

pub(crate) struct Driver {
    /// Declared first, so that it is closed before the directory is deleted.
    pub(crate) store: Store,
    pub(crate) dir: TempDir,
    pub(crate) index: u64,
}

fn engine(dir: &Path) -> Engine {
    Engine::open(
        dir,
        Options { durability: Durability::Flushed, memory_bytes: 8 << 20, ..Options::default() },
    )
    .unwrap()
}

pub(crate) fn open(dir: &Path) -> Store {
    Store::open(&engine(dir), RegionId(1)).unwrap()
}

/// A row of etcd's database.
pub(crate) type Row = (Bucket, Bytes, Bytes);

/// Exports the store as etcd's rows.
pub(crate) fn rows(store: &Store) -> Vec<Row> {
    let scratch = Scratch { folder: std::env::temp_dir(), bytes_max: u64::MAX };
    let export = Export::new(store.region().snapshot().unwrap(), scratch).unwrap();
    assert_eq!(export.revision(), store.revision());
    let mut rows = Vec::new();
    for bucket in Bucket::ALL {
        let start = rows.len();
        export
            .rows(bucket, |key, value| {
                rows.push((bucket, Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
                Ok(())
            })
            .unwrap();
        assert!(rows[start..].is_sorted_by(|(_, left, _), (_, right, _)| left < right), "{bucket:?}");
    }
    rows
}

/// Imports rows into a new store and returns its log index.
pub(crate) fn import(dir: &Path, rows: &[Row]) -> Result<u64, ImportError> {
    import_at(dir, rows, RevisionBump::Next)
}

fn import_at(dir: &Path, rows: &[Row], bump: RevisionBump) -> Result<u64, ImportError> {
    let mut import = Import::begin(&engine(dir), RegionId(1))?;
    for bucket in Import::BUCKETS {
        for (_, key, value) in rows.iter().filter(|(row_bucket, _, _)| *row_bucket == bucket) {
            import.row(bucket, key.clone(), value.clone())?;
        }
    }
    let mut last = 0;
    import.finish_at(bump, |index| {
        last = index;
        Ok(Applied { index, host: Bytes::from_static(b"host") })
    })?;
    Ok(last)
}

pub(crate) fn encode(caller: &Caller, request: Request) -> Bytes {
    Command { caller: Some(caller.clone()), request: Some(request) }.encode_to_vec().into()
}

impl Driver {
    pub(crate) fn new() -> Self {
        let dir = TempDir::new().unwrap();
        Self { store: open(dir.path()), dir, index: 0 }
    }

    /// A store in the newest format, as in a fully upgraded cluster.
    pub(crate) fn newest() -> Self {
        Self::new().upgrade()
    }

    pub(crate) fn with_key_limit(key_limit: usize) -> Self {
        let dir = TempDir::new().unwrap();
        let store = Store::open_with_key_limit(&engine(dir.path()), RegionId(1), key_limit).unwrap();
        Self { store, dir, index: 0 }
    }

    /// Switches to the newest format.
    pub(crate) fn upgrade(mut self) -> Self {
        self.store.region().take_newest_format().unwrap();
        self.index = self.store.region().applied().index;
        self
    }

    /// Flushes, closes and reopens the store.
    pub(crate) fn restart(mut self) -> Self {
        self.store.region().flush().unwrap();
        drop(self.store);
        self.store = open(self.dir.path());
        self
    }

    /// Exports this store and imports the rows into a new one.
    pub(crate) fn copy(&self) -> Self {
        Self::from_rows(&rows(&self.store), RevisionBump::Next)
    }

    pub(crate) fn from_rows(rows: &[Row], bump: RevisionBump) -> Self {
        let dir = TempDir::new().unwrap();
        let index = import_at(dir.path(), rows, bump).unwrap();
        Self { store: open(dir.path()), dir, index }
    }

    pub(crate) fn apply(&mut self, request: Request) -> Outcome {
        self.apply_as(&Caller::default(), request)
    }

    pub(crate) fn apply_as(&mut self, caller: &Caller, request: Request) -> Outcome {
        self.apply_all(&[encode(caller, request)]).remove(0)
    }

    /// Applies a batch of commands in one write.
    pub(crate) fn apply_all(&mut self, commands: &[Bytes]) -> Vec<Outcome> {
        let first = self.index + 1;
        self.index += u64::try_from(commands.len()).unwrap();
        let entry = |(index, command)| Entry { index, command: Some(command) };
        let entries: Vec<Entry<'_>> = (first..).zip(commands).map(entry).collect();
        let applied = Applied { index: self.index, host: Bytes::from_static(b"host") };
        let outcomes = self.store.apply(&entries, applied).unwrap();
        outcomes.into_iter().map(|outcome| Encoded::decode(outcome).unwrap().outcome.unwrap()).collect()
    }

    pub(crate) fn put(&mut self, key: &'static str, value: &'static str) -> i64 {
        match self.apply(put(key, value)) {
            Outcome::Put(response) => response.header.unwrap().revision,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn get(&self, key: &'static str) -> Option<chainfire_proto::mvccpb::KeyValue> {
        let range = RangeRequest { key: key.into(), ..RangeRequest::default() };
        self.store.range(&Caller::default(), &range).unwrap().kvs.pop()
    }

    pub(crate) fn grant(&mut self, id: i64) -> Outcome {
        self.apply(Request::LeaseGrant(LeaseGrantRequest { id, ttl: 10 }))
    }
}

pub(crate) fn put(key: &'static str, value: &'static str) -> Request {
    put_with_lease(key, value, 0)
}

pub(crate) fn put_with_lease(key: &'static str, value: &'static str, lease: i64) -> Request {
    Request::Put(PutRequest { key: key.into(), value: value.into(), lease, ..PutRequest::default() })
}

pub(crate) fn delete(key: &'static str, range_end: &'static str) -> Request {
    let key = key.into();
    let range_end = range_end.into();
    Request::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false })
}

pub(crate) fn op(request: Request) -> RequestOp {
    let request = match request {
        Request::Put(put) => Op::RequestPut(put),
        Request::DeleteRange(delete) => Op::RequestDeleteRange(delete),
        Request::Txn(txn) => Op::RequestTxn(txn),
        other => panic!("{other:?}"),
    };
    RequestOp { request: Some(request) }
}

/// A compare that holds if the key has this version. 0 means that it does not exist.
pub(crate) fn version_is(key: &'static str, version: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Version.into(),
        key: key.into(),
        target_union: Some(TargetUnion::Version(version)),
        range_end: Bytes::new(),
    }
}

pub(crate) fn txn(compare: Vec<Compare>, success: Vec<RequestOp>, failure: Vec<RequestOp>) -> Request {
    Request::Txn(TxnRequest { compare, success, failure })
}

pub(crate) fn refused(refusal: Refusal) -> Outcome {
    Outcome::Refused(refusal.into())
}
